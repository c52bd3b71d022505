//! The count of the messages that a restore of this log alone has lost or taken back.
//!
//! The next message of each queue would show them, too, but that may never come.

use std::sync::Arc;

use futures_util::future::join_all;
use quorate::ReadLevel;
use tokio::time::sleep;

use super::steps::RETRY_AFTER;
use super::{Ended, Shared};
use crate::ObjectError;
use crate::client::logs::{Kind, Log, unpack};
use crate::format::{Answer, Entry, Link, Query};

impl Shared {
    pub(super) async fn audit(self: Arc<Self>) -> Ended {
        let others: Vec<_> = self.duty.kinds.iter().flat_map(Kind::log_names).collect();
        join_all(others.iter().map(|other| self.audit_until_done(other))).await;
        Ended::Audit
    }

    async fn audit_until_done(&self, other: &str) {
        while self.compare_with(other).await.is_err() {
            sleep(5 * RETRY_AFTER).await;
        }
    }

    async fn compare_with(&self, other: &str) -> Result<(), ObjectError> {
        let (_, log) = self.find(other).await?;
        // In this order, this log has all that the other knows of it, unless it has lost that.
        let theirs = link(&log, &self.log.name).await?;
        let ours = link(&self.log.client, other).await?;
        if theirs.removed.id > ours.received.id {
            self.propose(Entry::Missed(other, theirs.removed).encode())
                .await?;
        }
        if theirs.received.id > ours.sent.id {
            self.propose(Entry::Forgot(other, theirs.received).encode())
                .await?;
        }
        Ok(())
    }
}

async fn link(log: &Log, other: &str) -> Result<Link, ObjectError> {
    let query = Query::Link(other.to_owned());
    let answer = log.read(ReadLevel::Linearizable, &query).await?;
    Ok(unpack!(answer, Answer::Link(link) => link))
}
