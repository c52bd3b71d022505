//! Entries that the copies of a log have behind their snapshots, and the choice among them.
//!
//! The choice is the one that a new leader makes. So it has each committed entry if the copies are
//! a quorum, and perhaps some entries whose outcome was unknown.

use bytes::Bytes;
use quorate_core::{
    Committed, Epoch, Position, SnapshotMeta, SnapshotSource, decode, decode_command, encode,
    encode_command,
};
use quorate_node::offline::entries::Run;
use serde::{Deserialize, Serialize};

/// Entries of one copy.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Tail {
    pub(super) head: Head,
    /// In ascending order. Only those of Multi-Paxos may have gaps between them.
    pub(super) runs: Vec<Run>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) snapshot: Option<SnapshotMeta>,
    /// Number of the generation whose protocol has stored the entries.
    pub(super) generation: u32,
    /// `true` if that protocol chooses each index by itself.
    pub(super) has_ballots: bool,
    /// `false` if the copy has lost entries that it had confirmed, so that it is no part of a quorum.
    pub(super) is_whole: bool,
    /// Number of the runs, so that a stream that ends early is noticed.
    pub(super) runs: usize,
}

impl Tail {
    /// Returns the chunks in which it travels: the head, and then each run.
    pub(super) fn into_stream(self) -> impl SnapshotSource {
        Stream {
            head: Some(self.head),
            runs: self.runs.into_iter(),
        }
    }

    pub(super) fn decode(mut chunks: impl Iterator<Item = Bytes>) -> Option<Self> {
        let head: Head = decode_command(&chunks.next()?)?;
        let runs: Vec<Run> = chunks.map(|run| decode(run).ok()).collect::<Option<_>>()?;
        (runs.len() == head.runs).then_some(Self { head, runs })
    }

    /// Returns the last index in its snapshot.
    fn base(&self) -> Position {
        self.head
            .snapshot
            .map_or(Position::ZERO, |meta| meta.position)
    }

    fn last(&self) -> (Epoch, Position) {
        match self.runs.last() {
            Some(run) => (run.epoch, run.last()),
            None => (
                self.head.snapshot.map_or_default(|meta| meta.epoch),
                self.base(),
            ),
        }
    }

    /// Returns the first run that ends at `at` or later.
    fn run_from(&self, at: Position) -> Option<&Run> {
        self.runs
            .get(self.runs.partition_point(|run| run.last() < at))
    }
}

struct Stream {
    head: Option<Head>,
    runs: std::vec::IntoIter<Run>,
}

impl SnapshotSource for Stream {
    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        let head = self.head.take().map(|head| encode_command(&head));
        head.or_else(|| Some(encode(&self.runs.next()?).to_bytes()))
    }
}

/// Returns the place of the tail whose snapshot the state begins with, and the entries behind that.
/// Of equal tails, the last is chosen.
pub(super) fn choose(tails: &[Tail]) -> Option<(usize, Vec<Committed>)> {
    // The snapshot with which a generation begins has all entries of the earlier ones.
    let generation = tails.iter().map(|tail| tail.head.generation).max()?;
    let tails = tails.iter().enumerate();
    let tails = tails.filter(|(_, tail)| tail.head.generation == generation);
    if tails.clone().any(|(_, tail)| tail.head.has_ballots) {
        let (place, base) = tails.clone().max_by_key(|(_, tail)| tail.base())?;
        let tails: Vec<_> = tails.map(|(_, tail)| tail).collect();
        return Some((place, highest_ballots(&tails, base.base().next())));
    }
    // The epoch comes first: a deposed leader may have a longer log, whose end was never committed.
    let (place, best) = tails.max_by_key(|(_, tail)| (tail.last(), tail.base()))?;
    let entries = best.runs.iter().map(|run| run.part(run.first, run.last()));
    Some((place, entries.collect()))
}

/// Returns the entry of the highest ballot for each index from `at` on.
///
/// It ends at an index that no copy has. That was not chosen, so nothing behind it was applied.
fn highest_ballots(tails: &[&Tail], mut at: Position) -> Vec<Committed> {
    let mut entries = Vec::new();
    loop {
        let runs = tails.iter().filter_map(|tail| tail.run_from(at));
        let held = runs.clone().filter(|run| run.first <= at);
        let Some(best) = held.max_by_key(|run| run.ballot) else {
            return entries;
        };
        // Wherever a run begins or ends, another one may be the best.
        let edge = |run: &Run| {
            if run.first <= at {
                run.last()
            } else {
                run.first.prev()
            }
        };
        let last = runs.map(edge).fold(best.last(), Position::min);
        entries.push(best.part(at, last));
        at = last.next();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use quorate_core::{BatchBuilder, CommandId, NodeId};

    use super::*;

    const fn epoch(round: u64) -> Epoch {
        let node = NodeId(1);
        Epoch { round, node }
    }

    /// Returns a tail behind `base`. Each run has its first index, its round, and a command for
    /// each letter.
    fn tail(has_ballots: bool, base: u64, runs: &[(u64, u64, &str)]) -> Tail {
        let run = |&(first, round, commands): &(u64, u64, &str)| {
            let mut batch = BatchBuilder::new();
            for command in commands.bytes() {
                batch.push(&[command]);
            }
            Run {
                first: Position(first),
                epoch: epoch(round),
                ballot: has_ballots.then_some(epoch(round)),
                batch: batch.finish(CommandId::default()).unwrap(),
            }
        };
        let snapshot = SnapshotMeta {
            position: Position(base),
            epoch: epoch(1),
            bytes: 4,
            checksum: 5,
        };
        Tail {
            head: Head {
                snapshot: Some(snapshot),
                generation: 0,
                has_ballots,
                is_whole: true,
                runs: runs.len(),
            },
            runs: runs.iter().map(run).collect(),
        }
    }

    fn chosen(tails: &[Tail]) -> (usize, String) {
        let (place, entries) = choose(tails).unwrap();
        let mut next = tails[place].base().next();
        let mut commands = String::new();
        for run in entries {
            assert_eq!(run.first, next);
            next = run.last().next();
            commands.extend(
                run.batch
                    .commands()
                    .map(|(_, command)| char::from(command[0])),
            );
        }
        (place, commands)
    }

    #[test]
    fn the_log_with_the_latest_last_entry_wins_even_over_a_later_entry_before_that() {
        let tails = [
            tail(false, 1, &[(2, 3, "xyz")]),
            tail(false, 1, &[(2, 2, "a"), (3, 4, "b")]),
            tail(false, 2, &[]),
        ];
        assert_eq!(chosen(&tails), (1, "ab".to_owned()));
    }

    #[test]
    fn paxos_takes_each_index_from_its_highest_ballot_up_to_the_first_common_gap() {
        let tails = [
            tail(true, 1, &[(2, 1, "abxxf"), (9, 1, "z")]),
            tail(true, 2, &[(4, 2, "d")]),
            tail(true, 1, &[(5, 3, "e"), (7, 3, "g")]),
        ];
        assert_eq!(chosen(&tails), (1, "bdefg".to_owned()));
    }

    #[test]
    fn entries_of_an_earlier_generation_do_not_count() {
        let mut later = tail(true, 3, &[(4, 1, "a")]);
        later.head.generation = 1;
        let tails = [later, tail(true, 1, &[(2, 9, "wxyz")])];
        assert_eq!(chosen(&tails), (0, "a".to_owned()));
    }

    /// Hosts of all later releases must read these.
    #[test]
    fn a_tail_travels_in_these_bytes_and_only_as_a_whole() {
        let tail = tail(true, 1, &[(2, 3, "a")]);
        let mut stream = tail.clone().into_stream();
        let chunks: Vec<_> = std::iter::from_fn(|| stream.next_chunk(1)).collect();
        let golden: [&[u8]; 2] = [
            b"\x01\x01\x01\x01\x04\x05\0\x01\x01\x01",
            b"\r\0\0\0\x02\x03\x01\x01\x03\x01\0\0\0\0\x01\x01\x01a",
        ];
        assert_eq!(chunks, golden);
        assert_eq!(Tail::decode(chunks.clone().into_iter()), Some(tail));
        assert_eq!(Tail::decode(chunks.into_iter().take(1)), None);
    }
}
