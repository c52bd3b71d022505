//! More logs than the keeper looks at in each of its usual turns.

use std::time::Duration;

use quorate::simulation::{elapsed, simulate};
use quorate::{Cluster, LogSpec};
use quorate_runtime_sim::list::List;
use tokio::task::JoinSet;

const LOGS: u64 = 260;

/// Writes to all logs at once, and creates those that are missing.
async fn write_to_all(cluster: &Cluster, id: u64) {
    let mut writes = JoinSet::new();
    for log in 0..LOGS {
        let cluster = cluster.clone();
        writes.spawn(async move {
            let policy = ["raft", "paxos"][log as usize % 2]
                .parse()
                .expect("a policy");
            let log = cluster
                .create::<List>(&log.to_string(), LogSpec::new(policy))
                .await;
            let written = log.expect("it serves").execute(&(id, String::new())).await;
            written.expect("it takes writes");
        });
    }
    writes.join_all().await;
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn many_logs_delay_neither_a_new_one_nor_their_elections() {
    simulate([0], |world| {
        world.start(3, async |host| {
            host.start(|config| config.machine("list", List::default))
                .await?;
            Ok(())
        });
        world.on(1, async |cluster| {
            write_to_all(&cluster, 1).await;
            Ok(())
        });
        world.settle();
        world.wait(Duration::from_secs(5));
        world.on(2, async |cluster| {
            let began = elapsed();
            cluster.create::<List>("new", LogSpec::default()).await?;
            let took = elapsed().saturating_sub(began);
            assert!(took < Duration::from_millis(250), "{took:?}");
            assert!(cluster.health().await.log("new").is_some());
            Ok(())
        });
        world.isolate(3);
        // The idle logs have to elect by themselves meanwhile.
        world.wait(Duration::from_secs(3));
        world.on(1, async |cluster| {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let health = cluster.health().await;
            assert!(health.logs.iter().all(|log| log.serves), "{health}");
            write_to_all(&cluster, 2).await;
            Ok(())
        });
    });
}
