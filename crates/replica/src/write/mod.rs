//! The path of a write, from the client's request to its reply.
//!
//! 1. [`Replica::submit`] takes a command on any member. `intake` limits how much may be in flight.
//! 2. `queue` numbers the command and gathers it into a batch with all others of this iteration of the event loop.
//!    While earlier commands wait in a queue, `linger` lets the batch grow for longer.
//! 3. [`Replica::flush`] gives the batch to the leader: to the log of this member, or to another member as
//!    [`ReplicaMessage::Forward`]. `slow_start` holds back the rest of a large burst.
//! 4. The leader stamps the batch with log time and proposes it to the log, which replicates it. `forwards` lets the batch
//!    of another member wait while it would not get back there in time, and `space` any batch while a full disk could not take it.
//! 5. Once the batch is committed, every member applies it ([`Replica::apply`]). `origins` skips commands that were applied
//!    before.
//! 6. The member that took the command replies to its client.
//!
//! `notices` tells followers how far the log is committed, and `early_commit` lets them find that out on their own.
//! `common_version` holds back commands that some member could not apply, and `programs` those that the majority could not
//! read. `switch` changes the version of a typed machine.

mod common_version;
pub(crate) mod early_commit;
mod forwards;
pub(crate) mod intake;
mod linger;
pub(crate) mod notices;
pub(crate) mod origins;
pub(crate) mod programs;
pub(crate) mod queue;
mod slow_start;
pub(crate) mod switch;
pub(crate) mod throttle;
pub(crate) mod versions;

use bytes::Bytes;
use quorate_core::{
    Batch, Epoch, Input, Instant, NodeId, Rejection, ReplicatedLog, RequestError, Serial,
    SessionCall, StateMachine, Status, Ticket,
};

use self::intake::Forward;
use super::concerns::Concerns;
use super::event::{Clock, Effect, Effects};
use super::{Replica, ReplicaMessage};

/// Attempt of a member, possibly this one, to get a batch into the log of this leader.
#[derive(Debug)]
pub(crate) struct Proposal {
    from: NodeId,
    epoch: Epoch,
    attempt: Serial,
    pub(crate) batch: Batch,
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Accepts a client's command. The result is one [`Effect::Reply`] or [`Effect::Fail`] with `ticket`.
    ///
    /// The command is sent with the next [`Self::flush`].
    pub fn submit(
        &mut self,
        clock: Clock,
        ticket: Ticket,
        command: Bytes,
        out: &mut Effects<L, S>,
    ) {
        self.take(clock, ticket, None, command, out);
    }

    /// Accepts a command as [`Self::submit`] does, which the caller has checked in place of the machine.
    pub fn submit_checked(
        &mut self,
        clock: Clock,
        ticket: Ticket,
        command: Bytes,
        out: &mut Effects<L, S>,
    ) {
        let taken = self.may_write();
        if let Err(failure) = taken.and_then(|()| self.enqueue(clock, ticket, None, command)) {
            out.push(Effect::Fail { ticket, failure });
        }
    }

    pub(crate) fn take(
        &mut self,
        clock: Clock,
        ticket: Ticket,
        call: Option<SessionCall>,
        command: Bytes,
        out: &mut Effects<L, S>,
    ) {
        let is_command = matches!(call, None | Some(SessionCall::Apply { .. }));
        let taken = self.may_write().and_then(|()| {
            // Only the log can tell that no earlier attempt at a superseded command has counted.
            let is_superseded = call.is_some() && self.state.bookkeeping.is_superseded(&command);
            if is_command && !is_superseded {
                self.state.machine.check_command(&command)?;
                if let Some(reply) = self.rejection(&command) {
                    let at = self.state.applied;
                    out.push(Effect::Reply { ticket, at, reply });
                    return Ok(());
                }
            }
            self.enqueue(clock, ticket, call, command)
        });
        if let Err(failure) = taken {
            out.push(Effect::Fail { ticket, failure });
        }
    }

    /// Returns how many bytes of commands clients can submit at once without a rejection, by the
    /// rate at which commands have completed. Each command counts for 128 bytes beside its own.
    pub fn burst_bytes(&self) -> u64 {
        self.writes.burst()
    }

    /// Fails if the state cannot give a right reply.
    fn may_write(&self) -> Result<(), RequestError> {
        self.condition.may_propose(self.config.retry_after)
    }

    fn enqueue(
        &mut self,
        clock: Clock,
        ticket: Ticket,
        call: Option<SessionCall>,
        command: Bytes,
    ) -> Result<(), RequestError> {
        // This member's disk is full, so it receives no entries and would never learn the outcome.
        if !self.leading.room {
            return Err(RequestError::NoRoom);
        }
        let is_command = matches!(call, None | Some(SessionCall::Apply { .. }));
        if self.disks.may_lack_space()
            && let Some(refusal) = self.disk_space(clock.now).refusal()
            && is_command
            && (self
                .disks
                .journal
                .room_for_new_commands()
                .is_some_and(|room| room <= command.len() as u64)
                || self.state.machine.adds_data(&command))
        {
            return Err(refusal);
        }
        self.due |= Concerns::WRITES;
        let command = self.storable(command);
        self.writes.submit(clock.now, ticket, call, command)
    }

    /// Returns the leader, unless commands have to wait for the next generation.
    pub(super) fn leader_for_writes(&self) -> Option<NodeId> {
        self.leading
            .status
            .leader
            .filter(|_| !self.is_between_generations())
    }

    /// Sends waiting batches to the leader.
    pub(crate) fn hand_over(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        self.release_forwards(clock, out);
        while let Some(leader) = self.leader_for_writes() {
            let epoch = self.leading.status.epoch;
            let here = leader == self.config.id;
            let Some(attempt) = self.writes.attempt(clock.now, epoch, !here) else {
                return;
            };
            if here {
                let proposal = Proposal {
                    from: leader,
                    epoch,
                    attempt: attempt.number,
                    batch: attempt.batch,
                };
                self.screen(clock, proposal, out);
            } else {
                let parcel = ReplicaMessage::Forward {
                    epoch,
                    attempt: attempt.number,
                    batch: attempt.batch,
                };
                out.push(Effect::Send { to: leader, parcel });
            }
        }
    }

    /// Proposes commands that another member has forwarded.
    ///
    /// Each attempt counts once, and only in the epoch for which it was sent, so a repeated or late message cannot undo a
    /// rejection. An attempt for an epoch that this member knew before its last start may have been proposed by the earlier
    /// process. It is neither proposed again nor rejected, because a rejection promises that it had no effect.
    pub(crate) fn on_forward(
        &mut self,
        clock: Clock,
        (from, epoch, attempt): (NodeId, Epoch, Serial),
        batch: Batch,
        out: &mut Effects<L, S>,
    ) {
        let newest = self.leading.attempts.get_or_default(from);
        let known = epoch <= self.leading.former;
        if known || attempt <= *newest || batch.label().origin != from {
            return;
        }
        *newest = attempt;
        let proposal = Proposal {
            from,
            epoch,
            attempt,
            batch,
        };
        self.screen(clock, proposal, out);
    }

    /// Proposes a batch now, or refuses it.
    pub(crate) fn decide(&mut self, clock: Clock, proposal: &Proposal, out: &mut Effects<L, S>) {
        let Status { leader, epoch, .. } = self.leading.status;
        let (is_own, batch) = (proposal.from == self.config.id, &proposal.batch);
        let refused = if proposal.epoch != epoch
            || !(is_own || self.leads())
            || self.is_between_generations()
        {
            Some(Rejection::NotLeader { leader, epoch })
        } else if self
            .disks
            .lacks_space_for(&self.view(), &self.state.machine, clock.now, batch)
        {
            Some(Rejection::NoRoom)
        } else if is_own {
            self.propose(clock, batch.clone(), out)
        } else if let Err(retry_after) = self.writes.admit(batch) {
            Some(Rejection::Overloaded { retry_after })
        } else {
            let refused = self.propose(clock, batch.clone(), out);
            if refused.is_none() {
                self.writes
                    .intake
                    .on_proposed(clock.now, Forward::of(batch));
                if !self.leads_near_voters() {
                    self.early_commits.on_forward(proposal.from);
                }
            }
            refused
        };
        if let Some(why) = refused {
            self.refuse(clock.now, proposal, why, out);
        }
    }

    /// Tells the member that has made an attempt that it had no effect.
    pub(crate) fn refuse(
        &mut self,
        now: Instant,
        proposal: &Proposal,
        why: Rejection,
        out: &mut Effects<L, S>,
    ) {
        let (to, attempt) = (proposal.from, proposal.attempt);
        if to == self.config.id {
            self.on_refused(now, attempt, why, out);
        } else {
            let parcel = ReplicaMessage::Refused { attempt, why };
            out.push(Effect::Send { to, parcel });
        }
    }

    pub(crate) fn propose(
        &mut self,
        clock: Clock,
        batch: Batch,
        out: &mut Effects<L, S>,
    ) -> Option<Rejection> {
        if self.is_between_generations() {
            let epoch = self.leading.status.epoch;
            return Some(Rejection::NotLeader {
                leader: None,
                epoch,
            });
        }
        if self.backlog.bytes > self.config.budget.backlog_of_a_leader() {
            return Some(Rejection::Overloaded {
                retry_after: self.config.retry_after,
            });
        }
        let ticket = self.next_ticket();
        let (time, now) = (self.log_time(clock), clock.now);
        let batch = batch.stamped(time);
        let commands = if batch.is_noop() { 0 } else { batch.len() };
        // The log may commit the batch in this step.
        self.time.reads.on_proposed(now, time, commands);
        let weight = batch.weight();
        let is_first = self.leading.status.committed == self.leading.status.last;
        let rejected = self.feed(now, Input::Propose { ticket, batch }, out);
        if rejected.is_some() {
            self.time.reads.on_rejected(now, commands);
        } else {
            self.crowd.awaits_first_answer |= is_first && self.leads_near_voters();
            self.disks.on_proposed(weight);
            self.disks.journal.on_taken(weight);
            self.throttle.on_proposed(now, weight);
        }
        rejected
    }

    pub(crate) fn on_refused(
        &mut self,
        now: Instant,
        attempt: Serial,
        why: Rejection,
        out: &mut Effects<L, S>,
    ) {
        let space = self.disk_space(now);
        let fail = |ticket, failure| {
            let failure = space.explain(failure);
            out.push(Effect::Fail { ticket, failure });
        };
        self.writes.on_refused(now, attempt, why, fail);
    }

    /// Updates the rate at which commands complete.
    pub(crate) fn measure(&mut self, now: Instant) {
        let led = self.leader_for_writes().is_some();
        let (health, configuration) = (&self.health, self.log.configuration());
        // The leader can be further away than the nearest quorum. `answer` is three round trips to it.
        let trip = self.writes.answer / 3;
        let base = || health.own(now, configuration).of_a_write().max(trip);
        self.writes.on_turn(now, led, base);
    }
}
