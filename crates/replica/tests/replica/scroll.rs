//! State machine that keeps all commands.

use bytes::Bytes;
use quorate_core::parts::StoresHashes;
use quorate_core::{
    ApplyContext, DiskState, Encoding, EncodingError, MalformedSnapshot, Restorer, SnapshotSource,
    StateMachine, Timestamp,
};
use serde::{Deserialize, Serialize};

/// Keeps every command. `panic` panics once it is kept, `halt` halts, `unsavable` fails all saves,
/// and `wake` sets a deadline a second ahead. `flaky` panics only in a restored state. A snapshot
/// with `unwritable` cannot be prepared, and one with `unreadable` cannot be restored.
#[derive(Debug, Default)]
pub(crate) struct Scroll {
    pub(crate) lines: Vec<(u64, Vec<u8>)>,
    pub(crate) time: u64,
    pub(crate) wakeup: Option<u64>,
    /// Latest version of commands that this program knows. `two` is a command of version 2.
    pub(crate) version: u16,
    /// Note of the last save, if the state is on disk. It is empty before the first.
    pub(crate) note: Option<Bytes>,
    pub(crate) is_restored: bool,
    /// `Some` if it stands for a typed machine.
    pub(crate) hashes: Option<StoresHashes>,
}

impl Scroll {
    fn has(&self, command: &[u8]) -> bool {
        self.lines.iter().any(|(_, line)| line == command)
    }
}

impl DiskState<Self> for Scroll {
    fn note(&self) -> Option<Bytes> {
        self.note.clone().filter(|note| !note.is_empty())
    }

    fn save(&mut self, note: &[u8]) -> Result<(), String> {
        if self.has(b"unsavable") {
            return Err("the disk has failed".to_owned());
        }
        self.note = Some(Bytes::copy_from_slice(note));
        Ok(())
    }

    fn restorer(&self) -> Restorer<Self> {
        std::sync::Arc::new(Self::restore)
    }
}

pub(crate) struct Lines(Vec<Bytes>);

/// Value that cannot be decoded from its own encoding.
#[derive(Serialize, Deserialize)]
struct Lossy {
    #[serde(skip_serializing)]
    _field: u8,
}

impl SnapshotSource for Lines {
    fn prepare(&mut self) -> Result<(), EncodingError> {
        if self.0.iter().any(|line| line == "unwritable") {
            Encoding::Postcard.encode(&Lossy { _field: 0 })?;
        }
        Ok(())
    }

    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        self.0.pop()
    }
}

impl StateMachine for Scroll {
    type Reply = u64;
    type Snapshot = Lines;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> u64 {
        self.lines.push((at.time.0, command.to_vec()));
        if command == b"wake" {
            self.wakeup = Some(at.time.0 + 1_000);
        }
        assert!(command != b"panic", "a slip");
        assert!(command != b"flaky" || !self.is_restored, "another slip");
        self.lines.len() as u64
    }

    fn halted(&self) -> Option<&str> {
        let last = self.lines.last();
        last.filter(|(_, line)| line == b"halt").map(|_| "as told")
    }

    fn disk_state(&mut self) -> Option<&mut dyn DiskState<Self>> {
        self.note.is_some().then_some(self)
    }

    fn stores_hashes(&self) -> StoresHashes {
        self.hashes.unwrap_or(StoresHashes::Never)
    }

    fn release_state(&mut self) -> bool {
        self.lines.clear();
        true
    }

    fn adds_data(&self, command: &[u8]) -> bool {
        command.starts_with(b"+")
    }

    fn command_version(&self) -> u16 {
        self.version
    }

    fn reject_above(&self, command: &[u8], common: u16) -> Option<u64> {
        (command == b"two" && common < 2).then_some(0)
    }

    fn advance(&mut self, time: Timestamp) {
        self.time = time.0;
        self.wakeup = self.wakeup.filter(|at| *at > time.0);
    }

    fn wakeup(&self) -> Option<Timestamp> {
        self.wakeup.map(Timestamp)
    }

    fn snapshot(&self) -> Lines {
        Lines(
            self.lines
                .iter()
                .rev()
                .map(|(_, line)| line.clone().into())
                .collect(),
        )
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        let lines = chunks.map(|line| (0, line.to_vec())).collect();
        let this = Self {
            lines,
            is_restored: true,
            ..Self::default()
        };
        if this.has(b"unreadable") {
            return Err(MalformedSnapshot("as told"));
        }
        Ok(this)
    }

    fn digest(&self) -> u64 {
        self.lines.iter().fold(7, |digest, (_, line)| {
            line.iter().fold(digest ^ 1, |d: u64, byte| {
                d.wrapping_mul(31) + u64::from(*byte)
            })
        })
    }
}
