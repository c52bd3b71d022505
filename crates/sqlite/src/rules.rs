//! SQL that is refused, because it could give each copy another result.

use rusqlite::hooks::{AuthAction, AuthContext};

use crate::{SqlError, Statement};

/// Pragmas that depend only on the contents of the database, and change nothing beyond a transaction.
const PRAGMAS: [&str; 10] = [
    "defer_foreign_keys",
    "foreign_key_check",
    "foreign_key_list",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "quick_check",
    "table_info",
    "table_xinfo",
];
/// Pragmas that may be read, but not set.
const READABLE_PRAGMAS: [&str; 3] = ["page_count", "page_size", "user_version"];

const COUNTS: &str = "it counts for the connection of one host: use `changes` of the result";
const BUILD: &str = "it describes the program of one host";
const CODE: &str = "it would load code on one host";

/// Functions that a write cannot use, with the reasons.
pub(crate) const FUNCTIONS: [(&str, &str); 8] = [
    ("changes", COUNTS),
    ("total_changes", COUNTS),
    ("sqlite_version", BUILD),
    ("sqlite_source_id", BUILD),
    ("sqlite_compileoption_get", BUILD),
    ("sqlite_compileoption_used", BUILD),
    ("load_extension", CODE),
    ("fts3_tokenizer", CODE),
];

pub(crate) const LARGEST_ROW_ID: &str =
    "behind the row id 9223372036854775807, each copy would draw random ones: use a lower id";
pub(crate) const VIRTUAL_TABLES: &str =
    "a virtual table keeps a state outside the database, which differs between copies";

pub(crate) fn refused(why: &str) -> SqlError {
    SqlError::Refused(why.to_owned())
}

/// Checks an action that SQLite has found while it compiled a statement.
pub(crate) fn check_action(context: &AuthContext<'_>) -> Result<(), SqlError> {
    const TEMPORARY: &str =
        "a temporary table, view or trigger would be lost on a copy that restarts";
    const SEQUENCE: &str =
        "a changed `sqlite_sequence` could use up the row ids: insert a row with the id instead";
    Err(refused(match context.action {
        AuthAction::Transaction { .. } | AuthAction::Savepoint { .. } => {
            "each call is a transaction of its own: pass all its statements to `transaction`"
        }
        // SQLite names no file if that is an expression, and the action is then unknown.
        AuthAction::Attach { .. } | AuthAction::Detach { .. } | AuthAction::Unknown { .. } => {
            "an attached database is not replicated"
        }
        // Each temporary table, view, index and trigger begins with a row in that schema.
        AuthAction::Insert { .. } if context.database_name == Some("temp") => TEMPORARY,
        AuthAction::CreateTempTrigger { .. } => TEMPORARY,
        AuthAction::Insert {
            table_name: "sqlite_sequence",
        } => SEQUENCE,
        AuthAction::Update {
            table_name: "sqlite_sequence",
            column_name,
        } if column_name != "name" => SEQUENCE,
        AuthAction::CreateVtable { .. } => VIRTUAL_TABLES,
        AuthAction::Function {
            function_name: "fts3_tokenizer",
        } => CODE,
        AuthAction::Pragma {
            pragma_name,
            pragma_value,
        } => return check_pragma(pragma_name, pragma_value),
        _ => return Ok(()),
    }))
}

fn check_pragma(name: &str, value: Option<&str>) -> Result<(), SqlError> {
    let is_in = |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
    if is_in(&PRAGMAS) || (value.is_none() && is_in(&READABLE_PRAGMAS)) {
        return Ok(());
    }
    Err(SqlError::Refused(format!(
        "the pragma {name:?} concerns a setting that the library manages on each copy"
    )))
}

/// Checks what SQLite does not report as an action.
pub(crate) fn check_statement(statement: &Statement) -> Result<(), SqlError> {
    if statement.begins_with(&["vacuum"]) {
        return Err(refused(
            "`VACUUM` renumbers row ids, and cannot run in a transaction",
        ));
    }
    if statement.begins_with(&[""]) {
        return Err(SqlError::Invalid(
            "the statement does not begin with a keyword".into(),
        ));
    }
    check_text(&statement.sql)
}

pub(crate) fn check_text(sql: &str) -> Result<(), SqlError> {
    if sql.contains('\0') {
        // SQLite would ignore all behind it, such as a `WHERE` clause.
        return Err(SqlError::Invalid(
            "the SQL contains a NUL character: pass that text as a parameter".into(),
        ));
    }
    Ok(())
}

/// Checks the names of columns. SQLite adds `:1` to `:4` to a repeated name, and then a random number.
pub(crate) fn check_columns<'a>(mut names: impl Iterator<Item = &'a str>) -> Result<(), SqlError> {
    if names.any(|name| name.ends_with(":4")) {
        return Err(refused(
            "many columns with one name would get random names: rename them with `AS`",
        ));
    }
    Ok(())
}
