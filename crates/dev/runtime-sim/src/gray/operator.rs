//! An operator who knows nothing but the next steps of the health, and which hosts are dead.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate::{Cluster, Finding, Health, NodeId};
use quorate_placement::{LogId, Step};

use super::hosts::{Salvage, backup_file, spec};
use super::{Fault, POLICIES, SECOND, Scene};
use crate::list::List;

/// Time between two steps. An eager operator would hide a cluster that fails to heal itself.
const PAUSE: Duration = Duration::from_secs(12);
/// Number of pauses after which all goals have to be met.
const PAUSES_MAX: usize = 40;

impl Scene<'_> {
    /// Takes steps until all hosts say that the goals are met, and then checks the writes. Returns
    /// the steps.
    pub fn follow_steps(&mut self) -> Vec<Step> {
        let mut taken = Vec::new();
        for pause in 0.. {
            let healths = self.running().into_iter();
            let healths = healths.filter_map(|host| Some((host, self.world.health(host)?)));
            let mut healths: Vec<_> = healths.collect();
            let Some((host, health)) = healths.iter().find(|(_, health)| !health.is_settled())
            else {
                break;
            };
            assert!(
                pause < PAUSES_MAX,
                "the next steps meet all goals: after {taken:?}, host {host} says: {health}"
            );
            // Any host may be the one whose page is open.
            let first = self.world.random(healths.len() as u64) as usize;
            healths.rotate_left(first);
            let mut steps = healths.iter();
            taken.extend(steps.find_map(|(viewer, health)| self.take_any(*viewer, health)));
            self.world.wait(PAUSE);
        }
        self.check_writes(&taken);
        taken
    }

    /// Takes a step of some finding. No order among the findings is promised.
    fn take_any(&mut self, viewer: u64, health: &Health) -> Option<Step> {
        let mut findings: Vec<_> = health.findings.iter().collect();
        let first = self.world.random(findings.len().max(1) as u64) as usize;
        findings.rotate_left(first);
        let mut steps = findings.into_iter().flat_map(Finding::steps);
        steps.find(|step| self.take(viewer, health, step))
    }

    fn check_writes(&mut self, taken: &[Step]) {
        let is_rescue = |step: &Step| matches!(step, Step::Rescue { .. } | Step::RescueAll(_));
        let was_rescued = taken.iter().any(is_rescue);
        let healthy = self.running().into_iter().rev();
        let host = healthy.min_by_key(|host| self.faults.contains_key(host));
        let shared = Rc::clone(&self.shared);
        self.world
            .on(host.expect("a host runs"), async move |cluster| {
                for (number, &name) in shared.logs.iter().enumerate() {
                    let serves = shared.write(&cluster, name).await;
                    assert!(serves, "a log that meets its goals serves: {name}");
                    let may_lose = was_rescued || number > 3;
                    shared.check(&cluster, name, may_lose).await?;
                }
                Ok(())
            });
    }

    /// Returns `false` if the step would change nothing, or is none that this operator can take.
    fn take(&mut self, viewer: u64, health: &Health, step: &Step) -> bool {
        let name_of = |id: LogId| {
            let log = health.logs.iter().find(|log| log.id == id)?;
            POLICIES.into_iter().find(|name| *name == log.name)
        };
        let all: Vec<_> = (1..=self.hosts).map(NodeId).collect();
        match step {
            Step::Start(hosts) => self.end_fault(&hosts.0, &[Fault::Down]),
            Step::StartPrimary => self.end_fault(&all, &[Fault::Down]),
            Step::StartSubstitute => self.end_fault(&all, &[Fault::Dead]),
            // Each of these cuts a link of every host.
            Step::CheckLinks(_) => {
                self.end_fault(&all, &[Fault::Deaf, Fault::Mute, Fault::Isolated])
            }
            Step::CheckDisk(hosts) => self.end_fault(&hosts.0, &[Fault::HungDisk, Fault::SlowDisk]),
            Step::Relieve(hosts) => self.end_fault(&hosts.0, &[Fault::Late]),
            Step::AddHost => {
                self.shared.start(self.world, 1);
                self.hosts += 1;
                true
            }
            &Step::Drain(host) if self.is_dead(host) => self.order(viewer, async move |cluster| {
                cluster.drain(host).await.is_ok()
            }),
            &Step::Remove(host) if self.is_dead(host) => self.order(viewer, async move |cluster| {
                cluster.remove(host).await.is_ok()
            }),
            &Step::Promote { log, .. } if self.runs_unheard(health, log) => false,
            &Step::Promote { log, host } => name_of(log).is_some_and(|name| {
                self.order(host.get(), async move |cluster| {
                    cluster.promote(name, false).await.is_ok()
                })
            }),
            Step::Rescue { log, loss } => name_of(*log).is_some_and(|name| {
                self.salvage(loss.best.get(), Salvage::Log(name));
                self.world.restart(loss.best.get());
                self.order(loss.best.get(), async move |cluster| {
                    let restored =
                        cluster.restore_replacing::<List>(name, spec(name), backup_file());
                    restored.await.is_ok()
                })
            }),
            Step::RescueAll(loss) => self.rescue_all(loss.best.get()),
            _ => false,
        }
    }

    /// Returns `true` if a host of a log runs, although the health calls it silent.
    fn runs_unheard(&mut self, health: &Health, log: LogId) -> bool {
        let running = self.running();
        let mut silent = health.hosts.iter().filter(|host| !host.is_heard);
        let holders = health.log_with_id(log).map_or(&[][..], |log| &log.hosts);
        silent.any(|host| holders.contains(&host.id) && running.contains(&host.id.get()))
    }

    fn is_dead(&self, host: NodeId) -> bool {
        self.faults.get(&host.get()) == Some(&Fault::Dead)
    }

    /// Ends the fault of one of these hosts, if it is of these kinds.
    fn end_fault(&mut self, hosts: &[NodeId], kinds: &[Fault]) -> bool {
        let named: BTreeSet<_> = hosts.iter().map(|host| host.get()).collect();
        let mut faults = self.faults.iter();
        let found = faults.find(|(host, fault)| named.contains(host) && kinds.contains(fault));
        let Some((&host, &fault)) = found else {
            return false;
        };
        self.faults.remove(&host);
        match fault {
            Fault::Down => self.world.restart(host),
            Fault::Dead => {
                self.world.wipe(host);
                self.world.restart(host);
            }
            Fault::Deaf | Fault::Mute | Fault::Isolated => self.world.mend_links(host),
            _ => self.world.mend_machine(host),
        }
        true
    }

    /// Returns `true` if a host runs, and has carried the order out.
    fn order(&mut self, host: u64, call: impl AsyncFnOnce(Cluster) -> bool + 'static) -> bool {
        self.faults.get(&host) != Some(&Fault::Dead)
            && self
                .world
                .on(host, async move |cluster| Ok(call(cluster).await))
    }

    fn salvage(&mut self, host: u64, work: Salvage) {
        self.shared.salvage.set(Some((host, work)));
        self.world.restart(host);
        let salvage = &self.shared.salvage;
        self.world
            .wait_until("the logs are saved", || salvage.get().is_none());
    }

    fn rescue_all(&mut self, kept: u64) -> bool {
        (1..=self.hosts).for_each(|host| self.world.stop(host));
        self.salvage(kept, Salvage::All);
        (1..=self.hosts).for_each(|host| self.world.wipe(host));
        self.faults.clear();
        self.world.heal();
        self.world.wait(SECOND);
        let archive = self.shared.archive.clone();
        self.world.on(kept, async move |cluster| {
            cluster.restore_all(&archive).await?;
            Ok(true)
        })
    }
}
