//! The facts that a replica reports about itself.

use quorate_core::{NodeId, Position, ReplicatedLog, StateMachine};

use crate::{Replica, SnapshotFetch};

/// Facts about a replica, for operators and for the checks of the simulator.
///
/// [`Replica::status`] returns the status of its log.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct ReplicaStatus {
    /// Size of the last complete snapshot and of all entries that were applied since, in bytes.
    pub stored_bytes: u64,
    /// Progress of the snapshot that this member fetches.
    pub fetch: Option<SnapshotFetch>,
    /// `true` if the last snapshot was begun only for a seal that is not planned any more.
    pub is_last_snapshot_needless: bool,
    /// [Id](crate::Restored::with_origin) of the state from which the log began.
    pub restored_from: Option<u64>,
    /// `true` while the machine has [freed its state](StateMachine::release_state) for a snapshot.
    /// Neither the machine nor [`Replica::digest`] then belongs to [`Replica::applied`].
    pub is_released: bool,
    /// `true` while the state is rebuilt. It must not be shown then.
    pub is_rebuilding: bool,

    /// First log index at which this member's state differed from that of a majority, until it
    /// agrees again. Meanwhile the member repairs itself, answers no reads and takes no commands.
    pub differs_since: Option<Position>,
    /// Log index at which the members' states differ, once it is clear that no majority agrees.
    pub disputed_since: Option<Position>,
    /// Log index at which the members' states differ, although a majority may yet decide. An idle
    /// log gets no further digests, so it may never reach [`Self::disputed_since`].
    pub undecided_since: Option<Position>,
    /// Last log index at which this member's state was that of a majority, or zero.
    ///
    /// States are compared twice a second, and before the first later log time behind an entry
    /// that closes [`SessionId::ZERO`](quorate_core::SessionId::ZERO).
    pub agreed_upto: Position,

    /// Member for which this leader slows the writes down, so that it can catch up.
    pub slows_writes_for: Option<NodeId>,
    /// Expected voter whose gap does not shrink, although the log has all its voters.
    pub outpaced: Option<NodeId>,
    /// `true` if the last heartbeat that was due has been [left out](Replica::set_crowded).
    pub has_omitted_heartbeat: bool,
    /// `true` if this member leads, and the [wake-up](StateMachine::wakeup) has long been in the past.
    pub has_stuck_wakeup: bool,

    /// `true` once this member has applied a read index that a leader has confirmed since its start.
    pub has_caught_up: bool,
    /// `true` while this member has yet to apply a read index with which it can catch up.
    pub has_read_index: bool,
    /// `true` if this repaired member holds everything that it had confirmed before the damage.
    pub has_taken_back: bool,
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the facts about this member. It does not allocate.
    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "each turn calls it, and should pay only for the fields that it reads"
    )]
    pub fn describe(&self) -> ReplicaStatus {
        ReplicaStatus {
            stored_bytes: self.snapshots.stored_bytes(),
            fetch: self.snapshots.fetch_progress(),
            is_last_snapshot_needless: self.snapshots.is_last_needless(),
            restored_from: self.state.bookkeeping.restored_from,
            is_released: self.installing.is_released(),
            is_rebuilding: self.condition.is_rebuilding(),
            differs_since: self.condition.differs_since(),
            disputed_since: self.comparison.disputed_since(),
            undecided_since: self.comparison.undecided_since(),
            agreed_upto: self.comparison.agreed_upto(),
            slows_writes_for: self.throttle.slows_writes_for(),
            outpaced: self.throttle.outpaced(),
            has_omitted_heartbeat: self.crowd.has_omitted_heartbeat(),
            has_stuck_wakeup: self.state.had_stuck_wakeup() && self.leads(),
            has_caught_up: self.reads.is_restored(),
            has_read_index: self.reads.has_read_index(),
            has_taken_back: self.returning.has_taken_back,
        }
    }
}
