//! One log of three members in one process, over sockets with and without a secret.
//!
//! Run it with `--features tls`. The benchmark creates its directories in the current one, or in
//! `QUORATE_BENCH_DIR`.

mod suite;

use std::convert::Infallible;
use std::time::Duration;

use quorate::Secret;
use quorate::transport::Network;
use quorate_benches::cluster::{CLIENTS, Nodes, Tally, VOTERS, closed_count};
use quorate_benches::journal::directory;
use quorate_benches::workloads::{Clusters, Workload};
use quorate_core::Durability;
use quorate_fixtures::files::write_private;
use quorate_load::manual::{publish, side_by_side};
use quorate_load::raw::calm;
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use self::suite::Suite;

async fn start(network: &Network, dir: &TempDir) -> Nodes {
    let configs = VOTERS.map(|id| NodeConfig {
        network: network.clone(),
        ..Nodes::config(id, Durability::Fsync, dir.path())
    });
    let start = async |config: NodeConfig| {
        let founds = config.id == VOTERS[2] && config.awaits_init();
        let log = RaftConfig::new(config.id, &VOTERS);
        let node = Node::start::<Raft>(config, log, Tally::default).await;
        let node = node.expect("a member starts");
        if founds {
            // The others learn its address only once it is returned.
            let founder = node.clone();
            tokio::spawn(async move { founder.init().await.expect("all founders run") });
        }
        Ok::<_, Infallible>(node)
    };
    Nodes::start_each(configs.into(), start).await
}

fn main() {
    let runtime = Runtime::new().expect("a runtime starts");
    let dirs = [directory(), directory()];
    let file = dirs[1].path().join("secret");
    write_private(&file, &Secret::generate());
    let secret = Secret::open(file).expect("it was just written");
    let contenders = [
        ("none", runtime.block_on(start(&Network::Sockets, &dirs[0]))),
        (
            "secret",
            runtime.block_on(start(&Network::from(&secret), &dirs[1])),
        ),
    ];
    runtime.block_on(calm(dirs[1].path()));

    let mut suite = Suite::new(Duration::from_secs(2));
    suite.row_time = Duration::from_secs(8);
    for clients in CLIENTS {
        let commits = clients as u64;
        let runtime = &runtime;
        let workloads = contenders.iter().map(|(name, nodes)| {
            Workload::new(*name, commits, move |iterations| {
                let count = iterations * commits;
                runtime.block_on(closed_count(nodes, clients, Clusters::PAYLOAD, count))
            })
        });
        suite.compare("secret", &format!("{clients} clients"), workloads.collect());
    }
    let table = suite.finish();
    let settings: Vec<_> = table.settings().iter().collect();
    publish("secret", &side_by_side(&settings, &["secret"], &["none"]));
    for (_, nodes) in contenders {
        runtime.block_on(nodes.stop());
    }
}
