//! Clocks, journal and connections of a log, and the counters of its status.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::{
    Instant, LastSegment, Mark, NodeId, Participation, Position, Report, SnapshotMeta,
};
use quorate_engine::{Accepting, Counters, End, Io, Outgoing, Pressure, Standing, Update};
use quorate_journal::{JournalError, JournalRecord};
use quorate_replica::{
    Clock, Health, HostContact, SharedSegment, TransferProgress, TransferReason,
};
use quorate_transport::{Frame, Lane};

use crate::error::StopReason;
use crate::log::admission::CloseOnDrop;
use crate::log::halted::HaltedAt;
use crate::log::members::Members;
use crate::log::orders::{OrderError, Orders};
use crate::log::parts::{Addressing, Connections, Frames, LastReserve, RunIdentity, Writer};
use crate::log::stages::Stages;
use crate::log::status::NodeStatus;
use crate::runtime::clock::Clocks;
use crate::runtime::headroom::FreeSpace;
use crate::runtime::heartbeats::{Heartbeats, WORD};
use crate::runtime::lock;
use crate::runtime::memory::{Part, Share};
use crate::runtime::tasks::leave_worker;

/// Side of an engine that depends on none of its types. Only inline syncs block here.
pub(crate) struct LogIo {
    pub(crate) identity: RunIdentity,
    pub(crate) clocks: Clocks,
    /// `None` if the member writes nothing to disk.
    pub(crate) writer: Option<Box<dyn Writer>>,
    pub(crate) reserve: LastReserve,
    /// `None` unless the log leaves the last reserve to others.
    pub(crate) free_space: Option<FreeSpace>,
    /// `true` if the state machine has files of its own.
    pub(crate) is_on_disk: bool,
    pub(crate) connections: Arc<dyn Connections>,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) members: Members,
    /// Checks the disk ids of other members. Dropping it releases the directory.
    pub(crate) verifier: CloseOnDrop,
    /// `None` if the log has its own budget.
    pub(crate) memory: Option<Arc<Share>>,
    /// Command that the state machine could not apply.
    pub(crate) halted: HaltedAt,
    pub(crate) record_doubt: Box<dyn Fn() -> std::io::Result<()> + Send + Sync>,
    pub(crate) stages: Stages,
    /// Operators' requests without an outcome.
    pub(crate) orders: Orders,
    pub(crate) frames: Frames,
    pub(crate) counters: Counters,
    pub(crate) notes: Notes,
}

/// Measurements of a run, and what it has logged.
#[derive(Default)]
pub(crate) struct Notes {
    health: Health,
    /// Time at which the health was measured.
    measured: Option<Instant>,
    /// Participation that was logged last.
    pub(crate) participation: Participation,
    has_warned_of_short_timeout: bool,
    has_forgotten_former_records: bool,
}

impl Io for LogIo {
    fn clock(&self) -> Clock {
        self.clocks.read()
    }

    fn now(&self) -> Instant {
        self.clocks.now()
    }

    fn append(&mut self, records: &mut Vec<JournalRecord>) {
        self.writer().append(records);
    }

    fn sync_inline(&mut self, records: &mut Vec<JournalRecord>, limit: Duration) -> Option<Mark> {
        self.writer().sync_inline(records, limit)
    }

    fn reclaim(&mut self, below: Mark) {
        self.writer().reclaim(below);
    }

    fn queued_bytes(&self) -> u64 {
        (self.writer.as_ref()).map_or(0, |writer| writer.thread().queued_bytes())
    }

    fn spare_bytes(&self) -> Option<u64> {
        (self.writer.as_ref()).map_or(Some(u64::MAX), |writer| writer.thread().spare_bytes())
    }

    fn has_reserve(&self) -> bool {
        self.writer
            .as_ref()
            .is_none_or(|writer| match self.reserve {
                LastReserve::Owns => writer.thread().last_segment().has_room_for_catalog(),
                _ => writer.thread().has_reserve(),
            })
    }

    fn shared_segment(&mut self, now: Instant) -> Option<LastSegment> {
        let writer = self.writer.as_ref()?;
        Some(LastSegment {
            disk_free: self.free_space.as_mut()?.measure(now),
            ..writer.thread().last_segment()
        })
    }

    fn lacks_headroom(&self) -> bool {
        self.is_on_disk
            && self
                .free_space
                .as_ref()
                .is_some_and(FreeSpace::lacks_headroom)
    }

    fn send(&mut self, mut message: Outgoing<'_>) {
        let lane = if message.is_bulk {
            Lane::Bulk
        } else {
            Lane::Control
        };
        let (to, addressing) = (message.to, self.connections.addressing(message.to));
        if matches!(addressing, Addressing::Refused) {
            self.counters.messages_lost += 1;
            return;
        }
        // The peer may come back with another program, or without its data, before the frame is
        // sent. So only this connection may take it.
        let connection = self.connections.transport().connection(to, lane);
        message.info.met_former = self.verifier.0.met_former(to);
        let mut encoded = message.encode();
        if let Addressing::Wrapped(header, name) = addressing {
            encoded.head = header.wrap(name, &encoded.head);
        }
        let frame = Frame::of(lane, encoded);
        let is_word = !message.is_bulk && self.connections.host().is_some();
        if let Some(kind) = message.heartbeat_kind.or(is_word.then_some(WORD)) {
            let sent = (connection, &frame);
            self.heartbeats.on_sent((to, kind), message.now, sent);
        }
        #[cfg(feature = "simulation")]
        crate::runtime::simulated::Record::count(|record| &record.messages);
        self.frames.push((to, connection, frame));
    }

    fn flush(&mut self, now: Instant) {
        if !self.frames.is_empty() {
            self.counters.messages_lost += self.connections.send(&mut self.frames) as u64;
        }
        self.members.follow(now);
    }

    fn is_alone(&self) -> bool {
        self.connections.is_alone()
    }

    fn vouch(&mut self, now: Instant, peer: NodeId, interval: Duration) {
        if let Some(host) = self.connections.host() {
            lock(host).vouch(now, peer, interval);
        }
    }

    fn contact(&mut self, now: Instant, peer: NodeId) -> Option<HostContact> {
        lock(self.connections.host()?).contact(now, peer)
    }

    fn pressure(&mut self, held_bytes: u64) -> Pressure {
        self.memory
            .as_ref()
            .map_or_else(Pressure::default, |share| {
                share.set(Part::Replica, held_bytes);
                share.pressure()
            })
    }

    fn apply(&mut self, now: Instant, is_slow: bool, apply: &mut dyn FnMut()) {
        self.heartbeats.begin(now);
        if is_slow {
            leave_worker(apply);
        } else {
            apply();
        }
        #[cfg(feature = "simulation")]
        crate::runtime::simulated::pass_standstill();
        self.heartbeats.end();
    }

    fn record_doubt(&mut self) -> std::io::Result<()> {
        (self.record_doubt)()
    }

    fn on_update(&mut self, update: Update) {
        match update {
            Update::Configured(configuration) => self.members.on_configured(configuration),
            Update::Link(event) => {
                self.counters.link_changes += 1;
                tracing::info!(link = %event, "link changed");
            }
            Update::Promotion(learner, answer) => {
                tracing::info!(%learner, ?answer, "automatic promotion of a learner");
            }
            Update::Transfer { to, why, progress } => {
                // The preferred leader gets its lead back after each orderly restart.
                if why == TransferReason::Priority {
                    tracing::info!(%to, reason = %why, answer = ?progress, "automatic leadership transfer");
                } else {
                    tracing::warn!(%to, reason = %why, answer = ?progress, "automatic leadership transfer");
                }
                if let TransferProgress::Done(_) = progress {
                    self.counters.transfers += 1;
                    self.counters.last_transfer = Some((to, why));
                }
            }
            Update::Report(report) => self.on_report(report),
            Update::SnapshotFailed { is_undecodable } => {
                self.orders.on_snapshot_failed(if is_undecodable {
                    OrderError::UNDECODABLE
                } else {
                    OrderError::SnapshotFailed
                });
            }
            Update::FailedCommand(command) => self.halted.set(command),
            _ => {}
        }
    }
}

impl LogIo {
    fn writer(&self) -> &dyn Writer {
        let writer = self.writer.as_deref();
        writer.expect("an engine without a journal passes no records on")
    }

    /// Notes that the event loop empties these queues.
    pub(crate) fn on_taking(&self, accepting: Accepting) {
        let Some(share) = &self.memory else { return };
        if accepting.requests {
            share.set(Part::Requests, 0);
        }
        if accepting.entries {
            share.set(Part::Entries, 0);
        }
    }

    /// Returns the reason for the end of the journal thread.
    pub(crate) fn journal_failure(&self) -> StopReason {
        let error = self.writer.as_ref().and_then(|writer| writer.failure());
        error.map_or(StopReason::Aborted, StopReason::Journal)
    }

    /// Records why the engine has ended.
    pub(crate) fn on_end(&self, end: &End) -> StopReason {
        match *end {
            End::Stopped => StopReason::Asked,
            End::Halted(ref halted) => {
                // `StopReason` cannot get another variant without breaking programs, so
                // `Node::halted` returns this reason.
                self.halted.set(Some(halted.clone()));
                StopReason::Aborted
            }
            End::Disproved(by) => {
                tracing::error!(
                    leader = %by,
                    "this directory holds less than this member had confirmed to the leader: \
                     it is an older copy, or the disk loses synced data"
                );
                self.verifier.0.on_disproved(by);
                StopReason::Wiped { by }
            }
            End::DoubtUnrecorded(ref why) => StopReason::Journal(JournalError::Config(format!(
                "cannot record that another build has run its commands: {why}"
            ))),
            _ => StopReason::Aborted,
        }
    }

    fn on_report(&mut self, report: Report) {
        log_report(&report);
        if let Report::Lost { .. } = report {
            let counts = self.counters.entries_lost.zip(report.lost());
            self.counters.entries_lost = counts.map(|(former, lost)| former + lost);
        }
        self.orders.on_report(report);
    }

    /// Logs changes of this member's participation. `last` returns its last log index.
    pub(crate) fn follow_participation(
        &mut self,
        participation: Participation,
        last: impl FnOnce() -> Position,
    ) {
        if std::mem::replace(&mut self.notes.participation, participation) == participation {
            return;
        }
        let standing = self.verifier.0.status.borrow().standing;
        match participation {
            // The admission says what such a member waits for, and whether an empty one is new.
            Participation::Excluded
                if standing != Standing::Admitted || last() == Position::ZERO => {}
            Participation::Excluded => tracing::warn!(
                "this member may have lost entries that it had confirmed: \
                 it does not vote or count until it has caught up"
            ),
            Participation::Unproven => tracing::info!(
                "this primary has missed the founding: it waits for a majority without itself"
            ),
            Participation::LastResort => tracing::error!(
                "too many members lost data at once to leave a quorum: \
                 they continue with what they have, and acknowledged writes may be lost"
            ),
            Participation::Full => {
                tracing::info!("this member has caught up: it votes and counts again");
            }
        }
    }

    /// Measures the health for the status, unless that was just done: a busy log has thousands of
    /// iterations a second, and so have the logs of a busy host together.
    pub(crate) fn follow_health(&mut self, now: Instant, measure: impl FnOnce() -> Health) {
        let pause = Duration::from_millis(if self.is_alone() { 10 } else { 500 });
        let is_due = |last| now.since(last) >= pause;
        if self.notes.measured.is_none_or(is_due) {
            (self.notes.measured, self.notes.health) = (Some(now), measure());
        }
    }

    /// Warns once if the election timeout is too short for the round trip to the other members.
    /// A host that `is_late` has measured its own queues, and not the links.
    pub(crate) fn warn_of_short_timeout(&mut self, trip: Duration, is_late: bool) {
        if !std::mem::replace(&mut self.notes.has_warned_of_short_timeout, true) && !is_late {
            warn_of_round_trip(trip);
        }
    }

    /// Follows an iteration, given the newest snapshot after it.
    pub(crate) fn after_turn(&mut self, snapshot: Option<SnapshotMeta>) {
        if !self.notes.has_forgotten_former_records
            && !self.verifier.0.is_repaired.load(Ordering::Relaxed)
        {
            self.notes.has_forgotten_former_records = true;
            self.writer
                .as_ref()
                .inspect(|writer| writer.forget_former());
        }
        self.orders.on_snapshot(snapshot);
    }

    /// Brings the part of the record up to date that the engine does not know.
    #[inline]
    pub(crate) fn describe(&self, published: &mut NodeStatus) {
        let configuration = self.members.configuration();
        if !Arc::ptr_eq(&published.configuration, configuration) {
            published.configuration = Arc::clone(configuration);
        }
        let copy = &mut published.copy;
        copy.id = self.identity.id;
        copy.incarnation = self.identity.incarnation;
        copy.life = self.identity.life;
        copy.measured = self.notes.health;
        copy.counters = self.counters;
    }
}

fn warn_of_round_trip(trip: Duration) {
    tracing::warn!(
        round_trip_ms = trip.as_millis(),
        "the election timeout is too short for these links, so leaders step down before the first answer arrives: \
         set `election_timeout` to at least twice the round trip on all members"
    );
}

/// Logs a report of the log.
fn log_report(report: &Report) {
    match report {
        Report::Promoted { epoch, missing, .. } => {
            tracing::warn!(%epoch, entries_missing = missing, "this member was promoted to leader");
        }
        Report::Reconfigured { at, .. } => tracing::info!(position = %at, "members changed"),
        Report::Transferred { to, epoch, .. } => {
            tracing::info!(%to, %epoch, "leadership transferred");
        }
        // Whoever has given it gets the reason, and keepers repeat theirs until they succeed.
        Report::Declined { why, .. } => tracing::debug!(reason = %why, "order declined"),
        Report::Undecided { .. } => tracing::warn!(
            "the leader did not report the outcome of an order: check the configuration, then repeat the order"
        ),
        Report::Lost { epoch, first, last } => tracing::error!(
            %epoch,
            first = first.map(Position::get),
            %last,
            "applied entries lost: the new leader does not have them"
        ),
        Report::Cut { epoch, first, last } => tracing::warn!(
            %epoch,
            %first,
            %last,
            "entries discarded that the new leader does not have"
        ),
    }
}
