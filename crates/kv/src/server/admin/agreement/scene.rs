//! A cluster whose records and catalog a test makes up. The real code judges them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{
    Configuration, Epoch, Instant, NodeId, Policy, Position, RoleKind, Status, Timestamp,
};
use quorate_engine::CopyStatus;
use quorate_placement::{
    Action, Catalog, Cause, CopyId, CopyState, Finding, FirstLog, FirstLogTracker, Health,
    HostRecord, Keeper, Level, Local, Log, LogId, LogSpec, LogState, MemberReport, Order, Peer,
    Settings, Subject,
};
use quorate_replica::Clock;

use crate::server::advice;

pub(super) const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Last log index of each copy.
pub(super) const LAST: Position = Position(9);
/// The log beside the catalog, and the kind of its machine.
pub(super) const TENANT: CopyId = CopyId::new(LogId::new(1), 0);
pub(super) const MACHINE: &str = "ledger";
const HISTORY: u64 = 1;
const TURN: Duration = Duration::from_millis(500);

/// Kind of cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Peers,
    Seeds,
    Library,
}

pub(super) struct Host {
    pub(super) settings: Settings,
    pub(super) records: BTreeMap<CopyId, CopyStatus>,
    /// Its copies are filled from the records.
    pub(super) local: Local,
    /// `false` if its copy of the catalog stands still, and no read succeeds.
    pub(super) follows_catalog: bool,
    pub(super) keeper: Keeper,
    tracker: FirstLogTracker,
    /// Its last report and health under `--peers`.
    as_peer: (MemberReport, Health),
}

pub(super) struct Scene {
    pub(super) kind: Kind,
    /// The log that gets the trouble.
    pub(super) subject: CopyId,
    pub(super) catalog: Catalog,
    /// Running hosts.
    pub(super) hosts: BTreeMap<NodeId, Host>,
    /// The only host that can know of the trouble, unless all can.
    pub(super) witness: Option<NodeId>,
    /// Member that does not answer its leader under `--peers`.
    pub(super) unanswering: Option<NodeId>,
    /// `true` if the program has a console, and so gets notes on open duties.
    pub(super) has_console: bool,
    pub(super) now: Instant,
    added: Vec<Finding>,
}

impl Scene {
    /// Returns a healthy cluster, in which host 1 leads all logs.
    pub(super) fn new(kind: Kind, subject: CopyId) -> Self {
        let mut scene = Self {
            kind,
            subject,
            catalog: Catalog::default(),
            hosts: BTreeMap::new(),
            witness: None,
            unanswering: None,
            has_console: false,
            now: Instant::ZERO,
            added: Vec::new(),
        };
        for id in VOTERS {
            scene.add_host(id.get(), "");
            scene.host(id.get()).records.insert(TENANT, record(id));
        }
        scene.order(Order::Upgrade);
        scene.order(Order::create("acme", MACHINE, LogSpec::default()));
        scene.order(Order::Found {
            copy: TENANT,
            lost: None,
            founders: VOTERS.into(),
        });
        scene.order(Order::Born(TENANT, HISTORY));
        scene.run(2);
        scene
    }

    /// Starts a host that has no copy, and that the catalog does not know.
    pub(super) fn start_empty(&mut self, id: u64) -> &mut Host {
        let seeds = VOTERS.map(|seed| (seed, "a".to_owned()));
        let mut settings = Settings::new(NodeId(id), HostRecord::at("a"), seeds.into());
        settings.listens = false;
        settings.is_embedded = self.kind == Kind::Seeds;
        settings.wording = settings.is_embedded.then(advice::wording);
        settings.kinds.insert(MACHINE.into());
        settings.versions.insert(MACHINE.into(), 1);
        let host = Host {
            keeper: Keeper::new(settings.clone(), self.now, 0, None),
            settings,
            records: BTreeMap::new(),
            local: Local::default(),
            follows_catalog: true,
            tracker: FirstLogTracker::new(advice::wording()),
            as_peer: Default::default(),
        };
        self.hosts.insert(NodeId(id), host);
        self.host(id)
    }

    /// Adds a host that has a copy of the catalog.
    pub(super) fn add_host(&mut self, id: u64, zone: &str) {
        let host = self.start_empty(id);
        host.records.insert(CopyId::CATALOG, record(NodeId(id)));
        host.settings.record.zone = zone.into();
        let order = Order::Add(NodeId(id), host.settings.record.clone());
        self.order(order);
    }

    pub(super) fn stop(&mut self, id: u64) {
        self.hosts.remove(&NodeId(id));
    }

    /// Starts a host again after a crash, with its present settings.
    pub(super) fn restart(&mut self, id: u64) {
        let now = self.now;
        let host = self.host(id);
        host.keeper = Keeper::new(host.settings.clone(), now, now.as_nanos(), None);
        self.run(1);
    }

    /// Restarts all hosts with other settings.
    pub(super) fn configure(&mut self, change: fn(&mut Settings)) {
        for id in VOTERS {
            change(&mut self.host(id.get()).settings);
            self.restart(id.get());
        }
    }

    pub(super) fn order(&mut self, order: Order) {
        self.catalog.apply(Timestamp::ZERO, order).unwrap();
    }

    pub(super) fn host(&mut self, id: u64) -> &mut Host {
        self.hosts.get_mut(&NodeId(id)).unwrap()
    }

    /// Returns the record of a host's copy of the subject.
    pub(super) fn copy(&mut self, host: u64) -> &mut CopyStatus {
        let subject = self.subject;
        self.host(host).records.get_mut(&subject).unwrap()
    }

    pub(super) fn each_copy(&mut self, change: fn(&mut CopyStatus)) {
        for id in VOTERS {
            change(self.copy(id.get()));
        }
    }

    /// Returns the catalog's entry for [`TENANT`].
    pub(super) fn log(&mut self) -> &mut Log {
        Arc::make_mut(self.catalog.logs.get_mut(&TENANT.log).unwrap())
    }

    /// Adds a finding that no record of this release shows.
    pub(super) fn add(&mut self, about: Subject, cause: Cause, level: Level) {
        self.added.push(advice::finding(about, cause, level));
    }

    pub(super) fn health(&self, id: NodeId) -> Health {
        let mut health = match self.kind {
            Kind::Peers => self.hosts[&id].as_peer.1.clone(),
            _ => self.hosts[&id].keeper.health(),
        };
        health.add(self.added.clone());
        if self.has_console {
            health.word_for_console(&advice::wording());
        }
        health
    }

    /// Lets the hosts exchange reports. Nobody carries out their orders, so a trouble lasts.
    pub(super) fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        let running: Vec<_> = self.hosts.keys().copied().collect();
        while self.now < end {
            self.now = self.now + TURN;
            for &id in &running {
                match self.kind {
                    Kind::Peers => self.turn_peer(id),
                    _ => self.turn_keeper(id),
                }
            }
        }
    }

    fn turn_peer(&mut self, own: NodeId) {
        let told = |host: &Host| {
            let bytes = host.as_peer.0.encode();
            assert!(bytes.len() < 256);
            Some(MemberReport::decode(&bytes))
        };
        let linked = self.hosts.iter().map(|(id, host)| (*id, told(host)));
        let linked = linked.collect();
        let host = self.hosts.get_mut(&own).unwrap();
        let mut state = state(&host.records[&CopyId::CATALOG]);
        if let Some(id) = self.unanswering.filter(|_| own == VOTERS[0]) {
            state
                .peers
                .push(Peer::new(id, LAST, self.now.since(Instant::ZERO)));
        }
        let first = FirstLog {
            own,
            policy: Policy::default(),
            state,
            is_stopping: false,
            refusals: host.local.refusals.iter().cloned().collect(),
            linked,
        };
        host.as_peer = host.tracker.update(self.now, first, None);
    }

    fn turn_keeper(&mut self, own: NodeId) {
        let mut host = self.hosts.remove(&own).unwrap();
        if host.follows_catalog {
            host.local.catalog = Some(self.catalog.clone().into());
        }
        for (id, record) in &host.records {
            let mut copy = CopyState::default();
            copy.is_open = true;
            copy.failure = record.halted.as_ref().map(ToString::to_string);
            copy.log = Some(state(record));
            host.local.copies.insert(*id, copy);
        }
        let clock = Clock {
            now: self.now,
            wall: Timestamp::ZERO,
        };
        for action in host.keeper.turn(clock, &host.local) {
            match action {
                Action::Send(to, bytes) => {
                    if let Some(other) = self.hosts.get_mut(&to) {
                        other.keeper.receive(self.now, own, &bytes);
                    }
                }
                Action::Read if host.follows_catalog => {
                    host.keeper.on_read(host.local.catalog.as_ref());
                }
                _ => {}
            }
        }
        self.hosts.insert(own, host);
    }
}

/// Returns the record of a healthy copy of 3 MiB.
fn record(id: NodeId) -> CopyStatus {
    let mut copy = CopyStatus::new(Status {
        role: if id == VOTERS[0] {
            RoleKind::Leader
        } else {
            RoleKind::Follower
        },
        epoch: Epoch::default(),
        leader: Some(VOTERS[0]),
        last: LAST,
        durable: LAST,
        committed: LAST,
        compacted: Position::ZERO,
        bytes: 0,
        configured: Position::ZERO,
    });
    copy.id = id;
    copy.bytes = 3 << 20;
    copy
}

pub(super) fn state(record: &CopyStatus) -> LogState {
    let members = Configuration::founding(&VOTERS, &[]);
    let mut state = LogState::of(record.clone(), members.into());
    state.history = Some(HISTORY);
    state
}
