//! Peers of one log, over connections that it shares with others.
//!
//! A member of its own shows its credentials in the handshake of each connection, and again before the
//! next message whenever they change. Here a log shows them in *greetings*, and each message names
//! the credentials that it follows and the run that it is for. The receiver delivers it only once it has
//! accepted those. So the [rules](crate::Admission) are the same, no log waits for another, and any
//! frame may be lost.
//!
//! No connection breaks when a peer loses a log, and its list of founders need not name this member. So
//! a silent member is greeted again and again: it must not found anew, or wait for ever to be readmitted.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::parts::{MemberMap, list_limit};
use quorate_core::{Instant, Life, NodeId};

use super::{FrameHeader, Greeting, LogName};
use crate::Outcome;

/// Shortest and longest time between two greetings that want an answer. The admission relies on the longest.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));
/// Size of the messages that may wait for the credentials of their senders, in bytes.
const HELD_BYTES_MAX: usize = 256 << 10;
/// Largest number of peers that are not members.
const STRANGERS_MAX: usize = 256;

/// State of the exchange between one run of a log and its peers. It does no I/O.
///
/// The driver passes each frame to [`Self::on_greeting`] or [`Self::on_message`], the result of
/// [`Self::next_greeting`] to the admission, and every outcome of that to [`Self::on_outcome`], in
/// order. It sends [`Self::greetings`] after each of these calls, and at [`Self::deadline`].
#[derive(Debug)]
pub struct LogPeers<T> {
    name: LogName,
    life: Life,
    /// Number of changes in `credentials`.
    serial: u64,
    credentials: Bytes,
    peers: MemberMap<Peer>,
    /// Messages that wait for the credentials of their senders, in order, with their sizes.
    held: Vec<(NodeId, FrameHeader, usize, T)>,
    /// Next time at which silent members are greeted.
    reminder: Instant,
}

#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Peer {
    is_member: bool,
    /// Start number and serial of its credentials, if the admission has accepted them.
    accepted: Option<(Life, u64)>,
    /// Serial of the own credentials that it has accepted.
    seen: Option<u64>,
    /// Its latest greeting, until the admission gets that.
    greeting: Option<Greeting>,
    /// Set if it has to be greeted at once.
    is_owed: bool,
    /// Set if it has sent a message that could not be delivered.
    is_astray: bool,
    /// Set if it has sent something to this run since the last reminder.
    is_heard: bool,
    /// Earliest time of the next question, and the pause before that.
    next: (Instant, Duration),
}

impl Peer {
    /// Returns `true` if it is greeted again and again.
    fn is_asked(&self, serial: u64) -> bool {
        let is_linked = self.accepted.is_some() && self.seen == Some(serial);
        self.is_astray || (self.is_member && !is_linked)
    }

    fn takes(&self, header: FrameHeader) -> bool {
        let accepted = self.accepted;
        accepted.is_some_and(|(life, serial)| life == header.life && header.serial <= serial)
    }
}

impl<T> LogPeers<T> {
    /// Creates the state of run `life` of a log, which has these encoded credentials.
    pub const fn new(name: LogName, life: Life, credentials: Bytes) -> Self {
        Self {
            name,
            life,
            serial: 0,
            credentials,
            peers: MemberMap::new(),
            held: Vec::new(),
            reminder: Instant::ZERO,
        }
    }

    /// Sets the other members of the log. They are greeted until both sides accept each other.
    pub fn set_members(&mut self, members: impl IntoIterator<Item = NodeId>) {
        self.peers
            .values_mut()
            .for_each(|peer| peer.is_member = false);
        for id in members {
            self.peers.get_or_default(id).is_member = true;
        }
    }

    /// Returns the header for a message to `to`, or `None` if that peer must get none.
    pub fn header(&self, to: NodeId) -> Option<FrameHeader> {
        let (to, _) = self.peers.get(&to)?.accepted?;
        Some(FrameHeader {
            life: self.life,
            serial: self.serial,
            to,
        })
    }

    /// Returns the start number of a member, if the admission has accepted it.
    pub fn run_of(&self, member: NodeId) -> Option<Life> {
        let peer = self.peers.get(&member).filter(|peer| peer.is_member)?;
        Some(peer.accepted?.0)
    }

    /// Returns a `message` of `bytes` bytes if the replica may get it now. Otherwise it is dropped, or
    /// returned by a later [`Self::on_outcome`].
    pub fn on_message(
        &mut self,
        from: NodeId,
        header: FrameHeader,
        (bytes, message): (usize, T),
    ) -> Option<T> {
        let is_own = header.to == self.life;
        let peer = self.peer(from)?;
        if is_own && peer.takes(header) {
            peer.is_heard = true;
            return Some(message);
        }
        peer.is_astray = true;
        let held: usize = self.held.iter().map(|(_, _, bytes, _)| bytes + 256).sum();
        if is_own && held < list_limit(HELD_BYTES_MAX, 64) {
            self.held.push((from, header, bytes, message));
        }
        None
    }

    /// Keeps a greeting for the admission. It replaces an earlier one of that peer, which says less.
    pub fn on_greeting(&mut self, from: NodeId, mut greeting: Greeting) {
        let (life, serial, header) = (self.life, self.serial, greeting.header);
        let Some(peer) = self.peer(from) else {
            return;
        };
        greeting.asks |= peer.greeting.as_ref().is_some_and(|earlier| earlier.asks);
        let is_known = peer.accepted == Some((header.life, header.serial))
            && (header.to, greeting.seen, peer.seen) == (life, serial, Some(serial));
        if is_known && !greeting.asks && !peer.is_astray && peer.greeting.is_none() {
            // Only a reminder.
            peer.is_heard = true;
        } else {
            peer.greeting = Some(greeting);
        }
    }

    /// Returns a greeting that the admission has to [meet](crate::Admission::meet), after
    /// [`on_dialled`](crate::Admission::on_dialled). Nobody else is `answering`: the hosts see to that.
    pub fn next_greeting(&mut self) -> Option<(NodeId, Greeting)> {
        let mut peers = self.peers.iter_mut();
        peers.find_map(|(id, peer)| Some((*id, peer.greeting.take()?)))
    }

    /// Follows a decision of the admission, which has `met` a greeting or not, and now has these
    /// `credentials`. Returns the messages that the replica gets now, before any later one.
    pub fn on_outcome(
        &mut self,
        met: Option<(NodeId, &Greeting)>,
        outcome: &Outcome,
        credentials: Bytes,
    ) -> Vec<(NodeId, T)> {
        self.credentials = credentials;
        self.serial += u64::from(outcome.changed);
        for (id, peer) in self.peers.iter_mut() {
            // A peer that waits for this one may hear of nothing else.
            peer.is_owed |= outcome.changed && (peer.is_member || peer.accepted.is_some());
            if outcome.disconnect.contains(id) {
                peer.accepted = None;
            }
        }
        if let Some((
            id,
            Greeting {
                header, seen, asks, ..
            },
        )) = met
            && let Some(peer) = self.peers.get_mut(&id)
        {
            let accepted = outcome.accepted.then_some((header.life, header.serial));
            peer.is_owed |= *asks || peer.accepted != accepted;
            peer.seen = (header.to == self.life).then_some(*seen);
            (peer.accepted, peer.is_astray) = (accepted, false);
            if outcome.accepted && !peer.is_asked(self.serial) {
                peer.next = Default::default();
            }
        }
        let mut released = Vec::new();
        for (from, header, bytes, message) in std::mem::take(&mut self.held) {
            let is_judged = met.is_some_and(|(id, greeting)| {
                id == from
                    && (header.life, header.serial) <= (greeting.life(), greeting.header.serial)
            });
            if self.peers.get(&from).is_some_and(|peer| peer.takes(header)) {
                released.push((from, message));
            } else if !is_judged {
                self.held.push((from, header, bytes, message));
            }
        }
        released
    }

    /// Returns the frames that are due, each for the control lane to a peer.
    pub fn greetings(&mut self, now: Instant) -> Vec<(NodeId, Bytes)> {
        let (mut frames, reminds) = (Vec::new(), self.reminder <= now);
        if reminds {
            self.reminder = Self::next_reminder(now);
        }
        for (id, peer) in self.peers.iter_mut() {
            if reminds && !std::mem::take(&mut peer.is_heard) {
                peer.is_owed |= peer.is_member && !peer.is_asked(self.serial);
            }
            let asks = peer.is_asked(self.serial) && peer.next.0 <= now;
            if asks {
                let pause = (peer.next.1 * 2).clamp(PAUSE.0, PAUSE.1);
                (peer.next, peer.is_astray) = ((now + pause, pause), false);
            }
            if std::mem::take(&mut peer.is_owed) || asks {
                let (to, seen) = peer.accepted.unwrap_or_default();
                let header = FrameHeader {
                    life: self.life,
                    serial: self.serial,
                    to,
                };
                let credentials = self.credentials.clone();
                let greeting = Greeting {
                    header,
                    seen,
                    asks,
                    credentials,
                };
                frames.push((*id, greeting.to_bytes(&self.name)));
            }
        }
        frames
    }

    /// Returns the time of the next greeting.
    pub fn deadline(&self) -> Option<Instant> {
        let due = |peer: &Peer| {
            let asked = peer.is_asked(self.serial).then_some(peer.next.0);
            asked.or(peer.is_member.then_some(self.reminder))
        };
        self.peers.values().filter_map(due).min()
    }

    /// Does the same for a driver that calls [`Self::greetings`] of all logs at each [`Self::next_reminder`].
    pub fn next_question(&self) -> Option<Instant> {
        let asked = self
            .peers
            .values()
            .filter(|peer| peer.is_asked(self.serial));
        asked.map(|peer| peer.next.0).min()
    }

    /// Returns the time at which all logs of a host greet their silent members next.
    pub const fn next_reminder(now: Instant) -> Instant {
        Instant::from_nanos((now.as_nanos() + 1).next_multiple_of(PAUSE.1.as_nanos() as u64))
    }

    /// Returns `true` if [`Self::next_greeting`] has one.
    pub fn has_greeting(&self) -> bool {
        self.peers.values().any(|peer| peer.greeting.is_some())
    }

    /// Returns the state of a peer. At the limit, a new one takes the place of one that is no member.
    fn peer(&mut self, id: NodeId) -> Option<&mut Peer> {
        if !self.peers.contains_key(&id) {
            let strangers = self.peers.iter().filter(|(_, peer)| !peer.is_member);
            if strangers.clone().count() >= STRANGERS_MAX {
                let oldest = *strangers.min_by_key(|(_, peer)| peer.accepted)?.0;
                self.peers.remove(&oldest);
            }
        }
        Some(self.peers.get_or_default(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LogFrame;

    /// Lets the members 0 and 1 exchange greetings for three seconds. Returns how many each admission has got.
    fn exchange(logs: &mut [LogPeers<()>; 2], now: &mut Instant) -> [usize; 2] {
        let mut met = [0; 2];
        let outcome = Outcome {
            accepted: true,
            ..Outcome::default()
        };
        for from in [0, 1].repeat(150) {
            *now = *now + Duration::from_millis(10);
            for (to, frame) in logs[from].greetings(*now) {
                let Some((_, LogFrame::Greeting(greeting))) = LogFrame::decode(&frame) else {
                    panic!("no greeting");
                };
                let (log, met) = (&mut logs[to.0 as usize], &mut met[to.0 as usize]);
                log.on_greeting(NodeId(from as u64), greeting);
                if let Some((from, greeting)) = log.next_greeting() {
                    log.on_outcome(Some((from, &greeting)), &outcome, Bytes::new());
                    *met += 1;
                }
            }
        }
        met
    }

    #[test]
    fn a_member_that_lost_the_log_hears_from_one_that_it_does_not_know() {
        let run = |life| LogPeers::new("a".parse().expect("a name"), Life(life), Bytes::new());
        let (mut logs, mut now) = ([run(1), run(2)], Instant::ZERO);
        logs[0].set_members([NodeId(1)]);
        logs[1].set_members([NodeId(0)]);
        exchange(&mut logs, &mut now);
        assert_eq!(exchange(&mut logs, &mut now), [0, 0]);

        logs[0] = run(3);
        assert!(logs[1].deadline().is_some_and(|due| due <= now + PAUSE.1));
        exchange(&mut logs, &mut now);
        assert_eq!(logs[0].header(NodeId(1)).map(|it| it.to), Some(Life(2)));
        assert_eq!(logs[1].header(NodeId(0)).map(|it| it.to), Some(Life(3)));
    }

    #[test]
    fn unknown_peers_displace_neither_a_member_nor_an_accepted_peer() {
        let run = |life| LogPeers::new("a".parse().expect("a name"), Life(life), Bytes::new());
        let (mut logs, mut now) = ([run(1), run(2)], Instant::ZERO);
        logs[1].set_members([NodeId(0)]);
        exchange(&mut logs, &mut now);
        let header = logs[1].header(NodeId(0)).expect("it is accepted");
        let log = &mut logs[0];
        log.set_members([NodeId(2)]);
        for id in 100..400 {
            assert_eq!(log.on_message(NodeId(id), header, (0, ())), None);
        }
        assert_eq!(log.peers.len(), STRANGERS_MAX + 1);
        assert_eq!(log.on_message(NodeId(1), header, (0, ())), Some(()));
        let greeted = log.greetings(now);
        for id in [2, 399] {
            assert!(greeted.iter().any(|(to, _)| *to == NodeId(id)), "{id}");
        }
    }
}
