//! A typed machine, and a machine on disk with an encoding and versions of its own.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fs, io};

use bytes::Bytes;
use quorate::{
    ApplyContext, ClusterMachine, DiskMachine, Encoding, LogContext, MalformedSnapshot, Queryable,
};
use quorate::{StateMachine, Timestamp, TypedStateMachine};
use serde::{Deserialize, Serialize};

use crate::support::TextSnapshot;

/// A line for each command, with its log index and time. So a command that counts twice, or at
/// another time, shows.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Orders {
    pub(super) lines: Vec<String>,
    reminder: Option<Timestamp>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Command {
    Add(String),
    Clear,
    /// Adds a line after so many ms of log time, without a further command.
    Remind(u64),
    Panic,
}

impl TypedStateMachine for Orders {
    type Command = Command;
    type Reply = Timestamp;
    const COMPARED: bool = true;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Timestamp {
        TypedStateMachine::advance(self, at.time);
        match command {
            Command::Add(text) => self
                .lines
                .push(format!("{text} at {} and {}", at.position, at.time.0)),
            Command::Clear => self.lines.clear(),
            Command::Remind(millis) => self.reminder = Some(at.time.plus_millis(millis)),
            Command::Panic => panic!("as ordered"),
        }
        at.time
    }

    fn command_adds_data(command: &Command) -> bool {
        matches!(command, Command::Add(_))
    }

    fn wakeup(&self) -> Option<Timestamp> {
        self.reminder
    }

    fn advance(&mut self, time: Timestamp) {
        self.lines.extend(
            self.reminder
                .take_if(|due| *due <= time)
                .map(|due| format!("reminded at {}", due.0)),
        );
    }
}

impl Queryable for Orders {
    type Query = ();
    type Answer = String;
    const MAY_BE_SLOW: bool = true;

    fn query(&self, (): ()) -> String {
        self.lines.join("\n")
    }
}

/// What `Tape` names as its build.
pub(super) static BUILD: Mutex<&str> = Mutex::new("first-build");

/// Text to which each command is appended. The switch to version 2 appends `|`, and capitals
/// follow.
pub(super) struct Tape {
    pub(super) text: String,
    file: PathBuf,
}

impl StateMachine for Tape {
    type Reply = Option<usize>;
    type Snapshot = TextSnapshot;

    fn apply(&mut self, _: ApplyContext, command: &[u8]) -> Option<usize> {
        let text = String::from_utf8_lossy(command);
        self.text += &if self.version_in_use() == 1 {
            text.into_owned()
        } else {
            text.to_uppercase()
        };
        Some(self.text.len())
    }

    fn reject(&self, command: &[u8]) -> Option<Option<usize>> {
        (!command.iter().all(u8::is_ascii_lowercase)).then_some(None)
    }

    fn command_version(&self) -> u16 {
        if self.version_in_use() == 1 { 2 } else { 1 }
    }

    fn version_in_use(&self) -> u16 {
        1 + u16::from(self.text.contains('|'))
    }

    fn switch_in(&self, command: &[u8]) -> Option<u16> {
        Encoding::switch_in(command)
    }

    fn apply_switch(&mut self, _: ApplyContext, _: u16) {
        self.text += "|";
    }

    fn snapshot(&self) -> TextSnapshot {
        TextSnapshot::of(&self.text)
    }

    fn restore(_: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Err(MalformedSnapshot("it needs a folder"))
    }

    fn digest(&self) -> u64 {
        self.text.len() as u64
    }
}

impl ClusterMachine for Tape {
    type Query = ();
    type Answer = String;
    const LATEST_VERSION: u16 = 2;
    const SWITCHES_BY_ITSELF: bool = true;
    const MAY_BE_SLOW: bool = false;

    fn answer_query(&self, (): ()) -> String {
        self.text.clone()
    }

    fn reports_damage(answer: &String) -> bool {
        answer.contains('\0')
    }
}

impl DiskMachine for Tape {
    const CHECKS_ITS_FILES: bool = false;
    const IS_ALWAYS_QUICK: bool = true;

    fn build() -> Option<String> {
        Some(BUILD.lock().ok()?.to_string())
    }

    fn open(_: &LogContext, folder: &Path) -> io::Result<Self> {
        let file = folder.join("tape");
        Ok(Self {
            text: if file.try_exists()? {
                fs::read_to_string(&file)?
            } else {
                String::new()
            },
            file,
        })
    }

    fn load(
        _: &LogContext,
        folder: &Path,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> io::Result<Self> {
        Ok(Self {
            text: String::from_utf8(chunks.flatten().collect()).map_err(io::Error::other)?,
            file: folder.join("tape"),
        })
    }

    fn close(self) -> io::Result<()> {
        fs::write(self.file, self.text)
    }
}
