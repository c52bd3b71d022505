//! Changes of the protocol: orders, faults that aim at their steps, and the checks of the catalog.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{
    Durability, Generation, Policy, Protocol, ReadLevel, ReplicationMode, Rng, SealProof, WriteAck,
};
use quorate_engine::{HistoryId, Request};
use quorate_placement::{Catalog, CopyId, Log, LogId, Order, Task};

use super::checks::ensure;
use super::driver::{Awaited, KeeperEvent};
use super::operator::{one_of, some_of};
use crate::Moment;
use crate::checker::Verdict;
use crate::plan::cut;
use crate::world::phases::Phase;
use crate::world::{At, Event, World, index};

/// Number of an aimed cut among the faults.
const CUT: usize = usize::MAX - 1;

/// Longest time from a step of a switch to a fault that aims at it.
const STRIKE_WITHIN: Duration = Duration::from_millis(250);

/// Orders and faults that are under way.
#[derive(Default)]
pub(super) struct Switches {
    /// Seeds of the orders that wait for a host which takes them.
    pub(super) planned: Vec<u64>,
    /// End of the aimed cut.
    cut_until: Option<Moment>,
    has_lost_a_disk: bool,
}

pub(super) fn draw_policy(rng: &mut Rng) -> Policy {
    let mut policy = Policy {
        protocol: Protocol::ALL[rng.below(3) as usize],
        strategy: ReplicationMode::ALL[rng.below(4) as usize],
        ..Policy::default()
    };
    if !policy.protocol.is_consensus() && rng.one_in(3) {
        policy.write_ack = WriteAck::One;
        policy.read_level = ReadLevel::Local;
    }
    if rng.one_in(32) {
        policy.durability = Durability::Memory;
    }
    policy
}

impl Switches {
    /// Gives the next order that waits, and ends the cut when it is time.
    pub(super) fn advance(world: &mut World<'_>) -> Verdict {
        let now = world.now;
        let is_stormy = world.phase == Phase::Faults;
        let this = &mut world.cluster_mut().switches;
        if this
            .cut_until
            .take_if(|end| *end <= now || !is_stormy)
            .is_some()
        {
            world.network.end(CUT);
        }
        let cluster = world.cluster();
        let Some(&seed) = cluster.switches.planned.last().filter(|_| is_stormy) else {
            return Ok(());
        };
        let rng = &mut Rng::new(seed);
        let logs: Vec<_> = cluster.truth.logs.keys().copied().collect();
        let Some((log, host)) = one_of(rng, &logs).zip(world.any_confirmed()) else {
            return Ok(());
        };
        world.cluster_mut().switches.planned.pop();
        let order = Order::SetPolicy(log, draw_policy(rng));
        if rng.one_in(6) {
            Self::let_snapshots_fail(world, rng, log);
        }
        world.propose(host, Awaited::Nothing, vec![order])
    }

    /// Lets the snapshots of some or all voters of a log fail for a while.
    fn let_snapshots_fail(world: &mut World<'_>, rng: &mut Rng, id: LogId) {
        let entry = Arc::clone(&world.cluster().truth.logs[&id]);
        let Some(log) = world.index_of(id, &entry) else {
            return;
        };
        let lasts = rng.duration(Duration::from_millis(500), Duration::from_secs(6));
        let until = world.now.after(lasts);
        for voter in entry.hosts.iter().filter(|_| !rng.one_in(3)) {
            let host = world.places[index(*voter)];
            world[At { host, log }].copy.unsavable_until = until;
        }
    }

    /// Checks that each voter of a log has stored a snapshot since another policy was ordered.
    fn check_proofs(world: &World<'_>, log: usize, entry: &Log) -> Verdict {
        let ordered = world.cluster().logs[log].switch_ordered;
        let unproven = entry.hosts.iter().find(|voter| {
            // The voter may have lost or changed its disk while its report was on the way.
            let disks = world
                .hosts
                .iter()
                .filter(|host| host.member == index(**voter));
            disks.filter_map(|host| host.slots[log].copy.saved_at).max() < ordered
        });
        ensure(
            unproven.is_none(),
            "each voter has stored a snapshot before a seal (V10)",
            || format!("{unproven:?} has not: {entry:?}"),
        )
    }

    /// Passes a task of a switch to its copy, and may aim a fault at the steps that follow.
    pub(super) fn perform(world: &mut World<'_>, at: At, copy: CopyId, task: Task) -> Verdict {
        let request = match task {
            Task::Seal(generation) => Request::Seal(generation),
            Task::Succeed(mut next) => {
                Self::note_generation_of_dropped_log(world, at, &next)?;
                // The engines wait for a quorum, or the checkers could not follow them.
                Arc::make_mut(&mut next).policy.write_ack = WriteAck::Quorum;
                Request::Succeed(next)
            }
            task => unreachable!("{task:?} is no step of a switch"),
        };
        if world.rng.one_in(if matches!(request, Request::Seal(_)) {
            2
        } else {
            12
        }) {
            let longest = STRIKE_WITHIN / (1 << world.rng.below(5));
            let wait = world.rng.duration(Duration::ZERO, longest);
            let run = world.hosts[at.host].run;
            world.after(wait, Event::Keeper(at.host, run, KeeperEvent::Strike(copy)));
        }
        world.tell(at, copy, request)
    }

    /// Disturbs a log that is changing its protocol. `host` has just taken a step of that.
    pub(super) fn strike(world: &mut World<'_>, host: usize, copy: CopyId) -> Verdict {
        let truth = Arc::clone(&world.cluster().truth);
        let Some(log) = truth.log_of(copy).filter(|_| world.phase == Phase::Faults) else {
            return Ok(());
        };
        let rng = &mut world.rng.fork();
        let member = if rng.one_in(2) {
            world.hosts[host].member
        } else {
            index(world.pick(&log.hosts))
        };
        match rng.below(16) {
            0..=2 => world.crash(world.places[member], None),
            3 => {
                for host in &log.hosts {
                    world.crash(world.places[index(*host)], None);
                }
            }
            4..=9 => Self::isolate(world, rng, member),
            10 | 11 => world.copy_disk(member),
            // A sole seed that nobody reaches would found a second cluster. That is a stated limit.
            12 if member > 0 && !world.cluster().switches.has_lost_a_disk => {
                world.cluster_mut().switches.has_lost_a_disk = true;
                world.trace.mark("a disk was lost during a switch");
                world.lose_disk(member, Duration::ZERO);
            }
            _ => {
                let order = match rng.below(8) {
                    0 => Order::Drop(copy.log),
                    1 | 2 => Order::Move(copy.log, some_of(rng, truth.active().collect(), 3)),
                    3 | 4 => Order::SetPolicy(copy.log, log.policy),
                    5 => Order::SetPolicy(copy.log, draw_policy(rng)),
                    _ => Order::Undo(log.change.unwrap_or(log.placed), "cancelled".to_owned()),
                };
                if let Some(host) = world.any_confirmed() {
                    return world.propose(host, Awaited::Nothing, vec![order]);
                }
            }
        }
        Ok(())
    }

    /// Cuts a member off for a while.
    fn isolate(world: &mut World<'_>, rng: &mut Rng, member: usize) {
        if world.cluster().switches.cut_until.is_some() {
            return;
        }
        let others: Vec<_> = (0..world.places.len())
            .filter(|other| *other != member)
            .collect();
        world
            .network
            .begin(world.now, CUT, &cut(&[member], &others));
        let lasts = rng.duration(Duration::from_millis(300), Duration::from_secs(5));
        world.cluster_mut().switches.cut_until = Some(world.now.after(lasts));
    }

    /// Checks what has become of the policy of a log, and shows the checkers its next generation.
    pub(super) fn check_log(
        world: &mut World<'_>,
        truth: &Catalog,
        id: LogId,
        [before, log]: [&Log; 2],
    ) -> Verdict {
        let what = || format!("{before:?} has become {log:?}");
        let next = log
            .generation
            .as_ref()
            .filter(|_| log.generation != before.generation);
        let agreed = |log: &Log| (log.policy.protocol, log.policy.write_ack);
        let holds = next.is_some() || agreed(before) == agreed(log);
        ensure(
            holds,
            "protocol and acknowledgement change only by a seal (V5)",
            what,
        )?;
        let holds = before.is_in_memory() == log.is_in_memory()
            && !(log.is_in_memory() && log.wanted_policy.is_some());
        ensure(holds, "a log in memory is never sealed (V5)", what)?;

        let index = world.index_of(id, log);
        if let Some(index) = index {
            let now = world.now;
            let ordered = &mut world.cluster_mut().logs[index].switch_ordered;
            ordered.take_if(|_| next.is_some());
            *ordered = ordered.or(log.wanted_policy.map(|_| now));
            if truth.is_sealing(log) {
                Self::check_proofs(world, index, log)?;
            }
        }
        let mut histories = world.histories.iter();
        let history = histories
            .position(|one| Some(one.log) == index && one.id.map(HistoryId::get) == log.history);
        let Some(history) = history else {
            return Ok(());
        };
        if let Some(next) = next {
            Self::begin_generation(world, history, next)?;
        }
        let holds = truth.is_sealing(log) || !world.histories[history].checkers.is_sealed();
        ensure(holds, "nothing but its successor lifts a seal (V6)", what)
    }

    /// Shows the checkers a generation that [`Self::check_log`] has missed. The first host can apply
    /// the end of a seal and the drop of its log in one turn, while another host acts between them.
    fn note_generation_of_dropped_log(
        world: &mut World<'_>,
        at: At,
        next: &Arc<Generation>,
    ) -> Verdict {
        let cluster = world.cluster();
        let facts = &cluster.logs[at.log];
        let is_missed = cluster.truth.log_of(facts.copy).is_none()
            && facts.former_policies.len() < next.number as usize;
        let Some(history) = world[at].facts.history.filter(|_| is_missed) else {
            return Ok(());
        };
        world.trace.mark("race: a drop met the end of a seal");
        Self::begin_generation(world, history, next)
    }

    fn begin_generation(world: &mut World<'_>, history: usize, next: &Arc<Generation>) -> Verdict {
        let log = world.histories[history].log;
        world.logs[log].rules = world.histories[history].checkers.on_succeeded(next)?;
        let facts = &mut world.cluster_mut().logs[log];
        facts.committed = Some((next.seal.at.next(), next.members.clone()));
        let former = std::mem::replace(&mut facts.policy, next.policy);
        facts.former_policies.push(former);
        world
            .trace
            .mark(match (former.protocol, next.policy.protocol) {
                (Protocol::Raft, Protocol::Paxos) => "a log went from Raft to Multi-Paxos",
                (Protocol::Raft, Protocol::PrimaryBackup) => {
                    "a log went from Raft to primary-backup"
                }
                (Protocol::Paxos, Protocol::Raft) => "a log went from Multi-Paxos to Raft",
                (Protocol::Paxos, Protocol::PrimaryBackup) => {
                    "a log went from Multi-Paxos to primary-backup"
                }
                (Protocol::PrimaryBackup, Protocol::Raft) => {
                    "a log went from primary-backup to Raft"
                }
                (Protocol::PrimaryBackup, Protocol::Paxos) => {
                    "a log went from primary-backup to Multi-Paxos"
                }
                _ => "a log kept its protocol behind a seal",
            });
        world.add_operator(history);
        Ok(())
    }

    /// Returns `true` if no acknowledged write can be lost when a keeper promotes this copy.
    pub(super) fn may_promote(world: &World<'_>, at: At) -> bool {
        let facts = &world.cluster().logs[at.log];
        let driver = world.hosts[at.host]
            .driver
            .as_ref()
            .expect("its keeper runs");
        let state = driver.local.copies[&facts.copy]
            .log
            .as_ref()
            .expect("it was opened");
        let policy = facts
            .former_policies
            .get(state.copy.sealing.generation.number as usize);
        let known = driver.keeper.catalog().log_of(facts.copy);
        let is_first_primary =
            known
                .and_then(|log| log.generation.as_ref())
                .is_some_and(|generation| {
                    generation.leader == world.id_of(at) && generation.epoch == state.status.epoch
                });
        // A transfer gave it the whole log before it stored that epoch.
        let was_taking_over = state.status.epoch.node == world.id_of(at);
        policy.unwrap_or(&facts.policy).write_ack == WriteAck::Quorum
            || is_first_primary
            || was_taking_over
    }
}

impl World<'_> {
    /// Returns `true` if the snapshot that a copy begins now has to fail.
    pub(in crate::world) fn fails_to_save(&mut self, at: At) -> bool {
        let fails = self.phase == Phase::Faults && self.now < self[at].copy.unsavable_until;
        if fails && self.running(at).state.sealing.proof == SealProof::Writing {
            self.trace
                .mark("a copy could not prove that it can be sealed");
        }
        fails
    }
}
