//! The file `stops`: copies that this host keeps closed, and calls that it suspects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_core::{Position, Timestamp, encode_command};
use quorate_node::embedded::files::Format;
use quorate_node::runtime::files;
use quorate_placement::{CopyId, LogId};
use serde::{Deserialize, Serialize};

use super::bans::Fingerprint;

const FILE: &str = "stops";
const FORMAT: Format = Format::new(b"QRTSTOPS");
/// Number of suspects that are kept. Beyond it, the oldest are forgotten.
const SUSPECTS_MAX: usize = 1024;

/// Work of a state machine that a start does again. Files hold it, so new variants go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::cluster) enum Work {
    Command(Position),
    Advance(Timestamp),
    Switch(Position),
    Load,
    /// It takes a snapshot or a digest behind the command at this index.
    Save(Position),
    /// It applies a command to a state that this host builds from the entries of the log.
    Rebuild(Position),
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Command(_) | Self::Rebuild(_) => "applied it",
            Self::Advance(_) => "advanced its time",
            Self::Switch(_) => "switched its version",
            Self::Load => "loaded its state",
            Self::Save(_) => "saved its state",
        })
    }
}

/// One call of the state machine of one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Call {
    pub(super) copy: CopyId,
    pub(super) work: Work,
}

/// Call that was under way when a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Note {
    pub(super) call: Call,
    /// `true` if it was a suspect already, and had the turn of the suspects.
    pub(super) has_turn: bool,
    pub(super) command: Fingerprint,
}

/// Calls that have to run one at a time.
#[derive(Clone, Debug, Default)]
pub(super) struct Suspects {
    pub(super) calls: Vec<Call>,
    /// Their commands, which are suspects in all other logs, too.
    pub(super) commands: BTreeSet<Fingerprint>,
    /// Those of the calls that the next end blames, even if others run beside them.
    pub(super) spared: BTreeSet<Call>,
}

/// Contents of the file. A host that has nothing to record has no file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Fingerprint of the program that has blamed the calls.
    program: u64,
    /// Calls within which a process has ended once.
    pub(super) suspects: Vec<Call>,
    /// Calls within which it has ended twice. Their copies stay closed.
    pub(super) blamed: Vec<Call>,
    /// Copies that stay closed, each with the log that is being built from their entries.
    pub(super) fences: BTreeMap<CopyId, LogId>,
    #[serde(skip)]
    pub(super) added: Additions,
}

/// Part of the record that release 0.1.5 lacks. It is the body of the file, unless it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Additions {
    /// Commands of the calls that are suspected or blamed.
    commands: BTreeMap<Call, Fingerprint>,
    /// Suspects that had the turn when a process ended, while another call ran, too.
    spared: BTreeSet<Call>,
    /// Commands that are banned in all logs.
    pub(super) bans: BTreeSet<Fingerprint>,
}

impl Record {
    /// Reads the record of a host. Blocks.
    pub(super) fn read(dir: &Path) -> io::Result<Self> {
        match FORMAT.read::<Self>(&dir.join(FILE)) {
            Ok((record, body)) => Ok(Self {
                added: postcard::from_bytes(&body).unwrap_or_default(),
                ..record
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                tracing::warn!(%error, "cannot read the file `{FILE}`: all copies are opened");
                Ok(Self::default())
            }
            Err(error) => Err(error),
        }
    }

    /// Replaces the file durably. Blocks.
    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
        let path = dir.join(FILE);
        if !self.is_empty() {
            let has_body = self.added != Additions::default();
            let body = has_body.then(|| encode_command(&self.added));
            return FORMAT.write(&path, self, &body.unwrap_or_default());
        }
        match files::remove(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.suspects.is_empty()
            && self.blamed.is_empty()
            && self.fences.is_empty()
            && self.added.bans.is_empty()
    }

    pub(super) fn all_suspects(&self) -> Suspects {
        Suspects {
            calls: self.suspects.clone(),
            commands: self.added.commands.values().copied().collect(),
            spared: self.added.spared.clone(),
        }
    }

    /// Takes the notes that the last process has left, at the start of `program`.
    pub(super) fn on_start(&mut self, notes: &[Note], program: u64) {
        for note in notes {
            if note.command != Fingerprint::NONE {
                self.added.commands.insert(note.call, note.command);
            }
            if !self.suspects.contains(&note.call) {
                self.suspects.push(note.call);
            }
            // The other call may be the cause. It is a suspect from now on, and waits for its turn.
            // A busy host always runs some other call, so that excuse counts only once.
            let is_spared = note.has_turn && notes.len() > 1 && self.added.spared.insert(note.call);
            if note.has_turn && !is_spared {
                self.blame(note);
            }
        }
        if self.program != program {
            self.program = program;
            self.retry(|_| true);
            self.added.bans.clear();
        }
        let excess = self.suspects.len().saturating_sub(SUSPECTS_MAX);
        self.suspects.drain(..excess);
        self.forget_facts_of_other_calls();
    }

    /// Blames a call. One log may fail at a command for its own state, so only two get it banned.
    fn blame(&mut self, note: &Note) {
        let is_alike = |other: &Call| {
            other.copy.log != note.call.copy.log
                && self.added.commands.get(other) == Some(&note.command)
        };
        if self.blamed.iter().any(is_alike) {
            self.added.bans.insert(note.command);
        }
        if !self.blamed.contains(&note.call) {
            self.blamed.push(note.call);
        }
    }

    /// Keeps only the facts of the calls that are still suspected or blamed.
    pub(super) fn forget_facts_of_other_calls(&mut self) {
        let is_known = |call: &Call| self.suspects.contains(call) || self.blamed.contains(call);
        self.added.commands.retain(|call, _| is_known(call));
        self.added.spared.retain(is_known);
    }

    /// Lets blamed copies run again. Their calls stay suspects, so one more end blames them again.
    pub(super) fn retry(&mut self, is_meant: impl Fn(CopyId) -> bool) {
        for call in self.blamed.extract_if(.., |call| is_meant(call.copy)) {
            if !self.suspects.contains(&call) {
                self.suspects.push(call);
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    const fn call(work: Work) -> Call {
        let copy = CopyId::new(LogId::new(7), 1);
        Call { copy, work }
    }

    /// All later releases must read this.
    #[test]
    fn the_file_has_these_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let works = [
            Work::Advance(Timestamp(4)),
            Work::Switch(Position(5)),
            Work::Load,
            Work::Save(Position(6)),
        ];
        let record = Record {
            program: 9,
            suspects: works.map(call).into(),
            blamed: vec![call(Work::Command(Position(3)))],
            fences: [(CopyId::new(LogId::new(7), 1), LogId::new(8))].into(),
            added: Additions::default(),
        };
        record.write(dir.path()).unwrap();
        let bytes = std::fs::read(dir.path().join(FILE)).unwrap();
        let golden = [
            &b"QRTSTOPS\x01\x09"[..],
            b"\x04\x07\x01\x01\x04\x07\x01\x02\x05\x07\x01\x03\x07\x01\x04\x06",
            b"\x01\x07\x01\0\x03",
            b"\x01\x07\x01\x08",
        ];
        assert_eq!(bytes[..bytes.len() - 4], golden.concat());
        assert_eq!(Record::read(dir.path()).unwrap(), record);
        Record::default().write(dir.path()).unwrap();
        assert!(!dir.path().join(FILE).exists());
    }

    /// All later releases must read this.
    #[test]
    fn additions_have_these_bytes_behind_the_head() {
        let dir = tempfile::tempdir().unwrap();
        let command: Fingerprint = postcard::from_bytes(b"abcdefgh").unwrap();
        let added = Additions {
            commands: [(call(Work::Load), command)].into(),
            spared: [call(Work::Load)].into(),
            bans: [command].into(),
        };
        let record = Record {
            added,
            ..Record::default()
        };
        record.write(dir.path()).unwrap();
        let bytes = std::fs::read(dir.path().join(FILE)).unwrap();
        let golden = [
            &b"QRTSTOPS\x01\0\0\0\0"[..],
            b"\x01\x07\x01\x03abcdefgh\x01\x07\x01\x03",
            b"\x01abcdefgh",
        ];
        assert_eq!(bytes[..bytes.len() - 4], golden.concat());
        assert_eq!(Record::read(dir.path()).unwrap(), record);
    }

    const fn note(call: Call, has_turn: bool) -> Note {
        Note {
            call,
            has_turn,
            command: Fingerprint::NONE,
        }
    }

    #[test]
    fn only_a_suspect_with_the_turn_is_blamed_and_another_program_tries_it_again() {
        let guilty = call(Work::Command(Position(3)));
        let bystander = call(Work::Load);
        let mut record = Record::default();
        record.on_start(&[note(guilty, false), note(bystander, false)], 1);
        assert_eq!(record.blamed, []);
        record.on_start(&[note(guilty, true)], 1);
        assert_eq!(record.blamed, [guilty]);
        record.on_start(&[], 2);
        assert_eq!(record.blamed, []);
        assert_eq!(record.suspects, [guilty, bystander]);
    }

    #[test]
    fn a_long_load_is_not_blamed_for_a_command_that_ran_beside_it() {
        let guilty = call(Work::Command(Position(3)));
        let load = call(Work::Load);
        let mut record = Record::default();
        record.on_start(&[note(guilty, false), note(load, false)], 1);
        record.on_start(&[note(guilty, false), note(load, true)], 1);
        assert_eq!(record.blamed, []);
        assert!(record.all_suspects().spared.contains(&load));
        record.on_start(&[note(guilty, true)], 1);
        assert_eq!(record.blamed, [guilty]);
    }

    #[test]
    fn a_busy_host_blames_a_call_after_one_more_end() {
        let [guilty, first, second] = [3, 4, 5].map(|index| call(Work::Command(Position(index))));
        let mut record = Record::default();
        record.on_start(&[note(guilty, false)], 1);
        record.on_start(&[note(guilty, true), note(first, false)], 1);
        record.on_start(&[note(guilty, true), note(second, false)], 1);
        assert_eq!(record.blamed, [guilty]);
    }

    #[test]
    fn a_command_is_banned_once_two_logs_are_blamed_for_it_and_until_the_program_changes() {
        let mut record = Record::default();
        record.on_start(&[], 1);
        for (log, command, banned) in [(1, b"a", 0), (2, b"b", 0), (3, b"a", 1)] {
            let call = Call {
                copy: CopyId::new(LogId::new(log), 0),
                work: Work::Command(Position(3)),
            };
            let note = Note {
                command: Fingerprint::of("k", command),
                ..note(call, true)
            };
            record.on_start(&[note], 1);
            assert_eq!(record.added.bans.len(), banned);
        }
        record.on_start(&[], 2);
        assert!(record.added.bans.is_empty());
    }
}
