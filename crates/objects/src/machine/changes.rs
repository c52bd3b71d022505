//! The keys that have changed lately, from which a process learns which of its watches to wake.
//!
//! They are no part of the state: a copy that lacks them says that any key may have changed.

use std::collections::VecDeque;

use quorate::Position;

use crate::names::hash_of_key;

/// Number of the changes that are kept. Those who watch ask some fifty times a second.
const CHANGES_MAX: usize = 16 << 10;

pub(super) struct Changes {
    /// Log indexes, with the hashes of their keys.
    recent: VecDeque<(Position, u64)>,
    /// Log index behind which none is missing.
    complete_behind: Position,
}

impl Changes {
    pub(super) const fn behind(position: Position) -> Self {
        Self {
            recent: VecDeque::new(),
            complete_behind: position,
        }
    }

    pub(super) fn add(&mut self, position: Position, key: &str) {
        if self.recent.len() == CHANGES_MAX
            && let Some((oldest, _)) = self.recent.pop_front()
        {
            self.complete_behind = oldest;
        }
        self.recent.push_back((position, hash_of_key(key)));
    }

    pub(super) fn since(&self, position: Position) -> Option<Vec<u64>> {
        let first = self.recent.partition_point(|(at, _)| *at <= position);
        let later = self.recent.range(first..).map(|(_, key)| *key);
        (position >= self.complete_behind).then(|| later.collect())
    }
}

#[test]
fn changes_that_are_no_longer_kept_count_for_all_keys() {
    let mut changes = Changes::behind(Position(5));
    assert_eq!(changes.since(Position(4)), None);
    changes.add(Position(6), "a");
    changes.add(Position(8), "b");
    assert_eq!(changes.since(Position(6)), Some(vec![hash_of_key("b")]));
    for index in 1..CHANGES_MAX as u64 {
        changes.add(Position(8 + index), "c");
    }
    assert_eq!(changes.since(Position(5)), None);
    let all = changes.since(Position(6));
    assert_eq!(all.map(|keys| keys.len()), Some(CHANGES_MAX));
}
