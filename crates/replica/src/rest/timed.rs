//! Rest of an idle log for which no hosts vouch.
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

use quorate_core::{Input, Instant, Message, NodeId, ReplicatedLog, SenderInfo, StateMachine};

use super::SILENCE;
use crate::event::Effects;
use crate::{Replica, ReplicaMessage};

/// Time between the heartbeats of a leader that rests. With [`SLACK`], it stays below the second after which a change of
/// members takes a peer for silent.
const PERIOD: Duration = Duration::from_millis(700);
/// Time by which such a heartbeat may be late before the election timeout begins.
const SLACK: Duration = Duration::from_millis(150);
/// Time within which heartbeats are not repeated again.
const FRESH: Duration = Duration::from_millis(10);

/// Part of one member in such a rest.
#[derive(Debug)]
pub(super) struct Timed<M> {
    /// End of the present rest.
    pub(super) until: Option<Instant>,
    /// Last heartbeat of each kind from each member that rests, too.
    heard: Vec<Heard<M>>,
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

impl<M> Default for Timed<M> {
    fn default() -> Self {
        Self {
            until: None,
            heard: Vec::new(),
        }
    }
}

impl<M> Timed<M> {
    /// Ends the rest, and repeats no heartbeat that has arrived so far.
    pub(super) fn forget_peers(&mut self) {
        self.until = None;
        self.heard.clear();
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the fact for a message to another member.
    pub(crate) fn rests(&self, now: Instant, parcel: &ReplicaMessage<L::Message>) -> bool {
        (self.offers_rest(now) || self.rest.timed.until.is_some())
            && parcel.heartbeat_kind().is_some()
    }

    fn offers_rest(&self, now: Instant) -> bool {
        self.rest.is_idle(now) && self.leads() && !self.is_vouched_for()
    }

    /// Notes a message before the log gets it.
    pub(crate) fn rest_on_parcel(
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
        self.rest.timed.heard.retain(is_other);
        self.repeat_heartbeats(now, out);
        let rests = info.rests && !message.is_bulk();
        if rests {
            let (message, info) = (message.clone(), *info);
            self.rest.timed.heard.push(Heard {
                from,
                message,
                info,
                arrived: now,
                delivered: now,
                confirms: true,
            });
        }
        if self.leads() && !rests {
            self.rest.timed.until = None;
        } else if self.leading.status.leader == Some(from) {
            self.rest.timed.until = (rests && self.is_settled()).then(|| now + PERIOD + SLACK);
        }
    }

    /// Ends a rest that is over, or begins that of a leader.
    pub(super) fn follow_timed_rest(
        &mut self,
        now: Instant,
        is_active: bool,
        out: &mut Effects<L, S>,
    ) {
        if is_active || self.rest.timed.until.is_some_and(|until| until <= now) {
            self.end_rest(now, is_active, out);
        } else if self.offers_rest(now) && !self.is_resting() && self.all_rest(now)
            // A peer that keeps ending the rest must get a heartbeat.
            && self.log.deadline().is_none_or(|due| due > now)
        {
            self.rest.timed.until = Some(now + PERIOD);
        }
    }

    /// Prepares the log for an input.
    pub(crate) fn rest_on_input(
        &mut self,
        now: Instant,
        input: &Input<L::Message>,
        out: &mut Effects<L, S>,
    ) {
        match input {
            _ if self.rest.after.is_none() => {}
            Input::Tick | Input::Receive { .. } => self.repeat_heartbeats(now, out),
            _ => {
                self.rest.vouched.stay_awake_for(now, input);
                self.end_rest(now, true, out);
            }
        }
    }

    fn end_rest(&mut self, now: Instant, is_active: bool, out: &mut Effects<L, S>) {
        self.repeat_heartbeats(now, out);
        self.rest.timed.until = None;
        for one in &mut self.rest.timed.heard {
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
        if self.rest.timed.heard.is_empty() {
            return;
        }
        // Taken, because the log calls this before each input.
        let until = self.rest.timed.until.take();
        let mut heard = core::mem::take(&mut self.rest.timed.heard);
        // The member may have failed since.
        heard.retain(|one| now.since(one.arrived) <= PERIOD + 2 * SLACK);
        for one in heard
            .iter_mut()
            .filter(|one| now.since(one.delivered) >= FRESH)
        {
            one.delivered = now;
            self.rest.assumed.insert(one.from, (now, one.arrived));
            if self.on_sender(now, one.from, &one.info, out) {
                let (from, message) = (one.from, one.message.clone());
                self.step_log(now, Input::Receive { from, message }, out);
            }
        }
        heard.retain(|one| now.since(one.arrived) < PERIOD + SLACK);
        (self.rest.timed.until, self.rest.timed.heard) = (until, heard);
        let assumed = &mut self.rest.assumed;
        assumed.retain(|_, (at, _)| now.since(*at) <= SILENCE);
    }

    /// Returns `true` if each peer that answers has all entries, and has confirmed the rest since the last one.
    fn all_rest(&self, now: Instant) -> bool {
        let peers = self.rest.peers_as_heard(&self.log);
        let mut answering = peers
            .iter()
            .filter(|peer| peer.heard > Instant::ZERO && now.since(peer.heard) < SILENCE);
        answering.all(|peer| {
            let confirms = |one: &Heard<L::Message>| one.from == peer.id && one.confirms;
            peer.matched == self.leading.status.last && self.rest.timed.heard.iter().any(confirms)
        })
    }
}
