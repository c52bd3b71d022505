//! The way back of a member whose journal was damaged, without a quorum of the others.
//!
//! The undamaged records show what the member had promised and confirmed, except for the entries in the damaged ones. They name the last
//! of these. Logs that share an entry are equal up to it, so every member whose log holds that entry can send those before it, committed
//! or not.
//!
//! 1. The log takes back the promises before anything else happens (`take_back_promises`), so that it follows no earlier leader.
//! 2. The member asks all voters for the missing entries (`ask_for_entries`, `on_entries`), which
//!    [send](super::lending) them, or offer a snapshot that includes them (`on_snapshot_offer`).
//! 3. The log takes back all entries. Once they are durable, the member holds everything that it had confirmed, and takes part again.
//!
//! So a cluster goes on even if most members were damaged, as long as each entry is left on some member
//! that runs: in its log, in its damaged journal or in its snapshot. If a leader readmits the member
//! earlier, this ends.

use alloc::vec::Vec;

use quorate_core::snapshot_format::Runs;
use quorate_core::{
    Appended, Batch, Instant, NodeId, Participation, Position, Record, ReplicatedLog, SnapshotMeta,
    StateMachine, SurvivingLog, Timestamp, decode,
};

use super::lending::SnapshotOffer;
use super::lost_entries::TakingBack;
use crate::event::{Effect, Effects};
use crate::snapshot::fetch_progress::Fetch;
use crate::{Replica, ReplicaMessage};

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Sets what this repaired member had confirmed before the damage. Call this after [`Self::retain`], before the first event.
    pub fn take_back(&mut self, log: SurvivingLog) {
        let newest = self.snapshots.newest();
        let after = newest.map(|newest| (newest.position, newest.epoch));
        let after = after.unwrap_or_default();
        self.returning.taking_back = Some(TakingBack {
            log,
            promised: false,
            after,
            sent: Vec::new(),
            next: after.0.max(Position(1)),
            again: Instant::ZERO,
            unanswered: 0,
        });
    }

    /// Keeps the entries of an undamaged record of the damaged journal, for this member and for
    /// others. Call this with each such record, before the first event.
    pub fn salvage(&mut self, record: &L::Record) {
        if let Some(appended) = record.appended() {
            self.returning.salvage.add(appended);
        }
    }

    /// Takes back the promises, unless that is done.
    pub(crate) fn take_back_promises(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let due = self.returning.taking_back.as_mut();
        let Some(one) = due.filter(|one| !one.promised) else {
            return;
        };
        one.promised = true;
        let promises = SurvivingLog {
            runs: Vec::new(),
            ..one.log
        };
        self.take_back_log(now, promises, out);
    }

    /// Asks for the missing entries. If there are none, the log takes back the others.
    pub(super) fn ask_for_entries(&mut self, now: Instant, out: &mut Effects<L, S>) {
        self.take_back_promises(now, out);
        let durable = self.returning.durable;
        if self
            .returning
            .taken_back
            .is_some_and(|mark| mark <= durable)
        {
            self.returning.has_taken_back = true;
            return self.take_part(now, Participation::Full);
        }
        let Some(one) = &mut self.returning.taking_back else {
            return;
        };
        if one.is_complete() {
            return self.take_back_entries(now, out);
        }
        if one.again > now {
            return;
        }
        let own = self
            .returning
            .salvage
            .up_to(one.log.after, one.next, u64::MAX);
        if own.is_some_and(|own| one.prepend(own, self.config.budget.log)) && one.is_complete() {
            return self.take_back_entries(now, out);
        }
        one.again = now + self.config.retry_interval / 4;
        one.unanswered = one.unanswered.saturating_add(1);
        let voters = self.log.configuration().voters();
        let others = voters.into_iter().filter(|id| *id != self.config.id);
        let asked: Vec<_> = others.collect();
        for to in asked {
            self.ask_member(to, out);
        }
    }

    fn ask_member(&self, to: NodeId, out: &mut Effects<L, S>) {
        if let Some(one) = &self.returning.taking_back {
            let parcel = ReplicaMessage::ChunkRequest {
                snapshot: one.missing(),
                offset: one.next.get(),
                length: self.config.chunk_bytes,
            };
            out.push(Effect::Send { to, parcel });
        }
    }

    /// Stores entries that `from` has sent, and asks it for the next ones.
    pub(crate) fn on_entries(
        &mut self,
        now: Instant,
        from: NodeId,
        (missing, data): (SnapshotMeta, &Batch),
        out: &mut Effects<L, S>,
    ) {
        let Some(one) = &mut self.returning.taking_back else {
            return;
        };
        let Ok(Runs { first, runs }) = decode::<Runs>(data.body()) else {
            return;
        };
        if one.is_complete() {
            return;
        }
        if missing == one.missing() && first == one.next {
            for (epoch, batch) in runs {
                one.next = one.next.plus(batch.len());
                one.sent.push((epoch, batch));
            }
        } else {
            let after = (missing.position, missing.epoch);
            let bytes_max = self.config.budget.log;
            if first.prev() != after.0 || !one.prepend(Appended { after, runs }, bytes_max) {
                return;
            }
        }
        (one.again, one.unanswered) = (now + self.config.retry_interval / 4, 0);
        if !one.is_complete() {
            self.ask_member(from, out);
        }
    }

    /// Fetches the snapshot that `from` offers, if nobody has sent entries for a retry interval.
    pub(crate) fn on_snapshot_offer(
        &mut self,
        now: Instant,
        from: NodeId,
        data: &Batch,
        out: &mut Effects<L, S>,
    ) {
        let Ok(offer) = postcard::from_bytes::<SnapshotOffer>(&data.body()) else {
            return;
        };
        let (snapshot, configured) = (offer.snapshot, offer.configured);
        if let Some(one) = &mut self.returning.taking_back
            && offer.is_continued
            && (snapshot.position, snapshot.epoch) == one.after
            && one.sent.is_empty()
        {
            // This member has such a snapshot. Only the epoch of its last entry is compared.
            one.sent
                .push((snapshot.epoch, Batch::noop(Timestamp::ZERO)));
            one.next = snapshot.position.next();
            return self.ask_member(from, out);
        }
        let status = self.leading.status;
        let is_idle = self.snapshots.fetch.is_none() && !self.condition.is_loading();
        let helps = status.leader.is_none() && snapshot.position > status.committed;
        let is_sane = configured.as_ref().is_none_or(|(at, members)| {
            (Position(1)..=snapshot.position).contains(at) && members.is_sane()
        });
        let stuck = self.returning.taking_back.as_ref();
        let Some(one) = stuck.filter(|one| one.unanswered > 4 && is_idle && helps && is_sane)
        else {
            return;
        };
        // The log must not end in an epoch that this member has not entered.
        let promises = SurvivingLog {
            epoch: snapshot.epoch,
            vote: None,
            after: one.log.after,
            runs: Vec::new(),
        };
        self.take_back_log(now, promises, out);
        self.log.expect_snapshot(snapshot, configured);
        self.begin_fetch(Fetch::new(snapshot, from), out);
    }

    fn take_back_entries(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let Some(TakingBack {
            mut log,
            after,
            mut sent,
            ..
        }) = self.returning.taking_back.take()
        else {
            return;
        };
        if !sent.is_empty() {
            sent.append(&mut log.runs);
            // The entry at the end of the snapshot is among them: the log compares it, because a snapshot may hold entries that were lost.
            log.after = if after.0 == Position::ZERO {
                after
            } else {
                (after.0.prev(), after.1)
            };
            log.runs = sent;
        }
        let follows = self.take_back_log(now, log, out);
        self.returning.taken_back = follows.then_some(self.returning.written);
    }

    /// Returns the answer of the log.
    fn take_back_log(&mut self, now: Instant, log: SurvivingLog, out: &mut Effects<L, S>) -> bool {
        let mut outbox = core::mem::take(&mut self.outbox);
        let follows = self.log.take_back(now, log, &mut outbox);
        for output in outbox.drain() {
            self.on_output(now, output, out);
        }
        self.outbox = outbox;
        self.on_status(out);
        follows
    }
}
