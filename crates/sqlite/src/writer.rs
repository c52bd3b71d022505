//! The one connection that applies commands.
//!
//! A result may depend only on the command and on the contents of the file. So nothing that SQLite
//! remembers in a connection may outlast a command: another copy may just have opened its own.
//!
//! FTS5 and R-tree keep statements, pages and counters that nothing resets. So under the second
//! rules, a command that has used them, or has changed the schema, ends its connection.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::ApplyContext;
use rusqlite::config::DbConfig;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::limits::Limit;
use rusqlite::{Batch, OptionalExtension};

use crate::connection::{Connection, NO_INSERT, Room, VALUE_BYTES_MAX};
use crate::digest::{Changes, quoted};
use crate::error::{MALFORMED, MALFORMED_SCHEMA, TOO_BIG, clear_system_error};
use crate::functions::{self, Sources};
use crate::guard::{Budget, Phase, WalLimit, lock, too_much_work};
use crate::migration::Checks;
use crate::random::{Generator, Key};
use crate::rules::Rules;
use crate::schema::{self, Schema};
use crate::stack::Stack;
use crate::state::State;
use crate::statement::{Command, Requirements, Work};
use crate::vfs::Vfs;
use crate::{Output, SqlError, Statement, Value, rules, time_zone, virtual_tables};

#[cfg(test)]
mod tests;

// These five decide the results of stored commands, so they must never change.

const LIMITS: Limits = Limits {
    steps: 50_000_000,
    growth: 256 << 20,
};
/// Largest size of the results of a transaction, which its session stores, in bytes.
pub(crate) const RESULT_BYTES_MAX: usize = 1 << 20;
/// Largest size of the rows that a statement requires, in bytes.
const REQUIRED_BYTES_MAX: usize = 32 << 20;
/// Largest value in a recursive statement. An endless one could copy it millions of times.
const RECURSIVE_BYTES_MAX: i32 = 64 << 10;

/// Growth of the write-ahead log after which the writer waits for queries to empty it, in bytes.
const WAL_BYTES_MAX: u64 = 64 << 20;
/// Longest such wait.
const WAL_WAIT_MAX: Duration = Duration::from_millis(20);
/// Number of commands between two looks at its length.
const WAL_LOOK_EVERY: u64 = 64;

/// Limits of a transaction. A migration gets one more step and byte for each byte of the database.
#[derive(Clone, Copy)]
struct Limits {
    steps: u64,
    /// Growth of the database, in bytes.
    growth: u64,
}

pub(crate) struct Writer {
    pub(crate) connection: Connection,
    vfs: Arc<Vfs>,
    pub(crate) state: State,
    /// `true` if the schema or its statistics may have changed. The machine resets it.
    pub(crate) has_new_schema: bool,
    /// `max_page_count` of the connection, once it is set.
    pages_max: Option<u64>,
    pub(crate) changes: Arc<Mutex<Changes>>,
    sources: Arc<Mutex<Sources>>,
    page_bytes: u64,
    /// Stack for the SQL in the schema that a statement can draw in.
    pub(crate) schema_stack: Stack,
    /// Always [`LIMITS`], except in tests that have to reach them often.
    limits: Limits,
    /// Size of the database after the last `COMMIT`.
    bytes: u64,
    /// `true` if `COMMIT` cuts the free pages off, as in an imported file with `auto_vacuum`.
    shrinks_at_commit: bool,
    wal: Arc<PathBuf>,
    /// Length of that file after the last attempt to empty it.
    wal_left: u64,
    commands: u64,
}

impl Writer {
    pub(crate) fn open(vfs: &Arc<Vfs>, state: State) -> Result<Self, SqlError> {
        let sources = Arc::default();
        let changes = Arc::default();
        let connection = connect(vfs, &state, &sources, &changes)?;
        let mut wal = vfs.file.as_os_str().to_owned();
        wal.push("-wal");
        let mut this = Self {
            page_bytes: connection.own("PRAGMA page_size")?.unsigned_abs(),
            shrinks_at_commit: connection.own("PRAGMA auto_vacuum")? == 1,
            connection,
            vfs: Arc::clone(vfs),
            state,
            has_new_schema: false,
            pages_max: None,
            changes,
            sources,
            schema_stack: Stack::default(),
            limits: LIMITS,
            bytes: 0,
            wal: Arc::new(wal.into()),
            wal_left: 0,
            commands: 0,
        };
        this.bytes = this.measure()?;
        this.schema_stack = schema::stack(&this.connection)?;
        if this.state.keeps_replaced_dates {
            // A copy may have stored this state before it could look at the schema.
            this.reconnect()?;
        }
        Ok(this)
    }

    /// Replaces the connection by one that is like that of a restarted copy.
    pub(crate) fn reconnect(&mut self) -> Result<(), SqlError> {
        let mut replace = || {
            // The former one closes last. Otherwise, it would empty the write-ahead log.
            self.connection = connect(&self.vfs, &self.state, &self.sources, &self.changes)?;
            if self.state.keeps_replaced_dates && !schema::checks_clock(&self.connection)? {
                self.state.keeps_replaced_dates = false;
                return self.reconnect();
            }
            self.pages_max = None;
            self.schema_stack = schema::stack(&self.connection)?;
            Ok(())
        };
        // The command may be committed, so no error may say that it has changed nothing.
        replace().map_err(SqlError::into_host)
    }

    /// Puts later rules in force.
    pub(crate) fn switch(&mut self, rules: Rules) -> Result<(), SqlError> {
        // Until the new connection has looked at the schema.
        self.state.keeps_replaced_dates |= self.state.rules == Rules::First;
        self.state.rules = rules;
        if rules >= Rules::Third {
            self.state.bytes_before_commit = None;
        }
        self.schema_stack.run(|| self.reconnect())
    }

    fn measure(&self) -> Result<u64, SqlError> {
        Ok(self.connection.own("PRAGMA page_count")?.unsigned_abs() * self.page_bytes)
    }

    /// Returns the size of the database on which the limits of a command depend.
    pub(crate) fn counted_bytes(&self) -> u64 {
        self.state.bytes_before_commit.unwrap_or(self.bytes)
    }

    /// Takes it that the last `COMMIT` has freed this many `bytes`, unless the state tells.
    pub(crate) fn assume_freed(&mut self, bytes: u64) {
        if self.shrinks_at_commit && self.state.rules < Rules::Third {
            let assumed = self.bytes + bytes;
            self.state.bytes_before_commit.get_or_insert(assumed);
        }
    }

    /// Notes the size after a commit, and the size just before it if the rules count that.
    fn on_commit(&mut self, bytes_before: u64) -> Result<(), SqlError> {
        self.bytes = bytes_before;
        if self.shrinks_at_commit {
            // The command is committed, so no error may say that it has changed nothing.
            self.bytes = self.measure().map_err(SqlError::into_host)?;
            if self.state.rules < Rules::Third {
                self.state.bytes_before_commit = Some(bytes_before);
            }
        }
        Ok(())
    }

    /// Applies a command. After [`SqlError::Host`], the database must not be used any more.
    pub(crate) fn apply(
        &mut self,
        at: ApplyContext,
        command: &Command,
        key: Option<Key>,
    ) -> Result<Vec<Output>, SqlError> {
        *lock(&self.sources) = Sources::new(at, Generator::new(self.state.rules, at, key));
        clear_system_error();
        self.limit_wal()?;
        (self.schema_stack + command.stack()).run(|| {
            let outcome = self.dispatch(command);
            if self.state.rules == Rules::First || matches!(outcome, Err(SqlError::Host(_))) {
                return outcome;
            }
            let notes = self.connection.guard.notes();
            // After a failure, `has_sound_pages` may have opened the virtual tables.
            let is_doubtful = outcome.is_err() && !notes.schema.virtual_tables.is_empty();
            let is_spent = notes.is_spent || is_doubtful;
            drop(notes);
            if is_spent {
                self.reconnect()?;
            }
            outcome.map_err(rules::explain)
        })
    }

    fn dispatch(&mut self, command: &Command) -> Result<Vec<Output>, SqlError> {
        let no_output = |()| Vec::new();
        let outcome = match command {
            _ if command.rules() > self.state.rules => Err(rules::refused(
                "the database has not switched to the rules of this command",
            )),
            Command::Transaction(statements) => self.transact(statements, &[]),
            Command::Migration { number, script } => {
                self.migrate(*number, script, Checks::Usual).map(no_output)
            }
            Command::Since(_, Work::Transaction(statements, requirements)) => {
                self.transact(statements, requirements)
            }
            Command::Since(_, Work::Migration { earlier, script }) => self
                .migrate_checked(earlier, script.as_deref(), Checks::Usual)
                .map(no_output),
            Command::Since(_, Work::LastMigration { earlier, script }) => {
                self.migrate_last(earlier, script).map(no_output)
            }
            Command::Since(since, Work::Vacuum) if *since >= Rules::Fourth => self
                .merge_full_text()
                .and_then(|()| self.vacuum())
                .map(no_output),
            Command::Since(_, Work::Vacuum) => self.vacuum().map(no_output),
            Command::Since(_, Work::Dump(script)) => self.load_dump(script).map(no_output),
        };
        match outcome {
            // Rare statements let SQLite damage an index, on all copies alike. Halting would be for good.
            Err(SqlError::Host(why)) if why == MALFORMED && self.has_sound_pages() => Err(
                SqlError::Invalid("an index does not fit its table: run `REINDEX`".into()),
            ),
            // SQLite could not read back what the statement has put there, which is rolled back.
            Err(SqlError::Host(why))
                if why.starts_with(MALFORMED_SCHEMA) && self.has_sound_schema() =>
            {
                Err(SqlError::Invalid(why))
            }
            outcome => outcome,
        }
    }

    fn has_sound_schema(&mut self) -> bool {
        self.connection.raw.is_autocommit() && self.reconnect().is_ok()
    }

    /// Reads the whole file. Returns `true` if nothing is wrong but the entries of indexes.
    fn has_sound_pages(&self) -> bool {
        let mut is_sound = self.connection.raw.is_autocommit();
        let checked = self
            .connection
            .raw
            .pragma_query(None, "quick_check", |row| {
                let finding: String = row.get(0)?;
                is_sound &= match self.state.rules {
                    Rules::First => {
                        finding == "ok" || finding.starts_with("wrong # of entries in index")
                    }
                    // Findings on pages begin so. Statements can cause the others.
                    _ => !finding.starts_with("*** in database"),
                };
                Ok(())
            });
        match self.state.rules {
            Rules::First => is_sound && checked.is_ok(),
            // The check also fails if a generated column does. Its findings still count, because
            // damage from the time of 0.1.3 has good checksums.
            _ => is_sound && !self.vfs.is_damaged(),
        }
    }

    fn transact(
        &mut self,
        statements: &[Statement],
        requirements: &[Requirements],
    ) -> Result<Vec<Output>, SqlError> {
        if self.state.rules >= Rules::Fourth
            && let Some(first) = statements.first()
            && schema::calls_changes(&first.sql)
            && first.is_about_rows()
        {
            return Err(rules::refused(rules::EARLIER_CALL));
        }
        if self.state.rules > Rules::First && self.may_see_former_changes(statements) {
            // Nothing else sets that count to zero.
            self.reconnect()?;
        }
        let outputs = self.commit(0, |this| this.run_all(statements, requirements))?;
        self.state.is_in_use |= self.state.rules >= Rules::Third;
        Ok(outputs)
    }

    /// Returns `true` if `changes()` could give the count of an earlier command.
    fn may_see_former_changes(&self, statements: &[Statement]) -> bool {
        let sets_count = |statement: &Statement| {
            statement.begins_with(&["insert", "update", "delete", "replace"])
        };
        let first_call = statements
            .iter()
            .position(|statement| schema::calls_changes(&statement.sql));
        let is_early = first_call.is_some_and(|index| !statements[..index].iter().any(sets_count));
        is_early || self.connection.guard.notes().schema.calls_changes
    }

    /// Merges each index of FTS5, which keeps the words of deleted rows until then.
    fn merge_full_text(&mut self) -> Result<(), SqlError> {
        let schema = Schema::read(&self.connection)?;
        let tables = schema.virtual_tables.iter();
        let merges: Vec<_> = tables
            .filter(|table| schema.is_full_text(&table.name))
            .map(|table| quoted(&table.name))
            .map(|name| format!("INSERT INTO {name} ({name}) VALUES ('optimize')"))
            .map(|sql| Statement::new(sql, Vec::new()))
            .collect();
        self.commit(self.counted_bytes(), |this| this.run_all(&merges, &[]))
            .map(drop)
    }

    /// Writes the database anew, without its free pages.
    fn vacuum(&mut self) -> Result<(), SqlError> {
        self.reconnect()?;
        self.connection.guard.notes().is_spent = true;
        self.has_new_schema = true;
        self.connection.own("VACUUM")?;
        self.on_commit(self.measure().map_err(SqlError::into_host)?)?;
        let mut changes = lock(&self.changes);
        changes.begin(self.state.digest);
        changes.add(b"VACUUM");
        self.state.digest = changes.digest;
        // Only this shortens the file. If a query is in the way, a later checkpoint does.
        let emptied = self.connection.own("PRAGMA wal_checkpoint(TRUNCATE)");
        emptied.map(drop).map_err(SqlError::into_host)
    }

    /// Lets SQLite fail a statement at the page with which the database exceeds its limit. Returns
    /// that limit, which is rounded up so that it seldom has to be set.
    fn limit_pages(&mut self, bytes_max: u64) -> Result<u64, SqlError> {
        let bytes_max = bytes_max.next_multiple_of(1 << 20);
        let pages = bytes_max / self.page_bytes;
        if self.pages_max != Some(pages) {
            self.set("max_page_count", pages.cast_signed())?;
            self.pages_max = Some(pages);
        }
        Ok(bytes_max)
    }

    /// Lets the temporary tables of a migration grow as much as the database may.
    pub(crate) fn limit_temporary_tables(&self) -> Result<(), SqlError> {
        let pages = (self.counted_bytes() + self.limits.growth) / 4096;
        self.connection.own("PRAGMA temp.page_size = 4096")?;
        self.connection
            .own(&format!("PRAGMA temp.max_page_count = {pages}"))
            .map(drop)
    }

    /// Does `work` as one transaction. Its limits are higher by `extra` steps and bytes.
    pub(crate) fn commit<T>(
        &mut self,
        extra: u64,
        work: impl FnOnce(&Self) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let has_first_rules = self.state.rules == Rules::First;
        let mut bytes_max = self.counted_bytes() + self.limits.growth + extra;
        if !has_first_rules {
            bytes_max = self.limit_pages(bytes_max)?;
        }
        let connection = &self.connection;
        // A transaction has each page at most once in that file.
        let wal = has_first_rules.then(|| WalLimit {
            file: Arc::clone(&self.wal),
            growth_max: bytes_max / 4 * 5,
            first_length: None,
        });
        connection.guard.notes().budget = Some(Budget::Write {
            steps: self.limits.steps + extra,
            wal,
        });
        connection.forget_last_insert(self.state.rules);
        lock(&self.changes).begin(self.state.digest);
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
        self.has_new_schema |= changes_schema;
        connection.guard.notes().is_spent |= changes_schema;
        if changes_schema && has_first_rules {
            // The order of triggers and indexes, and the statistics, are then those of a new connection.
            connection.raw.flush_prepared_statement_cache();
            self.set("writable_schema", "RESET")?;
            self.schema_stack = schema::stack(&self.connection)?;
        }
        let (result, bytes) = outcome?;
        self.on_commit(bytes)?;
        self.state.digest = lock(&self.changes).digest;
        Ok(result)
    }

    pub(crate) fn set(&self, pragma: &str, value: impl rusqlite::ToSql) -> Result<(), SqlError> {
        self.connection
            .raw
            .pragma_update(None, pragma, value)
            .map_err(SqlError::of)
    }

    fn run_all(
        &self,
        statements: &[Statement],
        requirements: &[Requirements],
    ) -> Result<Vec<Output>, SqlError> {
        let mut room = Room::new(RESULT_BYTES_MAX);
        let outputs = statements.iter().enumerate().map(|(index, statement)| {
            let required = requirements.get(index).copied().unwrap_or_default();
            // Required rows are not sent back.
            let mut own_room = required.rows.map(|_| Room::new(REQUIRED_BYTES_MAX));
            let room = own_room.as_mut().unwrap_or(&mut room);
            let mut output = self.connection.compile(statement, |compiled| {
                let mut output = self.run(compiled, &statement.params, room)?;
                if self.state.rules > Rules::First
                    && output.changes > 0
                    && (compiled.readonly() || !statement.is_about_rows())
                {
                    // A virtual table has written for itself.
                    output.changes = 0;
                }
                Ok(output)
            })?;
            required.check(index, &mut output)?;
            if self.connection.guard.notes().changes_schema {
                self.after_schema_change()?;
            }
            Ok(output)
        });
        let outputs = outputs.collect::<Result<_, SqlError>>()?;
        if !statements.iter().all(Statement::is_about_rows) {
            if self.state.rules > Rules::First {
                virtual_tables::check_references(&self.connection)?;
            }
            lock(&self.changes).read_schema(&self.connection)?;
        }
        Ok(outputs)
    }

    pub(crate) fn run(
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
        let is_recursive = self.connection.guard.notes().is_recursive;
        if is_recursive {
            limit_values(RECURSIVE_BYTES_MAX)?;
        }
        let before = raw.total_changes();
        let outcome = self.connection.run(compiled, params, room);
        limit_values(VALUE_BYTES_MAX)?;
        let mut output = outcome.map_err(|error| match error {
            _ if self.state.rules < Rules::Third => error,
            SqlError::Limit(why) if is_recursive && why == TOO_BIG => SqlError::Limit(format!(
                "{why}: in a write with a recursive `WITH`, a value or a row may have {} KiB",
                RECURSIVE_BYTES_MAX >> 10
            )),
            error => error.shortened(),
        })?;
        rules::check_columns(&output.columns)?;
        // `changes` keeps the count of an earlier statement if this one is of another kind.
        let all_changes = raw.total_changes() - before;
        output.changes = raw.changes().min(all_changes);
        output.last_insert_rowid = raw.last_insert_rowid();
        if self.state.rules >= Rules::Fourth && output.last_insert_rowid == NO_INSERT {
            output.last_insert_rowid = 0;
        }
        let mut changes = lock(&self.changes);
        changes.add(&all_changes.to_le_bytes());
        changes.read_rows(&self.connection)?;
        Ok(output)
    }

    /// Follows a statement that may have changed the schema.
    pub(crate) fn after_schema_change(&self) -> Result<(), SqlError> {
        let connection = &self.connection;
        connection.raw.flush_prepared_statement_cache();
        if self.state.rules == Rules::First {
            return self.check_columns();
        }
        let is_migration = connection.guard.notes().migrated_tables.is_some();
        for database in ["main"].into_iter().chain(is_migration.then_some("temp")) {
            let tables = format!(
                "SELECT name FROM {database}.sqlite_schema WHERE type = 'table' AND instr(sql, ':4')"
            );
            for [table] in connection.texts(&tables)? {
                let columns = connection
                    .texts(&format!("PRAGMA {database}.table_info({})", quoted(&table)))?;
                rules::check_columns(
                    &columns
                        .into_iter()
                        .map(|[_, name]| name)
                        .collect::<Vec<_>>(),
                )?;
            }
        }
        let schema = Schema::read(connection)?;
        connection.guard.notes().schema = schema;
        Ok(())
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

    pub(crate) fn migrate(
        &mut self,
        number: i64,
        script: &str,
        checks: Checks,
    ) -> Result<(), SqlError> {
        let next = self.connection.own("PRAGMA user_version")? + 1;
        if number < next {
            return Ok(());
        } else if number > next {
            return Err(SqlError::Refused(format!(
                "migration {next} has to come before {number}"
            )));
        }
        if self.state.rules > Rules::First {
            return self.run_migration(number, script, checks);
        }
        rules::check_text(script)?;
        // Otherwise, replacing a table by a new one would delete all rows that refer to it.
        self.set("foreign_keys", false)?;
        self.connection.guard.notes().changes_schema = true;
        let outcome = self.commit(self.counted_bytes(), |this| {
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
        self.check_keys_by("PRAGMA main.foreign_key_check")
    }

    pub(crate) fn check_keys_by(&self, pragma: &str) -> Result<(), SqlError> {
        let first = self
            .connection
            .raw
            .query_row(pragma, [], |row| row.get::<_, String>(0));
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

fn connect(
    vfs: &Arc<Vfs>,
    state: &State,
    sources: &Arc<Mutex<Sources>>,
    changes: &Arc<Mutex<Changes>>,
) -> Result<Connection, SqlError> {
    let mut connection = Connection::open(vfs, true).map_err(SqlError::of)?;
    functions::replace(&connection, state, sources).map_err(SqlError::of)?;
    configure(&mut connection, Arc::clone(changes)).map_err(SqlError::of)?;
    if state.rules > Rules::First {
        time_zone::hide()?;
        let schema = Schema::read(&connection)?;
        virtual_tables::remove_ranking(&connection, state.rules)?;
        if !schema.virtual_tables.is_empty() {
            virtual_tables::trace_statements(&connection);
        }
        let mut notes = connection.guard.notes();
        notes.rules = state.rules;
        notes.schema = schema;
    }
    Ok(connection)
}

fn configure(connection: &mut Connection, changes: Arc<Mutex<Changes>>) -> rusqlite::Result<()> {
    let raw = &mut connection.raw;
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
    raw.update_hook(Some(move |_, database: &str, table: &str, id| {
        if id > rules::row_id_max(table) {
            guard.refuse(rules::refused(rules::LARGEST_ROW_ID));
        }
        lock(&changes).on_row(database, table, id);
    }))
}
