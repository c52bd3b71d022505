//! Any protocol with configurable replication modes, for the simulator.

use crate::{Claim, Cluster, Member, Protocol, Remembered, Rules, Run};
use quorate_core::{Batch, Epoch, Message as _, NodeId, ReplicationMode, Rng};
use quorate_replication::{
    Body, Frame, LearnedRecord, LearnerConfig, LinkLimits, LinkedConfig, Page,
};

use super::member_log::{MemberConfig, MemberLog, MemberRecord};

/// A protocol whose members start in the same replication mode, or each in its own.
#[derive(Clone, Copy, Debug)]
pub struct LinkedProtocol<P> {
    name: &'static str,
    log: P,
    direction: Option<ReplicationMode>,
}

impl<P> LinkedProtocol<P> {
    /// Wraps `log` with all links in `direction`. With `None`, each start of a member draws its own mode.
    pub const fn new(name: &'static str, log: P, direction: Option<ReplicationMode>) -> Self {
        Self {
            name,
            log,
            direction,
        }
    }
}

impl<P: Protocol> LinkedProtocol<P> {
    fn mode(&self, member: &Member) -> ReplicationMode {
        let mut rng = Rng::new(member.seed ^ member.life.0);
        self.direction
            .unwrap_or(ReplicationMode::ALL[rng.below(4) as usize])
    }

    /// Returns the config of a member in a log whose learners can become voters.
    pub(super) fn linked_config(
        &self,
        member: &Member,
    ) -> LinkedConfig<<P::Log as quorate_core::ReplicatedLog>::Config> {
        let cluster = &member.cluster;
        let all = [&cluster.members[..], &cluster.learners[..]].concat();
        LinkedConfig {
            budget: budget(cluster),
            ..LinkedConfig::new(
                self.log.config(member),
                member.id,
                member.life,
                &all,
                self.mode(member),
            )
        }
    }
}

type Message<P> = <<P as Protocol>::Log as quorate_core::ReplicatedLog>::Message;

impl<P: Protocol> Protocol for LinkedProtocol<P> {
    type Log = MemberLog<P::Log>;
    type Notes = P::Notes;

    fn name(&self) -> &'static str {
        self.name
    }

    fn config(
        &self,
        member: &Member,
    ) -> MemberConfig<<P::Log as quorate_core::ReplicatedLog>::Config> {
        let Member {
            id, life, cluster, ..
        } = member;
        let (members, learners) = (&cluster.members, &cluster.learners);
        // A learner that only pulls committed entries cannot become a voter.
        let pulls = !cluster.changes;
        if pulls && learners.contains(id) {
            return MemberConfig::Learner(Box::new(LearnerConfig {
                budget: budget(cluster),
                refresh: cluster.limits.election_timeout / 2,
                log_bytes_max: cluster.limits.log_bytes,
                ..LearnerConfig::new(*id, *life, members, learners)
            }));
        }
        if !pulls {
            return MemberConfig::Voter(Box::new(self.linked_config(member)));
        }
        // The protocol itself does not know learners that only pull.
        let mut voter = member.clone();
        voter.cluster.learners.clear();
        let log = self.log.config(&voter);
        MemberConfig::Voter(Box::new(LinkedConfig {
            learners: learners.clone(),
            budget: budget(cluster),
            ..LinkedConfig::new(log, *id, *life, members, self.mode(member))
        }))
    }

    fn rules(&self, cluster: &Cluster) -> Rules {
        self.log.rules(cluster)
    }

    fn remembered(
        &self,
        record: &<Self::Log as quorate_core::ReplicatedLog>::Record,
    ) -> Vec<Remembered> {
        match record {
            MemberRecord::Log(record) => self.log.remembered(record),
            MemberRecord::Learned(record) => learned(record),
        }
    }

    fn has_learners(&self) -> bool {
        true
    }

    fn changes_members(&self) -> bool {
        self.log.changes_members()
    }

    fn readmits(&self) -> bool {
        self.log.readmits()
    }

    fn transfers(&self) -> bool {
        self.log.transfers()
    }

    fn claims(&self, from: NodeId, to: NodeId, frame: &Frame<Message<P>>) -> Vec<Claim> {
        let claims = |message| self.log.claims(from, to, message);
        match &frame.body {
            Body::Carried(messages) => messages.iter().flat_map(claims).collect(),
            Body::Page(page) => taught(page),
            // The sender's epoch and leadership were checked when the message was proposed, and go over the control lane,
            // too.
            Body::Hollow { .. }
            | Body::Probe
            | Body::Ask(_)
            | Body::Lend { .. }
            | Body::Pull(_) => Vec::new(),
        }
    }

    fn is_directed(&self) -> bool {
        true
    }

    fn is_appointed(&self) -> bool {
        self.log.is_appointed()
    }

    fn mark_message(
        &self,
        notes: &mut P::Notes,
        from: NodeId,
        to: NodeId,
        frame: &Frame<Message<P>>,
    ) -> Option<&'static str> {
        match &frame.body {
            Body::Carried(messages) if messages.is_empty() => Some(FETCH),
            Body::Carried(messages) => {
                let mut marks = messages
                    .iter()
                    .map(|one| self.log.mark_message(notes, from, to, one));
                marks.find_map(|mark| mark)
            }
            Body::Hollow { .. } => Some(HOLLOW),
            Body::Probe => Some(PROBE),
            Body::Lend { pieces, .. } if pieces.is_empty() => Some(NOT_HERE),
            Body::Lend { .. } => Some(LENT),
            Body::Page(page) if page.gone.is_some() => Some(GONE),
            Body::Page(page) if page.leader != Some(from) => Some(TAUGHT),
            Body::Ask(_) | Body::Pull(_) | Body::Page(_) => None,
        }
    }

    fn mark_record(
        &self,
        notes: &mut P::Notes,
        member: NodeId,
        record: &<Self::Log as quorate_core::ReplicatedLog>::Record,
    ) -> Option<&'static str> {
        match record {
            MemberRecord::Log(record) => self.log.mark_record(notes, member, record),
            MemberRecord::Learned(_) => None,
        }
    }

    fn rare(&self) -> Vec<&'static str> {
        let own = [FETCH, HOLLOW, PROBE, NOT_HERE, LENT, GONE, TAUGHT];
        [&own[..], &self.log.rare()].concat()
    }

    fn describe(&self, frame: &Frame<Message<P>>) -> String {
        match &frame.body {
            Body::Carried(messages) => {
                let said: Vec<_> = messages.iter().map(|one| self.log.describe(one)).collect();
                format!("{} | {}", said.join(" + "), frame.head)
            }
            Body::Hollow { message, voids } => {
                format!(
                    "Hollow {} lacks {}",
                    self.log.describe(message),
                    voids.len()
                )
            }
            Body::Probe | Body::Ask(_) | Body::Lend { .. } | Body::Pull(_) | Body::Page(_) => {
                format!("{:?}, bulk {}", frame.body, frame.is_bulk())
            }
        }
    }
}

const FETCH: &str = "links: a fetch with nothing else to say";
const HOLLOW: &str = "links: a command went hollow";
const PROBE: &str = "links: a peer was asked what became of what was sent";
const NOT_HERE: &str = "links: a body was asked for where it is not";
const LENT: &str = "links: a body was lent";
const GONE: &str = "links: a learner asked for what is forgotten";
const TAUGHT: &str = "links: a learner was taught by one that does not lead";

/// Converts a learner's record, which only holds committed entries.
fn learned(record: &LearnedRecord) -> Vec<Remembered> {
    let heard = |epoch: &Epoch| Remembered::Promise {
        epoch: *epoch,
        vote: None,
    };
    match record {
        LearnedRecord::Chosen { first, runs } => vec![Remembered::Learned {
            first: *first,
            runs: runs.iter().map(run).collect(),
        }],
        LearnedRecord::Heard { epoch } => vec![heard(epoch)],
        LearnedRecord::Base { upto, epoch } => vec![
            heard(epoch),
            Remembered::Base {
                upto: *upto,
                keeps: true,
            },
        ],
    }
}

/// Returns the claims of a page. All its entries must be committed, no matter who sends them.
fn taught(page: &Page) -> Vec<Claim> {
    let runs = Claim::Teaches {
        first: page.first,
        runs: page.runs.iter().map(run).collect(),
    };
    let chosen = Claim::Chosen {
        upto: page.committed,
    };
    let offer = page.gone.map(|meta| Claim::Covers {
        upto: meta.position,
    });
    [
        Some(runs),
        Some(chosen),
        Some(Claim::Epoch(page.epoch)),
        offer,
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn run((epoch, batch): &(Epoch, Batch)) -> Run {
    Run {
        accepted: *epoch,
        born: *epoch,
        batch: batch.clone(),
    }
}

/// Returns link limits that are as tight as the other limits of the run.
fn budget(cluster: &Cluster) -> LinkLimits {
    let window = cluster.limits.window_bytes;
    let timeout = cluster.limits.election_timeout;
    LinkLimits {
        window_initial: window,
        window_min: window.min(1 << 10),
        window_max: 4 * window,
        messages_max: cluster.limits.window_messages,
        // A page is one message and becomes one record, which must fit into a segment.
        fetch_bytes: window.min(cluster.limits.message_bytes).min(16 << 10),
        hollow_bytes: 256,
        catchup_bytes: 32,
        lend_bytes: 4 * window,
        parked_max: 4,
        body_timeout: timeout / 4,
        behind_after: timeout,
        restore_after: 2 * timeout,
        probe_after: timeout / 4,
    }
}
