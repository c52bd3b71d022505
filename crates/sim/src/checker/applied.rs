//! Checks that all members apply the same commands, each once, and only chosen ones.

use std::collections::HashMap;

use quorate_core::{Position, Timestamp};

use super::{Verdict, Violation};

/// Commands that were applied. The hash maps are never iterated, so runs stay deterministic.
#[derive(Default)]
pub(super) struct Applied {
    /// Command at each position.
    commands: HashMap<Position, u64>,
    /// Position of each command.
    places: HashMap<u64, Position>,
    /// Log time of each position, as the first feed has shown it.
    pub(super) times: HashMap<Position, Timestamp>,
    /// Highest position that any log has dropped.
    pub(super) dropped: Position,
}

impl Applied {
    /// Returns the applied commands by position.
    pub(super) fn sequence(&self) -> Vec<(Position, u64)> {
        let mut all: Vec<_> = self.commands.iter().map(|(at, it)| (*at, *it)).collect();
        all.sort_unstable();
        all
    }

    pub(super) fn at(&self, at: Position) -> Option<u64> {
        self.commands.get(&at).copied()
    }

    /// Returns the applied commands from `first` on and before `end`.
    pub(super) fn between(&self, first: Position, end: Position) -> Vec<(Position, u64)> {
        let command = |at| Some((at, *self.commands.get(&at)?));
        (first.0..end.0).map(Position).filter_map(command).collect()
    }

    /// Records that `host` applied a command. Each position has one command, and each command one position.
    pub(super) fn on_applied(
        &mut self,
        host: usize,
        (at, command): (Position, u64),
        chosen: Position,
    ) -> Verdict {
        let first = *self.commands.entry(at).or_insert(command);
        if first != command {
            let what = format!("member {} applies another command at {at}", host + 1);
            return Err(Violation::new("all apply the same (A2)", what));
        }
        let place = *self.places.entry(command).or_insert(at);
        if place != at {
            let what = format!("member {} applies at {at} what stands at {place}", host + 1);
            return Err(Violation::new("a command is applied once (S1, B35)", what));
        }
        if at > chosen {
            let what = format!("member {} applies {at}, chosen is up to {chosen}", host + 1);
            return Err(Violation::new("only what is chosen is applied", what));
        }
        Ok(())
    }
}
