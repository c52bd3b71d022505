//! The task that uploads one log for one lead.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use quorate_core::{Policy, RequestError, SnapshotSource};
use quorate_node::runtime::BoxFuture;
use quorate_node::runtime::knob::Knob;
use quorate_node::runtime::system::random;
use quorate_placement::CopyId;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Archiver;
use super::lead::{Chore, Lead, Look};
use super::packer::{self, Receipt};
use super::retention::{self, Verdict};
use crate::archive::format::OBJECT_BYTES;
use crate::archive::format::base::{Form, Head, Upload};
use crate::archive::format::inventory::{Description, Key};
use crate::archive::format::name::{Content, Object, Series};
use crate::archive::format::pack::Item;
use crate::archive::format::piece::Piece;
use crate::archive::moment::before;
use crate::archive::{ArchiveError, Moment, Point, Result};
use crate::cluster::view::View;

/// Size of the pieces that outweigh any smaller base. Otherwise a base would follow each piece.
const PIECE_BYTES_MIN: Knob = Knob::new("pieces between two bases", 64 << 20, 4 << 10);
/// Weight of the largest piece in a pack. A larger one is worth a request of its own.
pub(super) const PACKED_BYTES_MAX: Knob = Knob::new("piece in a pack", 256 << 10, 256);
/// Time for the last uploads of a lead. Those of a dropped log are in no other place.
pub(super) const LINGER: Duration = Duration::from_secs(600);
/// Time between two looks at a store that is ahead of the log.
const CONFLICT_PAUSE: Duration = Duration::from_secs(60);

/// End of the archive of a log, as its uploader knows it.
pub(super) struct Cursor {
    pub(super) series: Series,
    /// Object that the next piece follows.
    pub(super) last: Option<Object>,
    pub(super) base: Option<Object>,
    /// Size of the pieces behind that base.
    pub(super) bytes: u64,
    /// Pieces behind the last object that are only in packs.
    pub(super) packed: VecDeque<Kept>,
    /// Number of the host's [losses](super::packer::Packer::losses) at the last own piece.
    pub(super) checked: Option<u64>,
}

/// A packed piece, which waits for an own piece to cover it.
pub(super) struct Kept {
    last: Point,
    body: Bytes,
    receipt: Receipt,
    at: Instant,
    _memory: OwnedSemaphorePermit,
}

impl Cursor {
    pub(super) fn end(&self) -> Point {
        self.last.map_or_default(|object| object.last)
    }

    /// Returns the last entry in an own object or a pack.
    fn packed_end(&self) -> Point {
        self.packed.back().map_or(self.end(), |kept| kept.last)
    }

    fn has_own_objects(&self) -> bool {
        self.last.is_some_and(|object| object.series == self.series)
    }
}

pub(super) struct Uploader {
    pub(super) archiver: Arc<Archiver>,
    pub(super) lead: Arc<Lead>,
    pub(super) cluster: u64,
    pub(super) key: Key,
    pub(super) folder: Path,
    pub(super) description: Description,
    pub(super) policy: Policy,
    build: Option<String>,
    /// The upload of a base, beside which pieces go on.
    base: JoinSet<Result<Object>>,
    /// Earliest time for the next base, unless a piece is due.
    base_at: Instant,
    /// The turn for a base for which it has waited.
    turn: Option<OwnedSemaphorePermit>,
    sweep: JoinSet<Result<Verdict>>,
    pub(super) sweep_at: Instant,
}

/// Uploads a log from the moment at which it serves, until the last entry of the lead.
pub(super) async fn run(
    archiver: Arc<Archiver>,
    lead: Arc<Lead>,
    id: CopyId,
    build: Option<String>,
) {
    let find = |view: &View| {
        let log = view.catalog.log_of(id)?;
        let key = Key::of(id.log, log)?;
        view.serving
            .get(&id)
            .filter(|copy| copy.history == key.history)?;
        Some((view.cluster?, key, log.clone()))
    };
    let mut views = archiver.views.clone();
    let found = tokio::select! {
        biased;
        view = views.wait_for(|view| find(view).is_some()) => view.ok().and_then(|view| find(&view)),
        () = lead.ended() => None,
    };
    let Some((cluster, key, log)) = found else {
        return;
    };
    // At a random time, so that it also comes for logs whose leaders change often.
    let first_sweep = retention::period(&archiver.archive) / 1000 * (random() % 1000) as u32;
    let mut uploader = Uploader {
        archiver: Arc::clone(&archiver),
        lead: Arc::clone(&lead),
        cluster,
        key,
        folder: key.folder(cluster),
        description: Description::of(&log),
        policy: log.policy,
        build,
        base: JoinSet::new(),
        base_at: Instant::now(),
        turn: None,
        sweep: JoinSet::new(),
        sweep_at: Instant::now() + first_sweep,
    };
    let work = async {
        let is_last = lead.outlasts_drop(log.policy);
        if let (Some(cursor), true) = tokio::join!(uploader.run(), is_last) {
            uploader.mark_end(&cursor).await;
        }
    };
    let lingered = async {
        lead.ended().await;
        sleep(LINGER).await;
    };
    tokio::select! {
        biased;
        () = work => {}
        () = lingered => tracing::warn!(log = log.name, "a former leader gives its last uploads up"),
    }
}

impl Uploader {
    /// Returns the end of the archive, if that has the last entry of the lead.
    async fn run(&mut self) -> Option<Cursor> {
        let mut cursor = None;
        let mut failures = 0;
        loop {
            let is_last = self.lead.has_ended();
            self.lead.on_work();
            // While the store fails, each attempt would copy the state in vain.
            let may_copy = failures == 0 && !is_last;
            match Box::pin(self.catch_up(&mut cursor, may_copy)).await {
                Ok(()) if is_last => return cursor,
                Ok(()) => {
                    failures = 0;
                    if let Some(end) = cursor.take() {
                        cursor = self.wait(end).await;
                    }
                }
                Err(error) => {
                    let is_of_store = error.is_of_store();
                    if is_last && !is_of_store {
                        return None;
                    } else if is_of_store || !self.lead.has_ended() {
                        self.lead.on_failure(&self.description.name, &error);
                    }
                    // Until the series has an object, a deposed leader may delete what it links to.
                    cursor.take_if(|cursor| !cursor.has_own_objects());
                    // The store may be full of expired objects.
                    if !is_last && self.sweep_at <= Instant::now() {
                        self.sweep_at = Instant::now() + retention::period(&self.archiver.archive);
                        let _ = self.sweep_behind(None).await;
                    }
                    match error {
                        // A conflict lasts until an operator acts, and each look at it is a
                        // listing.
                        ArchiveError::Refused(_) => {
                            let _ = timeout(CONFLICT_PAUSE, self.lead.ended()).await;
                        }
                        _ => self.archiver.pause(failures).await,
                    }
                    failures += 1;
                }
            }
        }
    }

    /// Tells readers that the log has no entry behind the cursor.
    async fn mark_end(&self, cursor: &Cursor) {
        let end = cursor.series.object(cursor.end(), Content::End);
        let path = end.path(&self.folder);
        let store = &self.archiver.archive.store;
        let mut failures = 0;
        while store.put(&path, Vec::new()).await.is_err() {
            self.archiver.pause(failures).await;
            failures += 1;
        }
    }

    /// Uploads all that is applied now. It leaves no cursor if entries are gone.
    async fn catch_up(&mut self, place: &mut Option<Cursor>, may_copy: bool) -> Result<()> {
        if place.is_none() {
            self.base = JoinSet::new();
            *place = self.take_over().await?;
        }
        let Some(cursor) = place else { return Ok(()) };
        let is_due = may_copy && self.is_base_due(cursor);
        let free = || Arc::clone(&self.archiver.bases).try_acquire_owned().ok();
        let turn = self.turn.take();
        let turn = is_due.then(|| turn.or_else(free)).flatten();
        if may_copy && turn.is_none() && self.may_pack(cursor) && self.pack(cursor).await? {
            return Ok(());
        }
        let (look, base) = match turn {
            Some(turn) => {
                let (look, snapshot) = self.lead.copy().await?;
                (look, Some((snapshot, turn)))
            }
            None => (self.lead.look().await?, None),
        };
        while cursor.end().position < look.last.position {
            if !self.upload_piece(cursor, &look).await? {
                *place = None;
                return Ok(());
            }
        }
        self.lead.on_archived(cursor.end(), look.at);
        // Only now, so that no crash leaves a gap before the base.
        if let Some((snapshot, turn)) = base {
            let upload = self.upload_base(cursor.series, &look, snapshot, false);
            self.base.spawn(async move {
                let _turn = turn;
                upload.await
            });
            cursor.base = None;
            cursor.bytes = 0;
        }
        Ok(())
    }

    /// Returns the time at which the packed pieces need an own piece.
    fn cover_at(&self, cursor: &Cursor) -> Option<Instant> {
        Some(cursor.packed.front()?.at + packer::period(&self.archiver.archive))
    }

    fn may_pack(&self, cursor: &Cursor) -> bool {
        let Archiver {
            packer,
            archive,
            piece_bytes,
            ..
        } = &*self.archiver;
        let bytes: usize = cursor.packed.iter().map(|kept| kept.body.len()).sum();
        // A pack of a single interval would only double the requests.
        packer::period(archive) >= 2 * archive.interval
            && packer.is_allowed()
            // Only an own piece has shown that the series counts in this store.
            && cursor.checked == Some(packer.losses())
            && cursor.packed.back().is_none_or(|kept| kept.receipt.is_stored)
            && self.cover_at(cursor).is_none_or(|at| Instant::now() < at)
            && (bytes as u64) < *piece_bytes
            && !self.lead.needs_own_piece()
    }

    /// Puts the new entries into the next pack. Returns `false` if they need an own piece.
    async fn pack(&self, cursor: &mut Cursor) -> Result<bool> {
        let preparing = self.archiver.packer.prepare();
        let look = self.lead.look().await?;
        let end = cursor.packed_end();
        if end.position < look.last.position {
            let Some(piece) = self.lead.page(end.position.next()).await? else {
                return Ok(false);
            };
            let (object, piece) = self
                .fill(piece, cursor.series, end, &look, PACKED_BYTES_MAX.get_u64())
                .await?;
            let body = Bytes::from(piece.encode().concat());
            let memory = Arc::clone(&self.archiver.packer.memory);
            let memory = memory.try_acquire_many_owned((body.len() + size_of::<Kept>()) as u32);
            let is_small = object.last.position == look.last.position
                && piece.entries.weight() <= PACKED_BYTES_MAX.get_u64();
            let (Ok(memory), Some(own), true) = (memory, cursor.last, is_small) else {
                return Ok(false);
            };
            let item = Item {
                key: self.key,
                object: Object {
                    bytes: body.len() as u64,
                    ..object
                },
                body: body.clone(),
            };
            let receipt = self
                .archiver
                .pack(self.cluster, item, own.path(&self.folder));
            drop(preparing);
            let receipt = receipt.await.map_err(|_| RequestError::Stopped)?;
            cursor.packed.push_back(Kept {
                last: object.last,
                body,
                receipt,
                at: look.at,
                _memory: memory,
            });
            if !receipt.is_stored {
                return Ok(false);
            }
        }
        self.lead.on_archived(cursor.packed_end(), look.at);
        Ok(true)
    }

    /// Adds entries to a piece that follows `end`, up to a weight or the look. Returns it with its
    /// name.
    async fn fill(
        &self,
        mut piece: Piece,
        series: Series,
        end: Point,
        look: &Look,
        weight_max: u64,
    ) -> Result<(Object, Piece)> {
        let mut weight = piece.entries.weight();
        while weight < weight_max
            && piece.entries.last() < look.last.position
            && let Some(page) = self.lead.page(piece.entries.last().next()).await?
        {
            weight += page.entries.weight();
            piece.append(page);
        }
        piece.end_at(Moment::Index(look.last.position));
        let last = piece.last_behind(end);
        let first = Point::new(piece.first(), piece.times().next().unwrap_or(last.time));
        piece.head.digest = look.digest.filter(|_| last.position == look.last.position);
        piece.head.build.clone_from(&self.build);
        Ok((series.object(last, Content::Piece(first)), piece))
    }

    /// Uploads the next entries as an own piece. Returns `false` if they are gone, or cannot be
    /// restored.
    async fn upload_piece(&self, cursor: &mut Cursor, look: &Look) -> Result<bool> {
        let _turn = self.archiver.requests.acquire().await;
        let Archiver {
            uplink,
            packer,
            piece_bytes,
            ..
        } = &*self.archiver;
        // With some slack, so that a full tail is one piece.
        let weight_max = uplink.object_bytes().min(*piece_bytes) / 4 * 5;
        let mut joined = None::<Piece>;
        let mut weight = 0;
        for kept in &cursor.packed {
            if weight >= weight_max {
                break;
            }
            let next = Piece::decode(&self.folder, &kept.body)?;
            weight += next.entries.weight();
            match &mut joined {
                Some(piece) => piece.merge(next),
                None => joined = Some(next),
            }
        }
        let piece = match joined {
            Some(piece) => piece,
            None => match self.lead.page(cursor.end().position.next()).await? {
                Some(piece) => piece,
                None => return Ok(false),
            },
        };
        let (object, piece) = self
            .fill(piece, cursor.series, cursor.end(), look, weight_max)
            .await?;
        let losses = packer.losses();
        let object = self.archiver.put_piece(&self.folder, object, piece).await?;
        if !self.counts(object, cursor).await? {
            self.lead.on_loss();
            return Ok(false);
        }
        self.lead.release(object.last.position);
        cursor.last = Some(object);
        cursor.checked = Some(losses);
        cursor.bytes += object.bytes;
        Ok(true)
    }

    /// Returns `true` if a restore finds a new piece behind the cursor. Frees the packs that it
    /// covers.
    async fn counts(&self, piece: Object, cursor: &mut Cursor) -> Result<bool> {
        let store = &self.archiver.archive.store;
        let since = cursor.last.unwrap_or(piece).last.time;
        let listed = store.objects(&self.folder, since).await?;
        // A successor or a clone has taken over, and its series hides this piece.
        let is_hidden = listed.iter().any(|other| other.series.id > piece.series.id);
        // The store may be another one by now, such as the empty directory below a lost mount.
        if let Some(former) = cursor.last.map(|former| former.path(&self.folder))
            && !is_hidden
            && !listed
                .iter()
                .any(|other| other.path(&self.folder) == former)
            && !store.has(&former).await?
        {
            self.on_damage("the last upload has vanished".to_owned());
            self.archiver.packer.on_loss();
            return Ok(false);
        }
        // A successor has made own pieces of all packed ones that it links to.
        let covered = cursor
            .packed
            .partition_point(|kept| kept.last.position <= piece.last.position);
        for kept in cursor.packed.drain(..covered) {
            self.archiver.on_covered(kept.receipt);
        }
        Ok(!is_hidden)
    }

    fn on_damage(&self, why: String) {
        // The next sweep renews it, if the damage lasts.
        let shown_for = retention::period(&self.archiver.archive) * 5 / 4;
        self.lead.on_damage(&self.description.name, why, shown_for);
    }

    pub(super) fn upload_base(
        &self,
        series: Series,
        look: &Look,
        snapshot: Box<dyn SnapshotSource>,
        follows_gap: bool,
    ) -> BoxFuture<'static, Result<Object>> {
        let head = Head {
            form: Form::Replica(look.epoch),
            digest: look.digest,
        };
        let mut upload = Upload::new(
            &self.archiver.archive.store,
            &self.folder,
            series,
            look.last,
            head,
        );
        upload.uplink = Arc::clone(&self.archiver.uplink);
        upload.base.rules = self.rules(look.version);
        upload.base.follows_gap = follows_gap;
        let lead = Arc::clone(&self.lead);
        Box::pin(async move {
            let _alone = lead.base_upload.lock().await;
            upload.send(snapshot, &|_| ()).await
        })
    }

    fn rules(&self, version: u16) -> u32 {
        crc32c::crc32c_append(
            version.into(),
            self.build.as_deref().unwrap_or_default().as_bytes(),
        )
    }

    /// Tells the lead if the last base is of the version in force.
    fn note_base(&self, cursor: &Cursor) {
        let version = self.lead.node.handle.version.load(Ordering::Relaxed);
        let base = cursor.base.as_ref().and_then(Object::base);
        if base.is_some_and(|base| base.rules == self.rules(version)) {
            self.lead.base_version.store(version, Ordering::Relaxed);
        }
    }

    fn is_base_due(&self, cursor: &Cursor) -> bool {
        let version = self.lead.node.handle.version.load(Ordering::Relaxed);
        let is_outdated = |object: Object| {
            let base = object.base().unwrap_or_default();
            let bytes = u64::from(base.parts) * OBJECT_BYTES.get_u64() + object.bytes;
            cursor.bytes > bytes.max(PIECE_BYTES_MIN.get_u64())
                || object.last.position < self.lead.wanted_base()
                // A later program may be unable to run the commands before a switch.
                || base.rules != self.rules(version)
                // Only a later base lets old data expire.
                || object.last.time < before(cursor.end().time, self.archiver.archive.window / 2)
        };
        self.base.is_empty() && cursor.base.is_none_or(is_outdated)
    }

    /// Waits until an upload is due. Returns no cursor if the archive does not reach it any more.
    async fn wait(&mut self, mut cursor: Cursor) -> Option<Cursor> {
        let interval = self.archiver.archive.interval;
        let log = &self.description.name;
        loop {
            self.note_base(&cursor);
            // All logs of a host are due together, so they have to queue for their bases.
            let bases = Arc::clone(&self.archiver.bases);
            let base_at = self.base_at;
            let turn = async move {
                sleep_until(base_at).await;
                bases.acquire_owned().await.ok()
            };
            let piece = self.lead.due(self.archiver.packer.origin, interval);
            let due = piece.into_iter().chain(self.cover_at(&cursor)).min();
            tokio::select! {
                biased;
                () = self.lead.ended() => return Some(cursor),
                Some(Ok(uploaded)) = self.base.join_next(), if !self.base.is_empty() => {
                    self.base_at = Instant::now() + interval;
                    cursor.base = self.lead.on_chore(Chore::Base, log, uploaded);
                    if cursor.base.is_none() {
                        // That deletes its parts.
                        self.sweep_at = Instant::now();
                    }
                    // The piece that ends at a base expires before that does.
                    let end = cursor.end().position;
                    let at_end = cursor.base.filter(|base| base.last.position == end);
                    cursor.last = at_end.or(cursor.last);
                }
                Some(Ok(swept)) = self.sweep.join_next(), if !self.sweep.is_empty() => {
                    match self.lead.on_chore(Chore::Sweep, log, swept) {
                        Some(Verdict::Sound) | None => {}
                        Some(Verdict::Gap(why)) => self.on_damage(why),
                        Some(Verdict::DamagedBase(why)) => {
                            self.on_damage(why);
                            cursor.base = None;
                        }
                        Some(Verdict::Broken) => {
                            self.on_damage("its latest state cannot be restored".to_owned());
                            self.lead.on_loss();
                            return None;
                        }
                        Some(Verdict::Superseded) => {
                            self.lead.on_loss();
                            return None;
                        }
                    }
                }
                () = sleep_until(self.sweep_at), if self.sweep.is_empty() => {
                    self.sweep_at = Instant::now() + retention::period(&self.archiver.archive);
                    let sweep = self.sweep_behind(Some(&cursor));
                    self.sweep.spawn(sweep);
                }
                turn = turn, if self.is_base_due(&cursor) => {
                    self.turn = turn;
                    self.base_at = Instant::now() + interval;
                    return Some(cursor);
                }
                () = sleep_until(due.unwrap_or(base_at)), if due.is_some() => return Some(cursor),
                () = self.lead.news.notified() => {}
            }
        }
    }
}
