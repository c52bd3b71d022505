//! Promotions, where members do not elect their leader: an operator looks for the most complete member and promotes it.

use std::time::Duration;

use anyhow::{Context, Result};

use super::Cluster;
use super::status::{Status, ask};
use crate::sync::retry;

/// Time limit for a promotion that is refused again and again.
const PROMOTED: Duration = Duration::from_secs(15);

/// A promotion that has taken place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Promotion {
    /// The new leader.
    pub(crate) member: u16,
    /// The last position of its log when it was chosen.
    last: u64,
}

impl Cluster {
    /// Promotes the most complete member other than `gone`, without force, so that nothing is lost that a quorum has.
    pub(crate) async fn promote_without(&self, gone: u16) -> Result<Promotion> {
        retry(PROMOTED, || self.try_promote_without(gone)).await
    }

    async fn try_promote_without(&self, gone: u16) -> Result<Promotion> {
        let statuses = self.operator().statuses().await.into_iter();
        let others = statuses.filter_map(|(id, status)| Some((id, status.ok()?)));
        let others = others.filter(|(id, status)| *id != gone && status.get("role") != "learner");
        let lasts = others.filter_map(|(id, status)| Some((status.number("log_last")?, id)));
        let (last, member) = lasts.max().context("there is no other member to promote")?;
        let promoted = ask(&self.layout.client_addr(member), &["QUORATE", "PROMOTE"]).await;
        promoted.with_context(|| format!("cannot promote member {member}"))?;
        Ok(Promotion { member, last })
    }
}

/// The state of a primary just before a fault.
pub(crate) struct BeforeFailover {
    /// The last position that it had applied.
    applied: u64,
    /// The writes that were acknowledged to clients by then.
    acknowledged: u64,
}

impl BeforeFailover {
    /// Asks `member`, while `acknowledged` writes are acknowledged.
    pub(crate) async fn of(cluster: &Cluster, member: u16, acknowledged: u64) -> Result<Self> {
        let status = Status::of(&cluster.layout.client_addr(member)).await?;
        let applied = status.number("applied");
        Ok(Self {
            applied: applied.context("the status of the member has no field `applied`")?,
            acknowledged,
        })
    }

    /// Returns the number of acknowledged writes that may at most be lost with a killed primary.
    ///
    /// At that time, `acknowledged` writes were acknowledged and `clients` waited for one. Each write takes one position.
    /// So the new primary lacks at most the positions that the old one had applied before and the new one has not, and the
    /// writes since then.
    pub(crate) fn exposed(&self, promotion: Promotion, acknowledged: u64, clients: u64) -> u64 {
        let since = acknowledged.saturating_sub(self.acknowledged) + clients;
        self.applied.saturating_sub(promotion.last) + since
    }
}
