//! The load of a busy tenant.

use std::time::{Duration, Instant};

use quorate::{Client, LogSpec};
use quorate_core::NodeId;
use quorate_fixtures::tenant::{Command, Tenant};
use tokio::task::JoinSet;

pub(crate) type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Names the leader, so that the cluster moves none.
pub(crate) fn spec() -> LogSpec {
    LogSpec::default().hosts([1, 2, 3].map(NodeId))
}

pub(crate) fn small() -> Command {
    Command::Write("x".repeat(256))
}

/// Repeats a command from several tasks, and returns the commands a second.
pub(crate) async fn rate<const SAYS_SO: bool>(
    log: &Client<Tenant<SAYS_SO>>,
    clients: usize,
    command: Command,
    time: Duration,
) -> Result<f64> {
    let began = Instant::now();
    let mut tasks = JoinSet::new();
    for (log, command) in vec![(log.clone(), command); clients] {
        tasks.spawn(async move {
            let mut count = 0.0;
            while began.elapsed() < time {
                log.execute(&command).await?;
                count += 1.0;
            }
            Ok(count)
        });
    }
    let count: Result<f64> = tasks.join_all().await.into_iter().sum();
    Ok(count? / began.elapsed().as_secs_f64())
}
