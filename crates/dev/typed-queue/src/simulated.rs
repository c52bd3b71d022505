//! The queue under faults and through its upgrade, in virtual time.
//!
//! `RUSTFLAGS='--cfg tokio_unstable' cargo test --features simulation --bin jobq`

#[path = "former"]
mod former {
    #[allow(clippy::duplicate_mod, reason = "here it has the former queue")]
    #[path = "../outbox.rs"]
    pub(super) mod outbox;
    pub(super) mod queue;
}

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate::simulation::{Outcome, SimulatedHost, simulate};
use quorate::{ClientConfig, ClusterClient, LogSpec, Position, ReadLevel};

use super::queue::{Answer, Command, Query, Queue};
use super::{outbox, v1};

thread_local! {
    /// For each task that a worker has done, whether its tenant has been told.
    static IS_TOLD: RefCell<BTreeMap<String, bool>> = RefCell::default();
}

fn receive(tenant: &str, id: u64, fence: Position, task: String) {
    assert!(tenant == "acme" && id > 0 && fence > Position::ZERO);
    IS_TOLD.with_borrow_mut(|tasks| tasks.insert(task, true));
}

async fn former_release(host: SimulatedHost) -> Outcome {
    use former::{outbox, queue::Queue};

    let cluster = host
        .start(|config| config.machine("queue", Queue::default))
        .await?;
    cluster.create::<Queue>("acme", LogSpec::default()).await?;
    let send =
        |notice: outbox::Notice| receive(&notice.tenant, notice.id, notice.fence, notice.task);
    Ok(outbox::run(&cluster, send).await?)
}

async fn release(host: SimulatedHost) -> Outcome {
    let cluster = host
        .start(|config| config.machine("queue", Queue::default).after::<v1::Queue>())
        .await?;
    let send =
        |notice: outbox::Notice| receive(&notice.tenant, notice.id, notice.fence, notice.task);
    Ok(outbox::run(&cluster, send).await?)
}

/// Puts jobs and abandons them. Each has to come back, and can then be done once.
async fn work(config: ClientConfig) -> Outcome {
    let cluster = ClusterClient::connect_with(config).await?;
    let queue = cluster.log::<Queue>("acme").await?.after::<v1::Queue>();
    loop {
        let task = format!("task of {:?}", quorate::simulation::elapsed());
        let put = queue.execute(&Command::Put(task.clone())).await?.reply;
        let (job, _) = put.ok_or("no job")?;
        queue.execute(&Command::Take(300)).await?;
        let mut counts = queue.watch(&Query::Counts);
        while !matches!(counts.next().await?.reply, Answer::Counts { taken: 0, .. }) {}
        assert!(queue.execute(&Command::Done(job)).await?.reply.is_some());
        IS_TOLD.with_borrow_mut(|tasks| _ = tasks.entry(task).or_default());
        assert!(queue.execute(&Command::Done(job)).await?.reply.is_none());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[test]
#[cfg_attr(not(tokio_unstable), ignore = "set RUSTFLAGS='--cfg tokio_unstable'")]
fn no_job_or_notice_is_lost_under_faults_and_an_upgrade() {
    simulate(0..5, |world| {
        IS_TOLD.take();
        world.start(3, former_release);
        world.client(work);
        world.random_faults(Duration::from_secs(15));
        for id in 1..=3 {
            world.update(id, release);
        }
        assert!(world.on(1, async |cluster| Ok(
            cluster.switch_version::<Queue>().await?
        )));
        world.random_faults(Duration::from_secs(15));

        let done: Vec<_> = IS_TOLD.with_borrow(|tasks| tasks.keys().cloned().collect());
        world.wait_until("the tenant is told of all those tasks", || {
            IS_TOLD.with_borrow(|is_told| done.iter().all(|task| is_told[task]))
        });
        world.wait(Duration::from_secs(5));
        let queue = world.on(2, async |cluster| {
            let queue = cluster.log::<Queue>("acme").await?;
            Ok(queue.state(ReadLevel::Linearizable).await?.reply)
        });
        assert!(queue.takes > 0, "the worker goes on under version 2");
        assert!(!done.is_empty() && queue.outbox.len() <= 1);
    });
}
