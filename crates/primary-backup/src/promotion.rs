//! Promotion of a member to primary by its operator.
//!
//! Without force, a promotion asks the other members two questions. The first one has no effect on them, except that a
//! running primary accepts no writes for a moment, so that this member can catch up. It shows whether another member has
//! more entries. The second one asks them to reject all earlier epochs from then on. Then an old primary can lose
//! acknowledgements, but get no new ones. If a quorum acknowledges writes, the answers of a quorum show that no acknowledged
//! write is missing here. This is Raft's election restriction (section 5.4.1) with the operator as the candidate.
//!
//! A promotion does not give up for lack of answers once its epoch is written. The others may only be storing that epoch,
//! and each new attempt would give them one more to store. The order is answered in time, as undecided, and a later order
//! takes the attempt over. Force, a higher epoch or a member with more entries ends it.
//!
//! The last configuration in this log determines the voters to ask and the quorum. A member with a later configuration has a
//! longer log, so a promotion against an unknown configuration fails: this member is behind. A member without a vote is
//! rejected as soon as it knows that its removal is committed. Until then, it may be the only one with all entries. The same
//! applies to a member that another one has asked, because that one knows a configuration in which this member has a vote.

use core::time::Duration;

use quorate_core::parts::RoundTrips;
use quorate_core::{
    Epoch, Instant, LeadershipError, NodeId, Output, Participation, Position, Rejection, Report,
    Ticket, WriteAck,
};
use smallvec::SmallVec;

use crate::epoch::{appoint, appointment};
use crate::member::{Out, PrimaryBackup};
use crate::role::{Appointing, Backup, Campaign, Cause, Role};
use crate::{Message, Point, Standing};

impl PrimaryBackup {
    pub(crate) fn on_promote(
        &mut self,
        now: Instant,
        ticket: Ticket,
        (round, force): (Option<u64>, bool),
        out: &mut Out,
    ) {
        if let Role::Fencing(campaign) = &mut self.role
            && campaign.is_unattended()
            && round.is_none()
            && !force
        {
            campaign.cause = Cause::Order(ticket);
            campaign.begun = now;
            return self.consider(now, out);
        }
        let epoch = match self.admit(round, force) {
            Ok(epoch) => epoch,
            Err(why) => return out.push(Output::Reject { ticket, why }),
        };
        let cause = Cause::Order(ticket);
        if force {
            // The operator accepts that this member may have lost entries.
            self.participation = Participation::Full;
            let missing = self.missing(&[]);
            let appointed = true;
            self.agree(Standing { epoch, appointed }, out);
            return self.appoint(now, cause, missing, out);
        }
        if let Role::Fencing(_) = self.role {
            self.role = Role::Backup(Backup::new(now));
        }
        self.inquire(now, cause, epoch, out);
    }

    /// Asks the others for their last entries, without a promise.
    pub(crate) fn inquire(&mut self, now: Instant, cause: Cause, epoch: Epoch, out: &mut Out) {
        let campaign = self.campaign(now, cause, epoch);
        if let Role::Backup(backup) = &mut self.role {
            backup.asking = Some(campaign);
        }
        self.ask(out);
        self.consider(now, out);
    }

    /// Returns the epoch of a promotion, or the reason why there is none.
    pub(crate) fn admit(&self, round: Option<u64>, force: bool) -> Result<Epoch, Rejection> {
        let busy = match &self.role {
            // While it stores the epoch of another member, that one waits for its answer.
            Role::Backup(backup) => {
                let is_storing = self.agreed.entered > self.disk.durable() && self.disk.room;
                backup.asking.is_some() || (is_storing && !force)
            }
            // A restarted primary may wait for a quorum that never returns. Only force can end that.
            // If it waits for a successor, the promotion finds out whether that is still there.
            Role::Fencing(campaign) if campaign.cause == Cause::Start => {
                let successor = campaign.ahead(self.last(), |member| self.members.votes(member));
                !force && successor.is_none()
            }
            Role::Fencing(campaign) => !campaign.is_unattended(),
            Role::Appointing(_) | Role::Primary(_) => true,
        };
        if busy {
            return Err(LeadershipError::Busy.into());
        }
        // A member without a vote may still have more entries than all voters.
        let counted = matches!(&self.role, Role::Backup(backup) if backup.counted);
        if !self.members.stands() && !counted && !force {
            return Err(LeadershipError::NoVote(self.config.id).into());
        }
        if self.is_excluded() && !force {
            return Err(LeadershipError::NoVote(self.config.id).into());
        }
        if self.state.lost_upto.is_some() {
            return Err(LeadershipError::Diverged.into());
        }
        if !self.disk.room {
            return Err(Rejection::NoRoom);
        }
        // The first appointment is the config's, also if no member was heard in it.
        let first = appoint(1, self.config.primary).unwrap_or_default();
        let known = self.agreed.standing.epoch.max(first);
        let round = round.unwrap_or(appointment(known) + 1);
        let epoch = appoint(round, self.config.id).filter(|_| round > appointment(known));
        epoch.ok_or(LeadershipError::Stale { known }.into())
    }

    /// Returns the time that the voters get to answer a question.
    pub(crate) fn answer_timeout(&self) -> Duration {
        let quorum = self.members.quorum().members().into_iter();
        let trip = quorum.map(|id| self.trips.to(id)).max().unwrap_or_default();
        RoundTrips::timeout(self.config.patience, trip)
    }

    fn campaign(&self, now: Instant, cause: Cause, epoch: Epoch) -> Campaign {
        Campaign {
            cause,
            epoch,
            answers: SmallVec::new(),
            due: now + self.config.heartbeat_interval,
            begun: now,
            deadline: (cause != Cause::Start).then(|| now + self.answer_timeout()),
            late: false,
        }
    }

    /// Asks the others to agree to `epoch`.
    pub(crate) fn fence(&mut self, now: Instant, cause: Cause, epoch: Epoch, out: &mut Out) {
        self.role = Role::Fencing(self.campaign(now, cause, epoch));
        self.ask(out);
        self.consider(now, out);
    }

    /// Asks all voters once more, and the primary that transfers leadership.
    fn ask(&mut self, out: &mut Out) {
        let fencing = matches!(self.role, Role::Fencing(_));
        let Some(campaign) = self.campaign_mut() else {
            return;
        };
        let (former, epoch) = (campaign.cause.former(), campaign.epoch);
        // A primary that has answered serves again while others are waited for, so it is not asked again.
        let skips = campaign.late && campaign.cause != Cause::Start;
        let answered = campaign.answers.iter().filter(|_| skips);
        let answered: SmallVec<NodeId, 8> = answered.map(|(id, _)| *id).collect();
        let question = if fencing {
            Message::Fence { epoch }
        } else {
            Message::Inquire { epoch }
        };
        let mut asked = self.members.quorum().members();
        asked.retain(|id| *id != self.config.id);
        asked.extend(former.filter(|former| !self.members.votes(*former)));
        for member in asked.into_iter().filter(|id| !answered.contains(id)) {
            self.send(member, question.clone(), out);
        }
    }

    /// Returns `true` if `id` transfers leadership to this member. Its answers count then, also if it is not a member any
    /// more.
    pub(crate) fn is_handed_over_by(&self, id: NodeId) -> bool {
        let campaign = match &self.role {
            Role::Backup(backup) => backup.asking.as_ref(),
            Role::Fencing(campaign) => Some(campaign),
            Role::Appointing(_) | Role::Primary(_) => None,
        };
        let former = campaign.and_then(|campaign| campaign.cause.former());
        former == Some(id)
    }

    pub(crate) fn tick_fencing(&mut self, now: Instant, out: &mut Out) {
        self.tick_campaign(now, out);
    }

    /// Asks again when that is due, and decides after the deadline.
    pub(crate) fn tick_campaign(&mut self, now: Instant, out: &mut Out) {
        let interval = self.config.heartbeat_interval;
        let Some(campaign) = self.campaign_mut() else {
            return;
        };
        if campaign.due <= now {
            campaign.due = now + interval;
            self.ask(out);
        }
        self.consider(now, out);
    }

    fn campaign_mut(&mut self) -> Option<&mut Campaign> {
        match &mut self.role {
            Role::Backup(backup) => backup.asking.as_mut(),
            Role::Fencing(campaign) => Some(campaign),
            Role::Appointing(_) | Role::Primary(_) => None,
        }
    }

    /// Returns `true` if this member asks the others for their last entries, without a promise, before it seeks `epoch`.
    pub(crate) fn is_asking(&self, epoch: Epoch) -> bool {
        match &self.role {
            Role::Backup(backup) => {
                let asking = backup.asking.as_ref();
                asking.is_some_and(|asking| asking.epoch == epoch)
            }
            Role::Fencing(_) | Role::Appointing(_) | Role::Primary(_) => false,
        }
    }

    /// Answers a member that is about to be promoted. A primary takes no writes for a moment, so that the other can catch
    /// up.
    pub(crate) fn on_inquire(&mut self, now: Instant, from: NodeId, epoch: Epoch, out: &mut Out) {
        let known = self.agreed.standing.epoch;
        if epoch <= known {
            return self.send(from, Message::NewEpoch { epoch: known }, out);
        }
        let counts = self.members.votes(from);
        match &mut self.role {
            Role::Backup(backup) => backup.counted = true,
            Role::Primary(primary) if counts => {
                primary.paused = Some(now + self.config.heartbeat_interval.saturating_mul(3));
            }
            Role::Fencing(_) | Role::Appointing(_) | Role::Primary(_) => {}
        }
        self.await_successor(now, from);
        self.answer(from, epoch, out);
    }

    /// States the last entry of this member.
    pub(crate) fn answer(&mut self, to: NodeId, asked: Epoch, out: &mut Out) {
        if self.is_excluded() {
            // An excluded member may have lost entries that it had confirmed, so its answer would be wrong.
            return;
        }
        let epoch = self.agreed.standing.epoch;
        let last = self.last();
        self.send(to, Message::Position { epoch, asked, last }, out);
    }

    pub(crate) fn on_position(
        &mut self,
        now: Instant,
        from: NodeId,
        (asked, last): (Epoch, Point),
        out: &mut Out,
    ) {
        let patience = self.config.patience;
        let Some(campaign) = self
            .campaign_mut()
            .filter(|campaign| campaign.epoch == asked)
        else {
            return;
        };
        campaign.note(now, from, last, patience);
        if let Some((epoch, position)) = &mut self.heard_of
            && epoch.node == from
        {
            *position = last.position.max(*position);
        }
        self.consider(now, out);
    }

    /// Continues the promotion, gives it up, or waits for more answers.
    pub(crate) fn consider(&mut self, now: Instant, out: &mut Out) {
        let (own, id) = (self.last(), self.config.id);
        let fencing = matches!(self.role, Role::Fencing(_));
        let longest = self.config.patience * 3;
        let Some(campaign) = self.campaign_mut() else {
            return;
        };
        let overdue = campaign.deadline.is_some_and(|deadline| deadline <= now);
        campaign.late = overdue;
        let campaign = campaign.clone();
        if self.state.lost_upto.is_some() {
            // The primary has shown meanwhile that committed entries of this member are lost.
            return self.give_up(now, LeadershipError::Diverged, out);
        }
        if campaign.cause == Cause::Start {
            return self.consider_start(now, &campaign, out);
        }
        let answered = |member| member == id || campaign.has(member);
        // If writes need a quorum and one has agreed, a former primary that is not heard can do no harm.
        let harmless = fencing && overdue && self.asks_a_quorum();
        let agreed = harmless || campaign.cause.former().is_none_or(answered);
        let counts = |member| self.members.votes(member);
        // A primary that transfers leadership serves again after its patience.
        let handed = campaign.cause.former().is_some();
        let enough = self.members.quorum().reached(answered) || (overdue && self.needs_no_quorum());
        if let Some((member, Point { position, epoch })) = campaign.ahead(own, counts) {
            if fencing && handed && self.hands_back(&campaign, out) {
                return;
            }
            // Entries still arrive while the others are only asked.
            if fencing || overdue {
                let last = position;
                self.give_up(
                    now,
                    LeadershipError::Behind {
                        member,
                        last,
                        epoch,
                    },
                    out,
                );
            }
        } else if agreed && enough {
            self.proceed(now, &campaign, out);
        } else if overdue && (handed || now.since(campaign.begun) >= longest) {
            // Late answers may still come from far away.
            if fencing {
                self.report_undecided(out);
            } else {
                self.give_up(now, LeadershipError::NoQuorum, out);
            }
        }
    }

    /// Answers the order of a promotion that goes on.
    fn report_undecided(&mut self, out: &mut Out) {
        if let Role::Fencing(campaign) = &mut self.role
            && let Some(ticket) = campaign.cause.ticket()
        {
            campaign.cause = Cause::Undecided;
            out.push(Output::Report(Report::Undecided { ticket }));
        }
    }

    /// Returns `true` if this member may be primary even if too few answer.
    ///
    /// If all members acknowledge, a voter has all acknowledged entries. It may err only while voters change: a new one has
    /// no vote before the joint configuration is committed, and one that leaves has that configuration on its disk before
    /// it has no vote any more.
    fn needs_no_quorum(&self) -> bool {
        match self.config.write_ack {
            WriteAck::None | WriteAck::One => true,
            WriteAck::Quorum => false,
            WriteAck::All => {
                let joint = self.members.configuration().is_joint();
                self.members.votes(self.config.id) && !joint
            }
        }
    }

    pub(crate) fn proceed(&mut self, now: Instant, campaign: &Campaign, out: &mut Out) {
        let Campaign { cause, epoch, .. } = *campaign;
        if let Role::Fencing(_) = self.role {
            let missing = self.missing(&campaign.answers);
            let appointed = true;
            if !self.agreed.standing.appointed {
                self.agree(Standing { epoch, appointed }, out);
            }
            return self.appoint(now, cause, missing, out);
        }
        let appointed = false;
        self.agree(Standing { epoch, appointed }, out);
        self.fence(now, cause, epoch, out);
    }

    /// Stays backup. An epoch that was fenced stays so, without a primary, until another member is promoted.
    fn give_up(&mut self, now: Instant, why: LeadershipError, out: &mut Out) {
        if let Role::Backup(backup) = &mut self.role {
            let asking = backup.asking.take();
            if let Some(ticket) = asking.and_then(|asking| asking.cause.ticket()) {
                let why = why.into();
                out.push(Output::Reject { ticket, why });
            }
            return;
        }
        self.become_backup(now, why, out);
    }

    /// Returns the number of entries that the old primary is known to have had and this member does not have.
    fn missing(&self, answers: &[(NodeId, Point)]) -> Option<u64> {
        let (_, heard) = self.heard_of?;
        let others = answers.iter().map(|(_, last)| last.position);
        let most: Position = others.chain([heard]).max()?;
        Some(most.get().saturating_sub(self.log.last().position.get()))
    }

    /// Waits until its appointment is on disk. Nothing is left to decide.
    pub(crate) fn appoint(
        &mut self,
        now: Instant,
        cause: Cause,
        missing: Option<u64>,
        out: &mut Out,
    ) {
        let mark = self.agreed.mark;
        self.role = Role::Appointing(Appointing {
            cause,
            mark,
            missing,
        });
        self.lead_if_durable(now, out);
    }

    pub(crate) fn lead_if_durable(&mut self, now: Instant, out: &mut Out) {
        let Role::Appointing(appointing) = &self.role else {
            return;
        };
        if appointing.mark > self.disk.durable() {
            return;
        }
        let (cause, missing) = (appointing.cause, appointing.missing);
        if let Some(ticket) = cause.ticket() {
            let epoch = self.agreed.standing.epoch;
            out.push(Output::Report(Report::Promoted {
                ticket,
                epoch,
                missing,
            }));
        }
        self.become_primary(now, out);
        if let Some(former) = cause.former() {
            self.announce_to(former, out);
        }
    }
}
