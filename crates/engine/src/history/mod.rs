//! Admission of members to a history: who founds it, who holds an id, and who may talk to whom.
//!
//! | file | rule |
//! |---|---|
//! | `founding.rs` | empty founders agree on the id of a new history, and directories without an id on their first |
//! | `id.rs` | sessions of one history mean nothing in another |
//! | `joining.rs` | an empty or repaired directory takes its id, or waits |
//! | `linking.rs` | two members exchange messages if neither knows that the other is outdated |
//! | `number.rs` | the named logs of a host belong to the cluster whose number its first log has learned |
//! | `sessions.rs` | sessions get random ids once all members have been heard |
//!
//! A member stores each change before it shows it. It also shows the change to every peer before its
//! next message. So whoever has received an entry from a member knows all admissions that it knew,
//! and the quorum that readmits a disk has retired the former one.

mod ballots;
mod credentials;
mod files;
mod founding;
mod id;
mod joining;
mod linking;
mod number;
mod record;
mod sessions;
mod stored;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{ClusterId, Founders, Instant, Life, NodeId, Position, Retention, Rng};
use quorate_journal::{Disk, FoundersFile, JournalError};
use tracing::Level;

use self::credentials::Founds;
pub use self::credentials::{Credentials, View};
pub(crate) use self::files::Files;
use self::files::unless_full;
pub use self::founding::FoundingError;
pub use self::id::HistoryId;
pub use self::number::open_beside_first_log;
pub(crate) use self::record::Record;
use self::record::Retirement;
pub use self::record::Standing;
pub use self::stored::StoredHistory;
use crate::Settings;

/// Time within which all running members are heard: they dial at least once a second.
const LISTENING: Duration = Duration::from_secs(5);
/// Time for which the credentials of a peer show that it runs.
const FRESH: Duration = Duration::from_secs(3);
/// Time for which a new directory waits without a warning, because the others are still starting.
const STARTING: Duration = Duration::from_secs(60);
/// Largest number of peers whose credentials are kept. The oldest make room.
const HEARD_MAX: usize = 256;

/// Facts about a start that do not change.
pub(crate) struct Start {
    pub(crate) settings: Settings,
    pub(crate) life: Life,
    pub(crate) at: Instant,
    pub(crate) founders: Option<Founders>,
    /// `true` if the journal held more than a new or a restored directory does.
    pub(crate) is_used: bool,
    /// `true` if an empty directory may be a lost disk, so that it founds only with all founders.
    pub(crate) is_wary: bool,
    pub(crate) elects: bool,
    /// Size of the log's largest quorum, unless its quorums are majorities.
    pub(crate) largest_quorum: Option<usize>,
}

/// Decisions of one member about its history and its peers. Its methods block on the disk.
pub struct Admission<D: Disk> {
    start: Start,
    /// The own credentials. Between calls, their record is durable.
    own: Credentials,
    /// `None` if the member writes nothing to disk.
    files: Option<Files<D>>,
    /// Latest credentials of each peer, and their time of arrival.
    heard: BTreeMap<NodeId, (Instant, Credentials)>,
    /// Last time at which each of them has dialled this member.
    dialled: BTreeMap<NodeId, Instant>,
    founding: founding::Progress,
    ending: Option<Ending>,
    /// Number of the cluster whose members it has asked for its id.
    met_cluster: Option<ClusterId>,
    /// Reason for which the member waits, and the level at which that is logged.
    waiting: Option<(String, Option<Level>)>,
    /// Last problem that was logged for each peer.
    reported: BTreeMap<NodeId, String>,
    has_founded: bool,
    rng: Rng,
}

/// Work for the driver after a call of [`Admission`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// `true` if the peer that was met may exchange messages with this member.
    pub accepted: bool,
    /// `true` if every peer must get the new [credentials](Admission::credentials) before the next
    /// message.
    pub changed: bool,
    /// Peers that must not get another message over their present connections.
    pub disconnect: Vec<NodeId>,
    /// `true` if the driver has to call [`Replica::found`](quorate_replica::Replica::found).
    pub has_founded: bool,
}

/// Reason for which a member has to end.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// Member `by` knows that the directory is outdated. It needs a [repair](crate::repair).
    Retired {
        /// The accuser.
        by: NodeId,
    },
    /// The member has learned its founders or a higher start number from member `by`, and has to
    /// start again to use them. It needs no repair.
    Restart {
        /// The source.
        by: NodeId,
    },
    /// The settings contradict the running cluster. Holds the message for the operator.
    Misconfigured(String),
}

/// Place of a member in the history of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryStatus {
    /// Id of the history. `None` until the member has founded or joined one, and until all
    /// members of a log without such an id have agreed on one.
    pub id: Option<HistoryId>,
    /// Number of the cluster.
    pub cluster: ClusterId,
    /// Number of the cluster that an empty member has met, and waits to join.
    pub met_cluster: Option<ClusterId>,
    /// Relation of the directory to the cluster.
    pub standing: Standing,
    /// Explanation of what an empty or repaired member waits for.
    pub waits_for: Option<String>,
    /// Reason for which the member has to end.
    pub ending: Option<Ending>,
    /// `true` once this member gives new sessions random ids. Until then, a log that loses
    /// acknowledged entries can give two clients the same session.
    pub draws_sessions: bool,
}

impl HistoryStatus {
    /// Returns the place of an empty member that waits for this reason.
    #[doc(hidden)]
    pub fn waiting(reason: String) -> Self {
        Self {
            id: None,
            cluster: ClusterId::default(),
            met_cluster: None,
            standing: Standing::Empty,
            waits_for: Some(reason),
            ending: None,
            draws_sessions: false,
        }
    }
}

impl<D: Disk> Admission<D> {
    pub(crate) fn new(start: Start, record: Record, files: Option<Files<D>>, rng: Rng) -> Self {
        let settings = &start.settings;
        let founds = match &files {
            Some(files) if files.run.is_repaired() => Founds::Never,
            // A restored directory is no lost disk.
            Some(_) if start.is_wary && record.restored.is_none() => Founds::WithAll,
            _ => Founds::WithMajority,
        };
        let founders = files.as_ref().map(|files| &files.founders);
        let own = Credentials {
            life: start.life,
            serial: Credentials::FIRST_SERIAL,
            view: View::default(),
            founders: start.founders.clone(),
            founds,
            offers_cluster: settings.learns_cluster,
            is_settled: start.is_used || founders.is_some_and(FoundersFile::is_settled),
            answering: None,
            record,
        };
        Self {
            ending: own.record.retired.map(|one| Ending::Retired { by: one.by }),
            founding: founding::Progress::new(start.at),
            start,
            own,
            files,
            heard: BTreeMap::new(),
            dialled: BTreeMap::new(),
            met_cluster: None,
            waiting: None,
            reported: BTreeMap::new(),
            has_founded: false,
            rng,
        }
    }

    /// Returns how much of its confirmed data the member has at this start.
    pub(crate) fn retention(&self) -> Retention {
        let Some(Files { run, .. }) = &self.files else {
            return Retention::NothingUnlessFounder;
        };
        let is_held = match self.own.record.standing {
            Standing::Empty => self.start.settings.holds_empty_member(),
            Standing::Admitted => false,
            Standing::Retired | Standing::Waiting => true,
        };
        if is_held || run.is_repaired() {
            Retention::Repaired
        } else if run.is_returning() {
            Retention::Partial
        } else {
            Retention::Complete
        }
    }

    /// Records the start. A sole founder may found at once.
    pub(crate) fn begin(&mut self, view: View) -> Result<Outcome, JournalError> {
        self.own.view = view;
        let before = self.own.record.clone();
        self.own.record.add_start(self.start.life);
        self.advance(self.start.at)?;
        // On a full disk the start stays unknown to the peers, so they do not miss it later.
        let outcome = self.commit(before)?;
        if self.own.record.starts.is_empty() && self.own.record.standing == Standing::Empty {
            return Err(JournalError::NoRoom { bytes: 8192 });
        }
        Ok(outcome)
    }

    /// Returns the credentials for a peer. `answering` is the start number of the process that is
    /// connected to this member under the id of that peer.
    pub fn credentials(&self, answering: Option<Life>) -> Credentials {
        let draws_sessions = u64::from(self.own.record.draws_sessions);
        Credentials {
            serial: self.own.serial + draws_sessions * Credentials::DRAWING_SERIAL,
            offers_cluster: self.own.offers_cluster || self.own.record.restored.is_some(),
            is_settled: self.own.is_settled || !self.own.record.peers.is_empty(),
            answering,
            ..self.own.clone()
        }
    }

    /// Handles the credentials of a peer. `answering` is as in [`Self::credentials`].
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed. The member has to end.
    pub fn meet(
        &mut self,
        now: Instant,
        theirs: Credentials,
        answering: Option<Life>,
    ) -> Result<Outcome, JournalError> {
        let id = theirs.id();
        if id == self.own.id() || self.ending.is_some() {
            return Ok(Outcome::default());
        }
        // The handshake lets such a peer pass, but it would skip the commands of drawn sessions.
        if !theirs.knows_drawn_sessions() {
            let text = "it runs a release before 0.1.5: update it to 0.1.5 first, or stop all \
                        hosts and update them together";
            self.report(id, text.to_owned());
            return Ok(Outcome::default());
        }
        let theirs = self.hear(now, theirs);
        let before = self.own.record.clone();
        self.advance(now)?;
        let accepted = self.link(&theirs, answering);
        self.advance(now)?;
        let wanted = self.own.record.clone();
        let mut outcome = self.commit(before)?;
        outcome.accepted = accepted && self.ending.is_none() && self.has_recorded(&wanted, id);
        Ok(outcome)
    }

    /// Returns `true` if all is durable that accepting `peer` needs of the `wanted` record.
    /// Otherwise logs why that peer is refused.
    fn has_recorded(&mut self, wanted: &Record, peer: NodeId) -> bool {
        let is_recorded = self.own.record.covers(wanted, peer);
        if is_recorded {
            self.reported.remove(&peer);
        } else {
            let text = "its disk id or its start cannot be recorded: free some space on this member's disk";
            self.report(peer, text.to_owned());
        }
        is_recorded
    }

    /// Notes that peer `id` has dialled this member. Call it before [`Self::meet`].
    pub fn on_dialled(&mut self, now: Instant, id: NodeId) {
        self.dialled.retain(|_, at| now.since(*at) < FRESH);
        if self.dialled.len() < HEARD_MAX {
            self.dialled.insert(id, now);
        }
    }

    /// Sets the view of the replica. Call [`Self::tick`] afterwards.
    pub fn set_view(&mut self, view: View) {
        self.own.view = view;
    }

    /// Handles the passing of time and a new view. Call it every 100 ms until [`Self::is_idle`].
    ///
    /// # Errors
    /// As [`Self::meet`].
    pub fn tick(&mut self, now: Instant) -> Result<Outcome, JournalError> {
        let before = self.own.record.clone();
        self.advance(now)?;
        let outcome = self.commit(before)?;
        let is_held = matches!(
            self.own.record.standing,
            Standing::Retired | Standing::Waiting
        );
        if let Some(files) = &mut self.files
            && !self.own.view.is_excluded
            && !is_held
            && self.ending.is_none()
        {
            unless_full(files.run.readmit())?;
        }
        if let Some(files) = &mut self.files
            && self.own.view.configured > Position::ZERO
        {
            unless_full(files.on_changed_members())?;
        }
        if !self.own.is_settled && now.since(self.start.at) >= LISTENING && self.ending.is_none() {
            self.own.is_settled = true;
            if let Some(files) = &mut self.files {
                files.founders.settle()?;
            }
        }
        self.log_wait(now.since(self.start.at));
        Ok(outcome)
    }

    fn log_wait(&mut self, waited: Duration) {
        let is_usual = self.own.record.is_blank() && waited < STARTING;
        let level = if is_usual { Level::INFO } else { Level::WARN };
        // Most waits end within a moment, and need no line in the log.
        if let Some((text, logged)) = &mut self.waiting
            && waited >= Duration::from_secs(1)
            && logged.replace(level) != Some(level)
        {
            if is_usual {
                tracing::info!("this member has no vote: {text}");
            } else {
                tracing::warn!("this member has no vote: {text}");
            }
        }
    }

    /// Returns `true` if only a peer or a new view can change anything.
    pub fn is_idle(&self) -> bool {
        let record = &self.own.record;
        let is_member = record.standing == Standing::Admitted && record.history.is_some();
        is_member && self.own.is_settled && self.ending.is_none()
    }

    /// Returns `true` until it is durable that the member has got back what a repair has set aside.
    pub fn is_repaired(&self) -> bool {
        self.files.as_ref().is_some_and(|all| all.run.is_repaired())
    }

    /// Records that the leader `by` knows of entries that this directory has lost.
    ///
    /// # Errors
    /// As [`Self::meet`].
    pub fn on_disproved(&mut self, by: NodeId) -> Result<Outcome, JournalError> {
        let before = self.own.record.clone();
        self.retire(by);
        self.commit(before)
    }

    /// Records that the run has ended and all data is synced.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed. The next start then assumes that the run was cut short.
    pub fn on_stopped(&mut self) -> Result<(), JournalError> {
        self.files.as_mut().map_or(Ok(()), |files| files.run.end())
    }

    /// Returns the place of this member.
    pub fn status(&self) -> HistoryStatus {
        let record = &self.own.record;
        HistoryStatus {
            id: record.history.as_ref().map(|history| history.id),
            cluster: record.cluster,
            met_cluster: self.met_cluster.filter(|_| record.history.is_none()),
            standing: record.standing,
            waits_for: self.waiting.as_ref().map(|(text, _)| text.clone()),
            ending: self.ending.clone(),
            draws_sessions: record.draws_sessions,
        }
    }

    /// Keeps the credentials of a peer, unless later ones of that process have overtaken them.
    /// Returns those that count.
    fn hear(&mut self, now: Instant, theirs: Credentials) -> Credentials {
        let id = theirs.id();
        let later = self.heard.remove(&id).map(|(_, known)| known);
        let later = later.filter(|known| known.life == theirs.life && known.serial > theirs.serial);
        if self.heard.len() >= HEARD_MAX {
            let oldest = self.heard.iter().min_by_key(|(_, (at, _))| *at);
            let oldest = oldest.map_or(id, |(id, _)| *id);
            self.heard.remove(&oldest);
        }
        let theirs = later.unwrap_or(theirs);
        self.heard.insert(id, (now, theirs.clone()));
        theirs
    }

    /// Returns the peers that have answered a moment ago.
    fn running(&self, now: Instant) -> impl Iterator<Item = &Credentials> {
        let heard = self.heard.values();
        heard.filter_map(move |(at, theirs)| (now.since(*at) < FRESH).then_some(theirs))
    }

    /// Takes the next step that the credentials of the peers and the view allow.
    #[inline(never)] // So a later crate uses the instance of an earlier one.
    fn advance(&mut self, now: Instant) -> Result<(), JournalError> {
        if self.ending.is_some() {
            return Ok(());
        }
        let waits_for = match self.own.record.standing {
            Standing::Empty | Standing::Waiting => self.seek_admission(now)?,
            Standing::Admitted | Standing::Retired => None,
        };
        if self.waiting.as_ref().map(|(text, _)| text) != waits_for.as_ref() {
            self.waiting = waits_for.map(|text| (text, None));
        }
        if self.own.record.standing == Standing::Admitted {
            self.name_history(now);
            let (id, view) = (self.own.id(), &self.own.view);
            // An excluded member may be replaying the time in which it was alone.
            self.own.record.is_sole_voter =
                !view.is_excluded && view.configuration.voters() == [id];
            if let Some(later) = view.later_start.filter(|_| !view.is_excluded) {
                self.restart_above(later, view.leader.unwrap_or(id));
            }
        }
        self.decide_on_sessions();
        Ok(())
    }

    /// Stores the record if it differs from `before`. If the disk is full, the change is undone.
    fn commit(&mut self, before: Record) -> Result<Outcome, JournalError> {
        let mut outcome = Outcome::default();
        let has_founded = std::mem::take(&mut self.has_founded);
        if self.own.record != before {
            let files = self.files.as_mut();
            match files.map_or(Ok(()), |files| {
                files.store(&self.own.record, before.standing)
            }) {
                Ok(()) => {
                    self.own.serial += 1;
                    outcome.changed = true;
                    let is_awaited =
                        self.start.settings.holds_empty_member() || self.files.is_none();
                    outcome.has_founded = has_founded && is_awaited;
                    outcome.disconnect = self.own.record.replaced_since(&before);
                    self.log_change(&before);
                }
                Err(error) => {
                    self.own.record = before;
                    unless_full(Err(error))?;
                }
            }
        }
        if self.ending.is_some() {
            outcome.disconnect = self.heard.keys().copied().collect();
        }
        Ok(outcome)
    }

    fn log_change(&self, before: &Record) {
        let record = &self.own.record;
        if let Some(history) = record.history.as_ref().filter(|_| before.history.is_none()) {
            let (history, cluster) = (history.id, record.cluster);
            tracing::info!(%history, %cluster, "this directory belongs to a history now");
        }
        if record.admission == before.admission {
            return;
        }
        // A log that moves back to a host replaces the copy that was deleted there.
        if before.is_blank() && (record.former.is_empty() || self.start.settings.joins) {
            tracing::info!(
                "this directory is new: it does not vote or count until it has caught up"
            );
        } else {
            tracing::warn!(
                "this directory may lack data that its member had confirmed: \
                 it does not vote or count until it has caught up"
            );
        }
    }

    /// Ends the member, because `by` knows that its directory is outdated.
    fn retire(&mut self, by: NodeId) {
        let record = &mut self.own.record;
        let was_empty = record.standing == Standing::Empty;
        record.standing = Standing::Retired;
        record.retired.get_or_insert(Retirement { by, was_empty });
        self.ending = Some(Ending::Retired { by });
    }

    /// Ends the member, so that it starts with a higher number than `known`.
    fn restart_above(&mut self, known: Life, by: NodeId) {
        if self.files.is_none() {
            let text = "this member's clock is behind that of its last start: it is refused until \
                        it starts with a later clock";
            return self.report(by, text.to_owned());
        }
        tracing::warn!(peer = %by, %known, "an earlier start of this member had a higher number");
        self.own.record.floor = self.own.record.floor.max(known);
        self.ending.get_or_insert(Ending::Restart { by });
    }

    /// Logs a problem with a peer, unless it is the same as the last one.
    fn report(&mut self, peer: NodeId, text: String) {
        if self.reported.len() < HEARD_MAX && self.reported.get(&peer) != Some(&text) {
            tracing::error!(%peer, "peer refused: {text}");
            self.reported.insert(peer, text);
        }
    }
}
