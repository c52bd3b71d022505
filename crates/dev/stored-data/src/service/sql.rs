//! The schema of the stored database, and its rows as text.

use quorate::ReadLevel;
use quorate_sqlite::{Database, Output, params};

use crate::support::Result;

/// The texts that the stored database has applied.
pub(super) const MIGRATIONS: [&str; 2] = [
    "CREATE TABLE accounts (id INTEGER PRIMARY KEY, cents CHECK (cents >= 0));
     CREATE TABLE events (id INTEGER PRIMARY KEY AUTOINCREMENT, what, value, account REFERENCES accounts,
         at DEFAULT CURRENT_TIMESTAMP, token DEFAULT (random()));
     INSERT INTO accounts VALUES (1, 100), (2, 0)",
    "CREATE TRIGGER paid AFTER UPDATE ON accounts BEGIN INSERT INTO events (what, value) VALUES ('paid', randomblob(3)); END;
     INSERT INTO events (what, value) VALUES ('migrated', julianday('now'))",
];

/// One line for each row and each part of the schema.
pub(super) const DUMP: &str =
    "SELECT concat_ws(' ', 100 + id, what, quote(value), at, token) FROM events
    UNION ALL SELECT concat_ws(' ', 'account', id, cents) FROM accounts
    UNION ALL SELECT concat_ws(' ', 'sequence', name, seq) FROM sqlite_sequence
    UNION ALL SELECT concat_ws(' ', type, name) FROM sqlite_schema ORDER BY 1";

pub(super) fn text(dump: &Output) -> Result<String> {
    Ok(dump.rows::<String>()?.join("\n") + "\n")
}

pub(super) async fn dump(bank: &Database) -> Result<String> {
    text(
        &bank
            .read(ReadLevel::Linearizable, DUMP, params![])
            .await?
            .reply,
    )
}
