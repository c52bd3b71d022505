//! Statements, and the commands in which the log stores them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Value;

/// One SQL statement with the values of its parameters, in their order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Statement {
    pub(crate) sql: String,
    pub(crate) params: Vec<Value>,
}

impl Statement {
    /// Creates a statement. [`params!`](crate::params) makes the values.
    pub fn new(sql: impl Into<String>, params: Vec<Value>) -> Self {
        Self {
            sql: sql.into(),
            params,
        }
    }

    /// Returns `true` if its first word is one of these.
    pub(crate) fn begins_with(&self, keywords: &[&str]) -> bool {
        let mut rest = self.sql.trim_start();
        while let Some(end) = match rest.get(..2) {
            Some("--") => Some("\n"),
            Some("/*") => Some("*/"),
            _ => None,
        } {
            rest = rest[2..]
                .split_once(end)
                .map_or("", |(_, behind)| behind.trim_start());
        }
        let first = rest
            .split(|letter: char| !letter.is_ascii_alphabetic())
            .next()
            .unwrap_or_default();
        keywords
            .iter()
            .any(|keyword| first.eq_ignore_ascii_case(keyword))
    }

    /// Returns `true` if it can only read or write rows, and not change the schema or a setting.
    pub(crate) fn is_about_rows(&self) -> bool {
        self.begins_with(&[
            "insert", "select", "update", "delete", "replace", "with", "values",
        ])
    }
}

/// Entry of the log. A later version may only add variants at the end.
#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Transaction(Vec<Statement>),
    /// Runs the script if all migrations with lower numbers have run, and this one has not.
    Migration {
        number: i64,
        script: String,
    },
}

impl Command {
    pub(crate) fn encode(&self) -> Bytes {
        postcard::to_allocvec(self)
            .expect("these types serialize without failing")
            .into()
    }

    /// Returns the length of all its SQL, in bytes.
    pub(crate) fn sql_bytes(&self) -> usize {
        match self {
            Self::Transaction(statements) => {
                statements.iter().map(|statement| statement.sql.len()).sum()
            }
            Self::Migration { script, .. } => script.len(),
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}
