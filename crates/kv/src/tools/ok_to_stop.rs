//! `quorate-kv ok-to-stop`: asks a host whether the cluster can do without it.

use std::ffi::OsString;
use std::time::Duration;

use clap::Parser;

use super::arguments::parse;
use super::client::{Login, fields, get};
use crate::End;

/// Time limit for the answer. The host first waits for new reports of the others.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Say whether a host can be stopped now without stopping a log, and if not, why.
///
/// The answer reserves nothing, and holds for one stop: ask again before you stop the next host.
/// Exit codes: 0 it can be stopped, 1 it cannot, 69 it gives no answer.
#[derive(Parser)]
#[command(name = "ok-to-stop")]
struct Arguments {
    /// Address for clients of the host that you want to stop
    #[arg(value_name = "HOST:PORT")]
    host: String,
    #[command(flatten)]
    login: Login,
}

pub(super) fn run(words: impl Iterator<Item = OsString>) -> Result<(), End> {
    let Arguments { host, login } = parse(words);
    let client = login.open()?.connect(&host, ANSWER_MAX);
    let answer = client.and_then(|mut client| client.ask(&["QUORATE", "OK-TO-STOP"]));
    let unknown = |error| {
        let why = format!("{host} does not say whether it can be stopped: {error}");
        End::new(69, why)
    };
    let answer = fields(&answer.map_err(unknown)?);
    if get(&answer, "ok_to_stop") != "yes" {
        let why = get(&answer, "why");
        return Err(End::new(1, format_args!("do not stop {host} now: {why}")));
    }
    say!("ok");
    Ok(())
}
