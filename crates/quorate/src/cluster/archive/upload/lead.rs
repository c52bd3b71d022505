//! A copy while it leads in one epoch.
//!
//! All entries and states come from the event loop, which checks the epoch first. A deposed primary
//! may get other entries for the same indexes, and must not add those to its series.

use std::sync::atomic::AtomicU16;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::snapshot_format::EntryStamp;
use quorate_core::{
    Epoch, Policy, Position, ReadLevel, RequestError, RoleKind, SnapshotSource, StateMachine,
    Timestamp,
};
use quorate_engine::ArchiveStatus;
use quorate_node::Node;
use quorate_node::log::feed_page::FeedPage;
use quorate_node::log::observer::{Files, Observed};
use quorate_node::runtime::knob::Knob;
use quorate_node::runtime::lock;
use quorate_placement::CopyId;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, sleep};

use super::tail::Tail;
use super::uploader::PACKED_BYTES_MAX;
use super::{Archiver, UploadRequest};
use crate::archive::format::Digest;
use crate::archive::format::piece::Piece;
use crate::archive::moment::AHEAD_MAX;
use crate::archive::{ArchiveError, Point, Result};
use crate::cluster::machine::AnyMachine;
use crate::cluster::view::RETRY_AFTER;

/// Number of earlier entries with which a tail begins. The former leader has not seen all applied.
const OVERLAP: Knob = Knob::new("overlap of a tail", 64, 1);
/// Time for which the health names a gap.
const GAP_SHOWN_FOR: Duration = Duration::from_secs(3600);
/// Number of the characters at each end of an error that the health shows.
const FAILURE_CHARS: usize = 80;
const BUSY: RequestError = RequestError::Overloaded {
    retry_after: RETRY_AFTER,
};

type Replica<'a> = &'a dyn Observed<AnyMachine>;

pub(super) struct Lead {
    pub(super) node: Node<AnyMachine>,
    pub(super) epoch: Epoch,
    state: Mutex<State>,
    /// Tells that the next upload is due earlier.
    pub(super) news: Notify,
    /// Tells that the catalog has dropped or replaced the log.
    pub(super) dropped: Notify,
    /// Closes when the lead ends.
    alive: watch::Receiver<()>,
    piece_bytes: u64,
    /// Locked during the upload of a base, whose parts look like those of a failed one.
    pub(super) base_upload: tokio::sync::Mutex<()>,
    pub(super) began: Instant,
    /// Latest version of the machine of which the archive is known to have a base.
    pub(super) base_version: AtomicU16,
}

struct State {
    tail: Tail,
    /// Last entry that was offered to the tail.
    applied: Option<(Position, EntryStamp)>,
    /// `true` if, since the last look, the tail has left entries out, or somebody waits for them.
    is_hastened: bool,
    /// Time since which something waits for its upload.
    waiting_since: Option<Instant>,
    archived: Point,
    wanted_base: Position,
    failure: Option<Failure>,
    conflict: Option<String>,
    /// Objects that were lost, and the time until which the health names them.
    damage: Option<(Instant, String)>,
    /// Error of the last run of each [`Chore`].
    chores: [Option<String>; 3],
    gap: Option<(Instant, (Position, Position))>,
}

/// First error since the last upload.
struct Failure {
    why: String,
    is_of_store: bool,
}

/// The state of a log at one moment.
pub(super) struct Look {
    pub(super) at: Instant,
    pub(super) last: Point,
    /// Epoch of the last entry.
    pub(super) epoch: Epoch,
    pub(super) digest: Option<Digest>,
    /// Version of the machine that is in force.
    pub(super) version: u16,
}

impl Look {
    fn new(applied: Position, stamp: EntryStamp) -> Self {
        Self {
            at: Instant::now(),
            last: Point::new(applied, stamp.time),
            epoch: stamp.epoch,
            digest: None,
            version: 0,
        }
    }

    fn of(replica: Replica<'_>) -> Option<Self> {
        let mut look = Self::new(replica.applied(), replica.applied_stamp()?);
        let replies = replica.reply_digest();
        look.digest = Digest::of(replica.machine(), replies, replica.has_small_state());
        look.version = replica.machine().version_in_use();
        Some(look)
    }
}

/// Work without which nothing expires.
#[derive(Clone, Copy, Debug)]
pub(super) enum Chore {
    Base,
    Sweep,
    Packs,
}

/// Returns both ends of an error. The status and the code of an HTTP answer lie in between, and
/// tell the cause, so they stay.
fn shortened(error: &ArchiveError) -> String {
    let mut text = error.to_string();
    text.retain(|char| !char.is_control());
    let mut chars: Vec<_> = text.chars().collect();
    if chars.len() > 2 * FAILURE_CHARS {
        let between = |start, end| Some(text.split_once(start)?.1.split_once(end)?.0);
        let causes = [between("status code: ", ":"), between("<Code>", "</Code>")];
        let mut middle = vec!['…'];
        for cause in causes.into_iter().flatten() {
            middle.push(' ');
            middle.extend(cause.chars().take(FAILURE_CHARS));
            middle.extend([' ', '…']);
        }
        chars.splice(FAILURE_CHARS..chars.len() - FAILURE_CHARS, middle);
    }
    chars.into_iter().collect()
}

fn leads(replica: Replica<'_>, epoch: Epoch) -> bool {
    let status = replica.status();
    status.role == RoleKind::Leader && status.epoch == epoch
}

impl Lead {
    pub(super) fn begin(
        archiver: &Archiver,
        id: CopyId,
        node: Node<AnyMachine>,
        epoch: Epoch,
    ) -> Arc<Self> {
        let (until_dropped, alive) = watch::channel(());
        let this = Arc::new(Self {
            node,
            epoch,
            state: Mutex::new(State {
                tail: Tail::new(Arc::clone(&archiver.memory)),
                applied: None,
                is_hastened: false,
                waiting_since: Some(Instant::now()),
                archived: Point::default(),
                wanted_base: Position::ZERO,
                failure: None,
                conflict: None,
                damage: None,
                chores: [None, None, None],
                gap: None,
            }),
            news: Notify::new(),
            dropped: Notify::new(),
            alive,
            piece_bytes: archiver.piece_bytes,
            base_upload: tokio::sync::Mutex::default(),
            began: Instant::now(),
            base_version: AtomicU16::default(),
        });
        let lead = Arc::downgrade(&this);
        // If the queue is full, this lead ends at once, and another one begins.
        let _ = this.node.observe(Box::new(move |replica, files| {
            let _alive = &until_dropped;
            let Some(lead) = lead.upgrade().filter(|_| leads(replica, epoch)) else {
                return false;
            };
            if id != CopyId::CATALOG {
                lead.record(replica, files);
            }
            true
        }));
        this
    }

    /// Adds the entries of the last turn to the tail. No snapshot has replaced them yet.
    fn record(&self, replica: Replica<'_>, files: &Files) {
        let applied = replica.applied();
        let mut state = lock(&self.state);
        let earliest = || {
            Position(applied.0.saturating_sub(OVERLAP.get_u64())).max(replica.status().compacted)
        };
        let mut last = state.applied.map_or_else(earliest, |(last, _)| last);
        if state.applied.is_some() && last == applied {
            return;
        }
        let was_idle = state.waiting_since.is_none();
        state.waiting_since.get_or_insert_with(Instant::now);
        if let Some(stamp) = replica.applied_stamp() {
            while last < applied
                && let FeedPage::Log(commands) = replica.page(files, last.next())
                && let Some(piece) = Piece::of(commands)
            {
                last = piece.entries.last();
                state.is_hastened |= !state.tail.push(piece);
            }
            state.applied = Some((applied, stamp));
        }
        if was_idle || self.is_urgent(&state) {
            self.news.notify_one();
        }
    }

    pub(super) fn on_request(&self, request: UploadRequest) {
        let mut state = lock(&self.state);
        state.is_hastened |= state.archived.position < request.upto;
        if request.wants_base {
            state.wanted_base = state.wanted_base.max(request.upto);
        }
        self.news.notify_one();
    }

    /// Returns the log index that a base has been asked to include.
    pub(super) fn wanted_base(&self) -> Position {
        let state = lock(&self.state);
        // The log may have lost that entry.
        state.wanted_base.min(state.archived.position)
    }

    const fn is_urgent(&self, state: &State) -> bool {
        state.is_hastened || state.tail.bytes >= self.piece_bytes
    }

    /// Returns `true` if the next piece must not wait, or is too large for a pack.
    pub(super) fn needs_own_piece(&self) -> bool {
        let state = lock(&self.state);
        self.is_urgent(&state) || state.tail.bytes > 2 * PACKED_BYTES_MAX.get_u64()
    }

    /// Returns the time of the next piece. `None` while all entries are archived.
    ///
    /// It lies at whole intervals from `origin`, so that the logs of a host can share a pack.
    pub(super) fn due(&self, origin: Instant, interval: Duration) -> Option<Instant> {
        let state = lock(&self.state);
        let since = state.waiting_since?;
        if self.is_urgent(&state) {
            return Some(since);
        }
        let passed = since.duration_since(origin).as_nanos() % interval.as_nanos();
        Some(since + interval.saturating_sub(Duration::from_nanos(passed as u64)))
    }

    pub(super) fn has_ended(&self) -> bool {
        self.alive.has_changed().is_err()
    }

    pub(super) async fn ended(&self) {
        let _ = self.alive.clone().changed().await;
    }

    /// Runs `question` on the event loop. Fails if the lead has ended, or there is no answer.
    async fn ask<T: Send + 'static>(
        &self,
        question: impl Fn(Replica<'_>, &Files) -> Option<T> + Send + 'static,
    ) -> Result<T> {
        let (answer, answered) = oneshot::channel();
        let mut answer = Some(answer);
        let epoch = self.epoch;
        let alive = self.alive.clone();
        self.node.observe(Box::new(move |replica, files| {
            let is_alive = alive.has_changed().is_ok() && leads(replica, epoch);
            if let Some(answer) = answer.take().filter(|_| is_alive) {
                let _ = answer.send(question(replica, files));
            }
            false
        }))?;
        let unreadable = || ArchiveError::State("the leader cannot read its log at present".into());
        answered.await.ok().flatten().ok_or_else(unreadable)
    }

    /// Waits until all that former leaders have committed is applied, and returns the log time.
    pub(super) async fn now(&self, policy: Policy) -> Result<Timestamp> {
        // A primary that acknowledges alone has to upload alone, too.
        let options = if policy.keeps_acknowledged() {
            ReadLevel::Linearizable.into()
        } else {
            ReadLevel::Local.after(self.node.look(|copy| copy.log.last))
        };
        Ok(self.node.read_in_time(options, |_, _, now| now).await?)
    }

    /// Fails if the copy no longer leads in this epoch.
    pub(super) async fn check_lasts(&self) -> Result<()> {
        self.ask(|_, _| Some(())).await
    }

    /// Returns `true` once a quorum has confirmed this lead after the drop of its log, or `false`
    /// if the lead ends first. The copies of a dropped log run for another second.
    ///
    /// That this copy still leads proves nothing: its host may have been paused while a successor
    /// took further writes.
    pub(super) async fn outlasts_drop(&self, policy: Policy) -> bool {
        let confirmed = async {
            self.dropped.notified().await;
            while self.now(policy).await.is_err() || self.check_lasts().await.is_err() {
                sleep(RETRY_AFTER).await;
            }
        };
        tokio::select! {
            biased;
            () = confirmed => true,
            () = self.ended() => false,
        }
    }

    /// Returns the present state, or the last one of a lead that has ended.
    pub(super) async fn look(&self) -> Result<Look> {
        lock(&self.state).is_hastened = false;
        if !self.has_ended() {
            return self.ask(|replica, _| Look::of(replica)).await;
        }
        let (applied, stamp) = lock(&self.state).applied.ok_or(RequestError::Stopped)?;
        Ok(Look::new(applied, stamp))
    }

    /// Returns the present state with a snapshot of it.
    pub(super) async fn copy(&self) -> Result<(Look, Box<dyn SnapshotSource>)> {
        let (look, snapshot) = self
            .ask(|replica, _| Some((Look::of(replica)?, replica.copy()?)))
            .await?;
        Ok((look, Box::new(snapshot)))
    }

    /// Returns some entries from `first` on, which is applied. `None` if that is gone.
    pub(super) async fn page(&self, first: Position) -> Result<Option<Piece>> {
        let kept = lock(&self.state).tail.page(first);
        if kept.is_some() || self.has_ended() {
            return Ok(kept);
        }
        let page = self
            .ask(move |replica, files| Some(replica.page(files, first)))
            .await?;
        match page.read(BUSY).await? {
            Some(commands) => Ok(Some(Piece::of(commands).ok_or(BUSY)?.starting_at(first))),
            None => Ok(None),
        }
    }

    /// Frees the entries up to `last`.
    pub(super) fn release(&self, last: Position) {
        lock(&self.state).tail.release(last);
    }

    /// Notes that all is archived that was applied `at` that time.
    pub(super) fn on_archived(&self, last: Point, at: Instant) {
        let mut state = lock(&self.state);
        state.tail.release(last.position);
        state.archived = last;
        let has_later = state
            .applied
            .is_some_and(|(applied, _)| applied > last.position);
        state.waiting_since = has_later.then_some(at);
        state.failure = None;
        state.conflict = None;
        state.is_hastened &= has_later;
    }

    /// Notes that work begins which the health should name if it takes long.
    pub(super) fn on_work(&self) {
        lock(&self.state)
            .waiting_since
            .get_or_insert_with(Instant::now);
    }

    /// Takes back what was called archived, because a restore would not find it.
    pub(super) fn on_loss(&self) {
        lock(&self.state).archived = Point::default();
    }

    /// Lets the health tell of lost objects for this long.
    pub(super) fn on_damage(&self, log: &str, why: String, shown_for: Duration) {
        tracing::error!(log, "the archive has lost objects: {why}");
        lock(&self.state).damage = Some((Instant::now() + shown_for, why));
    }

    /// Notes that an upload would hide what the store has, and returns the error for that.
    pub(super) fn on_conflict(&self, why: &str) -> ArchiveError {
        let mut state = lock(&self.state);
        state.archived = Point::default();
        state.conflict = Some(why.to_owned());
        ArchiveError::Refused(why.to_owned())
    }

    pub(super) fn on_failure(&self, log: &str, error: &ArchiveError) {
        // Only the first is kept: each other text would be news to all hosts.
        lock(&self.state).failure.get_or_insert_with(|| {
            tracing::warn!(log, %error, "cannot write to the archive: trying again");
            Failure {
                why: shortened(error),
                is_of_store: error.is_of_store(),
            }
        });
    }

    /// Notes the outcome of work beside the pieces, and returns its value.
    pub(super) fn on_chore<T>(&self, chore: Chore, log: &str, outcome: Result<T>) -> Option<T> {
        let failure = &mut lock(&self.state).chores[chore as usize];
        *failure = outcome.as_ref().err().map(|error| {
            tracing::warn!(log, %error, ?chore, "the archive cannot let old objects expire");
            failure.take().unwrap_or_else(|| shortened(error))
        });
        outcome.ok()
    }

    pub(super) fn on_gap(&self, after: Position, before: Position) {
        lock(&self.state).gap = Some((Instant::now(), (after, before)));
    }

    /// Returns the delay of the uploads and its reason, if it is too long and lies with the store.
    pub(super) fn store_delay(&self, patience: Duration) -> Option<(Duration, String)> {
        let state = lock(&self.state);
        let behind = state.waiting_since?.elapsed();
        match &state.failure {
            _ if behind < patience => None,
            None => Some((behind, "an upload has not ended".to_owned())),
            Some(failure) => failure.is_of_store.then(|| (behind, failure.why.clone())),
        }
    }

    /// Returns what the health shows. `now` is the time by the clocks.
    pub(super) fn status(&self, patience: Duration, now: Option<Timestamp>) -> ArchiveStatus {
        let state = lock(&self.state);
        let behind = state
            .waiting_since
            .map_or(Duration::ZERO, |since| since.elapsed());
        let is_late = behind >= patience && state.conflict.is_none();
        let failure = state.failure.as_ref();
        let failure = failure.filter(|failure| is_late && !failure.is_of_store);
        let gap = state.gap.filter(|(at, _)| at.elapsed() < GAP_SHOWN_FOR);
        let damage = state.damage.as_ref();
        let damage = damage.filter(|(until, _)| Instant::now() < *until);
        let ahead = state
            .applied
            .zip(now)
            .map(|((_, stamp), now)| Duration::from_millis(stamp.time.0.saturating_sub(now.0)));
        ArchiveStatus {
            position: state.archived.position,
            time: state.archived.time,
            behind,
            delay: failure.map(|failure| failure.why.clone()),
            growth: state.chores.iter().flatten().next().cloned(),
            gap: gap.map(|(_, gap)| gap),
            conflict: state.conflict.clone(),
            damage: damage.map(|(_, why)| why.clone()),
            time_ahead: ahead.filter(|ahead| *ahead >= AHEAD_MAX),
            store_delay: None,
        }
    }
}

#[test]
fn a_long_error_keeps_the_status_and_the_code_of_the_store() {
    let filler = "x".repeat(200);
    let error = ArchiveError::Refused(format!(
        "Error performing PUT {filler} - Server returned non-2xx status code: 403 Forbidden: \
         <Error><Code>InvalidAccessKeyId</Code><HostId>{filler}</HostId></Error>"
    ));
    let shown = shortened(&error);
    assert!(
        shown.contains("… 403 Forbidden … InvalidAccessKeyId …"),
        "{shown}"
    );
    assert!(shown.len() < 250, "{shown}");
}
