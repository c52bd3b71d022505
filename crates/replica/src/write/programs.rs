//! Keeps commands out of the log that the program of the majority cannot read.
//!
//! During a rollout, the first updated member may have other types, or a new command. All others
//! would halt at its commands, and going back would not heal that. So while the members run
//! different programs, the program that a quorum has decides:
//!
//! - A leader with that program reads the batches of the members that have another one.
//! - Any other leader asks the voters with another program before it proposes a batch.
//!
//! Members that all run one program do neither.

use alloc::collections::VecDeque;

use quorate_core::parts::MemberMap;
use quorate_core::{
    Batch, BatchKind, Instant, NodeId, Rejection, ReplicatedLog, RequestError, SenderInfo, Serial,
    SessionCall, StateMachine, WriteAck,
};

use super::Proposal;
use crate::event::{Clock, Effect, Effects};
use crate::{Replica, ReplicaMessage};

/// Programs of the other members, and the batches that wait for their answers.
#[derive(Debug, Default)]
pub(crate) struct Programs {
    /// Whether each member that has named its program has the one of this member.
    is_same: MemberMap<bool>,
    /// Batches in the order of their arrival. Their members limit how much they have under way.
    waiting: VecDeque<Waiting>,
}

#[derive(Debug)]
struct Waiting {
    proposal: Proposal,
    number: Serial,
    /// Time at which it is refused for lack of an answer.
    until: Instant,
    /// `None` until the first answer.
    is_readable: Option<bool>,
}

impl Programs {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.waiting.front().map(|first| first.until)
    }

    fn differs(&self, member: NodeId) -> bool {
        self.is_same.get(&member) == Some(&false)
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Notes the program of `from`. Messages with entries or snapshots do not name it.
    pub(crate) fn on_program(
        &mut self,
        from: NodeId,
        message: &ReplicaMessage<L::Message>,
        info: &SenderInfo,
    ) {
        if message.is_bulk() {
            return;
        }
        let is_same = &mut self.programs.is_same;
        match (info.program, self.state.machine.program()) {
            (Some(other), Some(own)) => is_same.insert(from, other == own),
            // It may have gone back to a release that knows no such questions.
            _ => is_same.remove(&from),
        };
    }

    /// Lets a batch go on towards the log, once the program of the majority is known to read it.
    pub(super) fn screen(&mut self, clock: Clock, proposal: Proposal, out: &mut Effects<L, S>) {
        let programs = &self.programs;
        if programs.waiting.is_empty() && programs.is_same.values().all(|is_same| *is_same) {
            return self.pass_on(clock, proposal, out);
        }
        let number = self.writes.next_attempt();
        let is_readable = if proposal.batch.is_of_clients() && self.leads_in_minority() {
            let voters = self.log.configuration().voters().into_iter();
            for to in voters.filter(|voter| self.programs.differs(*voter)) {
                let batch = proposal.batch.clone();
                let parcel = ReplicaMessage::Check { number, batch };
                out.push(Effect::Send { to, parcel });
            }
            None
        } else {
            Some(!self.programs.differs(proposal.from) || self.can_read(&proposal.batch))
        };
        self.programs.waiting.push_back(Waiting {
            proposal,
            number,
            // A refusal in time tells the client that nothing was done.
            until: clock.now + self.config.request_timeout / 2,
            is_readable,
        });
        self.release_checked(clock, out);
    }

    /// Returns `true` if this member leads, and may need a voter with another program to commit.
    fn leads_in_minority(&self) -> bool {
        let (own, configuration) = (self.config.id, self.log.configuration());
        let is_same = |id| id == own || self.programs.is_same.get(&id) == Some(&true);
        let is_other_voter = |id: &NodeId| self.programs.differs(*id) && configuration.votes(*id);
        self.leads()
            && matches!(self.log.write_ack(), WriteAck::Quorum | WriteAck::All)
            && self.programs.is_same.keys().any(is_other_voter)
            && configuration
                .quorum()
                .is_ok_and(|quorum| !quorum.reached(is_same))
    }

    /// Returns `false` if this member would halt at a command of the batch, for the sake of its type.
    fn can_read(&self, batch: &Batch) -> bool {
        // A program that has failed already must not hold up the one that is right.
        let has_failed =
            self.failed_command().is_some() || self.condition.contradicted_at().is_some();
        if has_failed || !batch.is_of_clients() {
            return true;
        }
        let (machine, book) = (&self.state.machine, &self.state.bookkeeping);
        let is_unreadable = |command: &[u8]| {
            machine.switch_in(command).is_none()
                && !book.is_superseded(command)
                && matches!(
                    machine.check_command(command),
                    Err(RequestError::OTHER_TYPE | RequestError::UNDECODABLE)
                )
        };
        !batch.commands().any(|(_, entry)| match batch.kind() {
            BatchKind::Session => matches!(
                SessionCall::split(entry),
                Some((SessionCall::Apply { .. }, command)) if is_unreadable(command)
            ),
            _ => is_unreadable(entry),
        })
    }

    /// Answers the question of a leader.
    pub(crate) fn on_check(
        &self,
        from: NodeId,
        number: Serial,
        batch: &Batch,
        out: &mut Effects<L, S>,
    ) {
        let parcel = ReplicaMessage::Checked {
            number,
            is_readable: self.can_read(batch),
        };
        out.push(Effect::Send { to: from, parcel });
    }

    /// Takes the answer of a voter.
    pub(crate) fn on_checked(
        &mut self,
        clock: Clock,
        number: Serial,
        is_readable: bool,
        out: &mut Effects<L, S>,
    ) {
        let mut waiting = self.programs.waiting.iter_mut();
        if let Some(asked) = waiting.find(|one| one.number == number) {
            asked.is_readable.get_or_insert(is_readable);
        }
        self.release_checked(clock, out);
    }

    /// Passes on or refuses the first batches, as far as they are answered or overdue.
    pub(crate) fn release_checked(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let now = clock.now;
        let is_due = |first: &mut Waiting| first.is_readable.is_some() || first.until <= now;
        while let Some(first) = self.programs.waiting.pop_front_if(is_due) {
            let why = match first.is_readable {
                Some(true) => {
                    self.pass_on(clock, first.proposal, out);
                    continue;
                }
                Some(false) => Rejection::OTHER_TYPE,
                None => Rejection::Overloaded {
                    retry_after: self.config.retry_after,
                },
            };
            self.refuse(now, &first.proposal, why, out);
        }
    }

    #[inline]
    fn pass_on(&mut self, clock: Clock, proposal: Proposal, out: &mut Effects<L, S>) {
        if proposal.from == self.config.id {
            self.offer(clock, proposal, out);
        } else {
            self.queue_forward(clock, proposal, out);
        }
    }
}
