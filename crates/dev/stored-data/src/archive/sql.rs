//! The schema of the stored database, and its rows as text.

use quorate::ReadLevel;
use quorate_sqlite::{Database, Error, Output, SqlError, Statement, params};

use crate::support::Result;

/// The texts that were applied. The database has their hashes, so not even a space may change.
const MIGRATIONS: [&str; 2] = [
    "PRAGMA foreign_keys = OFF; BEGIN;
     CREATE TABLE accounts (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, cents INTEGER CHECK (cents >= 0)) STRICT;
     CREATE TABLE events (id INTEGER PRIMARY KEY, what, value, account REFERENCES accounts, at DEFAULT CURRENT_TIMESTAMP,
         token DEFAULT (random()));
     CREATE INDEX days ON events (date(at));
     CREATE VIRTUAL TABLE words USING fts5(text);
     CREATE VIRTUAL TABLE ranges USING rtree(id, low, high);
     INSERT INTO accounts VALUES (1, 'a', 100), (2, 'b', 0); COMMIT",
    "CREATE TEMP TABLE scratch AS SELECT julianday('now') AS day;
     INSERT INTO events (what, value) SELECT 'migrated', day FROM scratch;
     CREATE TRIGGER paid AFTER UPDATE ON accounts BEGIN INSERT INTO words VALUES ('paid ' || changes() || ' ' || hex(randomblob(3))); END",
];

/// Each row, and each part of the schema. The rows of `words` and `ranges` are found through their
/// indexes.
pub(super) const DUMP: &str = "SELECT 100 + id, what, value, at || ' ' || token FROM events
    UNION ALL SELECT id, 'account', name, cents FROM accounts
    UNION ALL SELECT rowid, 'word', text, NULL FROM words('paid OR written')
    UNION ALL SELECT id, 'range', low, high FROM ranges WHERE low >= 0
    UNION ALL SELECT 0, type, name, NULL FROM sqlite_schema
    UNION ALL SELECT 0, 'migrations', user_version, NULL FROM pragma_user_version ORDER BY 1, 2, 3";

pub(super) fn pay(id: i64, cents: i64) -> Statement {
    Statement::new(
        "UPDATE accounts SET cents = cents + :cents WHERE id = :id",
        params![":id" => id, ":cents" => cents],
    )
    .require_changes(1)
}

/// Checks that the database has the hashes of both migrations: it takes their list, and none with
/// an edit.
pub(super) async fn knows_its_migrations(bank: &Database) -> Result<()> {
    let edited = format!("{} -- edited", MIGRATIONS[1]);
    match bank
        .migrate(&[MIGRATIONS[0], &edited, "DROP TABLE ranges"])
        .await
    {
        Err(Error::Sql(SqlError::Refused(_))) => Ok(bank.migrate(&MIGRATIONS).await?),
        other => Err(format!("an edited migration gives {other:?}").into()),
    }
}

pub(super) fn text(dump: &Output) -> String {
    let lines: Vec<_> = dump.values.iter().map(|row| format!("{row:?}\n")).collect();
    lines.concat()
}

/// Rounds the coordinates of the R-tree in a text. Their last bit depends on the version of SQLite
/// that has run the insert.
pub(super) fn with_rounded_ranges(text: &str) -> String {
    let round = |part: &str| match part.parse::<f64>() {
        Ok(number) => format!("{number:.4}"),
        Err(_) => part.to_owned(),
    };
    let lines = text
        .lines()
        .map(|line| match line.split_once("Text(\"range\")") {
            Some((id, coordinates)) => {
                let coordinates: String = coordinates.split(['(', ')']).map(round).collect();
                format!("{id}range{coordinates}\n")
            }
            None => format!("{line}\n"),
        });
    lines.collect()
}

pub(super) async fn dump(bank: &Database) -> Result<String> {
    Ok(text(
        &bank
            .read(ReadLevel::Linearizable, DUMP, params![])
            .await?
            .reply,
    ))
}
