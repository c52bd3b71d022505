//! Connection to the file of a database, which runs the statements of clients under a guard.

use std::sync::Arc;

use rusqlite::config::DbConfig;
use rusqlite::hooks::AuthContext;
use rusqlite::limits::Limit;
use rusqlite::{OpenFlags, StatementStatus};

use crate::error::clear_system_error;
use crate::guard::{Guard, Phase, STEPS_PER_LOOK};
use crate::rules::Rules;
use crate::vfs::Vfs;
use crate::{Output, SqlError, Statement, Value, memory, rules};

/// Largest text, blob or row, in bytes.
pub(crate) const VALUE_BYTES_MAX: i32 = 16 << 20;
/// The last inserted row id before any insert, from the fourth rules on. No row can have it.
pub(crate) const NO_INSERT: i64 = i64::MAX;
/// Bytes that each value of a result counts beside its text or blob.
const VALUE_OVERHEAD: usize = 16;
/// Number of compiled statements that a connection keeps.
const CACHED_MAX: usize = 64;

/// Size that the results of a call may have, and still have, in bytes.
pub(crate) struct Room {
    limit: usize,
    left: usize,
}

impl Room {
    pub(crate) const fn new(limit: usize) -> Self {
        Self { limit, left: limit }
    }

    fn take(&mut self, bytes: usize) -> Result<(), SqlError> {
        let mebibytes = self.limit >> 20;
        let exceeded = || {
            SqlError::Limit(format!(
                "the result has more than {mebibytes} MiB: ask for fewer rows"
            ))
        };
        self.left = self
            .left
            .checked_sub(VALUE_OVERHEAD + bytes)
            .ok_or_else(exceeded)?;
        Ok(())
    }
}

pub(crate) struct Connection {
    pub(crate) raw: rusqlite::Connection,
    /// Declared behind the connection, whose tracer points to it.
    pub(crate) guard: Guard,
    /// Declared behind the connection, which uses it until it is closed.
    _vfs: Arc<Vfs>,
}

impl Connection {
    pub(crate) fn open(vfs: &Arc<Vfs>, may_create: bool) -> rusqlite::Result<Self> {
        memory::watch();
        let mut flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        flags.set(OpenFlags::SQLITE_OPEN_CREATE, may_create);
        #[allow(unsafe_code, reason = "SQLite does not own the VFS")]
        // SAFETY: `Self` holds the VFS, and drops `raw` first.
        let mut raw = unsafe { vfs.connect(flags) }?;
        raw.set_prepared_statement_cache_capacity(CACHED_MAX);
        raw.set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)?;
        raw.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        let guard = Guard::default();
        let authorizer = guard.clone();
        raw.authorizer(Some(move |context: AuthContext<'_>| {
            authorizer.authorize(&context)
        }))?;
        let counter = guard.clone();
        raw.progress_handler(
            STEPS_PER_LOOK.into(),
            Some(move || counter.spend(STEPS_PER_LOOK.into())),
        )?;
        Ok(Self {
            raw,
            guard,
            _vfs: Arc::clone(vfs),
        })
    }

    /// Runs a statement of this crate. Returns the number in its first row, or zero.
    pub(crate) fn own(&self, sql: &str) -> Result<i64, SqlError> {
        let run = || {
            self.raw
                .prepare_cached(sql)?
                .raw_query()
                .next()?
                .map_or(Ok(0), |row| row.get(0))
        };
        run().map_err(SqlError::of)
    }

    /// Runs a query of this crate. Returns its first columns, which are empty unless they are text.
    pub(crate) fn texts<const N: usize>(&self, sql: &str) -> Result<Vec<[String; N]>, SqlError> {
        let text = |row: &rusqlite::Row<'_>, column: usize| {
            let bytes = row
                .get_ref(column)
                .ok()
                .and_then(|value| value.as_bytes().ok());
            String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned()
        };
        let run = || -> rusqlite::Result<_> {
            self.raw
                .prepare(sql)?
                .query_map([], |row| {
                    Ok(std::array::from_fn(|column| text(row, column)))
                })?
                .collect()
        };
        run().map_err(SqlError::of)
    }

    /// Does `work` for a client. A broken rule comes before any other outcome.
    pub(crate) fn guarded<T>(
        &self,
        phase: Phase,
        work: impl FnOnce() -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        {
            let mut notes = self.guard.notes();
            notes.phase = phase;
            notes.refusal = None;
            notes.running = None;
            notes.is_recursive &= phase != Phase::Compiling;
            notes.has_dated_plan &= phase != Phase::Compiling;
        }
        clear_system_error();
        let outcome = work();
        let mut notes = self.guard.notes();
        notes.phase = Phase::Own;
        notes.refusal.take().map_or(outcome, Err)
    }

    /// Compiles the statement of a client, and passes it to `run`.
    pub(crate) fn compile<T>(
        &self,
        statement: &Statement,
        run: impl FnOnce(&mut rusqlite::Statement<'_>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let is_about_rows = statement.is_about_rows();
        {
            let mut notes = self.guard.notes();
            rules::check_statement(statement, notes.rules)?;
            notes.is_pragma = !is_about_rows && statement.begins_with(&["pragma"]);
            notes.is_explain = !is_about_rows && statement.begins_with(&["explain"]);
        }
        let sql = &statement.sql;
        if !is_about_rows {
            self.guard.notes().changes_schema = true;
            // The cache would give a client this crate's `COMMIT`, without asking the guard.
            return run(&mut self.guarded(Phase::Compiling, || {
                self.raw.prepare(sql).map_err(SqlError::of)
            })?);
        }
        let mut compiled = self.guarded(Phase::Compiling, || {
            self.raw.prepare_cached(sql).map_err(SqlError::of)
        })?;
        let outcome = run(&mut compiled);
        let is_single_use = {
            let notes = self.guard.notes();
            notes.is_recursive || notes.has_dated_plan
        };
        if is_single_use {
            // Only compiling it again tells that again.
            compiled.discard();
        }
        outcome
    }

    /// Runs a compiled statement of a client, and returns its columns and rows.
    pub(crate) fn run(
        &self,
        compiled: &mut rusqlite::Statement<'_>,
        params: &[Value],
        room: &mut Room,
    ) -> Result<Output, SqlError> {
        let (wanted, given) = (compiled.parameter_count(), params.len());
        if wanted != given {
            return Err(SqlError::Invalid(format!(
                "the statement has {wanted} parameters, but {given} values are given"
            )));
        }
        for (number, value) in (1_usize..).zip(params) {
            compiled
                .raw_bind_parameter(number, value.borrowed())
                .map_err(SqlError::of)?;
        }
        // SQLite would go on counting from the earlier runs, which a restarted copy has not had.
        compiled.reset_status(StatementStatus::VmStep);
        let mut output = Output::default();
        self.guarded(Phase::Running, || {
            let mut rows = compiled.raw_query();
            while let Some(row) = rows.next().map_err(SqlError::of)? {
                let values = (0..row.as_ref().column_count()).map(|column| {
                    let value = row.get_ref(column).map_err(SqlError::of)?;
                    room.take(value.as_bytes().map_or(0, <[u8]>::len))?;
                    Ok(Value::of(value))
                });
                output.values.push(values.collect::<Result<_, SqlError>>()?);
            }
            Ok(())
        })?;
        // Only now, because running compiles it again if the schema has changed.
        output.columns = compiled.column_names().map(str::to_owned).collect();
        Ok(output)
    }

    /// Resets the last inserted row id, which a copy that has just opened the database lacks.
    #[allow(unsafe_code, reason = "rusqlite has no method for it")]
    pub(crate) fn forget_last_insert(&self, rules: Rules) {
        let id = if rules < Rules::Fourth { 0 } else { NO_INSERT };
        // SAFETY: The handle is open as long as `raw` exists, and no other thread can use it.
        unsafe { rusqlite::ffi::sqlite3_set_last_insert_rowid(self.raw.handle(), id) }
    }
}
