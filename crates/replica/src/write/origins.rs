//! Table of applied commands, which ensures that each is applied at most once.

use alloc::collections::BTreeMap;

use quorate_core::parts::{list_limit, mix};
use quorate_core::{Life, NodeId, Ranges};
use serde::{Deserialize, Serialize};

/// Applied commands of the latest process of each member that has ever forwarded commands.
///
/// A member that does not learn the outcome of a command proposes it again, possibly through another leader. So a command
/// can be in the log several times. All replicas skip repetitions by this table, which is part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origins {
    runs: BTreeMap<NodeId, Run>,
}

/// Applied commands of one process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    life: Life,
    /// All commands below this number count as applied.
    floor: u64,
    /// Applied commands from the floor on.
    applied: Ranges,
}

impl Origins {
    /// Largest number of gaps for each process. A member has far fewer batches in flight.
    ///
    /// Beyond it, the oldest gap is closed. Commands in it will never be applied, and their clients get the error `Unknown`.
    const GAPS_MAX: usize = 4096;

    /// Marks the commands `start..end` of a process as applied, unless one of them already is or the process is outdated.
    pub(crate) fn admit(&mut self, origin: NodeId, life: Life, start: u64, end: u64) -> Admission {
        let run = self.runs.entry(origin).or_default();
        if life < run.life {
            return Admission::Seen;
        }
        if life > run.life {
            *run = Run {
                life,
                ..Run::default()
            };
        }
        if end <= run.floor {
            return Admission::Seen;
        }
        if start < run.floor || run.applied.overlaps(start, end) {
            return if end - start == 1 {
                Admission::Seen
            } else {
                Admission::Mixed
            };
        }
        run.insert(start, end);
        Admission::Fresh
    }

    /// Returns `true` if a command counts as applied.
    pub(crate) fn contains(&self, origin: NodeId, life: Life, sequence: u64) -> bool {
        self.runs.get(&origin).is_some_and(|run| {
            run.life == life && (sequence < run.floor || run.applied.contains(sequence))
        })
    }

    /// Returns the latest start of `origin` that has had a command applied, or zero.
    pub(crate) fn latest(&self, origin: NodeId) -> Life {
        self.runs.get(&origin).map_or(Life::ZERO, |run| run.life)
    }

    /// Returns a hash of the table.
    pub(crate) fn digest(&self) -> u64 {
        let mut digest = 0u64;
        for (origin, run) in &self.runs {
            for number in [origin.0, run.life.0, run.floor] {
                digest = mix(digest, number);
            }
            for (start, end) in run.applied.runs() {
                digest = mix(mix(digest, *start), *end);
            }
        }
        digest
    }
}

/// Decision about a range of commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// None of them was applied before. All are marked now.
    Fresh,
    /// All of them were applied before, or their process is outdated.
    Seen,
    /// Some of them were applied before, so each must be checked separately.
    Mixed,
}

impl Run {
    /// Adds a range. Ranges that continue the floor raise it, and so do too many gaps.
    fn insert(&mut self, mut start: u64, end: u64) {
        if start == self.floor && self.applied.is_empty() {
            self.floor = end;
            return;
        }
        let limit = list_limit(Origins::GAPS_MAX, 2);
        if end - start > 1 && self.applied.runs().len() >= limit {
            // Members apply a batch in different pieces, and its first command alone may open one gap too many.
            self.insert(start, start + 1);
            start += 1;
        }
        self.applied.insert(start, end);
        let mut floor = self.applied.gap(self.floor);
        if self.applied.runs().len() > limit {
            floor = floor.max(self.applied.runs()[0].1);
        }
        if floor > self.floor {
            self.floor = floor;
            self.applied.remove_below(floor);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGIN: NodeId = NodeId(1);

    fn admit(origins: &mut Origins, life: u64, start: u64, end: u64) -> Admission {
        origins.admit(ORIGIN, Life(life), start, end)
    }

    #[test]
    fn each_command_is_admitted_once_in_any_order() {
        let mut origins = Origins::default();
        assert_eq!(admit(&mut origins, 5, 4, 6), Admission::Fresh);
        assert_eq!(admit(&mut origins, 5, 5, 6), Admission::Seen);
        assert_eq!(
            admit(&mut origins, 5, 0, 4),
            Admission::Fresh,
            "an older one that was late"
        );
        assert_eq!(admit(&mut origins, 5, 0, 4), Admission::Seen);
        assert_eq!(admit(&mut origins, 5, 2, 8), Admission::Mixed);
        assert_eq!(origins.runs[&ORIGIN].floor, 6);
        assert!(
            origins.runs[&ORIGIN].applied.is_empty(),
            "contiguous runs need no table"
        );
    }

    #[test]
    fn a_run_that_is_over_is_never_admitted() {
        let mut origins = Origins::default();
        assert_eq!(admit(&mut origins, 5, 0, 1), Admission::Fresh);
        assert_eq!(admit(&mut origins, 6, 0, 1), Admission::Fresh);
        assert_eq!(admit(&mut origins, 5, 1, 2), Admission::Seen);
        assert!(origins.contains(ORIGIN, Life(6), 0) && !origins.contains(ORIGIN, Life(5), 0));
    }

    #[test]
    fn a_full_table_does_not_depend_on_the_pieces_of_a_batch() {
        let mut full = Origins::default();
        for n in 1..=Origins::GAPS_MAX as u64 {
            admit(&mut full, 1, 5 * n, 5 * n + 1);
        }
        let ranges = [0, 1, 2, 6, 7, 8].map(|start| (start + 2..=start / 5 * 5 + 5, start));
        for (ends, start) in ranges {
            for end in ends {
                let (mut whole, mut pieces) = (full.clone(), full.clone());
                assert_eq!(admit(&mut whole, 1, start, end), Admission::Fresh);
                for one in start..end {
                    assert_eq!(admit(&mut pieces, 1, one, one + 1), Admission::Fresh);
                }
                assert!(whole == pieces, "{start}..{end}");
            }
        }
    }

    #[test]
    fn gaps_are_bounded() {
        let mut origins = Origins::default();
        for n in 1..=2 * Origins::GAPS_MAX as u64 {
            assert_eq!(admit(&mut origins, 1, 2 * n, 2 * n + 1), Admission::Fresh);
        }
        let run = &origins.runs[&ORIGIN];
        assert!(run.applied.runs().len() <= Origins::GAPS_MAX);
        assert_eq!(
            admit(&mut origins, 1, 3, 4),
            Admission::Seen,
            "below the floor"
        );
    }
}
