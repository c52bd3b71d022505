//! The latest version of stored commands that the programs of all members can apply.
//!
//! The server finds out by proposing a command without effect. If a member may not know it, it is
//! rejected and never reaches the log. Once it is applied, no member can return to an older program,
//! so the server only asks when a client needs that version.

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use quorate_core::RequestError;
use tokio::time::{Instant, sleep};

use super::{Shard, ShardState};
use crate::server::commands::answer::NO_ANSWER;
use crate::server::support::lock;
use crate::store::{Reply, Transaction, Update};

/// Time that transactions wait until all members have told their version. It starts with the first
/// transaction that waits, so later ones are rejected at once while a member has an older program.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Shortest time between two questions.
const ASK_EVERY: Duration = Duration::from_millis(10);

/// Reason for not proposing a transaction.
pub(crate) const TOO_OLD: &str = "not every member is known to know version 2 of the stored commands, which this needs: \
     update all members and start those that are down. Nothing was applied";

/// Result of the detection.
#[derive(Debug, Default)]
pub(crate) struct KnownVersion {
    /// Zero until a command of a later version than 1 is known to be in the log.
    version: AtomicU16,
    has_large_values: AtomicBool,
    asked: Mutex<Option<Instant>>,
    /// Time at which the first transaction began to wait.
    waiting_since: OnceLock<Instant>,
}

impl KnownVersion {
    fn get(&self) -> u16 {
        self.version.load(Ordering::Relaxed).max(1)
    }

    /// Returns `true` if updates are known to be in the log.
    pub(crate) fn has_updates(&self) -> bool {
        self.get() >= Update::VERSION
    }

    /// Returns `true` if updates are not in use yet, and would make changes to some values cheaper.
    pub(crate) fn is_costly(&self) -> bool {
        self.has_large_values.load(Ordering::Relaxed) && !self.has_updates()
    }

    pub(crate) fn on_large_value(&self) {
        self.has_large_values.store(true, Ordering::Relaxed);
    }

    pub(crate) fn on_update(&self) {
        self.version.store(Update::VERSION, Ordering::Relaxed);
    }

    fn is_due(&self) -> bool {
        let last = &mut *lock(&self.asked);
        let due = last.is_none_or(|last| last.elapsed() >= ASK_EVERY);
        if due {
            *last = Some(Instant::now());
        }
        due
    }
}

impl ShardState {
    /// Returns the version that may be proposed, after asking for a later one if that is due.
    pub(crate) async fn ask_version(
        self: &Arc<Self>,
        shard: &impl Shard,
    ) -> Result<u16, RequestError> {
        let known = &self.version;
        if known.has_updates() || !known.is_due() {
            return Ok(known.get());
        }
        self.attach(shard).await?;
        let applies = |command| async {
            match shard.propose(None, command).await {
                Ok(applied) => Ok(matches!(applied.reply, Reply::Bulk(_))),
                // The question has no effect, so its outcome does not matter.
                Err(RequestError::Unknown) => Err(NO_ANSWER),
                Err(cause) => Err(cause),
            }
        };
        // An update that is applied sets the version through the observer.
        if !applies(Update::default().encode()).await?
            && known.get() < Transaction::VERSION
            && applies(Transaction::default().encode()).await?
        {
            // The members may have told their versions between the two questions.
            applies(Update::default().encode()).await?;
            known
                .version
                .fetch_max(Transaction::VERSION, Ordering::Relaxed);
        }
        Ok(known.get())
    }

    /// Does the same, but waits a moment for a later version than 1. The members need that after
    /// the first start of a cluster, and after a change of its members.
    pub(crate) async fn await_version(
        self: &Arc<Self>,
        shard: &impl Shard,
    ) -> Result<u16, RequestError> {
        loop {
            let version = self.ask_version(shard).await?;
            let waited = || {
                self.version
                    .waiting_since
                    .get_or_init(Instant::now)
                    .elapsed()
            };
            // Only a leader can tell that a member is too old.
            if version > 1 || (shard.knows_leader() && waited() >= WAIT_MAX) {
                return Ok(version);
            }
            sleep(ASK_EVERY).await;
        }
    }
}
