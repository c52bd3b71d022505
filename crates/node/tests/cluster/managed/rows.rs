//! A state machine on bytes. The tests of `quorate-runtime-sim` use it too.

use bytes::Bytes;
use quorate_core::{ApplyContext, MalformedSnapshot, SnapshotSource, StateMachine};
use quorate_node::ClusterMachine;

/// All commands. Each is one chunk of a snapshot.
#[derive(Default)]
pub(super) struct Rows {
    pub(super) rows: Vec<Bytes>,
    /// Name of the log, which is no part of the state.
    pub(super) name: String,
}

pub(super) struct RowsSnapshot(std::vec::IntoIter<Bytes>);

impl SnapshotSource for RowsSnapshot {
    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        self.0.next()
    }
}

impl StateMachine for Rows {
    type Reply = bool;
    type Snapshot = RowsSnapshot;

    fn apply(&mut self, _: ApplyContext, row: &[u8]) -> bool {
        self.rows.push(Bytes::copy_from_slice(row));
        true
    }

    fn reject(&self, row: &[u8]) -> Option<bool> {
        row.is_empty().then_some(false)
    }

    fn snapshot(&self) -> RowsSnapshot {
        RowsSnapshot(self.rows.clone().into_iter())
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Ok(Self {
            rows: chunks.collect(),
            name: String::new(),
        })
    }

    fn on_replace(&mut self, former: &mut Self) {
        self.name = std::mem::take(&mut former.name);
    }

    fn digest(&self) -> u64 {
        self.rows.len() as u64
    }
}

impl ClusterMachine for Rows {
    type Query = ();
    type Answer = (String, Vec<usize>);

    fn answer_query(&self, (): ()) -> Self::Answer {
        (
            self.name.clone(),
            self.rows.iter().map(Bytes::len).collect(),
        )
    }
}
