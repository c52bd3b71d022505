//! Machines on disk, whose folders outlast their processes, get lost, or are replaced by others.
//!
//! A folder is recorded whenever a clean stop could leave one. A start gets the last folder of its
//! copy, an older one, that of another host, or none. The usual checks then see a wrong state.

use bytes::Bytes;
use quorate_core::{Incarnation, Rng, SnapshotSource, StateMachine};
use quorate_engine::{KeptNote, KeptState};

use super::At;
use super::host::Running;
use crate::machine::AnyMachine;

/// Number of folders that are remembered.
const FOLDERS_MAX: usize = 256;

struct Folder {
    at: At,
    chunks: Vec<Bytes>,
    note: KeptNote,
}

/// Folders that the machines of a run have left, oldest first.
pub(super) struct Folders {
    all: Vec<Folder>,
    rng: Rng,
}

impl Folders {
    /// Returns the folders of a run, or `None` if its machines are in memory.
    pub(super) fn of_run(seed: u64) -> Option<Self> {
        (seed % 5 == 2).then(|| Self {
            all: Vec::new(),
            rng: Rng::new(seed),
        })
    }

    /// Records the folder that a log would leave if it stopped now. Returns `true` if there is one.
    pub(super) fn record(&mut self, at: At, running: &Running<'_>, disk: Incarnation) -> bool {
        let Some(state) = running.engine.state_note() else {
            return false;
        };
        let mut snapshot = running.engine.machine().snapshot();
        snapshot.prepare().expect("a workload can store its state");
        if self.all.len() == FOLDERS_MAX {
            self.all.remove(0);
        }
        self.all.push(Folder {
            at,
            chunks: std::iter::from_fn(|| snapshot.next_chunk(1 << 20)).collect(),
            note: KeptNote::new(running.admission.status().id, disk, state),
        });
        true
    }

    /// Returns the machine that a start finds.
    pub(super) fn open(&mut self, at: At) -> Option<KeptState<AnyMachine>> {
        let mut of_log = self
            .all
            .iter()
            .rev()
            .filter(|folder| folder.at.log == at.log);
        let folder = match self.rng.below(6) {
            0 => None,
            1 => of_log.find(|folder| folder.at != at),
            2 => of_log
                .filter(|folder| folder.at == at)
                .nth(1 + self.rng.below(3) as usize),
            _ => of_log.find(|folder| folder.at == at),
        }?;
        let machine = AnyMachine::restore(&mut folder.chunks.iter().cloned()).ok()?;
        Some(KeptState {
            machine,
            note: folder.note.clone(),
        })
    }
}
