//! Model of a replicated log.
//!
//! A log is a sequence of states of the real store. A request takes effect at one moment, at which the leader reaches a
//! quorum. Members hold earlier states until a message brings them a later one.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, Change, Configuration, Durability, NodeId, Policy, Position, SessionCall,
    StateMachine, Timestamp,
};
use quorate_placement::CopyId;

use quorate_kv::store::ShardCommand;
use quorate_kv::{KvStore, Reply};

use crate::rare::Rare;
use crate::stored::Stored;
use crate::world::{World, ms};

/// The first log, which has the catalog.
pub(crate) const FIRST: CopyId = CopyId::CATALOG;
/// Wall clock at the beginning of a run, in milliseconds.
const WALL_CLOCK: u64 = 1_000_000;

/// State of a log after one entry.
#[derive(Clone)]
pub(crate) struct State {
    /// Epoch of that entry. Zero if the log is empty.
    pub(crate) epoch: u64,
    pub(crate) position: Position,
    pub(crate) store: KvStore,
    /// Store before the command of that entry, at the same log time. `None` if none was applied.
    pub(crate) before: Option<Rc<KvStore>>,
    pub(crate) stored: Stored,
    pub(crate) members: Arc<Configuration>,
    pub(crate) configured: Position,
}

impl State {
    pub(crate) fn empty(id: CopyId, members: Configuration) -> Rc<Self> {
        let store = if id == FIRST {
            KvStore::new()
        } else {
            KvStore::without_slots()
        };
        Rc::new(Self {
            epoch: 0,
            position: Position::ZERO,
            stored: Stored::new(&store, Position::ZERO),
            store,
            before: None,
            members: Arc::new(members),
            configured: Position::ZERO,
        })
    }

    pub(crate) const fn order(&self) -> (u64, Position) {
        (self.epoch, self.position)
    }

    /// Returns `true` if the voters for which `counts` holds are a quorum.
    pub(crate) fn has_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let is_majority =
            |all: &[NodeId]| 2 * all.iter().filter(|id| counts(**id)).count() > all.len();
        let members = &self.members;
        is_majority(&members.voters()) && (!members.is_joint() || is_majority(members.outgoing()))
    }
}

/// Copy of a log on one host.
pub(crate) struct Replica {
    /// Present while it is open.
    pub(crate) run: Option<Rc<()>>,
    /// Last state on its disk.
    pub(crate) held: Rc<State>,
    pub(crate) applied: Rc<State>,
    /// State from which it goes on after a restart.
    pub(crate) snapshot: Rc<State>,
    /// `true` if it was opened to found the log.
    pub(crate) founds: bool,
    /// History that it has founded or joined.
    pub(crate) history: Option<u64>,
    /// `true` if its vote counts. An empty copy has to catch up first.
    pub(crate) is_admitted: bool,
    /// `true` if it was put back from the time when it was the only voter.
    pub(crate) is_older_copy: bool,
    /// Epoch in which it believes that it leads.
    pub(crate) leads: Option<u64>,
    /// Log index and time of the last answer of each follower.
    pub(crate) peers: BTreeMap<NodeId, (Position, Duration)>,
    /// Time until which it gets no messages, although other logs of its host do.
    pub(crate) stalled_until: Duration,
    /// Time until which its state has keys that no other member has.
    pub(crate) wrong_until: Duration,
    /// Epoch and log index of its last state that a majority has confirmed.
    pub(crate) agreed: (u64, Position),
    /// Time until which it answers, but has no data yet.
    pub(crate) fetches_until: Duration,
}

impl Replica {
    pub(crate) fn new(state: &Rc<State>, founds: bool) -> Self {
        Self {
            run: None,
            held: state.clone(),
            applied: state.clone(),
            snapshot: state.clone(),
            founds,
            history: None,
            is_admitted: false,
            is_older_copy: false,
            leads: None,
            peers: BTreeMap::new(),
            stalled_until: Duration::ZERO,
            wrong_until: Duration::ZERO,
            agreed: (0, Position::ZERO),
            fetches_until: Duration::ZERO,
        }
    }
}

/// One birth of the log of a shard.
pub(crate) struct Log {
    pub(crate) policy: Policy,
    /// Its data set, as the checker numbers it.
    pub(crate) data_set: u16,
    /// Last committed state.
    pub(crate) head: Rc<State>,
    pub(crate) replicas: BTreeMap<NodeId, Replica>,
    pub(crate) leader: NodeId,
    /// Last epoch before the log was founded. Messages up to it belong to a log that was lost.
    pub(crate) floor: u64,
    pub(crate) epoch: u64,
    /// First chunk with which it was filled.
    pub(crate) first_chunk: Option<Bytes>,
    /// `true` once it has been granted slots.
    pub(crate) has_served: bool,
    /// Last time at which the leader reached a quorum.
    pub(crate) led_at: Duration,
    /// Last state with a single voter before a change of the members.
    pub(crate) last_alone: Option<Rc<State>>,
}

impl Log {
    pub(crate) fn new(policy: Policy, data_set: u16, head: Rc<State>) -> Self {
        Self {
            policy,
            data_set,
            head,
            replicas: BTreeMap::new(),
            leader: NodeId::ZERO,
            floor: 0,
            epoch: 0,
            first_chunk: None,
            has_served: false,
            led_at: Duration::ZERO,
            last_alone: None,
        }
    }

    pub(crate) fn is_in_memory(&self) -> bool {
        self.policy.durability == Durability::Memory
    }

    /// Returns the id of its present history, or of the next one if it has none.
    pub(crate) const fn history(&self) -> u64 {
        self.floor + 1
    }

    pub(crate) fn is_admitted(&self, host: NodeId) -> bool {
        let replica = self.replicas.get(&host);
        replica.is_some_and(|it| it.is_admitted && it.history == Some(self.history()))
    }

    /// Returns `true` if a host believes that it leads, but another one was elected since.
    pub(crate) fn is_deposed(&self, host: NodeId) -> bool {
        let leads = self.replicas.get(&host).and_then(|it| it.leads);
        leads.is_some_and(|epoch| epoch < self.epoch)
    }
}

/// Request to the leader of a log.
#[derive(Clone)]
pub(crate) enum Request {
    Command(Bytes),
    /// Opens a session with this id, or applies a command in it.
    Session(SessionCall, Bytes),
    Read,
    /// Commits an entry without effect.
    Touch,
    Reconfigure(Change),
    Transfer(NodeId),
}

/// Reply to a request, and the first state that includes it. An order that is refused gets `Nil`.
pub(crate) type Answer = (Reply, Rc<State>);

impl World {
    pub(crate) fn log(&mut self, id: CopyId) -> &mut Log {
        self.logs.get_mut(&id).expect("it was opened")
    }

    /// Returns a copy that is open.
    pub(crate) fn replica(&mut self, id: CopyId, host: NodeId) -> Option<&mut Replica> {
        let replica = self.logs.get_mut(&id)?.replicas.get_mut(&host);
        replica.filter(|it| it.run.is_some())
    }

    pub(crate) fn found_first_log(&mut self) {
        let (hosts, id) = (self.host_ids(), FIRST);
        let (voters, learners) = hosts.split_at(if self.rng.one_in(8) { 1 } else { 3 });
        let empty = State::empty(id, Configuration::founding(voters, learners));
        let mut log = Log::new(Policy::default(), 0, empty.clone());
        log.replicas = (hosts.iter().map(|host| (*host, Replica::new(&empty, true)))).collect();
        self.logs.insert(id, log);
    }

    /// Returns `true` if the copies of a log on two hosts can talk.
    pub(crate) fn reaches(&self, id: CopyId, from: NodeId, to: NodeId) -> bool {
        let log = &self.logs[&id];
        let takes_part = |it: &Replica| {
            let is_foreign = it.is_older_copy || it.history.is_some_and(|it| it != log.history());
            it.run.is_some() && !is_foreign && (from == to || it.stalled_until <= self.now)
        };
        let runs = |host| {
            log.replicas.get(&host).is_some_and(takes_part)
                && self.hosts[&host].paused_until <= self.now
        };
        runs(from) && (from == to || (runs(to) && !self.is_cut(from, to)))
    }

    pub(crate) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.hosts[&from].side != self.hosts[&to].side
            || [Some([from, to]), Some([to, from])].contains(&self.cut)
    }

    pub(crate) fn reaches_quorum(&self, id: CopyId, from: NodeId, state: &State) -> bool {
        state.has_quorum(|to| self.reaches(id, from, to) && self.logs[&id].is_admitted(to))
    }

    /// Returns the leader of the last epoch, if it still runs.
    pub(crate) fn leader(&self, id: CopyId) -> Option<NodeId> {
        let log = self.logs.get(&id)?;
        let leads = log.replicas.get(&log.leader)?.leads == Some(log.epoch);
        (leads && self.reaches(id, log.leader, log.leader)).then_some(log.leader)
    }

    /// Carries out a request of a host. Returns `None` if no leader can do that now.
    pub(crate) fn submit(&mut self, id: CopyId, from: NodeId, request: &Request) -> Option<Answer> {
        let log = &self.logs[&id];
        let is_write = matches!(request, Request::Command(_) | Request::Session(..));
        let acts_alone = !log.policy.keeps_acknowledged() && is_write;
        if acts_alone && log.is_deposed(from) {
            // A primary that was replaced acknowledges entries that nobody else will have.
            let former = log.replicas[&from].held.clone();
            assert!(
                Some(former.epoch) <= log.replicas[&from].leads,
                "it has stepped down"
            );
            let (reply, next) = self.successor(&former, from, Some(request));
            let (next, replica) = (Rc::new(next), self.replica(id, from)?);
            (replica.held, replica.applied) = (next.clone(), next.clone());
            self.on_loss(id);
            return Some((reply, next));
        }
        let leader = self.leader(id).filter(|it| self.reaches(id, from, *it))?;
        let head = log.head.clone();
        if !acts_alone && !self.reaches_quorum(id, leader, &head) {
            return None;
        }
        let is_done = match request {
            Request::Command(command) => {
                if id == FIRST
                    && self.has_older_member()
                    && let Some(refusal) = head.store.reject_above(command, ShardCommand::VERSION)
                {
                    return Some((refusal, head));
                }
                let (reply, next) = self.successor(&head, leader, Some(request));
                self.commit(id, next);
                self.on_command(id, from, command, &head, &reply);
                return Some((reply, self.logs[&id].head.clone()));
            }
            Request::Read => true,
            Request::Touch | Request::Session(..) => {
                let (reply, next) = self.successor(&head, leader, Some(request));
                self.commit(id, next);
                return Some((reply, self.logs[&id].head.clone()));
            }
            Request::Reconfigure(change) => self.reconfigure(id, leader, change).is_some(),
            Request::Transfer(to) => {
                let is_fit = head.members.votes(*to) && log.is_admitted(*to);
                let is_fit = is_fit && self.reaches(id, leader, *to);
                if is_fit && *to != leader {
                    self.step_down(id, leader);
                    self.elect(id, *to, &head);
                }
                is_fit
            }
        };
        let reply = if is_done { Reply::Ok } else { Reply::Nil };
        Some((reply, self.logs[&id].head.clone()))
    }

    fn reconfigure(&mut self, id: CopyId, leader: NodeId, change: &Change) -> Option<()> {
        let log = &self.logs[&id];
        let (present, peers) = (&log.head.members, &log.replicas[&leader].peers);
        let target = present.changed(change).ok()?;
        // The leader judges by the last answers, so a new voter may have gone since.
        let is_ready = |host: &NodeId| {
            let is_near = |(matched, heard): &(Position, Duration)| {
                *matched >= log.head.configured && self.now < *heard + ms(500)
            };
            present.votes(*host) || peers.get(host).is_some_and(is_near)
        };
        target.voters().iter().all(is_ready).then_some(())?;
        let members = present.joint(&target).unwrap_or(target);
        self.set_members(id, leader, members)
    }

    pub(crate) fn set_members(
        &mut self,
        id: CopyId,
        leader: NodeId,
        members: Configuration,
    ) -> Option<()> {
        let (_, mut next) = self.successor(&self.logs[&id].head.clone(), leader, None);
        (next.members, next.configured) = (Arc::new(members), next.position);
        self.reaches_quorum(id, leader, &next).then_some(())?;
        let (members, at) = (next.members.clone(), next.position);
        self.trace(format_args!("log {id} at {at}: members {members}"));
        self.commit(id, next);
        (self.replica(id, leader)?.peers).retain(|peer, _| members.contains(*peer));
        if !members.votes(leader) {
            self.step_down(id, leader);
        }
        self.ambush(id, leader);
        Some(())
    }

    pub(crate) fn wall_clock(&self, host: NodeId) -> Timestamp {
        Timestamp(WALL_CLOCK + self.now.as_millis() as u64 + self.hosts[&host].clock_ahead)
    }

    /// Returns the state after one more entry of `leader`.
    pub(crate) fn successor(
        &mut self,
        state: &State,
        leader: NodeId,
        request: Option<&Request>,
    ) -> (Reply, State) {
        let mut next = state.clone();
        self.compact(&mut next);
        let (position, time) = (state.position.next(), self.wall_clock(leader));
        (next.append(ApplyContext { position, time }, request), next)
    }

    pub(crate) fn commit(&mut self, id: CopyId, next: State) {
        let (log, next) = (self.log(id), Rc::new(next));
        let former = std::mem::replace(&mut log.head, next.clone());
        let leader = log.leader;
        log.has_served |= next.store.ownership().generation > 0;
        if next.configured > former.configured && former.has_quorum(|it| it == leader) {
            log.last_alone = Some(former.clone());
        }
        // Primary-backup waits for a majority only to change the members.
        let needs_quorum = log.policy.keeps_acknowledged() || next.configured == next.position;
        self.deliver(id, leader, &next);
        let mut others: Vec<_> = next.members.members().iter().map(|it| it.id).collect();
        others.retain(|it| *it != leader && self.reaches(id, leader, *it));
        let first = self.rng.below(others.len() as u64) as usize;
        others.rotate_left(first);
        for host in others {
            let log = self.log(id);
            let holds = |it| log.is_admitted(it) && Rc::ptr_eq(&log.replicas[&it].held, &next);
            if needs_quorum && log.is_admitted(host) && !next.has_quorum(holds) {
                let replica = self.replica(id, host).expect("it is reached");
                // A former leader that stores an entry of its successor has learned of it.
                (replica.held, replica.leads) = (next.clone(), None);
            }
            self.send(id, leader, host);
        }
        self.on_head(id, &former);
    }

    /// Sends the last state to a follower.
    pub(crate) fn send(&mut self, id: CopyId, leader: NodeId, to: NodeId) {
        let state = self.logs[&id].head.clone();
        if self.now < self.logs[&id].replicas[&to].fetches_until {
            let nothing = State {
                position: Position::ZERO,
                ..(*state).clone()
            };
            return self.acknowledge(id, leader, to, &nothing);
        }
        // Most heartbeats bring nothing new, and an event for each would take most of the time of a run.
        if Rc::ptr_eq(&self.logs[&id].replicas[&to].applied, &state) {
            return self.acknowledge(id, leader, to, &state);
        }
        let delay = self.up_to(self.plan.delay + self.hosts[&to].lag);
        // A message ends with its connection.
        let run = self.logs[&id].replicas[&to].run.as_ref().map(Rc::downgrade);
        self.after(delay, move |world| {
            let is_connected = run.is_some_and(|it| it.strong_count() > 0);
            if is_connected && world.reaches(id, leader, to) && world.deliver(id, to, &state) {
                world.acknowledge(id, leader, to, &state);
            }
        });
    }

    fn acknowledge(&mut self, id: CopyId, leader: NodeId, follower: NodeId, state: &State) {
        let now = self.now;
        let sender = self.replica(id, leader).expect("it is reached");
        if sender.leads == Some(state.epoch) && sender.held.members.contains(follower) {
            let peer = sender.peers.entry(follower).or_default();
            *peer = (peer.0.max(state.position), now);
        }
    }

    /// Lets a host apply a state, unless it has a later one. Returns `true` if it follows the leader of that state.
    pub(crate) fn deliver(&mut self, id: CopyId, host: NodeId, state: &Rc<State>) -> bool {
        let (floor, takes_snapshot) = (self.logs[&id].floor, self.rng.one_in(30));
        let is_of_it = |it: &&mut Replica| it.history.is_none_or(|it| it == floor + 1);
        let replica = self.replica(id, host).filter(is_of_it);
        let Some(replica) = replica.filter(|_| state.epoch > floor) else {
            return false;
        };
        replica.history = Some(floor + 1);
        if state.order() > replica.held.order() {
            replica.held = state.clone();
        }
        let follows = state.epoch == replica.held.epoch;
        if !follows || state.order() <= replica.applied.order() {
            return follows;
        }
        let former = std::mem::replace(&mut replica.applied, state.clone());
        if takes_snapshot {
            replica.snapshot = state.clone();
        }
        replica.leads = replica.leads.filter(|epoch| *epoch == state.epoch);
        let (old, new) = (former.store.ownership(), state.store.ownership());
        let has_shrunk = former.epoch > 0 && new.owned.len() < old.owned.len();
        self.mark(Rare::SkippedSplit, has_shrunk && old.frozen.is_empty());
        let catalog = |state: &State| state.store.catalog().map(Arc::as_ptr);
        if former.epoch != state.epoch || old.generation != new.generation {
            self.notify(host);
        } else if catalog(&former) != catalog(state) {
            self.wake_keeper(host);
        }
        true
    }
}
