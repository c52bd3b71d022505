//! Protocol, members and state machine of one log of a host.

use std::fmt;
use std::sync::{Arc, Mutex};

use quorate_core::{Durability, Life, NodeId, ReplicatedLog, StateMachine};
use quorate_replica::ReplicaConfig;

use crate::config::NodeConfig;
use crate::log::engine::{MakeLog, Program};
use crate::log::machines::Machines;
use crate::log::parts::{LastReserve, Supervision};
use crate::runtime::lock;
use crate::runtime::system::random;

type Adjust = Box<dyn FnOnce(&mut NodeConfig) + Send>;

/// Settings of one log of a [`Host`](crate::Host). Its protocol and its replication mode must be the same on all hosts.
#[must_use]
pub struct LogConfig<S: StateMachine> {
    program: Program<S>,
    pub(super) supervision: Supervision,
    changes: Vec<Adjust>,
    /// Name of the log in log lines, if its user knows it by another than the host does.
    #[doc(hidden)]
    pub label: Option<String>,
    pub(super) has_catalog: bool,
    /// `true` if a keeper decides who founds the log, so that it needs no further order.
    pub(crate) is_placed: bool,
    /// Part of a full journal that the log may use.
    #[doc(hidden)]
    pub reserve: LastReserve,
    /// Founder that campaigns without waiting for an election timeout.
    #[doc(hidden)]
    pub first_leader: Option<NodeId>,
}

impl<S: StateMachine> LogConfig<S> {
    /// Chooses the protocol by its type, such as `Raft`. Its `config` names the voters.
    ///
    /// `empty` creates the state before the first command, or opens the [one on disk](quorate_core::DiskState). It is called
    /// again if the log is repaired.
    pub fn new<L>(config: L::Config, empty: impl Fn() -> S + Send + Sync + 'static) -> Self
    where
        L: ReplicatedLog<Config: Clone + Send + Sync> + Send + 'static,
    {
        Self::with::<L>(move |_, _| config.clone(), empty)
    }

    /// Chooses a protocol whose config depends on the id of the host and on the start number, as that of `Linked` does.
    #[doc(hidden)]
    pub fn with<L: ReplicatedLog + Send + 'static>(
        config: impl Fn(NodeId, Life) -> L::Config + Send + Sync + 'static,
        empty: impl Fn() -> S + Send + Sync + 'static,
    ) -> Self {
        Self::of::<L>(Box::new(config), Arc::new(empty))
    }

    pub(super) fn of<L: ReplicatedLog + Send + 'static>(
        config: Box<MakeLog<L>>,
        empty: Arc<dyn Machines<S>>,
    ) -> Self {
        let reseeded = move |id, life| {
            let mut config = config(id, life);
            L::reseed(&mut config, random());
            config
        };
        Self::running(
            Program::new::<L>(Box::new(reseeded), empty),
            Supervision::Host,
        )
    }

    /// Describes a log that runs alone, with the seed of its config. Unless it `repairs`, it ends at
    /// any failure.
    pub(crate) fn alone<L>(
        config: L::Config,
        empty: impl Fn() -> S + Send + Sync + 'static,
        repairs: bool,
    ) -> Self
    where
        L: ReplicatedLog<Config: Clone + Send + Sync> + Send + 'static,
    {
        let program = Program::new::<L>(Box::new(move |_, _| config.clone()), Arc::new(empty));
        let supervision = if repairs {
            Supervision::Process
        } else {
            Supervision::None
        };
        Self::running(program, supervision)
    }

    /// Describes a log that starts once, with the seed of its config, and ends at any failure.
    pub(crate) fn once<L: ReplicatedLog + Send + 'static>(
        config: impl FnOnce(Life) -> L::Config + Send + 'static,
        empty: impl FnOnce() -> S + Send + 'static,
    ) -> Self {
        let (config, empty) = (Mutex::new(Some(config)), Mutex::new(Some(empty)));
        let config = move |_, life| lock(&config).take().expect("it starts once")(life);
        let empty = move || lock(&empty).take().expect("it starts once")();
        Self::running(
            Program::new::<L>(Box::new(config), Arc::new(empty)),
            Supervision::None,
        )
    }

    fn running(program: Program<S>, supervision: Supervision) -> Self {
        Self {
            program,
            supervision,
            changes: Vec::new(),
            label: None,
            has_catalog: false,
            is_placed: false,
            reserve: LastReserve::Absent,
            first_leader: None,
        }
    }

    /// Sets the durability. Default: that of the host, which is [`Durability::Fsync`].
    ///
    /// A named log with [`Durability::Buffered`] is synced all the same, because the sync is shared. One with
    /// [`Durability::Memory`] leaves nothing on the host, so it is founded or joined at every start.
    pub fn durability(mut self, durability: Durability) -> Self {
        self.changes.push(Box::new(move |config| {
            config.journal.durability = durability;
        }));
        self
    }

    /// Changes timeouts and limits for this log alone. The memory budget stays that of the host.
    #[doc(hidden)]
    pub fn replica(mut self, change: impl FnOnce(&mut ReplicaConfig) + Send + 'static) -> Self {
        self.changes.push(Box::new(move |config| {
            let budget = config.replica.budget;
            change(&mut config.replica);
            config.replica.budget = budget;
        }));
        self
    }

    /// Sets [`Settings::has_catalog`](quorate_engine::Settings::has_catalog).
    #[doc(hidden)]
    pub const fn has_catalog(mut self, has_catalog: bool) -> Self {
        self.has_catalog = has_catalog;
        self
    }

    /// Returns the config of the log, from that of the host, and its program.
    pub(super) fn apply(self, mut config: NodeConfig) -> (NodeConfig, Program<S>) {
        self.changes
            .into_iter()
            .for_each(|change| change(&mut config));
        if !config.is_persistent() {
            config.data_dir.clear();
        }
        (config, self.program)
    }
}

impl<S: StateMachine> fmt::Debug for LogConfig<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogConfig").finish_non_exhaustive()
    }
}
