//! Rest of a quiet log, so that hundreds of them in one process cost little.
//!
//! A quiet leader tells its followers that its next heartbeat may be late, and they say the same of theirs.
//! Until that next one is due, the receiver of such a heartbeat gives it to its log again before each
//! input, so that the log takes nobody for failed. Meanwhile, all of them leave out the ticks of their logs.
//!
//! To the log, that is a pause of its process and a network that duplicates messages. Every protocol is
//! safe under both, and no duplicate extends a lease. Clocks run on. A failed leader is noticed later
//! by [`PERIOD`] and [`SLACK`].

use alloc::vec::Vec;
use core::time::Duration;

use super::event::Effects;
use super::{Replica, ReplicaMessage};
use crate::parts::MemberMap;
use crate::{
    Epoch, Input, Instant, Message, NodeId, PeerStatus, Position, ReplicatedLog, SenderInfo,
    StateMachine,
};

/// Time after which a leader no longer waits for a silent peer to confirm a rest.
const SILENCE: Duration = Duration::from_secs(2);
/// Time between the heartbeats of a leader that rests. With [`SLACK`], it stays below the second after which a change of
/// members takes a peer for silent.
const PERIOD: Duration = Duration::from_millis(700);
/// Time by which such a heartbeat may be late before the election timeout begins.
const SLACK: Duration = Duration::from_millis(150);
/// Time within which heartbeats are not repeated again.
const FRESH: Duration = Duration::from_millis(10);

/// Rest of one member.
#[derive(Debug)]
pub(crate) struct Rest<M> {
    /// Time without a request or a new entry after which a leader rests. `None` if this member never does.
    after: Option<Duration>,
    /// Epoch, leader, last and committed log index at the last look.
    progress: (Epoch, Option<NodeId>, Position, Position),
    /// Time of the last request or progress.
    active_at: Instant,
    /// End of the present rest.
    until: Option<Instant>,
    /// Last heartbeat of each kind from each member that rests, too.
    heard: Vec<Heard<M>>,
    /// Time at which a heartbeat of each member was repeated last, and that of its arrival.
    repeated: MemberMap<(Instant, Instant)>,
}

#[derive(Debug)]
struct Heard<M> {
    from: NodeId,
    message: M,
    info: SenderInfo,
    arrived: Instant,
    /// Time at which the log got it last.
    delivered: Instant,
    /// `true` if it arrived after the last rest of this member.
    confirms: bool,
}

impl<M> Default for Rest<M> {
    fn default() -> Self {
        Self {
            after: None,
            progress: Default::default(),
            active_at: Instant::ZERO,
            until: None,
            heard: Vec::new(),
            repeated: MemberMap::new(),
        }
    }
}

impl<M> Rest<M> {
    /// Ends the rest, and repeats no heartbeat that has arrived so far.
    pub(super) fn forget_peers(&mut self) {
        self.until = None;
        self.heard.clear();
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Lets the log rest after a `quiet` time without a request, if all its members allow that. The leader then sends a heartbeat
    /// every 700 ms, and its failure is noticed up to 850 ms later. Call this before the first event.
    pub const fn rest_after(&mut self, quiet: Duration) {
        self.rest.after = Some(quiet);
    }

    /// Returns `true` while this member leaves out ticks, because the log is quiet.
    pub const fn is_resting(&self) -> bool {
        self.rest.until.is_some()
    }

    /// Returns the peers of the log. A repeated heartbeat does not count as a sign of life.
    pub(super) fn peers_as_heard(&self) -> Vec<PeerStatus> {
        let mut peers = self.log.peers();
        for peer in &mut peers {
            if let Some((repeated, arrived)) = self.rest.repeated.get(&peer.id)
                && peer.heard <= *repeated
            {
                peer.heard = peer.heard.min(*arrived);
            }
        }
        peers
    }

    /// Returns the time of the next tick of the log.
    pub(super) fn log_deadline(&self) -> Option<Instant> {
        self.rest.until.or_else(|| self.log.deadline())
    }

    /// Returns the fact for a message to another member.
    pub(super) fn rests(&self, now: Instant, parcel: &ReplicaMessage<L::Message>) -> bool {
        (self.offers_rest(now) || self.is_resting()) && parcel.heartbeat_kind().is_some()
    }

    fn offers_rest(&self, now: Instant) -> bool {
        let is_quiet = |quiet| now.since(self.rest.active_at) >= quiet;
        self.rest.after.is_some_and(is_quiet) && self.leads()
    }

    /// Notes a message before the log gets it.
    pub(super) fn rest_on_parcel(
        &mut self,
        now: Instant,
        (from, info): (NodeId, &SenderInfo),
        parcel: &ReplicaMessage<L::Message>,
        out: &mut Effects<L, S>,
    ) {
        if self.rest.after.is_none() {
            return;
        }
        let (ReplicaMessage::Log(message), Some(kind)) = (parcel, parcel.heartbeat_kind()) else {
            return match parcel {
                ReplicaMessage::ReadAt { .. } => self.end_rest(now, true, out),
                _ => self.repeat_heartbeats(now, out),
            };
        };
        let is_other = |one: &Heard<L::Message>| {
            (one.from, one.message.heartbeat_kind()) != (from, Some(kind))
        };
        self.rest.heard.retain(is_other);
        self.repeat_heartbeats(now, out);
        let rests = info.rests && !message.is_bulk();
        if rests {
            let (message, info) = (message.clone(), *info);
            self.rest.heard.push(Heard {
                from,
                message,
                info,
                arrived: now,
                delivered: now,
                confirms: true,
            });
        }
        if self.leads() && !rests {
            self.rest.until = None;
        } else if self.leading.status.leader == Some(from) {
            self.rest.until = (rests && self.is_settled()).then(|| now + PERIOD + SLACK);
        }
    }

    /// Ends a rest that is over, or begins that of a leader.
    pub(super) fn follow_rest(&mut self, now: Instant, out: &mut Effects<L, S>) {
        if self.rest.after.is_none() {
            return;
        }
        let status = self.leading.status;
        let progress = (status.epoch, status.leader, status.last, status.committed);
        let (commands, _, reads) = self.open();
        // The requests of a follower reach the leader, whose next heartbeat ends the rest.
        let has_work = self.leads() && (commands + reads > 0 || !self.is_settled());
        let is_active =
            core::mem::replace(&mut self.rest.progress, progress) != progress || has_work;
        if is_active || self.rest.until.is_some_and(|until| until <= now) {
            self.end_rest(now, is_active, out);
        } else if self.offers_rest(now) && !self.is_resting() && self.all_rest(now)
            // A peer that keeps ending the rest must get a heartbeat.
            && self.log.deadline().is_none_or(|due| due > now)
        {
            self.rest.until = Some(now + PERIOD);
        }
    }

    /// Prepares the log for an input.
    pub(super) fn rest_on_input(
        &mut self,
        now: Instant,
        input: &Input<L::Message>,
        out: &mut Effects<L, S>,
    ) {
        match input {
            _ if self.rest.after.is_none() => {}
            Input::Tick | Input::Receive { .. } => self.repeat_heartbeats(now, out),
            _ => self.end_rest(now, true, out),
        }
    }

    fn end_rest(&mut self, now: Instant, is_active: bool, out: &mut Effects<L, S>) {
        self.repeat_heartbeats(now, out);
        self.rest.until = None;
        for one in &mut self.rest.heard {
            one.confirms = false;
        }
        if is_active {
            self.rest.active_at = now;
        }
    }

    /// Lets the log hear again from the peers whose next heartbeat may be late.
    ///
    /// That goes on after the rest of this member, because the gap in their heartbeats arrives a round trip later.
    fn repeat_heartbeats(&mut self, now: Instant, out: &mut Effects<L, S>) {
        if self.rest.heard.is_empty() {
            return;
        }
        // Taken, because the log calls this before each input.
        let until = self.rest.until.take();
        let mut heard = core::mem::take(&mut self.rest.heard);
        // The member may have failed since.
        heard.retain(|one| now.since(one.arrived) <= PERIOD + 2 * SLACK);
        for one in heard
            .iter_mut()
            .filter(|one| now.since(one.delivered) >= FRESH)
        {
            one.delivered = now;
            self.rest.repeated.insert(one.from, (now, one.arrived));
            if self.on_sender(now, one.from, &one.info, out) {
                let (from, message) = (one.from, one.message.clone());
                self.step_log(now, Input::Receive { from, message }, out);
            }
        }
        heard.retain(|one| now.since(one.arrived) < PERIOD + SLACK);
        (self.rest.until, self.rest.heard) = (until, heard);
        let repeated = &mut self.rest.repeated;
        repeated.retain(|_, (at, _)| now.since(*at) <= SILENCE);
    }

    /// Returns `true` if all entries are committed, on disk and applied.
    fn is_settled(&self) -> bool {
        let status = self.leading.status;
        [status.committed, status.durable, self.state.applied] == [status.last; 3]
    }

    /// Returns `true` if each peer that answers has all entries, and has confirmed the rest since the last one.
    fn all_rest(&self, now: Instant) -> bool {
        let peers = self.peers_as_heard();
        let mut answering = peers
            .iter()
            .filter(|peer| peer.heard > Instant::ZERO && now.since(peer.heard) < SILENCE);
        answering.all(|peer| {
            let confirms = |one: &Heard<L::Message>| one.from == peer.id && one.confirms;
            peer.matched == self.leading.status.last && self.rest.heard.iter().any(confirms)
        })
    }
}
