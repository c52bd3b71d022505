//! The file `starting`, which exists from the start of a host until its copies have caught up.
//!
//! A start that finds the file follows one that has ended early. It then notes each call of a state
//! machine in a slot of the file, and clears the slot after the call. The system keeps what a dead
//! process has written, so notes usually need no sync.
//!
//! After a new boot, the disk may have any earlier note. That is enough for a suspicion, but not for
//! blame. In some sandboxes each start is a new boot, so such a start syncs the notes that can blame.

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
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::bans::Fingerprint;
use super::record::{Call, Note, Suspects};

const FILE: &str = "starting";
/// Magic bytes and version.
const MAGIC: [u8; 9] = *b"QRTCALLS\x01";
const SLOT_BYTES: usize = 32;
/// Longest time for which a suspect keeps the others waiting, because it may never end.
const TURN_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for one beside which the process has ended before. It may be a long load.
const SPARED_TURN_TIMEOUT: Duration = Duration::from_secs(300);

/// First slot of the file.
#[derive(Serialize, Deserialize)]
struct Head {
    magic: [u8; 9],
    /// Id of the system's boot.
    boot: Option<u64>,
    syncs_turns: bool,
}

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
    suspects: Suspects,
    /// Time at which the turn of the suspect that runs times out. `None` while none runs.
    turn: Option<Instant>,
    /// `true` if the note of a call that has the turn is synced, and so is its end.
    syncs_turns: bool,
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
        let head = slots
            .next()
            .and_then(|slot| postcard::from_bytes::<Head>(slot).ok());
        let Some(head) = head.filter(|head| head.magic == MAGIC) else {
            return Ok(Some(Vec::new()));
        };
        let is_new_boot = head.boot != self.boot;
        lock(&self.state).syncs_turns = is_new_boot;
        let notes = slots.filter_map(|slot| postcard::from_bytes::<Option<Note>>(slot).ok()?);
        let notes = notes.map(|note| Note {
            has_turn: note.has_turn && (head.syncs_turns || !is_new_boot),
            ..note
        });
        Ok(Some(notes.collect()))
    }

    /// Creates the file anew, unless this process has it open. Blocks.
    pub(super) fn create_file(&self) -> io::Result<()> {
        if lock(&self.state).file.is_some() {
            return Ok(());
        }
        // An earlier host of this process may still hold the lock of the former file.
        self.remove_file()?;
        let file = files::create_alone(&self.path)?;
        let head = Head {
            magic: MAGIC,
            boot: self.boot,
            syncs_turns: lock(&self.state).syncs_turns,
        };
        file.write_at(0, &[IoSlice::new(&slot_of(&head))])?;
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
    pub(super) fn turn_on(&self, suspects: Suspects) {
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
    pub(super) fn begin(&self, call: Call, command: Fingerprint) -> Noted<'_> {
        let mut state = lock(&self.state);
        let suspects = &state.suspects;
        let is_suspect = suspects.calls.contains(&call) || suspects.commands.contains(&command);
        if is_suspect && state.time_to_wait().is_some() && !is_simulated() {
            drop(state);
            state = leave_worker(|| self.wait_for_turn());
        }
        let has_turn = is_suspect && state.turn.is_none();
        if has_turn {
            let is_spared = state.suspects.spared.contains(&call);
            let time = if is_spared {
                SPARED_TURN_TIMEOUT
            } else {
                TURN_TIMEOUT
            };
            state.turn = Some(Instant::now() + time);
        }
        let slot = state.free.pop().unwrap_or_else(|| {
            state.slots += 1;
            state.slots
        });
        let note = Note {
            call,
            has_turn,
            command,
        };
        state.write(slot, Some(note), has_turn);
        Noted {
            notes: self,
            slot,
            has_turn,
        }
    }

    fn wait_for_turn(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        while let Some(time) = state.time_to_wait() {
            let waited = self.turn_ended.wait_timeout(state, time);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        state
    }
}

impl State {
    /// Returns the longest time for which a suspect has to wait for the present turn, if it has to.
    fn time_to_wait(&self) -> Option<Duration> {
        let left = self.turn?.saturating_duration_since(Instant::now());
        (!left.is_zero()).then_some(left)
    }

    fn write(&self, slot: u64, note: Option<Note>, has_turn: bool) {
        if let Some(file) = &self.file {
            // Logs have to run on a full disk, too. Without the note, nobody is blamed.
            let _ = file.write_at(slot * SLOT_BYTES as u64, &[IoSlice::new(&slot_of(&note))]);
            if has_turn && self.syncs_turns {
                let _ = file.sync();
            }
        }
    }
}

impl Drop for Noted<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.notes.state);
        state.write(self.slot, None, self.has_turn);
        state.free.push(self.slot);
        if self.has_turn {
            state.turn = None;
            // The next turn may time out sooner than the one that they wait for.
            self.notes.turn_ended.notify_all();
        }
    }
}

fn slot_of(value: &impl Serialize) -> [u8; SLOT_BYTES] {
    let mut slot = [0; SLOT_BYTES];
    postcard::to_slice(value, &mut slot).expect("the largest note has 31 bytes");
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

    const fn note(index: u64, has_turn: bool) -> Note {
        Note {
            call: call(index),
            has_turn,
            command: Fingerprint::NONE,
        }
    }

    /// Starts a process in this boot. Returns its notes, and those that it has found.
    fn start(dir: &Path, boot: u64, calls: Vec<Call>) -> (Notes, Option<Vec<Note>>) {
        let notes = Notes::new(dir, Some(boot));
        let former = notes.read_former().unwrap();
        notes.create_file().unwrap();
        notes.turn_on(Suspects {
            calls,
            ..Suspects::default()
        });
        (notes, former)
    }

    #[test]
    fn the_file_has_these_bytes_for_the_calls_that_run_and_blames_only_until_a_boot() {
        let dir = tempfile::tempdir().unwrap();
        let (notes, _) = start(dir.path(), 5, vec![call(3)]);
        let command = postcard::from_bytes(b"abcdefgh").unwrap();
        let ended = notes.begin(call(2), command);
        let _running = notes.begin(call(3), command);
        drop(ended);
        let mut golden = [0; 3 * SLOT_BYTES];
        golden[..11].copy_from_slice(b"QRTCALLS\x01\x01\x05");
        golden[2 * SLOT_BYTES..][..14].copy_from_slice(b"\x01\x07\x01\0\x03\x01abcdefgh");
        assert_eq!(std::fs::read(dir.path().join(FILE)).unwrap(), golden);

        let read = |boot| Notes::new(dir.path(), Some(boot)).read_former().unwrap();
        let found = |has_turn| Note {
            command,
            ..note(3, has_turn)
        };
        assert_eq!(read(5), Some(vec![found(true)]));
        assert_eq!(read(6), Some(vec![found(false)]));
        notes.remove_file().unwrap();
        assert_eq!(read(5), None);
    }

    #[test]
    fn a_call_is_suspected_and_blamed_although_each_start_is_a_new_boot() {
        let dir = tempfile::tempdir().unwrap();
        let end_within_call = |boot, suspects| {
            let (notes, former) = start(dir.path(), boot, suspects);
            std::mem::forget(notes.begin(call(3), Fingerprint::NONE));
            former
        };
        assert_eq!(end_within_call(1, Vec::new()), None);
        assert_eq!(
            end_within_call(2, vec![call(3)]),
            Some(vec![note(3, false)])
        );
        assert_eq!(end_within_call(3, vec![call(3)]), Some(vec![note(3, true)]));
    }

    #[tokio::test(start_paused = true)]
    async fn suspects_wait_longer_for_a_call_that_was_spared() {
        let dir = tempfile::tempdir().unwrap();
        let (notes, _) = start(dir.path(), 5, Vec::new());
        notes.turn_on(Suspects {
            calls: vec![call(1), call(2)],
            spared: [call(2)].into(),
            ..Suspects::default()
        });
        for (index, waits) in [(1, false), (2, true)] {
            let _running = notes.begin(call(index), Fingerprint::NONE);
            tokio::time::advance(Duration::from_secs(25)).await;
            assert_eq!(lock(&notes.state).time_to_wait().is_some(), waits);
        }
    }

    #[test]
    fn each_suspect_runs_alone_among_the_suspects() {
        let dir = tempfile::tempdir().unwrap();
        let (notes, _) = start(dir.path(), 5, (1..=4).map(call).collect());
        thread::scope(|scope| {
            for index in 1..=4 {
                let notes = &notes;
                scope.spawn(move || {
                    for _ in 0..50 {
                        let _noted = notes.begin(call(index), Fingerprint::NONE);
                        assert_eq!(notes.read_former().unwrap(), Some(vec![note(index, true)]));
                    }
                });
            }
        });
    }
}
