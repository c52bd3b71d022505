//! Members in one process that share nothing else. Each has its own thread and runtime, like a server.

use std::thread;
use std::time::{Duration, Instant};

use quorate_core::Durability;
use quorate_load::raw::calm;
use quorate_node::{Node, NodeConfig};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::oneshot::{self, error::RecvError};
use tokio::task::JoinSet;

use super::{Nodes, Service, Tally, VOTERS, closed_loop, current_thread};
use crate::cores::Contender;

/// Three members with journals, and a client on the calling thread.
pub struct Apart {
    client: Runtime,
    nodes: Nodes,
}

impl Apart {
    /// Starts members with the protocol `L` and directories below `dir`. Returns once one leads and their files are
    /// allocated.
    ///
    /// A member syncs small writes on its own thread if syncs take no longer than `sync_here_max`.
    ///
    /// # Panics
    /// If a member does not start, or none leads.
    pub fn start<L>(dir: &TempDir, sync_here_max: Duration) -> Self
    where
        L: Contender + Send + 'static,
        L::Config: Clone + Send + Sync + 'static,
    {
        let client = current_thread();
        let configs = VOTERS.map(|id| {
            let mut config = Nodes::config(id, Durability::Fsync, dir.path());
            config.pace.sync_here_max = sync_here_max;
            config
        });
        let nodes = client.block_on(Nodes::start_each(configs.into(), start::<L>));
        client.block_on(calm(dir.path()));
        Self { client, nodes }
    }

    /// Lets each of `clients` commit a command of `payload` bytes `times` times, one after the other. Returns the time of each.
    ///
    /// # Panics
    /// If a command is not committed.
    pub fn commits(&self, clients: usize, payload: usize, times: usize) -> Vec<Duration> {
        self.client.block_on(async {
            let mut all = JoinSet::new();
            for _ in 0..clients {
                let nodes = self.nodes.clone();
                all.spawn(async move {
                    let mut took = Vec::with_capacity(times);
                    for _ in 0..times {
                        let command = vec![7; payload].into();
                        let begun = Instant::now();
                        nodes.commit(command).await;
                        took.push(begun.elapsed());
                    }
                    took
                });
            }
            all.join_all().await.concat()
        })
    }

    /// Returns the commits per second of `clients` closed-loop clients, measured for `time`.
    ///
    /// # Panics
    /// If a command is not committed.
    pub fn rate(&self, clients: usize, payload: usize, time: Duration) -> f64 {
        let rate = closed_loop(&self.nodes, clients, payload, time);
        self.client.block_on(rate)
    }

    /// Stops all members.
    pub fn stop(self) {
        self.client.block_on(self.nodes.stop());
    }
}

/// Starts a member on a new thread, which ends with the member.
async fn start<L>(config: NodeConfig) -> Result<Node<Tally>, RecvError>
where
    L: Contender + Send + 'static,
    L::Config: Clone + Send + Sync + 'static,
{
    let ((tell, started), log) = (oneshot::channel(), L::config(config.id, &VOTERS));
    thread::spawn(move || {
        current_thread().block_on(async {
            let member = Node::start::<L>(config, log, Tally::default).await;
            let member = member.expect("a member starts");
            if tell.send(member.clone()).is_ok() {
                member.stopped().await;
            }
        });
    });
    started.await
}
