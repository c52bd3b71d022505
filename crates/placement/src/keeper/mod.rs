//! Work of each host that makes its logs follow the catalog.
//!
//! | file | decides |
//! |---|---|
//! | `round.rs` | which copies a turn looks at |
//! | `kept.rs` | what the keeper remembers about a copy |
//! | `founding.rs` | whether the seeds found a cluster |
//! | `joining.rs` | when the catalog is opened, and who may join the cluster |
//! | `refusals.rs` | which hosts belong to another cluster, or are too old |
//! | `copies.rs` | which copies are opened, serve, and are deleted |
//! | `leader.rs`, `members.rs` | the steps by which a leader moves its log |
//! | `new_logs.rs` | the short turns that new logs get in between |
//! | `follower.rs` | when a follower takes the lead |
//! | `progress.rs` | whether an own copy is live, catching up or stalled |
//! | `disk.rs` | whether the disk of this host hangs |
//! | `notes.rs` | which troubles it tells of, and which leave this host ready |
//! | `sealing.rs` | how a copy gets into the next generation of its log |
//! | `stopping.rs` | the steps of a planned stop |
//! | `reports.rs` | what this host tells the others |
//! | `judgement.rs` | which logs the view judges anew |

mod copies;
mod disk;
mod follower;
mod founding;
mod joining;
mod judgement;
mod kept;
mod leader;
mod members;
mod new_logs;
mod notes;
mod progress;
mod refusals;
mod reports;
mod round;
mod sealing;
mod stopping;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::parts::list_limit;
use quorate_core::{Configuration, Instant, NodeId, Position, Timestamp};
use quorate_replica::Clock;

use self::disk::DiskWatch;
pub use self::founding::Founding;
use self::founding::FoundingOrder;
use self::joining::Joining;
use self::judgement::Judgement;
use self::kept::Kept;
pub(crate) use self::notes::Meter;
pub(crate) use self::progress::Tracker;
use self::refusals::Refusals;
use self::reports::{Received, Sent};
use self::round::Rounds;
use crate::catalog::{Catalog, CopyId, HostRecord, LogId, Order};
use crate::driver::{Action, Local, LogState, Task};
use crate::heard::Heard;
use crate::planner::{Forecast, Planner};
use crate::report::{Condition, Phase};
use crate::settings::Settings;
use crate::view::{Former, Health, Previous, View};

/// Longest time between two turns while there is work, and while there is none.
const TICK: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(250));
/// Time between two turns with [`Settings::is_for_tests`].
const TEST_TICK: Duration = Duration::from_millis(15);
/// Number of copies beyond which a host without work takes only the turns that its reports need,
/// because each looks at all copies that have had a write. Two of them still fit into the time after
/// which a link counts as cut.
const MANY_COPIES: usize = 256;
/// Time within which all running hosts are heard: they dial at least once a second.
const LISTENING: Duration = Duration::from_secs(5);
/// Time for which a host stays in a log that it no longer serves, so that requests under way get
/// their answers.
const LINGER: Duration = Duration::from_secs(1);
/// Largest number of orders in one entry. Further ones come up again in a later turn.
const ORDERS_MAX: usize = 64;

/// Decisions of one host.
///
/// The driver calls [`Keeper::turn`] after [`Keeper::pause`], and sooner if an action is done or the
/// catalog has changed. It may be cut off at any moment.
#[derive(Debug)]
pub struct Keeper {
    settings: Settings,
    began: Instant,
    wall: Timestamp,
    heard: Heard,
    /// History of the catalog. `None` while this host is empty.
    cluster: Option<u64>,
    /// Latest catalog that this host has seen.
    catalog: Arc<Catalog>,
    /// Serial number of a later catalog that another host has, and the copies that it gives this one.
    later: Option<(u64, BTreeSet<CopyId>)>,
    /// `true` once this host has listened, and knows which of its copies the others have replaced.
    is_informed: bool,
    /// Members of the log of the catalog.
    configuration: Arc<Configuration>,
    /// Time at which the last linearizable read that has succeeded was asked for. No later catalog
    /// of this run is older than what was committed by then.
    confirmed: Option<Instant>,
    /// Time from which on a confirmation is needed.
    needs_read: Instant,
    pending: Pending,
    /// Serial number of the stored catalog.
    saved: u64,
    joining: Joining,
    founding_order: Option<FoundingOrder>,
    refusals: Refusals,
    disk: DiskWatch,
    copies: BTreeMap<CopyId, Kept>,
    /// Number of those, for [`Keeper::pause`], which is `const`.
    copy_count: usize,
    /// Number of logs that this host is founding.
    foundings: usize,
    /// Logs that get short turns, and the last log that any turn has seen.
    new_logs: BTreeSet<LogId>,
    last_seen: LogId,
    /// `true` if the last short turn could not propose its orders yet.
    has_held_orders: bool,
    /// Numbers of the changes that have their turn.
    due: BTreeSet<u32>,
    planner: Option<Planner>,
    sent: Sent,
    received: Received,
    orders: Vec<Order>,
    actions: Vec<Action>,
    is_busy: bool,
    phase: Phase,
    /// Time at which a planned stop ends in any case.
    stop_deadline: Instant,
    rounds: Rounds,
    judgement: Judgement,
}

/// Actions on the catalog that are under way.
#[derive(Debug, Default)]
struct Pending {
    /// Time of the read, and the serial number that it has to show at least.
    read: Option<(Instant, u64)>,
    proposal: bool,
    save: bool,
    /// Time before which none is begun, after a failure.
    not_before: Instant,
}

impl Keeper {
    /// Creates the keeper of a host that starts. `run` is a random number, and `stored` what the
    /// last [`Action::Save`] has stored.
    pub fn new(
        settings: Settings,
        now: Instant,
        run: u64,
        stored: Option<(u64, Arc<Catalog>)>,
    ) -> Self {
        let (cluster, catalog) = stored.unzip();
        let catalog = catalog.unwrap_or_default();
        Self {
            settings,
            began: now,
            wall: Timestamp::ZERO,
            heard: Heard::new(now),
            cluster,
            saved: catalog.serial,
            catalog,
            later: None,
            is_informed: false,
            configuration: Arc::default(),
            confirmed: None,
            needs_read: now,
            pending: Pending::default(),
            joining: Joining::default(),
            founding_order: None,
            refusals: Refusals::default(),
            disk: DiskWatch::default(),
            copies: BTreeMap::new(),
            copy_count: 0,
            foundings: 0,
            new_logs: BTreeSet::new(),
            last_seen: LogId::CATALOG,
            has_held_orders: false,
            due: BTreeSet::new(),
            planner: None,
            sent: Sent::new(run),
            received: Received::new(),
            orders: Vec::new(),
            actions: Vec::new(),
            is_busy: true,
            phase: Phase::Running,
            stop_deadline: now,
            rounds: Rounds::default(),
            judgement: Judgement::default(),
        }
    }

    /// Looks at the logs of this host, and returns the next actions.
    pub fn turn(&mut self, clock: Clock, local: &Local) -> Vec<Action> {
        let own = local.copies.get(&CopyId::CATALOG);
        let own = own.filter(|it| it.is_open).and_then(|it| it.log.as_ref());
        let own = own.filter(|it| self.follows(it));
        if let Some(catalog) = local.catalog.as_ref().filter(|_| own.is_some()) {
            self.take(catalog);
        }
        self.heard.advance(clock.now, self.catalog.serial);
        (self.wall, self.is_busy) = (clock.wall, !self.is_confirmed());
        self.disk.note(clock.now, local.disk_work);
        self.review_refusals();
        self.join(local);
        let latest = self.heard.latest().map_or(0, |it| it.0);
        self.is_informed |= self.is_confirmed() || (self.has_listened() && self.obeys() >= latest);
        self.due = self.catalog.due().map(|it| it.0).collect();
        self.pass_leads(local);
        let round = self.begin_round(local);
        self.keep_copies(&round, local);
        if round.is_full {
            self.note_new_logs();
        }
        self.copy_count = self.copies.len();
        self.judge_copies(&round, local);
        self.report(&round, local);
        self.follow_faults(&round);
        self.end_round(&round, local);
        self.judgement.expire(clock.now);
        if let Some(own) = own {
            if !self.catalog.is_inherited {
                self.admit();
                self.plan(own);
            }
            self.relieve_planner(own);
            self.reserve_names();
            self.ask_catalog(own);
        }
        self.orders.clear();
        if let Some(cluster) = self.cluster.filter(|_| self.catalog.serial > self.saved)
            && !std::mem::replace(&mut self.pending.save, true)
        {
            self.saved = self.catalog.serial;
            (self.actions).push(Action::Save(cluster, Arc::clone(&self.catalog)));
        }
        std::mem::take(&mut self.actions)
    }

    /// Returns the longest time until the next turn.
    pub const fn pause(&self) -> Duration {
        if self.is_busy || self.settings.is_for_tests {
            self.busy_pause()
        } else if self.copy_count > MANY_COPIES {
            TICK.1.saturating_mul(3)
        } else {
            TICK.1
        }
    }

    const fn busy_pause(&self) -> Duration {
        if self.settings.is_for_tests {
            TEST_TICK
        } else {
            TICK.0
        }
    }

    /// Takes the end of a task, whether it has succeeded or not.
    pub fn on_done(&mut self, copy: CopyId) {
        if let Some(kept) = self.copies.get_mut(&copy) {
            kept.is_busy = false;
        }
    }

    /// Takes the result of [`Action::Read`]: `None` if it has failed.
    pub fn on_read(&mut self, catalog: Option<&Arc<Catalog>>) {
        let asked = self.pending.read.take();
        if let Some(catalog) = catalog {
            self.take(catalog);
            // A quorum of older copies also answers, but with less than other hosts have seen.
            let asked = asked.filter(|(_, serial)| catalog.serial >= *serial);
            self.confirmed = asked.map(|(at, _)| at).or(self.confirmed);
        }
    }

    /// Takes the end of [`Action::Propose`], whatever its outcome.
    pub const fn on_proposed(&mut self) {
        self.pending.proposal = false;
    }

    /// Takes the end of [`Action::Save`]. After a failure, the next turn tries again.
    pub const fn on_saved(&mut self, is_stored: bool) {
        self.pending.save = false;
        if !is_stored {
            self.saved = 0;
        }
    }

    /// Returns the latest catalog that this host has seen.
    pub const fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// Returns the history of the catalog. `None` while this host is empty.
    pub const fn cluster(&self) -> Option<u64> {
        self.cluster
    }

    /// Returns the address of a host for clients. What it reports counts more than the catalog,
    /// which cannot change without a quorum.
    pub fn client_address(&self, host: NodeId) -> Option<&str> {
        Some(self.record_of(host)?.client_address.as_str()).filter(|it| !it.is_empty())
    }

    /// Returns the address of a host for the calls of other hosts.
    pub fn address_for_calls(&self, host: NodeId) -> Option<&str> {
        Some(&self.record_of(host)?.address)
    }

    fn record_of(&self, host: NodeId) -> Option<&HostRecord> {
        let reported = self.heard.report(host).map(|report| &report.record);
        reported.or_else(|| Some(&self.catalog.hosts.get(&host)?.record))
    }

    /// Returns `true` if this host has heard of drops or moves that its catalog lacks.
    pub fn has_older_catalog(&self) -> bool {
        self.obeys() > self.catalog.serial
    }

    /// Returns `true` if no host keeps this version of a kind of machine from coming into force.
    pub fn all_hosts_have(&self, kind: &str, version: u16) -> bool {
        self.look().hosts_without(kind, version).is_empty()
    }

    /// Returns `true` once a quorum has confirmed the catalog since this start.
    pub const fn is_confirmed(&self) -> bool {
        self.confirmed.is_some()
    }

    /// Returns `true` if a copy may take the requests of clients.
    pub fn serves(&self, copy: CopyId) -> bool {
        self.copies.get(&copy).is_some_and(|it| it.serves)
    }

    /// Returns the reason for which a copy is kept closed.
    pub fn held_for(&self, copy: CopyId) -> Option<&str> {
        self.copies.get(&copy)?.held.as_deref()
    }

    /// Returns `true` if the keeper of a host is not silent, and has a confirmed catalog.
    pub fn hears(&self, host: NodeId) -> bool {
        self.heard.report(host).is_some_and(|it| it.is_confirmed)
    }

    /// Returns the choices of the planner for an order that has to name them at once.
    pub fn forecast(&self) -> Forecast<'_> {
        Forecast::new(self.look())
    }

    /// Returns `true` if the next turn needs the [peers](LogState::peers) of a copy.
    pub fn watches(&self, copy: CopyId) -> bool {
        self.copies.get(&copy).is_some_and(|it| it.is_watched)
    }

    /// Returns `true` once all hosts that are heard serve no copy that the catalog with this
    /// serial number has dropped or moved.
    pub fn is_known_everywhere(&self, serial: u64) -> bool {
        let mut reports = self.heard.reports().filter(|it| it.cluster.is_some());
        reports.all(|it| it.obeys >= serial)
    }

    /// Returns `true` if a silent host could still commit a write to a log that is dropped.
    ///
    /// The hosts that are heard serve it no more, but their copies vote until they have stopped. A
    /// host that returns from a pause knows nothing of the drop, and may find a quorum among them.
    /// Silent hosts that are a majority need no further votes. `before` is a catalog with the log.
    pub fn may_still_commit(&self, dropped: LogId, before: &Catalog) -> bool {
        let active = self.catalog.active();
        let silent: Vec<_> = active
            .filter(|host| self.heard.report(*host).is_none())
            .collect();
        let is_heard = |host| !silent.contains(&host);
        let has_silent_majority = |log| before.check_replaceable(log, is_heard).is_err();
        let mut copies = self.heard.reports().flat_map(|report| &report.copies);
        !silent.is_empty()
            && (has_silent_majority(&before.logs[&dropped])
                || copies
                    .any(|(id, copy)| id.log == dropped && copy.condition != Condition::Closed))
    }

    /// Checks that the hosts which are silent here cannot write to a log of `catalog` by themselves.
    ///
    /// # Errors
    /// Those hosts, and what to do about them.
    pub fn check_silent_hosts(&self, catalog: &Catalog, id: LogId) -> Result<(), String> {
        catalog.check_replaceable(&catalog.logs[&id], |host| self.heard.report(host).is_some())
    }

    /// Returns `true` if each host that is not silent was heard after this time.
    pub fn has_heard_all_after(&self, time: Instant) -> bool {
        self.heard.has_heard_all_after(time)
    }

    /// Returns the highest index of a log that the catalog or any host has told of.
    pub fn highest_index(&self, id: LogId) -> Position {
        let Some(log) = self.catalog.logs.get(&id) else {
            return Position::ZERO;
        };
        let copies = self
            .heard
            .last_reports()
            .filter_map(|report| report.copies.get(&CopyId::new(id, log.birth)));
        let told = copies.flat_map(|copy| [copy.commit_index(), copy.orphan, Some(copy.votes_at)]);
        told.flatten().fold(log.settled, Position::max)
    }

    /// Returns the time since a host was last heard, directly or through others.
    pub fn silent_for(&self, host: NodeId) -> Duration {
        self.heard.silent_for(host)
    }

    /// Returns the [health](Keeper::health). It is computed only if something has changed, and stays
    /// the same `Arc` while it is equal.
    pub fn view(&self) -> Arc<Health> {
        (self.judgement).view(self.now(), |former| self.judge_cluster(former))
    }

    /// Returns the health of the cluster, as of the last turn.
    pub fn health(&self) -> Health {
        self.judge_cluster(None)
    }

    fn judge_cluster(&self, former: Option<Former<'_>>) -> Health {
        let mut view = self.look();
        view.is_empty_host = self.cluster.is_none();
        view.waits_for = self.joining.waits_for.as_ref();
        let outsiders = self.joining.outsiders.values();
        let addresses = outsiders.map(|(_, report)| (report.id, report.record.address.as_str()));
        view.outsiders = addresses.collect();
        view.too_old = self.refusals.too_old();
        // After a start, each log would pass for new. The server's tools wait while a shard is down.
        let has_transitions = self.is_confirmed() && !self.settings.is_embedded;
        let last = self.judgement.last(self.now()).filter(|_| has_transitions);
        view.previous = last.map(|(health, until)| Previous::new(health, until, &self.catalog));
        Health::since(&view, former)
    }

    const fn id(&self) -> NodeId {
        self.settings.id
    }

    const fn now(&self) -> Instant {
        self.heard.now
    }

    /// Returns the serial number of the latest catalog whose drops and moves this host knows.
    fn obeys(&self) -> u64 {
        self.catalog
            .serial
            .max(self.later.as_ref().map_or(0, |it| it.0))
    }

    fn look(&self) -> View<'_> {
        let since = self.planner.as_ref().map_or(self.began, Planner::began);
        let (catalog, voters) = (&self.catalog, self.configuration.voters());
        View::new(catalog, voters, &self.heard, &self.settings, since)
    }

    /// Notes the state of the catalog's log. Returns `false` while that has no history.
    fn follows(&mut self, state: &LogState) -> bool {
        let Some(history) = state.history else {
            return false;
        };
        if self
            .cluster
            .replace(history)
            .is_some_and(|it| it != history)
        {
            // The stored catalog is left from another cluster.
            (self.catalog, self.saved) = (Arc::default(), 0);
        }
        self.configuration = Arc::clone(&state.configuration);
        true
    }

    /// Takes a catalog, unless a later one is known: after a start or a repair, the log replays.
    fn take(&mut self, catalog: &Arc<Catalog>) {
        if catalog.serial >= self.catalog.serial {
            self.catalog = Arc::clone(catalog);
        }
    }

    /// Returns `true` if the catalog has all that was committed by `time`. Otherwise asks for it.
    fn is_confirmed_since(&mut self, time: Instant) -> bool {
        self.needs_read = self.needs_read.max(time);
        self.is_busy |= self.confirmed < Some(time);
        self.confirmed >= Some(time)
    }

    /// Runs the planner while this host leads the log of the catalog.
    fn plan(&mut self, own: &LogState) {
        let (now, epoch) = (self.now(), own.status.epoch);
        let planner = self.planner.take().filter(|it| it.epoch() == epoch);
        if !own.leads() || self.phase != Phase::Running {
            return;
        }
        let mut planner = planner.unwrap_or_else(|| Planner::new(now, epoch));
        let was_busy = std::mem::take(&mut self.is_busy);
        if self.is_confirmed_since(planner.began()) && !(planner.rests() && own.is_steady()) {
            let (catalog, voters) = (&self.catalog, own.configuration.voters());
            let mut view = View::new(
                catalog,
                voters,
                &self.heard,
                &self.settings,
                planner.began(),
            );
            view.braked_at = planner.braked_at();
            // Otherwise it would plan again what is under way.
            if !self.pending.proposal {
                let members = &own.configuration;
                planner.plan(&view, members, self.wall, &mut self.orders);
            }
            let voters = view.next_voters();
            if view.is_braked() {
                self.heard.forgive();
            }
            self.is_busy |= self.catalog.open_changes().next().is_some();
            if voters != own.configuration.voters() {
                planner.wake();
            }
            self.keep_members(own, &voters);
        }
        if self.is_busy {
            planner.wake();
        }
        self.is_busy |= was_busy;
        self.planner = Some(planner);
    }

    /// Checks that a planner which rests would order nothing.
    fn check_planner(&mut self) -> Result<(), String> {
        let Some(mut planner) = self.planner.take_if(|planner| planner.rests()) else {
            return Ok(());
        };
        let (mut view, mut orders) = (self.look(), Vec::new());
        (view.since, view.braked_at) = (planner.began(), planner.braked_at());
        planner.plan_now(&view, &self.configuration, self.wall, &mut orders);
        let has_other_voters = view.next_voters() != self.configuration.voters();
        self.planner = Some(planner);
        if orders.is_empty() && !has_other_voters {
            return Ok(());
        }
        Err(format!("the planner has work: {orders:?}"))
    }

    /// Reads the catalog if that is needed, and proposes the orders of this turn.
    fn ask_catalog(&mut self, own: &LogState) {
        let now = self.now();
        if own.status.leader.is_none() || now < self.pending.not_before {
            return;
        }
        let is_needed = self.confirmed < Some(self.needs_read) && self.pending.read.is_none();
        let need_not_listen = !self.settings.listens || self.hears_all_on_one_machine();
        if is_needed && (self.has_listened() || need_not_listen) {
            let latest = self.heard.latest().filter(|_| !self.is_confirmed());
            self.pending.read = Some((now, latest.map_or(0, |it| it.0)));
            self.pending.not_before = now
                + if self.later_catalog().is_some() {
                    TICK.0
                } else {
                    TICK.0 / 10
                };
            self.actions.push(Action::Read);
        }
        // An older copy of a sole voter could commit anything.
        let has_orders = !self.orders.is_empty() && self.is_confirmed();
        if has_orders && !std::mem::replace(&mut self.pending.proposal, true) {
            self.orders.truncate(list_limit(ORDERS_MAX, 4));
            self.pending.not_before = now + TICK.0 / 10;
            (self.actions).push(Action::Propose(std::mem::take(&mut self.orders)));
        }
    }

    fn order(&mut self, order: Order) {
        self.is_busy = true;
        self.orders.push(order);
    }

    /// Gives a copy a task, unless it has one, or had one a moment ago.
    fn give(&mut self, copy: CopyId, task: Task) {
        let now = self.now();
        let kept = self.copies.entry(copy).or_default();
        self.is_busy = true;
        kept.has_work = true;
        if kept.is_busy || kept.has_just_tried(now, &task) {
            return;
        }
        (kept.is_busy, kept.last_task) = (true, Some((now, task.clone())));
        self.actions.push(Action::Copy(copy, task));
    }
}
