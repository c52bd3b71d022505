//! Two machines that get the same commands, of which one is restored from a snapshot before each.

use std::io;
use std::path::Path;

use quorate::{
    ApplyContext, Cluster, ClusterMachine, DiskMachine, LogContext, Position, SnapshotSource,
    StateMachine, Timestamp,
};
use quorate_sqlite::{Output, SqlError, Sqlite, Statement, Value};
use serde::de::DeserializeOwned;
use tempfile::TempDir;

/// Time of all commands: 2001-09-09 01:46:40.123.
const TIME: Timestamp = Timestamp(1_000_000_000_123);

pub(crate) fn at(position: u64) -> ApplyContext {
    ApplyContext {
        position: Position(position),
        time: TIME,
    }
}

pub(crate) fn open(folder: &Path) -> Sqlite {
    Sqlite::open(&LogContext::new("test"), folder).unwrap()
}

pub(crate) fn load(mut snapshot: impl SnapshotSource, folder: &Path) -> Sqlite {
    snapshot.prepare().unwrap();
    let mut chunks = std::iter::from_fn(|| snapshot.next_chunk(10_000));
    Sqlite::load(&LogContext::new("test"), folder, &mut chunks).unwrap()
}

/// Encodes a transaction as the log stores it.
pub(crate) fn command(statements: &[&str]) -> Vec<u8> {
    let statements: Vec<_> = statements
        .iter()
        .map(|sql| Statement::new(*sql, Vec::new()))
        .collect();
    postcard::to_vec(&(0_u8, statements)).unwrap()
}

/// The command of `Database::vacuum`.
pub(crate) const VACUUM: &[u8] = b"\x02\x01\x02";

pub(crate) struct Copies {
    pub(crate) running: Sqlite,
    pub(crate) folder: TempDir,
    position: u64,
}

impl Copies {
    pub(crate) fn with(schema: &str) -> Self {
        let folder = TempDir::new().unwrap();
        let mut this = Self {
            running: open(folder.path()),
            folder,
            position: 0,
        };
        this.migrate(1, schema).unwrap();
        this
    }

    /// Does the same under the latest rules.
    pub(crate) fn switched(schema: &str) -> Self {
        Self::switched_to(Sqlite::LATEST_VERSION, schema)
    }

    pub(crate) fn switched_to(version: u16, schema: &str) -> Self {
        let folder = TempDir::new().unwrap();
        let mut this = Self {
            running: open(folder.path()),
            folder,
            position: 0,
        };
        this.running.apply_switch(at(0), version);
        this.migrate(1, schema).unwrap();
        this
    }

    /// Imports the file that plain SQLite makes of `script`, and switches it to the latest rules.
    pub(crate) fn imported(script: &str) -> io::Result<Self> {
        let [files, folder] = [(); 2].map(|()| TempDir::new().unwrap());
        let [file, backup] = ["file", "backup"].map(|name| files.path().join(name));
        let plain = rusqlite::Connection::open(&file).unwrap();
        plain.execute_batch(script).unwrap();
        quorate_sqlite::import(&file, "sqlite", &backup)?;
        let mut running = Cluster::read_backup(&backup, "sqlite", |chunks| {
            Sqlite::load(&LogContext::new("test"), folder.path(), chunks)
        })?;
        running.apply_switch(at(0), Sqlite::LATEST_VERSION);
        Ok(Self {
            running,
            folder,
            position: 0,
        })
    }

    /// Applies the command of a client.
    pub(crate) fn apply(&mut self, command: &[u8]) -> Result<Vec<Output>, SqlError> {
        self.apply_stored(&Sqlite::accept_command(command.to_vec().into()).unwrap())
    }

    /// Applies an entry, and checks that both machines give the same reply and digest.
    pub(crate) fn apply_stored(&mut self, command: &[u8]) -> Result<Vec<Output>, SqlError> {
        self.position += 1;
        let folder = TempDir::new().unwrap();
        let mut restored = load(self.running.snapshot(), folder.path());
        let reply = self.running.apply(at(self.position), command);
        assert_eq!(restored.apply(at(self.position), command), reply);
        assert_eq!(restored.digest(), self.running.digest());
        assert_eq!(self.running.halted(), None);
        reply
    }

    pub(crate) fn migrate(&mut self, number: i64, script: &str) -> Result<Vec<Output>, SqlError> {
        self.apply(&postcard::to_vec(&(1_u8, number, script)).unwrap())
    }

    pub(crate) fn execute_with(
        &mut self,
        sql: &str,
        params: Vec<Value>,
    ) -> Result<Output, SqlError> {
        let command = postcard::to_vec(&(0_u8, vec![Statement::new(sql, params)])).unwrap();
        self.apply(&command).map(|mut outputs| outputs.remove(0))
    }

    pub(crate) fn execute(&mut self, sql: &str) -> Result<Output, SqlError> {
        self.execute_with(sql, Vec::new())
    }

    pub(crate) fn query(&self, sql: &str) -> Result<Output, SqlError> {
        self.running.answer_query(Statement::new(sql, Vec::new()))
    }

    pub(crate) fn rows<T: DeserializeOwned>(&self, sql: &str) -> Vec<T> {
        self.query(sql).unwrap().rows().unwrap()
    }
}
