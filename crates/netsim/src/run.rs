//! One measurement: a leader is found, clients warm up and are measured, and then something fails.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use quorate_core::{
    ByteBudget, Instant, Life, Mark, NodeId, PersistedState, Policy, Protocol, Replica,
    ReplicaConfig, ReplicatedLog, RequestError, Restored, Rng, RoleKind, Ticket, WriteAck,
};
use quorate_host::engine::{Request, WriteKind};
use quorate_paxos::{Paxos, PaxosConfig};
use quorate_primary_backup::{PrimaryBackup, PrimaryBackupConfig};
use quorate_raft::{Raft, RaftConfig};
use quorate_replication::{Linked, LinkedConfig};

use crate::cluster::{Answer, ClientEvent, Cluster, Work, id};
use crate::condition::{Condition, Failure};
use crate::machine::Writes;

/// Default of the server, which is shorter than that of the library. A test compares the two, because a dependency on the
/// server would take long to build.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1700);
pub(crate) const WARM_UP: Duration = Duration::from_secs(1);
/// Longest measurement, in steps. It ends earlier once [`ENOUGH`] requests are answered.
const STEPS: u32 = 24;
const STEP: Duration = Duration::from_millis(250);
const ENOUGH: usize = 12_000;
/// Time after which a failure counts as lasting.
pub const OUTAGE_MAX: Duration = Duration::from_secs(10);
/// Time after a failure at which an operator promotes a backup.
const OPERATOR: Duration = Duration::from_secs(2);
/// Time between two requests of all clients together. It keeps clients from acting in step.
const PACE: Duration = Duration::from_micros(25);
/// Time for which a client waits after an error.
pub(crate) const RETRY: Duration = Duration::from_millis(20);
/// Start number of all members. Servers derive it from the time, and every message carries it.
const LIFE: Life = Life(1_800_000_000_000_000);

/// Result of a measurement.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Figures {
    /// Answered requests per second.
    pub rate: f64,
    /// Median time of a request.
    pub p50: Duration,
    /// Time within which 99 % of the requests are answered.
    pub p99: Duration,
    /// Bytes that the leader has sent for each answered request, packet headers included.
    pub leader_bytes: u64,
    /// Messages between members for each answered request.
    pub messages: f64,
    /// Bytes of these messages, without packet headers.
    pub bytes: f64,
    /// Syncs of all hosts for each answered request.
    pub syncs: f64,
    /// Entries that the last follower lacks at the end of the measurement.
    pub lag: u64,
    /// Requests that failed without an effect.
    pub rejected: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
    /// `true` if leadership has moved before the failure.
    pub deposed: bool,
    /// Longest time without an answer after the failure. `None` if service has not returned within [`OUTAGE_MAX`].
    pub outage: Option<Duration>,
    /// Acknowledged writes that the leader after the failure does not have.
    pub lost: usize,
}

/// A policy with its figures for each seed. A seed is a round in which all policies take part.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Row {
    /// The policy.
    pub policy: Policy,
    /// Its figures, by seed.
    pub runs: Vec<Figures>,
}

impl Row {
    /// Returns one figure for each seed.
    pub fn each(&self, figure: impl Fn(&Figures) -> f64) -> Vec<f64> {
        self.runs.iter().map(figure).collect()
    }

    /// Returns the outage for each seed in milliseconds, up to [`OUTAGE_MAX`].
    pub fn outages(&self) -> Vec<f64> {
        self.each(|run| run.outage.unwrap_or(OUTAGE_MAX).as_secs_f64() * 1e3)
    }
}

/// Measures the policies with the first `seeds` seeds, on all processors. Leaves out those that
/// find no leader.
pub fn measure_all(policies: &[Policy], condition: &Condition, seeds: usize) -> Vec<Row> {
    let results = vec![OnceLock::new(); policies.len() * seeds];
    let next = AtomicUsize::new(0);
    let work = || {
        let jobs = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for job in jobs.take_while(|job| *job < results.len()) {
            let mut condition = condition.clone();
            condition.seed = (job % seeds) as u64;
            results[job].get_or_init(|| measure(policies[job / seeds], &condition));
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let row = |(&policy, runs): (&Policy, &[OnceLock<Option<Figures>>])| {
        let runs = runs.iter().map(|run| run.get()?.clone());
        let runs = runs.collect::<Option<_>>()?;
        Some(Row { policy, runs })
    };
    let rows = policies.iter().zip(results.chunks(seeds));
    rows.filter_map(row).collect()
}

/// Measures a policy with the default settings of the server. Returns `None` if member 0 cannot become the leader.
pub fn measure(policy: Policy, condition: &Condition) -> Option<Figures> {
    let members: Vec<_> = (0..condition.members()).map(id).collect();
    let (voters, learners) = members.split_at(members.len() - condition.learners);
    // A protocol adds the id of the member, so neighbouring seeds would share timeouts.
    let seed = condition.seed << 16;
    match policy.protocol {
        Protocol::Raft => run::<Raft>(policy, condition, |id| RaftConfig {
            learners: learners.to_vec(),
            seed,
            ..RaftConfig::new(id, voters)
        }),
        Protocol::Paxos => run::<Paxos>(policy, condition, |id| PaxosConfig {
            learners: learners.to_vec(),
            seed,
            ..PaxosConfig::new(id, voters)
        }),
        Protocol::PrimaryBackup => {
            run::<PrimaryBackup>(policy, condition, |id| PrimaryBackupConfig {
                learners: learners.to_vec(),
                write_ack: policy.write_ack,
                ..PrimaryBackupConfig::new(id, voters)
            })
        }
    }
}

/// Returns an empty member with the default settings of the server.
pub(crate) fn replica<L: ReplicatedLog>(
    policy: Policy,
    config: L::Config,
    id: NodeId,
    members: &[NodeId],
) -> Replica<Linked<L>, Writes> {
    let config = LinkedConfig::new(config, id, LIFE, members, policy.strategy);
    let config = Linked::<L>::within(config, &ByteBudget::DEFAULT);
    let empty = PersistedState {
        records: &mut [].into_iter(),
        durable: Mark::ZERO,
        snapshot: None,
        configuration: None,
    };
    let log = Linked::<L>::restore(config, Instant::ZERO, empty).expect("the defaults are valid");
    let state = Restored::empty(Writes::default());
    let config = ReplicaConfig {
        request_timeout: REQUEST_TIMEOUT,
        ..ReplicaConfig::new(id, LIFE)
    };
    let mut replica = Replica::new(config, log, state);
    replica.split_batches();
    replica.catch_up_at_start();
    replica
}

fn run<L: ReplicatedLog>(
    policy: Policy,
    condition: &Condition,
    config: impl Fn(NodeId) -> L::Config,
) -> Option<Figures> {
    let members: Vec<_> = (0..condition.members()).map(id).collect();
    let mut cluster = Cluster::new(condition);
    for id in &members {
        cluster.start(0, *id, replica::<L>(policy, config(*id), *id, &members));
    }
    let mut run = Run {
        condition,
        policy,
        cluster,
        open: BTreeMap::new(),
        last_ticket: Ticket::ZERO,
        next_request: Instant::ZERO,
        rng: Rng::new(2 * condition.seed + 2),
        acknowledged: Vec::new(),
        answers: Vec::new(),
        figures: Figures::default(),
    };
    run.elect()?;
    run.load();
    run.fail();
    Some(run.figures)
}

struct Run<'a, L: ReplicatedLog> {
    condition: &'a Condition,
    policy: Policy,
    cluster: Cluster<'a, L>,
    open: BTreeMap<Ticket, Pending>,
    last_ticket: Ticket,
    /// Earliest time of the next request.
    next_request: Instant,
    rng: Rng,
    acknowledged: Vec<Ticket>,
    /// Times at which the answered requests of this phase were sent and answered.
    answers: Vec<(Instant, Instant)>,
    figures: Figures,
}

struct Pending {
    client: usize,
    host: usize,
    sent: Instant,
    is_write: bool,
}

impl<L: ReplicatedLog> Run<'_, L> {
    /// Makes member 0 the leader.
    fn elect(&mut self) -> Option<()> {
        for _ in 0..10 {
            self.run_for(Duration::from_secs(2));
            match self.leader() {
                Some(0) => return Some(()),
                Some(leader) => {
                    let transfer = Request::Transfer(Ticket::ZERO, Some(id(0)));
                    self.cluster.request(leader, transfer);
                }
                None => {}
            }
        }
        None
    }

    fn load(&mut self) {
        let epoch = self.cluster.members[0].replica().status().epoch;
        for client in 0..self.condition.clients {
            self.schedule(client, Duration::ZERO);
        }
        self.run_for(WARM_UP);
        self.answers.clear();
        self.cluster.work = Work::default();
        let (start, sent) = (self.cluster.now, self.cluster.hosts[0].outbound.sent);
        for _ in 0..STEPS {
            if self.answers.len() < ENOUGH {
                self.run_for(STEP);
            }
        }
        let times = self.answers.iter().map(|(sent, at)| at.since(*sent));
        let mut times: Vec<_> = times.collect();
        times.sort_unstable();
        let percentile = |percent| times.get(times.len() * percent / 100).copied();
        let (Cluster { hosts, members, .. }, figures) = (&self.cluster, &mut self.figures);
        figures.rate = times.len() as f64 / self.cluster.now.since(start).as_secs_f64();
        figures.p50 = percentile(50).unwrap_or_default();
        figures.p99 = percentile(99).unwrap_or_default();
        figures.leader_bytes = (hosts[0].outbound.sent - sent) / times.len().max(1) as u64;
        let (work, each) = (self.cluster.work, |all| {
            all as f64 / times.len().max(1) as f64
        });
        [figures.messages, figures.bytes, figures.syncs] =
            [work.messages, work.bytes, work.syncs].map(each);
        let status = members[0].replica().status();
        let applied = members
            .iter()
            .map(|one| one.replica().applied().get())
            .min();
        figures.lag = status.committed.get().saturating_sub(applied.unwrap_or(0));
        figures.deposed = status.epoch != epoch || status.role != RoleKind::Leader;
    }

    fn fail(&mut self) {
        // Errors that the failure causes do not count.
        let figures = self.figures.clone();
        self.strike();
        let start = self.cluster.now;
        self.answers.clear();
        // A follower's death may show only when the next entries wait for it.
        let settled = match self.condition.failure {
            Failure::Follower => start + Duration::from_secs(2),
            Failure::Leader | Failure::Partition => start,
        };
        let mut promoted = L::ELECTS || self.condition.failure == Failure::Follower;
        while self.answers.last().is_none_or(|(sent, _)| *sent < settled) {
            let elapsed = self.cluster.now.since(start);
            if elapsed >= OUTAGE_MAX {
                self.figures = figures;
                return;
            }
            if elapsed >= OPERATOR && !std::mem::replace(&mut promoted, true) {
                // Only force replaces a primary that may be alone with acknowledged writes.
                let force = self.policy.write_ack != WriteAck::Quorum;
                let promotion = Request::Promote {
                    ticket: Ticket::ZERO,
                    round: None,
                    force,
                };
                self.cluster.request(self.successor(), promotion);
            }
            self.run_for(RETRY);
        }
        let times = || self.answers.iter().map(|(_, at)| *at);
        let gaps = times().zip([start].into_iter().chain(times()));
        let outage = gaps.map(|(at, before)| at.since(before)).max();
        let acknowledged = std::mem::take(&mut self.acknowledged);
        // A follower may answer before the leader has applied the entry.
        self.run_for(Duration::from_millis(500));
        let leader = self.leader().unwrap_or(1);
        let machine = self.cluster.members[leader].replica().machine();
        let lost = acknowledged.iter().filter(|one| !machine.contains(one.0));
        self.figures = Figures {
            outage,
            lost: lost.count(),
            ..figures
        };
    }

    fn strike(&mut self) {
        let members = self.condition.members();
        let victim = match self.condition.failure {
            Failure::Leader => 0,
            Failure::Follower => members - 1,
            Failure::Partition => {
                self.cluster.cut.push((0, 1));
                self.run_for(Duration::from_millis(100));
                let pairs = (0..members).flat_map(|a| (a + 1..members).map(move |b| (a, b)));
                return self.cluster.cut.extend(pairs.filter(|(a, _)| *a != 1));
            }
        };
        self.cluster.hosts[victim].is_dead = true;
        // Its clients notice that their connections are closed.
        let clients = self.open.values().filter(|request| request.host == victim);
        let clients: Vec<_> = clients.map(|request| request.client).collect();
        self.open.retain(|_, request| request.host != victim);
        for client in clients {
            self.schedule(client, RETRY);
        }
    }

    /// Returns the backup that an operator promotes: the first with the longest log, or the only one that reaches a quorum.
    fn successor(&self) -> usize {
        if self.condition.failure == Failure::Partition {
            return 1;
        }
        let backups = (1..self.condition.members() - self.condition.learners).rev();
        let last = |host: &usize| self.cluster.members[*host].replica().status().last;
        backups.max_by_key(last).unwrap_or(1)
    }

    fn leader(&self) -> Option<usize> {
        let members = self.cluster.members.iter().enumerate();
        let alive = members.filter(|(index, _)| !self.cluster.hosts[*index].is_dead);
        let statuses = alive.map(|(index, member)| (index, member.replica().status()));
        let leaders = statuses.filter(|(_, status)| status.role == RoleKind::Leader);
        Some(leaders.max_by_key(|(_, status)| status.epoch)?.0)
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.cluster.now + time;
        while let Some(event) = self.cluster.next(end) {
            match event {
                ClientEvent::Ready(client) => self.request(client),
                ClientEvent::Answered(answer) => self.on_answer(&answer),
            }
        }
    }

    fn schedule(&mut self, client: usize, wait: Duration) {
        self.next_request = self.next_request.max(self.cluster.now) + PACE;
        self.cluster.wake_client(self.next_request + wait, client);
    }

    fn request(&mut self, client: usize) {
        let (condition, level) = (self.condition, self.policy.read_level);
        let mut host = condition.clients_at[client % condition.clients_at.len()];
        if self.cluster.hosts[host].is_dead {
            host = usize::from(host == 0);
        }
        self.last_ticket = self.last_ticket.next();
        let (ticket, is_write) = (self.last_ticket, self.rng.below(100) >= condition.reads);
        let request = Pending {
            client,
            host,
            sent: self.cluster.now,
            is_write,
        };
        self.open.insert(ticket, request);
        let request = if is_write {
            let command = Writes::command(ticket.0, condition.value);
            Request::Write(ticket, WriteKind::Plain, command)
        } else {
            Request::Read(ticket, level.into())
        };
        self.cluster.request(host, request);
    }

    fn on_answer(&mut self, answer: &Answer) {
        let Some(request) = self.open.remove(&answer.ticket) else {
            return;
        };
        match answer.error {
            None => {
                self.answers.push((request.sent, self.cluster.now));
                if request.is_write {
                    self.acknowledged.push(answer.ticket);
                }
            }
            Some(RequestError::Unknown) => self.figures.unknown += 1,
            Some(_) => self.figures.rejected += 1,
        }
        self.schedule(
            request.client,
            answer.error.map_or(Duration::ZERO, |_| RETRY),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_have_the_defaults_of_the_server() {
        let millis = REQUEST_TIMEOUT.as_millis();
        let line = format!("const REQUEST_TIMEOUT_MS: u64 = {millis};");
        assert!(include_str!("../../kv/src/config/settings.rs").contains(&line));
    }
}
