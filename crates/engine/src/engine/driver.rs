//! Everything that an engine needs from the code that runs it.

use std::time::Duration;

use quorate_core::{
    Configuration, Encoded, Halted, Instant, LinkEvent, Mark, NodeId, Position, ReadStamp,
    ReplicatedLog, Report, RequestError, SenderInfo, SessionId, StateMachine, Ticket, Timestamp,
};
use quorate_journal::JournalRecord;
use quorate_replica::{
    AutoPromotionProgress, Clock, Effect, Event, HostContact, Replica, TransferProgress,
    TransferReason,
};

use super::{Request, SnapshotTask};
use crate::Pressure;

/// Clocks, journal and connections of a log. They depend on neither its protocol nor its state
/// machine, so they are compiled once. No call is made for each entry.
///
/// The defaults describe a log that is alone on a disk that never fills up.
pub trait Io {
    /// Reads both clocks.
    fn clock(&self) -> Clock;

    /// Reads the monotonic clock.
    fn now(&self) -> Instant {
        self.clock().now
    }

    /// Queues all `records` for the journal, and leaves the vector empty.
    /// [`Inputs::durable`](super::Inputs::durable) reports their sync.
    fn append(&mut self, records: &mut Vec<JournalRecord>);

    /// Syncs `records` within this call, if the journal is idle and its last sync took at most
    /// `limit`. Returns the last of them then. The engine appends those that stay in the vector.
    fn sync_inline(&mut self, _records: &mut Vec<JournalRecord>, _limit: Duration) -> Option<Mark> {
        None
    }

    /// Lets the journal delete the records below this one.
    fn reclaim(&mut self, below: Mark);

    /// Returns the payload bytes that are not durable yet, of all logs in the journal.
    fn queued_bytes(&self) -> u64 {
        0
    }

    /// Returns the size of the next segment in bytes, or `None` if it does not fit on the disk.
    /// `u64::MAX` stands for no limit. A change needs an iteration.
    fn spare_bytes(&self) -> Option<u64> {
        Some(u64::MAX)
    }

    /// Returns `true` if the journal still takes entries on a full disk.
    fn has_reserve(&self) -> bool {
        true
    }

    /// Returns the last segment of the journal, if commands have to leave a part of it to others.
    /// That takes the place of [`Self::has_reserve`].
    fn shared_segment(&mut self, _now: Instant) -> Option<quorate_core::LastSegment> {
        None
    }

    /// Returns `true` if the state machine has files, and the disk is too full for them to grow.
    fn lacks_headroom(&self) -> bool {
        false
    }

    /// Sends a message, at the latest with the next [`Self::flush`]. It may get lost.
    fn send(&mut self, message: Outgoing<'_>);

    /// Ends a group of effects: its messages have to leave now, because a sync may follow.
    fn flush(&mut self, _now: Instant) {}

    /// Returns `false` if other logs are busy on the same connections.
    fn is_alone(&self) -> bool {
        true
    }

    /// Lets the host send heartbeats to that of `peer`, at least at this `interval`.
    fn vouch(&mut self, _now: Instant, _peer: NodeId, _interval: Duration) {}

    /// Returns the contact with the host of `peer`.
    fn contact(&mut self, _now: Instant, _peer: NodeId) -> Option<HostContact> {
        None
    }

    /// Notes that the replica holds this many bytes, and returns the demands of the host. Only a
    /// log that [shares](super::Shares) memory asks.
    fn pressure(&mut self, _held_bytes: u64) -> Pressure {
        Pressure::default()
    }

    /// Calls `apply` once, which applies commands. `is_slow` is `true` if they may take long.
    ///
    /// The engine applies less at a time if the clock goes on by much in this call.
    fn apply(&mut self, _now: Instant, _is_slow: bool, apply: &mut dyn FnMut()) {
        apply();
    }

    /// Stores durably that the next start has to [wait](Replica::await_confirmation) for a
    /// confirmation, too. May block.
    fn record_doubt(&mut self) -> std::io::Result<()> {
        Ok(())
    }

    /// Takes news for links, operators and metrics.
    fn on_update(&mut self, _update: Update) {}
}

/// Code that runs an [`Engine`](super::Engine): its [`Io`], and all that depends on the types.
pub trait Driver<L: ReplicatedLog, S: StateMachine> {
    /// Request of a client, as it waits in the [`Inputs`](super::Inputs).
    type Request;

    /// Returns the clocks, the journal and the connections.
    fn io(&mut self) -> &mut dyn Io;

    /// Gives a request its ticket when its turn has come. Returns `None` if the driver answers it
    /// by itself.
    fn accept(
        &mut self,
        request: Self::Request,
        clock: Clock,
        replica: &mut Replica<L, S>,
    ) -> Option<Request>;

    /// Answers a write, a read or a switch. Orders are answered by [`Update::Report`].
    fn answer(&mut self, ticket: Ticket, answer: Answer<'_, S>);

    /// Returns `true` while a client waits for an answer. A stop waits for that.
    fn owes_answers(&self, replica: &Replica<L, S>) -> bool {
        let (commands, _, reads) = replica.open();
        commands + reads > 0
    }

    /// Queues a task for the [`SnapshotWorker`](super::SnapshotWorker), which takes them in order.
    /// Returns `false` if the queue is full. [`SnapshotTask::Load`] and
    /// [`SnapshotTask::ForgetEntries`] have to be accepted.
    fn queue_snapshot_task(&mut self, task: SnapshotTask<S::Snapshot>) -> bool;

    /// Sees each event before the replica does, for checks.
    fn observe_event(&mut self, _event: &Event<L::Message>) {}

    /// Sees each effect just before it is performed, for checks.
    fn observe_effect(&mut self, _effect: &Effect<L, S>, _replica: &Replica<L, S>) {}
}

/// Message to another member.
pub struct Outgoing<'a> {
    /// Receiver.
    pub to: NodeId,
    /// `true` if it belongs on the lane for entries and snapshots.
    pub is_bulk: bool,
    /// Its kind, if it is a heartbeat that may be repeated.
    pub heartbeat_kind: Option<u8>,
    /// Time of this iteration.
    pub now: Instant,
    /// Facts that go with it. The driver sets `met_former`.
    pub info: SenderInfo,
    pub(super) encode: &'a dyn Fn(&SenderInfo) -> Encoded,
}

impl Outgoing<'_> {
    /// Encodes the message with its facts.
    pub fn encode(&self) -> Encoded {
        (self.encode)(&self.info)
    }
}

/// Outcome of a client's request.
#[non_exhaustive]
pub enum Answer<'a, S: StateMachine> {
    /// The command was applied.
    Applied {
        /// Its log index.
        position: Position,
        /// Reply of the state machine.
        reply: S::Reply,
    },
    /// This session is open.
    Opened(SessionId),
    /// The session is closed, or the version is switched.
    Closed,
    /// The read may run now.
    Read {
        /// State to read.
        state: &'a S,
        /// Consistency of the answer.
        stamp: ReadStamp,
        /// Log time of the read.
        time: Timestamp,
    },
    /// The request failed.
    Failed(RequestError),
    /// The request failed with this overload, while the log fills up because the type of the state
    /// cannot decode its snapshots. No retry of a command would help.
    Unstorable(RequestError),
}

/// News for links, operators and metrics.
#[derive(Debug)]
#[non_exhaustive]
pub enum Update {
    /// This configuration is in force now.
    Configured(Configuration),
    /// A link has another replication mode.
    Link(LinkEvent),
    /// The automatic promotion of this learner has made progress.
    Promotion(NodeId, AutoPromotionProgress),
    /// An automatic leadership transfer has made progress.
    Transfer {
        /// Its target, and the actual leader once it is complete.
        to: NodeId,
        /// Its reason.
        why: TransferReason,
        /// Its progress.
        progress: TransferProgress,
    },
    /// The log has answered an order, or has lost entries.
    Report(Report),
    /// A snapshot was not written, and is tried again later.
    SnapshotFailed {
        /// `true` if the type of the state could not decode it.
        is_undecodable: bool,
    },
    /// [`Replica::failed_command`] may have changed to this.
    FailedCommand(Option<Halted>),
}
