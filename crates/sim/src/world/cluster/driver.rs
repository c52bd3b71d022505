//! Turns and messages of a keeper, and its requests to the log of the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Position, ReadLevel, RequestError, Ticket, encode_command};
use quorate_engine::{Request, WriteKind};
use quorate_placement::{
    Action, Catalog, CopyId, HostRecord, Keeper, Local, LogId, Order, Settings, Task,
};

use super::reuse;
use super::switches::Switches;
use crate::Moment;
use crate::checker::{Verdict, fingerprint};
use crate::world::engine::Input;
use crate::world::journal::Process;
use crate::world::programs::SWITCH;
use crate::world::{At, Event, World, id, index};

/// First request id of this module.
const FIRST: u64 = 1 << 50;
/// Time for which a driver waits for the answer of a log.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
/// The only kind of state machine.
pub(super) const KIND: &str = "ledger";

/// Returns `true` if the request id belongs to this module.
pub(in crate::world) fn is_keepers(ticket: Ticket) -> bool {
    ticket.0 >= FIRST && ticket != SWITCH
}

/// Keeper of a process, with all that it is shown.
pub(in crate::world) struct Driver {
    pub(super) keeper: Keeper,
    pub(super) local: Local,
    pub(super) began: Moment,
    /// Log index of the catalog in `local`.
    applied: Position,
    /// Addresses that it dials.
    links: BTreeMap<NodeId, String>,
    /// Time of the next turn.
    due: Option<Moment>,
    open: BTreeMap<Ticket, Awaited>,
}

/// End of a request, with the catalog if it has read that.
type Answer = Result<Option<Arc<Catalog>>, RequestError>;

/// Action that waits for the answer of a log.
#[derive(Clone, Copy)]
pub(in crate::world) enum Awaited {
    Read,
    Proposal,
    Task(CopyId),
    /// A write that shows whether this log serves.
    Probe(usize),
    /// The order of an operator, who does not wait.
    Nothing,
}

pub(in crate::world) enum KeeperEvent {
    Turn,
    Message(NodeId, Bytes),
    Saved(u64, Arc<Catalog>),
    GiveUp(Ticket),
    /// A read, a proposal or a task of the keeper reaches its log.
    Read,
    Propose(Vec<Order>),
    Task(At, Box<Task>),
    /// The result of such an action reaches the keeper.
    Answer(Awaited, Answer),
    /// A fault aims at this log, which is changing its protocol.
    Strike(CopyId),
}

impl World<'_> {
    pub(super) fn driver(&mut self, host: usize) -> &mut Driver {
        self.hosts[host].driver.as_mut().expect("the host runs")
    }

    pub(super) fn record_of(&self, member: usize) -> HostRecord {
        let cluster = self.cluster();
        let mut record = HostRecord::at(&cluster.places[member].address);
        record.zone = format!("zone-{}", member % cluster.zones);
        record
    }

    /// Starts the keeper of a process that has opened its journal.
    pub(in crate::world) fn start_keeper(&mut self, host: usize) {
        let (member, cluster) = (self.hosts[host].member, self.cluster());
        let seed = |member| (id(member), format!("host-{}", id(member)));
        let mut seeds: BTreeMap<_, _> = (0..cluster.seeds).map(seed).collect();
        if member >= cluster.seeds {
            // The first hosts may be gone, so the operator also names present ones.
            let present = cluster.truth.members().filter(|it| it.0 != id(member));
            seeds.extend(
                present
                    .take(3)
                    .map(|(id, it)| (id, it.record.address.clone())),
            );
        }
        let mut settings = Settings::new(id(member), self.record_of(member), seeds);
        settings.kinds.insert(KIND.to_owned());
        (settings.trusts_peers, settings.replace_after) =
            (!cluster.has_name, cluster.replace_after);
        let has_name = cluster.has_name && !cluster.lacks_name(member);
        settings.cluster_name = has_name.then(|| "simulated".to_owned());
        let version = self.cluster_mut().versions.on_start(id(member));
        settings.versions.insert(KIND.to_owned(), version);
        let is_empty = self.hosts[host].catalog.is_none();
        self.cluster_mut().places[member]
            .reuse
            .on_start(is_empty, &mut settings);
        let (run, one) = (self.rng.next(), &mut self.hosts[host]);
        let now = one.clock.monotonic(self.now);
        one.driver = Some(Box::new(Driver {
            keeper: Keeper::new(settings, now, run, one.catalog.clone()),
            local: Local::default(),
            began: self.now,
            applied: Position::ZERO,
            links: BTreeMap::new(),
            due: None,
            open: BTreeMap::new(),
        }));
        for at in self.logs_of(host) {
            if !self.find_files(at) {
                return self.crash(host, None);
            }
        }
        self.wake_keeper(host, Duration::ZERO);
    }

    /// Returns `true` unless the keeper of a host knows no address of a member, or a former one.
    pub(in crate::world) fn is_linked(&self, host: usize, member: usize) -> bool {
        self.hosts[host].driver.as_ref().is_none_or(|driver| {
            // Without an address, the transport dials the one that the member has announced.
            let own = self.hosts[host].member;
            let is_called = || {
                let other = self.hosts[self.places[member]].driver.as_ref();
                other.is_some_and(|other| {
                    other.links.get(&id(own)) == Some(&self.cluster().places[own].address)
                })
            };
            driver.links.get(&id(member)).is_some_and(|address| {
                *address == self.cluster().places[member].address
                    || (address.is_empty() && is_called())
            })
        })
    }

    /// Returns `true` for a new host whose seeds have all left the cluster or their addresses.
    pub(super) fn has_outdated_seeds(&self, member: usize) -> bool {
        let (cluster, driver) = (self.cluster(), &self.hosts[self.places[member]].driver);
        let is_new = member >= cluster.seeds && !cluster.truth.hosts.contains_key(&id(member));
        let mut present = cluster.truth.members().peekable();
        driver.as_ref().is_some_and(|driver| {
            let has_dialled = !driver.links.is_empty() && present.peek().is_some();
            is_new
                && has_dialled
                && !present.any(|(id, it)| driver.links.get(&id) == Some(&it.record.address))
        })
    }

    /// Schedules a turn after `wait`, unless one comes sooner.
    pub(super) fn wake_keeper(&mut self, host: usize, wait: Duration) {
        let due = self.soon(2).after(wait);
        let (run, driver) = (self.hosts[host].run, self.driver(host));
        if driver.due.is_none_or(|earlier| earlier > due) {
            driver.due = Some(due);
            (self.agenda).put(due, Event::Keeper(host, run, KeeperEvent::Turn));
        }
    }

    pub(in crate::world) fn on_keeper(&mut self, host: usize, event: KeeperEvent) -> Verdict {
        let (now, local) = (self.now, self.hosts[host].clock.monotonic(self.now));
        match event {
            KeeperEvent::Turn => {
                if self.driver(host).due.take_if(|due| *due <= now).is_some() {
                    return self.turn_keeper(host);
                }
            }
            KeeperEvent::Message(from, bytes) => {
                self.driver(host).keeper.receive(local, from, &bytes);
            }
            KeeperEvent::Saved(cluster, catalog) => {
                let is_stored = self.hosts[host].full_until <= now;
                if is_stored {
                    self.hosts[host].catalog = Some((cluster, catalog));
                }
                self.driver(host).keeper.on_saved(is_stored);
            }
            KeeperEvent::Read => {
                let read = |ticket| Request::Read(ticket, ReadLevel::Linearizable.into());
                return self.ask(At::only(host), Awaited::Read, read);
            }
            KeeperEvent::Propose(orders) => return self.propose(host, Awaited::Proposal, orders),
            KeeperEvent::Task(at, task) => return self.begin_task(at, *task),
            KeeperEvent::Answer(awaited, answer) => self.deliver_answer(host, awaited, answer),
            KeeperEvent::Strike(copy) => return Switches::strike(self, host, copy),
            KeeperEvent::GiveUp(ticket) => {
                self.on_keeper_answer(host, ticket, Err(RequestError::Unknown));
            }
        }
        Ok(())
    }

    fn turn_keeper(&mut self, host: usize) -> Verdict {
        for at in self.logs_of(host) {
            self.resume_machine(at);
            self.show_copy(at);
        }
        let (member, now) = (self.hosts[host].member, self.now);
        let is_cut = self.network.has_cut(member);
        let place = &mut self.cluster_mut().places[member];
        (place.ran, place.was_cut) = (now, is_cut.then_some(now).or(place.was_cut));
        if place
            .was_cut
            .is_none_or(|it| it.after(Duration::from_secs(1)) <= now)
        {
            place.was_audible = now;
        }
        let one = &mut self.hosts[host];
        let driver = one.driver.as_mut().expect("the host runs");
        match &one.slots[0].running {
            Some(log) if driver.local.catalog.is_some() && driver.applied == log.state.applied => {}
            Some(log) => {
                let catalog: &Catalog = log.engine.machine().downcast();
                driver.local.catalog = Some(Arc::new(catalog.clone()));
                driver.applied = log.state.applied;
            }
            None => driver.local.catalog = None,
        }
        driver.local.disk_work = one.process.as_ref().and_then(Process::pending_sync);
        let clock = one.clock.read(now);
        let short = self
            .rng
            .one_in(2)
            .then(|| driver.keeper.short_turn(clock, &driver.local));
        let (run, is_short) = (one.run, matches!(short, Some(Some(_))));
        let (actions, pause) = match short.flatten() {
            Some(actions) => {
                self.trace.mark("a new log got a short turn");
                (actions, Duration::from_millis(10))
            }
            None => (
                driver.keeper.turn(clock, &driver.local),
                driver.keeper.pause(),
            ),
        };
        // The check moves the clocks of the copies, so the other runs do without it.
        if !is_short && self.plan.seed % 4 == 2 {
            let driver = self.driver(host);
            let checked = driver.keeper.check_last_turn(&driver.local);
            let invariant = "a full round of a keeper finds nothing more (G18)";
            checked.map_err(|why| self.violation(At::only(host), invariant, &why))?;
        }
        self.wake_keeper(host, pause);
        // The other logs follow the catalog in the next full turn.
        if !is_short {
            self.check_keeper(host)?;
        }
        for action in actions {
            if self.hosts[host].run == run && !self.hosts[host].disk.is_dead() {
                self.act(host, action)?;
            }
        }
        Ok(())
    }

    fn act(&mut self, host: usize, action: Action) -> Verdict {
        let (at, member, run) = (
            At::only(host),
            self.hosts[host].member,
            self.hosts[host].run,
        );
        match action {
            Action::Send(to, bytes) => {
                let receiver = self.places[index(to)];
                let runs = self.hosts[receiver].driver.is_some();
                if runs
                    && self.is_linked(host, index(to))
                    && let [Some(arrival), _] = self.network.fate(self.now, member, index(to))
                {
                    let message = KeeperEvent::Message(id(member), bytes);
                    let event = Event::Keeper(receiver, self.hosts[receiver].run, message);
                    self.agenda.put(arrival, event);
                }
            }
            Action::Connect(links) => self.driver(host).links = links,
            Action::Save(cluster, catalog) => {
                let wait = self.rng.duration(Duration::ZERO, self.plan.around.sync.1);
                let saved = Event::Keeper(host, run, KeeperEvent::Saved(cluster, catalog));
                self.after(wait + self.hosts[host].slow, saved);
            }
            Action::Read => return self.spawn(host, KeeperEvent::Read),
            Action::Propose(orders) => {
                orders
                    .iter()
                    .try_for_each(|order| self.check_order(order))?;
                for order in &orders {
                    reuse::check_order(self, order)?;
                }
                self.note_plans(&orders);
                return self.spawn(host, KeeperEvent::Propose(orders));
            }
            Action::Copy(copy, task) => return self.take_task(host, copy, task),
            Action::End => {
                let was_removed = self.cluster().places[member].was_removed;
                self.ensure(
                    was_removed,
                    at,
                    "only a removed host ends (G7)",
                    String::new,
                )?;
                self.trace.mark("a removed host was told so");
                self.hosts[host].is_mounted = false;
                self.kill(host);
                reuse::on_end(self, member);
            }
            action => unreachable!("no keeper asks for {action:?}"),
        }
        Ok(())
    }

    /// Begins an action of a keeper, after a delay if this run has delays.
    pub(super) fn spawn(&mut self, host: usize, action: KeeperEvent) -> Verdict {
        let due = self.delay(host, action);
        due.map_or(Ok(()), |action| self.on_keeper(host, action))
    }

    pub(super) fn propose(
        &mut self,
        host: usize,
        awaited: Awaited,
        mut orders: Vec<Order>,
    ) -> Verdict {
        self.line(At::only(host), |_| format!("proposes {orders:?}"));
        if matches!(awaited, Awaited::Nothing) {
            self.cluster_mut().restores.note_orders(&orders);
        }
        // The checkers need commands that differ. This order is refused.
        orders.push(Order::Drop(LogId::new(u32::MAX - self.cluster().requests)));
        let command = encode_command(&orders);
        self.hash(At::only(host), fingerprint(0, &command));
        let write = |ticket| Request::Write(ticket, WriteKind::Plain, command);
        self.ask(At::only(host), awaited, write)
    }

    /// Passes a request to a log. It ends with an answer, or after a while.
    pub(super) fn ask(
        &mut self,
        at: At,
        awaited: Awaited,
        request: impl FnOnce(Ticket) -> Request,
    ) -> Verdict {
        self.cluster_mut().requests += 1;
        let ticket = Ticket(FIRST + u64::from(self.cluster().requests));
        self.driver(at.host).open.insert(ticket, awaited);
        let run = self.hosts[at.host].run;
        self.after(
            TIMEOUT,
            Event::Keeper(at.host, run, KeeperEvent::GiveUp(ticket)),
        );
        self.give(at, Input::Request(request(ticket)))
    }

    /// Takes the end of a request.
    pub(in crate::world) fn on_keeper_answer(
        &mut self,
        host: usize,
        ticket: Ticket,
        answer: Answer,
    ) {
        let Some(awaited) = self.driver(host).open.remove(&ticket) else {
            return;
        };
        let is_for_keeper = !matches!(awaited, Awaited::Probe(_) | Awaited::Nothing);
        let event = KeeperEvent::Answer(awaited, answer.clone());
        if !is_for_keeper || self.delay(host, event).is_some() {
            self.deliver_answer(host, awaited, answer);
        }
    }

    fn deliver_answer(&mut self, host: usize, awaited: Awaited, answer: Answer) {
        let driver = self.driver(host);
        match awaited {
            Awaited::Read => driver.keeper.on_read(answer.ok().flatten().as_ref()),
            Awaited::Probe(log) => {
                return self.cluster_mut().probe.on_answer(log, answer.err());
            }
            Awaited::Proposal => driver.keeper.on_proposed(),
            Awaited::Task(copy) => driver.keeper.on_done(copy),
            Awaited::Nothing => return,
        }
        self.wake_keeper(host, Duration::ZERO);
    }

    /// Follows a turn of the log of the catalog.
    pub(in crate::world) fn follow_catalog(&mut self, host: usize) -> Verdict {
        let at = At::only(host);
        let (running, cluster) = (self.running(at), self.cluster());
        let (catalog, applied): (&Catalog, _) =
            (running.engine.machine().downcast(), running.state.applied);
        let is_later = applied > cluster.truth_at && !self[at].facts.is_unchecked;
        let (serial, later) = (catalog.serial, is_later.then(|| Arc::new(catalog.clone())));
        if serial > self.driver(host).keeper.catalog().serial {
            self.wake_keeper(host, Duration::ZERO);
        }
        let Some(later) = later else {
            return Ok(());
        };
        self.cluster_mut().truth_at = applied;
        let former = std::mem::replace(&mut self.cluster_mut().truth, later);
        reuse::note_returns(self, &former);
        self.check_catalog(&former)
    }
}
