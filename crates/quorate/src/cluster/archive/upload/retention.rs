//! Deletion of the objects before the newest sound base that is older than the window.
//!
//! Age goes by the slowest of three clocks: the log's time, the catalog's, and that of this host.
//! A single wrong clock can set two of them ahead.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use quorate_core::Timestamp;
use quorate_node::runtime::BoxFuture;

use super::uploader::{Cursor, LINGER, Uploader};
use crate::archive::format::chain::{Chain, Gap};
use crate::archive::format::conflict;
use crate::archive::format::inventory::folder_of;
use crate::archive::format::name::{Content, Object, SeriesId};
use crate::archive::format::store::Store;
use crate::archive::{Archive, ArchiveError, DAY, Result};

/// State of a log's archive.
pub(super) enum Verdict {
    Sound,
    /// Some moments within the window are lost, for this reason.
    Gap(String),
    /// The log needs a new base, for this reason.
    DamagedBase(String),
    /// The last uploads can no longer be restored, because objects are gone.
    Broken,
    /// A later series hides the uploads.
    Superseded,
}

/// Returns the time between two sweeps.
pub(super) fn period(archive: &Archive) -> Duration {
    DAY.min(archive.window / 7)
}

impl Uploader {
    /// Checks that the archive reaches the cursor, and deletes what has expired.
    pub(super) fn sweep_behind(
        &self,
        cursor: Option<&Cursor>,
    ) -> BoxFuture<'static, Result<Verdict>> {
        let archiver = Arc::clone(&self.archiver);
        let lead = Arc::clone(&self.lead);
        let folder = self.folder.clone();
        let policy = self.policy;
        let cluster = folder_of(self.cluster);
        let end = cursor.map_or_default(Cursor::end);
        let own = cursor.map(|cursor| cursor.series.id);
        Box::pin(async move {
            let _turn = archiver.retention.acquire().await;
            let store = &archiver.archive.store;
            let oldest = archiver.oldest_kept(lead.now(policy).await?).await;
            let no_upload = lead.base_upload.try_lock().ok();
            let listed = store.objects(&folder, Timestamp::ZERO).await?;
            // A former leader may go on with its base for a while.
            let has_failed =
                |series: SeriesId| series.epoch == lead.epoch || lead.began.elapsed() > LINGER;
            let unused = no_upload.map(|_| unused_parts(&listed, has_failed));
            let is_later =
                |series: SeriesId| series.epoch > lead.epoch || own.is_some_and(|own| series > own);
            if listed.iter().any(|object| is_later(object.series.id)) {
                return Ok(Verdict::Superseded);
            }
            let mut chain = Chain::of(&listed);
            let incomplete = chain.remove_incomplete(&listed);
            let reached = chain.spans().last().map(|span| span.last);
            if reached.unwrap_or_default().position < end.position {
                return Ok(Verdict::Broken);
            }
            let base = chain.base_at(oldest);
            let found = find_damage(&chain, &incomplete, base);
            let deleted = async {
                if base.is_some() && conflict::is_marked(store, &cluster).await? {
                    return Ok(Verdict::Sound);
                }
                let unused = unused.iter().flatten().map(|part| part.path(&folder));
                store.delete(unused.collect()).await?;
                match base {
                    Some(base) => delete_before(store, &folder, &listed, base).await,
                    None => Ok(Verdict::Sound),
                }
            };
            // A store that refuses to delete must not hide the damage.
            match (deleted.await, found) {
                (Ok(Verdict::Sound) | Err(_), Some(found)) => Ok(found),
                (deleted, _) => deleted,
            }
        })
    }
}

/// Returns the parts of the bases that have never got their last one.
fn unused_parts(listed: &[Object], has_failed: impl Fn(SeriesId) -> bool) -> Vec<Object> {
    let bases = listed.iter().filter_map(Object::base);
    let finished: BTreeSet<_> = bases.map(|base| base.attempt).collect();
    let is_unused = |object: &&Object| {
        matches!(object.content, Content::Part { attempt, .. } if !finished.contains(&attempt))
            && has_failed(object.series.id)
    };
    listed.iter().filter(is_unused).copied().collect()
}

/// Looks for missing objects behind the base with which the window begins.
fn find_damage(chain: &Chain, incomplete: &[Object], first: Option<Object>) -> Option<Verdict> {
    let position = |base: Option<&Object>| base.map(|base| base.last.position);
    let newest = position(chain.0.iter().rfind(|object| !object.is_piece()));
    if let Some(base) = incomplete
        .last()
        .filter(|base| Some(base.last.position) > newest)
    {
        let why = format!("a part of the base at {} is missing", base.last);
        return Some(Verdict::DamagedBase(why));
    }
    let is_wanted = |gap: &Gap| gap.is_loss && Some(gap.before.position) > position(first.as_ref());
    let gap = chain.gaps().into_iter().rfind(is_wanted)?;
    Some(Verdict::Gap(format!(
        "some are missing before {}",
        gap.before
    )))
}

async fn delete_before(
    store: &Store,
    folder: &Path,
    listed: &[Object],
    base: Object,
) -> Result<Verdict> {
    let is_before = |object: &&Object| {
        object.start().position < base.last.position && object.last.position <= base.last.position
    };
    let expired: Vec<_> = listed
        .iter()
        .filter(is_before)
        .map(|object| object.path(folder))
        .collect();
    if expired.is_empty() {
        return Ok(Verdict::Sound);
    }
    for part in base.parts() {
        match store.get(&part.path(folder)).await {
            Err(ArchiveError::Damaged(why)) => return Ok(Verdict::DamagedBase(why)),
            read => read?,
        };
    }
    store.delete(expired).await?;
    Ok(Verdict::Sound)
}
