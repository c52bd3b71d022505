//! Migrations from the second rules on, which take scripts as tools and `.dump` write them.

use std::collections::BTreeSet;

use rusqlite::config::DbConfig;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::connection::Room;
use crate::digest::quoted;
use crate::guard::lock;
use crate::rules::Rules;
use crate::schema::module_of;
use crate::script::is_bracket;
use crate::state::{hash_migration, hash_plain_text};
use crate::tokens::{Token, starts_like, statements, tokens};
use crate::writer::{RESULT_BYTES_MAX, Writer};
use crate::{SqlError, Statement, portability, rules, virtual_tables};

/// Length of the SQL that an error quotes, in characters.
const QUOTED_MAX: usize = 60;
const TABLES: &str = "SELECT name FROM sqlite_schema WHERE type = 'table'";

/// Pragmas that the third rules also skip. They tune one connection or the layout of its file, or
/// give only a result, which a migration drops.
const IDLE_PRAGMAS: [&str; 26] = [
    "analysis_limit",
    "auto_vacuum",
    "automatic_index",
    "busy_timeout",
    "cache_size",
    "cache_spill",
    "cell_size_check",
    "checkpoint_fullfsync",
    "default_cache_size",
    "encoding",
    "fullfsync",
    "incremental_vacuum",
    "integrity_check",
    "journal_mode",
    "journal_size_limit",
    "legacy_file_format",
    "locking_mode",
    "mmap_size",
    "page_size",
    "shrink_memory",
    "synchronous",
    "temp_store",
    "threads",
    "trusted_schema",
    "wal_autocheckpoint",
    "wal_checkpoint",
];
/// Start of each output of `.dump`, and of other tools such as Python's `iterdump`.
const DUMP_HEADS: [&str; 2] = [
    "PRAGMA foreign_keys=OFF; BEGIN TRANSACTION;",
    "BEGIN TRANSACTION;",
];

/// The checks that a migration has to pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checks {
    Usual,
    /// It must not make a write to a table fail. From the fourth rules on, neither must the
    /// earlier migrations of its list.
    Writable,
    /// It also has to end its transaction.
    Strict,
}

/// Meaning of a statement within a migration.
pub(crate) enum Step {
    Run,
    /// The migration does that anyway, or has no need of it.
    Skip,
    /// `.dump` writes a virtual table straight into the schema, and its data as ordinary tables.
    Declare(DumpedTable),
    /// Those data are complete.
    EndDump,
}

pub(crate) struct DumpedTable {
    name: String,
    sql: String,
}

impl Step {
    /// Reads a statement of the migration with this `number`.
    pub(crate) fn of(sql: &str, number: i64, rules: Rules) -> Self {
        let mut words = tokens(sql);
        let Some(first) = words.next() else {
            return Self::Skip;
        };
        if first.is("pragma") {
            let name = words.find(|word| !word.names(&["main", "."]));
            return match name.filter(|_| ends_pragma(words)) {
                Some(name) if name.names(&["writable_schema"]) => Self::EndDump,
                Some(name) if name.names(&["foreign_keys", "foreign_key_check", "optimize"]) => {
                    Self::Skip
                }
                Some(name) if rules >= Rules::Third && is_idle_pragma(name, sql, number) => {
                    Self::Skip
                }
                _ => Self::Run,
            };
        }
        if is_bracket(sql, &["begin", "commit", "end"])
            || starts_like(
                sql,
                "CREATE TABLE IF NOT EXISTS sqlite_sequence(name, seq);",
            )
        {
            return Self::Skip;
        }
        DumpedTable::of(sql).map_or(Self::Run, Self::Declare)
    }
}

fn is_idle_pragma(name: Token<'_>, sql: &str, number: i64) -> bool {
    // Programs that count their migrations in this way set the number that it gets anyway.
    let sets_own_number = || starts_like(&sql[name.start..], &format!("user_version = {number}"));
    name.names(&IDLE_PRAGMAS) || sets_own_number()
}

/// Refuses a script that ends within its transaction, which plain SQLite would roll back.
fn check_is_whole(script: &str) -> Result<(), SqlError> {
    let last = statements(script)
        .filter_map(|(_, sql)| tokens(sql).next())
        .filter(|word| word.names(&["begin", "commit", "end"]))
        .last();
    if last.is_some_and(|word| word.names(&["begin"])) {
        return Err(SqlError::Invalid(
            "`BEGIN` has no `COMMIT`: check that the script is not cut off".into(),
        ));
    }
    Ok(())
}

/// Returns `true` if at most a value follows the name of a pragma, and not the next statement.
fn ends_pragma<'a>(rest: impl Iterator<Item = Token<'a>>) -> bool {
    let rest: Vec<_> = rest
        .map(|token| token.text)
        .filter(|text| !matches!(*text, ";" | "+" | "-"))
        .collect();
    matches!(rest[..], [] | ["=", _] | ["(", _, ")"])
}

impl DumpedTable {
    fn of(insert: &str) -> Option<Self> {
        const FORM: &str = "INSERT INTO sqlite_schema (type, name, tbl_name, rootpage, sql) VALUES ('table', ?, ?, 0, ?);";
        let mut words = tokens(insert);
        let mut values = Vec::new();
        for wanted in tokens(FORM) {
            let word = words.next()?;
            if wanted.is("?") {
                values.push(word.string()?);
            } else if !(word.is(wanted.text)
                || (wanted.is("sqlite_schema") && word.is("sqlite_master")))
            {
                return None;
            }
        }
        let [name, _, sql] = <[String; 3]>::try_from(values).ok()?;
        starts_like(&sql, "CREATE VIRTUAL TABLE").then_some(Self { name, sql })
    }
}

impl Writer {
    /// Does [`Self::migrate_checked`] for the last migration of a list.
    pub(crate) fn migrate_last(&mut self, earlier: &[u64], script: &str) -> Result<(), SqlError> {
        let checks = if self.state.is_in_use {
            Checks::Strict
        } else if self.state.rules >= Rules::Fourth {
            Checks::Writable
        } else {
            Checks::Usual
        };
        self.migrate_checked(earlier, Some(script), checks)?;
        self.state.is_in_use = true;
        Ok(())
    }

    /// Checks the hashes of the `earlier` migrations, and runs the one behind them if it is due.
    pub(crate) fn migrate_checked(
        &mut self,
        earlier: &[u64],
        script: Option<&str>,
        checks: Checks,
    ) -> Result<(), SqlError> {
        let mut list = earlier.to_vec();
        list.extend(script.map(hash_migration));
        let applied = self.connection.own("PRAGMA user_version")?.unsigned_abs() as usize;
        self.state.check_migrations(&list, applied)?;
        match script {
            Some(script) => self.migrate((list.len() as u64).cast_signed(), script, checks)?,
            None => list.truncate(applied),
        }
        // Of migrations that were only counted, the first list tells the hashes.
        for hash in list.into_iter().skip(self.state.migrations.len()) {
            self.record_migration(hash);
        }
        self.state.has_foreign_version = false;
        Ok(())
    }

    fn record_migration(&mut self, hash: u64) {
        self.state.migrations.push(hash);
        self.state.digest = xxh3_64_with_seed(&hash.to_le_bytes(), self.state.digest);
    }

    /// Runs the migration that is due.
    pub(crate) fn run_migration(
        &mut self,
        number: i64,
        script: &str,
        checks: Checks,
    ) -> Result<(), SqlError> {
        self.state.findings_before_list = self.run_alone(Some(number), script, checks)?;
        let has_third_rules = self.state.rules >= Rules::Third;
        let hash = hash_migration(script);
        if self.state.migrations.len() as u64 + 1 == number.unsigned_abs() {
            self.record_migration(hash);
        }
        let plain_hash = hash_plain_text(script);
        if has_third_rules && plain_hash != hash {
            self.state.plain_hashes.insert(hash, plain_hash);
        }
        Ok(())
    }

    pub(crate) fn load_dump(&mut self, script: &str) -> Result<(), SqlError> {
        self.run_alone(None, script, Checks::Strict)?;
        self.state.is_in_use = true;
        Ok(())
    }

    /// Runs the migration with this `number`, or else a dump, on a connection of its own. Its
    /// temporary tables and its settings end with that connection.
    ///
    /// Returns the findings with which a later migration of the same list has to compare.
    fn run_alone(
        &mut self,
        number: Option<i64>,
        script: &str,
        checks: Checks,
    ) -> Result<Option<Vec<String>>, SqlError> {
        let name = number.map_or("the dump".to_owned(), |number| {
            format!("migration {number}")
        });
        let in_script = |error: SqlError| error.within(&name);
        rules::check_text(script).map_err(in_script)?;
        let is_dump = DUMP_HEADS.iter().any(|head| starts_like(script, head));
        if checks == Checks::Strict || (self.state.rules >= Rules::Third && is_dump) {
            check_is_whole(script).map_err(in_script)?;
        }
        self.reconnect()?;
        // Otherwise, replacing a table by a new one would delete all rows that refer to it.
        self.set("foreign_keys", false)?;
        self.limit_temporary_tables()?;
        self.connection.guard.notes().changes_schema = true;
        self.commit(self.counted_bytes(), |this| {
            let mut former_findings = number.and(this.state.findings_before_list.clone());
            let compares = checks != Checks::Usual || this.state.rules >= Rules::Fourth;
            if compares && former_findings.is_none() {
                former_findings = Some(portability::failing_writes(&this.connection)?);
            }
            this.connection.guard.notes().migrated_tables = Some(BTreeSet::new());
            let former_tables = this.connection.texts(TABLES)?;
            let mut room = Room::new(RESULT_BYTES_MAX);
            let mut dumped = Vec::new();
            for (count, (offset, sql)) in (1..).zip(statements(script)) {
                let step = Step::of(sql, number.unwrap_or(0), this.state.rules);
                this.run_step(step, sql, &mut dumped, &mut room)
                    .map_err(|error| {
                        let line = 1 + script[..offset].matches('\n').count();
                        let words = sql.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
                        rules::explain(error).within(&format!(
                            "{name}, statement {count}, line {line}: {words:.QUOTED_MAX$}"
                        ))
                    })?;
            }
            this.declare(&mut dumped).map_err(in_script)?;
            virtual_tables::check_references(&this.connection).map_err(in_script)?;
            this.check_migrated_keys(&former_tables)
                .map_err(in_script)?;
            if let Some(former) = former_findings.take_if(|_| checks != Checks::Usual) {
                this.check_writes(&former).map_err(in_script)?;
            }
            lock(&this.changes).read_schema(&this.connection)?;
            if let Some(number) = number {
                this.set("user_version", number)?;
            }
            Ok(former_findings)
        })
    }

    /// Refuses a schema in which a write would fail, unless it has failed so before.
    fn check_writes(&self, former_findings: &[String]) -> Result<(), SqlError> {
        let mut findings = portability::failing_writes(&self.connection)?;
        findings.retain(|finding| !former_findings.contains(finding));
        if findings.is_empty() {
            return Ok(());
        }
        Err(SqlError::Refused(format!(
            "writes would fail after it, so change these: {}",
            findings.join("; ")
        )))
    }

    fn run_step(
        &self,
        step: Step,
        sql: &str,
        dumped: &mut Vec<DumpedTable>,
        room: &mut Room,
    ) -> Result<(), SqlError> {
        match step {
            Step::Skip => {}
            Step::Declare(table) => {
                rules::check_module(&module_of(&table.sql))?;
                dumped.push(table);
            }
            Step::EndDump => self.declare(dumped)?,
            Step::Run => {
                let statement = Statement::new(sql, Vec::new());
                self.connection
                    .compile(&statement, |compiled| self.run(compiled, &[], room))?;
                if !statement.is_about_rows() {
                    self.after_schema_change()?;
                }
            }
        }
        Ok(())
    }

    /// Adds virtual tables whose data exist already to the schema, and checks them.
    fn declare(&self, dumped: &mut Vec<DumpedTable>) -> Result<(), SqlError> {
        let raw = &self.connection.raw;
        for DumpedTable { name, sql } in dumped.drain(..) {
            let taken = self
                .connection
                .texts("SELECT name FROM sqlite_schema WHERE type != 'trigger'")?;
            if taken
                .iter()
                .any(|[other]| other.eq_ignore_ascii_case(&name))
            {
                return Err(SqlError::Invalid(format!("{name:?} already exists")));
            }
            virtual_tables::check_shadows(&self.connection, &name, &sql)?;
            let insert = || {
                raw.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)?;
                raw.pragma_update(None, "writable_schema", true)?;
                raw.execute(
                    "INSERT INTO sqlite_schema VALUES ('table', ?1, ?1, 0, ?2)",
                    [&name, &sql],
                )?;
                raw.pragma_update(None, "writable_schema", "RESET")?;
                raw.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
                raw.prepare(&format!("SELECT * FROM main.{}", quoted(&name)))?;
                raw.query_row(
                    &format!("PRAGMA main.quick_check({})", quoted(&name)),
                    [],
                    |row| row.get::<_, String>(0),
                )
            };
            let verdict = match insert() {
                // The script has caused that, on all copies.
                Err(error)
                    if error.sqlite_error_code() == Some(rusqlite::ErrorCode::DatabaseCorrupt) =>
                {
                    error.to_string()
                }
                outcome => outcome.map_err(SqlError::of)?,
            };
            if verdict != "ok" {
                return Err(SqlError::Invalid(format!(
                    "the dump of table {name:?} is wrong: {verdict}"
                )));
            }
            self.after_schema_change()?;
        }
        Ok(())
    }

    /// Checks the foreign keys of the tables that a migration has changed, and of their children.
    fn check_migrated_keys(&self, former_tables: &[[String; 1]]) -> Result<(), SqlError> {
        let connection = &self.connection;
        let tables = connection.texts(TABLES)?;
        let mut changed = connection
            .guard
            .notes()
            .migrated_tables
            .take()
            .unwrap_or_default();
        let new_tables = tables.iter().filter(|table| !former_tables.contains(table));
        changed.extend(new_tables.map(|[name]| name.to_ascii_lowercase()));
        let is_changed = |table: &str| changed.contains(&table.to_ascii_lowercase());
        for [table] in &tables {
            let keys =
                connection.texts(&format!("PRAGMA main.foreign_key_list({})", quoted(table)))?;
            if keys
                .iter()
                .any(|[_, _, parent]| is_changed(table) || is_changed(parent))
            {
                self.check_keys_by(&format!("PRAGMA main.foreign_key_check({})", quoted(table)))?;
            }
        }
        Ok(())
    }
}
