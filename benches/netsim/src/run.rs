//! One log under load: its members, its clients, and the faults and orders that can reach them.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{
    ByteBudget, Instant, NodeId, PersistedState, Policy, ReplicatedLog, RequestError, Rng,
    RoleKind, Ticket,
};
use quorate_engine::{Request, WriteKind};
use quorate_replica::{Replica, ReplicaConfig};
use quorate_switch::{SwitchableConfig, SwitchableLog, SwitchableRecord};

use crate::cluster::{Answer, ClientEvent, Cluster, id};
use crate::condition::{Condition, RETRY};
use crate::machine::Writes;
use crate::member::{Member, Storage};
use crate::promotion::Promoter;

/// Default of the server, which is shorter than that of the library. A test compares the two, because a dependency on the
/// server would take long to build.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1700);
/// Time between two requests of all clients together. It keeps clients from acting in step.
const PACE: Duration = Duration::from_micros(25);

/// Starts a member from its storage, with the default settings of the server.
pub(crate) fn start(
    policy: Policy,
    id: NodeId,
    (voters, learners): (&[NodeId], &[NodeId]),
    seed: u64,
    storage: Storage<SwitchableRecord>,
    now: Instant,
) -> Member<SwitchableLog> {
    let mut config =
        SwitchableConfig::new(policy, voters, id, storage.life).with_learners(learners);
    SwitchableLog::member_id(&mut config, id);
    config.raft.log.seed = seed;
    config.paxos.log.seed = seed;
    let config = SwitchableLog::within(config, &ByteBudget::DEFAULT);
    let state = storage.state();
    let persisted = PersistedState {
        records: &mut storage.records.iter().cloned(),
        durable: storage.written,
        snapshot: state.snapshot(),
        configuration: state.configuration().cloned(),
    };
    let log = SwitchableLog::restore(config, now, persisted).expect("a log reads its own records");
    let config = ReplicaConfig {
        request_timeout: REQUEST_TIMEOUT,
        ..ReplicaConfig::new(id, storage.life)
    };
    let mut replica = Replica::new(config, log, state);
    replica.split_batches();
    replica.catch_up_at_start();
    Member::new(replica, storage)
}

/// Returns the time within which `percent` of the sorted `times` lie.
pub(crate) fn percentile(times: &[Duration], percent: usize) -> Option<Duration> {
    times.get(times.len() * percent / 100).copied()
}

/// Members of one log, one on each host, and their clients.
pub(crate) struct Run {
    /// Policy with which members start.
    pub(crate) policy: Policy,
    pub(crate) cluster: Cluster<SwitchableLog>,
    promoter: Promoter,
    open: BTreeMap<Ticket, Pending>,
    /// Member that each client tries first.
    preferred: Vec<usize>,
    /// Whether a client turns to the next member after an error, and not only after a death.
    pub(crate) clients_move: bool,
    last_ticket: Ticket,
    /// Earliest time of the next request.
    next_request: Instant,
    rng: Rng,
    /// Acknowledged writes, in the order of their answers.
    pub(crate) acknowledged: Vec<Acknowledged>,
    /// Times at which the answered requests were sent and answered. The reader clears it.
    pub(crate) answers: Vec<(Instant, Instant)>,
    /// Requests that failed without an effect.
    pub(crate) rejected: u64,
    /// Writes with an unknown outcome.
    pub(crate) unknown: u64,
}

pub(crate) struct Acknowledged {
    pub(crate) write: Ticket,
    /// Last request that was sent before the answer. All later writes must follow this one.
    pub(crate) last_sent: Ticket,
}

struct Pending {
    client: usize,
    host: usize,
    sent: Instant,
    is_write: bool,
}

impl Run {
    /// Starts the members, makes member 0 the leader, and starts the clients. Returns `None` if
    /// that member cannot become the leader.
    pub(crate) fn new(policy: Policy, condition: &Condition) -> Option<Self> {
        let places = condition.clients_at.iter().copied().cycle();
        let mut run = Self {
            policy,
            cluster: Cluster::new(condition),
            promoter: Promoter::new(condition.members() - condition.learners),
            open: BTreeMap::new(),
            preferred: places.take(condition.clients).collect(),
            clients_move: false,
            last_ticket: Ticket::ZERO,
            next_request: Instant::ZERO,
            rng: Rng::new(2 * condition.seed + 2),
            acknowledged: Vec::new(),
            answers: Vec::new(),
            rejected: 0,
            unknown: 0,
        };
        for host in 0..condition.members() {
            let member = run.member(host, Storage::empty());
            run.cluster.start(0, id(host), member);
        }
        run.elect()?;
        for client in 0..condition.clients {
            run.schedule(client, Duration::ZERO);
        }
        Some(run)
    }

    fn member(&self, host: usize, storage: Storage<SwitchableRecord>) -> Member<SwitchableLog> {
        let Cluster { condition, now, .. } = &self.cluster;
        let members: Vec<_> = (0..condition.members()).map(id).collect();
        let (voters, learners) = members.split_at(members.len() - condition.learners);
        // A protocol adds the id of the member, so neighbouring seeds would share timeouts.
        let seed = condition.seed << 16;
        start(
            self.policy,
            id(host),
            (voters, learners),
            seed,
            storage,
            *now,
        )
    }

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

    pub(crate) fn kill(&mut self, victim: usize) {
        self.cluster.kill(victim);
        // Its clients notice that their connections are closed.
        let clients = self.open.values().filter(|request| request.host == victim);
        let clients: Vec<_> = clients.map(|request| request.client).collect();
        self.open.retain(|_, request| request.host != victim);
        for client in clients {
            self.schedule(client, RETRY);
        }
    }

    /// Starts a dead member again, with its journal and its snapshots.
    pub(crate) fn restart(&mut self, host: usize) {
        let member = self.member(host, self.cluster.members[host].storage_for_restart());
        self.cluster.restart(host, member);
    }

    /// Returns the times that the requests in [`Self::answers`] took, the shortest first.
    pub(crate) fn latencies(&self) -> Vec<Duration> {
        let times = self.answers.iter().map(|(sent, at)| at.since(*sent));
        let mut times: Vec<_> = times.collect();
        times.sort_unstable();
        times
    }

    /// Returns the living leader with the highest epoch.
    pub(crate) fn leader(&self) -> Option<usize> {
        let members = self.cluster.members.iter().enumerate();
        let alive = members.filter(|(index, _)| !self.cluster.hosts[*index].is_dead);
        let statuses = alive.map(|(index, member)| (index, member.replica().status()));
        let leaders = statuses.filter(|(_, status)| status.role == RoleKind::Leader);
        Some(leaders.max_by_key(|(_, status)| status.epoch)?.0)
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.cluster.now + time;
        while !self.policy.protocol.is_consensus() && self.promoter.due <= end {
            self.run_until(self.promoter.due);
            self.promoter
                .check(&mut self.cluster, self.policy.write_ack);
        }
        self.run_until(end);
    }

    fn run_until(&mut self, end: Instant) {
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

    /// Returns the member that gets the next request of a client, unless all are dead.
    pub(crate) fn host_of(&self, client: usize) -> Option<usize> {
        let hosts = &self.cluster.hosts;
        let mut order = std::iter::once(self.preferred[client]).chain(0..hosts.len());
        order.find(|host| !hosts[*host].is_dead)
    }

    fn request(&mut self, client: usize) {
        let (condition, level) = (&self.cluster.condition, self.policy.read_level);
        let Some(host) = self.host_of(client) else {
            return self.schedule(client, RETRY);
        };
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
        if self.clients_move && answer.error.is_some() {
            let hosts = &self.cluster.hosts;
            let next = (request.host + 1..hosts.len()).find(|host| !hosts[*host].is_dead);
            self.preferred[request.client] = next.unwrap_or(0);
        }
        match answer.error {
            None => {
                self.answers.push((request.sent, self.cluster.now));
                if request.is_write {
                    self.acknowledged.push(Acknowledged {
                        write: answer.ticket,
                        last_sent: self.last_ticket,
                    });
                }
            }
            Some(RequestError::Unknown) => self.unknown += 1,
            Some(_) => self.rejected += 1,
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
        assert!(include_str!("../../../crates/kv/src/config/settings.rs").contains(&line));
    }
}
