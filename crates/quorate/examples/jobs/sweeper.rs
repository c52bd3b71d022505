//! Work of the host that leads the queue.

use std::time::Duration;

use quorate::{Cluster, Queryable};

use super::Result;

/// Returns abandoned jobs to the queue. Two sweepers would do no harm, so this needs no fence.
pub(crate) async fn sweep_as_leader<Q: Queryable>(cluster: &Cluster, sweep: Q::Command) -> Result {
    let jobs = cluster.log::<Q>("jobs").await?;
    let mut leadership = cluster.leadership("jobs").await?;
    loop {
        leadership.wait_for(Option::is_some).await?;
        if let Err(error) = jobs.execute(&sweep).await {
            eprintln!("cannot sweep: {error}");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
