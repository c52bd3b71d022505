//! Three hosts in one process replicate a counter, which outlives one of them.

use quorate::{ApplyContext, Cluster, ClusterConfig, LogSpec, NodeId};
use quorate::{Queryable, ReadLevel, TypedStateMachine};

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl TypedStateMachine for Counter {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, amount: u64) -> u64 {
        self.0 = self.0.saturating_add(amount);
        self.0
    }
}

impl Queryable for Counter {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = std::env::temp_dir().join(format!("counter-{}", std::process::id()));
    let seeds = [1, 2, 3].map(|id| (NodeId(id), format!("127.0.0.1:730{id}")));
    let mut hosts = Vec::new();
    for (id, _) in &seeds {
        let config = ClusterConfig::new(*id, dir.join(id.to_string()), seeds.clone());
        hosts.push(Cluster::start(config.machine("counter", Counter::default)).await?);
    }
    let spec = LogSpec::new("raft".parse()?); // any policy, such as "paxos/pull"
    let visits = hosts[0].create::<Counter>("visits", spec).await?;
    visits.execute(&3).await?; // returns once two of the three disks have it
    hosts[0].set_policy("visits", "paxos".parse()?).await?; // while the log runs
    hosts[0].until_settled().await?;

    hosts[0].shutdown().await;
    assert_eq!(visits.read(ReadLevel::Linearizable, &()).await?.reply, 3);
    println!("3 visits, also without host 1");
    for host in hosts {
        host.shutdown().await;
    }
    Ok(std::fs::remove_dir_all(dir)?)
}
