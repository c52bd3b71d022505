//! Comparison of what the hosts say with what becomes of writes through them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use tokio::task::spawn_local;

use super::{Fault, NOTICED_WITHIN, POLICIES, Scene};

/// Number of the rounds in one of which a host has to be right. A replacement may change the truth
/// during one.
const ROUNDS: usize = 3;

/// A host, and a log that is called through it.
pub(super) type Way = (u64, &'static str);

impl Scene<'_> {
    /// Writes to each log through each running host. Returns which writes have succeeded.
    pub(super) fn probe(&mut self) -> BTreeMap<Way, bool> {
        let outcomes = Rc::new(RefCell::new(BTreeMap::new()));
        for host in self.running() {
            let (shared, outcomes) = (Rc::clone(&self.shared), Rc::clone(&outcomes));
            self.world.on(host, async move |cluster| {
                for &name in shared.logs {
                    let (shared, outcomes) = (Rc::clone(&shared), Rc::clone(&outcomes));
                    let cluster = cluster.clone();
                    spawn_local(async move {
                        let is_done = shared.write(&cluster, name).await;
                        outcomes.borrow_mut().insert((host, name), is_done);
                    });
                }
                Ok(())
            });
        }
        self.world
            .wait_until("all probes end", || Rc::strong_count(&outcomes) == 1);
        outcomes.take()
    }

    fn says_it_serves(&mut self, (host, name): Way) -> bool {
        let health = self.world.health(host);
        health.is_some_and(|health| health.log(name).is_some_and(|log| log.serves))
    }

    /// Returns `true` if a host can call one that cannot report to it. It then knows nothing of the
    /// copies that take its writes.
    fn calls_unheard(&self, host: u64) -> bool {
        let mut faults = self.faults.iter();
        faults.any(|(other, fault)| match fault {
            Fault::Deaf => *other == host,
            Fault::Mute => *other != host,
            _ => false,
        })
    }

    /// Waits for as long as the cluster may take, and checks `serves` on each host. If only one
    /// host has a fault, the others have to serve each log that needs no more than a quorum.
    pub fn check_truth(&mut self) {
        self.world.wait(NOTICED_WITHIN);
        let mut right = BTreeSet::new();
        for round in 1..=ROUNDS {
            let outcomes = self.probe();
            for (&way @ (host, name), &is_done) in &outcomes {
                let has_quorum = self.faults.len() == 1
                    && !self.faults.contains_key(&host)
                    && POLICIES[..3].contains(&name);
                assert!(
                    is_done || !has_quorum,
                    "one bad disk or link stops no log: {name} fails on host {host}, which says: {}",
                    self.words_of(host)
                );
                if self.says_it_serves(way) == is_done || (is_done && self.calls_unheard(host)) {
                    right.insert(way);
                }
                assert!(
                    right.contains(&way) || round < ROUNDS,
                    "a log serves exactly if a write succeeds: through host {host}, {name} has \
                     done it: {is_done}. It says: {}",
                    self.words_of(host)
                );
            }
            if outcomes.keys().all(|way| right.contains(way)) {
                return;
            }
        }
    }

    /// Stops a host if it says that it may. Each log that took writes has to take them afterwards.
    pub fn check_stop(&mut self, host: u64) {
        if !self.running().contains(&host) {
            return;
        }
        let before = self.probe();
        self.stop_if_approved(host, &before);
    }

    /// Does the same with the outcomes of an earlier probe.
    pub(super) fn stop_if_approved(&mut self, host: u64, before: &BTreeMap<Way, bool>) {
        let answer = self
            .world
            .on(host, async |cluster| Ok(cluster.ok_to_stop().await));
        if answer.is_err() {
            return;
        }
        self.world.stop(host);
        self.world.wait(NOTICED_WITHIN);
        for (way @ (through, name), is_done) in self.probe() {
            // A host with a fault may have had its only way to the leader through the stopped one.
            let is_owed = before.get(&way) == Some(&true) && !self.faults.contains_key(&through);
            assert!(
                is_done || !is_owed,
                "an approved stop stops no log: {name} fails on host {through}, which says: {}",
                self.words_of(through)
            );
        }
        self.world.restart(host);
    }

    pub(super) fn words_of(&mut self, host: u64) -> String {
        let health = self.world.health(host);
        health.map_or_else(|| "nothing".to_owned(), |health| health.to_string())
    }
}
