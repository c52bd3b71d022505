//! Measures policies on simulated networks, in virtual time.
//!
//! Members run the production code, `Replica` over `Linked` over a protocol, with the server's default settings. The model has a
//! rate and a queue for each link, a round trip for each pair of hosts, and a duration for each sync. Processors take no time.
//! The same command always prints the same figures.
//!
//! | file | content |
//! |---|---|
//! | `condition.rs` | networks and loads |
//! | `link.rs`, `cluster.rs`, `snapshots.rs`, `machine.rs` | the model |
//! | `run.rs` | one measurement |
//! | `ranking.rs` | all policies under one condition |
//! | `page.rs`, `advice.rs` | the two commands |
#![forbid(unsafe_code)]

mod advice;
mod cluster;
mod link;
mod machine;
mod page;
mod ranking;
mod run;
mod snapshots;
#[cfg(test)]
mod tests;

use std::io::Write as _;
use std::process::ExitCode;

use clap::Parser;
use quorate_netsim::Condition;

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Command {
    /// Compares all policies on simulated networks, and prints a page in Markdown
    Networks {
        /// Conditions to measure [default: all]
        #[arg(value_name = "CONDITION", value_parser = Condition::named)]
        conditions: Vec<Condition>,
    },
    /// Simulates your network and load, and names the best policy and the place of the leader
    Advise(advice::Arguments),
}

fn main() -> ExitCode {
    let text = match Command::parse() {
        Command::Networks { conditions } if conditions.is_empty() => page::page(&Condition::all()),
        Command::Networks { conditions } => page::page(&conditions),
        Command::Advise(arguments) => match advice::advise(&arguments) {
            Ok(text) => text,
            Err(error) => {
                eprintln!("error: {error}");
                return ExitCode::from(2);
            }
        },
    };
    match writeln!(std::io::stdout(), "{text}") {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: cannot print the result: {error}");
            ExitCode::FAILURE
        }
    }
}
