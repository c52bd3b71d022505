//! Members without syncs whose hosts lose power together.

use std::path::Path;

use quorate_core::{ClusterId, Durability, Incarnation, NodeId, ReplicatedLog};
use quorate_journal::{FileDisk, RunRecord};
use quorate_paxos::{Paxos, PaxosConfig};
use quorate_raft::{Raft, RaftConfig};
use tokio::runtime::Handle;

use crate::harness::{increment_surely, status};
use crate::slow_commands::{VOTERS, start};

/// Records a run of a stopped member on an earlier boot of the host that ended uncleanly.
pub(crate) fn lose_power(dir: &Path, id: NodeId, incarnation: Incarnation) {
    let disk = FileDisk::open(dir).unwrap();
    let owner = (ClusterId(7), id, incarnation);
    drop(RunRecord::begin(disk, owner, Durability::Buffered, Some(1)).unwrap());
}

/// Nobody can readmit them, so they continue with what they have.
async fn members_that_lost_power_together_serve_again<L>(configure: fn(NodeId) -> L::Config)
where
    L: ReplicatedLog + Send + 'static,
    L::Config: Clone + Sync + Send + 'static,
{
    for lost in [3, 2] {
        let dir = tempfile::tempdir().unwrap();
        let members = start::<L>(dir.path(), configure, |_| Handle::current()).await;
        increment_surely(&members[0], "a").await;
        let disks: Vec<_> = members
            .iter()
            .map(|node| status(node).incarnation)
            .collect();
        for member in members {
            member.stop().await;
            member.stopped().await;
        }
        for (id, disk) in VOTERS.into_iter().zip(disks).take(lost) {
            lose_power(&dir.path().join(id.to_string()), id, disk);
        }
        let members = start::<L>(dir.path(), configure, |_| Handle::current()).await;
        let applied = increment_surely(&members[0], "a").await;
        assert_eq!(applied.reply, 2, "{lost} of 3");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn raft_serves_again_after_a_common_power_loss() {
    let configure = |id| RaftConfig::new(id, &VOTERS);
    members_that_lost_power_together_serve_again::<Raft>(configure).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn paxos_serves_again_after_a_common_power_loss() {
    let configure = |id| PaxosConfig::new(id, &VOTERS);
    members_that_lost_power_together_serve_again::<Paxos>(configure).await;
}
