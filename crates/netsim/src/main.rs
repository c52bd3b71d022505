//! Measures policies on simulated networks, in virtual time.
//!
//! Members run the production code, the engine over `Linked` over a protocol, with the server's
//! default settings. The model has a rate and a queue for each link, a round trip for each pair of
//! hosts, and a duration for each sync. Processors take no time. The same command always prints the
//! same figures.
//!
//! | file | content |
//! |---|---|
//! | `condition.rs` | networks and loads |
//! | `link.rs`, `cluster.rs`, `member.rs`, `machine.rs` | the model |
//! | `run.rs` | one measurement |
//! | `ranking.rs` | all policies under one condition |
//! | `growth.rs`, `chart.rs` | one data set on more and more hosts |
//! | `page.rs`, `advice.rs` | the two commands |
#![forbid(unsafe_code)]

mod advice;
mod chart;
mod cluster;
mod growth;
mod link;
mod machine;
mod member;
mod page;
mod ranking;
mod run;
#[cfg(test)]
mod tests;

use std::io::Write as _;
use std::path::{Path, PathBuf};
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
        /// Also write the chart of a growing cluster to this SVG file
        #[arg(long, value_name = "FILE", conflicts_with = "conditions")]
        chart: Option<PathBuf>,
    },
    /// Simulates your network and load, and names the best policy and the place of the leader
    Advise(advice::Arguments),
}

/// Returns the whole page, and writes its chart if there is a path for it.
fn networks(chart: Option<&Path>) -> Result<String, String> {
    let sizes = growth::measure(&growth::HOSTS);
    if let Some(path) = chart {
        let explain = |error| {
            format!(
                "cannot write {}: {error}. Give --chart a file in a directory that exists",
                path.display()
            )
        };
        std::fs::write(path, chart::chart(&sizes)).map_err(explain)?;
    }
    Ok(page::page(&Condition::all(), &sizes))
}

fn main() -> ExitCode {
    let outcome = match Command::parse() {
        Command::Networks { conditions, chart } if conditions.is_empty() => {
            networks(chart.as_deref())
        }
        Command::Networks { conditions, .. } => Ok(page::page(&conditions, &[])),
        Command::Advise(arguments) => advice::advise(&arguments),
    };
    let text = match outcome {
        Ok(text) => text,
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::from(2);
        }
    };
    match writeln!(std::io::stdout(), "{text}") {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: cannot print the result: {error}");
            ExitCode::FAILURE
        }
    }
}
