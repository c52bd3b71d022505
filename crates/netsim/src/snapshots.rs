//! Snapshots of a member, in memory. Writing and reading them takes no time.

use bytes::Bytes;
use quorate_core::{
    Effect, Effects, Event, Replica, ReplicatedLog, Restored, SnapshotMeta, SnapshotSource,
};

use crate::machine::Writes;

#[derive(Default)]
pub(crate) struct Snapshots {
    stored: Vec<(SnapshotMeta, Bytes)>,
    /// Start of the snapshot that is being fetched.
    incoming: Vec<u8>,
}

impl Snapshots {
    /// Performs an effect on snapshots, and returns the event that answers it. Ignores other effects.
    pub(crate) fn perform<L: ReplicatedLog>(
        &mut self,
        effect: Effect<L, Writes>,
        replica: &mut Replica<L, Writes>,
        out: &mut Effects<L, Writes>,
    ) -> Option<Event<L::Message>> {
        match effect {
            Effect::TakeSnapshot {
                position,
                epoch,
                mut image,
                ..
            } => {
                let chunks = std::iter::from_fn(|| image.next_chunk(1 << 20));
                let data: Bytes = chunks.flatten().collect();
                let snapshot = SnapshotMeta {
                    position,
                    epoch,
                    bytes: data.len() as u64,
                    checksum: 0,
                };
                self.stored.push((snapshot, data));
                Some(Event::SnapshotStored { snapshot })
            }
            Effect::ReadChunk {
                to,
                snapshot,
                offset,
                length,
            } => {
                let range =
                    offset as usize..snapshot.bytes.min(offset + u64::from(length)) as usize;
                let data = self.find(snapshot).map(|data| data.slice(range));
                Some(Event::ChunkRead {
                    to,
                    snapshot,
                    offset,
                    data,
                })
            }
            Effect::Receive { snapshot } => {
                self.incoming.clear();
                Some(Event::Received { snapshot, upto: 0 })
            }
            Effect::WriteChunk {
                snapshot,
                offset,
                data,
            } => Some(self.write(snapshot, offset, &data)),
            Effect::Load { snapshot } => {
                let state = Restored::read(snapshot, &mut self.find(snapshot).into_iter());
                replica.loaded(state.expect("the snapshot was stored"), out);
                None
            }
            _ => None,
        }
    }

    fn write<M>(&mut self, snapshot: SnapshotMeta, offset: u64, data: &[u8]) -> Event<M> {
        // The replica asks again for chunks behind a gap.
        if offset == self.incoming.len() as u64 {
            self.incoming.extend_from_slice(data);
        }
        let upto = self.incoming.len() as u64;
        if upto < snapshot.bytes {
            return Event::Received { snapshot, upto };
        }
        let data = std::mem::take(&mut self.incoming);
        self.stored.push((snapshot, data.into()));
        Event::Fetched { snapshot }
    }

    fn find(&self, snapshot: SnapshotMeta) -> Option<Bytes> {
        let found = self.stored.iter().find(|(meta, _)| *meta == snapshot);
        found.map(|(_, data)| data.clone())
    }
}
