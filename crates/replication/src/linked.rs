//! Replicated log with links in push, pull or mixed mode.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::parts::Earliest;
use quorate_core::{
    ByteBudget, Configuration, Epoch, Founders, Input, Instant, Life, LinkStatus, Mark, NodeId,
    Outbox, PersistedState, Position, ReplicatedLog, ReplicationMode, RestoreError, RoleKind,
    SnapshotMeta, SurvivingLog, forward_log,
};
use smallvec::SmallVec;

use crate::fairness::RoundTrip;
use crate::feed::Feed;
use crate::frame::{Body, BodyRequest, Frame, FrameHeader};
use crate::lag::History;
use crate::linked_members::LinkedMembers;
use crate::receiver::Receiver;
use crate::relay::{Carrier, Relay};
use crate::sender::Sender;
use crate::strip::Fingerprints;
use crate::{LinkLimits, LinkedConfig};

pub(crate) type Out<L> = Outbox<Linked<L>>;

/// Replicated log with links in push, pull or mixed mode.
///
/// Only the messages between members differ from those of the log itself. The journal holds the log's own records, so a
/// member may be started with or without `Linked`. But either all running members use it, or none.
///
/// ```
/// use quorate_core::{ReplicationMode, Instant, Life, PersistedState, NodeId, ReplicatedLog};
/// use quorate_raft::{Raft, RaftConfig};
/// use quorate_replication::{Linked, LinkedConfig};
///
/// let ids = [1, 2, 3].map(NodeId);
/// let raft = RaftConfig::new(ids[0], &ids);
/// let config = LinkedConfig::new(raft, ids[0], Life(1), &ids, ReplicationMode::Auto);
/// let memory = PersistedState { records: &mut [].into_iter(), durable: 0.into(), snapshot: None, configuration: None };
/// let member = Linked::<Raft>::restore(config, Instant::ZERO, memory)?;
/// assert_eq!(member.links().len(), 2);
/// # Ok::<(), quorate_core::RestoreError>(())
/// ```
pub struct Linked<L: ReplicatedLog> {
    pub(crate) name: Name,
    pub(crate) log: L,
    pub(crate) inner: Outbox<L>,
    pub(crate) members: LinkedMembers,
    pub(crate) peers: Vec<Peer<L::Message>>,
    pub(crate) feeds: Vec<Feed>,
    pub(crate) disk: Disk,
    pub(crate) prints: Fingerprints,
    pub(crate) waiting: Vec<WaitingRequest>,
    /// Set if entries have arrived since the waiting requests were last checked.
    pub(crate) has_arrivals: bool,
    pub(crate) watch: Watch,
    pub(crate) relay: Relay,
    /// Number of the last request for a body.
    pub(crate) questions: u64,
    /// Time of the last step.
    last_step: Instant,
}

/// Start number and limits of this member.
#[derive(Clone, Debug)]
pub(crate) struct Name {
    pub(crate) life: Life,
    pub(crate) budget: LinkLimits,
    /// Number of other members that must have an entry before it is committed by a majority.
    pub(crate) needed: usize,
}

/// Link to a peer, in both directions.
#[derive(Clone, Debug)]
pub(crate) struct Peer<M> {
    pub(crate) id: NodeId,
    /// Start number of the peer, or zero if it is unknown.
    pub(crate) life: Life,
    pub(crate) sender: Sender,
    pub(crate) receiver: Receiver<M>,
    /// Time until which the peer is not asked for bodies, because it lacked one or did not answer.
    pub(crate) no_bodies_until: Instant,
    /// Time until which the peer is not asked even for bodies that it was sent, because it did not answer.
    pub(crate) silent_until: Instant,
    /// Time at which the peer last sent a requested body.
    pub(crate) last_body: Instant,
    pub(crate) round_trip: RoundTrip,
    pub(crate) carrier: Carrier,
    /// Control messages that are sent with the next frame, at the latest at the end of this step.
    pub(crate) control: SmallVec<M, 1>,
}

/// State of this member's disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Disk {
    /// Last write requested by the log.
    pub(crate) written: Mark,
    pub(crate) durable: Mark,
    /// Newest snapshot.
    pub(crate) newest: Option<SnapshotMeta>,
}

/// Body request that waits, because the body should arrive here soon.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitingRequest {
    pub(crate) from: NodeId,
    pub(crate) want: BodyRequest,
    pub(crate) until: Instant,
}

/// Detection of peers that are behind.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    pub(crate) history: History,
    /// Time of the next check. `None` if there is nothing to check.
    pub(crate) due: Option<Instant>,
    /// Set once the log was told its first credit.
    begun: bool,
}

impl<L: ReplicatedLog> Linked<L> {
    pub(crate) fn index(&self, id: NodeId) -> Option<usize> {
        self.peers.iter().position(|peer| peer.id == id)
    }

    pub(crate) fn leads(&self) -> bool {
        self.log.status().role == RoleKind::Leader
    }

    fn on_tick(&mut self, now: Instant, out: &mut Out<L>) {
        self.drive(now, Input::Tick, out);
        self.check_lag(now, out);
        let (budget, life) = (self.name.budget.clone(), self.name.life);
        for peer in &mut self.peers {
            if peer.sender.is_probe_due(now, &budget) {
                out.send(peer.id, peer.frame(life, &budget, Body::Probe));
            }
        }
    }

    fn on_direct(&mut self, peer: Option<NodeId>, direction: ReplicationMode, out: &mut Out<L>) {
        if peer.is_none() {
            self.members.direct_all(direction);
        }
        for link in &mut self.peers {
            if peer.is_none_or(|peer| peer == link.id)
                && let Some(event) = link.sender.direct(direction)
            {
                out.push(quorate_core::Output::Link(event));
            }
        }
    }

    /// Checks which peers have fallen behind or caught up.
    fn check_lag(&mut self, now: Instant, out: &mut Out<L>) {
        if self.watch.due.is_none_or(|due| due > now) {
            return;
        }
        self.watch.due = None;
        if !self.leads() {
            return;
        }
        let Self {
            peers, watch, name, ..
        } = self;
        for peer in peers {
            if let Some(event) = peer.sender.check_lag(now, &watch.history, &name.budget) {
                out.push(quorate_core::Output::Link(event));
            }
        }
    }

    /// Does everything that follows from a step: confirmations, credit, requests and answers for bodies, and pages.
    fn settle(&mut self, now: Instant, out: &mut Out<L>) {
        self.last_step = now;
        self.follow(now);
        for peer in &mut self.peers {
            peer.receiver.settle(self.disk.durable);
        }
        self.share_link(now);
        self.grant_credit(now, out);
        self.ask(now, out);
        self.answer_waiting(now, out);
        self.feed(now, out);
        self.look(now, out);
        self.flush(out);
    }

    fn look(&mut self, now: Instant, out: &mut Out<L>) {
        let status = self.log.status();
        if status.role != RoleKind::Leader {
            self.watch.history.clear();
            return self.end_relaying(now, out);
        }
        self.watch.history.note(now, status.committed);
        self.check_bottleneck(now, &status, out);
        let budget = &self.name.budget;
        let watched = self.peers.iter().any(|peer| peer.sender.is_watched(budget));
        if watched && self.watch.due.is_none() {
            self.watch.due = Some(now + budget.behind_after / 8);
        }
    }
}

impl<M> Peer<M> {
    /// Returns the current counters.
    fn head(&mut self, life: Life, budget: &LinkLimits) -> FrameHeader {
        let (done, grant) = self.receiver.tell(budget);
        FrameHeader {
            life,
            sent: self.sender.sent(),
            flow: self.sender.flow(),
            heard: self.life,
            done,
            grant,
        }
    }

    pub(crate) fn frame(&mut self, life: Life, budget: &LinkLimits, body: Body<M>) -> Frame<M> {
        let head = self.head(life, budget);
        Frame { head, body }
    }

    /// Processes the header of a frame. Returns `false` if it is from an earlier run of the peer.
    pub(crate) fn on_head(
        &mut self,
        now: Instant,
        head: &FrameHeader,
        own: Life,
        budget: &LinkLimits,
    ) -> bool {
        if head.life < self.life {
            return false;
        }
        if head.life > self.life {
            self.life = head.life;
            self.sender.on_new_run(now);
            self.receiver = Receiver::new();
            // The peer does not know yet that it was heard, or how much it may send.
            self.receiver.ask();
        }
        self.receiver.flow = head.flow;
        if head.heard == own {
            self.sender.on_report(now, head.done, head.grant, budget);
        }
        true
    }
}

impl<L: ReplicatedLog> ReplicatedLog for Linked<L> {
    type Config = LinkedConfig<L::Config>;
    type Message = Frame<L::Message>;
    type Record = L::Record;
    const ELECTS: bool = L::ELECTS;
    const CAN_BE_REPAIRED: bool = L::CAN_BE_REPAIRED;

    fn within(mut config: Self::Config, budget: &ByteBudget) -> Self::Config {
        config.log = L::within(config.log, budget);
        config.budget = config.budget.within(budget);
        config
    }

    fn member_id(config: &mut Self::Config, id: NodeId) -> NodeId {
        config.id = config.id.or(id);
        L::member_id(&mut config.log, config.id);
        config.id
    }

    fn reseed(config: &mut Self::Config, seed: u64) {
        L::reseed(&mut config.log, seed);
    }

    fn founders(config: &mut Self::Config, new: Option<&Founders>) -> Option<(NodeId, Founders)> {
        let named = L::founders(&mut config.log, new)?;
        if let Some(founders) = new.filter(|founders| **founders != named.1) {
            config.members = founders.members();
            config.learners.retain(|id| !config.members.contains(id));
        }
        Some(named)
    }

    fn first_record(config: &Self::Config, base: Position) -> Option<(Epoch, L::Record)> {
        L::first_record(&config.log, base)
    }

    fn restore(
        mut config: Self::Config,
        now: Instant,
        memory: PersistedState<'_, L::Record>,
    ) -> Result<Self, RestoreError> {
        config.validate().map_err(RestoreError::Config)?;
        if L::founders(&mut config.log, None).is_some_and(|(id, _)| id != config.id) {
            let why = "the log and its links are configured for different members";
            return Err(RestoreError::Config(why));
        }
        let (durable, newest) = (memory.durable, memory.snapshot);
        let mut others = config.members.clone();
        others.retain(|id| *id != config.id);
        others.sort_unstable();
        others.dedup();
        let peers = others.into_iter().map(|id| {
            let direction = config.direction_to(id);
            Peer::new(id, Sender::new(id, direction, &config.budget, now))
        });
        let peers = peers.collect();
        let log = L::restore(config.log, now, memory)?;
        // The first step adapts the links to the log's configuration.
        let founding = Configuration::founding(&config.members, &[]);
        let members = LinkedMembers::new(config.id, founding, config.direction, config.directions);
        Ok(Self {
            members,
            name: Name {
                life: config.life,
                needed: log.configuration().voters().len() / 2,
                budget: config.budget.clone(),
            },
            log,
            inner: Outbox::new(),
            peers,
            feeds: config.learners.into_iter().map(Feed::new).collect(),
            disk: Disk {
                written: durable,
                durable,
                newest,
            },
            prints: Fingerprints::default(),
            waiting: Vec::new(),
            watch: Watch {
                history: History::new(config.budget.behind_after),
                due: None,
                begun: false,
            },
            has_arrivals: false,
            relay: Relay::default(),
            questions: 0,
            last_step: now,
        })
    }

    fn surviving(
        config: &Self::Config,
        records: &mut dyn Iterator<Item = (Mark, L::Record)>,
    ) -> Option<SurvivingLog> {
        L::surviving(&config.log, records)
    }

    fn take_back(&mut self, now: Instant, log: SurvivingLog, out: &mut Outbox<Self>) -> bool {
        let follows = self.log.take_back(now, log, &mut self.inner);
        self.pass_on(now, out);
        follows
    }

    fn step(&mut self, now: Instant, input: Input<Self::Message>, out: &mut Outbox<Self>) {
        if !self.watch.begun {
            self.watch.begun = true;
            self.grant_credit(now, out);
        }
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message } => self.on_frame(now, from, message, out),
            Input::Direct { peer, direction } => self.on_direct(peer, direction, out),
            // The credit is decided here, not by the driver.
            Input::Credit { .. } => {}
            Input::Durable { upto } => {
                self.disk.durable = self.disk.durable.max(upto);
                self.drive(now, Input::Durable { upto }, out);
            }
            Input::Compact { upto, snapshot } => {
                self.learn(snapshot);
                self.drive(now, Input::Compact { upto, snapshot }, out);
            }
            Input::Fetched { snapshot } => {
                self.learn(snapshot);
                self.drive(now, Input::Fetched { snapshot }, out);
            }
            Input::Gone { snapshot } => self.drive(now, Input::Gone { snapshot }, out),
            Input::Held {
                by,
                snapshot,
                configured,
            } => {
                let held = Input::Held {
                    by,
                    snapshot,
                    configured,
                };
                self.drive(now, held, out);
            }
            Input::Propose { ticket, batch } => {
                self.drive(now, Input::Propose { ticket, batch }, out);
            }
            Input::Read { ticket } => self.drive(now, Input::Read { ticket }, out),
            Input::Room { available } => self.drive(now, Input::Room { available }, out),
            Input::Promote {
                ticket,
                round,
                force,
            } => {
                let order = Input::Promote {
                    ticket,
                    round,
                    force,
                };
                self.drive(now, order, out);
            }
            Input::Reconfigure { ticket, change } => {
                self.drive(now, Input::Reconfigure { ticket, change }, out);
            }
            Input::Transfer { ticket, to } => {
                self.drive(now, Input::Transfer { ticket, to }, out);
            }
        }
        self.settle(now, out);
    }

    fn deadline(&self) -> Option<Instant> {
        let mut deadline = Earliest::NONE;
        deadline.add(self.log.deadline());
        deadline.add(self.watch.due);
        for peer in &self.peers {
            deadline.add(peer.sender.deadline());
            if !peer.receiver.queue.is_empty() {
                deadline.add(peer.receiver.deadline());
            }
        }
        for request in &self.waiting {
            deadline.add(Some(request.until));
        }
        deadline.get()
    }

    forward_log!(log: status, configuration, peers, lease, chosen, held, ballot_at, is_sound, too_far, describe, on_sender,
        participate, disproves, disproved_by, write_ack, last_configuration, expect_snapshot, keep_offer, stored_with,
        rewritten_bytes,
        largest_quorum, hosts);

    fn on_round_trip(&mut self, peer: NodeId, trip: Duration) {
        if let Some(index) = self.index(peer) {
            self.peers[index].round_trip.note(self.last_step, trip);
        }
        self.log.on_round_trip(peer, trip);
    }

    fn links(&self) -> Vec<LinkStatus> {
        let budget = &self.name.budget;
        let status = |peer: &Peer<_>| peer.sender.status(budget);
        self.peers.iter().map(status).collect()
    }
}

impl<L: ReplicatedLog> Linked<L> {
    /// Time after which a learner that no longer asks gets no more entries.
    pub(crate) const LEARNER_PATIENCE: Duration = Duration::from_secs(60);

    /// Notes a durable snapshot.
    fn learn(&mut self, snapshot: SnapshotMeta) {
        let newest = self
            .disk
            .newest
            .map_or(Position::ZERO, |meta| meta.position);
        // One at the same log index replaces one that lacked the state.
        if newest <= snapshot.position {
            self.disk.newest = Some(snapshot);
        }
    }
}
