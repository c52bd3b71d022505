//! A typed machine in its second version, and a machine on disk.

use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;
use quorate::{
    ApplyContext, ClusterMachine, DiskMachine, LogContext, MalformedSnapshot, QueryView, Queryable,
};
use quorate::{StateMachine, TypedStateMachine, decode_command};
use serde::{Deserialize, Serialize};

use crate::support::TextSnapshot;

/// After the switch to version 2, a number counts a hundred times. So the sum shows where in the
/// log the switch was.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::struct_field_names, reason = "the stored data has these names")]
pub(super) struct Sum {
    log: String,
    pub(super) sum: u64,
    version: u16,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Command {
    Add(u64),
    /// Only version 2 has it.
    Double,
}

impl Sum {
    pub(super) fn new(log: &str) -> Self {
        Self {
            log: log.to_owned(),
            sum: 0,
            version: 1,
        }
    }
}

impl TypedStateMachine for Sum {
    type Command = Command;
    type Reply = u64;
    const VERSION: u16 = 2;

    fn apply(&mut self, _: ApplyContext, command: Command) -> u64 {
        self.sum += match command {
            Command::Add(number) if self.version == 1 => number,
            Command::Add(number) => 100 * number,
            Command::Double => self.sum,
        };
        self.sum
    }

    fn version_in_force(&self) -> u16 {
        self.version
    }

    fn on_switch(&mut self, _: ApplyContext, version: u16) {
        self.version = version;
    }

    fn version_of(command: &Command) -> u16 {
        if matches!(command, Command::Double) {
            2
        } else {
            1
        }
    }

    fn upgrade(_: u16, state: &[u8]) -> Result<Self, MalformedSnapshot> {
        decode_command(state).ok_or(MalformedSnapshot("not version 1"))
    }
}

impl Queryable for Sum {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.sum
    }

    fn query_view(&self, (): &()) -> Option<QueryView<(), u64>> {
        let sum = self.sum;
        Some(Box::new(move |()| sum))
    }
}

/// Text to which each command is appended. A clean stop leaves it in a file.
pub(super) struct Tape {
    text: String,
    file: PathBuf,
}

impl StateMachine for Tape {
    type Reply = usize;
    type Snapshot = TextSnapshot;

    fn apply(&mut self, _: ApplyContext, command: &[u8]) -> usize {
        self.text += &String::from_utf8_lossy(command);
        self.text.len()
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

    fn answer_query(&self, (): ()) -> String {
        self.text.clone()
    }

    fn view_for(&self, (): &()) -> Option<QueryView<(), String>> {
        None
    }
}

impl DiskMachine for Tape {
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
