//! Task that shows the [`Keeper`] the logs of its host, and carries out its actions. It decides nothing.

use std::collections::BTreeMap;
use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_cluster::{Action, Catalog, CopyId, Keeper, Local, Opening, Task};
use quorate_core::{Durability, Position, ReadLevel};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tracing::Instrument;

use super::copy::{self, Machine, OpenCopy};
use super::view::{CatalogLog, View};
use super::{ClusterEnd, files};
use crate::host::mailbox::Mailbox;
use crate::log::retries::Retrying;
use crate::runtime::blocking;
use crate::runtime::clock::unix_time;
use crate::{Host, HostError, LogConfig, SessionConfig, StartError, StopReason};

/// Time for an order to a log. The keeper gives it again if it is still needed.
const TASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a turn waits for the event loops of logs.
const LOOK_TIMEOUT: Duration = Duration::from_millis(200);
/// Shortest time between two turns, so that one turn takes the results of many tasks.
const TURN_GAP: Duration = Duration::from_millis(10);
/// Folder for the copies that must not serve.
const SET_ASIDE: &str = "set-aside";

/// Result of a task, or question of a handle. It runs between two turns.
pub(super) type Event = Box<dyn FnOnce(&mut Driver) + Send>;

pub(super) struct Driver {
    pub(super) keeper: Keeper,
    pub(super) local: Local,
    pub(super) open: BTreeMap<CopyId, OpenCopy>,
    host: Host,
    mailbox: Mailbox,
    setup: Setup,
    cluster: Option<u64>,
    catalog: Option<Arc<CatalogLog>>,
    /// Applied log index of the catalog at the last look, and `true` if that look has succeeded.
    seen: (Position, bool),
    tasks: JoinSet<Event>,
}

/// Parts of a driver that never change.
pub(super) struct Setup {
    pub(super) dir: PathBuf,
    pub(super) machines: BTreeMap<String, Machine>,
    pub(super) timeouts: SessionConfig,
    pub(super) view: watch::Sender<View>,
}

impl Driver {
    /// Finds the copies and the catalog on the disk.
    pub(super) async fn new(
        host: Host,
        settings: quorate_cluster::Settings,
        setup: Setup,
    ) -> Result<Self, HostError> {
        let (mailbox, mut local) = (host.mailbox().await?, Local::default());
        for name in host.logs()? {
            let id = name.strip_prefix(copy::PREFIX).and_then(CopyId::parse);
            let id = id.ok_or(HostError::Unsupported(
                "the directory has a log that belongs to no cluster: give this host one of its own",
            ))?;
            local.copies.entry(id).or_default().is_stored = true;
        }
        let dir = setup.dir.clone();
        let stored = blocking(move || {
            super::backup::clear(&dir);
            Ok::<_, StartError>(files::load_catalog(&dir))
        });
        let (stored, run) = (stored.await?, crate::runtime::system::random());
        Ok(Self {
            cluster: stored.as_ref().map(|(history, _)| *history),
            keeper: Keeper::new(settings, mailbox.clocks.now(), run, stored),
            local,
            open: BTreeMap::new(),
            host,
            mailbox,
            setup,
            catalog: None,
            seen: (Position::ZERO, false),
            tasks: JoinSet::new(),
        })
    }

    pub(super) fn transport(&self) -> quorate_transport::Transport {
        self.mailbox.transport.clone()
    }

    /// Takes turns until the host has to end. Dropping the future leaves nothing half done.
    pub(super) async fn run(&mut self, events: &mut mpsc::Receiver<Event>) -> ClusterEnd {
        loop {
            self.look().await;
            let actions = self.keeper.turn(self.mailbox.clocks.read(), &self.local);
            // Before a report tells others of a catalog, this host serves by it.
            self.publish();
            for action in actions {
                if matches!(action, Action::End) {
                    return ClusterEnd::Removed;
                }
                self.carry_out(action);
            }
            if let Err(reason) = self.wait(events).await {
                return ClusterEnd::Failed(reason);
            }
        }
    }

    /// Turns clients away, and ends the tasks.
    pub(super) async fn stop(mut self) {
        self.setup.view.send_replace(View::default());
        self.tasks.shutdown().await;
    }

    /// Takes messages and events until the next turn is due.
    async fn wait(&mut self, events: &mut mpsc::Receiver<Event>) -> Result<(), StopReason> {
        let (began, seen) = (Instant::now(), self.seen.0);
        let status = self.catalog.as_ref().map(|it| it.node.status());
        let applied = async {
            let Some(mut status) = status else {
                return pending().await;
            };
            drop(status.wait_for(|it| it.applied != seen).await);
        };
        let (mut applied, mut until) = (Box::pin(applied), began + self.keeper.pause());
        let (host, soon) = (self.host.clone(), began + TURN_GAP);
        loop {
            tokio::select! {
                biased;
                () = sleep_until(until) => return Ok(()),
                error = host.failed() => return Err(StopReason::Journal(error)),
                Some(done) = self.tasks.join_next() => {
                    done.map_err(|_| StopReason::Aborted)?(self);
                    until = soon;
                }
                () = &mut applied, if until != soon => until = soon,
                Some((from, message)) = self.mailbox.received.recv() => {
                    self.keeper.receive(self.mailbox.clocks.now(), from, &message);
                }
                Some(event) = events.recv() => event(self),
            }
        }
    }

    /// Brings `local` up to date.
    async fn look(&mut self) {
        let until = Instant::now() + LOOK_TIMEOUT;
        let watched = self.open.iter().filter(|(id, _)| self.keeper.watches(**id));
        let asked: Vec<_> = watched.map(|(id, it)| (*id, it.node.progress())).collect();
        if let Some(log) = &self.catalog {
            let applied = log.node.handle.status.borrow().applied;
            if self.seen != (applied, true) {
                let look = timeout_at(until, log.node.inspect(|it, _| Arc::new(it.clone())));
                let catalog = look.await.ok().and_then(Result::ok);
                self.seen = (applied, catalog.is_some());
                self.local.catalog = catalog.or(self.local.catalog.take());
            }
        }
        let mut peers = BTreeMap::new();
        for (id, progress) in asked {
            peers.insert(id, timeout_at(until, progress).await.unwrap_or_default());
        }
        self.open.retain(|id, open| {
            let copy = self.local.copies.entry(*id).or_default();
            copy.is_open = !open.node.has_ended();
            let mut state = open.node.state();
            state.peers = peers.remove(id).unwrap_or_default();
            // Nothing is left of a copy in memory that has ended.
            copy.log = Some(state).filter(|_| copy.is_open || copy.is_stored);
            copy.failure = open.node.problem();
            copy.is_open
        });
        if !self.open.contains_key(&CopyId::CATALOG) {
            (self.catalog, self.local.catalog) = (None, None);
        }
    }

    fn publish(&mut self) {
        let (keeper, catalog) = (&self.keeper, Arc::clone(self.keeper.catalog()));
        let state = |id| self.local.copies.get(&id)?.log.as_ref();
        let own = state(CopyId::CATALOG);
        self.cluster = own.and_then(|it| it.history).or(self.cluster);
        let log = self.catalog.clone().filter(|_| keeper.is_confirmed());
        let has_leader = log.is_some() && own.is_some_and(|it| it.status.leader.is_some());
        let since = self.setup.view.borrow().leaderless_since;
        let address = |(id, _)| Some((id, keeper.client_address(id)?.to_owned()));
        let serving = self.open.iter().filter(|(id, _)| keeper.serves(**id));
        let serving =
            serving.filter_map(|(id, it)| Some((*id, (state(*id)?.history?, it.calls.clone()?))));
        self.setup.view.send_replace(View {
            cluster: self.cluster,
            log,
            leaderless_since: (!has_leader).then(|| since.unwrap_or_else(Instant::now)),
            addresses: catalog.members().filter_map(address).collect(),
            serving: serving.collect(),
            catalog,
        });
    }

    /// Does `work` beside the turns, and then `done` with its result.
    fn spawn<T: Send + 'static>(
        &mut self,
        work: impl Future<Output = T> + Send + 'static,
        done: impl FnOnce(&mut Self, T) + Send + 'static,
    ) {
        let task = async move {
            let result = work.await;
            Box::new(move |driver: &mut Self| done(driver, result)) as Event
        };
        self.tasks.spawn(task.in_current_span());
    }

    fn carry_out(&mut self, action: Action) {
        let log = self.catalog.clone();
        match action {
            Action::Send(to, message) => self.mailbox.send(to, message),
            Action::Connect(addresses) => self.mailbox.connect(addresses),
            Action::Save(history, catalog) => self.save(history, catalog),
            Action::Read => {
                let read = async move {
                    let read = log?
                        .node
                        .read(ReadLevel::Linearizable, |it, _| Arc::new(it.clone()));
                    timeout(TASK_TIMEOUT, read).await.ok()?.ok()
                };
                self.spawn(read, |this, catalog| this.keeper.on_read(catalog.as_ref()));
            }
            Action::Propose(orders) => {
                let propose = async move {
                    let node = &log?.node;
                    let proposed = async {
                        let _ = node.execute(&orders).await;
                        // The status follows the answer, and tells the next turn to look.
                        node.inspect(|_, _| ()).await
                    };
                    timeout(TASK_TIMEOUT, proposed).await.ok()
                };
                self.spawn(propose, |this, _| this.keeper.on_proposed());
            }
            Action::Copy(id, task) => {
                tracing::debug!(copy = %id, ?task, "task of the keeper");
                self.work_on(id, task);
            }
            action => unreachable!("{action:?} is of a later keeper"),
        }
    }

    fn save(&mut self, history: u64, catalog: Arc<Catalog>) {
        let dir = self.setup.dir.clone();
        // The end of the host waits for it, so no later process finds it at work.
        self.tasks.spawn_blocking(move || {
            let saved = files::save_catalog(&dir, history, &catalog);
            Box::new(move |this: &mut Self| match saved {
                Ok(()) => this.keeper.on_saved(true),
                Err(error) => {
                    tracing::warn!(%error, "cannot store the catalog: trying again");
                    this.spawn(sleep(5 * TASK_TIMEOUT), |this, ()| {
                        this.keeper.on_saved(false);
                    });
                }
            })
        });
    }

    fn work_on(&mut self, id: CopyId, task: Task) {
        let node = self.open.get(&id).map(|it| Arc::clone(&it.node));
        let is_stored = self.local.copies.get(&id).is_some_and(|it| it.is_stored);
        let done = move |this: &mut Self, ()| this.keeper.on_done(id);
        match (task, node) {
            (Task::Open(opening), None) => self.open_copy(id, opening),
            (Task::Close, Some(node)) if is_stored => {
                self.spawn(async move { node.close().await }, done);
            }
            (Task::SetAside, node) if is_stored => {
                let name = copy::name_of(id);
                let to = format!("{name}.{}", unix_time().as_millis());
                let (host, to) = (self.host.clone(), self.setup.dir.join(SET_ASIDE).join(to));
                self.delete(id, async move {
                    if let Some(node) = node {
                        node.close().await;
                    }
                    host.export(&name, to).await
                });
            }
            (Task::Close, Some(_)) | (Task::Remove | Task::SetAside, _) => {
                self.delete(id, async { Ok(()) });
            }
            (Task::Open(_), Some(_)) | (_, None) => self.keeper.on_done(id),
            (task, Some(node)) => {
                let work = async move { drop(timeout(TASK_TIMEOUT, node.perform(task)).await) };
                self.spawn(work, done);
            }
        }
    }

    fn open_copy(&mut self, id: CopyId, opening: Opening) {
        let (host, is_stored) = (
            self.host.clone(),
            opening.policy.durability != Durability::Memory,
        );
        if id == CopyId::CATALOG {
            let log = LogConfig::with_policy(opening.policy, &opening.voters, Catalog::default);
            let open = async move { copy::open(&host, id, log, opening.founds).await };
            return self.spawn(open, move |this, opened| {
                let opened = opened.map(|node| {
                    let session = Retrying::new(vec![node.clone()], this.setup.timeouts);
                    this.catalog = Some(Arc::new(CatalogLog {
                        node: node.clone(),
                        session,
                    }));
                    this.seen.1 = false;
                    OpenCopy {
                        node: Arc::new(node),
                        calls: None,
                    }
                });
                this.on_opened(id, is_stored, opened.map_err(|it| it.to_string()));
            });
        }
        let Some(machine) = self.setup.machines.get(&opening.kind) else {
            let why = format!("the program knows no machine {:?}", opening.kind);
            return self.on_opened(id, is_stored, Err(why));
        };
        self.spawn((machine.open)(host, id, opening), move |this, opened| {
            this.on_opened(id, is_stored, opened.map_err(|it| it.to_string()));
        });
    }

    fn on_opened(&mut self, id: CopyId, is_stored: bool, opened: Result<OpenCopy, String>) {
        let copy = self.local.copies.entry(id).or_default();
        match opened {
            Ok(open) => {
                copy.is_stored = is_stored;
                self.open.insert(id, open);
            }
            Err(why) => {
                if copy.failure.as_ref() != Some(&why) {
                    tracing::error!(copy = %id, "cannot open the copy of a log: {why}");
                }
                copy.failure = Some(why);
            }
        }
        self.keeper.on_done(id);
    }

    /// Deletes a copy once `before` has succeeded.
    fn delete(
        &mut self,
        id: CopyId,
        before: impl Future<Output = Result<(), HostError>> + Send + 'static,
    ) {
        let host = self.host.clone();
        let work = async move {
            before.await?;
            copy::remove(&host, id).await
        };
        self.spawn(work, move |this, removed| {
            if let Err(error) = removed {
                tracing::error!(copy = %id, %error, "cannot delete the copy of a log");
                this.local.copies.entry(id).or_default().failure = Some(error.to_string());
            } else {
                this.open.remove(&id);
                this.local.copies.remove(&id);
            }
            this.keeper.on_done(id);
        });
    }
}
