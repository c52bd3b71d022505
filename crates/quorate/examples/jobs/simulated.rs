//! The queue under faults and through its upgrade, in virtual time.

use std::time::Duration;

use quorate::simulation::{Outcome, SimulatedHost, simulate};
use quorate::{ClientConfig, ClusterClient, LogSpec, Queryable, ReadLevel};

use super::queue::{Command, Queue};
use super::queue_v1 as v1;
use super::sweeper::sweep_as_leader;

async fn run<Q: Queryable + Default>(host: SimulatedHost, sweep: Q::Command) -> Outcome {
    let cluster = host.start(|it| it.machine("queue", Q::default)).await?;
    cluster.create::<Q>("jobs", LogSpec::default()).await?;
    sweep_as_leader::<Q>(&cluster, sweep).await
}

/// Puts jobs and abandons them. Each has to come back, and can then be completed once.
async fn work(config: ClientConfig) -> Outcome {
    let cluster = ClusterClient::connect_with(config).await?;
    let jobs = cluster.log::<Queue>("jobs").await?;
    loop {
        let job = jobs.execute(&Command::Put).await?.reply.ok_or("no job")?;
        jobs.execute(&Command::Take).await?;
        let mut waiting = jobs.watch(&());
        while waiting.next().await?.reply == 0 {}
        assert_eq!(jobs.execute(&Command::Done(job)).await?.reply, Some(job));
        assert_eq!(jobs.execute(&Command::Done(job)).await?.reply, None);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[test]
#[cfg_attr(not(tokio_unstable), ignore = "set RUSTFLAGS='--cfg tokio_unstable'")]
fn no_job_is_lost_under_faults_and_an_upgrade() {
    simulate(0..5, |world| {
        world.start(3, |host| run::<v1::Queue>(host, v1::Command::Sweep));
        world.client(work);
        world.random_faults(Duration::from_secs(15));
        for id in 1..=3 {
            world.update(id, |host| run::<Queue>(host, Command::Sweep));
        }
        assert!(world.on(1, async |it| Ok(it.switch_version::<Queue>().await?)));
        world.random_faults(Duration::from_secs(15));
        world.wait(Duration::from_secs(5));
        let queue = world.on(2, async |cluster| {
            let jobs = cluster.log::<Queue>("jobs").await?;
            Ok(jobs.state(ReadLevel::Linearizable).await?.reply)
        });
        assert!(queue.takes > Some(0), "the worker goes on under version 2");
    });
}
