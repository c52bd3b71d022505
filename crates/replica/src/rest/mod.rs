//! Rest of a log without work, so that thousands of them in one process cost little.
//!
//! A member that rests leaves out the ticks of its log. To the log, that is a pause of its process,
//! under which every protocol is safe. Clocks run on, and nothing here extends a lease. The member
//! only has to know that its peers still live, and there are two ways to know that:
//!
//! | file | sign of life | used |
//! |---|---|---|
//! | `vouched.rs`, `leader.rs`, `follower.rs` | any message from the peer's host | usually |
//! | `timed.rs` | a heartbeat every 700 ms | if a member has no host, and while a member is in trouble |

mod follower;
mod leader;
mod timed;
mod vouched;

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::parts::MemberMap;
use quorate_core::{Epoch, Instant, NodeId, PeerStatus, Position, ReplicatedLog, StateMachine};

use self::timed::Timed;
pub use self::vouched::HostContact;
use self::vouched::Vouched;
use super::Replica;
use super::event::Effects;

/// Time after which a leader no longer waits for a silent peer to confirm a timed rest.
const SILENCE: Duration = Duration::from_secs(2);

/// Rest of one member.
#[derive(Debug)]
pub(crate) struct Rest<M> {
    /// Time without a request or a new entry after which the log is idle. `None` if it never rests.
    after: Option<Duration>,
    /// Epoch, leader, last and committed log index at the last look.
    progress: (Epoch, Option<NodeId>, Position, Position),
    /// Time of the last request or progress.
    active_at: Instant,
    /// Time of the last sign of each member that was only assumed, and that of its last real one.
    assumed: MemberMap<(Instant, Instant)>,
    timed: Timed<M>,
    vouched: Vouched,
}

impl<M> Default for Rest<M> {
    fn default() -> Self {
        Self {
            after: None,
            progress: Default::default(),
            active_at: Instant::ZERO,
            assumed: MemberMap::new(),
            timed: Timed::default(),
            vouched: Vouched::default(),
        }
    }
}

impl<M> Rest<M> {
    /// Ends the rest, and counts on nothing that peers have said so far.
    pub(super) fn forget_peers(&mut self) {
        self.timed.forget_peers();
        self.vouched.peers.clear();
        self.vouched.until = None;
    }

    fn is_idle(&self, now: Instant) -> bool {
        self.after
            .is_some_and(|quiet| now.since(self.active_at) >= quiet)
    }

    /// Returns the peers of the log, without the signs of life that a rest has only assumed.
    pub(crate) fn peers_as_heard(&self, log: &impl ReplicatedLog) -> Vec<PeerStatus> {
        let mut peers = log.peers();
        for peer in &mut peers {
            if let Some((assumed, arrived)) = self.assumed.get(&peer.id)
                && peer.heard <= *assumed
            {
                peer.heard = peer.heard.min(*arrived);
            }
        }
        peers
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Lets the log rest after a `quiet` time without a request, if all its members allow that. The leader then sends a heartbeat
    /// every 700 ms, and its failure is noticed up to 850 ms later. Call this before the first event.
    pub const fn rest_after(&mut self, quiet: Duration) {
        self.rest.after = Some(quiet);
    }

    /// Returns `true` while this member leaves out ticks, because the log is quiet.
    pub const fn is_resting(&self) -> bool {
        self.rest.vouched.until.is_some() || self.rest.timed.until.is_some()
    }

    /// Returns the time of the next tick of the log.
    pub(super) fn log_deadline(&self) -> Option<Instant> {
        let until = self.rest.vouched.until.or(self.rest.timed.until);
        until.or_else(|| self.log.deadline())
    }

    /// Notes whether the log is in use, and lets a timed rest follow that.
    pub(super) fn follow_rest(&mut self, now: Instant, out: &mut Effects<L, S>) {
        if self.rest.after.is_none() {
            return;
        }
        let status = self.leading.status;
        let progress = (status.epoch, status.leader, status.last, status.committed);
        // The requests of a follower reach the leader, whose next heartbeat ends the rest.
        let has_work = self.leads() && (self.has_requests() || !self.is_settled());
        let is_active =
            core::mem::replace(&mut self.rest.progress, progress) != progress || has_work;
        self.follow_timed_rest(now, is_active, out);
    }

    const fn has_requests(&self) -> bool {
        let (commands, _, reads) = self.open();
        commands + reads > 0
    }

    /// Returns `true` if all entries are committed, on disk and applied.
    fn is_settled(&self) -> bool {
        let status = self.leading.status;
        [status.committed, status.durable, self.state.applied] == [status.last; 3]
    }
}
