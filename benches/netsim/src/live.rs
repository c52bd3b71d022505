//! The log of a measurement, step by step: somebody watches it, and causes faults at any time.

use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::time::Duration;

use quorate_core::{
    Epoch, Instant, Policy, Position, Protocol, ReadLevel, ReplicatedLog, ReplicationMode, Ticket,
    WriteAck,
};
use quorate_engine::Request;
use serde::{Deserialize, Serialize};

use crate::cluster::Traffic;
use crate::condition::Condition;
use crate::run::{Run, percentile};

/// Time that one [`Sample`] covers.
pub const SAMPLE: Duration = Duration::from_millis(250);

/// Fault or order. Members count from zero.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Action {
    /// Kills the process of this member, if it runs.
    Kill(usize),
    /// Kills the member that leads at the moment, if there is one.
    KillLeader,
    /// Starts this member again from its disk, if it is dead.
    Restart(usize),
    /// Replaces the faults of one link.
    Link(LinkFaults),
    /// Changes the replication mode of all links of the log.
    Mode(ReplicationMode),
    /// Restarts the living members of primary-backup with this acknowledgement, because it is a
    /// setting of the start. Raft and Multi-Paxos always wait for a quorum.
    Ack(WriteAck),
}

/// Faults of the link between two members, in both directions.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct LinkFaults {
    between: [usize; 2],
    is_cut: bool,
    /// Addition to the round trip of the condition.
    delay_ms: u16,
    mbit: Option<NonZeroU16>,
}

impl Action {
    /// Returns the action that cuts the link between two members, the lower one first.
    pub fn cut(between: [usize; 2]) -> Self {
        Self::Link(LinkFaults {
            between,
            is_cut: true,
            ..LinkFaults::default()
        })
    }
}

/// State of a log, and its figures since the last view.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct View {
    /// Present policy.
    pub policy: Policy,
    /// Living leader with the highest epoch.
    pub leader: Option<usize>,
    /// All members.
    pub members: Vec<MemberView>,
    /// New samples, the oldest first.
    pub samples: Vec<Sample>,
    /// Longest time between two answers so far, in milliseconds.
    pub pause_ms: f64,
    links: Vec<LinkFaults>,
    messages: Vec<Messages>,
}

/// State of a member. That of a dead one is its last.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct MemberView {
    /// Its role, or `dead`.
    pub role: String,
    /// Last log index.
    pub last: u64,
    /// Commit index.
    pub committed: u64,
    /// Last log index that only its snapshot still covers.
    compacted: u64,
    /// The entries behind that index, by the term or ballot in which they were proposed.
    pub terms: Vec<Term>,
    /// Used share of the rate at which its host can send, in the last sample.
    load: f64,
    /// Number of clients that send their requests to it.
    pub clients: usize,
}

/// Consecutive entries that were proposed in one term or ballot.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Term {
    /// The term, or the ballot as `round.member`.
    pub name: String,
    /// Log index of the first entry.
    pub first: u64,
    /// Log index of the last entry.
    pub last: u64,
}

/// Divides the entries of a log by their terms. Slots that a member has missed are left out.
fn terms(log: &impl ReplicatedLog) -> Vec<Term> {
    let status = log.status();
    let epoch_at = |index| log.held(Position(index), 0).map(|(epoch, _)| epoch);
    let mut terms = Vec::new();
    let mut first = status.compacted.get() + 1;
    while first <= status.last.get() {
        // The entries of a term stand together, so a bisection finds the last.
        let epoch = epoch_at(first);
        let (mut last, mut beyond) = (first, status.last.get() + 1);
        while beyond - last > 1 {
            let middle = last.midpoint(beyond);
            if epoch_at(middle) == epoch {
                last = middle;
            } else {
                beyond = middle;
            }
        }
        let name = epoch.map(|epoch| epoch.to_string());
        terms.extend(name.map(|name| Term { name, first, last }));
        first = beyond;
    }
    terms
}

/// Messages that have left one member for another since the last view.
#[derive(Debug, Serialize)]
struct Messages {
    from: usize,
    to: usize,
    /// Time from the sender to the receiver, without queues.
    flight_ms: f64,
    entries: u64,
    control: u64,
}

/// Figures of one [`SAMPLE`].
#[derive(Clone, Copy, Debug, Serialize)]
#[non_exhaustive]
pub struct Sample {
    /// Its end, in seconds since the clients started.
    pub at: f64,
    /// Answered requests per second.
    pub rate: f64,
    /// Time within which 99 % of them were answered, in milliseconds.
    pub p99_ms: Option<f64>,
    /// Acknowledged writes so far that a later leader did not have.
    pub lost: usize,
}

/// Log of any protocol under load.
pub trait Live: Send {
    /// Lets virtual time pass. The sizes of the steps do not change what happens.
    fn advance(&mut self, time: Duration);

    /// Carries out an action.
    ///
    /// # Errors
    /// A text, if the action names a member or a link that does not exist.
    fn act(&mut self, action: Action) -> Result<(), String>;

    /// Returns the state, and takes the new samples and messages.
    fn view(&mut self) -> View;
}

/// Returns the policy of a protocol with this mode and, if it has the choice, this acknowledgement.
fn policy(protocol: Protocol, strategy: ReplicationMode, ack: WriteAck) -> Policy {
    let mut policy = Policy {
        protocol,
        strategy,
        ..Policy::default()
    };
    if !protocol.is_consensus() {
        policy.write_ack = ack;
    }
    if !policy.keeps_acknowledged() {
        policy.read_level = ReadLevel::Local;
    }
    policy
}

/// Starts a log as [`measure`](crate::measure()) does. Returns `None` if member 0 cannot become
/// the leader.
pub fn start(policy: Policy, condition: &Condition) -> Option<Box<dyn Live>> {
    Some(Box::new(Watched::new(policy, condition)?))
}

struct Watched {
    run: Run,
    /// Round trips of the condition, without delays.
    round_trips: Vec<Vec<Duration>>,
    links: Vec<LinkFaults>,
    /// Time at which the clients started.
    began: Instant,
    next_sample: Instant,
    samples: Vec<Sample>,
    /// Bytes that each host had sent at the last sample.
    sent: Vec<u64>,
    /// [`MemberView::load`] of each host.
    loads: Vec<f64>,
    last_answer: Instant,
    pause: Duration,
    lost: BTreeSet<Ticket>,
    /// Leader in whose state the first `checked` acknowledged writes were looked up.
    checked_at: Option<(usize, Epoch)>,
    checked: usize,
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

impl Watched {
    fn new(policy: Policy, condition: &Condition) -> Option<Self> {
        let run = Run::new(policy, condition)?;
        let count = condition.members();
        let began = run.cluster.now;
        let pairs = (0..count).flat_map(|a| (a + 1..count).map(move |b| [a, b]));
        let sound = |between| LinkFaults {
            between,
            ..LinkFaults::default()
        };
        Some(Self {
            sent: (run.cluster.hosts.iter().map(|host| host.outbound.sent)).collect(),
            run,
            round_trips: condition.round_trips.clone(),
            links: pairs.map(sound).collect(),
            began,
            next_sample: began + SAMPLE,
            samples: Vec::new(),
            loads: vec![0.0; count],
            last_answer: began,
            pause: Duration::ZERO,
            lost: BTreeSet::new(),
            checked_at: None,
            checked: 0,
        })
    }

    fn living(&self) -> impl Iterator<Item = usize> {
        let hosts = &self.run.cluster.hosts;
        (0..hosts.len()).filter(|host| !hosts[*host].is_dead)
    }

    fn sample(&mut self) {
        self.find_lost_writes();
        let times = self.run.latencies();
        for (_, at) in self.run.answers.drain(..) {
            self.pause = self.pause.max(at.since(self.last_answer));
            self.last_answer = at;
        }
        let cluster = &self.run.cluster;
        let capacity = cluster.condition.mbit as f64 * 125_000.0 * SAMPLE.as_secs_f64();
        for (index, host) in cluster.hosts.iter().enumerate() {
            let before = std::mem::replace(&mut self.sent[index], host.outbound.sent);
            self.loads[index] = ((host.outbound.sent - before) as f64 / capacity).min(1.0);
        }
        self.samples.push(Sample {
            at: cluster.now.since(self.began).as_secs_f64(),
            rate: times.len() as f64 / SAMPLE.as_secs_f64(),
            p99_ms: percentile(&times, 99).map(millis),
            lost: self.lost.len(),
        });
    }

    /// Looks up acknowledged writes in the state of the leader.
    ///
    /// A leader that is only behind also lacks some. So a write counts as lost only once the
    /// leader has applied another that was sent after its acknowledgement.
    fn find_lost_writes(&mut self) {
        let Some(leader) = self.run.leader() else {
            return;
        };
        let replica = self.run.cluster.members[leader].replica();
        let this = (leader, replica.status().epoch);
        if self.checked_at.replace(this) != Some(this) {
            self.checked = 0;
        }
        let (state, unchecked) = (replica.machine(), &self.run.acknowledged[self.checked..]);
        let due = unchecked.partition_point(|one| one.last_sent.0 < state.highest());
        let writes = unchecked[..due].iter().map(|one| one.write);
        self.lost
            .extend(writes.filter(|one| !state.contains(one.0)));
        self.checked += due;
    }

    fn set_link(&mut self, faults: LinkFaults) -> Result<(), String> {
        let [a, b] = faults.between;
        let link = self.links.iter_mut().find(|link| link.between == [a, b]);
        *link.ok_or_else(|| format!("there is no link from member {a} to member {b}"))? = faults;
        // Until a link fails, clients act as in a measurement, so that the figures are the same.
        self.run.clients_move = true;
        let cluster = &mut self.run.cluster;
        cluster.set_cut(a, b, faults.is_cut);
        cluster.set_rate(a, b, faults.mbit.map(|mbit| mbit.get().into()));
        let round_trip = self.round_trips[a][b] + Duration::from_millis(faults.delay_ms.into());
        cluster.condition.round_trips[a][b] = round_trip;
        cluster.condition.round_trips[b][a] = round_trip;
        Ok(())
    }

    fn take_messages(&mut self) -> Vec<Messages> {
        let (cluster, mut messages) = (&mut self.run.cluster, Vec::new());
        for (from, row) in cluster.traffic.iter_mut().enumerate() {
            let used = row.iter_mut().map(std::mem::take).enumerate();
            let used = used.filter(|(_, traffic)| *traffic != Traffic::default());
            messages.extend(used.map(|(to, traffic)| Messages {
                from,
                to,
                flight_ms: millis(cluster.condition.round_trips[from][to] / 2),
                entries: traffic.entries,
                control: traffic.control,
            }));
        }
        messages
    }
}

impl Live for Watched {
    fn advance(&mut self, time: Duration) {
        let end = self.run.cluster.now + time;
        while self.next_sample <= end {
            self.run
                .run_for(self.next_sample.since(self.run.cluster.now));
            self.sample();
            self.next_sample = self.next_sample + SAMPLE;
        }
        self.run.run_for(end.since(self.run.cluster.now));
    }

    fn act(&mut self, action: Action) -> Result<(), String> {
        let (living, usual): (Vec<_>, _) = (self.living().collect(), self.run.policy);
        match action {
            Action::Kill(host) | Action::Restart(host) if host >= self.loads.len() => {
                return Err(format!("there is no member {host}"));
            }
            Action::Kill(host) => self.run.kill(host),
            Action::KillLeader => {
                if let Some(leader) = self.run.leader() {
                    self.run.kill(leader);
                }
            }
            Action::Restart(host) if living.contains(&host) => {}
            Action::Restart(host) => self.run.restart(host),
            Action::Link(faults) => self.set_link(faults)?,
            Action::Mode(mode) => {
                self.run.policy.strategy = mode;
                for host in living {
                    let order = Request::SetReplicationMode(None, mode);
                    self.run.cluster.request(host, order);
                }
            }
            Action::Ack(ack) => {
                self.run.policy = policy(usual.protocol, usual.strategy, ack);
                if self.run.policy != usual {
                    for host in living {
                        self.run.kill(host);
                        self.run.restart(host);
                    }
                }
            }
        }
        Ok(())
    }

    fn view(&mut self) -> View {
        let cluster = &self.run.cluster;
        let member = |(host, load): (usize, &f64)| {
            let replica = cluster.members[host].replica();
            let status = replica.status();
            let is_dead = cluster.hosts[host].is_dead;
            MemberView {
                role: if is_dead {
                    "dead".to_owned()
                } else {
                    status.role.to_string()
                },
                last: status.last.get(),
                committed: status.committed.get(),
                compacted: status.compacted.get(),
                terms: terms(replica.log()),
                load: *load,
                clients: (0..cluster.condition.clients)
                    .filter(|client| self.run.host_of(*client) == Some(host))
                    .count(),
            }
        };
        let answered = self.run.answers.first().map_or(cluster.now, |(_, at)| *at);
        View {
            policy: self.run.policy,
            leader: self.run.leader(),
            members: self.loads.iter().enumerate().map(member).collect(),
            pause_ms: millis(self.pause.max(answered.since(self.last_answer))),
            samples: std::mem::take(&mut self.samples),
            links: self.links.clone(),
            messages: self.take_messages(),
        }
    }
}
