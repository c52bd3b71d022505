//! The one connection that applies commands.
//!
//! A result may depend only on the command and on the contents of the file. So nothing that SQLite
//! remembers in a connection may outlast a command: another copy may just have opened its own.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::ApplyContext;
use rusqlite::config::DbConfig;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::limits::Limit;
use rusqlite::{Batch, OptionalExtension};

use crate::connection::{Connection, Room, VALUE_BYTES_MAX, with_stack_for};
use crate::digest::Changes;
use crate::error::MALFORMED;
use crate::functions::{self, Sources};
use crate::guard::{Budget, Phase, WalLimit, lock, too_much_work};
use crate::statement::Command;
use crate::vfs::Vfs;
use crate::{Output, SqlError, Statement, Value, rules};

// These four decide the results of stored commands, so they must never change.

/// Largest number of steps of a transaction. A migration gets one more for each byte of the database.
const STEPS_MAX: u64 = 50_000_000;
/// Largest growth by a transaction, in bytes. A migration may also double the database.
const GROWTH_MAX: u64 = 256 << 20;
/// Largest size of the results of a transaction, which its session stores, in bytes.
const RESULT_BYTES_MAX: usize = 1 << 20;
/// Largest value in a recursive statement. An endless one could copy it millions of times.
const RECURSIVE_BYTES_MAX: i32 = 64 << 10;

/// Growth of the write-ahead log after which the writer waits for queries to empty it, in bytes.
const WAL_BYTES_MAX: u64 = 64 << 20;
/// Longest such wait.
const WAL_WAIT_MAX: Duration = Duration::from_millis(20);
/// Number of commands between two looks at its length.
const WAL_LOOK_EVERY: u64 = 64;

pub(crate) struct Writer {
    pub(crate) connection: Connection,
    /// Hash of all committed changes.
    pub(crate) digest: u64,
    changes: Arc<Mutex<Changes>>,
    sources: Arc<Mutex<Sources>>,
    page_bytes: u64,
    /// Length of the SQL in the schema that a statement can draw in.
    pub(crate) nested_bytes: usize,
    /// Size of the database.
    bytes: u64,
    wal: Arc<PathBuf>,
    /// Length of that file after the last attempt to empty it.
    wal_left: u64,
    commands: u64,
}

impl Writer {
    pub(crate) fn open(vfs: &Arc<Vfs>, digest: u64) -> Result<Self, SqlError> {
        let connection = Connection::open(vfs, true).map_err(SqlError::of)?;
        let sources = functions::replace(&connection).map_err(SqlError::of)?;
        let changes = Arc::default();
        configure(&connection, Arc::clone(&changes)).map_err(SqlError::of)?;
        let mut wal = vfs.file.as_os_str().to_owned();
        wal.push("-wal");
        let mut this = Self {
            page_bytes: connection.own("PRAGMA page_size")?.unsigned_abs(),
            connection,
            digest,
            changes,
            sources,
            nested_bytes: 0,
            bytes: 0,
            wal: Arc::new(wal.into()),
            wal_left: 0,
            commands: 0,
        };
        this.bytes = this.measure()?;
        this.nested_bytes = this.measure_schema()?;
        Ok(this)
    }

    fn measure(&self) -> Result<u64, SqlError> {
        Ok(self.connection.own("PRAGMA page_count")?.unsigned_abs() * self.page_bytes)
    }

    fn measure_schema(&self) -> Result<usize, SqlError> {
        // The action of a foreign key is compiled as a short trigger.
        let sum = "SELECT ifnull(sum(iif(type = 'table', 32, length(sql))), 0) FROM sqlite_schema WHERE type != 'index'";
        Ok(self.connection.own(sum)?.unsigned_abs() as usize)
    }

    /// Applies a command. After [`SqlError::Host`], the database must not be used any more.
    pub(crate) fn apply(
        &mut self,
        at: ApplyContext,
        command: &Command,
    ) -> Result<Vec<Output>, SqlError> {
        *lock(&self.sources) = Sources::of(at);
        self.limit_wal()?;
        let outcome = with_stack_for(self.nested_bytes + command.sql_bytes(), || match command {
            Command::Transaction(statements) => self.commit(0, |this| this.run_all(statements)),
            Command::Migration { number, script } => {
                self.migrate(*number, script).map(|()| Vec::new())
            }
        });
        match outcome {
            // Rare statements let SQLite damage an index, on all copies alike. Halting would be for good.
            Err(SqlError::Host(why)) if why == MALFORMED && self.has_sound_pages() => Err(
                SqlError::Invalid("an index does not fit its table: run `REINDEX`".into()),
            ),
            outcome => outcome,
        }
    }

    /// Reads the whole file. Returns `true` if nothing is wrong but the entries of indexes.
    fn has_sound_pages(&self) -> bool {
        let mut is_sound = self.connection.raw.is_autocommit();
        let checked = self
            .connection
            .raw
            .pragma_query(None, "quick_check", |row| {
                let finding: String = row.get(0)?;
                is_sound &= finding == "ok" || finding.starts_with("wrong # of entries in index");
                Ok(())
            });
        is_sound && checked.is_ok()
    }

    /// Does `work` as one transaction. Its limits are higher by `extra` steps and bytes.
    fn commit<T>(
        &mut self,
        extra: u64,
        work: impl FnOnce(&Self) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let connection = &self.connection;
        let bytes_max = self.bytes + GROWTH_MAX + extra;
        // A transaction has each page at most once in that file.
        let wal = WalLimit {
            file: Arc::clone(&self.wal),
            growth_max: bytes_max / 4 * 5,
            first_length: None,
        };
        connection.guard.notes().budget = Some(Budget::Write {
            steps: STEPS_MAX + extra,
            wal,
        });
        connection.forget_last_insert();
        lock(&self.changes).begin(self.digest);
        connection.own("BEGIN")?;
        let outcome = work(self).and_then(|result| {
            let bytes = self.measure()?;
            if bytes > bytes_max {
                return Err(too_much_work());
            }
            // A deferred foreign key fails only here.
            connection.own("COMMIT")?;
            Ok((result, bytes))
        });
        // `OR ROLLBACK` has ended the transaction already.
        if !connection.raw.is_autocommit() {
            connection.own("ROLLBACK")?;
        }
        let changes_schema = std::mem::take(&mut connection.guard.notes().changes_schema);
        if changes_schema {
            // The order of triggers and indexes, and the statistics, are then those of a new connection.
            connection.raw.flush_prepared_statement_cache();
            self.set("writable_schema", "RESET")?;
            self.nested_bytes = self.measure_schema()?;
        }
        let (result, bytes) = outcome?;
        self.bytes = bytes;
        self.digest = lock(&self.changes).digest;
        Ok(result)
    }

    fn set(&self, pragma: &str, value: impl rusqlite::ToSql) -> Result<(), SqlError> {
        self.connection
            .raw
            .pragma_update(None, pragma, value)
            .map_err(SqlError::of)
    }

    fn run_all(&self, statements: &[Statement]) -> Result<Vec<Output>, SqlError> {
        let mut room = Room::new(RESULT_BYTES_MAX);
        let outputs = statements.iter().map(|statement| {
            let output = self.connection.compile(statement, |compiled| {
                self.run(compiled, &statement.params, &mut room)
            })?;
            if self.connection.guard.notes().changes_schema {
                self.connection.raw.flush_prepared_statement_cache();
                self.check_columns()?;
            }
            Ok(output)
        });
        let outputs = outputs.collect::<Result<_, SqlError>>()?;
        if !statements.iter().all(Statement::is_about_rows) {
            lock(&self.changes).read_schema(&self.connection)?;
        }
        Ok(outputs)
    }

    fn run(
        &self,
        compiled: &mut rusqlite::Statement<'_>,
        params: &[Value],
        room: &mut Room,
    ) -> Result<Output, SqlError> {
        let raw = &self.connection.raw;
        if compiled.is_explain() != 0 {
            return Err(rules::refused(
                "the result of `EXPLAIN` differs between copies: send it as a query",
            ));
        }
        let limit_values = |bytes| {
            raw.set_limit(Limit::SQLITE_LIMIT_LENGTH, bytes)
                .map_err(SqlError::of)
        };
        if self.connection.guard.notes().is_recursive {
            limit_values(RECURSIVE_BYTES_MAX)?;
        }
        let before = raw.total_changes();
        let outcome = self.connection.run(compiled, params, room);
        limit_values(VALUE_BYTES_MAX)?;
        let mut output = outcome?;
        rules::check_columns(&output.columns)?;
        // `changes` keeps the count of an earlier statement if this one is of another kind.
        let all_changes = raw.total_changes() - before;
        output.changes = raw.changes().min(all_changes);
        output.last_insert_rowid = raw.last_insert_rowid();
        let mut changes = lock(&self.changes);
        changes.add(&all_changes.to_le_bytes());
        changes.read_rows(&self.connection)?;
        Ok(output)
    }

    /// Checks the names of all columns, after a statement that may have made a table.
    fn check_columns(&self) -> Result<(), SqlError> {
        const COLUMNS: &str = "SELECT columns.name FROM sqlite_schema AS tables, pragma_table_info(tables.name) AS columns \
            WHERE tables.type = 'table' AND instr(tables.sql, ':')";
        let names = || {
            self.connection
                .raw
                .prepare(COLUMNS)?
                .query_map([], |row| row.get(0))?
                .collect::<Result<Vec<String>, _>>()
        };
        rules::check_columns(&names().map_err(SqlError::of)?)
    }

    fn migrate(&mut self, number: i64, script: &str) -> Result<(), SqlError> {
        let next = self.connection.own("PRAGMA user_version")? + 1;
        if number < next {
            return Ok(());
        } else if number > next {
            return Err(SqlError::Refused(format!(
                "migration {next} has to come before {number}"
            )));
        }
        rules::check_text(script)?;
        // Otherwise, replacing a table by a new one would delete all rows that refer to it.
        self.set("foreign_keys", false)?;
        self.connection.guard.notes().changes_schema = true;
        let outcome = self.commit(self.bytes, |this| {
            this.run_script(script)?;
            this.set("user_version", number)
        });
        self.set("foreign_keys", true)?;
        outcome
    }

    fn run_script(&self, script: &str) -> Result<(), SqlError> {
        let connection = &self.connection;
        let mut room = Room::new(RESULT_BYTES_MAX);
        let mut statements = Batch::new(&connection.raw, script);
        while let Some(mut compiled) =
            connection.guarded(Phase::Compiling, || statements.next().map_err(SqlError::of))?
        {
            self.run(&mut compiled, &[], &mut room)?;
            self.check_columns()?;
        }
        self.check_foreign_keys()?;
        lock(&self.changes).read_schema(connection)
    }

    pub(crate) fn check_foreign_keys(&self) -> Result<(), SqlError> {
        let first = self
            .connection
            .raw
            .query_row("PRAGMA main.foreign_key_check", [], |row| {
                row.get::<_, String>(0)
            });
        match first.optional().map_err(SqlError::of)? {
            Some(table) => Err(SqlError::Constraint(format!(
                "FOREIGN KEY constraint failed in table {table:?}"
            ))),
            None => Ok(()),
        }
    }

    /// Empties the write-ahead log. SQLite does that only at a moment without a query, which a busy
    /// database may never have.
    fn limit_wal(&mut self) -> Result<(), SqlError> {
        let length = || self.wal.metadata().map_or(0, |file| file.len());
        self.commands += 1;
        if !self.commands.is_multiple_of(WAL_LOOK_EVERY) {
            return Ok(());
        }
        let now = length();
        self.wal_left = self.wal_left.min(now);
        if now > self.wal_left + WAL_BYTES_MAX {
            // Only this thread begins views, so the short ones end while it waits.
            self.connection
                .own("PRAGMA wal_checkpoint(TRUNCATE)")
                .map_err(|error| SqlError::Host(error.to_string()))?;
            self.wal_left = length();
        }
        Ok(())
    }
}

fn configure(connection: &Connection, changes: Arc<Mutex<Changes>>) -> rusqlite::Result<()> {
    let raw = &connection.raw;
    raw.busy_timeout(WAL_WAIT_MAX)?;
    // A plan must not depend on the values with which a cached statement has run before.
    raw.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
    // An index on "text" would change its meaning once the table gets such a column.
    raw.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DDL, false)?;
    // The log is durable, and the file is used again only after a clean stop.
    raw.pragma_update(None, "synchronous", "OFF")?;
    raw.pragma_update(None, "journal_mode", "WAL")?;
    raw.pragma_update(None, "journal_size_limit", 8 << 20)?;
    raw.pragma_update(None, "foreign_keys", true)?;
    let guard = connection.guard.clone();
    raw.update_hook(Some(move |_, _: &str, table: &str, id| {
        if id > rules::row_id_max(table) {
            guard.refuse(rules::refused(rules::LARGEST_ROW_ID));
        }
        lock(&changes).on_row(table, id);
    }))
}
