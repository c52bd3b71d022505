//! SQL that is refused, because it could give each copy another result.
//!
//! A start runs stored commands again, also those that were refused. So the rules of a released
//! version never change, and neither do their messages, which sessions store.

use std::ffi::CStr;

use rusqlite::hooks::{AuthAction, AuthContext};
use serde::{Deserialize, Serialize};

use crate::error::USED_UP;
use crate::guard::{Budget, Notes};
use crate::{SqlError, Statement, time_zone};

/// Version of the rules. A database begins with the first, and switches at one log index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Rules {
    /// Those of 0.1.3.
    #[default]
    First = 1,
    /// Those of 0.1.4.
    Second = 2,
    /// Those of 0.1.5.
    Third = 3,
    Fourth = 4,
}

impl Rules {
    pub(crate) const LATEST: Self = Self::Fourth;

    /// Returns the functions that a write cannot use, with the reasons.
    pub(crate) fn refused_functions(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::First => &FUNCTIONS,
            Self::Second | Self::Third | Self::Fourth => &FUNCTIONS[1..],
        }
    }
}

/// SQLite's functions that exist for a write from the second rules on. Any other is removed, so
/// that a richer build does not turn a stored failure into a success.
pub(crate) const KNOWN_FUNCTIONS: &str = "\
    -> ->> abs avg bm25 changes char coalesce concat concat_ws count cume_dist current_date \
    current_time current_timestamp date datetime dense_rank first_value format fts3_tokenizer \
    fts5_get_locale fts5_insttoken glob group_concat hex highlight if ifnull iif instr json \
    json_array json_array_insert json_array_length json_error_position json_extract \
    json_group_array json_group_object json_insert json_object json_patch json_pretty json_quote \
    json_remove json_replace json_set json_type json_valid jsonb jsonb_array jsonb_array_insert \
    jsonb_extract jsonb_group_array jsonb_group_object jsonb_insert jsonb_object jsonb_patch \
    jsonb_remove jsonb_replace jsonb_set julianday lag last_insert_rowid last_value lead length \
    like likelihood likely load_extension lower ltrim match max min nth_value ntile nullif \
    octet_length percent_rank printf quote random randomblob rank replace round row_number \
    rtreecheck rtreedepth rtreenode rtrim sign snippet soundex sqlite_compileoption_get \
    sqlite_compileoption_used sqlite_log sqlite_source_id sqlite_version strftime string_agg \
    substr substring subtype sum time timediff total total_changes trim typeof unhex unicode \
    unistr unistr_quote unixepoch unlikely upper zeroblob";
/// Likewise for virtual tables. A client can create those of the first four modules.
pub(crate) const KNOWN_MODULES: [&CStr; 8] = [
    c"fts5",
    c"fts5vocab",
    c"rtree",
    c"rtree_i32",
    c"json_each",
    c"json_tree",
    c"jsonb_each",
    c"jsonb_tree",
];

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

const FUNCTIONS: [(&str, &str); 8] = [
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
pub(crate) const TIME_ZONE: &str = "'localtime' and 'utc' depend on the time zone of each host: name an offset, such as '+2 hours'";
pub(crate) const RANK: &str =
    "`rank` and `bm25` depend on the C library of each host: use them in a query";
pub(crate) const EARLIER_CALL: &str = "`last_insert_rowid()` and `changes()` know nothing of an \
    earlier call: read them from its result, or put both statements into one transaction";
const DBSTAT: &str = "`dbstat` describes the files of one host";
const VIRTUAL_TABLES: &str =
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

pub(crate) fn refused_call(name: &str, why: &str) -> SqlError {
    SqlError::Refused(format!("a write cannot call `{name}`, because {why}"))
}

/// Rewords the errors by which SQLite enforces the second rules.
pub(crate) fn explain(error: SqlError) -> SqlError {
    match error {
        SqlError::Invalid(why) if why == time_zone::UNAVAILABLE => refused(TIME_ZONE),
        SqlError::Invalid(why) if why == RANK => refused(RANK),
        SqlError::Invalid(why) if why == "no such table: dbstat" => refused(DBSTAT),
        SqlError::Limit(why) if why == USED_UP => SqlError::Limit(format!(
            "the transaction adds too much data: split it. Or {USED_UP}"
        )),
        other => other,
    }
}

pub(crate) fn check_module(name: &str) -> Result<(), SqlError> {
    if KNOWN_MODULES[..4]
        .iter()
        .any(|known| known.to_bytes().eq_ignore_ascii_case(name.as_bytes()))
    {
        return Ok(());
    }
    Err(SqlError::Refused(format!(
        "a virtual table of `{name}` could differ between copies: use `fts5` or `rtree`"
    )))
}

/// Checks an action that SQLite has found while it compiled a statement.
pub(crate) fn check_action(context: &AuthContext<'_>, notes: &Notes) -> Result<(), SqlError> {
    let is_query = matches!(notes.budget, Some(Budget::Query { .. }));
    let is_migration = notes.migrated_tables.is_some();
    match context.action {
        _ if notes.rules == Rules::First => check_by_first_rules(context, is_query),
        AuthAction::CreateVtable { module_name, .. } if context.database_name == Some("main") => {
            check_module(module_name)
        }
        AuthAction::Insert { .. } | AuthAction::CreateTempTrigger { .. } if is_migration => Ok(()),
        AuthAction::Pragma { pragma_name, .. }
            if is_migration && pragma_name.eq_ignore_ascii_case("legacy_alter_table") =>
        {
            Ok(())
        }
        // FTS5 and R-tree ask for these. A client cannot give `pragma_data_version` a database.
        AuthAction::Pragma {
            pragma_name: "data_version" | "page_size",
            pragma_value: None,
        } if context.database_name == Some("main") && (is_query || !notes.is_pragma) => Ok(()),
        // `fts5vocab` asks for this when it connects. All copies have the same.
        AuthAction::Pragma {
            pragma_name: "encoding",
            pragma_value: None,
        } if is_query || !notes.is_pragma => Ok(()),
        AuthAction::Pragma {
            pragma_name,
            pragma_value: None,
        } if is_query && pragma_name.eq_ignore_ascii_case("freelist_count") => Ok(()),
        AuthAction::Function {
            function_name: "bm25",
        } if !is_query => Err(refused(RANK)),
        AuthAction::Function {
            function_name: "last_insert_rowid" | "changes" | "total_changes",
        } if is_query && !notes.is_explain => Err(refused(EARLIER_CALL)),
        AuthAction::Read {
            table_name,
            column_name: "rank",
        } if notes.schema.is_full_text(table_name) => Err(refused(RANK)),
        _ => check_by_first_rules(context, is_query),
    }
}

fn check_by_first_rules(context: &AuthContext<'_>, is_query: bool) -> Result<(), SqlError> {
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
            DBSTAT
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

pub(crate) fn check_pragma(
    name: &str,
    value: Option<&str>,
    is_query: bool,
) -> Result<(), SqlError> {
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
pub(crate) fn check_statement(statement: &Statement, rules: Rules) -> Result<(), SqlError> {
    statement.check_params()?;
    if statement.begins_with(&["vacuum"]) {
        return Err(refused(match rules {
            Rules::First => "`VACUUM` renumbers row ids, and cannot run in a transaction",
            _ => "`VACUUM` cannot run in a transaction: call `vacuum`",
        }));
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
