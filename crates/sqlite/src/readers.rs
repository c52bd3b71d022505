//! Views of the database, on which queries and snapshots run beside the writes.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use rusqlite::config::DbConfig;

use crate::connection::{Connection, Room, stack_of, with_stack_for};
use crate::guard::{Budget, QUERY_TIME_MAX, lock};
use crate::rules::Rules;
use crate::vfs::Vfs;
use crate::{Output, SqlError, Statement, math, rules};

/// Largest result of a query, in bytes.
const RESULT_BYTES_MAX: usize = 32 << 20;

/// Connections that only read. There are as many as there were views at once.
pub(crate) struct Readers {
    vfs: Arc<Vfs>,
    idle: Mutex<Vec<Connection>>,
}

impl Readers {
    pub(crate) fn new(vfs: Arc<Vfs>) -> Arc<Self> {
        Arc::new(Self {
            vfs,
            idle: Mutex::default(),
        })
    }

    /// Returns a view of all that is committed now.
    pub(crate) fn view(self: &Arc<Self>) -> Result<View, SqlError> {
        self.vfs.unless_damaged(self.begin())
    }

    fn begin(self: &Arc<Self>) -> Result<View, SqlError> {
        let idle = lock(&self.idle).pop();
        let connection = idle.map_or_else(|| self.open(), Ok).map_err(SqlError::of)?;
        connection.own("BEGIN")?;
        // A transaction sees the state at its first read.
        connection.own("PRAGMA schema_version")?;
        Ok(View {
            connection,
            readers: Arc::clone(self),
        })
    }

    fn open(&self) -> rusqlite::Result<Connection> {
        let connection = Connection::open(&self.vfs, false)?;
        connection.raw.pragma_update(None, "query_only", true)?;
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
    pub(crate) fn answer(self, query: &Statement, nested_bytes: usize) -> Result<Output, SqlError> {
        with_stack_for(nested_bytes + stack_of(&query.sql), || self.run(query))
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
        let output = connection.compile(query, |compiled| {
            if !compiled.readonly() && compiled.is_explain() == 0 {
                return Err(rules::refused("a query cannot write: use `execute`"));
            }
            connection.run(compiled, &query.params, &mut Room::new(RESULT_BYTES_MAX))
        });
        if connection.own("ROLLBACK").is_ok() {
            lock(&self.readers.idle).push(connection);
        }
        self.readers.vfs.unless_damaged(output)
    }
}
