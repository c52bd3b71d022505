//! The database as a state machine.

use std::fs::File;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use quorate::{
    ApplyContext, Client, ClusterError, ClusterMachine, DiskMachine, Encoding, LogContext,
    MalformedSnapshot, QueryView, RequestError, StateMachine,
};

use crate::build_name::{self, BUILD_NAME};
use crate::checksums::{DAMAGED, DatabaseChecksums, USUAL_PAGE_BYTES};
use crate::disk_space::free_bytes;
use crate::readers::Readers;
use crate::rules::Rules;
use crate::snapshot::{Snapshot, write_pages};
use crate::state::{STATE_QUERY, State, VERSION_QUERY};
use crate::statement::Command;
use crate::tokens::mentions;
use crate::vfs::{Vfs, with_time};
use crate::writer::Writer;
use crate::{Database, Error, Output, SqlError, Statement, closed, random, scratch};

/// Name of the database in its folder.
pub(crate) const DATABASE: &str = "database.sqlite";
/// Bytes that the last `COMMIT` before a snapshot may have freed, if the snapshot does not tell.
///
/// The limits of the next command depend on that. The copy that has acknowledged the command knew
/// it, so the command has to succeed again. Some limit has to stay, as it may be an endless one.
const FREED_BYTES_MAX: u64 = 4 << 30;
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
    /// `true` if the former build of SQLite may have given one of its commands another result.
    may_differ: bool,
}

impl Sqlite {
    pub(crate) fn in_folder(
        folder: &Path,
        state: State,
        checksums: DatabaseChecksums,
    ) -> io::Result<Self> {
        let vfs = Vfs::new(folder.join(DATABASE), checksums)?;
        let writer = vfs.unless_damaged(Writer::open(&vfs, state));
        Ok(Self {
            writer: writer.map_err(|error| match error {
                SqlError::Host(why) => io::Error::other(why),
                other => io::Error::other(other),
            })?,
            readers: Readers::new(Arc::clone(&vfs)),
            vfs,
            failure: None,
            may_differ: false,
        })
    }

    /// Returns `true` unless the pages in use fit twice: into a temporary file, and into the
    /// write-ahead log. `None` if that is unknown.
    fn lacks_room_to_vacuum(&self) -> Option<bool> {
        let view = self.readers.view().ok()?;
        let number = |sql| view.connection.own(sql).ok().map(i64::unsigned_abs);
        let pages = number("PRAGMA page_count")? - number("PRAGMA freelist_count")?;
        Some(free_bytes(&self.vfs.file)? < 2 * pages * number("PRAGMA page_size")?)
    }

    /// Answers the one query that is not for SQLite.
    fn answer_on_state(&self, query: &Statement) -> Option<Output> {
        let state = &self.writer.state;
        (query.sql == STATE_QUERY && state.rules > Rules::First).then(|| Output {
            values: vec![vec![state.encode_for_clients().into()]],
            ..Output::default()
        })
    }
}

fn is_for_version(query: &Statement) -> bool {
    query.sql == VERSION_QUERY && query.params.is_empty()
}

impl StateMachine for Sqlite {
    type Reply = Result<Vec<Output>, SqlError>;
    type Snapshot = Snapshot;

    const HASHES_VALUES: bool = false;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> Self::Reply {
        self.may_differ |= self.writer.connection.guard.notes().schema.has_r_tree();
        let reply = match Command::decode_with_key(command) {
            Some((command, key)) => with_time(at.time, || self.writer.apply(at, &command, key)),
            None => Err(SqlError::Host(UNKNOWN.into())),
        };
        let reply = self.vfs.unless_damaged(reply);
        // One migration can create an R-tree, copy from it, and drop it.
        self.may_differ |= self.writer.has_new_schema && mentions(command, "rtree");
        self.may_differ |= reply.as_ref().is_err_and(build_name::is_new_limit);
        if std::mem::take(&mut self.writer.has_new_schema) {
            // An open connection notices no new statistics, and its `EXPLAIN` no new schema.
            self.readers = Readers::new(Arc::clone(&self.vfs));
        }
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
        Command::decode(command).is_none_or(|command| command.adds_data())
    }

    fn check_command(&self, command: &[u8]) -> Result<(), RequestError> {
        let rules = self.writer.state.rules;
        // A host of an older version would halt at it.
        if rules < Rules::LATEST
            && Command::decode(command).is_some_and(|command| command.rules() > rules)
        {
            return Err(RequestError::NOT_SWITCHED);
        }
        // Once it is in the log, each copy without room for it halts, again at each restore.
        if Command::is_vacuum(command) && self.lacks_room_to_vacuum() == Some(true) {
            return Err(RequestError::NoRoom);
        }
        Ok(())
    }

    fn command_version(&self) -> u16 {
        // After the switch, the members need not tell each other their versions.
        if self.writer.state.rules < Rules::LATEST {
            Self::LATEST_VERSION
        } else {
            1
        }
    }

    fn version_in_use(&self) -> u16 {
        self.writer.state.rules as u16
    }

    fn switch_in(&self, command: &[u8]) -> Option<u16> {
        Encoding::switch_in(command)
    }

    fn apply_switch(&mut self, _: ApplyContext, version: u16) {
        // Stored logs also have switches to the second rules.
        let rules = match version {
            2 => Rules::Second,
            3 => Rules::Third,
            _ => Rules::Fourth,
        };
        if let Err(failure) = self.vfs.unless_damaged(self.writer.switch(rules)) {
            self.failure = Some(failure.to_string());
        }
    }

    fn halted(&self) -> Option<&str> {
        let damage = self.vfs.is_damaged().then_some(DAMAGED);
        self.failure.as_deref().or(damage)
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot::new(
            self.readers.view(),
            Arc::clone(&self.vfs),
            self.writer.state.clone(),
        )
    }

    fn restore(_: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Err(MalformedSnapshot(
            "a database needs a folder: add it with `machine_on_disk`",
        ))
    }

    fn digest(&self) -> u64 {
        self.writer.state.digest
    }
}

impl ClusterMachine for Sqlite {
    type Query = Statement;
    type Answer = Result<Output, SqlError>;

    const LATEST_VERSION: u16 = Rules::LATEST as u16;
    const SWITCHES_BY_ITSELF: bool = true;

    fn answer_query(&self, query: Statement) -> Self::Answer {
        if let Some(answer) = self.answer_on_state(&query) {
            return Ok(answer);
        }
        if is_for_version(&query) {
            let version = self
                .vfs
                .unless_damaged(self.writer.connection.own(VERSION_QUERY))?;
            return Ok(Output {
                columns: vec!["user_version".to_owned()],
                values: vec![vec![version.into()]],
                ..Output::default()
            });
        }
        self.readers
            .view()?
            .answer(&query, self.writer.schema_stack)
    }

    fn accept_command(command: Bytes) -> Result<Bytes, RequestError> {
        Ok(Command::with_key(command, random::draw_key))
    }

    fn vacuum(log: Client<Self>) -> Pin<Box<dyn Future<Output = Result<(), ClusterError>> + Send>> {
        Box::pin(async {
            let database = Database::new(log);
            let vacuumed = database.vacuum_by(Rules::Fourth).await;
            vacuumed.map_err(|error| match error {
                Error::Log(error) => error.into(),
                other => ClusterError::Refused(format!("cannot vacuum the database: {other}")),
            })
        })
    }

    fn reports_damage(answer: &Self::Answer) -> bool {
        matches!(answer, Err(SqlError::Host(why)) if why == DAMAGED)
    }

    fn view_for(&self, query: &Statement) -> Option<QueryView<Statement, Self::Answer>> {
        if query.sql == STATE_QUERY || is_for_version(query) {
            return None;
        }
        let view = self.readers.view();
        let schema_stack = self.writer.schema_stack;
        Some(Box::new(move |query| view?.answer(&query, schema_stack)))
    }
}

impl DiskMachine for Sqlite {
    const CHECKS_ITS_FILES: bool = true;

    fn build() -> Option<String> {
        Some(BUILD_NAME.clone())
    }

    fn as_sent(command: &[u8]) -> &[u8] {
        Command::without_key(command)
    }

    fn agrees_with_build(&self, former: &str) -> bool {
        !self.may_differ && build_name::succeeds(former)
    }

    fn open(_: &LogContext, folder: &Path) -> io::Result<Self> {
        let file = folder.join(DATABASE);
        let (state, checksums) = if file.try_exists()? {
            closed::read(&file)?
        } else {
            (State::default(), DatabaseChecksums::new(USUAL_PAGE_BYTES))
        };
        let mut this = Self::in_folder(folder, state, checksums)?;
        // No command runs again, and a higher limit could let a new one succeed only here.
        this.writer.assume_freed(0);
        Ok(this)
    }

    fn load(
        _: &LogContext,
        folder: &Path,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> io::Result<Self> {
        let (state, checksums) = write_pages(chunks, &File::create_new(folder.join(DATABASE))?)?;
        let mut this = Self::in_folder(folder, state, checksums)?;
        this.writer.assume_freed(FREED_BYTES_MAX);
        Ok(this)
    }

    fn close(self) -> io::Result<()> {
        let state = self.writer.state.clone();
        let vfs = Arc::clone(&self.vfs);
        // The last connection moves the write-ahead log into the database, which changes checksums.
        drop(self);
        vfs.unless_damaged(Ok(())).map_err(io::Error::other)?;
        scratch::remove_all(&vfs.file)?;
        closed::write(&vfs.file, &state, &vfs.checksums)
    }
}

impl fmt::Debug for Sqlite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sqlite")
            .field("file", &self.vfs.file)
            .finish_non_exhaustive()
    }
}
