//! Changes of members. A configuration in the log is a *stop-sign*: the leader proposes nothing after it until it is chosen,
//! because its voters decide the later slots.
//!
//! ```text
//!  slots    1 … 6  │7: members 1 2 4│  8 …
//!  voters   1 2 3  │     1 2 3      │  1 2 4     a slot is governed by the last configuration before it
//! ```
//!
//! This is the special command in section 3 of *Paxos Made Simple*, with no other proposal in flight after it, as in
//! *Stoppable Paxos* (Malkhi, Lamport, Zhou 2008). `docs/internals/paxos.md` explains why there is no window of α slots.
//!
//! # Why this is safe
//! A configuration comes into force at a member when the member delivers it. At that time the member has the chosen value of
//! every slot up to there. So it knows the voters of the following slots, up to the next configuration. A proposer asks the
//! voters of the configuration in force and counts only those. If another one comes into force, it gives up its ballot. Call
//! a proposal *proper* if its proposer asked the voters that govern the slot. There are three rules:
//!
//! 1. *Nothing is proposed after an open configuration.* A proposer that has proposed a configuration in its ballot, either
//!    its own or one that phase 1 has found, proposes nothing in later slots. It proposes its own only after everything that
//!    phase 1 has found and everything that it has proposed itself. So no other proposal of its ballot follows it.
//! 2. *Phase 1 stops at the first configuration.* Votes in later slots are ignored.
//! 3. *A member puts a configuration into force only after it has durably promised the ballot that chose it, or a higher
//!    one.* It delivers a configuration only while its promised ballot is on disk ([`Paxos::deliver`]). It learns that the
//!    configuration is chosen from a leader whose ballot it has promised, and that is the ballot that chose it or a later
//!    one. The same holds for a fetched snapshot.
//!
//! Let *c* be the slot of a configuration *C* that was first chosen in ballot *b*. A proposer with a proper proposal after
//! *c* has *C* in force, and bids above its promise, so above *b* (rule 3). Any other proposer there has asked former
//! voters. If its ballot were above *b*, then its phase 1, which begins at or before *c*, would have found the configuration
//! in *c*, and it would have proposed nothing after it (rules 1 and 2). So its ballot is below *b*. *All improper proposals
//! after c are therefore in lower ballots than all proper ones.* Now the proof for one set of voters applies slot by slot.
//! If *v* is properly chosen in a slot in ballot *d*, any higher ballot that proposes there is proper. Its phase 1 shares a
//! member with the quorum of *d*, and the highest ballot that is reported to it is *d* or a later, proper one.
//!
//! Old votes after a stop-sign are therefore harmless. No leader of their ballots is left that could count them. A proper
//! phase 1 may propose such a value again if it finds no proper one, because then nothing can have been chosen. Only
//! configurations are not proposed again (`Paxos::lead`, in `proposer`). A former leader may have counted slots after a gap
//! as chosen that turn out to be after a stop-sign. It forgets them when it stops leading ([`Learner::doubt`]).
//!
//! If the voters stay the same, the leader keeps its ballot, because they have promised it for the later slots as well. This
//! holds only for its own configuration: after one that phase 1 has found, there may be more votes to find.
//!
//! [`Learner::doubt`]: crate::learner::Learner::doubt

use quorate_core::{
    Change, ChangeError, Configuration, Instant, Output, Position, Rejection, Report, Ticket,
};

use crate::Value;
use crate::paxos::{Out, Paxos};
use crate::peer::Peer;
use crate::role::{Proposer, Stop};

impl Paxos {
    pub(crate) fn on_reconfigure(
        &mut self,
        now: Instant,
        ticket: Ticket,
        change: &Change,
        out: &mut Out,
    ) {
        let value = match self.successor(change) {
            Ok(value) => value,
            Err(why) => return out.push(Output::Reject { ticket, why }),
        };
        let at = self.acceptor.slots.last().next();
        self.propose(now, [value].into(), out);
        if let Proposer::Leading(leading) = &mut self.proposer {
            let asked = Some(ticket);
            leading.stop = Some(Stop { at, asked });
        }
    }

    /// Returns the configuration to propose, or the reason why there is none.
    fn successor(&self, change: &Change) -> Result<Value, Rejection> {
        let Proposer::Leading(leading) = &self.proposer else {
            return Err(self.not_leader());
        };
        if leading.stop.is_some() {
            return Err(ChangeError::UnderWay.into());
        }
        // Until all values found by phase 1 are delivered, a later configuration than the one in force may be among them.
        if self.acceptor.slots.settled() < leading.found {
            return Err(ChangeError::TooEarly.into());
        }
        let next = self.members.configuration().changed(change)?;
        if !self.members.fits(&next) {
            return Err(ChangeError::Quorums.into());
        }
        let after = self.members.configured();
        let value = Value::configuration(self.acceptor.promised(), &next, after);
        match self.refuse(&value.batch) {
            Some(why) => Err(why),
            None => Ok(value),
        }
    }

    /// Delivers chosen slots up to the first gap, and puts each configuration among them into force. Returns `true` if there
    /// was one.
    ///
    /// A configuration waits until the promise is on disk. Otherwise, a snapshot that includes it might survive a crash that
    /// the promise does not survive. Then this member could bid in the new configuration below the ballot that chose it.
    pub(crate) fn deliver(&mut self, now: Instant, out: &mut Out) -> bool {
        let mut changed = false;
        loop {
            let durable = self.acceptor.is_promise_durable();
            let slots = &mut self.acceptor.slots;
            let emit = |run| out.push(Output::Commit(run));
            let Some((at, configuration)) = self.learner.deliver(slots, durable, emit) else {
                return changed;
            };
            changed = true;
            self.change(now, at, configuration, out);
        }
    }

    /// Puts another configuration into force.
    pub(crate) fn change(
        &mut self,
        now: Instant,
        at: Position,
        configuration: Configuration,
        out: &mut Out,
    ) {
        if let Some((leading, _, view)) = self.lead_view(now) {
            // Removed members get this last message, which tells them that the configuration is chosen.
            for peer in &mut leading.peers {
                peer.tell(&view, out);
            }
        }
        let same = self.members.enter(at, configuration);
        self.elector.enter(self.config.id, &self.members);
        match &mut self.proposer {
            // A member that was alone until now has no random wait yet.
            Proposer::Idle => self.elector.wait(now, self.config.election_timeout),
            Proposer::Preparing(_) => self.step_down(now, out),
            Proposer::Leading(leading) => {
                let stop = leading.stop.take();
                let stop = stop.expect("a leader commits no configuration but its own proposal");
                assert_eq!(stop.at, at, "nothing is chosen behind a stop-sign");
                if let Some(ticket) = stop.asked {
                    out.push(Output::Report(Report::Reconfigured { ticket, at }));
                }
                if same && stop.asked.is_some() {
                    self.lead_on(now, out);
                } else {
                    self.lead_anew(now, out);
                }
            }
        }
    }

    /// Continues to lead in the same ballot, because the same voters have promised it.
    fn lead_on(&mut self, now: Instant, out: &mut Out) {
        let Some((leading, members, view)) = self.lead_view(now) else {
            return;
        };
        let known = core::mem::take(&mut leading.peers);
        let peers = members.others.iter().map(|(id, _)| {
            let known = known.iter().find(|peer| peer.id == *id);
            known
                .cloned()
                .unwrap_or_else(|| Peer::new(*id, None, &view))
        });
        leading.peers = peers.collect();
        self.heartbeat(now, out);
        self.pump_all(now, out);
    }

    /// Stops leading, because other voters decide the next slots and must promise a new ballot.
    ///
    /// A leader that still has a vote bids again. One without a vote asks a voter that knows all chosen slots. If there is
    /// none, it bids itself and sends the missing slots to the voters first.
    fn lead_anew(&mut self, now: Instant, out: &mut Out) {
        let next_leader = (!self.members.voter).then(|| self.next_leader()).flatten();
        let ballot = self.acceptor.promised();
        self.step_down(now, out);
        match next_leader {
            Some(next_leader) => self.ask_to_bid(next_leader, ballot, out),
            None => self.campaign(now, None, out),
        }
    }
}
