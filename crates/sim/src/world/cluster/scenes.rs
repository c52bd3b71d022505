//! Draws the cues of each [`Scene`].

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Rng};
use quorate_placement::{HostState, Order};

use super::operator::some_of;
use super::script::{Cue, wait};
use super::stalls::Stall;
use super::stops::PlannedStop;
use crate::Scene;
use crate::plan::cut;
use crate::world::{World, id, index};

impl World<'_> {
    pub(super) fn draw_scene(&mut self, scene: Scene) -> Vec<Cue> {
        let (mut rng, usable) = (self.rng.fork(), self.usable());
        let host = self.pick(&usable);
        let all = (0..self.places.len()).map(id);
        let (running, spares): (Vec<_>, Vec<_>) = all.partition(|it| self.runs(*it));
        let (joins, voters) = (spares.into_iter().map(Cue::Start), self.voters());
        let mut cues = match scene {
            Scene::Restarts => {
                let restart = |it: &NodeId| [Cue::Stop(*it), wait(1), Cue::Start(*it), wait(2)];
                [Cue::Freeze]
                    .into_iter()
                    .chain(running.iter().flat_map(restart))
                    .collect()
            }
            Scene::Outage => self.outage(&mut rng, &running),
            Scene::Death if rng.one_in(3) => {
                // The journal may find some room once more.
                let full = [Cue::Exhausted(host), wait(2), Cue::Exhausted(host), wait(2)];
                [Cue::Fill(host, true)]
                    .into_iter()
                    .chain(full)
                    .chain([Cue::Probe, Cue::Relieved(host), Cue::Fill(host, false)])
                    .collect()
            }
            Scene::Death => [Cue::Die(host)].into_iter().chain(joins.take(1)).collect(),
            Scene::HostDown => self.host_down(&mut rng, host),
            Scene::NoCatalog => {
                let count = voters.len().div_ceil(2);
                let lost = some_of(&mut rng, voters, count);
                let (stops, starts) = (running.iter().copied().map(Cue::Stop), running.iter());
                let starts = starts
                    .filter(|it| !lost.contains(it))
                    .copied()
                    .map(Cue::Start);
                let rest = [Cue::Serve]
                    .into_iter()
                    .chain(lost.iter().copied().map(Cue::Start));
                if !self.cluster().overlap.is_on {
                    self.trace.mark("logs served without the catalog");
                }
                stops.chain(starts).chain(rest).collect()
            }
            Scene::LostSeeds => self.lost_seeds(&mut rng, &usable),
            Scene::CutLink => self.cut_link(&mut rng, host, usable),
            Scene::SlowMove | Scene::StopAfterMove => self.one_move(&mut rng, scene, usable),
            Scene::OlderCopy => self.older_copy(host, joins),
            Scene::OlderSeeds => {
                let copies =
                    (0..self.cluster().seeds).flat_map(|it| [Cue::CopyDisk(id(it)), wait(3)]);
                let rest = [Cue::Settle, Cue::LeaveSeeds, Cue::Settle, Cue::PutBackSeeds];
                return copies.chain(joins).chain(rest).collect();
            }
            Scene::Stall => Stall::draw(self, &mut rng),
            Scene::PlannedStops => PlannedStop::draw(self, &mut rng, &running),
            Scene::Growth => return self.growth(joins),
        };
        cues.extend(cues.first().map(|_| Cue::Settle));
        if self.plan.seed.is_multiple_of(2) && !self.cluster().overlap.is_on {
            cues.extend([Cue::GrayScene, Cue::Settle]);
        }
        cues
    }

    /// Starts a host on an older copy of its disk, if possible one on which it was a sole voter.
    fn older_copy(&self, any: NodeId, joins: impl Iterator<Item = Cue>) -> Vec<Cue> {
        let cluster = self.cluster();
        let copied = cluster.images.first().map(|it| id(self.hosts[*it].member));
        let mut logs = cluster.truth.all_logs().map(|it| it.1);
        let alone = logs.find(|it| it.hosts.len() == 1 && !it.is_in_memory());
        let host = copied.or(alone.map(|it| it.hosts[0])).unwrap_or(any);
        // A sole seed has to give up its place in the catalog, too, which takes longer.
        let strike = (cluster.seeds > 1).then_some(Cue::StopHeir(host));
        let grown = [Cue::Settle, Cue::Spread(host)]
            .into_iter()
            .chain(strike)
            .chain([Cue::Settle]);
        let back = [Cue::PutBack, wait(15), Cue::Rescue(host)];
        let mut logs = cluster.truth.all_logs().filter(|it| !it.1.is_in_memory());
        let lacks_one = cluster.seeds > 1 && copied.is_none() && alone.is_none();
        let shrunk = logs.next().filter(|_| lacks_one);
        shrunk
            .into_iter()
            .flat_map(|it| [Cue::Order(Order::Move(it.0, vec![host])), Cue::Settle])
            .chain([Cue::CopyDisk(host)])
            .chain(joins)
            .chain(grown)
            .chain(back)
            .collect()
    }

    /// Cuts a third of the hosts off for long.
    fn outage(&mut self, rng: &mut Rng, running: &[NodeId]) -> Vec<Cue> {
        let mut cues = vec![Cue::Freeze];
        let voters = self.voters();
        let holds = |it: &&NodeId| voters.contains(it) || self.load_of(**it) > 0;
        let holders: Vec<_> = running.iter().filter(holds).copied().collect();
        let count = holders.len().div_ceil(3).max(2);
        // Either side may have the quorum of the catalog.
        if holders.len() >= 2 * count {
            let far = some_of(rng, holders, count);
            let (far, near): (Vec<_>, Vec<_>) =
                (0..self.places.len()).partition(|it| far.contains(&id(*it)));
            let lasts = self.cluster().replace_after + Duration::from_secs(6);
            cues.extend([
                Cue::Cut(Some(cut(&far, &near))),
                Cue::Wait(lasts),
                Cue::Cut(None),
            ]);
            self.trace.mark("a third of the hosts was cut off");
        }
        cues
    }

    /// Starts further hosts within some seconds.
    fn growth(&self, starts: impl ExactSizeIterator<Item = Cue>) -> Vec<Cue> {
        let (count, hosts) = (starts.len(), (0..self.places.len()).map(id));
        let before = Cue::FewMoves(hosts.map(|it| self.load_of(it)).collect());
        let mut cues: Vec<_> = starts.chain([Cue::Settle]).collect();
        cues.insert(count / 3, wait(3));
        cues.extend((self.places.len() > crate::HOSTS_MAX).then_some(before));
        cues
    }

    /// Drains a host while a link is cut, often one of the leader of the catalog.
    fn cut_link(&self, rng: &mut Rng, host: NodeId, usable: Vec<NodeId>) -> Vec<Cue> {
        if usable.len() < 5 || self.cluster().truth.all_logs().any(|it| it.1.copies > 3) {
            return Vec::new();
        }
        let leader = self.leader_of(0).map(|at| self.id_of(at));
        let mut ends = some_of(rng, usable, 2);
        ends[0] = leader
            .filter(|it| *it != ends[1] && !rng.one_in(3))
            .unwrap_or(ends[0]);
        let link = Cue::Cut(Some(cut(&[index(ends[0])], &[index(ends[1])])));
        let drain = Cue::Order(Order::Host(host, HostState::Draining));
        let drop = self.cluster().truth.logs.keys().next().copied();
        let pause = rng.below(5);
        let unnoticed = (pause < 2).then_some([ends[0], ends[1]]);
        let rest = [link, wait(pause), drain, Cue::Drained(host, unnoticed)];
        // A sole voter has no other that could pass reports on.
        let alone = rng
            .one_in(3)
            .then_some([Cue::Order(Order::Voters(1)), Cue::Settle]);
        alone
            .into_iter()
            .flatten()
            .chain(rest)
            .chain(drop.map(Cue::Drop))
            .chain([wait(5), Cue::Probe, Cue::Cut(None)])
            .collect()
    }

    /// Gives orders while a host is down.
    fn host_down(&mut self, rng: &mut Rng, host: NodeId) -> Vec<Cue> {
        let mut cues = vec![Cue::Stop(host), Cue::Wait(Duration::from_millis(3_750))];
        cues.extend((self.load_of(host) > 0).then_some(Cue::Unhealthy));
        let (voters, truth) = (self.voters(), Arc::clone(&self.cluster().truth));
        if voters.len() >= 3 || !voters.contains(&host) {
            let held = truth.all_logs().filter(|(_, it)| it.hosts.contains(&host));
            let orders = held.map(|(id, log)| match rng.below(3) {
                0 => Order::Copies(id, 1 + rng.below(4)),
                _ => Order::Move(id, some_of(rng, log.hosts.clone(), 2)),
            });
            cues.extend([wait(1)].into_iter().chain(orders.map(Cue::Order)));
        }
        cues.extend([wait(15), Cue::Probe, Cue::Start(host)]);
        cues
    }

    /// Gives all seeds empty disks, in some runs after they were removed.
    fn lost_seeds(&mut self, rng: &mut Rng, usable: &[NodeId]) -> Vec<Cue> {
        let seeds = (0..self.cluster().seeds).map(id);
        if usable.iter().all(|it| index(*it) < self.cluster().seeds) {
            return Vec::new();
        }
        let mut cues = Vec::new();
        if rng.one_in(2) {
            let leave = |it| Cue::Order(Order::Host(it, HostState::Leaving));
            cues.extend(seeds.clone().map(leave).chain([Cue::Settle]));
        }
        self.trace.mark("all seeds came back empty");
        cues.extend(seeds.map(Cue::Lose).chain([wait(15)]));
        cues
    }

    fn one_move(&self, rng: &mut Rng, scene: Scene, mut hosts: Vec<NodeId>) -> Vec<Cue> {
        let logs = self.cluster().truth.all_logs();
        let logs: Vec<_> = logs.filter(|(_, it)| !it.is_in_memory()).collect();
        let Some(&(id, log)) = logs.get(rng.below(logs.len().max(1) as u64) as usize) else {
            return Vec::new();
        };
        // The new hosts come first.
        hosts.sort_by_key(|it| log.hosts.contains(it));
        hosts.truncate(3);
        let order = Cue::Order(Order::Move(id, hosts.clone()));
        match scene {
            Scene::SlowMove => {
                let Some(snapshot) = self.index_of(id, log).map(Cue::Snapshot) else {
                    return Vec::new();
                };
                vec![
                    snapshot.clone(),
                    wait(1),
                    snapshot,
                    wait(1),
                    Cue::Slow,
                    order,
                ]
            }
            _ => vec![order, Cue::StopAfterMove(id, hosts)],
        }
    }
}
