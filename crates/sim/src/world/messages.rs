//! The way of a message from one log to another: directly, over a connection, or in a frame.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Life, NodeId, Participation};
use quorate_engine::LogFrame;

use super::connections::Packet;
use super::io::About;
use super::{At, Event, Family, LogEvent, Step, World, index};
use crate::Moment;
use crate::checker::{Verdict, Violation, fingerprint};

/// Size of the messages with entries that may wait for an engine, in bytes. Further ones are lost.
const QUEUED_BYTES_MAX: u64 = 4 << 20;

/// A run of a log, and the number of changes in its credentials.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    pub(super) life: Life,
    pub(super) serial: u64,
    pub(super) history: Option<usize>,
}

/// A message or a greeting, with facts for the checks that its bytes need not tell.
#[derive(Clone)]
pub(super) struct Message {
    pub(super) from: At,
    /// Number of the sender's process.
    process: u64,
    sent: Moment,
    pub(super) origin: Origin,
    /// Run of the receiver that the sender had accepted, if the message is in a frame.
    pub(super) meant_for: Option<Life>,
    /// `true` if it came from a voter whose disk was retired by then.
    pub(super) is_retired: bool,
    is_bulk: bool,
    pub(super) is_order: bool,
    text: Option<String>,
    bytes: Bytes,
}

impl World<'_> {
    pub(super) fn send(
        &mut self,
        at: At,
        to: NodeId,
        is_bulk: bool,
        bytes: Bytes,
        about: About,
    ) -> Verdict {
        if let Some(history) = self.history_mut(at) {
            history.checkers.on_claims(at.host, &about.claims)?;
        }
        about.rare.inspect(|mark| self.trace.mark(mark));
        self.running_mut(at).has_asked |= about.asks_for_read_index;
        let mut message = self.message(at, to, bytes);
        (message.is_bulk, message.is_order, message.text) = (is_bulk, about.is_order, about.text);
        self.note_straggler(index(to), &message, &about.claims);
        match self.family {
            Family::Faults => self.send_directly(index(to), &message),
            Family::Histories => self.send_packet(at.host, (to, is_bulk), Packet::Message(message)),
            Family::Hosts => {
                if let Some(header) = self.shared(at).peers.header(to) {
                    message.bytes = header.wrap(&self.logs[at.log].name, &message.bytes);
                    self.send_frame(index(to), message);
                }
            }
        }
        Ok(())
    }

    fn message(&self, from: At, to: NodeId, bytes: Bytes) -> Message {
        let (running, facts) = (self.running(from), &self[from].facts);
        let accepted = running.shared.as_ref().and_then(|it| it.accepted.get(&to));
        let is_voting = running.state.participation != Participation::Excluded;
        Message {
            from,
            process: self.hosts[from.host].run,
            sent: self.now,
            origin: Origin {
                life: running.life,
                serial: running.serial,
                history: facts.history,
            },
            meant_for: accepted.map(|one| one.life),
            is_retired: is_voting && facts.retired.is_some(),
            is_bulk: false,
            is_order: false,
            text: None,
            bytes,
        }
    }

    /// Returns the time at which a message arrives that the network would deliver `at`.
    pub(super) fn queue_for_link(&mut self, to: usize, message: &Message, at: Moment) -> Moment {
        if !message.is_bulk {
            return at;
        }
        let link = [self.hosts[message.from.host].member, to];
        self.network.queue(self.now, link, message.bytes.len(), at)
    }

    /// Sends a message that may arrive twice, and overtake others.
    fn send_directly(&mut self, to: usize, message: &Message) {
        let arrivals = self.network.fate(self.now, message.from.host, to);
        for at in arrivals.into_iter().flatten() {
            let (at, message) = (self.queue_for_link(to, message, at), message.clone());
            self.agenda.put(
                at,
                Event::Deliver {
                    to,
                    process: 0,
                    message,
                },
            );
        }
    }

    /// Returns the arrival of a frame at the present process of a member, unless it is lost. `bulk`
    /// is its size if it takes that lane. Each lane keeps its order.
    pub(super) fn frame_arrival(
        &mut self,
        host: usize,
        member: usize,
        bulk: Option<usize>,
    ) -> Option<Moment> {
        let (from, to) = (&self.hosts[host], &self.hosts[self.places[member]]);
        if from.disk.is_dead() || to.process.is_none() || !self.is_linked(host, member) {
            return None;
        }
        let mut at = self.network.fate(self.now, from.member, member)[0]?;
        if let Some(bytes) = bulk {
            at = self
                .network
                .queue(self.now, [from.member, member], bytes, at);
        }
        let last = &mut self.hosts[host].last_frames[member][usize::from(bulk.is_some())];
        *last = at.max(*last);
        Some(*last)
    }

    fn send_frame(&mut self, member: usize, message: Message) {
        let bulk = message.is_bulk.then_some(message.bytes.len());
        let Some(at) = self.frame_arrival(message.from.host, member, bulk) else {
            return;
        };
        let to = self.places[member];
        let process = self.hosts[to].run;
        self.agenda.put(
            at,
            Event::Deliver {
                to,
                process,
                message,
            },
        );
    }

    /// Sends the greetings that are due, if the log shares its connections.
    pub(super) fn greet(&mut self, at: At) {
        let now = self.hosts[at.host].clock.monotonic(self.now);
        let Some(shared) = &mut self.running_mut(at).shared else {
            return;
        };
        for (to, bytes) in shared.peers.greetings(now) {
            self.send_frame(index(to), self.message(at, to, bytes));
        }
    }

    pub(super) fn on_deliver(&mut self, to: usize, process: u64, message: Message) -> Verdict {
        let (host, from) = (&self.hosts[to], self.hosts[message.from.host].member);
        if host.process.is_none() {
            return Ok(());
        }
        // Links deliver nothing that was meant for a process with another disk
        // (`Transport::send_over`).
        let is_other_disk = Some(message.sent) < host.losses.changed.max(host.losses.put_back);
        if is_other_disk || self.network.is_lost(from, host.member, message.sent) {
            self.trace
                .mark("what was under way was lost with its connection");
            return Ok(());
        }
        if self.family == Family::Hosts {
            if host.run != process || message.process < host.heard[from] {
                return Ok(());
            }
            self.hosts[to].heard[from] = message.process;
            if !message.is_bulk {
                self.hear_host(to, (from, message.process), &message.bytes);
            }
            return self.on_frame(to, message);
        }
        // These runs have no handshake. It lets no member hear a start number after a lower one of
        // a later disk: that disk has to start again, above it.
        if self[message.from].facts.life < message.origin.life {
            return Ok(());
        }
        let is_healing = message.sent < self.plan.heals && self.plan.heals <= self.now;
        if self.plan.bare && is_healing && message.is_order {
            // The hosts that stay down were chosen from the present members. With other members,
            // the rest might be no quorum.
            self.trace.mark("an order that was under way was lost");
            return Ok(());
        }
        self.attempt(At::only(to), |this| this.receive(At::only(to), message))
    }

    fn on_frame(&mut self, host: usize, mut message: Message) -> Verdict {
        let (name, content) = LogFrame::decode(&message.bytes).expect("a valid frame");
        let log = self.logs.iter().position(|log| log.name.as_str() == name);
        let (log, from) = (log.expect("a known log"), self.id_of(message.from));
        let at = At { host, log };
        // A frame never creates a log.
        if self[at].running.is_none() {
            return Ok(());
        }
        match content {
            LogFrame::Greeting(greeting) => {
                self.shared(at).greeted.insert(from, message.origin);
                self.shared(at).peers.on_greeting(from, greeting);
                let both = self[at].facts.history.zip(message.origin.history);
                if both.is_some_and(|(ours, theirs)| ours != theirs) {
                    self.trace.mark("two histories of a log met");
                }
                let wait = self.rng.duration(Duration::ZERO, self.plan.around.sync.1);
                self.schedule(at, wait, LogEvent::Meet);
            }
            LogFrame::Message(header, bytes) => {
                message.bytes = bytes;
                let sized = (message.bytes.len(), message);
                match self.shared(at).peers.on_message(from, header, sized) {
                    Some(message) => return self.attempt(at, |this| this.receive(at, message)),
                    None => self.set_wake(at),
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Passes a message to the engine of a log.
    pub(super) fn receive(&mut self, at: At, message: Message) -> Step {
        self.check_delivery(at, &message)?;
        let sender = &self.hosts[message.from.host];
        let (member, is_former) = (sender.member, sender.run != message.process);
        if is_former {
            self.trace.mark("a message of a past life arrived");
        }
        self.hash(at, fingerprint(member as u64, &message.bytes));
        if let Some(text) = &message.text {
            let (to, text) = (self.hosts[at.host].member, self.label(at) + text);
            self.trace
                .arrival(self.now, to, (member, message.sent), || text);
        }
        if message.is_bulk {
            let queued = self.running(at).queued_bytes;
            if queued > QUEUED_BYTES_MAX || (queued > 0 && self.pressure(at).refuses) {
                return Ok(());
            }
            self.running_mut(at).queued_bytes += message.bytes.len() as u64;
        }
        self.running_mut(at).heard[member] = self.now;
        let (from, engine) = (super::id(member), &mut self.running_mut(at).engine);
        engine.receive(from, message.bytes).map_err(|error| {
            Violation::new("what is encoded is decoded", format!("a message: {error}"))
        })?;
        self.turn(at)
    }
}
