//! The user's program within a process.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::fmt;
use std::future::pending;
use std::net::Ipv4Addr;
use std::path::Path;
use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use quorate_core::{ErrorKind, NodeId};
use quorate_node::runtime::knob::Knob;
use quorate_node::runtime::simulated::{Process, name, pausable};
use quorate_node::{ClusterEnd, NodeConfig};
use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_local;

use crate::{ClientError, Cluster, ClusterConfig, ClusterError};

/// Largest command in a run that draws its limits.
const COMMAND_BYTES_MAX: u64 = 36 << 10;

/// Result of a simulated program.
pub type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;
pub(super) type Job = LocalBoxFuture<'static, ()>;

#[derive(Clone)]
pub(super) struct Program(Rc<dyn Fn(SimulatedHost) -> LocalBoxFuture<'static, Outcome>>);

impl Program {
    pub(super) fn new(program: impl AsyncFn(SimulatedHost) -> Outcome + 'static) -> Self {
        let program = Rc::new(program);
        Self(Rc::new(move |host| {
            let program = Rc::clone(&program);
            Box::pin(async move { program(host).await })
        }))
    }
}

/// Reason for which a process has ended by itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Exit {
    Stopped,
    /// The program has aborted, or has returned an error that faults can cause.
    Failed,
    Removed,
}

/// A program from one start to its end.
pub(super) struct Run {
    pub(super) process: Rc<Process>,
    pub(super) seeds: Vec<u64>,
    pub(super) cluster: RefCell<Option<Cluster>>,
    pub(super) stop: Notify,
    pub(super) exit: Cell<Option<Exit>>,
    /// The test waits for each job, so there is at most one.
    pub(super) jobs: mpsc::Sender<Job>,
}

impl Run {
    /// Returns the reason for which the process has ended, if it has.
    pub(super) fn exit(&self) -> Option<Exit> {
        let aborted = self.process.has_aborted.get().then_some(Exit::Failed);
        aborted.or(self.exit.get())
    }

    pub(super) async fn main(self: Rc<Self>, program: Program, mut jobs: mpsc::Receiver<Job>) {
        self.process.begin();
        spawn_local(async move {
            while let Some(job) = jobs.recv().await {
                pausable(job).await;
            }
        });
        let failing = async {
            match pausable(program.0(SimulatedHost(Rc::clone(&self)))).await {
                Ok(()) => pending().await,
                Err(error) => error,
            }
        };
        tokio::select! {
            biased;
            () = self.stop.notified() => {}
            error = failing => return self.on_error(&*error),
        }
        if let Some(cluster) = self.cluster.take() {
            cluster.shut_down_with_snapshots().await;
        }
        self.exit.set(Some(Exit::Stopped));
    }

    fn on_error(&self, error: &(dyn Error + 'static)) {
        let mut causes = std::iter::successors(Some(error), |&error| error.source());
        let kind = causes.find_map(|cause| {
            let of_client = cause.downcast_ref().map(ClientError::kind);
            of_client.or(cause.downcast_ref().map(ClusterError::kind))
        });
        let what = format!("has returned an error: {error}");
        if kind.is_some_and(|kind| kind.is_retryable() || kind == ErrorKind::Unknown) {
            self.process
                .record
                .note(&format!("{} {what}", name(self.process.id)));
            self.exit.set(Some(Exit::Failed));
        } else {
            self.process.fail(&what);
        }
    }

    async fn await_end(self: Rc<Self>, cluster: Cluster) {
        match cluster.stopped().await {
            ClusterEnd::Asked => {}
            ClusterEnd::Removed => self.exit.set(Some(Exit::Removed)),
            end => self.process.fail(&format!("has ended: {end}")),
        }
    }
}

/// The machine on which a program runs.
#[derive(Clone)]
pub struct SimulatedHost(Rc<Run>);

impl SimulatedHost {
    /// Starts its host of the cluster. `configure` adds the state machines and other settings to a
    /// config that has the id, the directory and all addresses.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    ///
    /// # Cancel safety
    /// As [`Cluster::start`].
    pub async fn start(
        &self,
        configure: impl FnOnce(ClusterConfig) -> ClusterConfig,
    ) -> Result<Cluster, ClusterError> {
        let address = |id| format!("{}:7000", name(id));
        let seeds = self.0.seeds.iter().map(|&id| (NodeId(id), address(id)));
        let config = ClusterConfig::new(NodeId(self.id()), self.dir(), seeds)
            .address(address(self.id()))
            .client_address(client_address(self.id()))
            .listen_on(Ipv4Addr::UNSPECIFIED.into())
            .cluster_name("simulation");
        let mut config = configure(config);
        config.awaits_init = Some(self.0.process.record.awaits_init.get());
        config.is_new = self.0.process.record.is_first_founding.get();
        if !self.0.process.record.has_usual_sizes.get() {
            config.host.node.replica.snapshot_every_bytes = 2048 << self.random(4);
        }
        if self.0.process.record.knob_seed.get().is_some() {
            turn_knobs(&mut config.host.node);
        }
        let cluster = Cluster::start(config).await?;
        self.0.cluster.replace(Some(cluster.clone()));
        spawn_local(Rc::clone(&self.0).await_end(cluster.clone()));
        Ok(cluster)
    }

    /// Returns its number.
    pub fn id(&self) -> u64 {
        self.0.process.id
    }

    /// Returns its directory. A backup there is on the simulated disk, which `std::fs` cannot see.
    pub fn dir(&self) -> &Path {
        &self.0.process.dir
    }

    /// Draws a number below `bound` from the seed.
    pub fn random(&self, bound: u64) -> u64 {
        self.0.process.rng.borrow_mut().below(bound)
    }
}

/// Draws the sizes and limits that are settings. Commands then have at most [`COMMAND_BYTES_MAX`].
fn turn_knobs(config: &mut NodeConfig) {
    let knob = |name, usual: u64, least| Knob::new(name, usual as usize, least).get_u64();
    let replica = &mut config.replica;
    replica.command_bytes_max = COMMAND_BYTES_MAX;
    replica.chunk_bytes = knob("chunk of a sent snapshot", COMMAND_BYTES_MAX, 256) as u32;
    replica.batch_bytes_max = knob("batch", replica.batch_bytes_max, 64);
    replica.pending_max = Knob::new("pending requests", replica.pending_max, 4).get();
    replica.snapshot_receivers_max =
        Knob::new("receivers of snapshots", replica.snapshot_receivers_max, 1).get();
    let pace = &mut config.pace;
    pace.apply_bytes_per_turn = knob("bytes applied in a turn", pace.apply_bytes_per_turn, 64);

    let budget = &mut replica.budget;
    for (name, part) in [
        ("budget of the door", &mut budget.door),
        ("budget of commands", &mut budget.commands),
        ("budget of uncommitted entries", &mut budget.uncommitted),
        ("budget of the journal", &mut budget.journal),
        ("inbound budget", &mut budget.inbound),
        ("outbound budget", &mut budget.outbound),
    ] {
        *part = knob(name, *part, 2 * COMMAND_BYTES_MAX as usize);
    }
}

pub(super) fn client_address(host: u64) -> String {
    format!("{}:7100", name(host))
}

impl fmt::Debug for SimulatedHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SimulatedHost").field(&self.id()).finish()
    }
}
