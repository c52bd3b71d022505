//! The backup: entries in order, entries that it has to give up, and the snapshot that replaces a state.

use alloc::boxed::Box;

use core::time::Duration;

use quorate_core::{BatchKind, Instant, NodeId, Output, Position, Report, SnapshotMeta};
use smallvec::SmallVec;

use crate::member::{Out, PrimaryBackup};
use crate::message::{Holding, Missing, behind_base, first, length, spans, without};
use crate::role::{Backup, KeptOffer, Offer, Role};
use crate::{Append, Message, Point, Record, Run};

impl PrimaryBackup {
    pub(crate) fn on_append(&mut self, now: Instant, from: NodeId, append: Append, out: &mut Out) {
        let end = append.end();
        if !self.follow(now, from, end, out) {
            return;
        }
        let Append {
            prev, commit, runs, ..
        } = append;
        self.take_spare(prev, out);
        if end > self.log.last().position
            && let Some(spare) = self.hint_at_spare()
        {
            return self.say_missing(from, prev, spare, out);
        }
        let runs = self.fitting(prev.position, runs);
        let taken = prev.position.plus(length(&runs));
        let fresh = if prev == self.last() && !runs.is_empty() {
            self.extend(prev, runs, out);
            Some(true)
        } else {
            self.merge(from, prev, runs, out)
        };
        let Some(fresh) = fresh else {
            return;
        };
        self.verify(taken);
        self.learn_commit(commit, out);
        if !fresh {
            self.reply_accepted(from, out);
        }
        self.consider(now, out);
    }

    /// Returns the end of the spare snapshot, if the primary should go on there instead of sending entries to a full log.
    ///
    /// A primary whose log does not go through there ignores that. So after some tries, the log takes the entries.
    fn hint_at_spare(&mut self) -> Option<Point> {
        let is_full = self.log.bytes() >= self.config.log_bytes_max;
        let is_ahead = self.before_spare() > 0;
        let spare = self.state.spare.as_ref().filter(|_| is_full && is_ahead)?;
        self.state.hints_left = self.state.hints_left.checked_sub(1)?;
        Some(spare.meta.into())
    }

    /// Returns the runs that this log may take.
    ///
    /// A full log takes no new entries, as if they were lost: the primary sends them again, one message at a time. Entries
    /// that the log has already are still compared, and replaced where they differ. Otherwise they could never be known to
    /// be committed, applied, and compacted to make room.
    fn fitting(&self, prev: Position, runs: SmallVec<Run, 1>) -> SmallVec<Run, 1> {
        let fits = self.log.bytes() < self.config.log_bytes_max;
        if self.disk.room && (fits || self.is_primarys() || self.before_spare() > 0) {
            return runs;
        }
        let held = self.log.last().position.get().saturating_sub(prev.get());
        first(runs, held)
    }

    /// Returns `true` if the primary has all entries of this log, and none can be compacted.
    ///
    /// Then this log accepts all further entries, and the primary is responsible for its length. This can happen after a
    /// restart of most members: no disk stores the commit index, and the entry of the new epoch that commits the others
    /// comes last.
    ///
    /// A member whose state has diverged cannot compact either, but waits for a snapshot. The primary has long compacted what it
    /// holds.
    fn is_primarys(&self) -> bool {
        self.state.lost_upto.is_none()
            && self.verified() == self.log.last().position
            && !self.log.is_compactable()
    }

    /// Takes entries that do not simply continue the log. Returns `true` if something was written, `false` if the log had
    /// all of it, and `None` if it does not fit.
    fn merge(
        &mut self,
        from: NodeId,
        prev: Point,
        runs: SmallVec<Run, 1>,
        out: &mut Out,
    ) -> Option<bool> {
        let asked = prev;
        let fitting = behind_base(&self.log, prev, runs);
        let Some((prev, runs)) = fitting.filter(|(prev, _)| self.log.holds(*prev)) else {
            self.reply_missing(from, asked, out);
            return None;
        };
        let Some(at) = self.log.divergence(prev.position, spans(&runs)) else {
            return Some(false);
        };
        if at <= self.verified() {
            // A primary never contradicts itself.
            self.anomalies += 1;
            return None;
        }
        let after = at.prev();
        if !self.disk.room {
            self.verify(after);
            return None;
        }
        let epoch = self.log.epoch_at(after).expect("what was compared is held");
        self.give_up_behind(after, out);
        let fresh = without(runs, after.get() - prev.position.get());
        self.extend(
            Point {
                position: after,
                epoch,
            },
            fresh,
            out,
        );
        Some(true)
    }

    /// Removes the entries that the primary does not have.
    ///
    /// If some of them were committed, the state machine cannot undo them. The state has then diverged and must be replaced
    /// by a snapshot.
    fn give_up_behind(&mut self, after: Position, out: &mut Out) {
        let (committed, last) = (self.log.committed(), self.log.last().position);
        let epoch = self.agreed.standing.epoch;
        if after < committed {
            let first = Some(after.next());
            out.push(Output::Report(Report::Lost {
                epoch,
                first,
                last: committed,
            }));
            self.state.lost_upto = self.state.lost_upto.max(Some(committed));
            self.log.retract(after);
        }
        let cut = after.max(committed);
        if cut < last {
            out.push(Output::Report(Report::Cut {
                epoch,
                first: cut.next(),
                last,
            }));
        }
        if after < last {
            self.log.truncate(after);
            self.members.truncate(after, self.log.committed());
        }
        let log = &self.log;
        let newest = self.state.newest;
        self.state.newest = newest.filter(|newest| log.holds(Point::from(*newest)));
    }

    /// Rejects an append, because the log has no entry at `prev` or one of another epoch. The answer tells the primary where
    /// to continue.
    fn reply_missing(&mut self, from: NodeId, prev: Point, out: &mut Out) {
        let base = self.log.base();
        let hint = self.log.floor(prev.position, prev.epoch).unwrap_or(base);
        self.say_missing(from, prev, hint.into(), out);
    }

    fn say_missing(&mut self, from: NodeId, prev: Point, hint: Point, out: &mut Out) {
        let missing = Missing {
            epoch: self.agreed.standing.epoch,
            prev: prev.position,
            hint,
            base: self.log.base().position,
            floor: self.floor(),
        };
        self.send(from, Message::Missing(missing), out);
    }

    /// Returns the position beyond which a snapshot has to end to replace the state.
    fn floor(&self) -> Position {
        let committed = self.log.committed();
        self.state
            .lost_upto
            .map_or(committed, |void| void.max(committed))
    }

    /// Appends entries after the last one, in memory and with one record.
    pub(crate) fn extend(&mut self, prev: Point, runs: SmallVec<Run, 1>, out: &mut Out) {
        debug_assert!(length(&runs) > 0, "there is something to append");
        self.started_with = None;
        let mark = self.disk.next();
        for run in &runs {
            self.log.append(run.epoch, run.batch.clone(), mark);
            if run.batch.kind() == BatchKind::Configuration {
                self.reconfigure(run);
            }
        }
        self.persist(Record::Append { prev, runs }, out);
    }

    pub(crate) fn on_heartbeat(
        &mut self,
        now: Instant,
        from: NodeId,
        (commit, last, round): (Position, Position, u64),
        out: &mut Out,
    ) {
        if !self.follow(now, from, last, out) {
            return;
        }
        self.learn_commit(commit, out);
        let (epoch, holding) = (self.agreed.standing.epoch, self.holding());
        // No read may rely on the answer of an excluded member.
        let round = if self.is_excluded() { 0 } else { round };
        let reply = Message::HeartbeatReply {
            epoch,
            round,
            holding,
        };
        self.send(from, reply, out);
    }

    pub(crate) fn on_commit(
        &mut self,
        now: Instant,
        from: NodeId,
        commit: Position,
        out: &mut Out,
    ) {
        if self.follow(now, from, commit, out) {
            self.learn_commit(commit, out);
        }
    }

    /// Takes an offer of a snapshot.
    pub(crate) fn on_snapshot(&mut self, now: Instant, from: NodeId, offer: Offer, out: &mut Out) {
        let meta = offer.meta;
        if !self.follow(now, from, meta.position, out) {
            return;
        }
        let held = self.log.holds(Point::from(meta));
        if held {
            // The primary has committed all entries that it has applied.
            self.verify(meta.position);
            self.learn_commit(meta.position, out);
        }
        if held && self.state.lost_upto.is_none() {
            return self.reply_accepted(from, out);
        }
        if meta.position <= self.floor() {
            return self.reply_missing(from, meta.into(), out);
        }
        let spare = self.state.spare.as_ref().map(|spare| spare.meta);
        if let Some(spare) = spare.filter(|spare| spare.position > meta.position) {
            return self.say_missing(from, meta.into(), spare.into(), out);
        }
        self.note_offer(offer, held, out);
        // Fetch at every offer, because an earlier fetch may have been given up.
        let snapshot = meta;
        out.push(Output::Fetch { from, snapshot });
    }

    /// Records an offer. If no entry fits the primary's log, reports that an unknown number of committed entries is lost.
    fn note_offer(&mut self, offer: Offer, held: bool, out: &mut Out) {
        let lost = offer.lost && !held;
        self.state.seek(&offer);
        let Role::Backup(backup) = &mut self.role else {
            return;
        };
        backup.offered = Some(offer);
        if lost && !backup.told_lost {
            backup.told_lost = true;
            out.push(Output::Report(Report::Lost {
                epoch: self.agreed.standing.epoch,
                first: None,
                last: self.log.committed(),
            }));
        }
    }

    /// Handles a fetched snapshot. It replaces the state, and also the log if that does not lead to it.
    ///
    /// It must come from an offer of the current primary, and the log must not have passed it meanwhile.
    pub(crate) fn on_fetched(&mut self, snapshot: SnapshotMeta, out: &mut Out) {
        if self.log.holds(Point::from(snapshot)) {
            self.state.learn(snapshot);
        }
        if let Some(offer) = self.offered(snapshot) {
            return self.put_in_place(offer, out);
        }
        self.state.keep(snapshot);
        // A member that takes back its log cannot wait for a primary, which may need its answer.
        let last = Point::from(snapshot);
        let is_alone = matches!(self.role, Role::Backup(Backup { leader: None, .. }));
        if self.is_excluded() && is_alone && last.is_ahead_of(self.log.last().into()) {
            self.take_spare(last, out);
        }
    }

    /// Puts a snapshot in place that the primary has not offered, if it ends at `prev`: the primary's log goes through
    /// there.
    fn take_spare(&mut self, prev: Point, out: &mut Out) {
        let ends_there = |spare: &mut Offer| Point::from(spare.meta) == prev;
        if let Some(spare) = self.state.spare.take_if(ends_there) {
            self.put_in_place(spare, out);
        }
    }

    fn put_in_place(&mut self, offer: Offer, out: &mut Out) {
        let snapshot = offer.meta;
        let last = Point::from(snapshot);
        let held = self.log.holds(last);
        if last.position <= self.floor() {
            return;
        }
        if held && self.state.lost_upto.is_none() {
            self.commit(last.position, out);
            self.members.settle(last.position);
        } else {
            self.state.newest = Some(snapshot);
            self.state.lost_upto = None;
            if held {
                self.log.skip_to(last.position);
                self.members.settle(last.position);
            } else {
                self.log.install(last, self.disk.next());
                let configured = offer.configured.map(Into::into);
                self.members.install(configured, last.position);
                self.write_installed(out);
            }
            out.push(Output::Install { snapshot });
        }
        if matches!(
            self.role,
            Role::Backup(Backup {
                leader: Some(_),
                ..
            })
        ) {
            self.verify(last.position);
            self.acknowledge(out);
        }
    }

    /// Returns the offer by the primary of this very epoch that this snapshot fulfils: the last one, the
    /// one that can replace it, or the one that is kept.
    fn offered(&self, snapshot: SnapshotMeta) -> Option<Offer> {
        let Role::Backup(backup) = &self.role else {
            return None;
        };
        let known = [backup.offered.as_ref(), backup.held.as_deref()];
        let mut known = known.into_iter().flatten();
        let known = known.find(|offer| offer.meta == snapshot).cloned();
        let kept = self.state.kept.as_deref();
        let kept = kept.filter(|kept| kept.epoch == self.agreed.standing.epoch);
        known.or_else(|| kept?.offer.fulfilled_by(snapshot))
    }

    /// Keeps the offer of this snapshot. Returns `false` if the present primary has not made it.
    pub(crate) fn keep_offered(&mut self, snapshot: SnapshotMeta) -> bool {
        let epoch = self.agreed.standing.epoch;
        let offer = self.offered(snapshot);
        let kept = offer.map(|offer| Box::new(KeptOffer { epoch, offer }));
        if let Some(former) = core::mem::replace(&mut self.state.kept, kept) {
            // Its last chunk may be on the way to the disk.
            self.state.seek(&former.offer);
        }
        self.state.kept.is_some()
    }

    /// Handles a snapshot of another member that reaches at least as far as the primary's offer.
    ///
    /// It must end in the primary's epoch, because logs that agree in an epoch agree in everything before. It must also have
    /// the same last configuration as the offer.
    pub(crate) fn on_held(
        &mut self,
        by: NodeId,
        snapshot: SnapshotMeta,
        configured: Position,
        out: &mut Out,
    ) {
        let floor = self.floor();
        let here = snapshot.epoch == self.agreed.standing.epoch;
        let Role::Backup(backup) = &mut self.role else {
            return;
        };
        let Some(offer) = backup.offered.as_ref().filter(|_| here) else {
            return;
        };
        let last = offer.configured.as_ref();
        let same = configured == last.map_or(Position::ZERO, |last| last.at);
        let reaches = snapshot.position >= offer.meta.position && snapshot.position > floor;
        if same && reaches && Point::from(snapshot).is_sane() {
            let held = Offer {
                meta: snapshot,
                ..offer.clone()
            };
            self.state.seek(&held);
            backup.held = Some(Box::new(held));
            out.push(Output::Fetch { from: by, snapshot });
        }
    }

    /// Forgets a primary that is silent for too long. Requests then wait here, instead of being lost there.
    pub(crate) fn tick_backup(&mut self, now: Instant, out: &mut Out) {
        if let Role::Backup(backup) = &self.role
            && let Some(leader) = backup.leader
            && now.since(backup.heard) >= self.patience_with(leader)
            && let Role::Backup(backup) = &mut self.role
        {
            backup.leader = None;
        }
        self.tick_campaign(now, out);
    }

    /// Returns the time for which the primary may be silent. It can be longer on a long link.
    pub(crate) fn patience_with(&self, primary: NodeId) -> Duration {
        self.trips.silence_max(self.config.patience, primary)
    }

    /// Follows the sender, which is primary of this epoch and has entries up to `last`. Returns `false` if this member is
    /// not its backup.
    pub(crate) fn follow(
        &mut self,
        now: Instant,
        from: NodeId,
        last: Position,
        out: &mut Out,
    ) -> bool {
        let epoch = self.agreed.standing.epoch;
        let Role::Backup(backup) = &mut self.role else {
            self.anomalies += 1;
            return false;
        };
        (backup.leader, backup.heard) = (Some(from), now);
        self.trips.on_leader(now, from, self.config.patience);
        let before = self.heard_of.filter(|(of, _)| *of == epoch);
        let known = before.map_or(last, |(_, known)| known.max(last));
        self.heard_of = Some((epoch, known));
        if self.handover.is_some() {
            self.on_successor(from, out);
        }
        true
    }

    /// Commits entries up to the primary's commit index, as far as the log is known to match the primary's. A diverged state
    /// receives no entries.
    fn learn_commit(&mut self, commit: Position, out: &mut Out) {
        let upto = commit.min(self.verified());
        if upto > self.log.committed() && self.state.lost_upto.is_none() {
            self.commit(upto, out);
            self.members.settle(upto);
        }
    }

    /// Commits everything up to `upto`.
    pub(crate) fn commit(&mut self, upto: Position, out: &mut Out) {
        self.log
            .commit(upto, |committed| out.push(Output::Commit(committed)));
    }

    /// Returns the last position up to which the log agrees with the primary's.
    fn verified(&self) -> Position {
        match &self.role {
            Role::Backup(backup) => backup.verified,
            Role::Fencing(_) | Role::Appointing(_) | Role::Primary(_) => Position::ZERO,
        }
    }

    fn verify(&mut self, upto: Position) {
        if let Role::Backup(backup) = &mut self.role {
            backup.verified = backup.verified.max(upto);
        }
    }

    /// Returns the entries that this member has of the primary's. Only durable ones count as `matched`; `verified` may be
    /// further ahead.
    fn holding(&self) -> Holding {
        let verified = self.verified();
        Holding {
            verified,
            matched: verified.min(self.log.durable()),
            void: self.state.lost_upto,
        }
    }

    /// Acknowledges entries that have become durable since the last acknowledgement.
    pub(crate) fn acknowledge(&mut self, out: &mut Out) {
        if let Role::Backup(Backup {
            leader: Some(leader),
            acknowledged,
            ..
        }) = &self.role
            && self.holding().matched > *acknowledged
        {
            self.reply_accepted(*leader, out);
        }
    }

    fn reply_accepted(&mut self, to: NodeId, out: &mut Out) {
        let (epoch, holding) = (self.agreed.standing.epoch, self.holding());
        if let Role::Backup(backup) = &mut self.role {
            backup.acknowledged = backup.acknowledged.max(holding.matched);
        }
        self.send(to, Message::Accepted { epoch, holding }, out);
    }
}
