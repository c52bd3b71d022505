//! State that SQLite's callbacks share with the code that runs a statement.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rusqlite::hooks::{AuthAction, AuthContext, Authorization};

use crate::rules::Rules;
use crate::schema::{DATE_FUNCTIONS, Schema};
use crate::{SqlError, rules};

/// Number of steps of SQLite's virtual machine between two looks at the budget.
pub(crate) const STEPS_PER_LOOK: u16 = 1000;
/// Longest time for a query.
pub(crate) const QUERY_TIME_MAX: Duration = Duration::from_secs(10);

/// Work that the present call may still do.
pub(crate) enum Budget {
    /// A query runs on one copy, so it can use a clock.
    Query { until: Instant },
    /// A write has to get the same verdict on every copy.
    Write { steps: u64, wal: Option<WalLimit> },
}

/// Limit that ends a write long after it has grown too much, but before it has filled the disk.
///
/// The exact growth is known only at its end. The write-ahead log differs between copies, so its
/// limit is so high that the exact one is exceeded on all of them. The second rules let SQLite
/// count the pages instead, because a write that fails late could get either error here.
pub(crate) struct WalLimit {
    pub(crate) file: Arc<PathBuf>,
    pub(crate) growth_max: u64,
    /// Length at the first look. Most writes end before that.
    pub(crate) first_length: Option<u64>,
}

impl WalLimit {
    fn is_exceeded(&mut self) -> bool {
        self.file.metadata().is_ok_and(|file| {
            file.len() > *self.first_length.get_or_insert(file.len()) + self.growth_max
        })
    }
}

/// One error for both limits of a write, because copies may notice them in another order.
pub(crate) fn too_much_work() -> SqlError {
    SqlError::Limit("the transaction takes too many steps, or adds too much data: split it".into())
}

/// Work of the connection at this moment.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    /// A statement of this crate, to which no rule applies.
    #[default]
    Own,
    /// A client's statement is compiled. That is not counted, because some copies have it cached.
    Compiling,
    Running,
}

/// Notes on the statement that runs.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Notes {
    pub(crate) rules: Rules,
    /// Empty for a reader, and under the first rules.
    pub(crate) schema: Schema,
    pub(crate) phase: Phase,
    pub(crate) budget: Option<Budget>,
    /// Address of the client's statement, once it has begun.
    pub(crate) running: Option<usize>,
    /// First rule or limit that it has broken.
    pub(crate) refusal: Option<SqlError>,
    pub(crate) is_recursive: bool,
    /// `true` if the transaction may have changed what SQLite has read from the schema.
    pub(crate) changes_schema: bool,
    /// `true` if the client's statement is itself a `PRAGMA`.
    pub(crate) is_pragma: bool,
    /// `true` if it is an `EXPLAIN`, which runs nothing.
    pub(crate) is_explain: bool,
    /// `true` if its plan may depend on the time at which it was compiled.
    pub(crate) has_dated_plan: bool,
    /// `true` if the connection may remember something that a new one would not know.
    pub(crate) is_spent: bool,
    /// Within a migration of the second rules: the tables that it has changed, in lower case.
    pub(crate) migrated_tables: Option<BTreeSet<String>>,
    /// While a write is compiled as a trial: the tables that it reads, in lower case.
    pub(crate) read_tables: Option<BTreeSet<String>>,
}

impl Notes {
    /// Notes that a statement begins. Any beside the client's is that of FTS5 or R-tree, which read
    /// a shadow table when they connect. Within a view, the authorizer does not hear of that.
    pub(crate) fn on_statement(&mut self, address: usize) {
        self.is_spent |= match self.phase {
            Phase::Own => false,
            Phase::Compiling => true,
            Phase::Running => *self.running.get_or_insert(address) != address,
        };
    }

    fn on_action(&mut self, action: AuthAction<'_>) {
        match action {
            AuthAction::Function { function_name } if self.schema.has_samples => {
                self.has_dated_plan |= DATE_FUNCTIONS.contains(&function_name)
                    || function_name.starts_with("current_");
            }
            AuthAction::Insert { table_name }
            | AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name }
            | AuthAction::AlterTable { table_name, .. }
            | AuthAction::DropTable { table_name }
            | AuthAction::DropIndex { table_name, .. } => {
                if let Some(tables) = &mut self.migrated_tables {
                    tables.insert(table_name.to_ascii_lowercase());
                }
            }
            AuthAction::Read { table_name, .. } => {
                if let Some(tables) = &mut self.read_tables {
                    tables.insert(table_name.to_ascii_lowercase());
                }
            }
            _ => {}
        }
    }
}

/// Handle to the notes of one connection.
#[derive(Clone, Default)]
pub(crate) struct Guard(Arc<Mutex<Notes>>);

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Guard {
    pub(crate) fn as_ptr(&self) -> *const Mutex<Notes> {
        Arc::as_ptr(&self.0)
    }

    pub(crate) fn notes(&self) -> MutexGuard<'_, Notes> {
        lock(&self.0)
    }

    /// Lets the statement fail, and returns an error with which a function can end it at once.
    pub(crate) fn refuse(&self, why: SqlError) -> rusqlite::Error {
        let first = self.notes().refusal.get_or_insert(why).clone();
        rusqlite::Error::UserFunctionError(first.into())
    }

    pub(crate) fn authorize(&self, context: &AuthContext<'_>) -> Authorization {
        let mut notes = self.notes();
        notes.on_action(context.action);
        if notes.phase == Phase::Own {
            return Authorization::Allow;
        }
        match context.action {
            AuthAction::Recursive => notes.is_recursive = true,
            AuthAction::Insert { table_name }
            | AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name } => {
                notes.changes_schema |= table_name.starts_with("sqlite_stat");
            }
            _ => {}
        }

        let Err(why) = rules::check_action(context, &notes) else {
            return Authorization::Allow;
        };
        notes.refusal.get_or_insert(why);
        Authorization::Deny
    }

    /// Counts steps against the budget. Returns `true` if the statement has to end.
    pub(crate) fn spend(&self, spent: u64) -> bool {
        let mut notes = self.notes();
        if notes.phase != Phase::Running {
            return false;
        }
        let exceeded = match &mut notes.budget {
            Some(Budget::Query { until }) => (Instant::now() > *until).then(|| {
                SqlError::Limit(format!(
                    "the query takes more than {QUERY_TIME_MAX:?}: add an index, or read less"
                ))
            }),
            Some(Budget::Write { steps, wal }) => {
                *steps = steps.saturating_sub(spent);
                (*steps == 0
                    || (spent >= STEPS_PER_LOOK.into()
                        && wal.as_mut().is_some_and(WalLimit::is_exceeded)))
                .then(too_much_work)
            }
            None => None,
        };
        notes.refusal = notes.refusal.take().or(exceeded);
        notes.refusal.is_some()
    }
}
