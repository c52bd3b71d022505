//! One member was started with other founders, or with none. The other two are a majority and must keep choosing commands,
//! with and without it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{
    BatchBuilder, Change, CommandId, Input, Instant, Mark, Member as ClusterMember, NodeId, Output,
    Position, ReplicatedLog, Rng, RoleKind, Ticket,
};
use quorate_paxos::{Message, PaxosConfig};

use crate::support::Member;

const ODD: u64 = 3;
const MS: Duration = Duration::from_millis(1);

struct Cluster {
    members: BTreeMap<u64, Member>,
    now: Instant,
    rng: Rng,
    mail: Vec<(Instant, u64, u64, Message)>,
    /// Cuts off the odd member.
    cut: bool,
    /// Last position that both other members have applied.
    applied: Position,
}

impl Cluster {
    /// Creates three founders that have all applied a command.
    fn new(seed: u64) -> Self {
        let ids = [1, 2, ODD].map(NodeId);
        let member = |id: NodeId| {
            let mut config = PaxosConfig::new(id, &ids);
            config.seed = seed;
            (id.get(), Member::new(id, config))
        };
        let mut cluster = Self {
            members: ids.into_iter().map(member).collect(),
            now: Instant::ZERO,
            rng: Rng::new(seed),
            mail: Vec::new(),
            cut: false,
            applied: Position::ZERO,
        };
        for id in ids {
            cluster.start(id.get());
        }
        assert!(
            cluster.writes(&[1, 2, ODD], Duration::from_secs(5)),
            "they found a cluster"
        );
        cluster.run(Duration::from_secs(1));
        cluster
    }

    fn start(&mut self, id: u64) {
        let member = self.members.get_mut(&id).unwrap();
        member.start(self.now).unwrap();
    }

    fn stop(&mut self, id: u64) {
        let member = self.members.get_mut(&id).unwrap();
        member.crash(member.written);
    }

    /// Restarts the odd member with an empty disk, as the founder of a cluster of its own.
    fn found_alone(&mut self) {
        self.stop(ODD);
        self.members.get_mut(&ODD).unwrap().config.voters = vec![NodeId(ODD)];
        self.start(ODD);
    }

    fn step(&mut self, id: u64, input: Input<Message>) {
        let outputs = self.members.get_mut(&id).unwrap().step(self.now, input);
        for output in outputs {
            if let Output::Send { to, message } = output {
                let delay = Duration::from_micros(100 + self.rng.below(900));
                self.mail.push((self.now + delay, id, to.get(), message));
            }
        }
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + MS;
            let (due, rest) = std::mem::take(&mut self.mail)
                .into_iter()
                .partition(|(at, ..)| *at <= self.now);
            self.mail = rest;
            let due: Vec<_> = due;
            for (_, from, to, message) in due {
                let cut = self.cut && (from == ODD || to == ODD);
                let from = NodeId(from);
                if !cut && self.is_up(to) {
                    self.step(to, Input::Receive { from, message });
                }
            }
            for id in [1, 2, ODD] {
                if self.is_up(id) {
                    self.turn(id);
                }
            }
        }
    }

    fn turn(&mut self, id: u64) {
        let member = &self.members[&id];
        if member.synced < member.written {
            let upto: Mark = member.written;
            self.members.get_mut(&id).unwrap().sync(upto);
            self.step(id, Input::Durable { upto });
        }
        let deadline = self.members[&id].running().deadline();
        if deadline.is_some_and(|at| at <= self.now) {
            self.step(id, Input::Tick);
        }
    }

    fn is_up(&self, id: u64) -> bool {
        self.members
            .get(&id)
            .is_some_and(|member| member.log.is_some())
    }

    fn leader(&self, ids: &[u64]) -> Option<u64> {
        let leads = |id: &&u64| {
            let paxos = self.members[*id].log.as_ref();
            paxos.is_some_and(|paxos| paxos.status().role == RoleKind::Leader)
        };
        ids.iter().find(leads).copied()
    }

    /// Returns `true` if the other two members apply a new command within `time`, with any of `ids` as the leader.
    fn writes(&mut self, ids: &[u64], time: Duration) -> bool {
        let end = self.now + time;
        while self.now < end {
            if let Some(leader) = self.leader(ids) {
                let mut builder = BatchBuilder::new();
                builder.push(b"a write");
                let batch = builder.finish(CommandId::default()).unwrap();
                let ticket = Ticket(1);
                self.step(leader, Input::Propose { ticket, batch });
            }
            self.run(50 * MS);
            let both = [1, 2].map(|id| self.members[&id].state.position);
            let applied = both[0].min(both[1]);
            if applied > self.applied {
                self.applied = applied;
                return true;
            }
        }
        false
    }
}

#[test]
fn a_member_that_founded_a_cluster_of_its_own_does_not_silence_the_others() {
    for seed in 0..40 {
        let mut cluster = Cluster::new(seed);
        cluster.found_alone();
        // Random delay, so that any of the members may be the first to bid.
        let pause = Duration::from_millis(cluster.rng.below(1500));
        cluster.run(pause);
        assert!(
            cluster.writes(&[1, 2], Duration::from_secs(3)),
            "seed {seed}: while it runs"
        );
        cluster.stop(ODD);
        assert!(
            cluster.writes(&[1, 2], Duration::from_secs(3)),
            "seed {seed}: after it"
        );
    }
}

/// Like a member that was there when the others were removed, the odd one has a later configuration than they.
#[test]
fn a_member_that_has_changed_a_cluster_of_its_own_does_not_silence_the_others() {
    for seed in 0..40 {
        let mut cluster = Cluster::new(seed);
        cluster.cut = true;
        cluster.found_alone();
        cluster.run(Duration::from_secs(1));
        assert_eq!(cluster.leader(&[ODD]), Some(ODD));
        let change = Change::Add(ClusterMember::learner(NodeId(9), ""));
        cluster.step(
            ODD,
            Input::Reconfigure {
                ticket: Ticket(2),
                change,
            },
        );
        cluster.run(100 * MS);
        let status = cluster.members[&ODD].running().status();
        assert!(status.configured > Position::ZERO);
        // Restart both, so that the odd member's messages reach them before each other's.
        for id in [1, 2] {
            cluster.stop(id);
            cluster.start(id);
        }
        cluster.cut = false;
        assert!(
            cluster.writes(&[1, 2], Duration::from_secs(3)),
            "seed {seed}: while it runs"
        );
        cluster.stop(ODD);
        assert!(
            cluster.writes(&[1, 2], Duration::from_secs(3)),
            "seed {seed}: after it"
        );
    }
}
