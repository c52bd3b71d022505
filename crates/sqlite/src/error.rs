//! Errors of statements and calls.

use quorate::ClientError;
use rusqlite::ffi;
use serde::{Deserialize, Serialize};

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
}

/// Reason for which a database that contradicts itself has failed.
pub(crate) const MALFORMED: &str = "its file or one of its indexes is damaged";

/// Forgets the system calls that have failed on this thread. Call it only while no error is pending.
pub(crate) fn clear_system_error() {
    errno::set_errno(errno::Errno(0));
}

impl SqlError {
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
        match code.extended_code & 0xff {
            ffi::SQLITE_CONSTRAINT => Self::Constraint(text),
            ffi::SQLITE_TOOBIG => Self::Limit(text),
// SQLite has one code for this and for a full disk.
ffi::SQLITE_FULL if errno::errno().0 == 0 => Self::Limit("a table with `AUTOINCREMENT` has used up its row ids: lower its `seq` in `sqlite_sequence`".into()),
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
