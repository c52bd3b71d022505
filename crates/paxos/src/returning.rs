//! A member that has returned with less data than it had confirmed (see `quorate_core::Participation`).
//!
//! It may have lost promises and votes. While it is excluded, it answers no [`Prepare`](crate::Message::Prepare): silence is
//! safe, but "nothing accepted" would not be. It accepts what a leader sends, and the leader counts none of it.
//!
//! A promise from before its return may still reach a proposer, or be counted there already, while
//! the member accepts values in lower ballots again (Michael, Ports, Sharma and Szekeres 2017,
//! *Recovering Shared Objects Without Stable Storage*). The proposer notices that:
//!
//! 1. The member was readmitted by a no-op with its id and start number, which a phase 2 quorum of
//!    the others has accepted. One of them is in the proposer's phase 1 quorum.
//! 2. The no-op was proposed after the proposer had asked, so its slot is among those asked for.
//!    That acceptor reports it as a vote, or names a snapshot, which ends the attempt. So the votes
//!    are the paper's crash vector, and are as durable as the log.
//! 3. If the proposer did not know of this start when it asked, it bids again. Promises of the new
//!    ballot are given after the return.

use quorate_core::{Instant, Participation};

use crate::paxos::Paxos;
use crate::role::Proposer;

/// Number of rounds that a member skips if it may have forgotten which ballots it has used.
const ROUNDS_FORGOTTEN: u64 = 1 << 20;

impl Paxos {
    /// Sets how far this member takes part.
    pub(crate) fn set_participation(&mut self, now: Instant, participation: Participation) {
        if self.is_excluded() && participation != Participation::Excluded {
            self.elector.skip_rounds(ROUNDS_FORGOTTEN);
        }
        self.participation = participation;
        let timeout = self.config.election_timeout;
        if participation == Participation::LastResort {
            self.elector.wait(now, timeout.saturating_mul(4));
        }
    }

    /// Returns `true` if this member gives no answer that counts.
    pub(crate) fn is_excluded(&self) -> bool {
        self.participation == Participation::Excluded
    }

    /// Returns `true` if this member could become the leader now.
    pub(crate) fn may_campaign(&self, now: Instant) -> bool {
        let bound = self.acceptor.vote_hold.until();
        self.is_eligible()
            && bound.is_none_or(|until| now >= until)
            && self.elector.is_connected(now, &self.config, &self.members)
    }

    /// Returns `true` if this member may lead.
    ///
    /// A member without a vote may, for voters that do not know yet that they are any. All others refuse it their promise and
    /// do not report it as heard. It must know a configuration of the log.
    pub(crate) fn is_eligible(&self) -> bool {
        let knows = self.members.configured() > quorate_core::Position::ZERO;
        let able = self.disk.room && !self.elector.is_retired() && !self.is_excluded();
        able && (self.members.voter || knows)
    }

    /// Returns `true` if this member must give up leading or preparing.
    pub(crate) fn is_overreaching(&self) -> bool {
        self.is_excluded() && !matches!(self.proposer, Proposer::Idle)
    }
}
