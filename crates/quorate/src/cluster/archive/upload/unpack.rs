//! Own pieces from packs whose uploaders are gone.

use std::collections::BTreeMap;

use object_store::path::Path;
use quorate_core::Timestamp;
use quorate_node::runtime::tasks::{boxed, spawn_blocking};
use tokio::time::Instant;

use super::{Archiver, packer};
use crate::archive::format::inventory::Key;
use crate::archive::format::name::Object;
use crate::archive::format::pack::{Pack, Packed, Packs, put_cover};
use crate::archive::format::piece::Piece;
use crate::archive::format::store::FIRST;
use crate::archive::moment::before;
use crate::archive::read::ahead::ReadAhead;
use crate::archive::{ArchiveError, Result};

/// The packs as the new leaders of a host have read them. After a crash, many come together.
pub(super) struct Seen {
    packs: Packs,
    pub(super) listed_at: Instant,
}

/// The last pack of each run that the registrar has listed at some time.
#[derive(Default)]
pub(super) struct Marks(Option<(Instant, BTreeMap<u64, u64>)>);

impl Archiver {
    /// Returns the packed pieces of a log, from a listing that begins after this call.
    pub(super) async fn packed(&self, cluster: u64, key: Key) -> Result<Vec<Packed>> {
        let asked = Instant::now();
        let mut seen = self.seen.lock().await;
        if seen.as_ref().is_none_or(|seen| seen.listed_at <= asked) {
            let store = &self.archive.store;
            let listed_at = Instant::now();
            let needed = Pack::needed(&Pack::list(store, cluster, Timestamp::ZERO).await?);
            let seen = seen.get_or_insert_with(|| Seen {
                packs: Packs::default(),
                listed_at: asked,
            });
            seen.packs
                .follow(store, cluster, needed, &|_| true, 4 * self.piece_bytes)
                .await?;
            seen.listed_at = listed_at;
        }
        Ok(seen
            .iter()
            .flat_map(|seen| seen.packs.of(key))
            .cloned()
            .collect())
    }

    /// Joins packed pieces, and uploads them as own pieces of their series. Returns those.
    ///
    /// Damaged pieces are left out. It fails if a pack was deleted, so that the caller lists again.
    pub(super) async fn unpack(&self, folder: &Path, packed: &[Packed]) -> Result<Vec<Object>> {
        let store = &self.archive.store;
        let requests: Vec<_> = packed
            .iter()
            .cloned()
            .map(|packed| {
                let store = store.clone();
                (
                    packed.object.bytes,
                    boxed(async move { packed.get(&store).await }),
                )
            })
            .collect();
        let mut fetched = ReadAhead::new(self.piece_bytes / 4, requests.into_iter());
        let mut written = Vec::new();
        let mut joined = None::<(Object, Piece)>;
        for next in packed {
            let object = next.object;
            let piece = match fetched.next().await {
                Err(ArchiveError::Damaged(why)) if store.has(next.pack()).await? => {
                    tracing::error!("{why}: the archive goes on without it");
                    continue;
                }
                read => read?,
            };
            if let Some((so_far, entries)) = &mut joined
                && so_far.series == object.series
                && so_far.last.position >= object.start().position
                && so_far.bytes < self.uplink.object_bytes().min(self.piece_bytes)
            {
                entries.merge(piece);
                so_far.last = object.last;
                so_far.bytes += object.bytes;
            } else if let Some((object, piece)) = joined.replace((object, piece)) {
                written.push(self.put_piece(folder, object, piece).await?);
            }
        }
        if let Some((object, piece)) = joined {
            written.push(self.put_piece(folder, object, piece).await?);
        }
        Ok(written)
    }

    /// Uploads an own piece, and returns it with its size.
    pub(super) async fn put_piece(
        &self,
        folder: &Path,
        mut object: Object,
        piece: Piece,
    ) -> Result<Object> {
        let body = spawn_blocking(move || piece.encode()).await?;
        object.bytes = body.iter().map(|part| part.len() as u64).sum();
        let path = object.path(folder);
        self.uplink
            .put(&self.archive.store, FIRST, &path, body)
            .await?;
        Ok(object)
    }

    /// Covers and deletes the packs that their hosts should have deleted long ago.
    pub(super) async fn retire_packs(&self, cluster: u64, marks: &mut Marks) -> Result<()> {
        let store = &self.archive.store;
        let listed = Pack::list(store, cluster, Timestamp::ZERO).await?;
        let age_max = 2 * packer::period(&self.archive);
        let oldest = before(self.now().unwrap_or_default(), age_max);
        // The time in a name may be far ahead, so the time since an earlier listing counts, too.
        let marked = marks.0.take_if(|(at, _)| at.elapsed() >= age_max);
        let marked = marked.map_or_default(|(_, marked)| marked);
        marks.0.get_or_insert_with(|| {
            let last = listed.iter().map(|pack| (pack.run, pack.number));
            (Instant::now(), last.collect())
        });
        let mut outcome = Ok(());
        for run in listed.chunk_by(|one, next| one.run == next.run) {
            let is_old =
                |pack: &Pack| pack.time < oldest || Some(&pack.number) <= marked.get(&pack.run);
            let Some(last) = run.iter().rposition(is_old) else {
                continue;
            };
            let mut needed = Pack::needed(run);
            needed.retain(|pack| pack.number <= run[last].number);
            let were_needed = !needed.is_empty();
            self.cover(cluster, needed).await?;
            let deleted =
                store.delete(run[..=last].iter().map(|pack| pack.path(cluster)).collect());
            if let Err(error) = deleted.await {
                if were_needed {
                    put_cover(store, cluster, run[last]).await?;
                }
                outcome = Err(error);
            }
        }
        outcome
    }

    /// Uploads the pieces of these packs that their logs lack.
    async fn cover(&self, cluster: u64, needed: Vec<Pack>) -> Result<()> {
        let store = &self.archive.store;
        let mut packs = Packs::default();
        packs
            .follow(store, cluster, needed, &|_| true, 4 * self.piece_bytes)
            .await?;
        for key in packs.keys() {
            let folder = key.folder(cluster);
            let own = store.objects(&folder, Timestamp::ZERO).await?;
            // A log without own objects has expired.
            if !own.is_empty() {
                self.unpack(&folder, &Packed::behind(packs.of(key), &own))
                    .await?;
            }
        }
        Ok(())
    }
}
