//! Operators, who give the orders that the server would make of their commands.

use quorate_core::{Change, Member, NodeId, Policy, Position, ReadLevel, Timestamp};
use quorate_kv::Reply;
use quorate_kv::catalog::{Catalog, ClusterCatalog, ClusterOrder, DataSet, Goal, Order, ShardId};
use quorate_kv::reconciler::{Logs, moves};
use quorate_kv::store::Slots;
use quorate_placement::{CopyId, HostRecord, HostState, Order as Placing};

use crate::host::Process;
use crate::log::{FIRST, Request};
use crate::rare::Rare;
use crate::world::{Sim, World, ms};

/// Number of shards from which on no operator splits one.
const SHARDS_MAX: usize = 6;
/// Order that lets database 0 speak Redis Cluster.
const CLUSTER: ClusterOrder = ClusterOrder::Shards(Order::Cluster {
    data_set: 0,
    port_offset: 0,
});

pub(crate) async fn give_orders(sim: Sim) {
    let gap = sim.world().pick(&[600, 2500]).unwrap_or_default();
    while sim.world().is_busy() {
        sim.dawdle(ms(gap)).await;
        let (id, sim) = (sim.world().any_host(), sim.clone());
        let host = Process { sim, id };
        let order = match host.read_catalog(ReadLevel::Linearizable).await {
            Ok(Some(known)) => host.sim.world().draw_order(id, &known),
            Ok(None) => {
                let first = host.sim.world().first_order();
                host.give(&first).await;
                host.sim
                    .world()
                    .rng
                    .one_in(8)
                    .then_some(first)
                    .or(Some(CLUSTER))
            }
            Err(_) => continue,
        };
        // Without an order, it rebalances.
        let evens = order.is_none();
        if let Some(order) = order {
            let drains = matches!(order, ClusterOrder::Shards(Order::Drain(_, true)));
            if !host.give(&order).await || !drains {
                continue;
            }
            host.sleep(ms(20)).await;
        }
        let planned = host.sim.world().plan_moves(id, evens);
        for order in planned.unwrap_or_default() {
            let is_done = host.give(&order).await;
            let rare = if evens { Rare::Rebalance } else { Rare::Drain };
            host.sim.world().mark(rare, is_done);
        }
    }
}

impl Process {
    /// Returns `true` if the catalog is known to have taken the order.
    async fn give(&self, order: &ClusterOrder) -> bool {
        let reply = self.propose(ShardId::FIRST, order.encode()).await;
        matches!(reply, Ok(Reply::Integer(_)))
    }
}

impl World {
    /// Returns `true` while clients and operators send requests.
    pub(crate) fn is_busy(&self) -> bool {
        self.now < self.plan.heals
    }

    fn first_order(&self) -> ClusterOrder {
        if self.has_older_member() {
            return ClusterOrder::Shards(Order::Found(Policy::default()));
        }
        self.plan.goals.take_over(&self.logs[&FIRST].head.members)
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

    /// Returns an order for `host` to propose, or `None` for a rebalance.
    fn draw_order(&mut self, host: NodeId, known: &ClusterCatalog) -> Option<ClusterOrder> {
        let (catalog, voters) = (&known.catalog, self.logs[&FIRST].head.members.voters());
        let serving: Vec<_> = catalog.serving().collect();
        let (id, shard) = self.pick(&serving)?;
        let open: Vec<_> = catalog.open_changes().map(|it| it.0).collect();
        let (hosts, is_inherited) = (self.draw_hosts(), known.placement.is_inherited);
        let drain = |host, is_on| ClusterOrder::Shards(Order::Drain(host, is_on));
        let dead = self.dead_host.filter(|it| !catalog.drained.contains(it));
        self.check_mistakes(known, id, &hosts);
        let forgotten = catalog.changes.keys().next().map_or(0, |first| first - 1);
        let order = match self.rng.below(24) {
            // The end of a change may arrive however late.
            22.. if forgotten > 0 => ClusterOrder::Shards(Order::Finish(forgotten, Position::ZERO)),
            0..=11 if dead.is_some() => drain(dead?, true),
            0..=3 if serving.len() < SHARDS_MAX => {
                let mut goal = shard.as_goal(&voters);
                let lower = self.rng.below(goal.slots.len().into()) as u16;
                goal.slots = Slots::new(goal.slots.start() + lower, goal.slots.end());
                ClusterOrder::Copy(id, goal)
            }
            7 if self.is_stormy() && !is_inherited => {
                // An attempt for an earlier goal arrives late.
                let mut goal = shard.as_goal(&voters);
                goal.policy = self.draw_policy();
                ClusterOrder::Copy(id, goal)
            }
            0..=7 => ClusterOrder::Policy(shard.data_set, self.draw_policy(), voters.clone()),
            8..=11 => ClusterOrder::Move(id, hosts),
            12..=15 if !catalog.data_sets.contains_key(&1) => self.draw_data_set(host, &hosts),
            12 => ClusterOrder::Drop(1),
            13 if self.rng.one_in(3) => ClusterOrder::DefaultCopies(shard.data_set),
            13 if self.rng.one_in(2) => ClusterOrder::Copies(shard.data_set, hosts.len() as u64),
            13 => ClusterOrder::Place(vec![Placing::Copies(id.into(), hosts.len() as u64)]),
            14 => ClusterOrder::Place(vec![Placing::Manage(self.rng.one_in(2))]),
            15 => CLUSTER,
            16 | 17 if !catalog.drained.is_empty() => drain(*catalog.drained.first()?, false),
            16 | 17 => drain(hosts[0], true),
            18 | 19 if self.is_stormy() && !open.is_empty() => {
                ClusterOrder::Cancel(self.pick(&open)?)
            }
            20 | 21 if self.is_stormy() && !is_inherited => {
                // Its hosts may only be down or cut off.
                let logs = self.hosts[&host].driver.as_ref()?.keeper.health().logs;
                let lost = logs.iter().find(|it| it.live_copies == 0)?;
                ClusterOrder::GiveUp(lost.id.into(), hosts)
            }
            _ if is_inherited => return self.move_as_older_program(catalog),
            _ => return None,
        };
        if is_inherited {
            return older_order(catalog, order, &voters).map(ClusterOrder::Shards);
        }
        Some(order)
    }

    /// Checks that the catalog refuses wrong orders about a shard, whatever the server lets pass.
    fn check_mistakes(&mut self, known: &ClusterCatalog, id: ShardId, hosts: &[NodeId]) {
        let (catalog, shard) = (&known.catalog, &known.catalog.shards[&id]);
        let (start, end) = (shard.slots.start(), shard.slots.end());
        let goal = |start, end| Goal::new(Slots::new(start, end), shard.policy, hosts.to_vec());
        let own = |start, end| {
            Goal::new(
                Slots::new(start, end),
                shard.policy,
                shard.as_goal(hosts).hosts,
            )
        };
        let create = |number, shards| ClusterOrder::Create {
            number,
            data_set: catalog.data_sets[&shard.data_set],
            shards,
            copies: None,
        };
        let target = catalog.open_changes().find_map(|it| it.1.target);
        let mistakes = [
            ClusterOrder::Drop(0),
            ClusterOrder::Place(vec![Placing::Drop(id.into())]),
            ClusterOrder::GiveUp(target.unwrap_or(ShardId::FIRST), hosts.to_vec()),
            ClusterOrder::Move(target.unwrap_or(ShardId::new(u32::MAX)), hosts.to_vec()),
            ClusterOrder::Copy(id, own(start, end - 1)),
            ClusterOrder::Copy(id, own(start.checked_sub(1).unwrap_or(end), end)),
            create(shard.data_set, vec![goal(0, Slots::COUNT)]),
            create(2, vec![goal(0, 9), goal(8, Slots::COUNT)]),
        ];
        let Some(order) = self.pick(&mistakes) else {
            return;
        };
        if ClusterCatalog::apply(&mut Some(known.clone()), Timestamp::ZERO, order.clone()).is_ok() {
            self.fail(
                "the catalog refuses a wrong order (K6)",
                format_args!("{order:?}"),
            );
        }
    }

    /// Orders and cancels so many moves that the catalog forgets ended changes, while a `copy` is
    /// open or just cancelled.
    pub(crate) fn order_burst(&mut self, copy: u32) -> Option<()> {
        if self.rng.one_in(2) {
            self.give_at_once(ClusterOrder::Cancel(copy))?;
        }
        let catalog = self.catalog().catalog;
        let is_free = |id| id != ShardId::FIRST && catalog.change_of(id).is_none();
        let (id, shard) = catalog.serving().find(|it| is_free(it.0))?;
        self.trace(format_args!("a burst of {} moves begins", self.plan.burst));
        while self.plan.burst > 0 {
            let number = self.give_at_once(ClusterOrder::Move(id, shard.hosts.clone()))?;
            self.give_at_once(ClusterOrder::Cancel(number))?;
            self.plan.burst -= 1;
        }
        Some(())
    }

    /// Returns the number of the last change, if the catalog has taken the order.
    fn give_at_once(&mut self, mut order: ClusterOrder) -> Option<u32> {
        let (known, leader) = (self.catalog(), self.leader(FIRST)?);
        if known.placement.is_inherited {
            order = ClusterOrder::Shards(older_order(&known.catalog, order, &[])?);
        }
        let (reply, _) = self.submit(FIRST, leader, &Request::Command(order.encode()))?;
        matches!(reply, Reply::Integer(_)).then(|| self.catalog().catalog.last_change)
    }

    /// Returns the order that creates database 1, on these hosts or on as many that the planner chooses.
    fn draw_data_set(&mut self, host: NodeId, named: &[NodeId]) -> ClusterOrder {
        let (count, policy) = (1 + self.rng.below(2) as u16, self.draw_policy());
        let (is_chosen, copies) = (self.rng.one_in(2), named.len());
        let driver = self.hosts[&host].driver.as_ref().filter(|_| is_chosen);
        let chosen = driver.map(|it| it.keeper.forecast().hosts(count.into(), copies as u8, &[]));
        let chosen = chosen.filter(|all| 2 * all[0].len() > copies);
        let mut data_set = DataSet::default();
        data_set.is_cluster = count > 1 || self.rng.one_in(2);
        let goal = |at: u16| {
            let (size, hosts) = (Slots::COUNT / count, chosen.as_ref());
            let hosts = hosts.map_or(named, |all| &all[usize::from(at)]).to_vec();
            Goal::new(Slots::new(at * size, (at + 1) * size), policy, hosts)
        };
        ClusterOrder::Create {
            number: 1,
            data_set,
            shards: (0..count).map(goal).collect(),
            copies: chosen.is_some().then_some(copies as u8),
        }
    }

    /// Returns the moves of a drain, or with `evens` of a rebalance, as the keeper of `host` plans them.
    fn plan_moves(&mut self, host: NodeId, evens: bool) -> Option<Vec<ClusterOrder>> {
        let driver = self.hosts[&host].driver.as_ref()?;
        let known = driver.catalog().filter(|it| !it.placement.is_inherited)?;
        let is_free = !evens || known.catalog.open_changes().next().is_none();
        (driver.keeper.is_confirmed() && is_free).then_some(())?;
        let (orders, mut trial) = (moves(known, &driver.keeper, evens), Some(known.clone()));
        for order in &orders {
            if let Err(why) = ClusterCatalog::apply(&mut trial, Timestamp::ZERO, order.clone()) {
                self.fail("the catalog accepts each plan (K6)", format_args!("{why}"));
            }
        }
        Some(orders)
    }

    /// Takes a step of a move as a leader of version 0.1.2 does: the new hosts vote beside the old ones.
    fn move_as_older_program(&mut self, catalog: &Catalog) -> Option<ClusterOrder> {
        let (number, change) = catalog.due().find(|it| it.1.target.is_none())?;
        let id = CopyId::new(change.shard.into(), 0);
        let leader = self.leader(id).filter(|_| self.has_older_member())?;
        let (present, goal) = (self.logs[&id].head.members.clone(), &change.goal.hosts);
        if goal.iter().all(|it| present.votes(*it)) && !present.is_joint() {
            return Some(ClusterOrder::Shards(Order::Finish(number, Position::ZERO)));
        }
        let mut members = present.members().to_vec();
        members.retain(|it| !goal.contains(&it.id));
        members.extend(goal.iter().map(|it| match present.member(*it) {
            Some(_) => Member::voter(*it, ""),
            None => Member::learner(*it, ""),
        }));
        self.submit(id, leader, &Request::Reconfigure(Change::Set(members)));
        Some(ClusterOrder::Shards(Order::Start(number, leader)))
    }

    /// Does what needs an operator after the faults: gives up a shard on disk that has lost its only
    /// copy, ends a drain that leaves too few hosts, and adds a host that the takeover has left out.
    pub(crate) fn help(&mut self) -> Option<()> {
        let (known, leader) = (self.catalog(), self.leader(FIRST)?);
        (!known.placement.is_inherited).then_some(())?;
        let active: Vec<_> = known.placement.active().collect();
        let first = &self.logs[&FIRST];
        let is_removed = |host| known.placement.state_of(host) == HostState::Removed;
        // One that knows of no catalog runs no keeper, so it is not heard.
        let is_out = |host: &NodeId| {
            !first.head.members.contains(*host) && (!self.needs_keeper(*host) || is_removed(*host))
        };
        if let Some(host) = self.host_ids().into_iter().find(is_out) {
            let add = ClusterOrder::Place(vec![Placing::Add(host, HostRecord::default())]);
            self.submit(FIRST, leader, &Request::Command(add.encode()));
            let add = Change::Add(Member::learner(host, ""));
            self.submit(FIRST, leader, &Request::Reconfigure(add));
        }
        let order = known.placement.all_logs().find_map(|(id, log)| {
            let model = self.logs.get(&CopyId::new(id, log.birth));
            let is_lost = model.is_some_and(|it| it.floor > 0 && it.head.epoch == 0);
            if is_lost && !log.is_in_memory() {
                return Some(ClusterOrder::GiveUp(id.into(), vec![*active.first()?]));
            }
            let drained = known.catalog.drained.first();
            let host = drained.filter(|_| usize::from(log.copies) > active.len())?;
            Some(ClusterOrder::Shards(Order::Drain(*host, false)))
        })?;
        self.submit(FIRST, leader, &Request::Command(order.encode()));
        Some(())
    }
}

/// Returns the order that version 0.1.2 makes of the same command, if it knows that.
fn older_order(catalog: &Catalog, order: ClusterOrder, voters: &[NodeId]) -> Option<Order> {
    let goal = |id| catalog.shards[&id].as_goal(voters);
    let goals = match order {
        ClusterOrder::Shards(order) => return Some(order),
        ClusterOrder::Cancel(number) => return Some(Order::Undo(number, "cancelled".into())),
        ClusterOrder::Create {
            data_set, shards, ..
        } => {
            return Some(Order::Create {
                data_set: 1,
                shards,
                port_offset: 0,
                is_cluster: data_set.is_cluster,
            });
        }
        ClusterOrder::Copy(id, goal) => vec![(id, goal)],
        ClusterOrder::Move(id, hosts) => {
            vec![(id, Goal::new(goal(id).slots, goal(id).policy, hosts))]
        }
        ClusterOrder::Policy(number, policy, _) => (catalog.serving())
            .filter(|(_, it)| it.data_set == number && it.policy != policy)
            .map(|(id, it)| (id, Goal::new(it.slots, policy, goal(id).hosts)))
            .collect(),
        _ => return None,
    };
    let after = catalog.last_change;
    Some(Order::Change { after, goals })
}
