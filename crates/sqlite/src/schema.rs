//! Facts of the schema that the writer needs, from the second rules on.

use crate::SqlError;
use crate::connection::Connection;
use crate::stack::Stack;
use crate::tokens::{arguments_of, calls_without_arguments, mentions, starts_like, tokens};

/// Functions that take `'now'` and `'localtime'`.
pub(crate) const DATE_FUNCTIONS: [&str; 7] = [
    "date",
    "datetime",
    "julianday",
    "strftime",
    "time",
    "timediff",
    "unixepoch",
];

#[derive(Default)]
pub(crate) struct Schema {
    pub(crate) virtual_tables: Vec<VirtualTable>,
    /// `true` if `ANALYZE` has stored samples, with which the planner compares constants.
    pub(crate) has_samples: bool,
    /// `true` if a trigger, a view or a default calls `changes()`.
    pub(crate) calls_changes: bool,
}

pub(crate) struct VirtualTable {
    pub(crate) name: String,
    pub(crate) module: String,
    pub(crate) sql: String,
}

impl Schema {
    pub(crate) fn read(connection: &Connection) -> Result<Self, SqlError> {
        let mut this = Self::default();
        let virtual_tables =
            "SELECT name, sql FROM sqlite_schema WHERE type = 'table' AND ifnull(rootpage, 0) = 0";
        for [name, sql] in connection.texts(virtual_tables)? {
            this.virtual_tables.push(VirtualTable {
                name,
                module: module_of(&sql),
                sql,
            });
        }
        let others = "SELECT name, sql FROM sqlite_schema WHERE name = 'sqlite_stat4' OR sql LIKE '%changes%'";
        for [name, sql] in connection.texts(others)? {
            this.has_samples |= name == "sqlite_stat4";
            this.calls_changes |= calls_changes(&sql);
        }
        Ok(this)
    }

    /// Returns `true` if SQLite takes a table of this name for the data of a virtual table.
    pub(crate) fn is_shadow(&self, table: &str) -> bool {
        let table = table.to_ascii_lowercase();
        let (owner, ending) = table.rsplit_once('_').unwrap_or_default();
        self.virtual_tables.iter().any(|known| {
            known.name.eq_ignore_ascii_case(owner)
                && matches!(
                    (known.module.as_str(), ending),
                    ("fts5", "config" | "content" | "data" | "docsize" | "idx")
                        | ("rtree" | "rtree_i32", "node" | "parent" | "rowid")
                )
        })
    }

    pub(crate) fn has_r_tree(&self) -> bool {
        let mut tables = self.virtual_tables.iter();
        tables.any(|table| table.module == "rtree")
    }

    pub(crate) fn is_full_text(&self, table: &str) -> bool {
        self.virtual_tables
            .iter()
            .any(|known| known.module == "fts5" && known.name.eq_ignore_ascii_case(table))
    }
}

/// Returns the stack for the SQL in the schema that a statement can draw in.
pub(crate) fn stack(connection: &Connection) -> Result<Stack, SqlError> {
    /// The action of a foreign key is compiled as a short trigger.
    const OF_TABLE: Stack = Stack::of_bytes(4096);
    const OF_GENERATED_COLUMN: Stack = Stack::of_bytes(2048);
    let objects = connection.texts("SELECT type, sql FROM sqlite_schema")?;
    let stacks = objects.iter().map(|[kind, sql]| {
        if kind == "index" {
            return Stack::of_patterns(sql);
        } else if kind != "table" || starts_like(sql, "CREATE VIRTUAL") {
            return Stack::of(sql);
        }
        let generated = arguments_of(sql, &["as"]).map(|sql| OF_GENERATED_COLUMN + Stack::of(sql));
        OF_TABLE + Stack::of_patterns(sql) + generated.sum()
    });
    Ok(stacks.sum())
}

/// Returns the module in a `CREATE VIRTUAL TABLE`, in lower case.
pub(crate) fn module_of(sql: &str) -> String {
    let module = tokens(sql).skip_while(|token| !token.is("using")).nth(1);
    module.map_or("", |token| token.bare()).to_ascii_lowercase()
}

pub(crate) fn calls_changes(sql: &str) -> bool {
    // Each command comes here.
    mentions(sql, "changes") && calls_without_arguments(sql, &["changes"])
}

/// Returns `true` if a `CHECK` of some table asks a date function for the present time.
pub(crate) fn checks_clock(connection: &Connection) -> Result<bool, SqlError> {
    let names_now =
        |arguments| tokens(arguments).any(|token| token.names(&["now", "subsec", "subsecond"]));
    let tables = connection.texts("SELECT sql FROM sqlite_schema WHERE type = 'table'")?;
    let mut checks = tables
        .iter()
        .flat_map(|[sql]| arguments_of(sql, &["check"]));
    Ok(checks.any(|check| {
        calls_without_arguments(check, &DATE_FUNCTIONS)
            || arguments_of(check, &DATE_FUNCTIONS).any(names_now)
            || arguments_of(check, &["strftime"]).any(|arguments| tokens(arguments).count() == 1)
    }))
}
