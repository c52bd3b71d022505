//! The database as a state machine.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use quorate::{
    ApplyContext, ClusterMachine, DiskMachine, LogContext, MalformedSnapshot, QueryView,
    StateMachine,
};

use crate::readers::Readers;
use crate::snapshot::{Snapshot, write_pages};
use crate::statement::Command;
use crate::writer::Writer;
use crate::{Output, SqlError, Statement};

/// Names of the files in the folder. The digest stands apart, so that the database has only the
/// tables of its user.
pub(crate) const DATABASE: &str = "database.sqlite";
const DIGEST: &str = "digest";
const UNKNOWN: &str = "the command is not one of this version of quorate-sqlite";

/// State machine that is one SQLite database. Give it to
/// [`machine_on_disk`](quorate::ClusterConfig::machine_on_disk), and call it through a
/// [`Database`](crate::Database).
pub struct Sqlite {
    /// Declared first, so that the writer is the last to close the file, which it does without a sync.
    readers: Arc<Readers>,
    pub(crate) writer: Writer,
    folder: PathBuf,
    failure: Option<String>,
}

impl Sqlite {
    pub(crate) fn in_folder(folder: &Path, digest: u64) -> io::Result<Self> {
        let file = folder.join(DATABASE);
        Ok(Self {
            writer: Writer::open(&file, digest).map_err(|error| match error {
                SqlError::Host(why) => io::Error::other(why),
                other => io::Error::other(other),
            })?,
            readers: Readers::new(file),
            folder: folder.to_owned(),
            failure: None,
        })
    }
}

impl StateMachine for Sqlite {
    type Reply = Result<Vec<Output>, SqlError>;
    type Snapshot = Snapshot;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> Self::Reply {
        let command = Command::decode(command).ok_or_else(|| SqlError::Host(UNKNOWN.into()));
        let reply = command.and_then(|command| self.writer.apply(at, &command));
        if let Err(failure @ SqlError::Host(_)) = &reply {
            self.failure = Some(failure.to_string());
        }
        reply
    }

    fn reject(&self, command: &[u8]) -> Option<Self::Reply> {
        Command::decode(command)
            .is_none()
            .then(|| Err(SqlError::Invalid(UNKNOWN.into())))
    }

    fn adds_data(&self, command: &[u8]) -> bool {
        let removes = |statement: &Statement| statement.begins_with(&["delete", "drop"]);
        !matches!(Command::decode(command), Some(Command::Transaction(all)) if all.iter().all(removes))
    }

    fn halted(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot::new(self.readers.view(), self.folder.clone(), self.digest())
    }

    fn restore(_: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Err(MalformedSnapshot(
            "a database needs a folder: add it with `machine_on_disk`",
        ))
    }

    fn digest(&self) -> u64 {
        self.writer.digest
    }
}

impl ClusterMachine for Sqlite {
    type Query = Statement;
    type Answer = Result<Output, SqlError>;

    fn answer_query(&self, query: Statement) -> Self::Answer {
        self.readers
            .view()?
            .answer(&query, self.writer.nested_bytes)
    }

    fn view_for(&self, _: &Statement) -> Option<QueryView<Statement, Self::Answer>> {
        let view = self.readers.view();
        let nested_bytes = self.writer.nested_bytes;
        Some(Box::new(move |query| view?.answer(&query, nested_bytes)))
    }
}

impl DiskMachine for Sqlite {
    fn open(_: &LogContext, folder: &Path) -> io::Result<Self> {
        let mut digest = [0; 8];
        if folder.join(DATABASE).try_exists()? {
            io::Read::read_exact(&mut File::open(folder.join(DIGEST))?, &mut digest)?;
        }
        Self::in_folder(folder, u64::from_le_bytes(digest))
    }

    fn load(
        _: &LogContext,
        folder: &Path,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> io::Result<Self> {
        let digest = write_pages(chunks, &File::create(folder.join(DATABASE))?)?;
        Self::in_folder(folder, digest)
    }

    fn close(self) -> io::Result<()> {
        // Each commit is in the files already.
        fs::write(self.folder.join(DIGEST), self.digest().to_le_bytes())
    }
}

impl fmt::Debug for Sqlite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sqlite")
            .field("folder", &self.folder)
            .finish_non_exhaustive()
    }
}
