//! The former release of the service, from which you can try an upgrade.

#[path = "../src/v1.rs"]
mod tenant;

use std::io::{self, Write};
use std::process::ExitCode;

use quorate_console::Console;
use quorate_objects::DueEffect;

#[tokio::main]
async fn main() -> ExitCode {
    let notify = async |due: DueEffect<tenant::Notice>| {
        writeln!(io::stdout(), "job {} is done", due.effect.job)
    };
    Console::new("1.0")
        .objects::<tenant::Tenant>()
        .on_effect(notify)
        .main(async |_| Ok(()))
        .await
}
