//! Statements, and the commands in which the log stores them.

use bytes::Bytes;
use serde::ser::{Error, SerializeStruct};
use serde::{Deserialize, Serialize, Serializer};

use crate::random::Key;
use crate::rules::Rules;
use crate::stack::Stack;
use crate::tokens::tokens;
use crate::{Output, SqlError, Value, parameters};

/// Start of a query that has to get the plan that it would get within a write.
pub(crate) const PLAN_AS_WRITE: &str = "/* plan as a write */";

/// One SQL statement with the values of its parameters.
///
/// A statement with a requirement, or with wrong parameters, cannot be serialized.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Statement {
    pub(crate) sql: String,
    pub(crate) params: Vec<Value>,
    /// A command stores them apart, so that a statement keeps its format.
    #[serde(skip)]
    pub(crate) requirements: Requirements,
    /// Fault in the parameters.
    #[serde(skip)]
    fault: Option<Box<SqlError>>,
}

/// Results that a statement must have, or its transaction fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Requirements {
    pub(crate) changes: Option<u64>,
    /// [`Output::hash_rows`].
    pub(crate) rows: Option<[u8; 16]>,
}

impl Requirements {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Checks the result of the statement with this index, and removes rows that the client has.
    pub(crate) fn check(&self, index: usize, output: &mut Output) -> Result<(), SqlError> {
        if let Some(required) = self.changes.filter(|required| *required != output.changes) {
            return Err(SqlError::Changes {
                index,
                required,
                actual: output.changes,
            });
        }
        if let Some(required) = self.rows {
            if required != output.hash_rows() {
                return Err(SqlError::Conflict { index });
            }
            output.values = Vec::new();
        }
        Ok(())
    }
}

impl Serialize for Statement {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.check_params().map_err(Error::custom)?;
        if !self.requirements.is_empty() {
            return Err(Error::custom(
                "only a transaction takes a statement with a requirement",
            ));
        }
        let mut fields = serializer.serialize_struct("Statement", 2)?;
        fields.serialize_field("sql", &self.sql)?;
        fields.serialize_field("params", &self.params)?;
        fields.end()
    }
}

impl Statement {
    /// Creates a statement. [`params!`](crate::params) makes the values, by position or by name.
    /// If they do not fit, the call that gets the statement fails.
    pub fn new(sql: impl Into<String>, params: Vec<Value>) -> Self {
        let sql = sql.into();
        let (params, fault) = match parameters::in_order(&sql, params) {
            Ok(params) => (params, None),
            Err(fault) => (Vec::new(), Some(Box::new(fault))),
        };
        Self {
            sql,
            params,
            requirements: Requirements::default(),
            fault,
        }
    }

    /// Lets the transaction fail with [`SqlError::Changes`] unless this statement
    /// [changes](Output::changes) exactly `count` rows.
    #[must_use]
    pub const fn require_changes(mut self, count: u64) -> Self {
        self.requirements.changes = Some(count);
        self
    }

    /// Lets the transaction fail with [`SqlError::Conflict`] unless this query gives the rows that
    /// were `read`, in the same order. Give a query for several rows an `ORDER BY`.
    ///
    /// Only a hash of the rows is sent, and the result of the statement has no rows.
    #[must_use]
    pub fn require_rows(mut self, read: &Output) -> Self {
        self.requirements.rows = Some(read.hash_rows());
        self
    }

    pub(crate) fn check_params(&self) -> Result<(), SqlError> {
        self.fault.as_deref().cloned().map_or(Ok(()), Err)
    }

    /// Returns `true` for a query that explains a write, or that a write will repeat.
    pub(crate) fn needs_plan_of_write(&self) -> bool {
        let writes = || {
            tokens(&self.sql).any(|token| {
                ["into", "update", "delete", "create"]
                    .iter()
                    .any(|word| token.is(word))
            })
        };
        self.sql.starts_with(PLAN_AS_WRITE) || (self.begins_with(&["explain"]) && writes())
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
///
/// The first two variants name no rules, and follow those that are in force at their log index. So
/// a client can send them without knowing whether the log has switched.
///
/// A [`Key`] may follow. All releases ignore the bytes behind a command, and only the fourth rules
/// use the key. So a host can add it without knowing that either.
#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Transaction(Vec<Statement>),
    /// Runs the script if all migrations with lower numbers have run, and this one has not.
    Migration {
        number: i64,
        script: String,
    },
    /// Work that needs these rules.
    Since(Rules, Work),
}

/// Work that only the second rules and later ones can do.
#[derive(Serialize, Deserialize)]
pub(crate) enum Work {
    /// Statements, and the requirements of each.
    Transaction(Vec<Statement>, Vec<Requirements>),
    /// Compares the hashes of the `earlier` migrations, and runs the next unless it has run.
    Migration {
        earlier: Vec<u64>,
        script: Option<String>,
    },
    /// As a command of the fourth rules or later ones, it first merges the indexes of FTS5.
    Vacuum,
    /// From the third rules on: a `Migration` that ends its list, and so has to leave all usable.
    LastMigration { earlier: Vec<u64>, script: String },
    /// From the fourth rules on: a script that runs as a migration does, but is not counted.
    Dump(String),
}

/// Returns the SQL and the parameters of a command from a feed or an archive, as one line for people
/// to read. `None` if these bytes are no such command, as at a switch of the rules.
pub fn describe_command(command: &[u8]) -> Option<String> {
    Some(match Command::decode(command)? {
        Command::Transaction(all) | Command::Since(_, Work::Transaction(all, _)) => {
            let describe = |Statement { sql, params, .. }| format!("{sql:?} {params:?}");
            all.into_iter().map(describe).collect::<Vec<_>>().join("; ")
        }
        Command::Migration { script, .. }
        | Command::Since(
            _,
            Work::Migration {
                script: Some(script),
                ..
            }
            | Work::LastMigration { script, .. },
        ) => {
            format!("migration {script:?}")
        }
        Command::Since(_, Work::Migration { .. }) => "check of the migrations".to_owned(),
        Command::Since(_, Work::Vacuum) => "vacuum".to_owned(),
        Command::Since(_, Work::Dump(script)) => format!("dump {script:?}"),
    })
}

impl Command {
    pub(crate) fn transaction(mut statements: Vec<Statement>) -> Result<Self, SqlError> {
        statements.iter().try_for_each(Statement::check_params)?;
        if statements
            .iter()
            .all(|statement| statement.requirements.is_empty())
        {
            return Ok(Self::Transaction(statements));
        }
        let requirements = statements
            .iter_mut()
            .map(|statement| std::mem::take(&mut statement.requirements))
            .collect();
        Ok(Self::Since(
            Rules::Second,
            Work::Transaction(statements, requirements),
        ))
    }

    /// Returns the first rules that know this command.
    pub(crate) const fn rules(&self) -> Rules {
        match self {
            Self::Transaction(_) | Self::Migration { .. } => Rules::First,
            Self::Since(rules, _) => *rules,
        }
    }

    /// Returns `false` if it may run on a full disk.
    pub(crate) fn adds_data(&self) -> bool {
        let only = |all: &[Statement], words: &[&str]| {
            all.iter().all(|statement| statement.begins_with(words))
        };
        match self {
            Self::Transaction(all) => !only(all, &["delete", "drop"]),
            Self::Since(_, Work::Transaction(all, _)) => !only(all, &["delete", "drop", "select"]),
            Self::Since(_, Work::Migration { script, .. }) => script.is_some(),
            Self::Migration { .. }
            | Self::Since(_, Work::Vacuum | Work::LastMigration { .. } | Work::Dump(_)) => true,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        postcard::to_vec(self)
            .expect("these types serialize without failing")
            .into()
    }

    /// Returns the stack that all its SQL may need.
    pub(crate) fn stack(&self) -> Stack {
        match self {
            Self::Transaction(statements) | Self::Since(_, Work::Transaction(statements, _)) => {
                statements
                    .iter()
                    .map(|statement| Stack::of(&statement.sql))
                    .sum()
            }
            Self::Migration { script, .. }
            | Self::Since(_, Work::LastMigration { script, .. } | Work::Dump(script)) => {
                Stack::of(script)
            }
            Self::Since(_, Work::Migration { script, .. }) => {
                script.as_deref().map_or_default(Stack::of)
            }
            Self::Since(_, Work::Vacuum) => Stack::default(),
        }
    }

    /// Returns `true` if these bytes are a vacuum. It decodes no other command, as those are longer.
    pub(crate) fn is_vacuum(bytes: &[u8]) -> bool {
        bytes.len() <= 3 && matches!(Self::decode(bytes), Some(Self::Since(_, Work::Vacuum)))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        Self::split(bytes).map(|(command, _)| command)
    }

    pub(crate) fn decode_with_key(bytes: &[u8]) -> Option<(Self, Option<Key>)> {
        Self::split(bytes).map(|(command, rest)| (command, rest.try_into().ok()))
    }

    /// Returns the bytes of a command with a new key. Leaves all other bytes as they are.
    pub(crate) fn with_key(bytes: Bytes, draw: fn() -> Option<Key>) -> Bytes {
        let length = match Self::split(&bytes) {
            None | Some((Self::Since(_, Work::Vacuum), _)) => return bytes,
            Some((_, rest)) => bytes.len() - rest.len(),
        };
        match draw() {
            Some(key) => [&bytes[..length], &key].concat().into(),
            None => bytes.slice(..length),
        }
    }

    pub(crate) fn without_key(bytes: &[u8]) -> &[u8] {
        Self::split(bytes).map_or(bytes, |(_, rest)| &bytes[..bytes.len() - rest.len()])
    }

    /// Returns a command, and the bytes behind it.
    fn split(bytes: &[u8]) -> Option<(Self, &[u8])> {
        postcard::take_from_bytes(bytes)
            .ok()
            .filter(|(command, _)| {
                !matches!(
                    command,
                    Self::Since(Rules::First, _)
                        | Self::Since(Rules::Second, Work::LastMigration { .. })
                        | Self::Since(Rules::Second | Rules::Third, Work::Dump(_))
                )
            })
    }
}
