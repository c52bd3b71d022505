//! The three protocols in chosen replication modes, as cores or as clusters, ready to be timed.

use std::time::Duration;

use quorate_core::{Durability, ReplicationMode};
use quorate_paxos::Paxos;
use quorate_primary_backup::PrimaryBackup;
use quorate_raft::Raft;
use quorate_replication::Linked;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::cluster::{Links, Nodes, closed_count};
use crate::cores::{Contender, Cores, Members, Shape};
use crate::journal::directory;
use crate::raw::calm;
use crate::rounds::thread_time;

/// A replication mode, or `None` for a protocol without the layer that adds the modes.
pub type Mode = Option<ReplicationMode>;

/// Push, pull and mixed replication.
pub const MODES: [Mode; 3] = [
    Some(ReplicationMode::Push),
    Some(ReplicationMode::Pull),
    Some(ReplicationMode::Mixed),
];

/// One protocol in one mode.
pub struct Workload<'a> {
    /// Protocol and mode, as in a policy string.
    pub name: String,
    /// Commits in one iteration.
    pub commits: u64,
    /// Runs this many iterations, and returns their time.
    pub run: Box<dyn FnMut(u64) -> Duration + 'a>,
}

fn name<L: Contender>(mode: Mode) -> String {
    mode.map_or(L::NAME.to_owned(), |mode| format!("{}/{mode}", L::NAME))
}

/// Returns each protocol in each mode, in one thread. An iteration is a round of
/// [`cores`](crate::cores), and its time is processor time.
pub fn cores(shape: Shape, modes: &[Mode]) -> Vec<Workload<'static>> {
    let protocols = [core::<Raft>, core::<Paxos>, core::<PrimaryBackup>];
    let each_mode = |core: fn(_, _) -> _| modes.iter().map(move |mode| core(shape, *mode));
    protocols.into_iter().flat_map(each_mode).collect()
}

fn core<L: Contender + 'static>(shape: Shape, mode: Mode) -> Workload<'static> {
    let mut members: Box<dyn Cores> = match mode {
        Some(mode) => Box::new(Members::<Linked<L>>::linked(shape, mode)),
        None => Box::new(Members::<L>::new(shape)),
    };
    let run = move |rounds| {
        let begun = thread_time();
        for _ in 0..rounds {
            members.round();
        }
        thread_time().saturating_sub(begun)
    };
    Workload {
        name: name::<L>(mode),
        commits: shape.commands(),
        run: Box::new(run),
    }
}

/// A cluster of three members for each protocol and mode, all in this process. A drop stops them.
pub struct Clusters {
    runtime: Runtime,
    running: Vec<(String, Nodes, TempDir)>,
}

impl Clusters {
    /// Size of a command in bytes.
    pub const PAYLOAD: usize = 256;

    /// Starts the clusters, each in a new [`directory`].
    ///
    /// # Panics
    /// If a member does not start.
    pub fn start(durability: Durability, links: Links, modes: &[Mode]) -> Self {
        let mut this = Self {
            runtime: Runtime::new().expect("a runtime starts"),
            running: Vec::new(),
        };
        this.add::<Raft>(durability, links, modes);
        this.add::<Paxos>(durability, links, modes);
        this.add::<PrimaryBackup>(durability, links, modes);
        // Once for all clusters, because each wait takes ten seconds on a disk that others use.
        if let Some((.., dir)) = this.running.last()
            && durability != Durability::Memory
        {
            this.runtime.block_on(calm(dir.path()));
        }
        this
    }

    fn add<L>(&mut self, durability: Durability, links: Links, modes: &[Mode])
    where
        L: Contender + Send + 'static,
        L::Config: Send + 'static,
        Linked<L>: Send,
    {
        for mode in modes {
            let dir = directory();
            let nodes = self.runtime.block_on(async {
                match *mode {
                    Some(mode) => Nodes::linked::<L>(3, durability, links, &dir, mode).await,
                    None => Nodes::start::<L>(3, durability, links, &dir).await,
                }
            });
            self.running.push((name::<L>(*mode), nodes, dir));
        }
    }

    /// Returns the load of `clients` on each cluster. An iteration is one commit of each client.
    pub fn workloads(&self, clients: usize) -> Vec<Workload<'_>> {
        let commits = clients as u64;
        let workloads = self.running.iter().map(|(name, nodes, _)| Workload {
            name: name.clone(),
            commits,
            run: Box::new(move |iterations| {
                let load = closed_count(nodes, clients, Self::PAYLOAD, iterations * commits);
                self.runtime.block_on(load)
            }),
        });
        workloads.collect()
    }
}

impl Drop for Clusters {
    fn drop(&mut self) {
        for (_, nodes, _dir) in self.running.drain(..) {
            self.runtime.block_on(nodes.stop());
        }
    }
}
