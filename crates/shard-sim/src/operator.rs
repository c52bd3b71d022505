//! Operators, who give the orders that the server would make of their commands.

use std::sync::Arc;

use quorate_core::{NodeId, Policy, ReadLevel};
use quorate_kv::Reply;
use quorate_kv::catalog::{Catalog, Goal, Order, ShardId};
use quorate_kv::reconciler::Logs;
use quorate_kv::store::{ShardCommand, Slots};

use crate::clients::DATA_SETS;
use crate::host::Process;
use crate::rare::Rare;
use crate::world::{Sim, World, ms};

/// Number of shards from which on none is split.
const SHARDS_MAX: usize = 6;

pub(crate) async fn give_orders(sim: Sim) {
    let gap = sim.world().pick(&[600, 2500]).unwrap_or_default();
    while sim.world().is_busy() {
        sim.dawdle(ms(gap)).await;
        let id = sim.world().any_host();
        let (host, first) = (
            Process {
                sim: sim.clone(),
                id,
            },
            ShardId::FIRST,
        );
        let read = host.read(first, ReadLevel::Linearizable, |store, _| {
            store.catalog().cloned()
        });
        let (orders, rare) = match read.await {
            Ok(Some(catalog)) => sim.world().draw_orders(catalog).unwrap_or_default(),
            Ok(None) => {
                let cluster = Order::Cluster {
                    data_set: 0,
                    port_offset: 0,
                };
                (vec![Order::Found(Policy::default()), cluster], None)
            }
            Err(_) => continue,
        };
        for order in orders {
            let opens = matches!(&order, Order::Change { goals, .. } if !goals.is_empty());
            let reply = host
                .propose(first, ShardCommand::Catalog(order).encode())
                .await;
            if let (Ok(Reply::Integer(_)), Some(rare)) = (reply, rare) {
                sim.world().mark(rare, opens);
            }
        }
    }
}

impl World {
    /// Returns `true` while clients and operators send requests.
    pub(crate) fn is_busy(&self) -> bool {
        self.now < self.plan.heals
    }

    fn draw_policy(&mut self) -> Policy {
        let all = [
            "raft",
            "paxos/pull",
            "primary-backup/push/one/local",
            "primary-backup/pull/one/local",
        ];
        let kind = self.rng.below(if self.plan.has_weak_logs { 6 } else { 2 }) as usize;
        let mut policy: Policy = all[kind % 4].parse().expect("a policy");
        if kind >= 4 {
            policy.durability = quorate_core::Durability::Memory;
        }
        policy
    }

    fn draw_hosts(&mut self) -> Vec<NodeId> {
        let mut all = self.host_ids();
        let count = self.pick(&[1, 2, 3, 3, 3, 4]).unwrap_or_default();
        let draw = |_| all.swap_remove(self.rng.below(all.len() as u64) as usize);
        (0..self.hosts.len().min(count)).map(draw).collect()
    }

    /// Returns the orders for one command, and the rare state that they reach if they open changes.
    fn draw_orders(&mut self, mut catalog: Arc<Catalog>) -> Option<(Vec<Order>, Option<Rare>)> {
        let voters = self.logs[&ShardId::FIRST].head.members.voters();
        let serving: Vec<_> =
            (catalog.serving().map(|(id, it)| (id, it.as_goal(&voters)))).collect();
        let (id, mut goal) = self.pick(&serving)?;
        let after = catalog.last_change;
        let change = |goals| Order::Change { after, goals };
        let order = match self.rng.below(16) {
            0..=2 if serving.len() < SHARDS_MAX => {
                let lower = self.rng.below(goal.slots.len().into()) as u16;
                goal.slots = Slots::new(goal.slots.start() + lower, goal.slots.end());
                change(vec![(id, goal)])
            }
            0..=5 => {
                let (policy, data_set) = (self.draw_policy(), catalog.shards[&id].data_set);
                let differs = |(id, goal): &(ShardId, Goal)| {
                    catalog.shards[id].data_set == data_set && goal.policy != policy
                };
                let goals = serving.into_iter().filter(differs);
                change(
                    goals
                        .map(|(id, it)| (id, Goal::new(it.slots, policy, it.hosts)))
                        .collect(),
                )
            }
            6..=9 => {
                goal.hosts = self.draw_hosts();
                change(vec![(id, goal)])
            }
            10 => {
                let size = (1 + self.rng.below(2) as u16, self.draw_hosts().len());
                Order::Create {
                    data_set: self.rng.below(DATA_SETS.into()) as u16,
                    shards: catalog.place(self.draw_policy(), size, &self.host_ids())?,
                    port_offset: 0,
                    is_cluster: true,
                }
            }
            11 if !catalog.drained.is_empty() => Order::Drain(*catalog.drained.first()?, false),
            kind @ (11 | 12) => {
                let drained = (kind == 11).then(|| self.any_host());
                Arc::make_mut(&mut catalog).drained.extend(drained);
                let plan = catalog.rebalance((&self.host_ids(), &voters), drained.is_none());
                let plan = change(
                    plan.ok()
                        .filter(|_| catalog.open_changes().next().is_none())?,
                );
                if let Err(why) = Catalog::apply(&mut Some(catalog), plan.clone()) {
                    self.fail("the catalog accepts each plan (K6)", format_args!("{why}"));
                }
                let drain = drained.map(|host| Order::Drain(host, true));
                let rare = drained.map_or(Rare::Rebalance, |_| Rare::Drain);
                return Some((drain.into_iter().chain([plan]).collect(), Some(rare)));
            }
            _ => {
                let (number, _) = catalog.due().next().filter(|_| self.is_stormy())?;
                Order::Undo(number, "an operator has cancelled it".into())
            }
        };
        Some((vec![order], None))
    }
}
