//! Detects if all members know transactions, and reads that are entries of the log.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::RequestError;
use tokio::time::sleep;

use super::Connection;
use super::pipeline::NO_ANSWER;
use crate::server::commands::answer::{Answer, refused};
use crate::server::commands::multi::TOO_OLD;
use crate::server::shard::Member;
use crate::server::shard::version::KnownVersion;
use crate::store::{Reply, Transaction};

/// Interval of the questions while a transaction waits for the answer.
const ASK_EVERY: Duration = Duration::from_millis(10);
impl<M: Member> Connection<M> {
    /// Returns `true` if every member is known to apply transactions. Asks at most once in the time `every`.
    pub(crate) async fn knows_transactions(
        &mut self,
        every: Duration,
    ) -> Result<bool, RequestError> {
        let known = |shared: &KnownVersion| shared.has_transactions.load(Ordering::Relaxed);
        if known(&self.shared.version) || !self.shared.version.is_due(every) {
            return Ok(known(&self.shared.version));
        }
        // A transaction without effect. If a member may not know it, it is rejected and never proposed.
        let outcome = self.member.propose(None, Transaction::default().encode());
        let applied = matches!(self.applied(outcome).await?, Reply::Bulk(_));
        let version = &self.shared.version;
        version.has_transactions.store(applied, Ordering::Relaxed);
        Ok(applied)
    }

    /// Waits until all members are known to apply transactions. After the first start of a cluster and after a change
    /// of its members, that takes a moment.
    ///
    /// # Errors
    /// The answer to a transaction, which must not be proposed then.
    pub(crate) async fn await_transactions(&mut self) -> Result<(), Answer> {
        loop {
            match self.knows_transactions(ASK_EVERY).await {
                Ok(true) => return Ok(()),
                Ok(false) if self.is_late() => return Err(refused(NO_ANSWER)),
                // Only a leader can tell that a member is too old.
                Ok(false) if self.member.knows_leader() && !self.shared.version.may_wait() => {
                    return Err(Answer::err(TOO_OLD));
                }
                Ok(false) => sleep(ASK_EVERY).await,
                // The question has no effect, so its outcome does not matter.
                Err(RequestError::Unknown) => return Err(refused(NO_ANSWER)),
                Err(cause) => return Err(refused(cause)),
            }
        }
    }
}
