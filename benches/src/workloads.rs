//! The three protocols in chosen replication modes, as cores or as clusters, ready to be timed.

use std::cell::RefCell;
use std::hint::black_box;
use std::thread;
use std::time::Duration;

use quorate_core::{Durability, Policy, Protocol, ReplicationMode};
use quorate_paxos::Paxos;
use quorate_primary_backup::PrimaryBackup;
use quorate_raft::Raft;
use quorate_replication::Linked;
use quorate_switch::{SwitchableConfig, SwitchableLog};
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::cluster::{Links, Nodes, closed_count};
use crate::cores::{Contender, Cores, Members, Shape};
use crate::journal::directory;
use crate::raw::calm;
use crate::rounds::{thread_time, timed};

/// A replication mode, or `None` for a protocol without the layer that adds the modes.
pub type Mode = Option<ReplicationMode>;

/// Push, pull and mixed replication.
pub const MODES: [Mode; 3] = [
    Some(ReplicationMode::Push),
    Some(ReplicationMode::Pull),
    Some(ReplicationMode::Mixed),
];

/// One contender, such as a protocol in one mode.
pub struct Workload<'a> {
    /// Name, which is `protocol/mode` for a policy.
    pub name: String,
    /// Commits in one iteration.
    pub commits: u64,
    /// Runs this many iterations, and returns their time.
    pub run: Box<dyn FnMut(u64) -> Duration + 'a>,
}

impl<'a> Workload<'a> {
    /// Creates a workload from its fields.
    pub fn new(
        name: impl Into<String>,
        commits: u64,
        run: impl FnMut(u64) -> Duration + 'a,
    ) -> Self {
        let (name, run) = (name.into(), Box::new(run));
        Self { name, commits, run }
    }

    /// Creates a workload whose iteration is one call of `work`.
    pub fn repeat<T>(name: &str, commits: u64, mut work: impl FnMut() -> T + 'a) -> Self {
        Self::new(name, commits, move |count| {
            timed(|| (0..count).for_each(|_| drop(black_box(work()))))
        })
    }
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
    Workload::new(name::<L>(mode), shape.commands(), run)
}

/// Clusters of three members, all in this process. A drop stops them.
///
/// They start together when the first is used, so a filter that selects none of them costs no time.
/// Each benchmark names its protocols, so that the node is compiled only for those.
pub struct Clusters {
    runtime: Runtime,
    durability: Durability,
    links: Links,
    in_one_thread: bool,
    planned: Vec<(String, Start)>,
    running: RefCell<Vec<Running>>,
}

/// Function that starts a cluster on a runtime, in a directory.
type Start = Box<dyn Fn((Durability, Links), &Handle, &TempDir) -> Nodes + Sync>;

struct Running {
    nodes: Nodes,
    /// Its own runtime, unless it shares that of all.
    runtime: Option<Runtime>,
    dir: TempDir,
}

impl Clusters {
    /// Size of a command in bytes.
    pub const PAYLOAD: usize = 256;

    /// Creates an empty set. Each cluster will get a new [`directory`].
    pub fn new(durability: Durability, links: Links) -> Self {
        Self {
            runtime: Runtime::new().expect("a runtime starts"),
            durability,
            links,
            in_one_thread: false,
            planned: Vec::new(),
            running: RefCell::default(),
        }
    }

    /// Gives each cluster one thread for its members and clients, and measures the processor time
    /// of that thread. Then neither other programs nor the heartbeats of the other clusters count.
    /// Nor do waits, so this suits only clusters without disks.
    pub fn in_one_thread(mut self) -> Self {
        self.in_one_thread = true;
        self
    }

    /// Adds a cluster of the protocol `L`, without the layer that adds the modes.
    pub fn plain<L>(mut self) -> Self
    where
        L: Contender + Send + 'static,
        L::Config: Send + 'static,
    {
        let start: Start = Box::new(|(durability, links), runtime, dir| {
            let nodes = Nodes::start::<L>(3, durability, links, dir);
            runtime.block_on(nodes)
        });
        self.planned.push((name::<L>(None), start));
        self
    }

    /// Adds a cluster of the protocol `L` in this replication mode.
    pub fn linked<L>(mut self, mode: ReplicationMode) -> Self
    where
        L: Contender + 'static,
        Linked<L>: Send,
    {
        let start: Start = Box::new(move |(durability, links), runtime, dir| {
            let nodes = Nodes::linked::<L>(3, durability, links, dir, mode);
            runtime.block_on(nodes)
        });
        self.planned.push((name::<L>(Some(mode)), start));
        self
    }

    /// Adds a cluster of the protocol `L` for each of [`MODES`].
    pub fn in_each_mode<L>(self) -> Self
    where
        L: Contender + 'static,
        Linked<L>: Send,
    {
        MODES.into_iter().flatten().fold(self, Self::linked::<L>)
    }

    /// Adds a cluster for each protocol in each of [`MODES`]. They choose the protocol at run time, as
    /// `Cluster` and the server do, so the node is compiled only once.
    #[doc(hidden)]
    #[inline] // Only a caller then compiles it.
    pub fn with_each_policy(mut self) -> Self {
        for protocol in Protocol::ALL {
            for strategy in MODES.into_iter().flatten() {
                let policy = Policy {
                    protocol,
                    strategy,
                    ..Policy::default()
                };
                let start: Start = Box::new(move |(durability, links), runtime, dir| {
                    let log = move |id, voters: &[_], life| {
                        SwitchableConfig::new(policy, voters, id, life)
                    };
                    runtime.block_on(Nodes::with::<SwitchableLog>(3, durability, links, dir, log))
                });
                self.planned.push((format!("{protocol}/{strategy}"), start));
            }
        }
        self
    }

    fn start_all(&self) -> Vec<Running> {
        // A worker, and not the calling thread, so that heartbeats go on between two runs.
        let own = || {
            Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
        };
        let (shared, in_one_thread) = (&self.runtime, self.in_one_thread);
        let settings = (self.durability, self.links);
        let start = |(_, start): &(_, Start)| {
            let runtime = in_one_thread.then(|| own().expect("a runtime starts"));
            let (handle, dir) = (runtime.as_ref().unwrap_or(shared).handle(), directory());
            let nodes = start(settings, handle, &dir);
            Running {
                nodes,
                runtime,
                dir,
            }
        };
        // Side by side, because each waits for an election.
        let running: Vec<_> = thread::scope(|scope| {
            let threads: Vec<_> = self
                .planned
                .iter()
                .map(|it| scope.spawn(|| start(it)))
                .collect();
            threads
                .into_iter()
                .map(|it| it.join().expect("a cluster starts"))
                .collect()
        });
        // Once for all clusters, because each wait takes ten seconds on a disk that others use.
        if let Some(Running { dir, .. }) = running.last()
            && self.durability != Durability::Memory
        {
            self.runtime.block_on(calm(dir.path()));
        }
        running
    }

    /// Returns the load of `clients` on each cluster. An iteration is one commit of each client.
    ///
    /// The first run of any of them panics if a member does not start.
    pub fn workloads(&self, clients: usize) -> Vec<Workload<'_>> {
        let commits = clients as u64;
        let planned = self.planned.iter().enumerate();
        let workloads = planned.map(|(index, (name, _))| {
            Workload::new(name, commits, move |iterations| {
                let mut all = self.running.borrow_mut();
                if all.is_empty() {
                    *all = self.start_all();
                }
                let running = &all[index];
                let (nodes, count) = (running.nodes.clone(), iterations * commits);
                let load = async move { closed_count(&nodes, clients, Self::PAYLOAD, count).await };
                let Some(own) = &running.runtime else {
                    return self.runtime.block_on(load);
                };
                let used = own.spawn(async {
                    let begun = thread_time();
                    load.await;
                    thread_time().saturating_sub(begun)
                });
                own.block_on(used).expect("no client panics")
            })
        });
        workloads.collect()
    }

    /// Stops the clusters. The next run of a workload starts new ones.
    pub fn stop(&self) {
        for running in self.running.take() {
            self.runtime.block_on(running.nodes.stop());
        }
    }
}

impl Drop for Clusters {
    fn drop(&mut self) {
        self.stop();
    }
}
