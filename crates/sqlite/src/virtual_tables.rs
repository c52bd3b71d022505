//! Keeps FTS5 and R-tree within the second rules, where the authorizer cannot.
//!
//! A module keeps its data in ordinary tables, its shadow tables. It also uses them during the
//! statements of this crate, which have no budget. So no SQL of a client may hang on them.

use std::ffi::{c_int, c_uint, c_void};
use std::ptr::null_mut;
use std::sync::Mutex;

use rusqlite::ffi;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};

use crate::connection::Connection;
use crate::digest::quoted;
use crate::guard::{Notes, lock};
use crate::rules::Rules;
use crate::schema::Schema;
use crate::{SqlError, rules};

/// Checks that `sql` could have created the virtual table `name`, and its present shadow tables.
pub(crate) fn check_shadows(
    connection: &Connection,
    name: &str,
    sql: &str,
) -> Result<(), SqlError> {
    match fault_of_shadows(&connection.raw, name, sql).map_err(SqlError::of)? {
        Some(fault) => Err(SqlError::Invalid(fault)),
        None => Ok(()),
    }
}

fn fault_of_shadows(
    raw: &rusqlite::Connection,
    name: &str,
    sql: &str,
) -> rusqlite::Result<Option<String>> {
    const ORDINARY: &str = "SELECT 1 FROM sqlite_schema \
        WHERE type = 'table' AND rootpage > 0 AND name = ? COLLATE NOCASE";
    const TRIGGERS: &str = "SELECT 1 FROM (SELECT * FROM sqlite_schema UNION ALL SELECT * FROM temp.sqlite_schema) \
        WHERE type = 'trigger' AND tbl_name = ? COLLATE NOCASE";
    // Only the module knows which tables these options need.
    let mut model = rusqlite::Connection::open_in_memory()?;
    // A second statement fails, but only after it is compiled, which is enough for a pragma.
    model.authorizer(Some(|context: AuthContext<'_>| match context.action {
        AuthAction::Pragma {
            pragma_name,
            pragma_value: Some(_),
        } if pragma_name != "table_xinfo" => Authorization::Deny,
        _ => Authorization::Allow,
    }))?;
    model.execute(sql, [])?;
    let declared = "SELECT 1 FROM sqlite_schema WHERE rootpage = 0 AND name = ?";
    if !model.prepare(declared)?.exists([name])? {
        return Ok(Some(format!("the SQL of {name:?} creates another table")));
    }
    let mut shadows =
        model.prepare("SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0")?;
    for shadow in shadows.query_map([], |row| row.get::<_, String>(0))? {
        let shadow = shadow?;
        if !raw.prepare(ORDINARY)?.exists([&shadow])?
            || raw.prepare(TRIGGERS)?.exists([&shadow])?
            || columns(raw, &shadow)? != columns(&model, &shadow)?
        {
            return Ok(Some(format!(
                "{name:?} needs the table {shadow:?} as SQLite creates it, and without triggers"
            )));
        }
    }
    Ok(None)
}

/// Returns the name of each column, its place in the primary key, and whether it is generated.
fn columns(raw: &rusqlite::Connection, table: &str) -> rusqlite::Result<Vec<(String, i64, bool)>> {
    raw.prepare(&format!("PRAGMA main.table_xinfo({})", quoted(table)))?
        .query_map([], |row| {
            Ok((row.get("name")?, row.get("pk")?, row.get("hidden")?))
        })?
        .collect()
}

/// Refuses foreign keys on the tables that FTS5 writes during `COMMIT`. Their actions run triggers.
/// Also refuses triggers on any table with the name of a shadow table, which a renamed virtual
/// table can get. No connection could read that schema.
pub(crate) fn check_references(connection: &Connection) -> Result<(), SqlError> {
    let schema = Schema::read(connection)?;
    if schema.virtual_tables.is_empty() {
        return Ok(());
    }
    for [table] in connection.texts("SELECT tbl_name FROM sqlite_schema WHERE type = 'trigger'")? {
        if schema.is_shadow(&table) {
            return Err(SqlError::Refused(format!(
                "{table:?} has a trigger, but by its name it belongs to a virtual table"
            )));
        }
    }
    let children = "SELECT name FROM sqlite_schema WHERE rootpage > 0 AND sql LIKE '%references%'";
    for [child] in connection.texts(children)? {
        let keys = format!("PRAGMA main.foreign_key_list({})", quoted(&child));
        for [_, _, parent] in connection.texts(&keys)? {
            if let Some((owner, "config" | "data" | "idx")) =
                parent.to_ascii_lowercase().rsplit_once('_')
                && schema.is_full_text(owner)
            {
                return Err(SqlError::Refused(format!(
                    "table {child:?} cannot refer to {parent:?}, which belongs to FTS5"
                )));
            }
        }
    }
    Ok(())
}

/// Lets the connection report each statement that begins to [`Notes::on_statement`].
#[allow(unsafe_code, reason = "the tracer of rusqlite can have no state")]
pub(crate) fn trace_statements(connection: &Connection) {
    unsafe extern "C" fn on_statement(
        _: c_uint,
        notes: *mut c_void,
        statement: *mut c_void,
        _: *mut c_void,
    ) -> c_int {
        // SAFETY: This is the pointer from below, and a `Connection` drops its guard after `raw`.
        lock(unsafe { &*notes.cast::<Mutex<Notes>>() }).on_statement(statement.addr());
        0
    }
    let notes = connection.guard.as_ptr().cast_mut().cast();
    // SAFETY: The handle is open, and no other thread can use it.
    unsafe {
        ffi::sqlite3_trace_v2(
            connection.raw.handle(),
            ffi::SQLITE_TRACE_STMT,
            Some(on_statement),
            notes,
        );
    }
}

/// Replaces `bm25`, which also computes `rank`, by a function that fails. The authorizer does not
/// hear of a column that a join names in `USING`.
#[allow(unsafe_code, reason = "rusqlite has no interface to FTS5")]
pub(crate) fn remove_ranking(connection: &Connection, rules: Rules) -> Result<(), SqlError> {
    unsafe extern "C" fn fail(
        _: *const ffi::Fts5ExtensionApi,
        _: *mut ffi::Fts5Context,
        call: *mut ffi::sqlite3_context,
        _: c_int,
        _: *mut *mut ffi::sqlite3_value,
    ) {
        let length = c_int::try_from(rules::RANK.len()).unwrap_or_default();
        // SAFETY: The call is under way, and SQLite copies that many bytes.
        unsafe { ffi::sqlite3_result_error(call, rules::RANK.as_ptr().cast(), length) }
    }
    /// An `UPDATE` fetches all columns, also `rank`, but tells which of them it does not use.
    unsafe extern "C" fn fail_if_used(
        api: *const ffi::Fts5ExtensionApi,
        context: *mut ffi::Fts5Context,
        call: *mut ffi::sqlite3_context,
        count: c_int,
        arguments: *mut *mut ffi::sqlite3_value,
    ) {
        // SAFETY: The call is under way, and the arguments are SQLite's own.
        unsafe {
            if ffi::sqlite3_vtab_nochange(call) == 0 {
                fail(api, context, call, count, arguments);
            }
        }
    }
    let rank = match rules {
        Rules::First | Rules::Second => fail,
        Rules::Third | Rules::Fourth => fail_if_used,
    };
    let mut api: *mut ffi::fts5_api = null_mut();
    let mut query = null_mut();
    // SAFETY: The handle is open. The query ends before `api` does, and sets it to a structure that
    // lives as long as the connection.
    let code = unsafe {
        let (handle, sql) = (connection.raw.handle(), c"SELECT fts5(?)".as_ptr());
        if ffi::sqlite3_prepare_v2(handle, sql, -1, &raw mut query, null_mut()) == ffi::SQLITE_OK {
            ffi::sqlite3_bind_pointer(
                query,
                1,
                (&raw mut api).cast(),
                c"fts5_api_ptr".as_ptr(),
                None,
            );
            ffi::sqlite3_step(query);
            ffi::sqlite3_finalize(query);
        }
        let create = api.as_ref().and_then(|api| api.xCreateFunction);
        create.map(|create| create(api, c"bm25".as_ptr(), null_mut(), Some(rank), None))
    };
    match code {
        Some(ffi::SQLITE_OK) => connection
            .raw
            .remove_function("fts5", 1)
            .map_err(SqlError::of),
        _ => Err(SqlError::Host("cannot set up FTS5".into())),
    }
}
