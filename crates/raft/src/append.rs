//! Follower side of replication (sections 5.3 and 7 of the Raft paper).

use quorate_core::{Epoch, Instant, NodeId, Output, Participation, Position, SnapshotMeta};
use smallvec::SmallVec;

use crate::message::{behind_base, first, length, spans, without};
use crate::raft::{Out, Raft};
use crate::role::{Follower, Role};
use crate::{Append, Configured, Message, Point, Record, Run, Term};

impl Raft {
    pub(crate) fn on_append(&mut self, now: Instant, from: NodeId, append: Append, out: &mut Out) {
        if !self.follow(now, from, out) {
            return;
        }
        let Append {
            prev, commit, runs, ..
        } = append;
        let runs = self.fitting(prev.position, runs);
        let end = prev.position.plus(length(&runs));
        let fresh = if prev == self.last() && !runs.is_empty() {
            self.extend(prev, runs, out);
            Some(true)
        } else {
            self.merge(from, prev, runs, out)
        };
        let Some(fresh) = fresh else {
            return;
        };
        self.verify(end);
        self.learn_commit(commit, out);
        if !fresh {
            self.reply_accepted(from, out);
        }
    }

    /// Returns the runs that this log may take.
    ///
    /// A full log takes no new entries, as if they were lost: the leader sends them again, one message at a time. Entries
    /// that the log has already are still compared, and replaced where they differ. Otherwise they could never be known to
    /// be committed, applied, and compacted to make room.
    fn fitting(&self, prev: Position, runs: SmallVec<Run, 1>) -> SmallVec<Run, 1> {
        if self.disk.room && (self.log.bytes() < self.config.log_bytes_max || self.is_leaders()) {
            return runs;
        }
        let held = self.log.last().position.get().saturating_sub(prev.get());
        first(runs, held)
    }

    /// Returns `true` if the leader has all entries of this log, and none can be compacted.
    ///
    /// Then this log accepts all further entries, and the leader is responsible for its length. This can happen after a
    /// restart of most members: no disk knows what is committed, and only a new entry of the present term will show it.
    fn is_leaders(&self) -> bool {
        self.verified() == self.log.last().position && !self.log.is_compactable()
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
        let (prev, runs) = behind_base(&self.log, prev, runs);
        if !self.log.holds(prev) {
            self.reject(from, prev, out);
            return None;
        }
        let Some(at) = self.log.divergence(prev.position, spans(&runs)) else {
            return Some(false);
        };
        // A leader never contradicts itself, and committed entries agree with every leader. Terms fall only in a message
        // that begins before the base and differs there from committed entries.
        if at <= self.verified() || runs[0].term < prev.term {
            self.anomalies += 1;
            return None;
        }
        let after = at.prev();
        if !self.disk.room {
            self.verify(after);
            return None;
        }
        let epoch = self.log.epoch_at(after).expect("what was compared is held");
        if after < self.log.last().position {
            self.log.truncate(after);
            self.members.truncate(after, self.log.committed());
        }
        let fresh = without(runs, after.get() - prev.position.get());
        self.extend(
            Point {
                position: after,
                term: Term::of(epoch),
            },
            fresh,
            out,
        );
        Some(true)
    }

    /// Rejects an append, because the log has no entry at `prev` or one of another term. The answer tells the leader where
    /// to continue.
    fn reject(&mut self, from: NodeId, prev: Point, out: &mut Out) {
        if prev.position <= self.log.committed() {
            self.anomalies += 1;
            return;
        }
        let hint = self.log.floor(prev.position, prev.term.epoch());
        let reply = Message::Rejected {
            term: self.hard.term,
            prev: prev.position,
            hint: hint.unwrap_or_else(|| self.log.base()).into(),
        };
        self.send(from, reply, out);
    }

    /// Appends entries after the last one, in memory and with one record.
    pub(crate) fn extend(&mut self, prev: Point, runs: SmallVec<Run, 1>, out: &mut Out) {
        let mark = self.disk.next();
        for run in &runs {
            self.log.append(run.term.epoch(), run.batch.clone(), mark);
            if let Some(configuration) = run.configured() {
                let at = self.log.last().position;
                self.members.append(at, configuration, self.log.committed());
            }
        }
        self.persist(Record::Append { prev, runs }, out);
    }

    pub(crate) fn on_heartbeat(
        &mut self,
        now: Instant,
        from: NodeId,
        commit: Position,
        round: u64,
        out: &mut Out,
    ) {
        if !self.follow(now, from, out) {
            return;
        }
        self.compare(from, commit);
        self.learn_commit(commit, out);
        let verified = self.verified();
        let reply = Message::HeartbeatReply {
            term: self.hard.term,
            // No read or lease may rely on the answer of an excluded member.
            round: if self.is_excluded() { 0 } else { round },
            verified,
            matched: verified.min(self.log.durable()),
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
        if self.follow(now, from, out) {
            self.compare(from, commit);
            self.learn_commit(commit, out);
        }
    }

    /// Checks the leader's commit index. It exceeds the entries that this member has acknowledged only if some were lost
    /// since.
    fn compare(&mut self, leader: NodeId, commit: Position) {
        self.compared = true;
        if commit > self.log.last().position {
            self.disproved_by = Some(leader);
        }
    }

    /// Takes an offer of a snapshot. If the log has its last entry, that entry is thereby known to be committed, and
    /// nothing has to be fetched.
    pub(crate) fn on_snapshot(
        &mut self,
        now: Instant,
        from: NodeId,
        meta: SnapshotMeta,
        configured: Option<Configured>,
        out: &mut Out,
    ) {
        if !self.follow(now, from, out) {
            return;
        }
        if self.log.holds(Point::from(meta)) {
            self.verify(meta.position);
            self.learn_commit(meta.position, out);
        }
        if meta.position <= self.log.committed() {
            self.reply_accepted(from, out);
        } else if self.compared || self.log.last().position == Position::ZERO {
            // A snapshot could hide that this disk has lost confirmed entries, so the log is compared with the leader's first. A new
            // member has nothing to compare.
            //
            // Fetch at every offer, because an earlier fetch may have been given up.
            let snapshot = meta;
            self.snapshots.expect(snapshot, configured);
            out.push(Output::Fetch { from, snapshot });
        }
    }

    /// Handles a snapshot of another member that reaches at least as far as the leader's offer.
    ///
    /// Committed entries are the same on all members. But the configuration is taken only from the leader's offer, and the
    /// log must not contain a last term that this member has not reached.
    pub(crate) fn on_held(
        &mut self,
        by: NodeId,
        snapshot: SnapshotMeta,
        configured: Position,
        out: &mut Out,
    ) {
        let last = Point::from(snapshot);
        let ahead = last.position > self.log.committed() && !matches!(self.role, Role::Leader(_));
        if ahead
            && last.is_sane()
            && last.term <= self.hard.term
            && self.snapshots.take_up(snapshot, configured)
        {
            out.push(Output::Fetch { from: by, snapshot });
        }
    }

    /// Handles a fetched snapshot. It replaces the log, unless the log has caught up with it meanwhile.
    pub(crate) fn on_fetched(&mut self, snapshot: SnapshotMeta, out: &mut Out) {
        self.snapshots.learn(snapshot);
        let last = Point::from(snapshot);
        if let Role::Leader(_) = self.role {
            // A leader has all committed entries in its log.
            return;
        }
        if last.position > self.log.committed() {
            if self.log.holds(last) {
                self.learn_chosen(last.position, out);
            } else if let Some(offered) = self.snapshots.take_offer(&snapshot) {
                self.snapshots.newest = Some(snapshot);
                self.log.install(last, self.disk.next());
                let configured = offered.configured.map(Into::into);
                self.members.install(configured, self.log.committed());
                self.write_installed(out);
                out.push(Output::Install { snapshot });
            }
        }
        self.verify(self.log.committed());
    }

    /// Follows the sender, which leads this term. Returns `false` if that cannot be.
    ///
    /// This member's own configuration need not agree, because a newer one may (Raft 6).
    fn follow(&mut self, now: Instant, from: NodeId, out: &mut Out) -> bool {
        self.counted = false;
        self.bids = 0;
        self.trips
            .on_leader(now, from, self.config.election_timeout);
        match &mut self.role {
            Role::Follower(Follower { leader, .. }) if *leader == Some(from) => {
                self.timer.touch(now);
                self.hold_vote(now, from);
                true
            }
            Role::Follower(Follower { leader: None, .. })
            | Role::PreCandidate(_)
            | Role::Candidate(_) => {
                self.become_follower(now, Some(from), out);
                self.hold_vote(now, from);
                true
            }
            // Two leaders in one term are impossible.
            Role::Follower(_) | Role::Leader(_) => {
                self.anomalies += 1;
                false
            }
        }
    }

    /// Commits entries up to the leader's commit index, as far as the log is known to match the leader's.
    fn learn_commit(&mut self, commit: Position, out: &mut Out) {
        let upto = commit.min(self.verified());
        if upto > self.log.committed() {
            self.learn_chosen(upto, out);
        }
    }

    /// Records that the leader of `epoch` has its entries up to `upto` on disk.
    pub(crate) fn on_stored(&mut self, epoch: Epoch, upto: Position) {
        if let Role::Follower(follower) = &mut self.role
            && epoch == self.hard.term.epoch()
        {
            follower.leader_stored = follower.leader_stored.max(upto);
        }
    }

    /// Commits entries that this disk and the leader's hold. The leader had committed an entry of
    /// its term before it told of its disk, so the rest are of that term (5.4.2).
    pub(crate) fn commit_with_leader(&mut self, out: &mut Out) {
        if let Role::Follower(follower) = &self.role
            && follower.leader_stored > self.log.committed()
            && self.participation == Participation::Full
            && self.members.open().is_none()
        {
            self.learn_commit(follower.leader_stored.min(self.log.durable()), out);
        }
    }

    /// Commits as a follower.
    fn learn_chosen(&mut self, upto: Position, out: &mut Out) {
        self.commit(upto, out);
        self.members.settle(upto);
    }

    /// Commits everything up to `upto`.
    pub(crate) fn commit(&mut self, upto: Position, out: &mut Out) {
        self.log
            .commit(upto, |committed| out.push(Output::Commit(committed)));
    }

    /// Returns the last position up to which the log agrees with the leader's.
    fn verified(&self) -> Position {
        match &self.role {
            Role::Follower(follower) => follower.verified,
            Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_) => self.log.committed(),
        }
    }

    fn verify(&mut self, upto: Position) {
        if let Role::Follower(follower) = &mut self.role {
            follower.verified = follower.verified.max(upto);
        }
    }

    /// Acknowledges entries that have become durable since the last acknowledgement.
    pub(crate) fn acknowledge(&mut self, out: &mut Out) {
        if let Role::Follower(Follower {
            leader: Some(leader),
            verified,
            acknowledged,
            ..
        }) = &self.role
            && (*verified).min(self.log.durable()) > *acknowledged
        {
            self.reply_accepted(*leader, out);
        }
    }

    /// Acknowledges only durable entries, because the leader counts them towards the quorum. `verified` may be further
    /// ahead.
    fn reply_accepted(&mut self, to: NodeId, out: &mut Out) {
        let verified = self.verified();
        let matched = verified.min(self.log.durable());
        if let Role::Follower(follower) = &mut self.role {
            follower.acknowledged = follower.acknowledged.max(matched);
        }
        let reply = Message::Accepted {
            term: self.hard.term,
            verified,
            matched,
        };
        self.send(to, reply, out);
    }
}
