//! Short commands that take long, and the bound on the work that a start would have to repeat.

use std::time::Duration;

use crate::checker::Verdict;
use crate::world::{At, World};

/// Longest replay of a small state on a quick disk.
///
/// The engine aims at three seconds. After a start, its estimate can be half of the truth. It also
/// goes on applying while the snapshot is written.
const REPLAY_MAX: Duration = Duration::from_secs(9);

impl World<'_> {
    /// Blocks a host for the time that its commands took, and checks how long a replay would take.
    pub(in crate::world) fn on_slow_commands(&mut self, at: At, took: Duration) -> Verdict {
        self.pause(at.host, took);
        let running = self.running(at);
        let store = running.snapshots.store();
        let parts = store
            .newest()
            .into_iter()
            .flat_map(|newest| store.parts(&newest));
        let complete = parts.map(|part| part.position).min().unwrap_or_default();
        let entries = running.state.applied.get().saturating_sub(complete.get());
        let replay = self.command_time * entries as u32;
        self.ensure(
            replay <= REPLAY_MAX,
            at,
            "a replay stays short (L10)",
            || format!("{replay:?} of work lie behind its complete snapshot at {complete}"),
        )
    }
}
