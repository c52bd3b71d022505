//! Finds what would fail in a database, although plain SQLite runs it.
//!
//! [`failing_writes`] decides the results of stored migrations, so its lines must never change.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::config::DbConfig;

use crate::connection::{Connection, VALUE_BYTES_MAX};
use crate::digest::quoted;
use crate::guard::Phase;
use crate::schema::{DATE_FUNCTIONS, Schema};
use crate::tokens::{arguments_of, tokens};
use crate::{SqlError, rules, virtual_tables};

/// SQL of each view, and an empty text for each table, by their names in lower case.
type Queries = BTreeMap<String, String>;

/// Returns a line for each table, view or trigger of an imported file that could not be used.
pub(crate) fn findings(connection: &Connection) -> Result<Vec<String>, SqlError> {
    let schema = Schema::read(connection)?;
    // These come first, because to compile any statement may open a virtual table.
    for table in &schema.virtual_tables {
        if rules::check_module(&table.module).is_ok() {
            virtual_tables::check_shadows(connection, &table.name, &table.sql)
                .map_err(|error| error.within(&format!("table {:?}", table.name)))?;
        }
    }
    virtual_tables::check_references(connection)?;
    let objects = "SELECT type, name, sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'";
    let findings = check_objects(connection, objects)?;
    if findings.is_empty() {
        // It would only repeat the first of those.
        return check_renames(connection);
    }
    Ok(findings)
}

/// Returns a line for each table, view or trigger that would let a write fail.
pub(crate) fn failing_writes(connection: &Connection) -> Result<Vec<String>, SqlError> {
    // A view without a trigger is for queries, which may use more than a write.
    const WRITTEN: &str = "SELECT type, name, sql FROM main.sqlite_schema \
        WHERE name NOT GLOB 'sqlite_*' AND (type != 'view' OR name COLLATE NOCASE IN \
        (SELECT tbl_name FROM main.sqlite_schema WHERE type = 'trigger'))";
    // A migration runs without foreign keys, and their pragma has no effect in a transaction.
    let enforce_keys = |is_on| {
        let keys = DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY;
        let outcome = connection.raw.set_db_config(keys, is_on);
        outcome.map_err(SqlError::of)
    };
    enforce_keys(true)?;
    let findings = check_objects(connection, WRITTEN);
    enforce_keys(false)?;
    findings
}

/// Checks the objects whose type, name and SQL this query gives.
fn check_objects(connection: &Connection, query: &str) -> Result<Vec<String>, SqlError> {
    const QUERIES: &str = "SELECT lower(name), iif(type = 'view', sql, '') \
        FROM main.sqlite_schema WHERE type IN ('table', 'view')";
    let schema = Schema::read(connection)?;
    let queries = connection
        .texts(QUERIES)?
        .into_iter()
        .map(Into::into)
        .collect();
    let mut findings = Vec::new();
    for [kind, name, sql] in connection.texts(query)? {
        let module = schema
            .virtual_tables
            .iter()
            .find(|table| table.name == name);
        let outcome = match (kind.as_str(), module) {
            ("table", Some(table)) => rules::check_module(&table.module)
                .and_then(|()| compile_writes(connection, &name, &queries)),
            ("table", None) => {
                // With its list of columns, a table of the name `time` would look like a call.
                let columns = tokens(&sql).find(|token| token.is("("));
                check_calls(&sql[columns.map_or(0, |token| token.start)..])
                    .and_then(|()| compile_writes(connection, &name, &queries))
            }
            ("view", _) => compile_writes(connection, &name, &queries),
            _ => check_calls(&sql),
        };
        match outcome {
            Err(failure @ SqlError::Host(_)) => return Err(failure),
            Err(why) => findings.push(format!("{kind} {name:?}: {why}")),
            Ok(()) => {}
        }
    }
    Ok(findings)
}

/// Tries what `ALTER TABLE` does to the whole schema. It reads that more strictly than a start,
/// so text in double quotes within one table would stop the renaming of any other.
fn check_renames(connection: &Connection) -> Result<Vec<String>, SqlError> {
    const TRIAL: &str = "BEGIN; CREATE TABLE [quorate trial] (a);
        ALTER TABLE [quorate trial] RENAME a TO b";
    let outcome = connection.raw.execute_batch(TRIAL).map_err(SqlError::of);
    if !connection.raw.is_autocommit() {
        connection.own("ROLLBACK")?;
    }
    match outcome {
        Ok(()) => Ok(Vec::new()),
        Err(failure @ SqlError::Host(_)) => Err(failure),
        Err(why) => Ok(vec![format!("each `RENAME` would fail: {why}")]),
    }
}

/// Returns a line for each table or index of a plain file that has a row above the limit.
pub(crate) fn oversized_rows(plain: &rusqlite::Connection) -> rusqlite::Result<Vec<String>> {
    // The file may have a table of the name `dbstat`.
    plain.execute_batch("CREATE VIRTUAL TABLE temp.sizes USING dbstat(main, 1)")?;
    let mebibytes = VALUE_BYTES_MAX >> 20;
    plain
        .prepare("SELECT name FROM temp.sizes WHERE mx_payload > ?")?
        .query_map([VALUE_BYTES_MAX], |row| {
            let name: String = row.get(0)?;
            Ok(format!("{name:?} has a row of more than {mebibytes} MiB"))
        })?
        .collect()
}

/// Checks for calls that are refused only when they run.
fn check_calls(sql: &str) -> Result<(), SqlError> {
    let mut arguments = arguments_of(sql, &DATE_FUNCTIONS);
    // SQLite needs no time zone to turn 'now' into 'utc'.
    if arguments.any(|list| {
        let has = |text| tokens(list).any(|token| token.is(text));
        has("'localtime'") || (has("'utc'") && !has("'now'"))
    }) {
        return Err(rules::refused(rules::TIME_ZONE));
    }
    let mut refused = rules::Rules::Third.refused_functions().iter();
    match refused.find(|(name, _)| arguments_of(sql, &[name]).next().is_some()) {
        Some((name, why)) => Err(rules::refused_call(name, why)),
        None => Ok(()),
    }
}

/// Compiles each kind of write to a table, and so its defaults, indexes and triggers.
fn compile_writes(connection: &Connection, table: &str, queries: &Queries) -> Result<(), SqlError> {
    let name = quoted(table);
    // A migration may have a temporary table of the same name.
    let table = format!("main.{name}");
    let compile = |sql: &str| connection.raw.prepare(sql).map(drop).map_err(SqlError::of);
    compile(&format!("SELECT * FROM {table}"))?;
    let columns = connection.texts(&format!("PRAGMA main.table_info({name})"))?;
    let assignments: Vec<_> = columns
        .iter()
        .map(|[_, name]| quoted(name) + " = ?")
        .collect();
    for write in [
        format!("INSERT INTO {table} DEFAULT VALUES"),
        format!("UPDATE {table} SET {}", assignments.join(", ")),
        format!("UPDATE {table} SET rowid = ?"),
        format!("DELETE FROM {table}"),
    ] {
        connection.guard.notes().read_tables = Some(BTreeSet::new());
        let outcome = connection.guarded(Phase::Compiling, || compile(&write));
        let read_tables = connection.guard.notes().read_tables.take();
        for table in read_tables.unwrap_or_default() {
            check_read(&table, queries)?;
        }
        match outcome {
            // Nobody writes to these.
            Err(SqlError::Invalid(why))
                if why.ends_with("because it is a view")
                    || why.ends_with("may not be modified")
                    || (why == "no such column: rowid" && write.ends_with("rowid = ?")) => {}
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Checks a table that a write reads. A pragma, or a call in a view, is refused only when it runs.
fn check_read(table: &str, queries: &Queries) -> Result<(), SqlError> {
    match (queries.get(table), table.strip_prefix("pragma_")) {
        (Some(sql), _) => {
            let query = tokens(sql).find(|token| token.is("as"));
            query.map_or(Ok(()), |query| check_calls(&sql[query.start..]))
        }
        (None, Some(pragma)) => rules::check_pragma(pragma, None, false),
        (None, None) => Ok(()),
    }
}

/// Returns an `UPDATE` for each column that has a time with a `T` before the hour, as sqlx stores
/// it. As text, such a time sorts behind all bound ones of its day.
pub(crate) fn updates_of_times(connection: &Connection) -> Result<Vec<String>, SqlError> {
    const FORM: &str = "____-__-__T__:%";
    const TABLES: &str = "SELECT name FROM pragma_table_list \
        WHERE schema = 'main' AND type = 'table' AND name NOT GLOB 'sqlite_*' ORDER BY name";
    let mut updates = Vec::new();
    for [table] in connection.texts(TABLES)? {
        let table = quoted(&table);
        for [_, column] in connection.texts(&format!("PRAGMA table_info({table})"))? {
            let value = quoted(&column);
            let is_time = format!(
                "typeof({value}) = 'text' AND {value} LIKE '{FORM}' AND instr({value}, 'T') \
                 AND date({value}) NOT NULL"
            );
            let any = format!("SELECT 'yes' FROM {table} WHERE {is_time} LIMIT 1");
            if !connection.texts::<1>(&any)?.is_empty() {
                updates.push(format!(
                    "UPDATE {table} SET {value} = replace({value}, 'T', ' ') WHERE {is_time};"
                ));
            }
        }
    }
    Ok(updates)
}
