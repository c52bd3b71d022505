//! The one rule on progress, by which a host judges each of its own copies.
//!
//! A copy notes the commit index of its leader, and the time. Once it has applied up to there, it
//! was up to date as of that time, and notes the next one. It is live while that time is recent.
//! If it is behind and nothing changes for a while, it is stalled. So it is if its disk hangs, because
//! a copy can apply entries that it has not stored.

use std::time::Duration;

use quorate_core::{Instant, NodeId, Position, WriteAck};
use quorate_engine::Unsaved;

use super::Keeper;
use super::kept::Kept;
use super::round::Round;
use crate::catalog::CopyId;
use crate::driver::{CopyState, Local, LogState};
use crate::report::{CommitIndex, Lead, Pace, Progress, Stall};
use crate::view::thresholds::{SILENCE, STALL};

/// Reason for a stall that comes from the disk.
const DISK_HANGS: &str = "its disk hangs";

/// Knowledge of a copy about the leader of its log.
#[derive(Clone, Copy, Debug)]
enum Leader {
    /// The log has none, or none that knows yet what is committed.
    Missing,
    /// This host leads, but the copy does not hear it, or is not heard there.
    Unheard(NodeId),
    /// The leader has committed up to this log index.
    Committed(Position),
}

/// Time for which a value has stayed the same.
#[derive(Debug, Default)]
pub(super) struct Unchanged<T>(Option<(T, Instant)>);

impl<T: PartialEq> Unchanged<T> {
    /// Notes the present value. `None` stops the clock.
    pub(super) fn note(&mut self, now: Instant, value: Option<T>) -> Duration {
        if self.0.as_ref().map(|(known, _)| known) != value.as_ref() {
            self.0 = value.map(|value| (value, now));
        }
        self.0
            .as_ref()
            .map_or(Duration::ZERO, |(_, since)| now.since(*since))
    }
}

/// Progress of one copy since it was opened.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    /// Commit index that it applies towards, and the time at which that was noted.
    target: Option<(Position, Instant)>,
    /// Time at which the last target that it has reached was noted.
    up_to_date_at: Option<Instant>,
    is_live: bool,
    /// Last log index at the time when it was first seen to lead.
    inherited: Option<Position>,
    /// Applied log index, while it has commands to apply.
    applying: Unchanged<Position>,
    /// Stored log index and fetched bytes, while it waits for its leader.
    receiving: Unchanged<(Position, u64)>,
    /// Commit index, while it leads and has entries to commit.
    committing: Unchanged<Position>,
    /// Log index of the seal at which it waits.
    sealed: Unchanged<Position>,
}

impl Tracker {
    /// Returns `true` if a copy that has `reached` this log index is live, by the commit index in
    /// `state` alone. That is all that a host without a keeper knows.
    pub(crate) fn keeps_up(&mut self, now: Instant, state: &LogState, reached: Position) -> bool {
        let status = state.status;
        let mut copy = LogState::new(status, state.configuration.clone());
        copy.applied = reached;
        let leader = status.leader.map(|_| Leader::Committed(status.committed));
        self.follow(now, &copy, leader.unwrap_or(Leader::Missing));
        self.is_live
    }

    /// Returns `true` if the copy is up to date, and no clock runs for it.
    pub(super) fn is_at_rest(&self, now: Instant) -> bool {
        let clocks = [&self.applying, &self.committing, &self.sealed];
        self.up_to_date_at == Some(now)
            && self.receiving.0.is_none()
            && clocks.iter().all(|clock| clock.0.is_none())
    }

    /// Notes that a copy which was at rest has been so until this time.
    pub(super) const fn stay_up_to_date(&mut self, until: Instant) {
        self.up_to_date_at = Some(until);
    }

    /// Returns the commit index of a leader, unless that may still be too low: after a start, a
    /// leader learns it by committing the entries that it has.
    fn commit_index(&mut self, state: &LogState) -> Option<Position> {
        let status = state.status;
        let inherited = *self.inherited.get_or_insert(status.last);
        let knows = self.up_to_date_at.is_some() || status.committed >= inherited.min(status.last);
        knows.then_some(state.committed())
    }

    fn follow(&mut self, now: Instant, state: &LogState, leader: Leader) {
        let Leader::Committed(committed) = leader else {
            // The copy keeps its standing. If others have a leader, it is soon stalled.
            return;
        };
        if state.applied >= committed {
            self.up_to_date_at = Some(now);
            self.target = None;
        } else {
            let reached = self.target.take_if(|(target, _)| state.applied >= *target);
            self.up_to_date_at = reached.map(|(_, noted)| noted).or(self.up_to_date_at);
            self.target.get_or_insert((committed, now));
        }
        self.is_live = self.up_to_date_at.is_some_and(|at| now.since(at) <= STALL);
    }

    fn stall(&mut self, now: Instant, state: &LogState, leader: Leader) -> Option<Stall> {
        let status = state.status;
        // Loading shows no progress, and may take any time.
        let is_idle = !state.is_loading();
        let has_commands = state.applied < state.committed();
        let lack = match leader {
            Leader::Unheard(host) => Some(Stall::CutOff(host)),
            Leader::Committed(index) if status.committed < index => Some(Stall::GetsNoData),
            Leader::Committed(_) | Leader::Missing => None,
        };
        // The entries that a replaced primary writes by itself are no progress.
        let is_replaced = state.leads() && matches!(leader, Leader::Unheard(_));
        let lack = lack.filter(|_| is_replaced || (is_idle && !has_commands));
        let stored = if is_replaced {
            Position::ZERO
        } else {
            status.durable.max(status.committed)
        };
        let received = (stored, state.fetch.map_or(0, |fetch| fetch.stored));
        let unapplied_for = self
            .applying
            .note(now, (is_idle && has_commands).then_some(state.applied));
        let starved_for = self.receiving.note(now, lack.is_some().then_some(received));
        if state.hangs() || unapplied_for >= STALL {
            Some(Stall::Hangs)
        } else if let Some(why) = failure_of(state) {
            Some(Stall::Failure(why.to_owned()))
        } else if lack.is_some() && state.copy.lacks_room_to_fetch {
            Some(Stall::NoRoomToFetch)
        } else {
            lack.filter(|_| starved_for >= STALL)
        }
    }
}

/// Returns the reason for which a state cannot be used or saved.
fn failure_of(state: &LogState) -> Option<&'static str> {
    let copy = &state.copy;
    if copy.differs_since.is_some() {
        Some("its state differs from that of the other copies")
    } else if copy.other_results_at.is_some() {
        Some("its program gives old commands other results than they had")
    } else if copy.is_held_by_dispute {
        Some("the copies differ, and no majority agrees on one")
    } else if copy.is_unconfirmed {
        Some("it has run old commands with another build, and no copy has confirmed the result")
    } else if copy.is_unstorable || copy.unsaved == Some(Unsaved::Undecodable) {
        Some("it cannot save its state, because the type does not decode what it has encoded")
    } else {
        copy.unsaved.map(
            |_| "it cannot save its state, because the disk is full or too many files are open",
        )
    }
}

impl Keeper {
    /// Judges the progress of the copies of a round, for the next report.
    pub(super) fn judge_copies(&mut self, round: &Round, local: &Local) {
        let mut copies = std::mem::take(&mut self.copies);
        for id in &round.copies {
            let (Some(kept), copy) = (copies.get_mut(id), local.copies.get(id)) else {
                continue;
            };
            self.judge_copy(*id, copy, kept);
            kept.noted.follow(self.now(), copy, &kept.progress);
            if self.waits_for_disk(*id) {
                kept.noted.blame_disk();
            }
        }
        self.copies = copies;
    }

    fn judge_copy(&self, id: CopyId, copy: Option<&CopyState>, kept: &mut Kept) {
        let open = copy.filter(|copy| copy.is_open);
        let Some((copy, state)) = open.and_then(|copy| Some((copy, copy.log.as_ref()?))) else {
            kept.tracker = Tracker::default();
            kept.progress = Progress::default();
            if copy.is_some_and(|copy| copy.opening_stuck_for >= STALL) {
                kept.progress.pace = Pace::Stalled(Stall::Hangs);
            } else if self.waits_for_disk(id) {
                kept.progress.pace = Pace::Stalled(Stall::Failure(DISK_HANGS.to_owned()));
            }
            return;
        };
        kept.progress = self.judge(id, copy, state, &mut kept.tracker);
        // A founder takes part in commits even if its host never learns that the log was born.
        let is_founder = state.history.is_some()
            && self
                .catalog
                .log_of(id)
                .is_some_and(|log| log.history.is_none());
        let is_admitted =
            kept.is_whole || is_founder || (kept.is_of_history && copy.problem().is_some());
        kept.progress.stores &= is_admitted;
        kept.progress.lead.take_if(|_| !is_admitted);
        kept.progress.serves &= kept.serves || (id == CopyId::CATALOG && kept.is_whole);
    }

    fn judge(
        &self,
        id: CopyId,
        copy: &CopyState,
        state: &LogState,
        tracker: &mut Tracker,
    ) -> Progress {
        let now = self.now();
        let policy = self.catalog.log_of(id).map(|log| log.policy);
        let policy = policy.unwrap_or_default();
        // At the level `none`, a log goes on without its disks until too many records wait.
        let lacks_disk = self.waits_for_disk(id)
            && (policy.write_ack != WriteAck::None || state.copy.is_journal_behind);
        let mut lead = self.describe_lead(state, tracker);
        if let Some(lead) = &mut lead {
            // An elected leader can commit with the disks of its followers.
            lead.is_blocked |= lacks_disk && !policy.protocol.is_consensus();
        }
        let leader = match &lead {
            Some(lead) => self.latest_leader(id, lead),
            None => self.leader_of(id, state),
        };
        if state.is_returning {
            // A repair has taken what it had applied.
            tracker.up_to_date_at = None;
            tracker.is_live = false;
        }
        tracker.follow(now, state, leader);
        tracker.is_live &= !state.copy.sealing.generation.is_retired;
        let sealed_for = tracker
            .sealed
            .note(now, state.copy.sealing.seal.map(|seal| seal.at));
        let stall = tracker.stall(now, state, leader);
        let works = copy.failure.is_none()
            && !state.refuses_commands()
            && stall != Some(Stall::Hangs)
            && !lacks_disk;
        let stall = match stall {
            Some(Stall::Hangs) => stall,
            _ if self.waits_for_disk(id) => Some(Stall::Failure(DISK_HANGS.to_owned())),
            stall => stall,
        };
        Progress {
            pace: match stall {
                Some(stall) => Pace::Stalled(stall),
                None if tracker.is_live => Pace::Live,
                None => Pace::CatchingUp,
            },
            stores: !state.is_returning && !state.hangs() && state.fetch.is_none() && !lacks_disk,
            serves: works && !state.awaits_catalog,
            applies: works && (tracker.up_to_date_at.is_some() || state.is_exhausted),
            lead,
            voters: self.voters_to_report(id, state),
            sealing: self.describe_sealing(id, state, sealed_for),
        }
    }

    /// Returns what a copy tells the others about its lead, if it has one.
    fn describe_lead(&self, state: &LogState, tracker: &mut Tracker) -> Option<Lead> {
        let status = state.status;
        let waits = state.leads() && status.committed < status.last;
        let waited = tracker
            .committing
            .note(self.now(), waits.then_some(status.committed));
        state.leads().then(|| Lead {
            epoch: status.epoch,
            committed: tracker.commit_index(state).map(CommitIndex),
            is_blocked: waited >= STALL,
            version: state.version,
            slows_writes_for: state.copy.slows_writes_for,
            // The troubles of the copies tell of a dispute that holds them.
            undecided_since: (state.copy.undecided_since)
                .filter(|_| !state.copy.is_held_by_dispute),
            mode: state.mode,
        })
    }

    /// Returns the voters that a copy knows, unless they are the hosts in the catalog.
    fn voters_to_report(&self, id: CopyId, state: &LogState) -> Vec<Vec<NodeId>> {
        let status = state.status;
        let members = &state.configuration;
        let is_in_place = self.catalog.log_of(id).is_some_and(|log| {
            log.change.is_none() && log.leaving.is_empty() && status.configured <= log.settled
        });
        let mut voters = Vec::new();
        if !is_in_place {
            voters.push(members.voters());
            voters.extend(members.is_joint().then(|| members.outgoing().to_vec()));
        }
        voters
    }

    /// Returns the leader by which a copy with this `lead` is judged: itself, or its successor. A
    /// primary that is cut off from its backups never steps back.
    fn latest_leader(&self, id: CopyId, lead: &Lead) -> Leader {
        let others = self.heard.reports().filter(|report| report.id != self.id());
        let leaders =
            others.filter_map(|report| Some((report.copies.get(&id)?.lead()?.epoch, report.id)));
        match (leaders.max(), lead.committed) {
            (Some((epoch, host)), _) if epoch > lead.epoch => Leader::Unheard(host),
            (_, Some(index)) => Leader::Committed(index.0),
            (_, None) => Leader::Missing,
        }
    }

    /// Returns what a copy that does not lead knows about its leader.
    fn leader_of(&self, id: CopyId, state: &LogState) -> Leader {
        let known = state.committed();
        let leading = state
            .status
            .leader
            .map(|host| (host, self.heard.copy(host, id)));
        match leading {
            // The entries of a leader may arrive although its reports do not.
            Some((host, None)) if self.heard.silent_for(host) >= SILENCE => {
                return Leader::Committed(known);
            }
            // If the leader hears nobody, the fault is that of its host.
            Some((host, Some(report)))
                if report.leads
                    && self.heard.is_cut(self.id(), host)
                    && !self.heard.is_deaf(host) =>
            {
                return Leader::Unheard(host);
            }
            Some((_, Some(report))) => {
                if let Some(lead) = report.lead() {
                    let committed = lead.committed.map(|index| index.0.max(known));
                    return committed.map_or(Leader::Missing, Leader::Committed);
                }
            }
            Some((_, None)) | None => {}
        }
        let others = self.heard.reports().filter(|report| report.id != self.id());
        let mut leaders =
            others.filter(|report| report.copies.get(&id).is_some_and(|copy| copy.leads));
        let leader = leaders.next().filter(|_| self.expects_entries(id));
        leader.map_or(Leader::Missing, |report| Leader::Unheard(report.id))
    }

    /// Returns `false` for a copy that leaves its log, or whose move waits for its turn.
    fn expects_entries(&self, id: CopyId) -> bool {
        id == CopyId::CATALOG
            || self.catalog.log_of(id).is_some_and(|log| {
                let is_due = log.change.is_some_and(|number| self.due.contains(&number));
                let reads = log.change.is_none() && log.readers.contains(&self.id());
                is_due || reads || log.hosts.contains(&self.id())
            })
    }
}
