//! Packs: the newest pieces of many logs in one object, because a store bills each upload.
//!
//! ```text
//! name  = TIME_RUN_NUMBER_NEEDED_pieces-COUNT
//! body  = entry … | piece …
//! entry = 16 numbers (u64, little-endian) | CRC-32C of the path and those numbers
//! ```
//!
//! Entries have a fixed size, and each entry and piece has a checksum. So damage costs only the
//! pieces that it hits, and a reader can fetch one piece alone.
//!
//! A pack is temporary. It is deleted once its logs have *own* objects with the same entries. A
//! series begins with an own object, and links only to own objects. So packed pieces matter only
//! behind the last own object of a log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::{StreamExt, stream};
use object_store::path::Path;
use quorate_core::{Epoch, NodeId, Position, Timestamp};
use quorate_node::runtime::knob::Knob;
use quorate_placement::LogId;

use super::inventory::{Key, folder_of};
use super::name::{Content, Link, Object, Series, SeriesId, numbers};
use super::piece::Piece;
use super::store::{HEAD_BYTES, Store, WITH_PACKS, checksum};
use crate::archive::{ArchiveError, Point, Result};

const FIELDS: usize = 16;
const ENTRY_BYTES: usize = FIELDS * size_of::<u64>() + size_of::<u32>();
/// Size up to which a pack is read as a whole, which saves a request for each of its pieces.
const SMALL_BYTES: Knob = Knob::new("pack that is read as a whole", 512 << 10, 64);
/// Number of the packs that are read together.
const AT_ONCE: Knob = Knob::new("packs that are read together", 32, 1);

/// A pack, as a listing shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pack {
    /// Random number of the packs that one host writes in a row.
    pub(crate) run: u64,
    pub(crate) number: u64,
    /// The earlier packs of the run are covered by own objects. A store may refuse to delete them.
    pub(crate) needed_from: u64,
    /// Latest log time of its pieces.
    pub(crate) time: Timestamp,
    pub(crate) pieces: u64,
    pub(crate) bytes: u64,
}

/// A piece on its way into a pack.
pub(crate) struct Item {
    pub(crate) key: Key,
    pub(crate) object: Object,
    pub(crate) body: Bytes,
}

/// A piece in a pack.
#[derive(Clone)]
pub(crate) struct Packed {
    pub(crate) object: Object,
    pack: Arc<Path>,
    offset: u64,
    checksum: u64,
    /// `None` if it has to be fetched.
    body: Option<Bytes>,
}

pub(crate) fn folder(cluster: u64) -> Path {
    folder_of(cluster).join("packs")
}

impl Pack {
    pub(crate) fn path(&self, cluster: u64) -> Path {
        folder(cluster).join(format!(
            "{:015}_{}_{}_{}_pieces-{}",
            self.time.0, self.run, self.number, self.needed_from, self.pieces
        ))
    }

    fn parse(name: &str, bytes: u64) -> Option<Self> {
        let (fields, pieces) = name.split_once("_pieces-")?;
        let [time, run, number, needed_from] =
            numbers(&fields.replace('_', "-"))?.try_into().ok()?;
        Some(Self {
            run,
            number,
            needed_from,
            time: Timestamp(time),
            pieces: pieces.parse::<u32>().ok()?.into(),
            bytes,
        })
    }

    /// Lists the packs that have a piece from this log time on, by run and number.
    pub(crate) async fn list(store: &Store, cluster: u64, since: Timestamp) -> Result<Vec<Self>> {
        let mut all = store.list(&folder(cluster), since, Self::parse).await?;
        all.sort_unstable();
        Ok(all)
    }

    /// Returns those of the `listed` packs that no later one calls covered.
    pub(crate) fn needed(listed: &[Self]) -> Vec<Self> {
        let runs = listed.chunk_by(|one, next| one.run == next.run);
        let needed = runs.flat_map(|run| {
            let from = run.iter().map(|pack| pack.needed_from).max();
            run.iter().filter(move |pack| Some(pack.number) >= from)
        });
        needed.copied().collect()
    }

    /// Returns the body of the pack with this path.
    pub(crate) fn encode(path: &Path, items: &[Item]) -> Vec<Bytes> {
        let mut index = Vec::new();
        let mut offset = (HEAD_BYTES + items.len() * ENTRY_BYTES) as u64;
        for item in items {
            let fields = item.fields(offset).map(u64::to_le_bytes);
            let fields = Bytes::copy_from_slice(fields.as_flattened());
            index.extend_from_slice(&fields);
            index.extend(checksum(path, &[fields]));
            offset += item.body.len() as u64;
        }
        let bodies = items.iter().map(|item| item.body.clone());
        [index.into()].into_iter().chain(bodies).collect()
    }

    /// Returns its pieces whose entries are sound, with their bodies if it is small.
    async fn read(self, store: Store, cluster: u64) -> Result<Vec<(Key, Packed)>> {
        let path = Arc::new(self.path(cluster));
        let index_bytes = HEAD_BYTES as u64 + self.pieces * ENTRY_BYTES as u64;
        let wanted = if self.bytes <= SMALL_BYTES.get_u64() {
            self.bytes
        } else {
            index_bytes.min(self.bytes)
        };
        if wanted <= HEAD_BYTES as u64 {
            return Ok(Vec::new());
        }
        let bytes = match store.get_range(&path, 0..wanted).await {
            // It was covered meanwhile, and the caller lists the own objects afterwards.
            Err(ArchiveError::Damaged(_)) => return Ok(Vec::new()),
            read => read?,
        };
        let entries = bytes
            .get(HEAD_BYTES..)
            .unwrap_or_default()
            .as_chunks::<ENTRY_BYTES>();
        let entries = entries.0.iter().take(self.pieces as usize);
        Ok(entries
            .filter_map(|entry| Packed::decode(&path, &bytes, entry))
            .collect())
    }
}

impl Item {
    fn fields(&self, offset: u64) -> [u64; FIELDS] {
        let Object { last, series, .. } = self.object;
        let start = self.object.start();
        let linked = series.link.map_or_default(|link| link.series);
        [
            self.key.log.get().into(),
            self.key.history,
            series.id.epoch.round,
            series.id.epoch.node.0,
            series.id.since,
            linked.epoch.round,
            linked.epoch.node.0,
            linked.since,
            // No object ends at index zero, so that stands for no link.
            series.link.map_or(0, |link| link.upto.0),
            start.position.next().0,
            start.time.0,
            last.position.0,
            last.time.0,
            offset,
            self.body.len() as u64,
            crc32c::crc32c(&self.body).into(),
        ]
    }
}

impl Packed {
    /// Reads an entry that lies within the `read` bytes of a pack. `None` if it is damaged.
    fn decode(pack: &Arc<Path>, read: &Bytes, entry: &[u8]) -> Option<(Key, Self)> {
        let (mut fields, stored) = entry.split_last_chunk()?;
        if *stored != checksum(pack, &[read.slice_ref(fields)]) {
            return None;
        }
        let mut next = || fields.get_u64_le();
        let key = Key {
            log: LogId::new(next().try_into().ok()?),
            history: next(),
        };
        let [id, linked] = [(); 2].map(|()| SeriesId {
            epoch: Epoch {
                round: next(),
                node: NodeId(next()),
            },
            since: next(),
        });
        let upto = Position(next());
        let link = (upto != Position::ZERO).then_some(Link {
            series: linked,
            upto,
        });
        let [first, last] = [(); 2].map(|()| Point::new(Position(next()), Timestamp(next())));
        let mut object = Series { id, link }.object(last, Content::Piece(first));
        let offset = next();
        object.bytes = next();
        let body = read.get(offset as usize..offset.checked_add(object.bytes)? as usize);
        let this = Self {
            object,
            pack: Arc::clone(pack),
            offset,
            checksum: next(),
            body: body.map(|body| read.slice_ref(body)),
        };
        Some((key, this))
    }

    pub(crate) fn pack(&self) -> &Path {
        &self.pack
    }

    /// Returns the piece. It counts as damaged if its pack has been deleted.
    pub(crate) async fn get(self, store: &Store) -> Result<Piece> {
        let range = self.offset..self.offset + self.object.bytes;
        let body = match self.body {
            Some(body) => body,
            None => store.get_range(&self.pack, range).await?,
        };
        if u64::from(crc32c::crc32c(&body)) != self.checksum {
            let why = format!("the piece {} in {} is damaged", self.object, self.pack);
            return Err(ArchiveError::Damaged(why));
        }
        Piece::decode(&self.pack, &body)
    }

    /// Returns those of `all` that continue the `own` objects of their log, in order.
    ///
    /// The packs have to be read first: a pack that is deleted later has its own objects by then.
    pub(crate) fn behind(all: &[Self], own: &[Object]) -> Vec<Self> {
        let place = |object: &Object| (object.series.id, object.last.position);
        let entries = own
            .iter()
            .filter(|object| object.is_piece() || object.base().is_some());
        let end = entries.map(place).max();
        let later = all
            .iter()
            .filter(|packed| Some(place(&packed.object)) > end);
        let mut later: Vec<_> = later.cloned().collect();
        later.sort_by_key(|packed| place(&packed.object));
        later
    }
}

/// The pieces in the packs of one cluster.
#[derive(Default)]
pub(crate) struct Packs {
    pieces: BTreeMap<Key, Vec<Packed>>,
    read: BTreeSet<Pack>,
}

impl Packs {
    /// Reads the `packs` that it lacks, and forgets all others. It keeps the pieces of the wanted
    /// logs, and up to `bytes_max` of their bodies.
    pub(crate) async fn follow(
        &mut self,
        store: &Store,
        cluster: u64,
        packs: Vec<Pack>,
        is_wanted: &(dyn Fn(Key) -> bool + Sync),
        bytes_max: u64,
    ) -> Result<()> {
        let packs = BTreeSet::from_iter(packs);
        let gone: BTreeSet<_> = self
            .read
            .difference(&packs)
            .map(|pack| pack.path(cluster))
            .collect();
        self.read.retain(|pack| packs.contains(pack));
        self.pieces.retain(|_, pieces| {
            pieces.retain(|packed| !gone.contains(&*packed.pack));
            !pieces.is_empty()
        });
        let bodies = self
            .pieces
            .values()
            .flatten()
            .filter_map(|packed| packed.body.as_ref());
        let mut bytes: u64 = bodies.map(|body| body.len() as u64).sum();
        let mut reads = Vec::new();
        for &pack in packs.difference(&self.read) {
            let read = pack.read(store.clone(), cluster);
            reads.push(async move { (pack, read.await) });
        }
        let mut reads = stream::iter(reads).buffer_unordered(AT_ONCE.get());
        while let Some((pack, read)) = reads.next().await {
            for (key, mut packed) in read?.into_iter().filter(|(key, _)| is_wanted(*key)) {
                let body = packed
                    .body
                    .filter(|body| bytes + body.len() as u64 <= bytes_max);
                // A slice would keep the whole pack in memory.
                packed.body = body.map(|body| Bytes::copy_from_slice(&body));
                bytes += packed.body.as_ref().map_or(0, |body| body.len() as u64);
                self.pieces.entry(key).or_default().push(packed);
            }
            self.read.insert(pack);
        }
        Ok(())
    }

    pub(crate) fn of(&self, key: Key) -> &[Packed] {
        self.pieces.get(&key).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn keys(&self) -> Vec<Key> {
        self.pieces.keys().copied().collect()
    }
}

/// Writes a pack without pieces, which calls all packs of a run up to `last` covered.
pub(crate) async fn put_cover(store: &Store, cluster: u64, last: Pack) -> Result<()> {
    let cover = Pack {
        needed_from: last.number + 1,
        pieces: 0,
        ..last
    };
    store
        .put_as(WITH_PACKS, &cover.path(cluster), Vec::new())
        .await
}
