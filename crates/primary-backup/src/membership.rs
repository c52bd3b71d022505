//! Changes of members. Only the primary makes them, one at a time. A change of voters goes through a joint configuration.
//!
//! ```text
//! in force:     C_old          │      C_old and C_new      │           C_new
//! log:     … entries entries [joint] entries … committed [simple] entries … committed: the request is answered
//! ```
//! This is the joint consensus of Raft (extended version, section 6). While the configuration is joint, commits, promotions
//! and reads need both halves. The simple configuration is appended only after the joint one is committed. A change begins
//! only after the primary has committed an entry of its own epoch and the previous change. If the voters stay the same, one
//! step is enough. A primary that finds a joint configuration in its log completes the change.
//!
//! Removed members receive entries until the change is committed, so that they learn about it if they can be reached. A
//! primary that is removed continues to serve and transfers leadership. It repeats that until another member has taken over.

use alloc::vec::Vec;

use quorate_core::{
    Batch, Change, ChangeError, Configuration, Instant, NodeId, Output, PeerStatus, Rejection,
    Report, Ticket,
};

use crate::member::{Out, PrimaryBackup};
use crate::peer::Peer;
use crate::role::Role;
use crate::{Message, Run};

impl PrimaryBackup {
    pub(crate) fn on_reconfigure(
        &mut self,
        now: Instant,
        ticket: Ticket,
        change: &Change,
        out: &mut Out,
    ) {
        let target = match self.target(now, change) {
            Ok(target) => target,
            Err(why) => return out.push(Output::Reject { ticket, why }),
        };
        if let Role::Primary(primary) = &mut self.role {
            primary.change = Some(ticket);
        }
        let joint = self.members.configuration().joint(&target);
        self.append_configuration(now, &joint.unwrap_or(target), out);
    }

    /// Returns the configuration that a change leads to, or the reason why it cannot begin. No limit applies, because the
    /// change may be what unblocks a full log.
    fn target(&self, now: Instant, change: &Change) -> Result<Configuration, Rejection> {
        let Role::Primary(primary) = &self.role else {
            return Err(self.not_leader());
        };
        if self.handover.is_some() {
            return Err(self.nobody_leads());
        }
        if !self.disk.room {
            return Err(Rejection::NoRoom);
        }
        if primary.paused.is_some_and(|until| now < until) {
            let retry_after = self.config.heartbeat_interval;
            return Err(Rejection::Overloaded { retry_after });
        }
        if self.log.committed() < primary.first_own {
            return Err(ChangeError::TooEarly.into());
        }
        if self.members.open().is_some() {
            return Err(ChangeError::UnderWay.into());
        }
        Ok(self.members.configuration().changed(change)?)
    }

    fn append_configuration(&mut self, now: Instant, next: &Configuration, out: &mut Out) {
        let epoch = self.agreed.standing.epoch;
        let batch = Batch::configuration(next);
        self.append_own(now, [Run { epoch, batch }].into(), out);
    }

    /// Puts the configuration in the last entry in force, committed or not.
    pub(crate) fn reconfigure(&mut self, run: &Run) {
        let configuration = run.configured();
        let configuration = configuration.expect("it was checked when it was heard");
        let at = self.log.last().position;
        self.members.append(at, configuration, self.log.committed());
        self.renew_peers();
    }

    /// Gives a primary its state of every other member, in the order of the member list.
    fn renew_peers(&mut self) {
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let next = self.log.last().position.next();
        let known = core::mem::take(&mut primary.peers);
        let mut known = known.into_iter().peekable();
        for slot in self.members.peers() {
            while known.next_if(|peer| peer.id < slot.id).is_some() {}
            let peer = known.next_if(|peer| peer.id == slot.id);
            let peer = peer.unwrap_or_else(|| Peer::new(slot.id, next));
            primary.peers.push(peer);
        }
    }

    /// Continues a change of members after entries were committed: drops removed members, leaves a joint configuration,
    /// answers the request, and transfers leadership if this primary has no vote.
    pub(crate) fn settle(&mut self, now: Instant, out: &mut Out) {
        let committed = self.log.committed();
        if self.members.settle(committed) {
            self.renew_peers();
            // The new quorum may need fewer answers.
            self.settle_reads(now, out);
        }
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        if self.members.open().is_some() || committed < primary.first_own {
            return;
        }
        if self.members.configuration().is_joint() {
            if self.handover.is_none() {
                let next = self.members.configuration().settled();
                self.append_configuration(now, &next, out);
            }
            return;
        }
        if let Some(ticket) = primary.change.take() {
            let at = self.members.configured();
            out.push(Output::Report(Report::Reconfigured { ticket, at }));
        }
        if !self.members.stands() {
            self.leave(now, out);
        }
    }

    /// Returns `true` if a message from an unlisted peer is taken: that one may be primary, or become it, by a
    /// configuration that is not known here yet.
    pub(crate) fn is_heard(&self, from: NodeId, message: &Message) -> bool {
        let answers = matches!(message, Message::Position { .. });
        message.is_of_owner() || (answers && self.is_handed_over_by(from))
    }

    /// Returns the state of the other members, if this one is primary.
    pub(crate) fn peer_status(&self) -> Vec<PeerStatus> {
        let Role::Primary(primary) = &self.role else {
            return Vec::new();
        };
        let configuration = self.members.configuration();
        let peers = primary.peers.iter();
        let members = peers.filter(|peer| configuration.contains(peer.id));
        let status = |peer: &Peer| PeerStatus {
            id: peer.id,
            matched: peer.matched,
            heard: peer.heard.unwrap_or(Instant::ZERO),
        };
        members.map(status).collect()
    }
}
