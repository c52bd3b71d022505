//! One data set on more and more hosts, whose links are the bottleneck.

mod balance;

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Policy, Position, Rng, RoleKind, Ticket};
use quorate_engine::{Request, WriteKind};
use quorate_kv::catalog::{Catalog, Goal, Order, Shard, ShardId};
use quorate_kv::store::{Slots, slot_of};
use quorate_switch::SwitchableLog;

use crate::cluster::{ClientEvent, Cluster, id, index};
use crate::condition::{Condition, MEASURED, RETRY, ROOM, WARM_UP};
use crate::machine::Writes;
use crate::member::Storage;
use crate::run::start;

/// Numbers of hosts that the page shows.
pub const HOSTS: [usize; 5] = [3, 6, 12, 24, 48];
/// Shards for each host. A fixed number would flatter growth: three hosts would pay for the
/// heartbeats of all shards that 48 need.
const SHARDS_PER_HOST: usize = 2;
const COPIES: usize = 3;
const DATA_SET: u16 = 1;

/// Result for one size of the cluster.
#[derive(Debug)]
pub struct Size {
    /// Number of hosts.
    pub hosts: usize,
    /// Acknowledged writes per second.
    pub rate: f64,
    /// Share of the acknowledged writes that the fullest host has, from 0 to 1.
    pub share: f64,
}

/// Returns the network and the load for so many hosts.
pub fn condition(hosts: usize) -> Condition {
    Condition {
        mbit: 10,
        value: 10_000,
        clients: 16 * hosts,
        ..Condition::new("growth", hosts, ROOM)
    }
}

/// Creates the data set on three hosts. For each number of hosts, which is three times a power of
/// two, it splits the shards, rebalances and measures.
pub fn measure(sizes: &[usize]) -> Vec<Size> {
    let mut catalog = create((SHARDS_PER_HOST * COPIES) as u16);
    let grow = |hosts: &usize| {
        while catalog.shards.len() < SHARDS_PER_HOST * hosts {
            split_all(&mut catalog);
        }
        let goals = balance::moves(&catalog, &ids(*hosts));
        complete(&mut catalog, goals);
        run(&catalog, *hosts)
    };
    sizes.iter().map(grow).collect()
}

/// Measures one log on three hosts.
pub fn unsharded() -> Size {
    run(&create(1), COPIES)
}

fn ids(hosts: usize) -> Vec<NodeId> {
    (0..hosts).map(id).collect()
}

fn apply(catalog: &mut Catalog, order: Order) {
    let mut state = Some(Arc::new(std::mem::take(catalog)));
    Catalog::apply(&mut state, order).expect("the planner makes valid orders");
    *catalog = Arc::unwrap_or_clone(state.expect("no order removes the catalog"));
}

/// Returns a catalog that has only the data set, with so many shards on three hosts.
fn create(count: u16) -> Catalog {
    let mut catalog = Catalog::default();
    let bound = |at: u16| (u32::from(Slots::COUNT) * u32::from(at) / u32::from(count)) as u16;
    let goal = |at| {
        let slots = Slots::new(bound(at), bound(at + 1));
        Goal::new(slots, Policy::default(), ids(COPIES))
    };
    let order = Order::Create {
        data_set: DATA_SET,
        shards: (0..count).map(goal).collect(),
        port_offset: 0,
        is_cluster: true,
    };
    apply(&mut catalog, order);
    catalog
}

fn split_all(catalog: &mut Catalog) {
    let upper_half = |(id, shard): (ShardId, &Shard)| {
        let (mut goal, slots) = (shard.as_goal(&[]), shard.slots);
        goal.slots = Slots::new(slots.start().midpoint(slots.end()), slots.end());
        (id, goal)
    };
    let goals = catalog.serving().map(upper_half).collect();
    complete(catalog, goals);
}

/// Opens changes, and completes them at once.
fn complete(catalog: &mut Catalog, goals: Vec<(ShardId, Goal)>) {
    let after = catalog.last_change;
    apply(catalog, Order::Change { after, goals });
    for change in after + 1..=catalog.last_change {
        apply(catalog, Order::Finish(change, Position::ZERO));
    }
}

/// Founds the shards where the catalog has them, and measures them.
fn run(catalog: &Catalog, hosts: usize) -> Size {
    let condition = condition(hosts);
    let goals = catalog.serving().map(|(_, shard)| shard.as_goal(&[]));
    let mut shards = Shards {
        condition: &condition,
        cluster: Cluster::new(&condition),
        goals: goals.collect(),
        last_ticket: Ticket::ZERO,
        rng: Rng::new(2),
        acknowledged: Vec::new(),
    };
    shards.found();
    shards.load(WARM_UP);
    let before = shards.acknowledged.len();
    shards.load(MEASURED);
    let rate = (shards.acknowledged.len() - before) as f64 / MEASURED.as_secs_f64();
    // Without clients, the followers catch up.
    shards.idle();
    let fullest = (0..hosts).map(|host| shards.writes_on(host)).max();
    let share = fullest.unwrap_or(0) as f64 / shards.acknowledged.len() as f64;
    Size { hosts, rate, share }
}

/// Logs of the data set, and their clients.
struct Shards<'a> {
    condition: &'a Condition,
    cluster: Cluster<SwitchableLog>,
    /// Slots and hosts of each log, with its leader first.
    goals: Vec<Goal>,
    last_ticket: Ticket,
    rng: Rng,
    acknowledged: Vec<Ticket>,
}

impl Shards<'_> {
    /// Starts all logs, gives them their planned leaders, and wakes the clients.
    fn found(&mut self) {
        let mut planned = Vec::new();
        for (log, Goal { policy, hosts, .. }) in self.goals.iter().enumerate() {
            for id in hosts {
                let member = start(
                    *policy,
                    *id,
                    (hosts, &[]),
                    0,
                    Storage::empty(),
                    self.cluster.now,
                );
                planned.push((self.cluster.start(log, *id, member), hosts[0]));
            }
        }
        self.idle();
        for (member, leader) in planned {
            if self.cluster.members[member].replica().status().role == RoleKind::Leader {
                let transfer = Request::Transfer(Ticket::ZERO, Some(leader));
                self.cluster.request(member, transfer);
            }
        }
        self.idle();
        for client in 0..self.condition.clients {
            self.cluster.wake_client(self.cluster.now, client);
        }
    }

    /// Lets two seconds pass without new requests.
    fn idle(&mut self) {
        let end = self.cluster.now + Duration::from_secs(2);
        while self.cluster.next(end).is_some() {}
    }

    /// Lets the clients write. They are all alike, so it does not matter whose answer arrives.
    fn load(&mut self, time: Duration) {
        let end = self.cluster.now + time;
        while let Some(event) = self.cluster.next(end) {
            match event {
                ClientEvent::Ready(_) => self.write(),
                ClientEvent::Answered(answer) if answer.error.is_none() => {
                    self.acknowledged.push(answer.ticket);
                    self.write();
                }
                ClientEvent::Answered(_) => self.cluster.wake_client(self.cluster.now + RETRY, 0),
            }
        }
    }

    /// Sends a write of a random key to the planned leader of its shard.
    fn write(&mut self) {
        let slot = slot_of(&self.rng.below(u64::MAX).to_le_bytes());
        let log = self.goals.iter().position(|goal| goal.slots.contains(slot));
        let log = log.expect("each slot has a shard");
        let member = self.cluster.hosts[index(self.goals[log].hosts[0])].members[&log];
        self.last_ticket = self.last_ticket.next();
        let ticket = self.last_ticket;
        let command = Writes::command(ticket.0, self.condition.value);
        self.cluster
            .request(member, Request::Write(ticket, WriteKind::Plain, command));
    }

    /// Returns the number of acknowledged writes that the logs of a host have applied.
    fn writes_on(&self, host: usize) -> usize {
        let writes_in = |member: &usize| {
            let machine = self.cluster.members[*member].replica().machine();
            let tickets = self.acknowledged.iter();
            tickets.filter(|ticket| machine.contains(ticket.0)).count()
        };
        self.cluster.hosts[host]
            .members
            .values()
            .map(writes_in)
            .sum()
    }
}
