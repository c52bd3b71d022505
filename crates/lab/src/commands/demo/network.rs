//! `--network`: the members, links and clients of a condition of `cargo xtask networks`.

use anyhow::Result;
use quorate_netsim::{Condition, Failure};

use crate::cluster::Cluster;
use crate::cluster::links::Links;
use crate::cluster::status::Status;
use crate::fault::Fault;
use crate::load::Requests;

/// Returns the number of members that vote.
pub(super) fn voters(condition: &Condition) -> u16 {
    (condition.members() - condition.learners) as u16
}

pub(super) fn requests(condition: &Condition) -> Requests {
    Requests::Registers {
        members: condition.clients_at.clone(),
        value_bytes: condition.value,
        reads: condition.reads,
    }
}

/// Returns the failure of the condition, and the member that it hits unless that is the leader.
pub(super) fn failure(condition: &Condition) -> (Fault, Option<u16>) {
    match condition.failure {
        Failure::Leader => (Fault::Kill, None),
        Failure::Follower => (Fault::Kill, Some(voters(condition))),
        Failure::Partition => (Fault::PartialPartition, None),
    }
}

/// Starts all members behind their links, and makes member 1 the leader.
pub(super) async fn start(condition: &Condition, cluster: &mut Cluster) -> Result<Links> {
    let addresses = cluster.behind_relays(condition.members() as u16);
    let links = Links::start(condition, addresses).await?;
    cluster.start_all().await?;
    for _ in 0..condition.learners {
        cluster.join(&[]).await?;
    }
    let first_leads = |status: &Status| status.get("leader") == "1";
    let operator = cluster.operator();
    operator
        .order_unless(&["TRANSFER", "1"], first_leads)
        .await?;
    operator
        .until("waiting for member 1 to lead", first_leads)
        .await?;
    lose_messages(condition, cluster).await?;
    Ok(links)
}

/// Lets the members drop messages. A restart, and the end of a partition, make them forget that.
pub(super) async fn lose_messages(condition: &Condition, cluster: &Cluster) -> Result<()> {
    if condition.loss > 0 {
        let order = format!("* in drop {}", 1.0 / condition.loss as f64);
        for id in cluster.ids() {
            cluster.fault(id, &order).await?;
        }
    }
    Ok(())
}
