//! Store of all distinct members and messages, and of the steps between them.

use std::collections::{HashMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use quorate_core::{
    Committed, Epoch, Instant, Life, Mark, NodeId, PersistedState, Position, ReplicatedLog,
    Retention, RoleKind, SenderInfo, Status,
};
use quorate_replica::ReplicaMessage;

use super::fingerprint::{map_numbers, print, readmissions, without};
use super::replica::{self, History};
use super::{LEAP, Model, Rule, Scenario, Value, Vote, values};

type Record<M> = <<M as Model>::Log as ReplicatedLog>::Record;
type Message<M> = ReplicaMessage<<<M as Model>::Log as ReplicatedLog>::Message>;

/// Event for one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Cause {
    /// It campaigns.
    Bid,
    /// It receives the proposal with this number.
    Propose(u32),
    /// Its disk has synced this many records in total.
    Sync(u32),
    /// It crashes and keeps this many records.
    Crash(u32),
    /// This message arrives.
    Deliver(u32),
    /// It receives a linearizable read.
    Read,
    /// It starts again with an empty disk.
    LoseDisk,
    /// It is asked to change the members.
    Change,
}

/// All that a member does in a step.
pub(super) struct Outcome<M: Model> {
    pub(super) records: Vec<Record<M>>,
    pub(super) sent: Vec<(NodeId, Message<M>, SenderInfo)>,
    pub(super) commits: Vec<Committed>,
    /// Log index of the state with which it answers the read.
    pub(super) read: Option<Position>,
    pub(super) readmitted: bool,
    /// State of its replica after the step. Empty if it has none.
    pub(super) replica: String,
}

impl<M: Model> Default for Outcome<M> {
    fn default() -> Self {
        Self {
            records: Vec::new(),
            sent: Vec::new(),
            commits: Vec::new(),
            read: None,
            readmitted: false,
            replica: String::new(),
        }
    }
}

/// Result of a step.
pub(super) struct Effect {
    pub(super) member: u32,
    pub(super) sent: Vec<u32>,
    pub(super) handed_out: Vec<(Position, Value)>,
    pub(super) read: Option<Position>,
    /// If the member is readmitted, the votes of its lost disk whose values its new one lacks.
    pub(super) readmitted: Option<Vec<Vote>>,
}

pub(super) struct Member<M: Model> {
    pub(super) id: NodeId,
    pub(super) log: M::Log,
    /// Events of its replica. `None` if it has none.
    pub(super) history: Option<History<M::Log>>,
    /// Number of the list of votes on its lost disk, and the epoch that this disk had promised.
    lost: Option<(u32, Epoch)>,
    journal: Vec<Record<M>>,
    pub(super) synced: u32,
    /// Number of steps, each of which advances the clock.
    leaps: u32,
    /// Last position that it has committed since its start.
    pub(super) told: Position,
    /// Number of its list of votes.
    pub(super) votes: u32,
}

impl<M: Model> Clone for Member<M> {
    fn clone(&self) -> Self {
        Self {
            log: self.log.clone(),
            history: self.history.clone(),
            journal: self.journal.clone(),
            ..*self
        }
    }
}

impl<M: Model> Member<M> {
    pub(super) fn written(&self) -> u32 {
        number(self.journal.len())
    }

    pub(super) fn status(&self) -> Status {
        self.log.status()
    }

    pub(super) fn leads(&self) -> bool {
        self.log.status().role == RoleKind::Leader
    }
}

pub(super) struct Flight<M: Model> {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) message: Message<M>,
    pub(super) info: SenderInfo,
}

impl<M: Model> Flight<M> {
    /// Returns `true` if it asks for a read index.
    pub(super) fn is_question(&self) -> bool {
        matches!(self.message, ReplicaMessage::ReadAt { .. })
    }
}

/// All members, messages and votes seen so far, by number.
pub(super) struct Cast<'a, M: Model> {
    pub(super) model: &'a M,
    pub(super) scenario: &'a Scenario,
    pub(super) ids: Vec<NodeId>,
    /// `true` while heartbeats and their answers are delivered.
    heartbeats: bool,
    pub(super) members: Vec<Member<M>>,
    pub(super) flights: Vec<Flight<M>>,
    pub(super) votes: Vec<Vec<Vote>>,
    known_members: HashMap<u128, u32>,
    known_flights: HashMap<u128, u32>,
    known_votes: HashMap<Vec<Vote>, u32>,
    steps: HashMap<(u32, Cause), Rc<Effect>>,
}

impl<'a, M: Model> Cast<'a, M> {
    pub(super) fn new(model: &'a M, scenario: &'a Scenario) -> Self {
        Self {
            model,
            scenario,
            ids: (1..=scenario.bound.members).map(NodeId).collect(),
            heartbeats: scenario.heartbeats,
            members: Vec::new(),
            flights: Vec::new(),
            votes: Vec::new(),
            known_members: HashMap::new(),
            known_flights: HashMap::new(),
            known_votes: HashMap::new(),
            steps: HashMap::new(),
        }
    }

    /// Returns the members with which the search begins.
    pub(super) fn begin(&mut self) -> Result<Vec<u32>, String> {
        let ids = self.ids.clone().into_iter();
        let members: Result<Vec<u32>, String> = ids.map(|id| self.newcomer(id)).collect();
        let mut members = members?;
        if self.scenario.led {
            // The answers to heartbeats tell a leader what its followers have and can do.
            self.heartbeats = true;
            self.elect(&mut members)?;
            self.heartbeats = self.scenario.heartbeats;
            self.steps.clear();
        }
        Ok(members)
    }

    /// Lets member 1 campaign, with prompt disks, until every message has arrived once.
    fn elect(&mut self, members: &mut [u32]) -> Result<(), String> {
        let mut causes = VecDeque::from([(0, Cause::Bid)]);
        while let Some((index, cause)) = causes.pop_front() {
            let effect = self.step(members[index], cause)?;
            members[index] = effect.member;
            let member = &self.members[effect.member as usize];
            if member.synced < member.written() {
                causes.push_front((index, Cause::Sync(member.written())));
            }
            for flight in &effect.sent {
                let to = self.flights[*flight as usize].to;
                causes.push_back((to.get() as usize - 1, Cause::Deliver(*flight)));
            }
        }
        Ok(())
    }

    /// Adds a member that starts for the first time.
    fn newcomer(&mut self, id: NodeId) -> Result<u32, String> {
        let log = self.restore(id, Instant::ZERO, &[])?;
        let history = |_| History::new(log.clone(), Life(1), Retention::Complete);
        let member = Member {
            id,
            history: self.scenario.writer.map(history),
            log,
            lost: None,
            journal: Vec::new(),
            synced: 0,
            leaps: 0,
            told: Position::ZERO,
            votes: 0,
        };
        self.keep(member, "")
    }

    /// Returns the result of `cause` for `member`, from the cache if the step was made before.
    pub(super) fn step(&mut self, member: u32, cause: Cause) -> Result<Rc<Effect>, String> {
        let key = (member, cause);
        if let Some(known) = self.steps.get(&key) {
            return Ok(Rc::clone(known));
        }
        let mut next = self.members[member as usize].clone();
        let made = catch_unwind(AssertUnwindSafe(|| self.make(&mut next, cause)));
        let outcome = made.map_err(|panic| {
            let text = panic.downcast_ref::<String>().cloned();
            let fixed = || panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
            text.or_else(fixed)
                .unwrap_or_else(|| "an assertion failed".to_owned())
        })??;
        next.journal.extend(outcome.records);
        let (from, mut sent, mut handed_out) = (next.id, Vec::new(), Vec::new());
        for (to, message, info) in outcome.sent {
            if self.carries(&message) {
                sent.push(self.keep_flight(Flight {
                    from,
                    to,
                    message,
                    info,
                }));
            }
        }
        for run in &outcome.commits {
            hand_out(&mut next, run, &mut handed_out)?;
        }
        let readmitted = outcome.readmitted.then(|| self.still_lost(&next));
        let effect = Rc::new(Effect {
            member: self.keep(next, &outcome.replica)?,
            sent,
            handed_out,
            read: outcome.read,
            readmitted: readmitted.transpose()?,
        });
        self.steps.insert(key, Rc::clone(&effect));
        Ok(effect)
    }

    /// Returns the votes of a member's lost disk whose values would be missing after a crash.
    fn still_lost(&self, member: &Member<M>) -> Result<Vec<Vote>, String> {
        let synced = &member.journal[..member.synced as usize];
        let log = self.restore(member.id, Instant::ZERO, synced)?;
        let lost = member
            .lost
            .iter()
            .flat_map(|(votes, _)| &self.votes[*votes as usize]);
        Ok(lost.filter(|vote| !holds(&log, vote)).copied().collect())
    }

    fn carries(&self, message: &Message<M>) -> bool {
        match message {
            ReplicaMessage::Log(of_log) => {
                // Heartbeats of other kinds only trigger campaigns.
                self.model.carries(of_log) || self.heartbeats && message.heartbeat_kind() == Some(0)
            }
            // The next leader would propose the command again, which only multiplies the states.
            ReplicaMessage::Forward { batch, .. }
                if self.scenario.rule == Some(Rule::Readmission) =>
            {
                batch.is_noop()
            }
            ReplicaMessage::Health { .. } => false,
            _ => true,
        }
    }

    /// Describes an event for a violation's path.
    pub(super) fn describe(&self, id: NodeId, cause: Cause) -> String {
        match cause {
            Cause::Bid => format!("{id} bids"),
            Cause::Propose(number) => format!("{id} is asked to append {number}"),
            Cause::Sync(upto) => format!("{id} has on disk what it wrote up to {upto}"),
            Cause::Crash(kept) => format!("{id} crashes and keeps {kept} records"),
            Cause::Deliver(flight) => {
                let flight = &self.flights[flight as usize];
                match &flight.message {
                    ReplicaMessage::Log(message) => format!("{} → {id}  {message:?}", flight.from),
                    message => format!("{} → {id}  {message:?}", flight.from),
                }
            }
            Cause::Read => format!("{id} is asked to read"),
            Cause::LoseDisk => format!("{id} loses its disk"),
            Cause::Change => format!("{id} is asked for the voters {:?}", self.scenario.change),
        }
    }

    fn make(&self, member: &mut Member<M>, cause: Cause) -> Result<Outcome<M>, String> {
        // The bound of a rule cannot afford states that differ only in what a leader has timed or
        // sent again. Only a follower needs time to pass, so that it grants its vote.
        let waits = matches!(member.status().role, RoleKind::Follower | RoleKind::Learner);
        member.leaps += u32::from(waits || cause == Cause::Bid || self.scenario.rule.is_none());
        let now = Instant::ZERO + LEAP.saturating_mul(member.leaps);
        match cause {
            Cause::Crash(kept) => return self.restart(member, now, kept, Retention::Complete),
            Cause::LoseDisk => {
                let synced = &member.journal[..member.synced as usize];
                let promised = self.restore(member.id, now, synced)?.status().epoch;
                member.lost = Some((member.votes, promised));
                return self.restart(member, now, 0, Retention::Repaired);
            }
            Cause::Sync(upto) => member.synced = upto,
            _ => {}
        }
        Ok(if member.history.is_some() {
            self.step_replica(member, now, Some(cause))
        } else {
            self.step_log(member, now, cause)
        })
    }

    /// Starts a member again with its first `kept` records.
    fn restart(
        &self,
        member: &mut Member<M>,
        now: Instant,
        kept: u32,
        retention: Retention,
    ) -> Result<Outcome<M>, String> {
        member.journal.truncate(kept as usize);
        (member.synced, member.told) = (kept, Position::ZERO);
        member.log = self.restore(member.id, now, &member.journal)?;
        let Some(history) = &mut member.history else {
            return Ok(Outcome::default());
        };
        *history = History::new(member.log.clone(), Life(history.life.0 + 1), retention);
        Ok(self.step_replica(member, now, None))
    }

    fn restore(&self, id: NodeId, now: Instant, records: &[Record<M>]) -> Result<M::Log, String> {
        let memory = PersistedState {
            records: &mut (1..).map(Mark).zip(records.iter().cloned()),
            durable: Mark(records.len() as u64),
            snapshot: None,
            configuration: None,
        };
        let Scenario {
            learners, quorums, ..
        } = *self.scenario;
        let (voters, learners) = self.ids.split_at(self.ids.len() - learners as usize);
        let config = if learners.is_empty() && quorums.is_none() {
            self.model.config(id, voters)
        } else {
            let config = self.model.config_with(id, voters, learners, quorums);
            config.ok_or("the protocol lacks the learners or quorum sizes of this bound")?
        };
        M::Log::restore(config, now, memory)
            .map_err(|error| format!("{id} refuses its own journal: {error}"))
    }

    /// Stores a member and returns its number, or that of an equal one.
    ///
    /// Members are equal if they cast the same votes, would start alike after a crash, and differ in no field that matters.
    /// Instants do not matter, because all are long past at the next step. Durable marks do not differ.
    fn keep(&mut self, mut member: Member<M>, replica: &str) -> Result<u32, String> {
        let (safe, rest) = member.journal.split_at(member.synced as usize);
        member.votes = self.keep_votes(safe, member.lost);
        let restored = self.restore(member.id, Instant::ZERO, safe)?;
        let text = format!("{:?} {restored:?} {rest:?}", member.log);
        let text = without(&text, self.model.irrelevant());
        let text = map_numbers(&text, "Instant(", |_| 0);
        // The clock of a replica stands still, so its instants do matter.
        let text = text + &without(replica, replica::IRRELEVANT);
        let synced = u64::from(member.synced);
        let text = map_numbers(&text, "Mark(", |mark| mark.saturating_sub(synced));
        let replica = member.history.as_ref().map(|history| {
            let proofs: Vec<_> = member.journal.iter().flat_map(readmissions).collect();
            (history.life, &history.questions, member.lost, proofs)
        });
        let print = print(&(text, member.id, member.votes, member.told, replica));
        if let Some(known) = self.known_members.get(&print) {
            return Ok(*known);
        }
        let number = number(self.members.len());
        self.members.push(member);
        self.known_members.insert(print, number);
        Ok(number)
    }

    fn keep_votes(&mut self, records: &[Record<M>], lost: Option<(u32, Epoch)>) -> u32 {
        let mut votes = self.model.votes(records);
        if let Some((forgotten, promised)) = lost {
            // Others rely on the votes and on the promise, although this member knows neither.
            votes.retain(|vote| vote.epoch >= promised);
            votes.extend(&self.votes[forgotten as usize]);
        }
        votes.sort_unstable();
        votes.dedup();
        *self.known_votes.entry(votes).or_insert_with_key(|votes| {
            self.votes.push(votes.clone());
            number(self.votes.len() - 1)
        })
    }

    fn keep_flight(&mut self, flight: Flight<M>) -> u32 {
        let text = format!("{:?} {:?}", flight.message, flight.info);
        let print = print(&(flight.from, flight.to, text, readmissions(&flight.message)));
        *self.known_flights.entry(print).or_insert_with(|| {
            self.flights.push(flight);
            number(self.flights.len() - 1)
        })
    }
}

fn hand_out<M: Model>(
    member: &mut Member<M>,
    run: &Committed,
    handed_out: &mut Vec<(Position, Value)>,
) -> Result<(), String> {
    if run.first != member.told.next() {
        let (id, told) = (member.id, member.told);
        return Err(format!("{id} commits {} after {told}", run.first));
    }
    member.told = run.last();
    let values = values(run.epoch, &run.batch);
    handed_out.extend((run.first.get()..).map(Position).zip(values));
    Ok(())
}

/// Returns `true` if `log` has the value of `vote` at its position.
pub(super) fn holds(log: &impl ReplicatedLog, vote: &Vote) -> bool {
    let held = log.held(vote.position, 1);
    held.and_then(|(born, batch)| values(born, &batch).next()) == Some(vote.value)
}

fn number(count: usize) -> u32 {
    u32::try_from(count).expect("memory ends before that")
}
