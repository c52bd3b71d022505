//! The file `starting`, which exists from the start of a host until its copies have caught up.
//!
//! A start that finds the file follows one that has ended early. It then notes each call of a state
//! machine in a slot of the file, and clears the slot after the call. No note is synced, because
//! the system keeps what a dead process has written.

use std::io::{self, ErrorKind, IoSlice, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_journal::DiskFile;
use quorate_node::runtime::any_disk::AnyFile;
use quorate_node::runtime::files::Reader;
use quorate_node::runtime::tasks::leave_worker;
use quorate_node::runtime::threads::is_simulated;
use quorate_node::runtime::{files, lock};

use super::record::{Call, Note};

const FILE: &str = "starting";
/// Magic bytes and version. The first slot has them, and the id of the system's boot.
const HEAD: &[u8; 9] = b"QRTCALLS\x01";
const SLOT_BYTES: usize = 32;
/// Longest wait of a suspect for the one before it, which may never end.
const TURN_TIMEOUT: Duration = Duration::from_secs(20);

/// Notes of the calls that run in this process.
pub(super) struct Notes {
    path: PathBuf,
    boot: Option<u64>,
    /// Each call reads this, so it is outside the lock.
    is_on: AtomicBool,
    state: Mutex<State>,
    turn_ended: Condvar,
}

#[derive(Default)]
struct State {
    file: Option<AnyFile>,
    /// Number of the slots that were ever used.
    slots: u64,
    free: Vec<u64>,
    suspects: Vec<Call>,
    is_turn_taken: bool,
}

/// Note of a call that runs. Dropping it clears the note.
pub(super) struct Noted<'a> {
    notes: &'a Notes,
    slot: u64,
    has_turn: bool,
}

impl Notes {
    pub(super) fn new(dir: &Path, boot: Option<u64>) -> Self {
        Self {
            path: dir.join(FILE),
            boot,
            is_on: false.into(),
            state: Mutex::default(),
            turn_ended: Condvar::new(),
        }
    }

    /// Returns the notes of the last process, or `None` if that has not ended early. Blocks.
    pub(super) fn read_former(&self) -> io::Result<Option<Vec<Note>>> {
        let mut bytes = Vec::new();
        match Reader::open(&self.path) {
            Ok(mut file) => file.read_to_end(&mut bytes)?,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut slots = bytes.chunks(SLOT_BYTES);
        // After a loss of power, the disk may have any earlier note.
        if slots.next() != Some(&self.head()[..]) {
            return Ok(Some(Vec::new()));
        }
        let notes = slots.filter_map(|slot| postcard::from_bytes::<Option<Note>>(slot).ok()?);
        Ok(Some(notes.collect()))
    }

    fn head(&self) -> [u8; SLOT_BYTES] {
        slot_of(&(HEAD, self.boot))
    }

    /// Creates the file anew, unless this process has it open. Blocks.
    pub(super) fn create_file(&self) -> io::Result<()> {
        if lock(&self.state).file.is_some() {
            return Ok(());
        }
        // An earlier host of this process may still hold the lock of the former file.
        self.remove_file()?;
        let file = files::create_alone(&self.path)?;
        file.write_at(0, &[IoSlice::new(&self.head())])?;
        lock(&self.state).file = Some(file);
        Ok(())
    }

    /// Removes the file, if there is one. Blocks.
    pub(super) fn remove_file(&self) -> io::Result<()> {
        lock(&self.state).file = None;
        match files::remove(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Notes all calls from now on, and runs these one at a time.
    pub(super) fn turn_on(&self, suspects: Vec<Call>) {
        lock(&self.state).suspects = suspects;
        self.is_on.store(true, Ordering::Relaxed);
    }

    pub(super) fn turn_off(&self) {
        self.is_on.store(false, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Notes a call that is about to run. A suspect first waits until no other suspect runs, so that
    /// a second end of the process points to one call.
    #[cold]
    pub(super) fn begin(&self, call: Call) -> Noted<'_> {
        let mut state = lock(&self.state);
        let is_suspect = state.suspects.contains(&call);
        if is_suspect && state.is_turn_taken && !is_simulated() {
            drop(state);
            state = leave_worker(|| self.wait_for_turn());
        }
        let has_turn = is_suspect && !state.is_turn_taken;
        state.is_turn_taken |= has_turn;
        let slot = state.free.pop().unwrap_or_else(|| {
            state.slots += 1;
            state.slots
        });
        state.write(slot, Some(Note { call, has_turn }));
        Noted {
            notes: self,
            slot,
            has_turn,
        }
    }

    fn wait_for_turn(&self) -> MutexGuard<'_, State> {
        let is_taken = |state: &mut State| state.is_turn_taken;
        let waited = self
            .turn_ended
            .wait_timeout_while(lock(&self.state), TURN_TIMEOUT, is_taken);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

impl State {
    fn write(&self, slot: u64, note: Option<Note>) {
        if let Some(file) = &self.file {
            // Logs have to run on a full disk, too. Without the note, nobody is blamed.
            let _ = file.write_at(slot * SLOT_BYTES as u64, &[IoSlice::new(&slot_of(&note))]);
        }
    }
}

impl Drop for Noted<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.notes.state);
        state.write(self.slot, None);
        state.free.push(self.slot);
        if self.has_turn {
            state.is_turn_taken = false;
            self.notes.turn_ended.notify_one();
        }
    }
}

fn slot_of(value: &impl serde::Serialize) -> [u8; SLOT_BYTES] {
    let mut slot = [0; SLOT_BYTES];
    postcard::to_slice(value, &mut slot).expect("the largest note has 23 bytes");
    slot
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::thread;

    use quorate_core::Position;
    use quorate_placement::{CopyId, LogId};

    use super::super::record::Work;
    use super::*;

    const fn call(index: u64) -> Call {
        Call {
            copy: CopyId::new(LogId::new(7), 1),
            work: Work::Command(Position(index)),
        }
    }

    fn notes_in(dir: &Path, suspects: Vec<Call>) -> Notes {
        let notes = Notes::new(dir, Some(5));
        notes.create_file().unwrap();
        notes.turn_on(suspects);
        notes
    }

    #[test]
    fn the_file_has_these_bytes_for_the_calls_that_run_and_counts_only_until_a_boot() {
        let dir = tempfile::tempdir().unwrap();
        let notes = notes_in(dir.path(), vec![call(3)]);
        let ended = notes.begin(call(2));
        let _running = notes.begin(call(3));
        drop(ended);
        let mut golden = [0; 3 * SLOT_BYTES];
        golden[..11].copy_from_slice(b"QRTCALLS\x01\x01\x05");
        golden[2 * SLOT_BYTES..][..6].copy_from_slice(b"\x01\x07\x01\0\x03\x01");
        assert_eq!(std::fs::read(dir.path().join(FILE)).unwrap(), golden);

        let read = |boot| Notes::new(dir.path(), Some(boot)).read_former().unwrap();
        let note = Note {
            call: call(3),
            has_turn: true,
        };
        assert_eq!(read(5), Some(vec![note]));
        assert_eq!(read(6), Some(Vec::new()));
        notes.remove_file().unwrap();
        assert_eq!(read(5), None);
    }

    #[test]
    fn each_suspect_runs_alone_among_the_suspects() {
        let dir = tempfile::tempdir().unwrap();
        let notes = notes_in(dir.path(), (1..=4).map(call).collect());
        thread::scope(|scope| {
            for index in 1..=4 {
                let notes = &notes;
                scope.spawn(move || {
                    for _ in 0..50 {
                        let _noted = notes.begin(call(index));
                        let note = Note {
                            call: call(index),
                            has_turn: true,
                        };
                        assert_eq!(notes.read_former().unwrap(), Some(vec![note]));
                    }
                });
            }
        });
    }
}
