//! The file `stops`: copies that this host keeps closed, and calls that it suspects.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_core::{Position, Timestamp};
use quorate_node::embedded::files::Format;
use quorate_node::runtime::files;
use quorate_placement::{CopyId, LogId};
use serde::{Deserialize, Serialize};

const FILE: &str = "stops";
const FORMAT: Format = Format::new(b"QRTSTOPS");
/// Number of suspects that are kept. Beyond it, the oldest are forgotten.
const SUSPECTS_MAX: usize = 1024;

/// Work of a state machine that a start does again. Files hold it, so new variants go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
}

impl Record {
    /// Reads the record of a host. Blocks.
    pub(super) fn read(dir: &Path) -> io::Result<Self> {
        match FORMAT.read(&dir.join(FILE)) {
            Ok((record, _)) => Ok(record),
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
            return FORMAT.write(&path, self, &[]);
        }
        match files::remove(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.suspects.is_empty() && self.blamed.is_empty() && self.fences.is_empty()
    }

    /// Takes the notes that the last process has left, at the start of `program`.
    pub(super) fn on_start(&mut self, notes: &[Note], program: u64) {
        for note in notes {
            let list = if note.has_turn {
                &mut self.blamed
            } else {
                &mut self.suspects
            };
            if !list.contains(&note.call) {
                list.push(note.call);
            }
        }
        if self.program != program {
            self.program = program;
            self.retry(|_| true);
        }
        let excess = self.suspects.len().saturating_sub(SUSPECTS_MAX);
        self.suspects.drain(..excess);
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

    #[test]
    fn only_a_suspect_with_the_turn_is_blamed_and_another_program_tries_it_again() {
        let guilty = call(Work::Command(Position(3)));
        let bystander = call(Work::Load);
        let note = |call, has_turn| Note { call, has_turn };
        let mut record = Record::default();
        record.on_start(&[note(guilty, false), note(bystander, false)], 1);
        assert_eq!(record.blamed, []);
        record.on_start(&[note(guilty, true), note(bystander, false)], 1);
        assert_eq!(record.blamed, [guilty]);
        record.on_start(&[], 2);
        assert_eq!(record.blamed, []);
        assert_eq!(record.suspects, [guilty, bystander]);
    }
}
