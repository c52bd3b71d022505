//! Commands that compare policies on simulated networks. They print the same figures every time.
//!
//! | file | content |
//! |---|---|
//! | `ranking.rs` | the best policies, and the columns of both tables |
//! | `page.rs`, `chart.rs`, `real.rs` | `cargo xtask networks` |
//! | `advice.rs` | `cargo xtask advise` |
//! | `play/` | `cargo xtask play` |
#![forbid(unsafe_code)]

#[cfg(feature = "program")]
mod advice;
#[cfg(feature = "program")]
mod chart;
#[cfg(feature = "program")]
mod page;
mod play;
mod ranking;
#[cfg(feature = "program")]
mod real;
#[cfg(all(test, feature = "program"))]
mod tests;

use std::io::Write as _;
#[cfg(feature = "program")]
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
#[cfg(feature = "program")]
use quorate_netsim::{Condition, growth};

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Command {
    /// Compares all policies on simulated networks, and prints a page in Markdown
    #[cfg(feature = "program")]
    Networks {
        /// Conditions to show in detail [default: a summary of all]
        #[arg(value_name = "CONDITION", value_parser = Condition::named)]
        conditions: Vec<Condition>,
        /// Also write the chart of a growing cluster to this SVG file
        #[arg(long, value_name = "FILE", conflicts_with = "conditions")]
        chart: Option<PathBuf>,
    },
    /// Simulates your network and load, and names the best policy and the place of the leader
    #[cfg(feature = "program")]
    Advise(advice::Arguments),
    /// Opens a local page on which Raft, Multi-Paxos and primary-backup run side by side
    Play(play::Arguments),
}

/// Returns the whole page, and writes its chart if there is a path for it.
#[cfg(feature = "program")]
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
    Ok(page::page(&Condition::all(), &sizes, ranking::SEEDS))
}

fn main() -> ExitCode {
    let outcome: Result<String, String> = match Command::parse() {
        #[cfg(feature = "program")]
        Command::Networks { conditions, chart } if conditions.is_empty() => {
            networks(chart.as_deref())
        }
        #[cfg(feature = "program")]
        Command::Networks { conditions, .. } => Ok(page::page(&conditions, &[], ranking::SEEDS)),
        #[cfg(feature = "program")]
        Command::Advise(arguments) => advice::advise(&arguments),
        Command::Play(arguments) => Err(play::serve(&arguments)),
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
