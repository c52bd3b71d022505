//! Receiving frames: first the counters, then the content. Messages with entries are processed in order of arrival.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::parts::RoundTrips;
use quorate_core::{Batch, Input, Instant, Mark, Message, NodeId, ReplicatedLog};
use smallvec::SmallVec;

use crate::body_fetch::{Step, Waiting, timeout};
use crate::frame::{Body, BodyRequest, CHARGE, Frame, FrameHeader, MissingBody, body_bytes};
use crate::in_flight::Kind;
use crate::linked::{Linked, Out, Peer, WaitingRequest};
use crate::sending::UNCOUNTED;
use crate::strip::find;

/// Time for which a member that lacks a body is not asked again, as a multiple of the timeout.
const BARREN: u32 = 8;
/// The same for a member that does not answer.
///
/// It is long enough to ask many others first, each with twice the timeout.
const SILENT: u32 = 64;

impl<L: ReplicatedLog> Linked<L> {
    pub(crate) fn on_frame(
        &mut self,
        now: Instant,
        from: NodeId,
        frame: Frame<L::Message>,
        out: &mut Out<L>,
    ) {
        let Frame { head, body } = frame;
        let index = self.index(from);
        let Some(index) = index.or_else(|| self.link_stranger(now, from)) else {
            return self.on_learner(now, from, &head, &body);
        };
        let (life, budget) = (self.name.life, &self.name.budget);
        let current = self.peers[index].on_head(now, &head, life, budget);
        let in_transit = self.peers[index].sender.in_transit();
        self.log.on_in_transit(from, in_transit);
        match body {
            Body::Carried(messages) => {
                for message in messages {
                    if current && message.is_bulk() {
                        self.on_bulk(now, index, (head.sent, message, Vec::new()), out);
                    } else {
                        // The log judges messages of an earlier run, like any late message.
                        self.drive(now, Input::Receive { from, message }, out);
                    }
                }
            }
            // Other content of an earlier run has no meaning.
            _ if !current => {}
            Body::Hollow { message, voids } => {
                self.on_bulk(now, index, (head.sent, message, voids), out);
            }
            Body::Probe => {
                self.on_done(index, head.sent, self.disk.written);
                self.peers[index].receiver.ask();
            }
            Body::Ask(wants) => {
                for want in wants {
                    self.on_want(now, index, want, out);
                }
            }
            Body::Lend { number, pieces } => {
                self.peers[index].silent_until = now;
                if !pieces.is_empty() {
                    self.on_done(index, head.sent, Mark::ZERO);
                    self.peers[index].last_body = now;
                }
                if head.heard == life {
                    self.on_lent(now, index, (number, &pieces), out);
                }
            }
            Body::Pull(_) | Body::Page(_) => {}
        }
    }

    /// Counts a frame that does not concern the log.
    fn on_done(&mut self, index: usize, stamp: u64, mark: Mark) {
        let sink = &mut self.peers[index].receiver;
        if let Some(number) = sink.arrive(stamp) {
            sink.land(number, mark);
        }
    }

    fn on_bulk(
        &mut self,
        now: Instant,
        index: usize,
        (stamp, message, voids): (u64, L::Message, Vec<MissingBody>),
        out: &mut Out<L>,
    ) {
        let missing = voids
            .iter()
            .fold(0u64, |sum, void| sum.saturating_add(void.hollow.bytes()));
        let bytes = body_bytes(&message).saturating_add(missing);
        let (budget, from) = (&self.name.budget, self.peers[index].id);
        let sink = &mut self.peers[index].receiver;
        if !sink.has_room(bytes, budget) {
            // The sender exceeded the limit, so the message is treated as lost.
            return;
        }
        let number = sink.arrive(stamp);
        self.has_arrivals = true;
        if voids.is_empty() && sink.queue.is_empty() {
            return self.deliver(now, from, index, (number, message), out);
        }
        let patience = budget.body_timeout;
        let mut waiting = Waiting::new(number, message, bytes, voids, patience);
        // Bodies that this member already holds need not be requested.
        waiting.find(|void| {
            self.find(&void.want(0, None))
                .and_then(|pieces| void.fill(&pieces))
        });
        self.peers[index].receiver.enqueue(waiting);
        self.advance(now, index, out);
    }

    /// Passes a complete message to the log.
    fn deliver(
        &mut self,
        now: Instant,
        from: NodeId,
        index: usize,
        (number, message): (Option<u64>, L::Message),
        out: &mut Out<L>,
    ) {
        self.drive(now, Input::Receive { from, message }, out);
        if let Some(number) = number {
            self.peers[index].receiver.land(number, self.disk.written);
        }
    }

    /// Passes the messages to the log that are complete.
    fn advance(&mut self, now: Instant, index: usize, out: &mut Out<L>) {
        let from = self.peers[index].id;
        while let Some(waiting) = self.peers[index].receiver.dequeue() {
            let message = (waiting.arrival, waiting.complete());
            self.deliver(now, from, index, message, out);
        }
    }

    /// Processes the answer of the member at `holder` to a request for a body.
    fn on_lent(
        &mut self,
        now: Instant,
        holder: usize,
        (number, pieces): (u64, &[Batch]),
        out: &mut Out<L>,
    ) {
        let answered = self.peers.iter_mut().enumerate().find_map(|(index, peer)| {
            let mut waiting = peer.receiver.queue.iter_mut();
            let found = waiting.find_map(|waiting| waiting.on_lent(number, pieces));
            found.map(|found| (index, found))
        });
        let Some((index, found)) = answered else {
            return;
        };
        // A member that lacks one body is probably behind and lacks others.
        let patience = self.name.budget.body_timeout * BARREN;
        self.peers[holder].no_bodies_until = if found { now } else { now + patience };
        self.advance(now, index, out);
    }

    /// Requests missing bodies, those of the oldest messages first.
    pub(crate) fn ask(&mut self, now: Instant, out: &mut Out<L>) {
        for index in 0..self.peers.len() {
            if self.peers[index].receiver.queue.is_empty() {
                continue;
            }
            for (holder, want) in self.questions(now, index) {
                let Some(holder) = self.index(holder) else {
                    continue;
                };
                let (life, budget) = (self.name.life, &self.name.budget);
                let peer = &mut self.peers[holder];
                let frame = peer.frame(life, budget, Body::Ask([want].into()));
                out.send(peer.id, frame);
            }
        }
    }

    /// Returns the requests that are due for messages from the peer at `index`.
    fn questions(&mut self, now: Instant, index: usize) -> Vec<(NodeId, BodyRequest)> {
        let source = self.peers[index].id;
        let able = |peer: &&Peer<_>| peer.id != source && peer.no_bodies_until <= now;
        let others = self.peers.iter().filter(able).map(|peer| peer.id);
        let others: Vec<_> = others.collect();
        // The sender may name a member that joined later than this one knows.
        let answers = |peer: &&Peer<_>| peer.silent_until <= now;
        let answering = self.peers.iter().filter(answers).map(|peer| peer.id);
        let answering: Vec<_> = answering.collect();
        let answers = |id| answering.contains(&id);
        let patience = self.name.budget.body_timeout;
        let sends_bodies = |peer: &&Peer<_>| now.since(peer.last_body) < patience;
        let lenders = self.peers.iter().filter(sends_bodies).map(|peer| peer.id);
        let lenders: Vec<_> = lenders.collect();
        let busy = |id| lenders.contains(&id);
        let trips = self
            .peers
            .iter()
            .map(|peer| (peer.id, peer.round_trip.last));
        let trips: SmallVec<_, 8> = trips.collect();
        let trip = |id| {
            let known = trips.iter().find(|(peer, _)| *peer == id);
            // The next one may take longer. A longer trip than this came from a member that stood still.
            known.map_or(Duration::ZERO, |(_, trip)| {
                *trip.min(&RoundTrips::LONGEST) * 2
            })
        };
        let (mut found, mut bytes, mut silent_peers) = (Vec::new(), 0, Vec::new());
        let sink = &mut self.peers[index].receiver;
        let mut lost = false;
        for waiting in &mut sink.queue {
            let who = (source, &others[..]);
            while let Some(step) = waiting.step(now, who, answers, busy, trip, &mut self.questions)
            {
                match step {
                    Step::Ask { of, want, silent } => {
                        found.push((of, want));
                        silent_peers.extend(silent);
                    }
                    Step::GiveUp => {
                        lost = true;
                        break;
                    }
                }
            }
            bytes += waiting.bytes;
            // Requests at most a quarter of the bytes that a member sends on request.
            if lost || bytes >= self.name.budget.lend_bytes / 4 {
                break;
            }
        }
        if lost {
            sink.give_up(self.disk.written);
            sink.settle(self.disk.durable);
            found.clear();
        }
        for peer in self
            .peers
            .iter_mut()
            .filter(|peer| silent_peers.contains(&peer.id))
        {
            peer.silent_until = now + patience * SILENT;
            peer.no_bodies_until = peer.silent_until;
        }
        found
    }

    /// Returns a body from the log, or from messages that wait for other bodies.
    ///
    /// Without the latter, each carrier could pass on its body only after the carrier before it had.
    fn find(&self, want: &BodyRequest) -> Option<Vec<Batch>> {
        let logged = |at| Some(self.log.held(at, u64::MAX)?.1);
        let arrived = |at| {
            let queues = self.peers.iter().map(|peer| &peer.receiver.queue);
            queues.flatten().find_map(|waiting| waiting.held(at))
        };
        find(want, logged).or_else(|| find(want, |at| arrived(at).or_else(|| logged(at))))
    }

    /// Processes a request for a body.
    fn on_want(&mut self, now: Instant, index: usize, want: BodyRequest, out: &mut Out<L>) {
        self.skip_carrier(now, &want);
        if let Some(pieces) = self.find(&want) {
            return self.lend(now, index, &want, pieces, out);
        }
        let from = self.peers[index].id;
        let last = want.first.get().saturating_add(want.count);
        let ahead = last > self.log.status().last.get();
        let waiting = self.waiting.iter().filter(|waiting| waiting.from == from);
        if want.expected && ahead && waiting.count() < self.name.budget.parked_max {
            // The body should arrive soon, so the answer waits for it.
            let until = now + timeout(self.name.budget.body_timeout * 3 / 4, want.bytes);
            self.waiting.push(WaitingRequest { from, want, until });
        } else {
            self.lend(now, index, &want, Vec::new(), out);
        }
    }

    /// Answers waiting requests whose bodies have arrived, or whose time is over.
    pub(crate) fn answer_waiting(&mut self, now: Instant, out: &mut Out<L>) {
        let has_arrivals = core::mem::take(&mut self.has_arrivals);
        if !has_arrivals && self.waiting.iter().all(|waiting| waiting.until > now) {
            return;
        }
        for waiting in core::mem::take(&mut self.waiting) {
            let found = self.find(&waiting.want);
            let Some(index) = self.index(waiting.from) else {
                continue;
            };
            match found {
                None if waiting.until > now => self.waiting.push(waiting),
                found => self.lend(now, index, &waiting.want, found.unwrap_or_default(), out),
            }
        }
    }

    /// Sends a requested body, or the answer that it is not here. Beyond the limit there is no answer, and the peer
    /// asks again.
    fn lend(
        &mut self,
        now: Instant,
        index: usize,
        want: &BodyRequest,
        pieces: Vec<Batch>,
        out: &mut Out<L>,
    ) {
        let (life, budget) = (self.name.life, &self.name.budget);
        let peer = &mut self.peers[index];
        if !pieces.is_empty() {
            let requested = peer.sender.requested();
            if requested > 0 && requested + want.bytes > budget.lend_bytes {
                return;
            }
            let sizes = (want.bytes + CHARGE, want.bytes, 0);
            peer.sender.on_sent(now, Kind::Lent, sizes, budget);
        }
        let number = want.number;
        let frame = peer.frame(life, budget, Body::Lend { number, pieces });
        out.send(peer.id, frame);
    }

    fn on_learner(
        &mut self,
        now: Instant,
        from: NodeId,
        head: &FrameHeader,
        body: &Body<L::Message>,
    ) {
        let Some(feed) = self.feeds.iter_mut().find(|feed| feed.id == from) else {
            return;
        };
        if let Body::Pull(pull) = body {
            feed.on_pull(now, head.life, *pull, self.name.budget.fetch_bytes);
        }
    }

    /// Sends committed entries to the learners, as far as they have requested them.
    pub(crate) fn feed(&mut self, now: Instant, out: &mut Out<L>) {
        let Self { feeds, log, .. } = self;
        let live = |feed: &&mut crate::feed::Feed| feed.is_live(now, Self::LEARNER_PATIENCE);
        for feed in feeds.iter_mut().filter(live) {
            let status = log.status();
            while let Some(page) = feed.page(log, &status, self.disk.newest) {
                let head = FrameHeader {
                    life: self.name.life,
                    heard: feed.life,
                    ..UNCOUNTED
                };
                let body = Body::Page(page);
                out.send(feed.id, Frame { head, body });
            }
        }
    }
}
