//! Deadline of a replica, and its tick.

use super::event::{Effect, Effects};
use super::snapshot::fetch_progress::Fetch;
use super::{Replica, ReplicaMessage};
use crate::time::{earlier, earliest};
use crate::{Input, Instant, ReplicatedLog, StateMachine};

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the latest time to call [`Self::step`] with [`Event::Tick`](crate::Event::Tick), then [`Self::flush`]. After both it lies in the
    /// future.
    pub fn deadline(&self) -> Option<Instant> {
        let led = self.leading.status.leader.is_some();
        let deadlines = [
            earlier(
                self.writes.deadline(self.leader_for_writes().is_some()),
                self.reads.deadline(led),
            ),
            self.returning.deadline(),
            self.log_deadline(),
            self.notices.deadline(),
            self.snapshots.fetch.as_ref().and_then(Fetch::deadline),
            self.snapshots.seeking.as_ref().map(|one| one.until),
            self.snapshots.deadline(),
            self.serving.deadline(),
            self.leading.orders.deadline(),
            self.leading.advance,
            self.comparison.deadline(),
            self.promotions.deadline(),
            self.version_deadline(),
            self.is_generation_due().then_some(Instant::ZERO),
            self.takeover_deadline(),
            self.health.deadline(),
            self.disks.deadline(self.throttle.deadline()),
        ];
        earliest(deadlines)
    }

    pub(super) fn on_tick(&mut self, now: Instant, out: &mut Effects<L, S>) {
        self.snapshots.on_tick(now);
        self.step_log(now, Input::Tick, out);
        for (to, message) in self.notices.overdue(now) {
            let parcel = ReplicaMessage::Log(message);
            out.push(Effect::Send { to, parcel });
        }
        self.give_up_orders(now, out);
        let failure = self.no_leader();
        let mut fail = |ticket, failure| out.push(Effect::Fail { ticket, failure });
        self.writes.expire(now, failure, &mut fail);
        let applied = self.state.applied;
        self.reads.expire(now, applied, failure, &mut fail);
    }
}
