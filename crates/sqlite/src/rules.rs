//! SQL that is refused, because it could give each copy another result.

use rusqlite::hooks::{AuthAction, AuthContext};

use crate::{SqlError, Statement};

/// Pragmas that a write may use. `ALTER TABLE` needs the second.
const PRAGMAS_OF_WRITES: [&str; 2] = ["defer_foreign_keys", "quick_check"];
/// Pragmas that only read, also with an argument.
const PRAGMAS: [&str; 10] = [
    "foreign_key_check",
    "foreign_key_list",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "quick_check",
    "table_info",
    "table_list",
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

/// Returns the largest row id that a table may have.
pub(crate) fn row_id_max(table: &str) -> i64 {
    // SQLite adds rows to its own tables without reporting them.
    if table.starts_with("sqlite_") {
        i64::MAX / 2
    } else {
        i64::MAX - 1
    }
}

pub(crate) fn refused(why: &str) -> SqlError {
    SqlError::Refused(why.to_owned())
}

/// Checks an action that SQLite has found while it compiled a statement.
pub(crate) fn check_action(context: &AuthContext<'_>, is_query: bool) -> Result<(), SqlError> {
    const TEMPORARY: &str =
        "a temporary table, view or trigger would be lost on a copy that restarts";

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
        AuthAction::Read { table_name, .. }
            if !is_query && table_name.eq_ignore_ascii_case("dbstat") =>
        {
            "`dbstat` describes the files of one host"
        }
        AuthAction::CreateVtable { .. } => VIRTUAL_TABLES,
        AuthAction::Function {
            function_name: "fts3_tokenizer",
        } => CODE,
        AuthAction::Pragma {
            pragma_name,
            pragma_value,
        } => return check_pragma(pragma_name, pragma_value, is_query),
        _ => return Ok(()),
    }))
}

fn check_pragma(name: &str, value: Option<&str>, is_query: bool) -> Result<(), SqlError> {
    let is_in = |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
    let only_reads = is_in(&PRAGMAS) || (value.is_none() && is_in(&READABLE_PRAGMAS));
    if is_in(&PRAGMAS_OF_WRITES) || (is_query && only_reads) {
        return Ok(());
    } else if only_reads {
        return Err(SqlError::Refused(format!(
            "the pragma {name:?} may differ between copies: send it as a query"
        )));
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
pub(crate) fn check_columns(names: &[String]) -> Result<(), SqlError> {
    let has = |ending| names.iter().any(|name| name.ends_with(ending));
    if has(":4") && has(":3") {
        return Err(refused(
            "many columns with one name would get random names: rename them with `AS`",
        ));
    }
    Ok(())
}
