//! Host of logs: its directory, its port, and the parts that it gives each log.
//!
//! `operations.rs` decides once, when a log is opened, if its parts are its own (`first_log.rs`) or
//! shared (`named_log.rs`).

mod config;
mod first_log;
mod log_config;
pub(crate) mod mailbox;
mod named_log;
mod operations;
pub mod overload;
mod own_journal;
pub mod policy;
mod purge;
mod registry;
mod route;
mod shared;
pub(crate) mod shared_journal;

use std::any::Any;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_core::{NodeId, StateMachine};
use quorate_engine::LogName;
use quorate_journal::JournalError;
use tokio::io::{AsyncRead, AsyncWrite};
use tracing::Instrument;

pub use self::config::{HostConfig, HostError};
use self::first_log::Root;
pub use self::log_config::LogConfig;
use self::operations::{IfAbsent, State};
use crate::error::StartError;
use crate::log::life;
use crate::log::node::Node;
use crate::log::parts::Supervision;
use crate::runtime::lock;
use crate::runtime::tasks::spawn;

/// Folder of the named logs.
pub(crate) const LOGS: &str = "logs";

/// Process with many replicated logs, which share one directory and one port for other hosts.
///
/// Each log is a [`Node`] with its own state machine, members and protocol. The id of the host is its id in each
/// log. `docs/library/hosts.md` describes what is shared, and the limits. A first log has a journal and a
/// budget of its own.
///
/// Clones are cheap. A log runs until it is stopped, or until the host and all its own handles are dropped.
///
/// ```
/// # use quorate_core::{ApplyContext, ClusterId, NodeId, TypedStateMachine};
/// # use quorate_node::{Host, HostConfig, LogConfig};
/// # use quorate_raft::{Raft, RaftConfig};
/// #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
/// struct Sum(u64);
///
/// impl TypedStateMachine for Sum {
///     type Command = u64;
///     type Reply = u64;
///
///     fn apply(&mut self, _: ApplyContext, amount: u64) -> u64 {
///         self.0 += amount;
///         self.0
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// let id = NodeId(1);
/// let host = Host::start(HostConfig::new(ClusterId(1), id, dir.path())).await?;
/// let log = || LogConfig::new::<Raft>(RaftConfig::for_voters(&[id]), Sum::default);
/// let (orders, visits) = (host.found("orders", log()).await?, host.found("visits", log()).await?);
/// orders.leadership().wait_for(|it| it.leader.is_some()).await?;
/// visits.leadership().wait_for(|it| it.leader.is_some()).await?;
/// assert_eq!(orders.execute(&3).await?.reply, 3);
/// assert_eq!(visits.execute(&4).await?.reply, 4);
/// host.remove("visits").await?;
/// assert_eq!(host.logs()?, ["orders"]);
/// host.stop().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Host {
    state: Arc<State>,
}

/// Use of what the logs of a [`Host`] share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostStatus {
    /// Number of logs that run.
    pub logs: usize,
    /// Entries, pending commands and queues of all logs in memory, in bytes.
    pub memory_bytes: u64,
    /// Records in the shared journal that logs need, in bytes.
    pub journal_needed_bytes: u64,
    /// Records in the shared journal from the oldest needed one on, in bytes.
    pub journal_held_bytes: u64,
    /// Frames that were dropped since the start, because their log was not open, had no room, or could not decode them.
    pub frames_dropped: u64,
}

impl Host {
    /// Name of the log that a [`Node`] without a host has left in the directory, or would.
    ///
    /// It keeps its own journal and connections, so it needs no migration, and its other members
    /// may be single nodes.
    pub const FIRST_LOG: &'static str = ".";

    /// Largest number of logs on a host.
    pub const LOGS_MAX: usize = 4096;

    /// Locks the directory, reads the shared journal, and listens for other hosts. No log is open yet.
    ///
    /// Must be called within a tokio runtime with time and I/O enabled. Give it several threads: on a single one, a slow command
    /// holds up all logs.
    ///
    /// # Errors
    /// [`HostError`]. Nothing is left running then.
    ///
    /// # Cancel safety
    /// Not safe to cancel: work on the directory may go on, and keep it locked until that ends.
    pub async fn start(config: HostConfig) -> Result<Self, HostError> {
        config.node.check().map_err(StartError::Config)?;
        if !config.node.is_persistent() {
            return Err(HostError::Unsupported(
                "a host needs a directory: choose durability memory for single logs",
            ));
        }
        let span = tracing::info_span!("host", id = %config.node.id);
        let start = async { State::new(config).await?.with_named_logs().await };
        let state = Box::pin(start.instrument(span)).await?;
        Ok(Self { state })
    }

    /// Starts a host for a process that stands and falls with its [first log](Self::FIRST_LOG), and
    /// [founds](Self::found) that log.
    ///
    /// The first log is opened before the shared journal is read, because it may have
    /// [learned](HostConfig::learns_cluster) the number of the cluster. It has a memory budget of
    /// its own, as large as that of the named logs. With durability `memory`, the host has no
    /// directory and takes no named logs.
    ///
    /// End the process once that log has [stopped](Node::stopped), with its [`Node::failure`]. Its
    /// end waits neither for a disk that has failed nor for a repair, so their threads may still run.
    ///
    /// # Errors
    /// [`HostError`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: work on the directory may go on, and keep it locked until that ends.
    pub async fn start_with_first_log<S: StateMachine>(
        config: HostConfig,
        mut log: LogConfig<S>,
    ) -> Result<(Self, Node<S>), HostError> {
        if log.supervision == Supervision::Host {
            log.supervision = Supervision::Process;
        }
        let span = tracing::info_span!("member", id = %config.node.id);
        let state = State::new(config).await?;
        let opening = state.open(Self::FIRST_LOG, log, IfAbsent::Found);
        let first = match Box::pin(opening.instrument(span)).await {
            Ok(first) => first,
            Err(error) => {
                state.stop().await;
                return Err(error);
            }
        };
        state.follow_first_log(first.history().cluster);
        let state = state.with_named_logs().await?;
        Ok((Self { state }, first))
    }

    /// Starts the first log of a host that takes no others. Such a host is only its directory, which
    /// the log holds until it ends.
    pub(crate) async fn start_alone<S: StateMachine>(
        config: HostConfig,
        log: LogConfig<S>,
    ) -> Result<Node<S>, StartError> {
        let span = tracing::info_span!("member", id = %config.node.id);
        let start = async {
            let (root, supervision) = (Root::open(&config).await?, log.supervision);
            let (config, program) = log.apply(config.node);
            let opened = life::open(root.first_log(config, None, supervision), program).await;
            opened.map_err(|failed| *failed.error)
        };
        // Boxed, because the future is large and would enlarge every future around it.
        Box::pin(start.instrument(span)).await
    }

    /// Opens the log `name`. If the host does not have it, it becomes one of its founders: the voters that `log` names.
    ///
    /// A name has 1 to 64 of the characters `a-z`, `0-9`, `-` and `_`. This returns at once.
    /// The log serves when all founders have made this call, and one of them has called
    /// [`Node::init`]. Hosts on loopback need no such call. If the log runs elsewhere already, this
    /// host gets its data before it votes. So a program can make the same call at every start.
    ///
    /// A sole founder that others could call first listens for 5 s, because the log may have grown
    /// before its disk was lost.
    ///
    /// If a crash cuts this call off, the host either does not have the log, or goes on founding it when it is opened.
    ///
    /// # Errors
    /// [`HostError::Moved`] if [`Self::remove`] has left a mark and the host does not have the log, or another [`HostError`].
    ///
    /// # Cancel safety
    /// A cancelled call goes on, and [`Self::get`] then finds the log. The log runs on the runtime
    /// of this call.
    pub async fn found<S: StateMachine>(
        &self,
        name: &str,
        log: LogConfig<S>,
    ) -> Result<Node<S>, HostError> {
        self.start_log(name, log, IfAbsent::Found).await
    }

    /// Opens the log `name`. If the host does not have it, it becomes a learner of the present voters, which `log` names.
    ///
    /// It gets the data once a member has added it with [`Node::reconfigure`].
    ///
    /// # Errors
    /// [`HostError`].
    ///
    /// # Cancel safety
    /// A cancelled call goes on, and [`Self::get`] then finds the log. The log runs on the runtime
    /// of this call.
    pub async fn join<S: StateMachine>(
        &self,
        name: &str,
        log: LogConfig<S>,
    ) -> Result<Node<S>, HostError> {
        self.start_log(name, log, IfAbsent::Join).await
    }

    /// Opens the log `name`, with the members that it knows.
    ///
    /// # Errors
    /// [`HostError::NotFound`] if the host does not have it, or another [`HostError`].
    ///
    /// # Cancel safety
    /// A cancelled call goes on, and [`Self::get`] then finds the log. The log runs on the runtime
    /// of this call.
    pub async fn open<S: StateMachine>(
        &self,
        name: &str,
        log: LogConfig<S>,
    ) -> Result<Node<S>, HostError> {
        self.start_log(name, log, IfAbsent::Fail).await
    }

    /// Returns the log `name` if it was opened with the state machine `S`. It may have [ended](Node::stopped) since.
    pub fn get<S: StateMachine>(&self, name: &str) -> Option<Node<S>> {
        let log: Arc<dyn Any + Send + Sync> = self.state.logs.get(name)?;
        log.downcast_ref().cloned()
    }

    /// Returns the names of all logs, open or not, sorted.
    ///
    /// # Errors
    /// [`HostError`] if the host was stopped or the disk failed.
    pub fn logs(&self) -> Result<Vec<String>, HostError> {
        Ok(self.state.names()?.into_iter().collect())
    }

    /// Stops the log `name` and deletes it from this host. For its other members, that is a lost disk: first remove this host from
    /// it with [`Node::reconfigure`], unless all of them remove it.
    ///
    /// If this host knows that the members have changed since the founding, the log may live on elsewhere. A mark stays then, and
    /// [`Self::found`] is refused until [`Self::clear_mark`].
    ///
    /// # Errors
    /// [`HostError`]. [`Self::FIRST_LOG`] cannot be removed.
    ///
    /// # Cancel safety
    /// A cancelled call goes on, and only its result is lost.
    pub async fn remove(&self, name: &str) -> Result<(), HostError> {
        let named = named(name)?;
        self.call(name, move |state| async move { state.remove(named).await })
            .await
    }

    /// Deletes the mark that [`Self::remove`] has left, if there is one, so that [`Self::found`] can begin a new log `name`.
    ///
    /// Call it only if the former log runs nowhere any more, or if nothing will found this name again.
    ///
    /// # Errors
    /// [`HostError`].
    ///
    /// # Cancel safety
    /// A cancelled call goes on, and only its result is lost.
    pub async fn clear_mark(&self, name: &str) -> Result<(), HostError> {
        let named = named(name)?;
        self.call(
            name,
            move |state| async move { state.clear_mark(named).await },
        )
        .await
    }

    /// Copies the directory of a stopped [`Node`] with the cluster and the id of this host, as the log `name`.
    ///
    /// With [`create_from_state`](crate::create_from_state) before and [`Self::found`] after it on each founder, this restores a backup.
    /// The original must not run again.
    ///
    /// # Errors
    /// [`HostError`], also if the log exists, or if an [export](Self::export) to `dir` was cut off.
    ///
    /// # Cancel safety
    /// A cancelled call goes on, and only its result is lost.
    pub async fn import(&self, name: &str, dir: impl Into<PathBuf>) -> Result<(), HostError> {
        let (named, dir) = (named(name)?, dir.into());
        self.call(
            name,
            move |state| async move { state.import(named, dir).await },
        )
        .await
    }

    /// Copies a log that does not run to an empty directory, for [`read_stopped_member`](crate::read_stopped_member).
    ///
    /// # Errors
    /// [`HostError`].
    ///
    /// # Cancel safety
    /// A cancelled call goes on, and only its result is lost.
    pub async fn export(&self, name: &str, dir: impl Into<PathBuf>) -> Result<(), HostError> {
        let (named, dir) = (named(name)?, dir.into());
        self.call(
            name,
            move |state| async move { state.export(named, dir).await },
        )
        .await
    }

    /// Returns the address on which this host listens. Port 0 is replaced by the actual port.
    pub fn address(&self) -> &str {
        self.state.port.address()
    }

    /// Sets the address of another host, for all logs.
    pub fn set_peer(&self, id: NodeId, address: impl Into<String>) {
        let address = address.into();
        self.state.set_peer(id, address.clone());
        if let Some(first) = self.state.logs.get(Self::FIRST_LOG) {
            first.run().links.set_peer(id, address);
        }
    }

    /// Does the same, except for a [first log](Self::FIRST_LOG) that runs. That can then tell where the hosts are.
    pub fn set_peer_of_named_logs(&self, id: NodeId, address: impl Into<String>) {
        self.state.set_peer(id, address.into());
    }

    /// Takes a connection that another host has opened with [`HostConfig::dial_with`]. Must be called within the runtime.
    pub fn accept(&self, stream: impl AsyncRead + AsyncWrite + Send + 'static) {
        self.state.port.accept(stream);
    }

    /// Returns the use of what the logs share.
    pub fn status(&self) -> HostStatus {
        let mut status = HostStatus {
            logs: self
                .state
                .logs
                .all()
                .iter()
                .filter(|(_, log)| !log.has_ended())
                .count(),
            memory_bytes: self.state.memory.bytes(),
            ..HostStatus::default()
        };
        if let Some(parts) = &*lock(&self.state.shared) {
            (status.journal_needed_bytes, status.journal_held_bytes) =
                parts.journal.directory.journal().bytes();
            status.frames_dropped = parts.router.dropped.load(Ordering::Relaxed);
        }
        status
    }

    /// Returns the error if a write or a sync of the shared journal has failed. A full disk is no failure.
    ///
    /// The named logs with files have ended then, and none opens until the host is started again.
    pub fn failure(&self) -> Option<JournalError> {
        let failure = self.state.failure.borrow().clone();
        // A stop on a full disk ends the journal with `NoRoom`.
        failure.filter(JournalError::is_fatal)
    }

    /// Waits for a [failure](Self::failure) of the shared journal. Without one, it never returns.
    ///
    /// The process should then end with [`JournalError::exit_code`], so that its clients turn to other hosts.
    ///
    /// # Cancel safety
    /// Safe to cancel: it only waits.
    pub async fn failed(&self) -> JournalError {
        let mut changes = self.state.failure.subscribe();
        loop {
            if let Some(error) = self.failure() {
                return error;
            }
            // Cannot fail, because the state holds a sender.
            let _ = changes.changed().await;
        }
    }

    /// Stops all logs as [`Node::stop`] does. Afterwards another process may use the directory and the port.
    ///
    /// # Cancel safety
    /// The stop goes on if the call is cancelled. Call it again to wait for the end.
    pub async fn stop(&self) {
        let state = Arc::clone(&self.state);
        // Fails only at the end of the runtime.
        let _ = spawn(async move { state.stop().await }).await;
    }

    async fn start_log<S: StateMachine>(
        &self,
        name: &str,
        log: LogConfig<S>,
        absent: IfAbsent,
    ) -> Result<Node<S>, HostError> {
        let own = name.to_owned();
        let label = log.label.clone();
        self.call(label.as_deref().unwrap_or(name), move |state| async move {
            state.open(&own, log, absent).await
        })
        .await
    }

    /// Passes the files and the durable records of a named log to `read`, which may block. It fails
    /// if the log gives some up meanwhile.
    #[doc(hidden)]
    pub async fn read_files<T: Send + 'static>(
        &self,
        name: &str,
        read: impl FnOnce(
            crate::runtime::any_disk::AnyDisk,
            operations::Records,
        ) -> Result<T, StartError>
        + Send
        + 'static,
    ) -> Result<T, HostError> {
        let named = named(name)?;
        self.call(
            name,
            |state| async move { state.read_files(named, read).await },
        )
        .await
    }

    /// Works on a log in a task of its own, so that a caller that gives up leaves nothing half done.
    async fn call<T: Send + 'static, F>(
        &self,
        name: &str,
        work: impl FnOnce(Arc<State>) -> F,
    ) -> Result<T, HostError>
    where
        F: Future<Output = Result<T, HostError>> + Send + 'static,
    {
        let (state, work) = (Arc::clone(&self.state), work(Arc::clone(&self.state)));
        let span = tracing::info_span!("member", id = %lock(&state.config).id, log = ?name);
        let call = async move {
            let _call = state.calls.read().await;
            work.await
        };
        let done = spawn(call.instrument(span)).await;
        done.map_err(|error| StartError::Panicked(error.to_string()))?
    }
}

#[cfg(feature = "metrics")]
impl Host {
    pub(crate) fn logs_and_former_times(
        &self,
    ) -> (registry::Openings, crate::log::stages::StageTimes) {
        self.state.logs.all_and_former_times()
    }

    pub(crate) fn shared_links(&self) -> Vec<quorate_transport::LaneStatus> {
        let parts = lock(&self.state.shared).clone();
        parts.map_or_else(Vec::new, |parts| parts.transport.links())
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host")
            .field("address", &self.address())
            .finish_non_exhaustive()
    }
}

fn named(name: &str) -> Result<LogName, HostError> {
    if name == Host::FIRST_LOG {
        return Err(HostError::Unsupported(
            "the first log is the directory itself: use its files while the host is stopped",
        ));
    }
    Ok(name.parse()?)
}
