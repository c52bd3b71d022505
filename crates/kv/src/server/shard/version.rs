//! Detects if the programs of all members can apply transactions.

use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Time that transactions wait until all members have told their version. It starts with the first transaction that
/// waits, so later ones are rejected at once while a member has an older program.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Result of the detection.
#[derive(Debug, Default)]
pub(crate) struct KnownVersion {
    /// The log holds a transaction, so every member has to know them from now on.
    pub(crate) has_transactions: AtomicBool,
    asked: Mutex<Asked>,
}

#[derive(Debug, Default)]
struct Asked {
    last: Option<Instant>,
    /// Time at which the first transaction began to wait.
    waiting_since: Option<Instant>,
}

impl KnownVersion {
    fn asked(&self) -> std::sync::MutexGuard<'_, Asked> {
        self.asked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `true` if the last question was at least `every` ago.
    pub(crate) fn is_due(&self, every: Duration) -> bool {
        let last = &mut self.asked().last;
        let due = last.is_none_or(|last| last.elapsed() >= every);
        if due {
            *last = Some(Instant::now());
        }
        due
    }

    /// Returns `true` while a transaction should wait for the members.
    pub(crate) fn may_wait(&self) -> bool {
        let since = &mut self.asked().waiting_since;
        since.get_or_insert_with(Instant::now).elapsed() < WAIT_MAX
    }
}
