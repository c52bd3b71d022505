//! Tells tenants of their jobs that are done. The leader of each log does that.

use quorate::{ClientError, Cluster, ClusterError, Led, Position};

use super::queue::{Answer, Command, Query, Queue};

/// An item of an outbox on its way to another system.
#[derive(Debug)]
pub(crate) struct Notice {
    pub(crate) tenant: String,
    /// After a failure, a notice may come twice. The receiver can tell by this number.
    pub(crate) id: u64,
    /// The receiver can refuse a former leader by this number.
    pub(crate) fence: Position,
    pub(crate) task: String,
}

/// Empties the outbox of each queue that this host leads, until the host ends.
pub(crate) async fn run(cluster: &Cluster, send: fn(Notice)) -> Result<(), ClusterError> {
    cluster
        .on_each_led("queue", move |queue| empty(queue, send))
        .await
}

async fn empty(queue: Led<Queue>, send: fn(Notice)) -> Result<(), ClientError> {
    let mut oldest = queue.log.watch(&Query::Outbox);
    loop {
        if let Answer::Outbox(Some((id, task))) = oldest.next().await?.reply {
            send(Notice {
                tenant: queue.name.clone(),
                id,
                fence: queue.fence,
                task,
            });
            queue.log.execute(&Command::Sent(id)).await?;
        }
    }
}
