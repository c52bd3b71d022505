//! The rule for seeds that fail.
//!
//! A failure of safety blocks everything. One of liveness or health goes into the list of open
//! failures, unless there are too many. A release needs that list empty.

use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use super::step::Seeds;
use crate::workspace::root;

/// Path of the list of open failures. Its table is its last part.
pub(super) const LIST: &str = "crates/sim/OPEN.md";

/// Invariants that only say that something happens in time, or that the health tells the truth. All
/// others count as safety, and so does any panic.
const LIVENESS_AND_HEALTH: &[&str] = &[
    // One log.
    "a leader in time",
    "what is asked is served",
    "a fresh write and read is served",
    "all are caught up",
    "no change is left under way",
    "a member catches up by itself",
    "a leader that is gone is forgotten",
    "a member catches up while the writes go on",
    "a replay stays short",
    "every promotion is answered",
    "a majority of whole disks goes on",
    // Hosts.
    "the other logs go on",
    "a log with a majority of whole disks serves",
    "a rest costs no leader",
    "a rest ends by itself",
    // Clusters.
    "a log rests after it has evened out hosts",
    "then nothing moves",
    "new hosts get their share with few moves",
    "a slow move is not given up",
    "all goals are met that need no operator",
    "a log with a quorum serves",
    "the health is true",
    "a copy that applies nothing is named",
    "a fault of all copies is that of the log",
    "a log serves exactly if a write succeeds",
    "a host that no log needs may stop",
    "a planned stop passes all leads on",
    "an approved stop stops no log",
    "a disk that hangs is named",
    "one bad disk or link stops no log",
    "a step that was taken is not advised again",
    // Shards.
    "the logs follow the catalog after the faults",
    "a shard serves exactly if a write succeeds",
    "no grant hangs on one link",
    "without faults every change is done",
    // The runtime.
    "no client hangs",
    "the cluster has not settled",
    "all orders have ended",
    "a failover is as quick as ever",
    "the next steps meet all goals",
    "a drained host loses all copies",
];

/// Returns the largest number of failures of liveness or health that does not block.
pub(super) fn tolerated(seeds: u64) -> u64 {
    5 * seeds.max(10_000) / 10_000
}

/// A seed that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Failure {
    seed: String,
    invariant: String,
    /// The command that repeats it, which also names the kind of run.
    replay: String,
}

impl Failure {
    /// Reads what a simulator has printed behind the word `FAILED`.
    fn read(report: &str) -> Option<Self> {
        let (seed, rest) = report.strip_prefix(" seed ")?.split_once(" after ")?;
        let (_, violation) = rest.lines().next()?.split_once(" s: ")?;
        let mut lines = report.lines().map(str::trim);
        let replay = lines.find(|line| line.starts_with("cargo xtask sim "))?;
        Some(Self {
            seed: seed.to_owned(),
            invariant: violation.split(": ").next()?.to_owned(),
            replay: replay.to_owned(),
        })
    }

    fn is_of_safety(&self) -> bool {
        // Codes follow the name in brackets. The runtime says before it how long it has waited.
        let name = self.invariant.split(" (").next().unwrap_or_default();
        !LIVENESS_AND_HEALTH.iter().any(|end| name.ends_with(end))
    }
}

/// Shows the cells of its row that follow the commit.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "| {} | {} | `{}` |",
            self.seed, self.invariant, self.replay
        )
    }
}

/// The list of open failures, as a run at one commit uses it.
pub(super) struct OpenFailures {
    path: PathBuf,
    commit: String,
    /// Number of the fresh seeds of all steps.
    fresh_seeds: u64,
}

impl OpenFailures {
    pub(super) fn new(commit: &str, fresh_seeds: u64) -> Self {
        Self {
            path: root().join(LIST),
            commit: commit.to_owned(),
            fresh_seeds,
        }
    }

    /// Judges the output of a simulator that has reported failures, and adds those of fresh seeds
    /// to the list. Those of fixed seeds have to be there already.
    ///
    /// # Errors
    /// The reason for which the failures block.
    pub(super) fn judge(&self, seeds: Seeds, printed: &str) -> Result<()> {
        let printed = format!("\n{printed}");
        let reports = printed.split("\nFAILED").skip(1);
        let failures: Option<Vec<_>> = reports.map(Failure::read).collect();
        let failures = failures.filter(|failures| !failures.is_empty());
        let failures = failures.context("the simulator has failed for more than single seeds")?;
        if let Some(Failure {
            seed, invariant, ..
        }) = failures.iter().find(|one| one.is_of_safety())
        {
            bail!("seed {seed} breaks a rule of safety: {invariant}");
        }
        ensure_few(failures.len(), seeds.count)?;
        for failure in failures {
            let cells = failure.to_string();
            if self.rows()?.iter().any(|row| row.ends_with(&cells)) {
                continue;
            }
            let row = format!("| {} {cells}", self.commit);
            ensure!(
                seeds.are_fresh,
                "a fixed seed has failed: mend the cause, or add this row to {LIST}:\n{row}"
            );
            writeln!(OpenOptions::new().append(true).open(&self.path)?, "{row}")?;
        }
        let own = format!("| {} |", self.commit);
        let of_commit = self.rows()?.into_iter().filter(|row| row.starts_with(&own));
        ensure_few(of_commit.count(), self.fresh_seeds)
    }

    /// Returns the rows of the table, without its head.
    pub(super) fn rows(&self) -> Result<Vec<String>> {
        let text = fs::read_to_string(&self.path).context(LIST)?;
        let table = text.lines().filter(|line| line.starts_with('|'));
        Ok(table.skip(2).map(str::to_owned).collect())
    }
}

fn ensure_few(failures: usize, seeds: u64) -> Result<()> {
    ensure!(
        failures as u64 <= tolerated(seeds),
        "{failures} failures of liveness or health in {seeds} seeds are too many: mend their causes"
    );
    Ok(())
}

/// Checks that no failure is open.
pub(super) fn check_none() -> Result<()> {
    let rows = OpenFailures::new("", 0).rows()?;
    ensure!(
        rows.is_empty(),
        "a release has no open failure, but {LIST} lists these:\n{}",
        rows.join("\n")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ci::progress::source_files;

    const FIXED: Seeds = Seeds {
        count: 100,
        are_fresh: false,
    };
    const FRESH: Seeds = Seeds {
        count: 100,
        are_fresh: true,
    };
    const LATE: &str = "a leader in time (L1, B37, B40)";

    fn empty_list(directory: &tempfile::TempDir) -> OpenFailures {
        let path = directory.path().join("list");
        fs::write(&path, "Text.\n\n| commit |\n|---|\n").expect("a file");
        OpenFailures {
            path,
            ..OpenFailures::new("0123abcd", 3000)
        }
    }

    fn report(seed: u64, invariant: &str) -> String {
        format!(
            "FAILED seed {seed} after 4.2 s: {invariant}: host 1 says:\nmore\n  \
             cargo xtask sim --log raft --replay {seed}\n"
        )
    }

    #[test]
    fn a_failure_of_safety_blocks_and_so_does_any_that_is_not_understood() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let list = empty_list(&directory);
        for other in [
            report(2, "logs match (R3)"),
            report(
                2,
                "attempt to add with overflow (host 1 panicked at a.rs:1:1)",
            ),
            "FAILED: no seed has reached 2 rare states\n".to_owned(),
        ] {
            assert!(list.judge(FRESH, &(report(1, LATE) + &other)).is_err());
        }
        assert!(list.judge(FRESH, "memory allocation failed").is_err());
        assert!(list.rows()?.is_empty());
        Ok(())
    }

    #[test]
    fn a_fresh_failure_of_liveness_is_listed_once_and_a_fixed_one_passes_only_if_listed()
    -> Result<()> {
        let directory = tempfile::tempdir()?;
        let list = empty_list(&directory);
        let row = format!("| 0123abcd | 7 | {LATE} | `cargo xtask sim --log raft --replay 7` |");
        let error = list.judge(FIXED, &report(7, LATE)).expect_err("it is new");
        assert!(error.to_string().ends_with(&row), "{error}");
        for seeds in [FRESH, FRESH, FIXED] {
            list.judge(seeds, &report(7, LATE))?;
            assert_eq!(list.rows()?, [&*row]);
        }
        let other = report(7, "after 600s, the cluster has not settled");
        assert!(list.judge(FIXED, &other).is_err());
        list.judge(FRESH, &other)
    }

    #[test]
    fn more_than_five_failures_block_within_a_step_and_across_steps() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let list = empty_list(&directory);
        let reports: Vec<_> = (0..6).map(|seed| report(seed, LATE)).collect();
        assert!(list.judge(FRESH, &reports.concat()).is_err());
        list.judge(FRESH, &reports[..5].concat())?;
        assert!(list.judge(FRESH, &reports[5]).is_err());
        assert_eq!([1, 10_000, 30_000].map(tolerated), [5, 5, 15]);
        Ok(())
    }

    #[test]
    fn the_simulators_have_each_invariant_that_may_stay_open() -> Result<()> {
        let mut source = String::new();
        for folder in ["sim/src", "dev", "quorate/src/simulation"] {
            let files = source_files(&root().join("crates").join(folder))?;
            for file in files
                .iter()
                .filter(|file| file.extension() == Some("rs".as_ref()))
            {
                source += &fs::read_to_string(file)?;
            }
        }
        for name in LIVENESS_AND_HEALTH {
            assert!(source.contains(&format!("\"{name}")), "{name}");
        }
        Ok(())
    }
}
