//! The host and the callers of `compare.py`.
#![forbid(unsafe_code)]

mod callers;
mod host;

use std::time::Duration;

use tokio::runtime::Builder;

use self::callers::Load;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "give one of: `host ID DIR API SEED,…`, `watch API,… STREAMS`, or \
                     `call API,… PATH plain|idempotent CONNECTIONS SECONDS KEYS`";

fn main() -> Result {
    let words: Vec<_> = std::env::args().skip(1).collect();
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    // Callers share the cores with the servers, and cost least on one thread.
    let one_thread = || Builder::new_current_thread().enable_all().build();
    match words[..] {
        ["host", id, dir, api, seeds] => {
            let runtime = Builder::new_multi_thread().enable_all().build()?;
            runtime.block_on(host::run(id.parse()?, dir, api, seeds))
        }
        ["watch", addresses, streams] => {
            one_thread()?.block_on(callers::watch(addresses, streams.parse()?))
        }
        ["call", addresses, path, mode, connections, seconds, keys] => {
            let load = Load {
                path: path.to_owned(),
                is_idempotent: mode == "idempotent",
                connections: connections.parse()?,
                time: Duration::try_from_secs_f64(seconds.parse()?)?,
                keys: keys.parse()?,
            };
            one_thread()?.block_on(load.run(addresses))
        }
        _ => Err(USAGE.into()),
    }
}
