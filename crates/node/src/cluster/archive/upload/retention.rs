//! Deletion of the objects before the newest sound base that is older than the window.
//!
//! Age goes by log time, which no single wrong clock can move.

use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use quorate_core::Timestamp;

use super::uploader::{Cursor, Uploader};
use crate::archive::format::chain::Chain;
use crate::archive::format::name::Object;
use crate::archive::format::store::Store;
use crate::archive::moment::before;
use crate::archive::{Archive, ArchiveError, DAY, Result};
use crate::runtime::BoxFuture;

/// State of a log's archive.
pub(super) enum Verdict {
    Sound,
    DamagedBase,
    /// The uploads can no longer be restored, because objects are gone or a later leader has come.
    Broken,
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
        let end = cursor.map(Cursor::end).unwrap_or_default();
        Box::pin(async move {
            let _turn = archiver.retention.acquire().await;
            let Archive { store, window, .. } = &archiver.archive;
            let oldest = before(lead.now(policy).await?, *window);
            let listed = store.objects(&folder, Timestamp::ZERO).await?;
            let chain = Chain::of(&listed);
            let is_deposed = listed
                .iter()
                .any(|object| object.series.id.epoch > lead.epoch);
            if is_deposed
                || chain
                    .spans()
                    .iter()
                    .all(|span| span.last.position < end.position)
            {
                return Ok(Verdict::Broken);
            }
            let is_old = |object: &&Object| object.base().is_some() && object.last.time <= oldest;
            match chain.0.iter().rfind(is_old) {
                Some(base) => delete_before(store, &folder, &listed, *base).await,
                None => Ok(Verdict::Sound),
            }
        })
    }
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
            Err(ArchiveError::Damaged(why)) => {
                tracing::error!("{why}: the archive keeps the older objects, and gets a new base");
                return Ok(Verdict::DamagedBase);
            }
            read => read?,
        };
    }
    store.delete(expired).await?;
    Ok(Verdict::Sound)
}
