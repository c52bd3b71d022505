//! Protocol, members and state machine of one log of a host.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use quorate_core::{Durability, Life, NodeId, ReplicaConfig, ReplicatedLog, StateMachine};

use crate::config::NodeConfig;
use crate::error::StartError;
use crate::host::starter::{Site, Starter};
use crate::log::node::Node;

type Starting<S> = Pin<Box<dyn Future<Output = Result<Node<S>, StartError>> + Send>>;
type Adjust = Box<dyn FnOnce(&mut NodeConfig) + Send>;

/// Settings of one log of a [`Host`](crate::Host). Its protocol and its replication mode must be the same on all hosts.
#[must_use]
pub struct LogConfig<S: StateMachine> {
    start: Box<dyn FnOnce(Site) -> Starting<S> + Send>,
    changes: Vec<Adjust>,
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
    pub fn with<L: ReplicatedLog + Send + 'static>(
        config: impl Fn(NodeId, Life) -> L::Config + Send + Sync + 'static,
        empty: impl Fn() -> S + Send + Sync + 'static,
    ) -> Self {
        Self::of::<L>(Arc::new(config), Arc::new(empty))
    }

    pub(super) fn of<L: ReplicatedLog + Send + 'static>(
        config: super::starter::MakeLog<L>,
        empty: Arc<dyn Fn() -> S + Send + Sync>,
    ) -> Self {
        let start = move |site| -> Starting<S> {
            Box::pin(async move {
                let mut starter = Starter::<L, S>::new(site, config, empty);
                Ok(starter.start(None).await?.spawn(Some(starter)))
            })
        };
        Self {
            start: Box::new(start),
            changes: Vec::new(),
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
    pub fn replica(mut self, change: impl FnOnce(&mut ReplicaConfig) + Send + 'static) -> Self {
        self.changes.push(Box::new(move |config| {
            let budget = config.replica.budget;
            change(&mut config.replica);
            config.replica.budget = budget;
        }));
        self
    }

    /// Returns the config of the log, from that of the host, and the function that starts it.
    pub(super) fn apply(
        self,
        mut config: NodeConfig,
    ) -> (NodeConfig, impl FnOnce(Site) -> Starting<S>) {
        self.changes
            .into_iter()
            .for_each(|change| change(&mut config));
        if !config.is_persistent() {
            config.data_dir.clear();
        }
        (config, self.start)
    }
}

impl<S: StateMachine> fmt::Debug for LogConfig<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogConfig").finish_non_exhaustive()
    }
}
