//! Finds what would fail in an imported database, although plain SQLite runs it.

use crate::connection::Connection;
use crate::digest::quoted;
use crate::guard::Phase;
use crate::schema::{DATE_FUNCTIONS, Schema};
use crate::tokens::{arguments_of, tokens};
use crate::{SqlError, rules, virtual_tables};

/// Returns a line for each table, view or trigger that could not be used on this connection.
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
    let mut findings = Vec::new();
    let objects = "SELECT type, name, sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'";
    for [kind, name, sql] in connection.texts(objects)? {
        let module = schema
            .virtual_tables
            .iter()
            .find(|table| table.name == name);
        let outcome = match (kind.as_str(), module) {
            ("table", Some(table)) => {
                rules::check_module(&table.module).and_then(|()| compile_writes(connection, &name))
            }
            ("table", None) => check_calls(&sql).and_then(|()| compile_writes(connection, &name)),
            ("view", _) => compile_writes(connection, &name),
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
    let mut refused = rules::Rules::LATEST.refused_functions().iter();
    match refused.find(|(name, _)| arguments_of(sql, &[name]).next().is_some()) {
        Some((name, why)) => Err(rules::refused_call(name, why)),
        None => Ok(()),
    }
}

/// Compiles each kind of write to a table, and so its defaults, indexes and triggers.
fn compile_writes(connection: &Connection, table: &str) -> Result<(), SqlError> {
    let table = quoted(table);
    let compile = |sql: &str| connection.raw.prepare(sql).map(drop).map_err(SqlError::of);
    compile(&format!("SELECT * FROM {table}"))?;
    let columns = connection.texts(&format!("PRAGMA table_info({table})"))?;
    let assignments: Vec<_> = columns
        .iter()
        .map(|[_, name]| quoted(name) + " = ?")
        .collect();
    for write in [
        format!("INSERT INTO {table} DEFAULT VALUES"),
        format!("UPDATE {table} SET {}", assignments.join(", ")),
        format!("DELETE FROM {table}"),
    ] {
        match connection.guarded(Phase::Compiling, || compile(&write)) {
            // Nobody writes to these.
            Err(SqlError::Invalid(why))
                if why.ends_with("because it is a view")
                    || why.ends_with("may not be modified") => {}
            outcome => outcome?,
        }
    }
    Ok(())
}
