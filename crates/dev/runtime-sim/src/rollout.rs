//! A tenant with [leases](crate::leases), whose hosts get its second release under faults.
//!
//! Each host gets that release when it starts again, whatever has ended it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::{Outcome, Simulation};
use quorate::{
    Client, ClientError, Cluster, ClusterConfig, DropOptions, ErrorKind, LogSpec, ReadLevel,
    Timestamp,
};
use quorate_node::runtime::simulated::{own_id, reach, root, wall_time};
use tokio::time::{sleep, timeout};

use crate::dice::Dice;
use crate::errors::check_kind;
use crate::leases::{Ends, Grant, Leases};

pub(crate) const LEASES: &str = "leases";
const LEASE_MILLIS_MAX: u64 = 4000;
/// Largest difference between the wall clocks of two hosts, with a margin.
const SKEW_MILLIS: u64 = 300;
/// Time after its end in which a settled cluster has let a lease expire, and has told a watch.
const EXPIRED_WITHIN: Duration = Duration::from_secs(3);

pub(crate) struct Rollout {
    dice: Rc<Dice>,
    spec: LogSpec,
    hosts: u64,
    /// The hosts that have started at least once.
    started: RefCell<BTreeSet<u64>>,
    /// The hosts that run the first release, or have ended with it.
    old: RefCell<BTreeSet<u64>>,
    /// `true` once somebody has asked for the switch.
    is_asked: Cell<bool>,
    /// `true` once somebody was told that the second version is in force.
    is_switched: Cell<bool>,
    sent: Cell<u64>,
    granted: RefCell<Ends>,
}

impl Rollout {
    pub(crate) fn new(dice: &Rc<Dice>, hosts: u64) -> Rc<Self> {
        Rc::new(Self {
            dice: Rc::clone(dice),
            spec: LogSpec::new(dice.policy()),
            hosts,
            started: RefCell::default(),
            old: RefCell::new((1..=hosts).filter(|_| dice.one_in(2)).collect()),
            is_asked: Cell::default(),
            is_switched: Cell::default(),
            sent: Cell::default(),
            granted: RefCell::default(),
        })
    }

    /// Adds the release with which the calling host starts.
    pub(crate) fn install(&self, config: ClusterConfig) -> ClusterConfig {
        if !self.started.borrow_mut().insert(own_id()) {
            self.old.borrow_mut().remove(&own_id());
        }
        if self.is_old() {
            config.machine(LEASES, Leases::<1>::default)
        } else {
            config.machine(LEASES, Leases::<2>::default)
        }
    }

    fn is_old(&self) -> bool {
        self.old.borrow().contains(&own_id())
    }

    /// Runs the callers of one host.
    pub(crate) async fn on_host(self: Rc<Self>, cluster: Cluster) {
        if self.is_old() {
            self.call::<1>(&cluster).await;
        } else {
            tokio::join!(self.call::<2>(&cluster), self.ask_for_switch(&cluster));
        }
    }

    async fn call<const RELEASE: u16>(&self, cluster: &Cluster) {
        while !self.dice.is_calm.get() {
            let call = async {
                let log = cluster.create::<Leases<RELEASE>>(LEASES, self.spec.clone());
                let log = log.await.ok()?;
                let outcome = match self.dice.below(3) {
                    0 => self.read(&log).await,
                    _ => self.grant(&log).await,
                };
                outcome.err().filter(|error| !error.may_have_applied())
            };
            if let Some(Some(error)) = self.dice.mistreat(call).await {
                check_kind(error.kind(), &error);
            }
            sleep(self.dice.millis(700 * self.hosts)).await;
        }
    }

    async fn ask_for_switch(&self, cluster: &Cluster) {
        while !self.dice.is_calm.get() && !self.is_switched.get() {
            sleep(self.dice.millis(4000 * self.hosts)).await;
            self.dice.mistreat(self.switch(cluster)).await;
        }
    }

    async fn switch(&self, cluster: &Cluster) {
        self.is_asked.set(true);
        match cluster.switch_version::<Leases<2>>().await {
            Ok(true) => self.on_switched(),
            Ok(false) => reach("a switch of the version waits"),
            Err(_) => {}
        }
    }

    fn on_switched(&self) {
        let old = self.old.borrow();
        assert!(
            self.is_asked.get() && old.is_empty(),
            "a switch waits for its order, and for all hosts: {old:?} have the first release"
        );
        if !self.is_switched.replace(true) && !self.dice.is_calm.get() {
            reach("a version is switched under faults");
        }
    }

    async fn grant<const RELEASE: u16>(
        &self,
        log: &Client<Leases<RELEASE>>,
    ) -> Result<(), ClientError> {
        self.sent.update(|sent| sent + 1);
        let grant = Grant {
            id: self.sent.get(),
            millis: self.dice.below(LEASE_MILLIS_MAX),
            version: if self.dice.one_in(2) { 1 } else { RELEASE },
        };
        let granted = match log.execute(&grant).await {
            // A host that is cut off may not know of the switch.
            Err(error) if error.kind() == ErrorKind::Version && grant.version > 1 => return Ok(()),
            outcome => outcome?.reply,
        };
        if granted.version > 1 {
            self.on_switched();
        }
        self.granted.borrow_mut().insert(grant.id, granted.end);
        Ok(())
    }

    async fn read<const RELEASE: u16>(
        &self,
        log: &Client<Leases<RELEASE>>,
    ) -> Result<(), ClientError> {
        let granted = self.granted.borrow().clone();
        let ends = log.query(&()).await?.reply;
        let latest = Timestamp(wall_time().as_millis() as u64 + SKEW_MILLIS);
        for (id, end) in granted {
            assert!(
                end <= latest || ends.get(&id) == Some(&end),
                "nothing expires early: lease {id} lasts until {end:?}, and is gone by {latest:?}"
            );
        }
        Ok(())
    }

    /// Updates the hosts that no fault has ended. A switch that waits for them is an unmet goal.
    pub(crate) fn finish(&self, world: &mut Simulation) {
        let old = self.old.borrow().clone();
        for host in old {
            world.restart(host);
        }
    }

    /// Checks a settled cluster: the switch holds for all logs, and leases expire without a command.
    pub(crate) async fn check(&self, cluster: &Cluster) -> Outcome {
        let log = cluster.create(LEASES, self.spec.clone()).await?;
        let backup = root().join(LEASES);
        self.grant::<2>(&log).await?;
        cluster.backup(LEASES, ReadLevel::Local, &backup).await?;
        self.is_asked.set(true);
        assert!(
            cluster.switch_version::<Leases<2>>().await?,
            "a switch waits only for hosts that are silent or old"
        );
        self.on_switched();
        check_version(&log, 2).await?;

        let name = "further leases";
        let spec = LogSpec::new(self.dice.policy());
        let further = if self.dice.one_in(2) {
            cluster.create(name, spec).await?
        } else {
            cluster.restore(name, spec, &backup).await?
        };
        check_version(&further, 1 + self.dice.below(2) as u16).await?;
        let options = DropOptions::default().unarchived();
        cluster.drop_with(name, options).await?;

        let mut watch = log.watch(&());
        let expiry = async {
            while !watch.next().await?.reply.is_empty() {}
            Ok(())
        };
        let limit = Duration::from_millis(LEASE_MILLIS_MAX) + EXPIRED_WITHIN;
        let expired = timeout(limit, expiry).await;
        expired.expect("leases expire without a command")
    }
}

/// Checks that the second version applies the next command, which needs this `version`.
pub(crate) async fn check_version(log: &Client<Leases<2>>, version: u16) -> Outcome {
    let grant = Grant {
        id: 0,
        millis: 500,
        version,
    };
    let granted = log.execute(&grant).await?.reply;
    assert!(
        granted.version == 2,
        "a switch holds for all logs of its kind: {grant:?} gets {granted:?}"
    );
    Ok(())
}
