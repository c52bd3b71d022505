//! Views of the database, on which queries and snapshots run beside the writes.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use rusqlite::config::DbConfig;

use crate::connection::{Connection, Room};
use crate::guard::{Budget, QUERY_TIME_MAX, lock};
use crate::rules::Rules;
use crate::stack::Stack;
use crate::tokens::mentions;
use crate::vfs::Vfs;
use crate::{Output, SqlError, Statement, math, rules};

/// Largest result of a query, in bytes.
const RESULT_BYTES_MAX: usize = 32 << 20;
/// Time without a view after which the connections are closed, at least. Each has a cache and files.
const UNUSED_MAX: Duration = Duration::from_secs(4);

/// Connections that only read. There are as many as there were views at once, until none is used.
pub(crate) struct Readers {
    vfs: Arc<Vfs>,
    idle: Arc<Mutex<Idle>>,
}

#[derive(Default)]
struct Idle {
    connections: Vec<Connection>,
    /// `true` if a view has begun since the last look.
    was_used: bool,
    /// `true` while a task looks after them. Without one, none is kept.
    is_watched: bool,
}

/// Closes the connections once no view has begun for a while.
async fn close_unused(idle: Weak<Mutex<Idle>>) {
    loop {
        tokio::time::sleep(UNUSED_MAX).await;
        let Some(idle) = idle.upgrade() else { return };
        let mut idle = lock(&idle);
        if !std::mem::take(&mut idle.was_used) {
            *idle = Idle::default();
            return;
        }
    }
}

impl Drop for Readers {
    fn drop(&mut self) {
        // The task may hold them at this moment, but they have to be closed before the writer.
        lock(&self.idle).connections.clear();
    }
}

impl Readers {
    pub(crate) fn new(vfs: Arc<Vfs>) -> Arc<Self> {
        Arc::new(Self {
            vfs,
            idle: Arc::default(),
        })
    }

    /// Returns a view of all that is committed now.
    pub(crate) fn view(self: &Arc<Self>) -> Result<View, SqlError> {
        self.vfs.unless_damaged(self.begin())
    }

    fn begin(self: &Arc<Self>) -> Result<View, SqlError> {
        let idle = self.take_idle();
        let connection = idle.map_or_else(|| self.open(), Ok).map_err(SqlError::of)?;
        connection.own("BEGIN")?;
        // A transaction sees the state at its first read.
        connection.own("PRAGMA schema_version")?;
        Ok(View {
            connection,
            readers: Arc::clone(self),
        })
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        idle.was_used = true;
        if !idle.is_watched
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            idle.is_watched = true;
            runtime.spawn(close_unused(Arc::downgrade(&self.idle)));
        }
        idle.connections.pop()
    }

    fn open(&self) -> rusqlite::Result<Connection> {
        let connection = Connection::open(&self.vfs, false)?;
        connection.raw.pragma_update(None, "query_only", true)?;
        // A query may outlast its machine, which has saved the checksums of the files by then.
        connection
            .raw
            .set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        // No query is stored, so it needs no former rules.
        connection.guard.notes().rules = Rules::LATEST;
        math::define(&connection.raw)?;
        Ok(connection)
    }
}

/// Connection in a read transaction.
pub(crate) struct View {
    pub(crate) connection: Connection,
    readers: Arc<Readers>,
}

impl View {
    pub(crate) fn answer(self, query: &Statement, schema_stack: Stack) -> Result<Output, SqlError> {
        (schema_stack + Stack::of(&query.sql)).run(|| self.run(query))
    }

    fn run(self, query: &Statement) -> Result<Output, SqlError> {
        let connection = self.connection;
        let until = Instant::now() + QUERY_TIME_MAX;
        connection.guard.notes().budget = Some(Budget::Query { until });
        // A write is planned without the values of its parameters.
        let stable_plans = DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG;
        connection
            .raw
            .set_db_config(stable_plans, query.needs_plan_of_write())
            .map_err(SqlError::of)?;
        if mentions(&query.sql, "integrity_check") || mentions(&query.sql, "quick_check") {
            // FTS5 would check its index against what it has cached in an earlier transaction.
            connection.own("PRAGMA writable_schema = RESET")?;
        }
        let output = connection.compile(query, |compiled| {
            if !compiled.readonly() && compiled.is_explain() == 0 {
                return Err(rules::refused("a query cannot write: use `execute`"));
            }
            connection.run(compiled, &query.params, &mut Room::new(RESULT_BYTES_MAX))
        });
        if connection.own("ROLLBACK").is_ok() {
            let mut idle = lock(&self.readers.idle);
            if idle.is_watched {
                idle.connections.push(connection);
            }
        }
        self.readers.vfs.unless_damaged(output)
    }
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn connections_are_kept_while_they_are_used() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let checksums = crate::checksums::DatabaseChecksums::new(4096);
    let vfs = Vfs::new(folder.path().join("db"), checksums)?;
    let _writer = crate::writer::Writer::open(&vfs, crate::state::State::default())?;
    let readers = Readers::new(vfs);
    for (pause, kept) in [(3, 1), (3, 1), (3, 1), (9, 0), (3, 1), (9, 0)] {
        readers
            .view()?
            .answer(&Statement::new("SELECT 1", Vec::new()), Stack::default())?;
        tokio::time::sleep(Duration::from_secs(pause)).await;
        assert_eq!(lock(&readers.idle).connections.len(), kept);
    }
    Ok(())
}
