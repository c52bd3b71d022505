//! Task that shows the [`Keeper`] the logs of its host, and carries out its actions. It decides nothing.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Durability, NodeId, Position, ReadLevel};
use quorate_placement::{
    Action, CopyId, CopyState, Founding, Keeper, Local, LogId, Opening, Order, Settings, Task,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tracing::Instrument;

use super::copy::{self, AnyNode, OpenCopy};
use super::disk_check::DiskCheck;
use super::program::Program;
use super::{ClusterEnd, files};
use crate::host::mailbox::Mailbox;
use crate::runtime::BoxFuture;
use crate::runtime::background::enqueue;
use crate::runtime::blocking;
use crate::runtime::knob::Knob;
use crate::runtime::tasks::{boxed, spawn_blocking_in};
use crate::runtime::threads::before_turn;
use crate::{Host, HostError, Node, StartError, StopReason};

/// Time for an order to a log. The keeper gives it again if it is still needed.
const TASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a turn waits for the event loops of logs.
const LOOK_TIMEOUT: Duration = Duration::from_millis(200);
/// Time between two turns while much happens, at least and at most. So one turn takes the results of
/// many tasks.
const TURN_GAP: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(600));
/// The same for each copy, because a turn after a change of the catalog looks at all of them.
const COPY_GAP: Duration = Duration::from_micros(250);
/// Number of short turns that fit into that time. They copy the catalog, and so grow with it, too.
const SHORT_TURNS: u32 = 50;
/// Number of questions that wait for the driver. Further callers wait for them.
const QUESTIONS_MAX: Knob = Knob::new("questions to the keeper", 64, 1);
/// First byte of a message between programs. No message between keepers begins with it.
const FOR_PROGRAM: u8 = 127;

/// Result of a task, or question of a handle. It runs between two turns.
type Event<P> = Box<dyn FnOnce(&mut Driver<P>) + Send>;

/// Driver of the keeper of a host.
pub struct Driver<P: Program> {
    /// The program.
    pub program: P,
    /// Id of this host.
    pub id: NodeId,
    keeper: Keeper,
    /// Facts about this host, as the keeper sees them.
    pub local: Local,
    /// The copies that run on this host.
    pub open: BTreeMap<CopyId, OpenCopy<P::Copy>>,
    /// Names of the logs whose copies were opened, for log lines after the catalog has dropped them.
    names: BTreeMap<CopyId, String>,
    host: Host,
    /// Messages and calls to and from the other hosts.
    pub mailbox: Mailbox,
    disk: DiskCheck,
    /// Log that has the catalog.
    log: Option<Node<P::Machine>>,
    /// Tells of changes to the catalog, if the program runs that log and has other entries in it.
    news: Option<watch::Receiver<()>>,
    /// Applied log index of that log at the last look, and `true` if that look is still good.
    seen: (Position, bool),
    /// Catalog of the last look, and the last one that the keeper has taken.
    looked_at: Option<P::Catalog>,
    taken: Option<P::Catalog>,
    tasks: JoinSet<Event<P>>,
    asker: Asker<P>,
    questions: mpsc::Receiver<Event<P>>,
    /// Tells of the end of each turn.
    turns: watch::Sender<()>,
}

/// Handle that asks a running [`Driver`].
pub struct Asker<P: Program>(mpsc::Sender<Event<P>>);

impl<P: Program> Clone for Asker<P> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<P: Program> Asker<P> {
    /// Runs `look` between two turns of the keeper. Returns `None` if the driver has ended.
    pub async fn ask<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut Driver<P>) -> T + Send + 'static,
    ) -> Option<T> {
        let (answer, seen) = oneshot::channel();
        let event: Event<P> = Box::new(move |driver| drop(answer.send(look(driver))));
        enqueue(&self.0, event).await;
        seen.await.ok()
    }

    /// Begins a planned stop, and waits until the host has passed its leads on, at most for 15 s.
    /// Other hosts count it as silent afterwards.
    pub async fn pass_leads(&self) {
        self.ask(|driver| driver.keeper.stop()).await;
        self.until(|keeper| keeper.has_stopped().then_some(()))
            .await;
    }

    /// Checks that this host can stop now without stopping a log. It waits for a new report of each
    /// other host, or until that is silent.
    ///
    /// # Errors
    /// A log that would stop, and the reason.
    pub async fn ok_to_stop(&self) -> Result<(), String> {
        let verdict = async {
            let asked = self.ask(|driver| driver.now()).await?;
            self.until(move |keeper| keeper.ok_to_stop(asked)).await
        };
        // A host that has ended is of no use to any log.
        verdict.await.unwrap_or(Ok(()))
    }

    /// Asks after each turn until there is an answer. Returns `None` if the driver has ended.
    async fn until<T: Send + 'static>(
        &self,
        look: impl Fn(&Keeper) -> Option<T> + Copy + Send + 'static,
    ) -> Option<T> {
        loop {
            let asked = self.ask(move |driver| (look(&driver.keeper), driver.turns.subscribe()));
            match asked.await? {
                (Some(answer), _) => return Some(answer),
                (None, mut turns) => turns.changed().await.ok()?,
            }
        }
    }
}

impl<P: Program> Driver<P> {
    /// Finds the copies and the catalog on the disk.
    ///
    /// # Errors
    /// [`HostError`] if the journal of the named logs cannot be used.
    pub async fn new(host: Host, settings: Settings, program: P) -> Result<Self, HostError> {
        let (mailbox, mut local) = (host.mailbox().await?, Local::default());
        for name in host.logs()? {
            if let Some(id) = name.strip_prefix(P::PREFIX).and_then(CopyId::parse) {
                local.copies.entry(id).or_default().is_stored = true;
            }
        }
        let dir = host.dir();
        let stored = blocking(move || Ok::<_, StartError>(files::load_catalog::<P::Catalog>(&dir)));
        let (stored, run) = (stored.await?, crate::runtime::system::random());
        let placement =
            (stored.as_ref()).map(|(history, it)| (*history, Arc::clone(P::placement(it))));
        let (asker, questions) = mpsc::channel(QUESTIONS_MAX.get());
        Ok(Self {
            program,
            id: settings.id,
            keeper: Keeper::new(settings, mailbox.clocks.now(), run, placement),
            local,
            open: BTreeMap::new(),
            names: BTreeMap::new(),
            host,
            mailbox,
            disk: DiskCheck::default(),
            log: None,
            news: None,
            seen: (Position::ZERO, false),
            looked_at: None,
            taken: stored.map(|(_, catalog)| catalog),
            tasks: JoinSet::new(),
            asker: Asker(asker),
            questions,
            turns: watch::Sender::new(()),
        })
    }

    /// Returns `true` if a driver has stored a catalog on this host.
    pub fn has_run(host: &Host) -> bool {
        files::has_catalog(&host.dir())
    }

    /// Returns the directory of a host, for files of the program.
    pub fn dir_of(host: &Host) -> std::path::PathBuf {
        host.dir()
    }

    /// Takes the [first log](Host::FIRST_LOG) as that of the catalog, for [`Settings::is_embedded`].
    /// `news` tells when the catalog may have changed.
    pub fn use_first_log(
        &mut self,
        log: Node<P::Machine>,
        own: P::Copy,
        news: watch::Receiver<()>,
    ) {
        (self.log, self.news) = (Some(log.clone()), Some(news));
        self.open.insert(CopyId::CATALOG, OpenCopy::new(log, own));
    }

    /// Returns a handle for other tasks.
    pub fn asker(&self) -> Asker<P> {
        self.asker.clone()
    }

    /// Returns the keeper.
    pub const fn keeper(&self) -> &Keeper {
        &self.keeper
    }

    /// Calls [`Keeper::order_founding`].
    pub fn order_founding(&mut self, reserved: &[String]) -> Founding {
        self.keeper.order_founding(reserved)
    }

    /// Returns the catalog that the keeper follows.
    pub fn catalog(&self) -> Option<&P::Catalog> {
        self.taken.as_ref().filter(|it| self.is_taken(it))
    }

    /// Returns the states of all copies, as of the last turn.
    pub const fn copies(&self) -> &BTreeMap<CopyId, CopyState> {
        &self.local.copies
    }

    /// Returns the copies that are open.
    pub fn open_copies(&self) -> impl Iterator<Item = (CopyId, &P::Copy)> {
        self.open.iter().map(|(id, copy)| (*id, &copy.own))
    }

    /// Sends a message to the program of each other host that the keeper hears. It may get lost.
    pub fn broadcast(&self, message: &[u8]) {
        let message = Bytes::from([&[FOR_PROGRAM], message].concat());
        let hosts = self.keeper.catalog().members().map(|it| it.0);
        for to in hosts.filter(|it| *it != self.id && self.keeper.hears(*it)) {
            self.mailbox.send(to, message.clone());
        }
    }

    /// Returns the time since the start of the driver.
    pub fn now(&self) -> quorate_core::Instant {
        self.mailbox.clocks.now()
    }

    /// Returns the connections to the other hosts.
    pub fn transport(&self) -> quorate_transport::Transport {
        self.mailbox.transport.clone()
    }

    /// Takes turns until the host has to end. Dropping the future leaves nothing half done.
    pub async fn run(&mut self) -> ClusterEnd {
        loop {
            before_turn().await;
            self.look().await;
            self.look_at_disk();
            self.take_waiting_messages();
            let actions = self.keeper.turn(self.mailbox.clocks.read(), &self.local);
            self.note(self.looked_at.clone());
            P::publish(self);
            for action in actions {
                if matches!(action, Action::End) {
                    return ClusterEnd::Removed;
                }
                self.carry_out(action);
            }
            if let Some(log) = self.log.as_ref().filter(|_| self.news.is_some()) {
                self.mailbox.link_first_log(log);
            }
            self.turns.send_replace(());
            if let Err(reason) = self.wait().await {
                return ClusterEnd::Failed(reason);
            }
        }
    }

    /// Ends the tasks.
    pub async fn stop(mut self) {
        self.tasks.shutdown().await;
    }

    fn is_member(&self, host: NodeId) -> bool {
        self.keeper.catalog().members().any(|it| it.0 == host)
    }

    fn is_taken(&self, catalog: &P::Catalog) -> bool {
        Arc::ptr_eq(P::placement(catalog), self.keeper.catalog())
    }

    fn note(&mut self, catalog: Option<P::Catalog>) {
        self.taken = catalog.filter(|it| self.is_taken(it)).or(self.taken.take());
    }

    fn gap(&self) -> Duration {
        (COPY_GAP * self.local.copies.len() as u32).clamp(TURN_GAP.0, TURN_GAP.1)
    }

    /// Returns a future that ends once the catalog may differ from that of the last look.
    fn catalog_changed(&self) -> BoxFuture<'static, ()> {
        let (news, log, seen) = (self.news.clone(), self.log.clone(), self.seen.0);
        Box::pin(async move {
            match (news, log) {
                (Some(mut news), _) => drop(news.changed().await),
                (None, Some(log)) => drop(log.await_applied(|applied| applied != seen).await),
                (None, None) => pending().await,
            }
        })
    }

    /// Takes messages and events until the next turn is due, and short turns in between.
    async fn wait(&mut self) -> Result<(), StopReason> {
        for _ in 0..self.questions.len() {
            if let Ok(question) = self.questions.try_recv() {
                question(self);
            }
        }
        let (began, gap, host) = (Instant::now(), self.gap(), self.host.clone());
        let mut until = began + self.keeper.pause().max(gap);
        let mut changed = self.catalog_changed();
        let mut next_short_turn = began;
        let mut has_news = false;
        // After a short turn, the health is older than the catalog, so questions wait.
        let mut is_consistent = true;
        loop {
            tokio::select! {
                biased;
                () = sleep_until(until) => return Ok(()),
                error = host.failed() => return Err(StopReason::Journal(error)),
                Some(done) = self.tasks.join_next() => {
                    done.map_err(|_| StopReason::Aborted)?(self);
                    has_news = true;
                }
                () = &mut changed => {
                    changed = Box::pin(pending());
                    has_news = true;
                }
                () = sleep_until(next_short_turn), if has_news => {
                    let has_turned = P::TAKES_SHORT_TURNS && self.take_short_turn().await;
                    let now = Instant::now();
                    // A new log must not have to wait for the end of a full turn.
                    until = until.min(if has_turned { now } else { began } + gap);
                    is_consistent &= !has_turned;
                    has_news = has_turned && self.keeper.needs_short_turn();
                    next_short_turn = now + gap / SHORT_TURNS;
                    if P::TAKES_SHORT_TURNS {
                        changed = self.catalog_changed();
                    }
                }
                Some((from, message)) = self.mailbox.received.recv() => self.receive(from, &message),
                Some(question) = self.questions.recv(), if is_consistent => question(self),
            }
        }
    }

    fn receive(&mut self, from: NodeId, message: &[u8]) {
        match message {
            [FOR_PROGRAM, rest @ ..] if self.is_member(from) => self.program.on_message(from, rest),
            all => self.keeper.receive(self.now(), from, all),
        }
    }

    /// Lets a turn that is late see all reports, so that it does not take their hosts for silent.
    fn take_waiting_messages(&mut self) {
        for _ in 0..self.mailbox.received.len() {
            if let Ok((from, message)) = self.mailbox.received.try_recv() {
                self.receive(from, &message);
            }
        }
    }

    fn look_at_disk(&mut self) {
        let Some(journal) = self.mailbox.journal.upgrade() else {
            return;
        };
        let now = self.now();
        self.local.disk_work = self.disk.pending_work(now, &journal);
        if let Some(check) = self.disk.begin(now, &self.host.dir()) {
            spawn_blocking_in(&mut self.tasks, move || {
                let outcome = check();
                Box::new(move |this: &mut Self| this.disk.on_ended(outcome))
            });
        }
    }

    /// Takes the next steps for new logs. Returns `false` if there are none.
    async fn take_short_turn(&mut self) -> bool {
        self.look_at_catalog(Instant::now() + LOOK_TIMEOUT).await;
        let logs = self.keeper.new_logs().chain([LogId::CATALOG]);
        let open = logs.flat_map(|log| {
            self.open
                .range(CopyId::new(log, 0)..=CopyId::new(log, u32::MAX))
        });
        let mut copies = Vec::new();
        for (id, open) in open {
            let copy = self.local.copies.entry(*id).or_default();
            describe(&self.program, *id, open, copy);
            copies.push(*id);
        }
        let clock = self.mailbox.clocks.read();
        let Some(actions) = self.keeper.short_turn(clock, &self.local) else {
            return false;
        };
        self.note(self.looked_at.clone());
        P::publish_new_logs(self, &copies);
        for action in actions {
            self.carry_out(action);
        }
        true
    }

    /// Brings `local` up to date.
    async fn look(&mut self) {
        let until = Instant::now() + LOOK_TIMEOUT;
        let (now, keeper) = (self.now(), &self.keeper);
        let is_watched = |id: CopyId| keeper.needs_state(now, id) && keeper.watches(id);
        let watched = self.open.iter().filter(|(id, _)| is_watched(**id));
        let asked: Vec<_> = watched.map(|(id, it)| (*id, it.node.progress())).collect();
        self.look_at_catalog(until).await;
        let mut peers = BTreeMap::new();
        for (id, progress) in asked {
            peers.insert(id, timeout_at(until, progress).await.unwrap_or_default());
        }
        let (needs_all, mut changed) = (self.program.has_news_of_copies(), Vec::new());
        self.open.retain(|id, open| {
            if !(open.has_moved() || needs_all || self.keeper.needs_state(now, *id)) {
                return true;
            }
            changed.push(*id);
            let copy = self.local.copies.entry(*id).or_default();
            describe(&self.program, *id, open, copy);
            if let Some((state, peers)) = copy.log.as_mut().zip(peers.remove(id)) {
                state.peers = peers;
            }
            copy.is_open
        });
        if self.local.copies.len() > self.open.len() {
            for (id, copy) in self.local.copies.iter_mut().filter(|it| !it.1.is_open) {
                self.program.describe_closed(*id, copy);
            }
        }
        self.local.changed = Some(changed);
        let catalog = self.local.copies.get_mut(&CopyId::CATALOG);
        if let Some(state) = catalog.and_then(|copy| copy.log.as_mut()) {
            state.copy.is_host_overloaded = self.mailbox.calls.is_refusing();
        }
        if !self.open.contains_key(&CopyId::CATALOG) {
            self.log = None;
            self.looked_at = None;
            self.local.catalog = None;
        }
        // The first log has connections of its own.
        let of_catalog = self.log.iter().flat_map(Node::refusals);
        self.local.refusals = of_catalog
            .chain(self.mailbox.transport.refusals())
            .collect();
    }

    async fn look_at_catalog(&mut self, until: Instant) {
        // The news come before the status.
        if let Some(news) = &mut self.news {
            self.seen.1 &= !news.borrow_and_update().has_changed();
        }
        if let Some(log) = &self.log {
            let applied = log.look(|copy| copy.applied);
            if self.seen != (applied, true) {
                let look = timeout_at(until, log.inspect(|it, _| P::catalog(it)));
                let catalog = look.await.ok().and_then(Result::ok);
                self.seen = (applied, catalog.is_some());
                self.looked_at = catalog.unwrap_or(self.looked_at.take());
            }
        }
        self.local.catalog = self.looked_at.as_ref().map(P::placement).cloned();
    }

    /// Does `work` beside the turns, and then `done` with its result.
    fn spawn<T: Send + 'static>(
        &mut self,
        work: impl Future<Output = T> + Send + 'static,
        done: impl FnOnce(&mut Self, T) + Send + 'static,
    ) {
        let task = async move {
            let result = work.await;
            Box::new(move |driver: &mut Self| done(driver, result)) as Event<P>
        };
        self.tasks.spawn(boxed(task).in_current_span());
    }

    fn carry_out(&mut self, action: Action) {
        match action {
            Action::Send(to, message) => self.mailbox.send(to, message),
            Action::Connect(addresses) => self.mailbox.connect(addresses),
            Action::Save(history, _) => self.save(history),
            Action::Read => {
                let log = self.log.clone();
                let read = async move {
                    let read = log?.read(ReadLevel::Linearizable, |it, _| P::catalog(it));
                    timeout(TASK_TIMEOUT, read).await.ok()?.ok()?
                };
                self.spawn(read, |this, catalog| {
                    this.keeper.on_read(catalog.as_ref().map(P::placement));
                    // The next look must not be older.
                    this.seen.1 = false;
                    this.note(catalog);
                });
            }
            Action::Propose(orders) => self.propose(orders),
            Action::Copy(id, task) => {
                tracing::debug!(log = self.names.get(&id), copy = %id, ?task, "task of the keeper");
                self.work_on(id, task);
            }
            action => unreachable!("{action:?} is of a later keeper"),
        }
    }

    fn propose(&mut self, orders: Vec<Order>) {
        let commands = self.program.commands(self.keeper.catalog(), orders);
        let log = self.log.clone();
        let propose = async move {
            let log = log?;
            let proposed: Vec<_> = commands.into_iter().map(|it| log.propose(it)).collect();
            for proposal in proposed {
                let _ = proposal.await;
            }
            // The status follows the answer, and tells the next turn to look.
            log.inspect(|_, _| ()).await.ok()
        };
        self.spawn(timeout(TASK_TIMEOUT, propose), |this, _| {
            this.keeper.on_proposed();
        });
    }

    fn save(&mut self, history: u64) {
        let (dir, Some(catalog)) = (self.host.dir(), self.catalog().cloned()) else {
            return self.keeper.on_saved(false);
        };
        // The end of the host waits for it, so no later process finds it at work.
        spawn_blocking_in(&mut self.tasks, move || {
            let saved = files::save_catalog(&dir, history, &catalog);
            Box::new(move |this: &mut Self| match saved {
                Ok(()) => {
                    // The file has all logs, so one write serves more changes the more there are.
                    let pause = COPY_GAP * this.keeper.catalog().logs.len() as u32;
                    this.spawn(sleep(pause), |this, ()| this.keeper.on_saved(true));
                }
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
        let node: Option<Arc<dyn AnyNode>> = self.open.get(&id).map(|it| Arc::clone(&it.node));
        let is_stored = self.local.copies.get(&id).is_some_and(|it| it.is_stored);
        let done = move |this: &mut Self, ()| this.keeper.on_done(id);
        match (task, node) {
            (Task::Open(opening), None) => self.open_copy(id, opening),
            (Task::Close, Some(node)) if is_stored => {
                self.spawn(async move { node.close().await }, done);
            }
            (Task::SetAside, node) if is_stored => {
                let name = P::name(id);
                let to = super::set_aside::new_place(&self.host.dir(), &name);
                let host = self.host.clone();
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
        let is_stored = opening.policy.durability != Durability::Memory;
        let is_founding = opening.founds && opening.voters.len() > 1;
        let log = opening.name.clone();
        self.names.insert(id, log.clone());
        let open = self.program.open(self.host.clone(), id, opening);
        self.spawn(open, move |this, opened| {
            let copy = this.local.copies.entry(id).or_default();
            match opened {
                Ok(open) => {
                    copy.is_stored = is_stored;
                    if is_founding {
                        let founded = timeout(TASK_TIMEOUT, open.node.until_founded());
                        this.spawn(founded, |_, _| ());
                    }
                    this.open.insert(id, open);
                    if id == CopyId::CATALOG {
                        (this.log, this.seen.1) = (this.host.get(&P::name(id)), false);
                    }
                }
                Err(HostError::Stopped) => {}
                Err(error) => {
                    let why = error.to_string();
                    if copy.failure.as_ref() != Some(&why) {
                        tracing::error!(log, copy = %id, "cannot open the copy of a log: {why}");
                    }
                    copy.failure = Some(why);
                }
            }
            this.keeper.on_done(id);
        });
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
            copy::remove(&host, &P::name(id)).await
        };
        self.spawn(work, move |this, removed| {
            match removed {
                Ok(()) => {
                    let log = this.names.remove(&id);
                    tracing::info!(log, copy = %id, "the copy of a log was deleted");
                    this.open.remove(&id);
                    this.local.copies.remove(&id);
                }
                Err(HostError::Stopped) => {}
                Err(error) => {
                    let log = this.names.get(&id);
                    tracing::error!(log, copy = %id, %error, "cannot delete the copy of a log");
                    this.local.copies.entry(id).or_default().failure = Some(error.to_string());
                }
            }
            this.keeper.on_done(id);
        });
    }
}

/// Brings the state of an open copy up to date, without its peers.
fn describe<P: Program>(program: &P, id: CopyId, open: &OpenCopy<P::Copy>, copy: &mut CopyState) {
    copy.is_open = !open.node.has_ended();
    program.describe(id, &open.own, copy.log.insert(open.node.state()));
    // Nothing is left of a copy in memory that has ended.
    copy.log.take_if(|_| !copy.is_open && !copy.is_stored);
    copy.failure = open.node.problem();
}
