//! Deadline of a replica, and its tick.

use quorate_core::parts::Earliest;
use quorate_core::{Input, Instant, ReplicatedLog, StateMachine};

use super::event::{Effect, Effects};
use super::snapshot::fetch_progress::Fetch;
use super::{Replica, ReplicaMessage};

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the latest time to call [`Self::step`] with [`Event::Tick`](crate::Event::Tick), then [`Self::flush`]. After both it lies in the
    /// future.
    pub fn deadline(&self) -> Option<Instant> {
        let led = self.leading.status.leader.is_some();
        let mut first = Earliest::NONE;
        first.add(self.writes.deadline(self.leader_for_writes().is_some()));
        first.add(self.reads.deadline(led));
        first.add(self.returning.deadline());
        first.add(self.log_deadline());
        first.add(self.notices.deadline());
        first.add(self.snapshots.fetch.as_ref().and_then(Fetch::deadline));
        first.add(self.snapshots.seeking.as_ref().map(|one| one.until));
        first.add(self.snapshots.deadline());
        first.add(self.serving.deadline());
        first.add(self.leading.orders.deadline());
        first.add(self.expiry_deadline());
        first.add(self.rest.vouching_deadline());
        first.add(self.comparison.deadline());
        first.add(self.promotions.deadline());
        first.add(self.version_deadline());
        first.add(self.programs.deadline());
        first.add(self.is_generation_due().then_some(Instant::ZERO));
        first.add(self.takeover_deadline());
        first.add(self.health.deadline());
        first.add(self.disks.deadline(self.throttle.deadline()));
        first.get()
    }

    pub(super) fn on_tick(&mut self, now: Instant, out: &mut Effects<L, S>) {
        self.snapshots.on_tick(now);
        // Otherwise the flush decides whether the log needs the tick.
        if !self.is_vouched_for() {
            self.step_log(now, Input::Tick, out);
        }
        self.notices.release_overdue(now, |to, message| {
            let parcel = ReplicaMessage::Log(message);
            out.push(Effect::Send { to, parcel });
        });
        self.leading.orders.give_up_overdue(now, out);
        let failure = self.view().no_leader();
        let mut fail = |ticket, failure| out.push(Effect::Fail { ticket, failure });
        self.writes.expire(now, failure, &mut fail);
        let applied = self.state.applied;
        self.reads.expire(now, applied, failure, &mut fail);
    }
}
