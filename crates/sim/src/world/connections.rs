//! Connections with the handshake of the transport. Each delivers in order, until it ends.

use std::time::Duration;

use quorate_core::{Life, NodeId};
use quorate_engine::{Credentials, Outcome};

use super::messages::Message;
use super::{At, Event, LogEvent, Step, World, id};
use crate::Moment;
use crate::checker::Verdict;

/// Time limit of a handshake.
const HANDSHAKE: Duration = Duration::from_secs(2);

/// Connection from the process of one host to that of another.
#[expect(
    clippy::struct_excessive_bools,
    reason = "each end has a state of its own"
)]
pub(super) struct Connection {
    from: usize,
    to: usize,
    is_bulk: bool,
    began: Moment,
    /// Arrival of the last packet.
    last: Moment,
    /// `true` from the dial until the sender closes it.
    is_wanted: bool,
    is_sending: bool,
    /// `true` from the dial until the receiver closes it.
    is_heard: bool,
    /// Start number of the sender, once the receiver has accepted it.
    accepted: Option<Life>,
}

pub(super) enum Packet {
    Hello,
    /// First credentials of the accepting side.
    Offer(Box<Credentials>),
    /// Credentials of the dialling side.
    Answer(Box<Credentials>),
    /// Credentials of the accepting side after that, and `true` if it accepts.
    Verdict(Box<Credentials>, bool),
    Renewed(Box<Credentials>),
    Message(Message),
}

impl Connection {
    pub(super) const fn receiver_of(&self, packet: &Packet) -> usize {
        match packet {
            Packet::Offer(_) | Packet::Verdict(..) => self.from,
            _ => self.to,
        }
    }
}

impl World<'_> {
    fn is_cut(&self, one: usize, other: usize) -> bool {
        self.network
            .is_cut(self.hosts[one].member, self.hosts[other].member)
    }

    /// Dials each peer to which a lane has no connection. An id with two processes has two addresses.
    pub(super) fn dial(&mut self, from: usize, repeats: bool) {
        if repeats {
            let wait = self
                .rng
                .duration(Duration::from_millis(20), Duration::from_secs(1));
            self.schedule(At::only(from), wait, LogEvent::Dial { repeats });
        }
        for member in 0..self.places.len() {
            for is_bulk in [false, true] {
                let known = self.hosts[from].outgoing.get(&(id(member), is_bulk));
                let is_open = known.is_some_and(|at| self.connections[*at].is_wanted);
                if !is_open && member != self.hosts[from].member {
                    self.connect(from, member, is_bulk);
                }
            }
        }
    }

    fn connect(&mut self, from: usize, member: usize, is_bulk: bool) {
        let listens = |at: &At| self.hosts[at.host].member == member && self.is_active(*at);
        let targets: Vec<_> = self.all_of(0).filter(listens).collect();
        if targets.is_empty() || self.is_cut(from, targets[0].host) {
            return;
        }
        let (to, connection) = (self.pick(&targets).host, self.connections.len());
        self.hosts[from]
            .outgoing
            .insert((id(member), is_bulk), connection);
        self.connections.push(Connection {
            from,
            to,
            is_bulk,
            began: self.now,
            last: self.now,
            is_wanted: true,
            is_sending: false,
            is_heard: true,
            accepted: None,
        });
        self.transmit(connection, Packet::Hello);
    }

    /// Sends a packet. If the network loses it, the connection ends.
    fn transmit(&mut self, connection: usize, packet: Packet) {
        let one = &self.connections[connection];
        let receiver = one.receiver_of(&packet);
        let sender = if receiver == one.to { one.from } else { one.to };
        let (from, to) = (self.hosts[sender].member, self.hosts[receiver].member);
        let [Some(at), _] = self.network.fate(self.now, from, to) else {
            return self.close_connection(connection);
        };
        let at = match &packet {
            Packet::Message(message) => self.queue_for_link(to, message, at),
            // A handshake takes four such steps, and has to fit into its time limit.
            _ => at.min(self.now.after(HANDSHAKE / 5)),
        };
        let last = &mut self.connections[connection].last;
        *last = at.max(*last);
        self.agenda.put(*last, Event::Packet(connection, packet));
    }

    /// Sends `packet` to a peer, if that lane is connected.
    pub(super) fn send_packet(&mut self, from: usize, lane: (NodeId, bool), packet: Packet) {
        let connection = self.hosts[from].outgoing.get(&lane).copied();
        if let Some(connection) = connection.filter(|at| self.connections[*at].is_sending) {
            self.transmit(connection, packet);
        }
    }

    pub(super) fn close_connection(&mut self, connection: usize) {
        let one = &mut self.connections[connection];
        (one.is_wanted, one.is_sending, one.is_heard) = (false, false, false);
    }

    /// Returns the connections that have not ended on both sides.
    fn open_connections(&self) -> Vec<usize> {
        let all = self.hosts.iter();
        let all = all.flat_map(|one| one.outgoing.values().chain(one.incoming.values()));
        let is_open =
            |at: &usize| self.connections[*at].is_wanted || self.connections[*at].is_heard;
        all.copied().filter(is_open).collect()
    }

    pub(super) fn close_cut(&mut self) {
        for at in self.open_connections() {
            if self.is_cut(self.connections[at].from, self.connections[at].to) {
                self.close_connection(at);
            }
        }
    }

    /// Lets the peers of a silent process end their connections with it after `wait`.
    pub(super) fn hang_up(&mut self, silent: usize, wait: Duration) {
        for at in self.open_connections() {
            if silent == self.connections[at].from || silent == self.connections[at].to {
                self.after(wait, Event::Close(at));
            }
        }
    }

    /// Ends the connections to a process, as if its name had moved. Those from it stay open.
    pub(super) fn redial(&mut self, to: usize) {
        for at in self.open_connections() {
            if self.connections[at].to == to {
                self.close_connection(at);
            }
        }
    }

    /// Closes the ends that a process has of its connections with `peer`, or with all peers. What it
    /// has sent still arrives, until the other side notices.
    pub(super) fn disconnect(&mut self, own: usize, peer: Option<NodeId>) {
        for at in self.open_connections() {
            let one = &mut self.connections[at];
            let is_peer =
                |other: usize| peer.is_none_or(|peer| id(self.hosts[other].member) == peer);
            // A handshake of this process that is under way is judged by the new records.
            if one.from == own && is_peer(one.to) && (one.is_sending || peer.is_none()) {
                (one.is_wanted, one.is_sending) = (false, false);
            } else if one.to == own
                && is_peer(one.from)
                && (one.accepted.is_some() || peer.is_none())
            {
                one.is_heard = false;
            } else {
                continue;
            }
            let noticed = one.last.max(self.now).after(self.plan.network.delay.1);
            self.agenda.put(noticed, Event::Close(at));
        }
    }

    /// Ends the connections that an outcome names, and sends new credentials over all others.
    pub(super) fn follow_with_connections(&mut self, own: usize, outcome: &Outcome) {
        for peer in &outcome.disconnect {
            self.disconnect(own, Some(*peer));
        }
        if outcome.changed {
            let lanes: Vec<_> = self.hosts[own].outgoing.keys().copied().collect();
            for lane in lanes {
                self.send_packet(own, lane, Packet::Renewed(self.credentials(own, None)));
            }
            let event = LogEvent::Dial { repeats: false };
            self.schedule(At::only(own), Duration::from_millis(20), event);
        }
    }

    /// Returns the start of the process that is connected to `own` under the id of `peer`.
    fn answering(&self, own: usize, peer: usize) -> Option<Life> {
        let connection = self.hosts[own].incoming.get(&id(self.hosts[peer].member))?;
        let connection = &self.connections[*connection];
        connection.accepted.filter(|_| connection.is_heard)
    }

    /// Returns `true` if all peers have heard the process of a host for at least `time`.
    pub(super) fn is_heard_since(&self, host: usize, time: Duration) -> bool {
        let member = self.hosts[host].member;
        let mut peers = self
            .hosts
            .iter()
            .filter(|one| one.member != member && one.is_mounted);
        peers.all(|peer| {
            let connection = peer
                .incoming
                .get(&id(member))
                .map(|at| &self.connections[*at]);
            connection.is_some_and(|one| {
                one.from == host && one.is_heard && one.began.after(time) < self.now
            })
        })
    }

    /// Returns the credentials of a process, as `peer` decodes them.
    fn credentials(&self, own: usize, peer: Option<usize>) -> Box<Credentials> {
        let (at, answering) = (
            At::only(own),
            peer.and_then(|peer| self.answering(own, peer)),
        );
        let bytes = self.running(at).admission.credentials(answering).to_bytes();
        let decoded = Credentials::from_bytes(&bytes, self.id_of(at), self.running(at).life);
        Box::new(decoded.expect("what is encoded is decoded"))
    }

    fn meet(&mut self, own: usize, peer: usize, theirs: Credentials) -> Step<bool> {
        let (at, answering, life) = (At::only(own), self.answering(own, peer), theirs.life());
        let is_accepted = self.decide(at, None, |admission, now| {
            admission.meet(now, theirs, answering)
        })?;
        if is_accepted {
            self.note_accepted(at, At::only(peer), life);
        }
        Ok(is_accepted)
    }

    pub(super) fn on_packet(&mut self, at: usize, packet: Packet) -> Verdict {
        let one = &self.connections[at];
        let receiver = one.receiver_of(&packet);
        if !one.is_sending && one.is_wanted && one.began.after(HANDSHAKE) < self.now {
            self.close_connection(at);
        }
        let one = &self.connections[at];
        let is_open = if receiver == one.from {
            one.is_wanted
        } else {
            one.is_heard
        };
        if !is_open {
            return Ok(());
        }
        if self[At::only(receiver)].running.is_none() {
            self.close_connection(at);
            return Ok(());
        }
        self.attempt(At::only(receiver), |this| this.take_packet(at, packet))
    }

    fn take_packet(&mut self, at: usize, packet: Packet) -> Step {
        let Connection { from, to, .. } = self.connections[at];
        let reply = match packet {
            Packet::Hello => Some(Packet::Offer(self.credentials(to, Some(from)))),
            Packet::Offer(theirs) => {
                self.meet(from, to, *theirs)?;
                Some(Packet::Answer(self.credentials(from, Some(to))))
            }
            Packet::Answer(theirs) => {
                let (life, id) = (theirs.life(), id(self.hosts[from].member));
                let now = self.hosts[to].clock.monotonic(self.now);
                self.running_mut(At::only(to)).admission.on_dialled(now, id);
                let is_accepted = self.meet(to, from, *theirs)?;
                let own = self.credentials(to, Some(from));
                if is_accepted {
                    self.accept(at, life);
                }
                Some(Packet::Verdict(own, is_accepted))
            }
            Packet::Verdict(theirs, is_accepted) => {
                let is_open = self.meet(from, to, *theirs)? && is_accepted;
                self.connections[at].is_sending = is_open;
                // They may have changed since the answer.
                is_open.then(|| Packet::Renewed(self.credentials(from, None)))
            }
            Packet::Renewed(theirs) => {
                if self.meet(to, from, *theirs)? {
                    return Ok(());
                }
                None
            }
            Packet::Message(message) => return self.receive(At::only(to), message),
        };
        match reply {
            Some(reply) => self.transmit(at, reply),
            None => self.close_connection(at),
        }
        Ok(())
    }

    fn accept(&mut self, at: usize, life: Life) {
        let one = &mut self.connections[at];
        one.accepted = Some(life);
        if !one.is_bulk {
            let (id, to) = (id(self.hosts[one.from].member), one.to);
            if let Some(replaced) = self.hosts[to].incoming.insert(id, at) {
                self.close_connection(replaced);
            }
        }
    }
}
