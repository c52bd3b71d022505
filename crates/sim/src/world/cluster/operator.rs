//! Orders of an operator who does not wait for their results, and faults that only a cluster has.

use std::time::Duration;

use quorate_core::{
    Durability, NodeId, Policy, Protocol, ReadLevel, ReplicationMode, Rng, WriteAck,
};
use quorate_placement::{HostState, LogSpec, Order};

use super::delays::Delays;
use super::driver::{Awaited, KIND};
use super::machines::MachineFault;
use super::restores::Restores;
use super::switches::Switches;
use crate::checker::Verdict;
use crate::world::directory::Task;
use crate::world::{At, Event, World, id, index};
use crate::{ClusterFault, HOSTS_MAX, Moment};

pub(super) fn one_of<T: Clone>(rng: &mut Rng, all: &[T]) -> Option<T> {
    all.get(rng.below(all.len().max(1) as u64) as usize)
        .cloned()
}

/// Draws up to `count` different hosts.
pub(super) fn some_of(rng: &mut Rng, mut all: Vec<NodeId>, count: usize) -> Vec<NodeId> {
    let count = count.min(all.len());
    let mut draw = |_| all.swap_remove(rng.below(all.len() as u64) as usize);
    (0..count).map(&mut draw).collect()
}

impl World<'_> {
    pub(in crate::world) fn begin_cluster_fault(
        &mut self,
        fault: ClusterFault,
        lasts: Duration,
    ) -> Verdict {
        // Seeds that are lost before they have founded anything may as well found anew.
        let is_founded = self.cluster().truth.serial > 0;
        match fault {
            ClusterFault::Create(seed) => self.cluster_mut().orders.push((seed, true)),
            ClusterFault::Order(seed) => self.cluster_mut().orders.push((seed, false)),
            ClusterFault::Restore(seed) => self.cluster_mut().restores.planned.push(seed),
            ClusterFault::Switch(seed) => self.cluster_mut().switches.planned.push(seed),
            ClusterFault::Join(member) => self.switch_on(member),
            ClusterFault::Die(member) if is_founded => self.let_die(member),
            ClusterFault::Lose(member) if is_founded => self.lose_disk(member, lasts),
            ClusterFault::NewAddress(member) if is_founded => {
                self.crash(self.places[member], None);
                self.cluster_mut().places[member].address += "-moved";
                self.trace.mark("a host got another address");
            }
            ClusterFault::SlowApply(member) => {
                self.slow_machines(member, MachineFault::Slow(2 * lasts));
            }
            ClusterFault::HangingApply(member) => self.slow_machines(member, MachineFault::Hangs),
            ClusterFault::CopyDisk(member) => self.copy_disk(member),
            ClusterFault::Scene(scene) => self.cluster_mut().script.scene = Some(scene),
            ClusterFault::Overlap => self.cluster_mut().overlap.is_on = true,
            ClusterFault::Delays(seed) => self.cluster_mut().delays = Some(Delays::new(seed)),
            ClusterFault::Die(_) | ClusterFault::Lose(_) | ClusterFault::NewAddress(_) => {}
        }
        self.give_orders()
    }

    /// Gives the state machines of a member's logs a fault, until all faults end.
    fn slow_machines(&mut self, member: usize, fault: MachineFault) {
        let until = self.plan.heals;
        for at in self.logs_of(self.places[member]).skip(1) {
            self[at].copy.machine.set(fault, until);
        }
    }

    pub(super) fn switch_on(&mut self, member: usize) {
        let place = &mut self.cluster_mut().places[member];
        place.is_off = place.is_dead;
        self.mount(self.places[member]);
    }

    pub(super) fn switch_off(&mut self, member: usize) {
        self.cluster_mut().places[member].is_off = true;
        let survival = self.any_survival();
        self.lose_power(self.places[member], survival);
    }

    pub(super) fn let_die(&mut self, member: usize) {
        self.note_loss(member);
        self.switch_off(member);
        self.cluster_mut().places[member].is_dead = true;
    }

    pub(super) fn fill_disk(&mut self, member: usize, is_full: bool) {
        let host = &mut self.hosts[self.places[member]];
        host.disk.limit(is_full.then_some(0));
        host.full_until = if is_full { Moment(u64::MAX) } else { self.now };
    }

    /// Gives a member an empty disk, with which it starts after `wait`.
    pub(super) fn lose_disk(&mut self, member: usize, wait: Duration) {
        self.note_loss(member);
        self.lose(member);
        let host = self.places[member];
        (self.hosts[host].is_mounted, self.hosts[host].down_until) = (true, self.now.after(wait));
        self.after(wait, Event::Start(host));
    }

    /// Notes the logs that may rely on the disk of a member.
    pub(super) fn note_loss(&mut self, member: usize) {
        for at in self.logs_of(self.places[member]) {
            let has_copy = self[at].facts.may_be_there || self[at].copy.live_at.is_some();
            self.cluster_mut().logs[at.log].is_hit |= has_copy;
        }
    }

    /// Restarts a member, and copies its disk meanwhile if all its logs are whole.
    pub(super) fn copy_disk(&mut self, member: usize) {
        let host = self.places[member];
        let mut copied = self.cluster().images.iter();
        let is_first = copied.all(|it| self.hosts[*it].member != member);
        let is_plain = |at: At| match self[at].task {
            Task::Run => self[at].facts.is_whole() || self.is_in_memory(at.log),
            _ => !self[at].facts.may_be_there,
        };
        if is_first && self.runs(id(member)) && self.logs_of(host).all(is_plain) {
            let image = self.restart_with_copy(member);
            self.cluster_mut().images.push(image);
        }
    }

    /// Lets the operator give the orders that wait, and start the hosts that were added again
    /// or can reach no seed.
    pub(in crate::world) fn look_at_cluster(&mut self) -> Verdict {
        self.note_quorums();
        Restores::advance(self)?;
        Switches::advance(self)?;
        let members: Vec<_> = self
            .cluster()
            .truth
            .members()
            .map(|it| index(it.0))
            .collect();
        for host in members
            .into_iter()
            .map(|it| self.places[it])
            .collect::<Vec<_>>()
        {
            if !self.hosts[host].is_mounted {
                self.mount(host);
            }
        }
        for member in 0..self.places.len() {
            if self.has_outdated_seeds(member) {
                // It starts again with present hosts as its seeds.
                self.crash(self.places[member], None);
            }
            if let Some(listed) = self.address_to_return_to(member) {
                self.crash(self.places[member], None);
                self.cluster_mut().places[member].address = listed;
            }
        }
        self.give_orders()
    }

    /// Returns the address in the catalog, if the health of an empty host advises to start it there.
    fn address_to_return_to(&self, member: usize) -> Option<String> {
        let cluster = self.cluster();
        let listed = &cluster.truth.hosts.get(&id(member))?.record.address;
        if !cluster.lacks_name(member) || *listed == cluster.places[member].address {
            return None;
        }
        let driver = self.hosts[self.places[member]].driver.as_ref()?;
        let advice = format!("{listed}: start it at that address");
        let is_advised = driver.keeper.view().to_string().contains(&advice);
        is_advised.then(|| listed.clone())
    }

    fn give_orders(&mut self) -> Verdict {
        while let Some(&(seed, creates)) = self.cluster().orders.first()
            && let Some(host) = self.any_confirmed()
        {
            self.cluster_mut().orders.remove(0);
            let rng = &mut Rng::new(seed);
            let order = if creates {
                Some(self.draw_log(rng))
            } else {
                self.draw_order(rng)
            };
            let mut orders = Vec::from_iter(order);
            if self.plan.seed % 4 == 3 && self.places.len() <= HOSTS_MAX {
                orders.extend(super::readers::draw_order(rng, &self.cluster().truth));
            }
            self.propose(host, Awaited::Nothing, orders)?;
        }
        Ok(())
    }

    /// Returns a host that takes orders.
    pub(super) fn any_confirmed(&mut self) -> Option<usize> {
        let takes_orders = |host: &usize| {
            let (at, driver) = (At::only(*host), self.hosts[*host].driver.as_ref());
            let knows_hosts =
                |it: &quorate_placement::Keeper| it.catalog().hosts.len() >= self.cluster().seeds;
            self.is_active(at)
                && self.running(at).state.status.leader.is_some()
                && driver.is_some_and(|it| it.keeper.is_confirmed() && knows_hosts(&it.keeper))
        };
        let hosts: Vec<_> = self.places.iter().copied().filter(takes_orders).collect();
        one_of(&mut self.rng, &hosts)
    }

    /// Draws a log. Names repeat, so that some orders find theirs in use.
    pub(super) fn draw_log(&self, rng: &mut Rng) -> Order {
        let (cluster, mut policy) = (self.cluster(), Policy::default());
        policy.protocol = Protocol::ALL[rng.below(3) as usize];
        if rng.one_in(4) {
            policy.strategy = ReplicationMode::Auto;
        }
        if self.places.len() > HOSTS_MAX {
            return Order::create(rng.next().to_string(), KIND, LogSpec::new(policy));
        } else if rng.below(6) < self.share_in_memory() {
            policy.durability = Durability::Memory;
        } else if rng.one_in(4) && !policy.protocol.is_consensus() {
            // Its engines still wait for a quorum, or the checkers could not follow them.
            (policy.write_ack, policy.read_level) = (WriteAck::One, ReadLevel::Local);
        }
        let (spec, copies) = (
            LogSpec::new(policy),
            [1, 1, 2, 3, 3, 4][rng.below(6) as usize],
        );
        let spec = match rng.below(8) {
            0 => spec.hosts(some_of(rng, cluster.truth.active().collect(), copies)),
            1 => spec.leader_zone(format!("zone-{}", rng.below(3))),
            2 | 3 => spec.copies(copies),
            _ => spec,
        };
        Order::create(rng.below(12).to_string(), KIND, spec)
    }

    /// Draws an order, which the catalog may refuse.
    fn draw_order(&mut self, rng: &mut Rng) -> Option<Order> {
        let truth = &self.cluster().truth;
        let hosts: Vec<_> = truth.members().map(|it| it.0).collect();
        let log = one_of(rng, &truth.logs.keys().copied().collect::<Vec<_>>());
        let (host, copies) = (
            one_of(rng, &hosts)?,
            [1, 2, 3, 3, 3, 4][rng.below(6) as usize],
        );
        Some(match rng.below(16) {
            0 => Order::Drop(log?),
            1..=3 => Order::Copies(log?, copies as u64),
            4..=7 => Order::Move(log?, some_of(rng, hosts, copies)),
            8 => Order::Lead(log?, host),
            9 | 10 => Order::Host(host, HostState::Draining),
            11 => Order::Host(host, HostState::Leaving),
            12 if rng.one_in(2) => Order::Host(host, HostState::Removed),
            12 => Order::Voters([1, 3, 3, 5][rng.below(4) as usize]),
            13 => Order::Host(host, HostState::Active),
            14 if rng.one_in(2) => self.cluster_mut().versions.order(),
            _ => {
                let member = rng.below(self.places.len() as u64) as usize;
                let is_running = !self.cluster().places[member].is_off;
                self.cluster_mut().places[member].is_invited |= is_running;
                is_running.then(|| Order::Add(id(member), self.record_of(member)))?
            }
        })
    }
}
