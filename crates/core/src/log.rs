//! The trait that every protocol implements.

mod credit;
mod encoded;
mod forward;
mod memory;
mod outbox;
mod rejection;
mod status;

use alloc::vec::Vec;
use core::fmt::Debug;
use core::time::Duration;

use crate::{
    Batch, ByteBudget, Change, Configuration, Epoch, Founders, Generation, Instant, LinkEvent,
    LinkStatus, Mark, NodeId, Participation, Position, ReplicationMode, Report, RunningGeneration,
    SenderInfo, SnapshotMeta, Ticket, WriteAck, decode, decode_with_info,
};

pub use self::credit::{CommitInfo, Credit};
pub use self::encoded::{Decoder, Envelope, Message, Record};
pub use self::memory::{Appended, PersistedState, RestoreError, SurvivingLog};
pub use self::outbox::Outbox;
pub use self::rejection::Rejection;
pub use self::status::{PeerStatus, RoleKind, Status};

/// One member's part of a replicated log, as a deterministic state machine.
///
/// ```text
///   clock ──┐                                             ┌──► journal ──┐
///   peers ──┤                                             ├──► peers      │
/// clients ──┼──► Input ──► ReplicatedLog::step ──► Output ┼──► state machine ──► clients
/// journal ──┘               (pure, &mut self)             └──► (next deadline)
///    ▲                                                           │
///    └──────────────────  Durable(mark) · Tick  ◄────────────────┘
/// ```
/// A driver passes in events and carries out the outputs in order. After [`restore`](Self::restore), a log cannot fail.
///
/// # Laws
///
/// Every implementation keeps these laws (`quorate_sim::log_conformance!` tests that), and every driver may rely on them.
///
/// 1. **Determinism.** The same state, `now` and input give the same state and outputs. Time and seed are arguments.
/// 2. **Every [`Output::Send`] may be sent at once.** The log itself withholds what must wait for the disk
///    ([`DurableQueue`](crate::DurableQueue)), so a driver cannot get it wrong.
/// 3. **One disk cursor.** The marks of [`Output::Persist`] rise by one, and [`Input::Durable`] confirms all up to one.
///    Durability is named by the write, never by index and term, so a late completion cannot confirm a newer entry.
/// 4. **Crashes are safe.** `restore` from any prefix of the records that reaches the last durable mark keeps every vote,
///    promise and acknowledgement ever sent.
/// 5. **A term or ballot is on disk before any message of it is sent**, also the candidate's own. Entries are sent while
///    they are being written. A leader counts itself only when its own disk has confirmed; faster followers may commit
///    before.
/// 6. **Commits have no gaps, are in order, and are never taken back.** The first [`Output::Commit`] after `restore` follows
///    the snapshot that was restored, or the beginning.
/// 7. **Everything is limited**, in bytes as well as in number. Beyond a limit, requests get [`Rejection::Overloaded`].
/// 8. **Adapters do to a message only what a network may do**: delay, drop, duplicate, reorder or reroute it. So they cannot
///    break safety.
pub trait ReplicatedLog: Sized {
    /// Members, timeouts, limits and the seed.
    type Config;
    /// Messages between members.
    type Message: Message;
    /// Records in the journal.
    type Record: Record;
    /// `true` if members elect their leader, which may then transfer leadership automatically. `false` if an operator
    /// appoints it, and leadership moves only by an order.
    const ELECTS: bool;
    /// `true` if the log obeys [`Self::participate`]. A member of any other log is never repaired,
    /// because it would vote without its data. Default: `false`.
    const CAN_BE_REPAIRED: bool = false;

    /// Replaces the byte limits in `config` by the log's share of `budget`. Drivers call this, so that a member has one
    /// budget.
    fn within(config: Self::Config, budget: &ByteBudget) -> Self::Config;

    /// Returns the id of the member that `config` is for. If it names none, this enters `id` first.
    ///
    /// Drivers refuse to start a member with another id than theirs. The default is for a config without an id.
    fn member_id(config: &mut Self::Config, id: NodeId) -> NodeId {
        let _ = config;
        id
    }

    /// Mixes `seed` into the random numbers of the log, if it draws any.
    ///
    /// A host calls this, so that its logs do not all elect the same member at the same time.
    fn reseed(config: &mut Self::Config, seed: u64) {
        let _ = (config, seed);
    }

    /// Returns this member and the founders that `config` names, and writes `instead` in their place if it is given.
    ///
    /// The default returns `None`: a log without such a list records none and refuses none.
    fn founders(
        config: &mut Self::Config,
        instead: Option<&Founders>,
    ) -> Option<(NodeId, Founders)> {
        let _ = (config, instead);
        None
    }

    /// Returns the first record of a log that begins behind `base`, and the epoch of `base`.
    ///
    /// With it, the founders of a new cluster begin with a restored state. The default returns `None`: the log cannot begin so.
    fn first_record(config: &Self::Config, base: Position) -> Option<(Epoch, Self::Record)> {
        let _ = (config, base);
        None
    }

    /// Creates the member from its journal: at the first start with no records, and after every crash.
    ///
    /// This sends nothing; the first [`Input::Tick`] may.
    ///
    /// # Errors
    /// [`RestoreError`] if this protocol cannot have written the records with this config. Starting would break a promise.
    fn restore(
        config: Self::Config,
        now: Instant,
        memory: PersistedState<'_, Self::Record>,
    ) -> Result<Self, RestoreError>;

    /// Reads the journal of a damaged directory. `records` are the undamaged ones in order, so marks may be missing.
    ///
    /// The default returns `None`: the missing records may hold promises that cannot be known.
    fn surviving(
        config: &Self::Config,
        records: &mut dyn Iterator<Item = (Mark, Self::Record)>,
    ) -> Option<SurvivingLog> {
        let _ = (config, records);
        None
    }

    /// Takes back what this excluded member had promised and confirmed before its directory was damaged.
    ///
    /// Returns `false` if the entries do not follow those of this log.
    fn take_back(&mut self, now: Instant, log: SurvivingLog, out: &mut Outbox<Self>) -> bool {
        let _ = (now, log, out);
        false
    }

    /// Lets this excluded member install a snapshot that no leader has offered, once it is
    /// [fetched](Input::Fetched). `configured` is the last configuration in it.
    fn expect_snapshot(
        &mut self,
        snapshot: SnapshotMeta,
        configured: Option<(Position, Configuration)>,
    ) {
        let _ = (snapshot, configured);
    }

    /// Keeps the offer of a snapshot that [`Output::Fetch`] has named, whatever is offered later,
    /// until the next call.
    ///
    /// [`Input::Fetched`] then installs any snapshot that ends with the same entry. So a member can
    /// finish a long fetch, and can get only the entries that it lacks. The default returns `false`:
    /// such a log gets whole snapshots, and a new offer ends a fetch.
    fn keep_offer(&mut self, snapshot: SnapshotMeta) -> bool {
        let _ = snapshot;
        false
    }

    /// Processes one input and appends the outputs to `out`.
    ///
    /// `now` never goes back. Several inputs may share one `now`.
    fn step(&mut self, now: Instant, input: Input<Self::Message>, out: &mut Outbox<Self>);

    /// Records the measured round trip to `peer`. Timeouts adapt to it, so that members wait for a distant leader.
    fn on_round_trip(&mut self, peer: NodeId, trip: Duration) {
        let _ = (peer, trip);
    }

    /// Records the log index from which on entries are still on their way to `peer`, or `None` if none are.
    ///
    /// A layer that confirms every message calls this. A leader does not take such entries for lost, however late they are.
    fn on_in_transit(&mut self, peer: NodeId, first: Option<Position>) {
        let _ = (peer, first);
    }

    /// Returns a measured round trip for which the election timeout is too short, if there is one. No leader can last with
    /// such links.
    fn too_far(&self) -> Option<Duration> {
        None
    }

    /// Returns the latest time for the next [`Input::Tick`]. If it has passed, tick once all waiting inputs are processed.
    fn deadline(&self) -> Option<Instant>;

    /// Returns the state of this member. Cheap, because drivers read it after every step.
    fn status(&self) -> Status;

    /// Returns the configuration in force: for Raft the last one in the log, committed or not; for Multi-Paxos the last
    /// chosen one.
    ///
    /// It changes only if [`Status::configured`] changes, or if that position was not [committed](Status::committed): an
    /// uncommitted configuration can be replaced by another one at the same position.
    fn configuration(&self) -> &Configuration;

    /// Returns the last configuration in the log or its snapshot, in force or not. `None` if the
    /// members come from the settings.
    ///
    /// After a start, Multi-Paxos may not know yet that this configuration is chosen.
    fn last_configuration(&self) -> Option<Configuration> {
        (self.status().configured > Position::ZERO).then(|| self.configuration().clone())
    }

    /// Returns the weight of the entries that this member would write again if it became the leader.
    /// `None` if its protocol never does that.
    #[doc(hidden)]
    fn rewritten_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns the progress of the other members. Empty if this member does not lead.
    fn peers(&self) -> Vec<PeerStatus> {
        Vec::new()
    }

    /// Returns the copies that a commit needs. The default is a quorum if leaders are elected, and
    /// else only that of the leader.
    fn write_ack(&self) -> WriteAck {
        if Self::ELECTS {
            WriteAck::Quorum
        } else {
            WriteAck::One
        }
    }

    /// Returns the log index that a linearizable read starting now must see, if the leader's lease allows it without asking
    /// a quorum.
    ///
    /// `None` if this member does not lead or holds no lease at `now`. A lease relies on clocks that run at nearly the same
    /// rate, within a configured bound.
    fn lease(&self, now: Instant) -> Option<Position> {
        let _ = now;
        None
    }

    /// Returns the log index up to which this leader has its entries on disk, if it and `peer` are a quorum.
    ///
    /// `None` before this leader knows all commits of earlier epochs, while members change, and if the answers of `peer` do not
    /// count. A driver that sends the index as [`SenderInfo::stored`] must include it in every later read index.
    fn stored_with(&self, peer: NodeId) -> Option<Position> {
        let _ = peer;
        None
    }

    /// Returns committed entries from `at` on that are still in memory: one run of about `bytes_max` bytes of
    /// [`Batch::weight`], with at least one command.
    ///
    /// `None` if they are not known to be committed, or compacted. Committed entries never change, so learners may get them
    /// from any member. A log without this method feeds no learners.
    fn chosen(&self, at: Position, bytes_max: u64) -> Option<Committed> {
        let _ = (at, bytes_max);
        None
    }

    /// Returns entries from `at` on, committed or not, with the epoch in which they were proposed. `None` if there are none,
    /// or they were compacted.
    ///
    /// They can be replaced at any time, so use them only to send bodies to members that know the id of what they need. A
    /// log without this method sends none.
    fn held(&self, at: Position, bytes_max: u64) -> Option<(Epoch, Batch)> {
        let _ = (at, bytes_max);
        None
    }

    /// Returns the ballot in which the entries that [`Self::held`] returns for `at` were accepted.
    ///
    /// Among the members of a quorum, the highest ballot of an index has the committed entry, if
    /// there is one. The default is for logs in which the last entry vouches for all before it.
    #[doc(hidden)]
    fn ballot_at(&self, _at: Position) -> Option<Epoch> {
        None
    }

    /// Returns `true` if everything committed here is known to be in the log of the present leader.
    ///
    /// This always holds with consensus. Otherwise linearizable reads wait, because the state may contain lost entries.
    fn is_sound(&self) -> bool {
        true
    }

    /// Returns the state of the links to all peers, if something else than the log's own window limits them.
    fn links(&self) -> Vec<LinkStatus> {
        Vec::new()
    }

    /// Adds facts about this log, which other members receive with each control message.
    fn describe(&self, info: &mut SenderInfo) {
        let _ = info;
    }

    /// Receives facts about `from`, just before the message that carried them.
    ///
    /// The facts can be as old as the message.
    fn on_sender(&mut self, now: Instant, from: NodeId, info: &SenderInfo) {
        let _ = (now, from, info);
    }

    /// Sets the participation of this member, which is full at first. A log that implements this
    /// says so with [`Self::CAN_BE_REPAIRED`].
    fn participate(&mut self, now: Instant, participation: Participation) {
        let _ = (now, participation);
    }

    /// Returns `true` if this member knows that the disk of `peer` has lost entries which it had confirmed.
    fn disproves(&self, peer: NodeId) -> bool {
        let _ = peer;
        false
    }

    /// Returns the leader whose messages prove that this member had confirmed more than it holds.
    fn disproved_by(&self) -> Option<NodeId> {
        None
    }

    /// Returns [`Self::ELECTS`], or the same for the present protocol of a log that has generations.
    #[doc(hidden)]
    fn elects(&self) -> bool {
        Self::ELECTS
    }

    /// Returns the size of the largest quorum, if the settings give sizes in place of majorities.
    #[doc(hidden)]
    fn largest_quorum(&self) -> Option<usize> {
        None
    }

    /// Returns the interval of its heartbeats, if the log has [`Self::on_host_heard`] and
    /// [`Self::set_next_heartbeat`]. The heartbeats of its host can then stand for its own.
    #[doc(hidden)]
    fn heartbeat_interval(&self) -> Option<Duration> {
        None
    }

    /// Counts `peer` as heard at the time `at`, which may lie before the last step, if it is the
    /// leader of this member, or a follower that has answered it.
    ///
    /// This may only put timeouts off. It must confirm no read and extend no lease.
    #[doc(hidden)]
    fn on_host_heard(&mut self, peer: NodeId, at: Instant) {
        let _ = (peer, at);
    }

    /// Sets the time of the next heartbeat. If that is later than usual, it is as if some got lost.
    #[doc(hidden)]
    fn set_next_heartbeat(&mut self, at: Instant) {
        let _ = at;
    }

    /// Lets a founder campaign without waiting for its election timeout, unless an election has
    /// begun. A vote that it withholds for a lease stays withheld.
    #[doc(hidden)]
    fn campaign_first(&mut self, now: Instant) {
        let _ = now;
    }

    /// Returns the decoder of messages, which also reads the facts about their sender. It can depend
    /// on a protocol that `config` names.
    #[doc(hidden)]
    fn message_decoder<E: Envelope>(
        config: &Self::Config,
    ) -> Decoder<(E::Of<Self::Message>, SenderInfo)> {
        let _ = config;
        decode_with_info
    }

    /// Returns the decoder of records. It can depend on a protocol that `config` names.
    #[doc(hidden)]
    fn record_decoder(config: &Self::Config) -> Decoder<Self::Record> {
        let _ = config;
        decode
    }

    /// Writes the generation of the newest snapshot into `config`, before the log is restored.
    #[doc(hidden)]
    fn set_generation(config: &mut Self::Config, generation: &Generation) {
        let _ = (config, generation);
    }

    /// Returns the present generation. `None` for a log that keeps its protocol.
    #[doc(hidden)]
    fn generation(&self) -> Option<RunningGeneration> {
        None
    }

    /// Lets the log reject all requests and ignore all else, until it begins another generation.
    #[doc(hidden)]
    fn retire(&mut self) {}

    /// Replaces a retired log by an empty one of the generation `next`, behind a durable `snapshot`
    /// of that generation. `configured` is the last configuration in the snapshot.
    #[doc(hidden)]
    fn begin_generation(
        &mut self,
        now: Instant,
        next: &Generation,
        snapshot: SnapshotMeta,
        configured: Option<(Position, Configuration)>,
    ) -> Result<(), RestoreError> {
        let _ = (now, next, snapshot, configured);
        Err(RestoreError::Config("this log keeps its protocol"))
    }
}

/// Event for a member.
#[derive(Clone, Debug)]
pub enum Input<M> {
    /// Time has passed.
    Tick,
    /// A message arrived. It may be late, duplicated, reordered, or from an earlier run of its sender.
    Receive {
        /// Sender.
        from: NodeId,
        /// Message.
        message: M,
    },
    /// Propose commands.
    ///
    /// [`Output::Reject`] rejects them in the same step. Otherwise [`Output::Commit`] follows, or nothing if leadership is
    /// lost.
    Propose {
        /// Request id.
        ticket: Ticket,
        /// Commands.
        batch: Batch,
    },
    /// Ask for the log index that a linearizable read starting now must see.
    ///
    /// Answered by [`Output::ReadReady`] or [`Output::Reject`], or by nothing if leadership is lost.
    Read {
        /// Request id.
        ticket: Ticket,
    },
    /// All writes up to this one are durable.
    Durable {
        /// Highest durable mark.
        upto: Mark,
    },
    /// The journal has room for entries, or has none.
    ///
    /// Without room, a member neither proposes nor accepts entries and does not campaign, and an elected leader steps down.
    /// Votes still fit.
    Room {
        /// `true` if entries can be written.
        available: bool,
    },
    /// Limit what may be sent to `peer` beyond control messages. Without this input, the configured window applies.
    Credit {
        /// Receiver.
        peer: NodeId,
        /// New limit.
        credit: Credit,
    },
    /// Change the replication mode. A log that knows only its own window ignores this.
    Direct {
        /// Receiver, or `None` for every peer.
        peer: Option<NodeId>,
        /// New mode.
        direction: ReplicationMode,
    },
    /// A durable snapshot covers at least `upto`, so entries up to there may be dropped. A log that would stay more than
    /// half full drops everything that the snapshot covers.
    Compact {
        /// Last entry to drop. The log may keep more.
        upto: Position,
        /// Newest snapshot, to offer to members that need dropped entries.
        snapshot: SnapshotMeta,
    },
    /// The snapshot requested by [`Output::Fetch`] is complete and durable.
    Fetched {
        /// That snapshot.
        snapshot: SnapshotMeta,
    },
    /// A snapshot was deleted here. Members to which it was offered need another offer.
    Gone {
        /// That snapshot.
        snapshot: SnapshotMeta,
    },
    /// Another member has this snapshot. If it is as good as the leader's offer, [`Output::Fetch`] follows.
    Held {
        /// That member.
        by: NodeId,
        /// Its snapshot.
        snapshot: SnapshotMeta,
        /// Log index of the last configuration in the snapshot. Zero if there is none.
        configured: Position,
    },
    /// Make this member the leader, by order of an operator.
    ///
    /// Answered by [`Report::Promoted`] or [`Output::Reject`]. A log that elects its leader rejects it as
    /// [`Rejection::Unsupported`].
    Promote {
        /// Request id.
        ticket: Ticket,
        /// Number of the appointment, above all earlier ones. `None` takes the next free one.
        round: Option<u64>,
        /// Promote without asking the others, even if this member lacks entries.
        force: bool,
    },
    /// Change the members.
    ///
    /// [`Output::Reject`] rejects it in the same step. Otherwise [`Report::Reconfigured`] follows, or nothing if leadership
    /// is lost. Only one change at a time is possible, and only after the leader has committed an entry of its own term.
    Reconfigure {
        /// Request id.
        ticket: Ticket,
        /// Requested change.
        change: Change,
    },
    /// Transfer leadership from this member.
    ///
    /// Answered by [`Report::Transferred`] or [`Output::Reject`]. Until then proposals are rejected as by a follower. The
    /// transfer is abandoned after an election timeout.
    Transfer {
        /// Request id.
        ticket: Ticket,
        /// New leader, or `None` for the best voter: highest priority, then most entries.
        to: Option<NodeId>,
    },
}

impl<M> Input<M> {
    /// Converts the message, if there is one. Returns `None` if `convert` does.
    #[doc(hidden)]
    pub fn try_map<N>(self, convert: impl FnOnce(M) -> Option<N>) -> Option<Input<N>> {
        Some(match self {
            Self::Receive { from, message } => Input::Receive {
                from,
                message: convert(message)?,
            },
            Self::Tick => Input::Tick,
            Self::Propose { ticket, batch } => Input::Propose { ticket, batch },
            Self::Read { ticket } => Input::Read { ticket },
            Self::Durable { upto } => Input::Durable { upto },
            Self::Room { available } => Input::Room { available },
            Self::Credit { peer, credit } => Input::Credit { peer, credit },
            Self::Direct { peer, direction } => Input::Direct { peer, direction },
            Self::Compact { upto, snapshot } => Input::Compact { upto, snapshot },
            Self::Fetched { snapshot } => Input::Fetched { snapshot },
            Self::Gone { snapshot } => Input::Gone { snapshot },
            Self::Held {
                by,
                snapshot,
                configured,
            } => Input::Held {
                by,
                snapshot,
                configured,
            },
            Self::Promote {
                ticket,
                round,
                force,
            } => Input::Promote {
                ticket,
                round,
                force,
            },
            Self::Reconfigure { ticket, change } => Input::Reconfigure { ticket, change },
            Self::Transfer { ticket, to } => Input::Transfer { ticket, to },
        })
    }
}

/// Action requested by a member. Carry them out in this order.
#[derive(Clone, Debug)]
pub enum Output<M, R> {
    /// Append `record` to the journal, and report [`Input::Durable`] when it is durable.
    Persist {
        /// Journal sequence number of the write, one above the last.
        mark: Mark,
        /// Record.
        record: R,
    },
    /// Send `message`. It may be lost.
    Send {
        /// Receiver.
        to: NodeId,
        /// Message.
        message: M,
    },
    /// These commands are committed.
    Commit(Committed),
    /// The read `ticket` is linearizable on any state that includes `at`.
    ReadReady {
        /// Request id.
        ticket: Ticket,
        /// Log index that must be applied first.
        at: Position,
    },
    /// The request was rejected, and has and will have no effect.
    Reject {
        /// Request id.
        ticket: Ticket,
        /// Reason.
        why: Rejection,
    },
    /// Fetch this snapshot from `from` or from any member that has it, then report [`Input::Fetched`].
    ///
    /// A later `Fetch` replaces an earlier one, or continues it if the snapshot is the same. A driver may give up, because
    /// the request is repeated with every offer.
    Fetch {
        /// Member that offered or has it.
        from: NodeId,
        /// Snapshot to fetch.
        snapshot: SnapshotMeta,
    },
    /// Replace the state by this fetched snapshot. Commits continue behind it.
    Install {
        /// Fetched snapshot.
        snapshot: SnapshotMeta,
    },
    /// Records below this mark are no longer needed for `restore`.
    Reclaim {
        /// Oldest mark that is needed.
        below: Mark,
    },
    /// The replication mode of a link changed. For logs and metrics only.
    Link(LinkEvent),
    /// Take a snapshot as soon as the state includes `from`, unless there is one, and report [`Input::Compact`].
    ///
    /// Another member needs it. The request may be repeated; a higher position replaces a lower one.
    Snapshot {
        /// Log index that the snapshot must include.
        from: Position,
    },
    /// Report this to the operator.
    Report(Report),
}

impl<M, R> Output<M, R> {
    /// Converts the message or the record, if there is one.
    #[doc(hidden)]
    pub fn map<N, S>(
        self,
        of_message: impl FnOnce(M) -> N,
        of_record: impl FnOnce(R) -> S,
    ) -> Output<N, S> {
        match self {
            Self::Persist { mark, record } => Output::Persist {
                mark,
                record: of_record(record),
            },
            Self::Send { to, message } => Output::Send {
                to,
                message: of_message(message),
            },
            Self::Commit(run) => Output::Commit(run),
            Self::ReadReady { ticket, at } => Output::ReadReady { ticket, at },
            Self::Reject { ticket, why } => Output::Reject { ticket, why },
            Self::Fetch { from, snapshot } => Output::Fetch { from, snapshot },
            Self::Install { snapshot } => Output::Install { snapshot },
            Self::Reclaim { below } => Output::Reclaim { below },
            Self::Link(event) => Output::Link(event),
            Self::Snapshot { from } => Output::Snapshot { from },
            Self::Report(report) => Output::Report(report),
        }
    }
}

/// Consecutive committed commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Log index of the first command.
    pub first: Position,
    /// Epoch in which they were proposed.
    pub epoch: Epoch,
    /// Commands.
    pub batch: Batch,
}

impl Committed {
    /// Returns the log index of the last command.
    pub fn last(&self) -> Position {
        self.first.plus(self.batch.len()).prev()
    }
}
