//! The database as a state machine.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use quorate::{
    ApplyContext, ClusterMachine, DiskMachine, LogContext, MalformedSnapshot, QueryView,
    StateMachine,
};

use crate::checksums::{DAMAGED, DatabaseChecksums, USUAL_PAGE_BYTES};
use crate::readers::Readers;
use crate::snapshot::{Snapshot, write_pages};
use crate::statement::Command;
use crate::vfs::{Vfs, with_time};
use crate::writer::Writer;
use crate::{Output, SqlError, Statement, closed};

/// Name of the database in its folder.
pub(crate) const DATABASE: &str = "database.sqlite";
const UNKNOWN: &str = "the command is not one of this version of quorate-sqlite";

/// State machine that is one SQLite database. Give it to
/// [`machine_on_disk`](quorate::ClusterConfig::machine_on_disk), and call it through a
/// [`Database`](crate::Database).
pub struct Sqlite {
    /// Declared first, so that the writer is the last to close the file, which it does without a sync.
    readers: Arc<Readers>,
    pub(crate) writer: Writer,
    vfs: Arc<Vfs>,
    failure: Option<String>,
}

impl Sqlite {
    pub(crate) fn in_folder(
        folder: &Path,
        digest: u64,
        checksums: DatabaseChecksums,
    ) -> io::Result<Self> {
        let vfs = Vfs::new(folder.join(DATABASE), checksums)?;
        let writer = vfs.unless_damaged(Writer::open(&vfs, digest));
        Ok(Self {
            writer: writer.map_err(|error| match error {
                SqlError::Host(why) => io::Error::other(why),
                other => io::Error::other(other),
            })?,
            readers: Readers::new(Arc::clone(&vfs)),
            vfs,
            failure: None,
        })
    }
}

impl StateMachine for Sqlite {
    type Reply = Result<Vec<Output>, SqlError>;
    type Snapshot = Snapshot;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> Self::Reply {
        let command = Command::decode(command).ok_or_else(|| SqlError::Host(UNKNOWN.into()));
        let reply =
            command.and_then(|command| with_time(at.time, || self.writer.apply(at, &command)));
        let reply = self.vfs.unless_damaged(reply);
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
        let damage = self.vfs.is_damaged().then_some(DAMAGED);
        self.failure.as_deref().or(damage)
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot::new(self.readers.view(), Arc::clone(&self.vfs), self.digest())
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
        let file = folder.join(DATABASE);
        let (digest, checksums) = if file.try_exists()? {
            closed::read(&file)?
        } else {
            (0, DatabaseChecksums::new(USUAL_PAGE_BYTES))
        };
        Self::in_folder(folder, digest, checksums)
    }

    fn load(
        _: &LogContext,
        folder: &Path,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> io::Result<Self> {
        let (digest, checksums) = write_pages(chunks, &File::create_new(folder.join(DATABASE))?)?;
        Self::in_folder(folder, digest, checksums)
    }

    fn close(self) -> io::Result<()> {
        let digest = self.digest();
        let vfs = Arc::clone(&self.vfs);
        // The last connection moves the write-ahead log into the database, which changes checksums.
        drop(self);
        vfs.unless_damaged(Ok(())).map_err(io::Error::other)?;
        closed::write(&vfs.file, digest, &vfs.checksums)
    }
}

impl fmt::Debug for Sqlite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sqlite")
            .field("file", &self.vfs.file)
            .finish_non_exhaustive()
    }
}
