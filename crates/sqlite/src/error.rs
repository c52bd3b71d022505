//! Errors of statements and calls.

use std::cell::Cell;

use quorate::ClientError;
use rusqlite::ffi;
use serde::{Deserialize, Serialize};

use crate::memory;

/// Error of a call to a [`Database`](crate::Database).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A statement has failed, and its whole transaction has changed nothing.
    #[error(transparent)]
    Sql(#[from] SqlError),
    /// The log has given no result. [`ClientError::may_have_applied`] says if the call may count.
    #[error(transparent)]
    Log(#[from] ClientError),
    /// A row does not fit the type into which it is read.
    #[error("cannot read a row: {0}")]
    Row(String),
}

/// Failure of a statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum SqlError {
    /// It violates a constraint, such as `UNIQUE` or a foreign key.
    #[error("{0}")]
    Constraint(String),
    /// It is wrong in another way, for example in its syntax.
    #[error("{0}")]
    Invalid(String),
    /// A replicated database does not run it, for this reason.
    #[error("refused: {0}")]
    Refused(String),
    /// It needs too much work, or its result is too large.
    #[error("limit exceeded: {0}")]
    Limit(String),
    /// The disk or the memory of a host has failed a query. A write never gets this error.
    #[error("the database has failed on this host: {0}")]
    Host(String),
    /// It has changed another number of rows than it [requires](crate::Statement::require_changes).
    #[error("the statement at index {index} changes {actual} rows, but has to change {required}")]
    #[non_exhaustive]
    Changes {
        /// Place of the statement in its transaction, from 0.
        index: usize,
        /// Number that it requires.
        required: u64,
        /// Number of rows that it would have changed.
        actual: u64,
    },
    /// It no longer gives the rows that it [requires](crate::Statement::require_rows).
    #[error("the query at index {index} no longer gives the rows that were read")]
    #[non_exhaustive]
    Conflict {
        /// Place of the statement in its transaction, from 0.
        index: usize,
    },
}

/// Kind of constraint that a statement has violated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConstraintKind {
    /// `UNIQUE` or `PRIMARY KEY`.
    Unique,
    /// `NOT NULL`.
    NotNull,
    /// `CHECK`.
    Check,
    /// A foreign key.
    ForeignKey,
    /// The type of a column in a `STRICT` table.
    Type,
    /// Any other, such as `RAISE` in a trigger.
    Other,
}

impl Error {
    /// As [`SqlError::constraint`].
    pub fn constraint(&self) -> Option<ConstraintKind> {
        match self {
            Self::Sql(error) => error.constraint(),
            _ => None,
        }
    }
}

/// Reason for which a database that contradicts itself has failed.
pub(crate) const MALFORMED: &str = "its file or one of its indexes is damaged";

/// Start of SQLite's message if it cannot read a table, an index, a view or a trigger.
pub(crate) const MALFORMED_SCHEMA: &str = "malformed database schema";

/// SQLite has one code for this, for a database at its largest size, and for a full disk.
pub(crate) const USED_UP: &str =
    "a table with `AUTOINCREMENT` has used up its row ids: lower its `seq` in `sqlite_sequence`";
/// SQLite's message for a value or a row above the limit.
pub(crate) const TOO_BIG: &str = "string or blob too big";
/// Length of a message, in bytes. It may quote a value, and a session stores it.
const MESSAGE_BYTES_MAX: usize = 4096;
/// Start of the place that a message names at its end.
const PLACE: &str = " (in ";

thread_local! {
    /// `true` if a write of this thread to a file has failed.
    static HAS_FAILED_WRITE: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn on_failed_write() {
    HAS_FAILED_WRITE.set(true);
}

/// Forgets the writes and allocations that have failed on this thread. Call it only while no error
/// is pending.
pub(crate) fn clear_system_error() {
    HAS_FAILED_WRITE.set(false);
    memory::forget_failures();
}

impl SqlError {
    /// Returns the kind of the violated constraint, or `None` for any other error.
    pub fn constraint(&self) -> Option<ConstraintKind> {
        // Replies have a stored format, which holds only SQLite's message.
        let Self::Constraint(text) = self else {
            return None;
        };
        Some(match text.split_once(" constraint failed") {
            Some(("UNIQUE", _)) => ConstraintKind::Unique,
            Some(("NOT NULL", _)) => ConstraintKind::NotNull,
            Some(("CHECK", _)) => ConstraintKind::Check,
            Some(("FOREIGN KEY", _)) => ConstraintKind::ForeignKey,
            _ if text.starts_with("cannot store ") && text.contains(" column ") => {
                ConstraintKind::Type
            }
            _ => ConstraintKind::Other,
        })
    }

    /// Returns the columns of the violated constraint, each as `table.column`. SQLite names none for
    /// a `CHECK`, a foreign key, or an index on an expression.
    pub fn columns(&self) -> Vec<&str> {
        let parts = match (self, self.constraint()) {
            (Self::Constraint(text), Some(ConstraintKind::Unique | ConstraintKind::NotNull)) => {
                text.split_once(": ")
            }
            (Self::Constraint(text), Some(ConstraintKind::Type)) => text.split_once(" column "),
            _ => None,
        };
        let list = parts.and_then(|(_, rest)| rest.split(PLACE).next());
        let list = list.filter(|list| !list.starts_with("index '"));
        list.map_or_else(Vec::new, |list| list.split(", ").collect())
    }

    pub(crate) fn into_host(self) -> Self {
        match self {
            Self::Host(_) => self,
            other => Self::Host(other.to_string()),
        }
    }

    pub(crate) fn shortened(mut self) -> Self {
        if let Self::Constraint(text) | Self::Invalid(text) = &mut self
            && text.len() > MESSAGE_BYTES_MAX
        {
            let end = (0..=MESSAGE_BYTES_MAX).rfind(|end| text.is_char_boundary(*end));
            *text = format!("{}…", &text[..end.unwrap_or_default()]);
        }
        self
    }

    /// Adds the place at which it has happened to the message.
    pub(crate) fn within(mut self, place: &str) -> Self {
        if let Self::Constraint(text)
        | Self::Invalid(text)
        | Self::Refused(text)
        | Self::Limit(text) = &mut self
        {
            text.extend([PLACE, place, ")"]);
        }
        self
    }

    /// Not a `From`, which would make the version of `rusqlite` a part of the interface.
    pub(crate) fn of(error: rusqlite::Error) -> Self {
        let (code, text) = match error {
            rusqlite::Error::SqliteFailure(code, text) => {
                (code, text.unwrap_or_else(|| code.to_string()))
            }
            rusqlite::Error::SqlInputError { error, msg, .. } => (error, msg),
            rusqlite::Error::MultipleStatement => {
                return Self::Invalid("there are several statements: use a transaction".into());
            }
            other => return Self::Invalid(other.to_string()),
        };
        match code.extended_code.get() & 0xff {
            ffi::SQLITE_CONSTRAINT => Self::Constraint(text),
            ffi::SQLITE_TOOBIG => Self::Limit(text),
            ffi::SQLITE_NOMEM if memory::is_limit() => Self::Limit(TOO_BIG.into()),
            ffi::SQLITE_FULL if !HAS_FAILED_WRITE.get() => Self::Limit(USED_UP.into()),
            // A statement can cause this, for example by deleting text that FTS5 has not indexed.
            _ if code.extended_code.get() == ffi::SQLITE_CORRUPT_VTAB => Self::Invalid(format!(
                "a virtual table does not fit its contents: rebuild it ({text})"
            )),
            // A virtual table has got a name by which it would own a table with a trigger.
            ffi::SQLITE_CORRUPT if text.ends_with("triggers on shadow tables") => {
                Self::Invalid(text)
            }
            ffi::SQLITE_CORRUPT if !text.contains("schema") => Self::Host(MALFORMED.into()),
            ffi::SQLITE_ERROR
            | ffi::SQLITE_AUTH
            | ffi::SQLITE_MISMATCH
            | ffi::SQLITE_RANGE
            | ffi::SQLITE_ABORT
            | ffi::SQLITE_LOCKED
            | ffi::SQLITE_MISUSE
            | ffi::SQLITE_SCHEMA => Self::Invalid(text),
            _ => Self::Host(text),
        }
    }
}
