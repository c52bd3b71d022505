//! `quorate-kv init`: orders the founding of a new cluster.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::time::Duration;

use clap::Parser;

use super::arguments::parse;
use super::client::{Login, is_error};
use crate::End;

/// Time limit for the answer. The host waits for the other founders, for the founding, and for a
/// leader.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// Found a new cluster. Run it once, when all hosts of --seeds or --peers run on empty directories.
///
/// Hosts wait for this, unless they have no secret and all their addresses are on loopback. It
/// needs the right `admin`.
/// Exit codes: 0 the cluster is founded, 1 it exists or a founder is missing, 69 the host cannot be
/// reached, 75 the outcome is unknown.
#[derive(Parser)]
#[command(name = "init")]
struct Arguments {
    /// Address for clients of one of the founders
    #[arg(value_name = "HOST:PORT")]
    host: String,
    #[command(flatten)]
    login: Login,
}

pub(super) fn run(words: impl Iterator<Item = OsString>) -> Result<(), End> {
    let Arguments { host, login } = parse(words);
    let client = login.open()?.connect(&host, ANSWER_MAX);
    let mut client =
        client.map_err(|error| End::new(69, format_args!("cannot reach {host}: {error}")))?;
    match client.ask(&["QUORATE", "INIT"]) {
        Ok(_) => {
            say!("the cluster is founded");
            Ok(())
        }
        // Only an error of the member shows that the order had no effect.
        Err(error) if error.kind() == ErrorKind::Other && !is_error(&error, "UNDECIDED") => Err(
            End::new(1, format_args!("{host} founds no cluster: {error}")),
        ),
        Err(error) => Err(End::new(
            75,
            format_args!("{host} may still found the cluster: {error}"),
        )),
    }
}
