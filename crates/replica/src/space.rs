//! Full disks and full memory: which members have them, and how the rest is kept for deletes.
//!
//! A member learns that its disk is full when it begins the last journal file that fits. Entries
//! cannot overtake each other, so a delete is only written if all entries before it are. Therefore
//! the leader, which all commands pass, keeps one rule: the commands that
//! [add data](StateMachine::adds_data) and are not written yet fit into the *reserve* of each voter,
//! a part of that file. Further ones wait. They are refused once a quorum needs a full disk.
//! In a log that leaves the [last reserve](super::reserve) to others, all commands wait like that.
//!
//! Memory needs no reserve, but a stricter rule. A member applies whatever is committed, also if the
//! others were a quorum without it. So the leader refuses such commands once any member is full.
//! A member that fetches or loads a snapshot needs memory for that, and does not count meanwhile.

use alloc::collections::VecDeque;
use core::time::Duration;

use quorate_core::parts::MemberMap;
use quorate_core::{
    Batch, BatchKind, Instant, NodeId, Position, Rejection, ReplicatedLog, RequestError,
    SenderInfo, SessionCall, StateMachine,
};

use super::event::{Clock, Effects};
use super::reserve::{Reserve, has_commands};
use super::view::LogView;
use super::write::Proposal;
use super::{Replica, ReplicaConfig};

/// Time without a message after which the space of a member no longer counts.
const SILENT_MAX: Duration = Duration::from_secs(2);
/// Time that an allocator may take to return the memory that a start or a fetch has used.
const RELEASE_TIME: Duration = Duration::from_secs(2);

/// Space on the disks and in the memory of a cluster, as one member knows it.
///
/// While any field is `true`, the member refuses commands that [add data](StateMachine::adds_data).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct DiskSpace {
    /// `true` if the disk of this member is full.
    pub is_full: bool,
    /// `true` if a disk is full, and the members that answer and have space are no quorum.
    pub is_quorum_full: bool,
    /// `true` if this member takes no entries any more, not even deletes. Only more space helps.
    pub is_exhausted: bool,
    /// `true` if this member has no [room in memory](Disks::set_memory_room).
    pub is_memory_full: bool,
    /// `true` if the leader knows a member without room in memory, with or without a vote.
    pub is_voter_memory_full: bool,
}

impl DiskSpace {
    /// Returns the error for commands that add data, if this member refuses them.
    pub(super) const fn refusal(self) -> Option<RequestError> {
        if self.is_full || self.is_quorum_full {
            Some(RequestError::NoRoom)
        } else if self.is_memory_full || self.is_voter_memory_full {
            Some(RequestError::NO_MEMORY)
        } else {
            None
        }
    }

    /// Returns `true` if a leader refuses such commands of all members.
    pub(super) const fn stops_all(self) -> bool {
        self.is_quorum_full || self.is_voter_memory_full
    }

    /// Adds the cause to a refusal of the leader. The leader says `NoRoom` for memory, too, because
    /// a [`Rejection`] has no other variant for it.
    pub(super) const fn explain(self, failure: RequestError) -> RequestError {
        match failure {
            RequestError::NoRoom if self.is_voter_memory_full && !self.is_quorum_full => {
                RequestError::NO_MEMORY
            }
            failure => failure,
        }
    }
}

/// Last report of another member.
#[derive(Clone, Copy, Debug)]
struct Report {
    at: Instant,
    is_full: bool,
    is_quorum_full: bool,
    reserve: Option<u64>,
    memory_room: Option<u64>,
    is_voter_memory_full: bool,
}

impl Report {
    /// Returns its room in memory. A member that is down must not stop the writes for good.
    fn memory_room(&self, now: Instant) -> Option<u64> {
        self.memory_room.filter(|_| now.since(self.at) < SILENT_MAX)
    }

    fn has_space(&self, now: Instant) -> bool {
        !self.is_full && now.since(self.at) < SILENT_MAX
    }
}

/// Proposals of this leader that are not written yet.
#[derive(Debug, Default)]
struct Unwritten {
    /// Last log index and weight of the proposals of each earlier iteration of the event loop.
    earlier: VecDeque<(Position, u64)>,
    /// Weight of those of this iteration. The log may not have given them an index yet.
    current: u64,
    /// Sum of both.
    weight: u64,
    /// Log index up to which entries are not in the sum.
    start: Position,
}

/// Proposal that waits for the reserves or for the [throttle](super::write::throttle), or behind one that does.
#[derive(Debug)]
struct Waiting {
    proposal: Proposal,
    needs_reserve: bool,
    until: Instant,
}

/// Facts that tell whether a member uses memory for a snapshot, beside that for its state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loading {
    is_catching_up: bool,
    has_snapshot: bool,
}

/// Reports about disks since the start of this member, and the proposals that depend on them.
#[derive(Debug, Default)]
pub struct Disks {
    pub(super) is_full: bool,
    /// Room of this log in a shared journal.
    pub(super) journal: Reserve,
    reserve: Option<u64>,
    memory_room: Option<u64>,
    /// Time at which the memory of the last start or fetch is free. `None` before the first message.
    released_at: Option<Instant>,
    told: MemberMap<Report>,
    unwritten: Unwritten,
    waiting: VecDeque<Waiting>,
    waiting_bytes: u64,
}

impl Disks {
    /// Returns `false` if no member has told of a lack of space, so that there is no
    /// [refusal](DiskSpace::refusal). Each command asks, and this is quicker than finding the cause.
    #[inline]
    pub(super) fn may_lack_space(&self) -> bool {
        let lacks = |report: &Report| {
            report.is_full
                || report.is_quorum_full
                || report.memory_room == Some(0)
                || report.is_voter_memory_full
        };
        self.lacks_own_space() || self.told.values().any(lacks)
    }

    #[inline]
    pub(super) fn lacks_own_space(&self) -> bool {
        self.is_full || self.memory_room == Some(0)
    }

    /// Takes the last report of `peer` as still true at the time `at`.
    pub(super) fn on_host_heard(&mut self, peer: NodeId, at: Instant) {
        if let Some(report) = self.told.get_mut(&peer) {
            report.at = report.at.max(at);
        }
    }

    pub(super) const fn on_proposed(&mut self, weight: u64) {
        self.unwritten.current += weight;
        self.unwritten.weight += weight;
    }

    /// Returns `true` while proposals wait, or are not written yet.
    pub(super) fn is_busy(&self) -> bool {
        !self.waiting.is_empty() || !self.unwritten.earlier.is_empty()
    }

    /// Assigns the proposals of this iteration to the end of the log.
    pub(super) fn on_flushed(&mut self, last: Position) {
        let weight = core::mem::take(&mut self.unwritten.current);
        if weight > 0 {
            self.unwritten.earlier.push_back((last, weight));
        }
    }

    /// Forgets the proposals of an earlier term, which may never be written.
    pub(super) fn on_leadership(&mut self, last: Position) {
        self.unwritten = Unwritten {
            start: last,
            ..Unwritten::default()
        };
    }

    /// Returns the time at which the first waiting proposal is refused, or its `turn` comes.
    pub(super) fn deadline(&self, turn: Option<Instant>) -> Option<Instant> {
        let until = self.waiting.front()?.until;
        Some(turn.map_or(until, |turn| turn.min(until)))
    }

    /// Records whether the disk is full, and tells the other members. The log goes on until
    /// [`Event::Room`](crate::Event::Room) stops it.
    pub const fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// Records how many bytes of commands that add data still fit once the disk is full, and tells
    /// the other members. A leader has no more of them under way. There is no limit by default.
    pub const fn set_reserve(&mut self, bytes: u64) {
        self.reserve = Some(bytes);
    }

    /// Records how many bytes of data still fit into memory, and tells the other members. There is
    /// no limit by default.
    ///
    /// At 0, commands that add data fail with [`RequestError::NO_MEMORY`]: on all members, unless
    /// this one has fetched or loaded a snapshot in the last 2 s. Committed commands are still applied.
    pub const fn set_memory_room(&mut self, bytes: Option<u64>) {
        self.memory_room = bytes;
    }

    /// Returns the room in memory of this member and of those that it has heard in the last 2 s,
    /// as far as they have a limit.
    fn memory_room(&self, own: NodeId, now: Instant) -> impl Iterator<Item = (NodeId, u64)> {
        let told = self.told.iter();
        let told = told.filter_map(move |(id, report)| Some((*id, report.memory_room(now)?)));
        told.chain(self.memory_room.map(|bytes| (own, bytes)))
    }

    /// Returns the space on the disks and in memory.
    pub(super) fn space<L: ReplicatedLog>(&self, view: &LogView<'_, L>, now: Instant) -> DiskSpace {
        let Self { is_full, told, .. } = self;
        let (is_quorum_full, is_voter_memory_full) = if view.leads() {
            let has_space = |id| self.has_space(view, now, id);
            let is_quorum_full = self.is_any_full(view)
                && (view.configuration().quorum()).is_ok_and(|quorum| !quorum.reached(has_space));
            let is_full_member = |(id, room)| room == 0 && view.configuration().contains(id);
            (
                is_quorum_full,
                self.memory_room(view.id(), now).any(is_full_member),
            )
        } else {
            let leader = view.status().leader.and_then(|id| told.get(&id));
            leader.map_or((false, false), |report| {
                (report.is_quorum_full, report.is_voter_memory_full)
            })
        };
        let is_log_full = view.status().bytes >= view.config.budget.log;
        DiskSpace {
            is_full: *is_full,
            is_quorum_full,
            is_exhausted: !view.has_room() || (*is_full && is_log_full),
            is_memory_full: self.memory_room == Some(0),
            is_voter_memory_full,
        }
    }

    pub(super) fn is_any_full<L: ReplicatedLog>(&self, view: &LogView<'_, L>) -> bool {
        let mut full = self.told.iter().filter(|(_, report)| report.is_full);
        self.is_full || full.any(|(id, _)| view.configuration().contains(*id))
    }

    fn has_space<L: ReplicatedLog>(&self, view: &LogView<'_, L>, now: Instant, id: NodeId) -> bool {
        if id == view.id() {
            return !self.is_full;
        }
        (self.told.get(&id)).is_some_and(|report| report.has_space(now))
    }

    /// Returns `true` if a batch has to fit into the reserve of each voter.
    fn needs_reserve(&self, machine: &impl StateMachine, batch: &Batch) -> bool {
        if self.journal.is_kept() {
            has_commands(batch)
        } else {
            adds_data(machine, batch)
        }
    }

    /// Returns the log index up to which the members that will take deletes have written the log.
    fn written<L: ReplicatedLog>(&self, view: &LogView<'_, L>, now: Instant) -> Position {
        let status = view.status();
        let written = status.committed.min(status.durable);
        // If no quorum has space, written commands would otherwise use up a log's share for good.
        if !self.is_any_full(view)
            || (self.journal.is_kept() && self.space(view, now).is_quorum_full)
        {
            return written;
        }
        // A member with a full disk helps to commit, but the others must do without it soon.
        let peers = view.log.peers();
        let matched = |id| match peers.iter().find(|peer| peer.id == id) {
            _ if !self.has_space(view, now, id) => Position::ZERO,
            _ if id == view.id() => written,
            peer => peer.map_or(Position::ZERO, |peer| peer.matched),
        };
        let quorum = view.configuration().quorum();
        quorum.map_or(written, |quorum| quorum.position(matched).min(written))
    }

    /// Returns `true` if `batch` has to wait, provided that it needs the reserve.
    fn exceeds_reserve<L: ReplicatedLog>(
        &self,
        view: &LogView<'_, L>,
        now: Instant,
        batch: &Batch,
    ) -> bool {
        let Self {
            told, unwritten, ..
        } = self;
        let needed = unwritten.weight + batch.weight();
        let lacks = |reserve: Option<u64>| reserve.is_some_and(|reserve| reserve < needed);
        let other_lacks = |(id, report): (&NodeId, &Report)| {
            lacks(report.reserve) && report.has_space(now) && view.configuration().votes(*id)
        };
        // A batch that is larger than a reserve goes alone, or it would never go.
        let exceeds = unwritten.weight > 0 && (lacks(self.reserve) || told.iter().any(other_lacks));
        let lags = self.is_any_full(view) && self.written(view, now) < unwritten.start;
        (exceeds || lags) && view.leads() && !self.space(view, now).stops_all()
    }

    /// Returns `true` if this leader refuses a batch for lack of space.
    pub(super) fn lacks_space_for<L: ReplicatedLog>(
        &self,
        view: &LogView<'_, L>,
        machine: &impl StateMachine,
        now: Instant,
        batch: &Batch,
    ) -> bool {
        let space = self.space(view, now);
        (space.stops_all() && adds_data(machine, batch))
            || (space.is_quorum_full && self.would_use_last_reserve(view, now, batch))
    }

    /// Returns `true` if this leader, or a member of each quorum, has no room for any command.
    fn would_use_last_reserve<L: ReplicatedLog>(
        &self,
        view: &LogView<'_, L>,
        now: Instant,
        batch: &Batch,
    ) -> bool {
        let needed = self.unwritten.weight + batch.weight();
        let fits = |room: Option<u64>| room.is_none_or(|room| needed <= room);
        let has_room = |id| match self.told.get(&id) {
            Some(told) => now.since(told.at) < SILENT_MAX && (!told.is_full || fits(told.reserve)),
            None => id == view.id(),
        };
        let quorum = view.configuration().quorum();
        let has_quorum = quorum.is_ok_and(|quorum| quorum.reached(has_room));
        self.journal.is_kept()
            && !(has_quorum && fits(self.journal.room_for_new_commands()))
            && has_commands(batch)
    }

    /// Returns `true` if a batch has to wait for room in the own journal.
    fn exceeds_journal<L: ReplicatedLog>(
        &self,
        view: &LogView<'_, L>,
        machine: &impl StateMachine,
        now: Instant,
        batch: &Batch,
    ) -> bool {
        self.journal.is_kept()
            && !self.journal.fits(batch.weight())
            && view.leads()
            && view.has_room()
            && has_commands(batch)
            && !self.lacks_space_for(view, machine, now, batch)
    }

    /// Takes the proposals that are written by now out of the sum.
    fn forget_written<L: ReplicatedLog>(&mut self, view: &LogView<'_, L>, now: Instant) {
        if self.unwritten.earlier.is_empty() {
            return;
        }
        let written = self.written(view, now);
        let unwritten = &mut self.unwritten;
        while let Some(&(last, weight)) = unwritten.earlier.front()
            && last <= written
        {
            unwritten.earlier.pop_front();
            unwritten.start = last;
            unwritten.weight -= weight;
        }
    }

    /// Returns `true` while this member catches up, or has just started from a snapshot.
    const fn needs_extra_memory(&self, loading: Loading) -> bool {
        loading.is_catching_up || (self.released_at.is_none() && loading.has_snapshot)
    }

    /// Adds the space of this member to the facts of a message.
    pub(super) fn describe<L: ReplicatedLog>(
        &self,
        view: &LogView<'_, L>,
        now: Instant,
        loading: Loading,
        info: &mut SenderInfo,
    ) {
        info.disk_full = self.is_full;
        // A member that catches up stops no writes, but its room shows whether the state will fit.
        let is_settled = !self.needs_extra_memory(loading) && self.released_at <= Some(now);
        let is_told = |room: &u64| *room > 0 || is_settled;
        info.memory_room = self.memory_room.filter(is_told);
        if view.leads() {
            let space = self.space(view, now);
            info.quorum_full = space.is_quorum_full;
            info.voter_memory_full = space.is_voter_memory_full;
        }
        // Only a leader needs that of the others.
        info.disk_reserve = self.reserve.filter(|_| !view.leads());
    }

    /// Records the space that `from` reports.
    pub(super) fn on_report(
        &mut self,
        now: Instant,
        loading: Loading,
        from: NodeId,
        info: &SenderInfo,
    ) {
        if self.needs_extra_memory(loading) {
            self.released_at = Some(now + RELEASE_TIME);
        }
        self.released_at.get_or_insert(now);
        // Messages with entries carry no facts, and every other one has the clock.
        if info.sent.is_some() {
            let report = Report {
                at: now,
                is_full: info.disk_full,
                is_quorum_full: info.quorum_full,
                reserve: info.disk_reserve,
                memory_room: info.memory_room,
                is_voter_memory_full: info.voter_memory_full,
            };
            self.told.insert(from, report);
        }
    }
}

/// Returns `true` if a batch has a command that adds data.
fn adds_data(machine: &impl StateMachine, batch: &Batch) -> bool {
    let mut commands = batch.commands().map(|(_, command)| command);
    match batch.kind() {
        BatchKind::Commands => commands.any(|command| machine.adds_data(command)),
        BatchKind::Session => commands
            .filter_map(SessionCall::split)
            .any(|(call, command)| {
                matches!(call, SessionCall::Apply { .. }) && machine.adds_data(command)
            }),
        _ => false,
    }
}

/// Returns the refusal of a proposal that cannot wait, or has waited too long.
const fn overloaded(config: &ReplicaConfig) -> Rejection {
    let retry_after = config.retry_after;
    Rejection::Overloaded { retry_after }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the record in which the driver notes the space of this member.
    pub const fn disks_mut(&mut self) -> &mut Disks {
        &mut self.disks
    }

    /// Returns the space on the disks and in memory.
    pub fn disk_space(&self, now: Instant) -> DiskSpace {
        self.disks.space(&self.view(), now)
    }

    /// Returns the room in memory of each member that has a limit and was heard recently.
    pub fn memory_room(&self, now: Instant) -> impl Iterator<Item = (NodeId, u64)> {
        self.disks.memory_room(self.config.id, now)
    }

    pub(super) const fn loading(&self) -> Loading {
        Loading {
            is_catching_up: self.is_catching_up(),
            has_snapshot: self.snapshot().is_some(),
        }
    }

    /// Proposes or refuses a batch, or lets it wait until earlier ones are written and its turn has come.
    pub(super) fn offer(&mut self, clock: Clock, proposal: Proposal, out: &mut Effects<L, S>) {
        let (now, batch) = (clock.now, &proposal.batch);
        let is_first = self.disks.waiting.is_empty();
        let view = LogView::new(&self.config, &self.log, &self.leading);
        let machine = &self.state.machine;
        let lacks_room = self.disks.exceeds_journal(&view, machine, now, batch);
        if lacks_room {
            self.disks.journal.on_waiting(batch.weight());
        }
        let waits = lacks_room
            || self.throttle.holds_back(now)
            || (self.disks.exceeds_reserve(&view, now, batch)
                && self.disks.needs_reserve(machine, batch));
        if is_first && !waits {
            return self.decide(clock, &proposal, out);
        }
        if !is_first && self.disks.waiting_bytes + batch.bytes() > self.config.budget.commands {
            return self.refuse(now, &proposal, overloaded(&self.config), out);
        }
        self.disks.waiting_bytes += batch.bytes();
        self.disks.waiting.push_back(Waiting {
            needs_reserve: self.disks.needs_reserve(machine, batch),
            // A refusal in time tells the client that nothing was done.
            until: now + self.config.request_timeout / 2,
            proposal,
        });
    }

    /// Lets waiting proposals go on, as far as earlier ones are written.
    pub(super) fn release_waiting(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let now = clock.now;
        let view = LogView::new(&self.config, &self.log, &self.leading);
        self.disks.forget_written(&view, now);
        while let Some(first) = self.disks.waiting.front() {
            let view = LogView::new(&self.config, &self.log, &self.leading);
            let batch = &first.proposal.batch;
            let lacks_room = self
                .disks
                .exceeds_journal(&view, &self.state.machine, now, batch);
            if lacks_room {
                self.disks.journal.on_waiting(batch.weight());
            }
            let waits = lacks_room
                || self.throttle.holds_back(now)
                || (first.needs_reserve && self.disks.exceeds_reserve(&view, now, batch));
            if waits && now < first.until {
                return;
            }
            let Waiting { proposal, .. } = self.disks.waiting.pop_front().expect("it has a front");
            self.disks.waiting_bytes -= proposal.batch.bytes();
            if waits {
                self.refuse(now, &proposal, overloaded(&self.config), out);
            } else {
                self.decide(clock, &proposal, out);
            }
        }
    }
}
