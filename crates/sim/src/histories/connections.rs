//! Connections with the handshake of the transport. Each delivers in order, until it ends.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Life, NodeId, ReplicaMessage, ReplicatedLog, decode_with_info};
use quorate_host::Credentials;

use super::{Happening, Histories};
use crate::checker::{Verdict, Violation};
use crate::{Moment, Protocol, Workload};

/// Time limit of a handshake.
const HANDSHAKE: Duration = Duration::from_secs(2);

/// Connection from the process of one directory to that of another.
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
    /// A message, and `true` if it came from a voter whose disk was retired by then.
    Message(Bytes, bool),
}

impl Connection {
    pub(super) const fn receiver_of(&self, packet: &Packet) -> usize {
        match packet {
            Packet::Offer(_) | Packet::Verdict(..) => self.from,
            _ => self.to,
        }
    }
}

impl<P: Protocol, W: Workload> Histories<'_, P, W> {
    fn is_cut(&self, one: usize, other: usize) -> bool {
        let [one, other] = [one, other].map(|at| self.directories[at].id);
        self.cuts
            .values()
            .any(|cut| *cut == (one, other) || *cut == (other, one))
    }

    /// Dials each peer to which a lane has no connection. An id with two processes has two addresses.
    pub(super) fn dial(&mut self, from: usize) {
        let running = self.running();
        for id in self.cluster.members.clone() {
            let targets = running.iter().filter(|at| self.directories[**at].id == id);
            let targets: Vec<_> = targets.copied().collect();
            for is_bulk in [false, true] {
                let known = self.directories[from].outgoing.get(&(id, is_bulk));
                let is_open = known.is_some_and(|at| self.connections[*at].is_wanted);
                if is_open || id == self.directories[from].id || targets.is_empty() {
                    continue;
                }
                let to = targets[self.rng.below(targets.len() as u64) as usize];
                if self.is_cut(from, to) {
                    continue;
                }
                let connection = self.connections.len();
                self.directories[from]
                    .outgoing
                    .insert((id, is_bulk), connection);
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
        }
    }

    fn transmit(&mut self, connection: usize, packet: Packet) {
        let (shortest, longest) = self.plan.network.delay;
        // A handshake takes four such steps, and has to fit into its time limit.
        let delay = self.rng.duration(shortest, longest).min(HANDSHAKE / 5);
        let last = &mut self.connections[connection].last;
        *last = self.now.after(delay).max(*last);
        self.agenda
            .put(*last, Happening::Arrive(connection, packet));
    }

    /// Sends `packet` to a peer, if that lane is connected.
    pub(super) fn send(&mut self, from: usize, lane: (NodeId, bool), packet: Packet) {
        let connection = self.directories[from].outgoing.get(&lane).copied();
        if let Some(connection) = connection.filter(|at| self.connections[*at].is_sending) {
            self.transmit(connection, packet);
        }
    }

    pub(super) fn close(&mut self, connection: usize) {
        let one = &mut self.connections[connection];
        (one.is_wanted, one.is_sending, one.is_heard) = (false, false, false);
    }

    /// Returns the connections that have not ended on both sides.
    fn open_connections(&self) -> Vec<usize> {
        let all = self.directories.iter();
        let all = all.flat_map(|one| one.outgoing.values().chain(one.incoming.values()));
        let is_open =
            |at: &usize| self.connections[*at].is_wanted || self.connections[*at].is_heard;
        all.copied().filter(is_open).collect()
    }

    pub(super) fn close_cut(&mut self) {
        for at in self.open_connections() {
            if self.is_cut(self.connections[at].from, self.connections[at].to) {
                self.close(at);
            }
        }
    }

    /// Lets the peers of a silent process end their connections with it after `wait`.
    pub(super) fn hang_up(&mut self, silent: usize, wait: Duration) {
        for at in self.open_connections() {
            if silent == self.connections[at].from || silent == self.connections[at].to {
                self.after(wait, Happening::Close(at));
            }
        }
    }

    /// Ends the connections to a process, as if its name had moved. Those from it stay open.
    pub(super) fn redial(&mut self, to: usize) {
        for at in self.open_connections() {
            if self.connections[at].to == to {
                self.close(at);
            }
        }
    }

    /// Closes the ends that a process has of its connections with `peer`, or with all peers. What it
    /// has sent still arrives, until the other side notices.
    pub(super) fn disconnect(&mut self, own: usize, peer: Option<NodeId>) {
        for at in self.open_connections() {
            let one = &mut self.connections[at];
            let is_peer = |other: usize| peer.is_none_or(|id| self.directories[other].id == id);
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
            self.agenda.put(noticed, Happening::Close(at));
        }
    }

    /// Sends the new credentials of a process over all its connections.
    pub(super) fn renew(&mut self, from: usize) {
        let lanes: Vec<_> = self.directories[from].outgoing.keys().copied().collect();
        for lane in lanes {
            if let Some(own) = self.credentials(from, None) {
                self.send(from, lane, Packet::Renewed(own));
            }
        }
    }

    /// Returns the start of the process that is connected to `own` under the id of `peer`.
    fn answering(&self, own: usize, peer: usize) -> Option<Life> {
        let connection = self.directories[own]
            .incoming
            .get(&self.directories[peer].id)?;
        let connection = &self.connections[*connection];
        connection.accepted.filter(|_| connection.is_heard)
    }

    /// Returns `true` if all peers have heard the process of a directory for at least `time`.
    pub(super) fn is_heard_since(&self, at: usize, time: Duration) -> bool {
        let id = self.directories[at].id;
        let mut peers = self
            .directories
            .iter()
            .filter(|one| one.id != id && one.is_mounted);
        peers.all(|peer| {
            let connection = peer.incoming.get(&id).map(|at| &self.connections[*at]);
            connection.is_some_and(|one| {
                one.from == at && one.is_heard && one.began.after(time) < self.now
            })
        })
    }

    /// Returns the credentials of a process, as `peer` decodes them.
    fn credentials(&self, own: usize, peer: Option<usize>) -> Option<Box<Credentials>> {
        let one = &self.directories[own];
        let answering = peer.and_then(|peer| self.answering(own, peer));
        let bytes = one
            .host
            .process
            .as_ref()?
            .admission
            .credentials(answering)
            .to_bytes();
        Credentials::from_bytes(&bytes, one.id, one.host.life).map(Box::new)
    }

    fn meet(&mut self, own: usize, peer: usize, theirs: Credentials) -> Result<bool, Violation> {
        let (answering, life) = (self.answering(own, peer), theirs.life());
        let accepted = self.decide(own, |admission, now| admission.meet(now, theirs, answering))?;
        if accepted {
            let id = self.directories[peer].id;
            self.directories[own].facts.met.insert(id, life);
            self.directories[peer].facts.claim.1 = true;
        }
        Ok(accepted)
    }

    pub(super) fn on_packet(&mut self, at: usize, packet: Packet) -> Verdict {
        let one = &self.connections[at];
        let (from, to) = (one.from, one.to);
        let is_back = one.receiver_of(&packet) == from;
        let is_late = !one.is_sending && one.is_wanted && one.began.after(HANDSHAKE) < self.now;
        if is_late {
            self.close(at);
        }
        let one = &self.connections[at];
        if !(if is_back { one.is_wanted } else { one.is_heard }) {
            return Ok(());
        }
        let reply = match packet {
            Packet::Hello => self.credentials(to, Some(from)).map(Packet::Offer),
            Packet::Offer(theirs) => {
                self.meet(from, to, *theirs)?;
                self.credentials(from, Some(to)).map(Packet::Answer)
            }
            Packet::Answer(theirs) => {
                let (life, id) = (theirs.life(), self.directories[from].id);
                let host = &mut self.directories[to].host;
                if let Some(process) = &mut host.process {
                    process
                        .admission
                        .on_dialled(host.clock.monotonic(self.now), id);
                }
                let accepted = self.meet(to, from, *theirs)?;
                let own = self.credentials(to, Some(from));
                if accepted {
                    self.accept(at, life);
                }
                own.map(|own| Packet::Verdict(own, accepted))
            }
            Packet::Verdict(theirs, accepted) => {
                let is_open = self.meet(from, to, *theirs)? && accepted;
                self.connections[at].is_sending = is_open;
                // They may have changed since the answer.
                self.credentials(from, None)
                    .filter(|_| is_open)
                    .map(Packet::Renewed)
            }
            Packet::Renewed(theirs) => {
                if self.meet(to, from, *theirs)? {
                    return Ok(());
                }
                None
            }
            Packet::Message(bytes, is_retired) => return self.deliver(from, to, bytes, is_retired),
        };
        match reply {
            Some(reply) => self.transmit(at, reply),
            None => self.close(at),
        }
        Ok(())
    }

    fn accept(&mut self, at: usize, life: Life) {
        let one = &mut self.connections[at];
        one.accepted = Some(life);
        if !one.is_bulk {
            let (id, to) = (self.directories[one.from].id, one.to);
            if let Some(replaced) = self.directories[to].incoming.insert(id, at) {
                self.close(replaced);
            }
        }
    }

    fn deliver(&mut self, from: usize, to: usize, bytes: Bytes, is_retired: bool) -> Verdict {
        self.check_delivery(from, to, is_retired)?;
        let decoded = decode_with_info::<ReplicaMessage<<P::Log as ReplicatedLog>::Message>>(bytes);
        let message = decoded.expect("what is encoded is decoded");
        let id = self.directories[from].id;
        self.turn(to, |replica, clock, out| {
            replica.receive(clock, id, message, out);
        })
    }
}
