//! Bases: a [`Head`] and a snapshot, cut into parts. Each part is an object, so no request holds a
//! whole state, and a failed one is repeated alone.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use quorate_core::{Epoch, SnapshotSource};
use quorate_node::embedded::pieces::Pieces;
use quorate_node::runtime::system::random;
use quorate_node::runtime::tasks::spawn_blocking;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::name::{Base, Content, Object, Series};
use super::store::{FIRST, Store};
use super::uplink::Uplink;
use super::{Digest, encode};
use crate::archive::{ArchiveError, Point, Result};

/// Pauses before a part is sent again, in seconds.
const PAUSES: [u64; 3] = [1, 2, 4];

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) form: Form,
    pub(crate) digest: Option<Digest>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Form {
    /// The snapshot of a replica, whose last entry has this epoch. Its sessions tell which of the
    /// later commands are repeated.
    Replica(Epoch),
    /// Only the snapshot of the machine, as in a backup.
    Machine { has_lengths: bool },
}

/// Writer of one base.
pub(crate) struct Upload {
    store: Store,
    folder: Path,
    series: Series,
    last: Point,
    pub(crate) base: Base,
    part: Vec<Bytes>,
    /// Size of that part.
    bytes: u64,
    pub(crate) uplink: Arc<Uplink>,
}

impl Upload {
    pub(crate) fn new(
        store: &Store,
        folder: &Path,
        series: Series,
        last: Point,
        head: Head,
    ) -> Self {
        Self {
            store: store.clone(),
            folder: folder.clone(),
            series,
            last,
            base: Base {
                attempt: random() as u32,
                parts: 0,
                rules: 0,
                follows_gap: true,
            },
            part: vec![encode(&head).into()],
            bytes: 0,
            uplink: Arc::new(Uplink::new()),
        }
    }

    /// Uploads a whole snapshot, and returns its last part.
    pub(crate) async fn send(
        mut self,
        snapshot: Box<dyn SnapshotSource>,
        on_bytes: &(dyn Fn(usize) + Sync),
    ) -> Result<Object> {
        let prepared = spawn_blocking(move || Pieces::new(snapshot, false)).await?;
        let mut chunks = prepared.map_err(|error| ArchiveError::State(error.to_string()))?;
        // The last call also frees the snapshot, which takes long.
        while let Some((chunk, rest)) =
            spawn_blocking(move || Some((chunks.next()?, chunks))).await?
        {
            on_bytes(chunk.len());
            self.append(chunk).await?;
            chunks = rest;
        }
        self.finish().await
    }

    pub(crate) async fn append(&mut self, chunk: Bytes) -> Result<()> {
        let Base {
            attempt,
            parts: number,
            ..
        } = self.base;
        if self.bytes >= self.uplink.object_bytes() {
            self.put(Content::Part { attempt, number }).await?;
            self.base.parts += 1;
            self.bytes = 0;
        }
        self.bytes += chunk.len() as u64;
        self.part.push(chunk);
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<Object> {
        let mut object = self.series.object(self.last, Content::Base(self.base));
        object.bytes = self.part.iter().map(|chunk| chunk.len() as u64).sum();
        self.put(object.content).await?;
        Ok(object)
    }

    async fn put(&mut self, content: Content) -> Result<()> {
        let path = self.series.object(self.last, content).path(&self.folder);
        let part = std::mem::take(&mut self.part);
        // One failure must not waste the parts before it.
        for pause in PAUSES.into_iter().filter(|_| self.base.parts > 0) {
            if self
                .uplink
                .put(&self.store, FIRST, &path, part.clone())
                .await
                .is_ok()
            {
                return Ok(());
            }
            sleep(Duration::from_secs(pause)).await;
        }
        self.uplink.put(&self.store, FIRST, &path, part).await
    }
}
