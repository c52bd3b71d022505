//! Sending the log's messages: control messages at once, entries with counters and, depending on the mode, without
//! bodies.

use alloc::vec::Vec;

use quorate_core::{ActiveMode, Epoch, Input, Instant, Message, NodeId, Output, ReplicatedLog};
use smallvec::SmallVec;

use crate::frame::{Body, CHARGE, Frame, FrameHeader, MissingBody, body_bytes};
use crate::in_flight::{Kind, Span};
use crate::linked::{Linked, Out};
use crate::strip::{Lack, strip};

impl<L: ReplicatedLog> Linked<L> {
    /// Performs one step of the log and processes its outputs.
    pub(crate) fn drive(&mut self, now: Instant, input: Input<L::Message>, out: &mut Out<L>) {
        self.log.step(now, input, &mut self.inner);
        self.pass_on(now, out);
    }

    /// Processes the outputs of the log.
    pub(crate) fn pass_on(&mut self, now: Instant, out: &mut Out<L>) {
        if self.inner.is_empty() {
            return;
        }
        let mut inner = core::mem::take(&mut self.inner);
        for output in inner.drain() {
            self.on_output(now, output, out);
        }
        self.inner = inner;
    }

    fn on_output(&mut self, now: Instant, output: Output<L::Message, L::Record>, out: &mut Out<L>) {
        out.push(match output {
            Output::Send { to, message } => return self.send(now, to, message, out),
            Output::Persist { mark, record } => {
                self.disk.written = mark;
                Output::Persist { mark, record }
            }
            Output::Commit(run) => Output::Commit(run),
            Output::ReadReady { ticket, at } => Output::ReadReady { ticket, at },
            Output::Reject { ticket, why } => Output::Reject { ticket, why },
            Output::Fetch { from, snapshot } => Output::Fetch { from, snapshot },
            Output::Install { snapshot } => Output::Install { snapshot },
            Output::Reclaim { below } => Output::Reclaim { below },
            Output::Link(event) => Output::Link(event),
            Output::Snapshot { from } => Output::Snapshot { from },
            Output::Report(report) => Output::Report(report),
        });
    }

    fn send(&mut self, now: Instant, to: NodeId, message: L::Message, out: &mut Out<L>) {
        let Some(index) = self.index(to) else {
            // Only the log knows this member, so nothing is counted for it.
            let head = FrameHeader {
                life: self.name.life,
                ..UNCOUNTED
            };
            let body = Body::Carried([message].into());
            return out.send(to, Frame { head, body });
        };
        if message.is_bulk() {
            self.send_bulk(now, index, message, out);
        } else {
            self.peers[index].control.push(message);
        }
    }

    fn send_bulk(&mut self, now: Instant, index: usize, mut message: L::Message, out: &mut Out<L>) {
        self.flush_control(index, out);
        let bytes = body_bytes(&message);
        let in_flight = self.peers[index].sender.in_flight_bytes();
        if in_flight > 0 && in_flight.saturating_add(bytes) > self.name.budget.held_max() {
            // Some large messages do not wait for credit, for example a promise with its votes. Beyond the limit they
            // are lost, as on a link with a full send queue.
            return self.peers[index].sender.spend(bytes);
        }
        let span = span(&message, self.log.status().epoch);
        let sender = &mut self.peers[index].sender;
        let is_repeat = match span {
            Some(span) => sender.is_repeat(&span, bytes),
            None => sender.is_answering(now, &self.name.budget),
        };
        if is_repeat {
            return;
        }
        let to = self.peers[index].id;
        let voids = span.map_or_else(Vec::new, |span| self.strip(now, index, &mut message, span));
        let missing: u64 = voids.iter().map(|void| void.hollow.bytes()).sum();
        let body = if voids.is_empty() {
            Body::Carried([message].into())
        } else {
            Body::Hollow { message, voids }
        };
        let sizes = (bytes + CHARGE, bytes - missing, missing);
        let peer = &mut self.peers[index];
        let budget = &self.name.budget;
        peer.sender.on_sent(now, Kind::Entries(span), sizes, budget);
        out.send(to, peer.frame(self.name.life, &self.name.budget, body));
    }

    /// Removes the bodies that the peer at `index` should fetch from other members, and returns their descriptions.
    fn strip(
        &mut self,
        now: Instant,
        index: usize,
        message: &mut L::Message,
        span: Span,
    ) -> Vec<MissingBody> {
        let (to, flow) = (self.peers[index].id, self.peers[index].sender.flow());
        if matches!(flow, ActiveMode::Push | ActiveMode::Pull) {
            return Vec::new();
        }
        let (relays, is_behind) = (self.relay.is_on(), flow == ActiveMode::Catchup);
        if relays {
            self.assign_carriers(now, span.last);
        }
        let mut prints = core::mem::take(&mut self.prints);
        let lack = |at| {
            let lack = match self.relay.carrier(at) {
                Some(carrier) if carrier == to => return Lack::Nothing,
                Some(carrier) => Lack::Body(Some(carrier)),
                None if relays => Lack::Nothing,
                None => self.lacks(now, to, at),
            };
            let is_old = is_behind || relays && at <= self.log.status().committed;
            match lack {
                // Any member can have an older body.
                Lack::Nothing if is_old => Lack::Body(None),
                lack => lack,
            }
        };
        let least = if relays || is_behind {
            self.name.budget.catchup_bytes
        } else {
            self.name.budget.hollow_bytes
        };
        let voids = strip(message, span.first, least, &mut prints, lack);
        self.prints = prints;
        voids
    }

    /// Tells the log its credit for each peer, if that has changed.
    pub(crate) fn grant_credit(&mut self, now: Instant, out: &mut Out<L>) {
        for index in 0..self.peers.len() {
            while let Some(credit) = self.peers[index].sender.credit(now, &self.name.budget) {
                let peer = self.peers[index].id;
                self.drive(now, Input::Credit { peer, credit }, out);
            }
        }
    }

    /// Sends the control messages of this step, and confirmations that no other message carries.
    pub(crate) fn flush(&mut self, out: &mut Out<L>) {
        for index in 0..self.peers.len() {
            self.flush_control(index, out);
            let peer = &mut self.peers[index];
            if peer.receiver.is_owed() {
                let body = Body::Carried(SmallVec::new());
                out.send(peer.id, peer.frame(self.name.life, &self.name.budget, body));
            }
        }
    }

    #[inline]
    fn flush_control(&mut self, index: usize, out: &mut Out<L>) {
        let peer = &mut self.peers[index];
        if !peer.control.is_empty() {
            let body = Body::Carried(core::mem::take(&mut peer.control));
            out.send(peer.id, peer.frame(self.name.life, &self.name.budget, body));
        }
    }
}

/// Header of frames to members for which nothing is counted.
pub(crate) const UNCOUNTED: FrameHeader = FrameHeader {
    life: quorate_core::Life::ZERO,
    sent: 0,
    flow: ActiveMode::Push,
    heard: quorate_core::Life::ZERO,
    done: 0,
    grant: 0,
};

/// Returns the entries of a message, if it tells their log index.
fn span<M: Message>(message: &M, epoch: Epoch) -> Option<Span> {
    let (first, mut length) = (message.first()?, 0);
    message.batches(&mut |batch| length += batch.len());
    Some(Span {
        first,
        last: first.plus(length).prev(),
        epoch,
    })
}
