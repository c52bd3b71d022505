//! Carries out the effects of a replica, in order.

use std::time::Duration;

use quorate_core::{
    ActiveMode, AutoPromotionProgress, Effect, Mark, NodeId, Position, ReadLevel, ReadStamp,
    ReplicaMessage, ReplicatedLog, ReplicationMode, SenderInfo, StateMachine, Ticket,
    TransferProgress, encode_with_info,
};

use super::orders::WISH_GRANTED;
use super::phases::Phase;
use super::programs::SWITCH;
use super::{Happening, Machine, Message, Own, Todo, World};
use crate::checker::{Verdict, Violation};
use crate::host::{Errand, entry};
use crate::tap::{TappedLog, TappedMachine};
use crate::trace::written;
use crate::{Protocol, Remembered, Workload};

impl<P: Protocol, W: Workload> World<'_, P, W> {
    pub(super) fn settle(&mut self, host: usize, out: &mut Todo<P, W>) -> Verdict {
        self.judge_commits(host)?;
        for effect in out.drain(..) {
            self.on_effect(host, effect)?;
        }
        Ok(())
    }

    /// Checks that a member answers no clients while its state differs from that of the majority.
    fn judge_differing(&self, host: usize) -> Verdict {
        let process = self.hosts[host].process.as_ref();
        let Some(since) = process.and_then(|process| process.replica.differs_since()) else {
            return Ok(());
        };
        let what = format!("member {} answers, but differs since {since}", host + 1);
        Err(Violation::new("a state that differs answers nothing", what))
    }

    fn note_found(&mut self, parcel: &ReplicaMessage<Message<P>>) {
        if let ReplicaMessage::Held { held: Some(_), .. } = parcel {
            self.trace
                .mark("a snapshot was sought, and found with a follower");
        }
    }

    fn on_effect(
        &mut self,
        host: usize,
        effect: Effect<TappedLog<P::Log>, TappedMachine<Machine<W>>>,
    ) -> Verdict {
        if let Effect::Reply { .. } | Effect::Read { .. } = effect {
            self.judge_differing(host)?;
        }
        match effect {
            Effect::Persist { mark, record } => self.persist(host, mark, &record)?,
            Effect::Send { to, parcel } => {
                self.note_found(&parcel);
                if let Some(process) = &mut self.hosts[host].process {
                    process.has_asked |= matches!(parcel, ReplicaMessage::ReadAt { .. });
                }
                self.send(host, to, &parcel)?;
            }
            Effect::Reclaim { below } => {
                // From now on, the records may be missing, because a crash can interrupt their deletion.
                self.checkers.on_reclaimed(host, below);
                if let Some(process) = &mut self.hosts[host].process {
                    process.reclaim = process.reclaim.max(Some(below));
                }
                self.kick(host);
            }
            Effect::Link(_)
            | Effect::Configured(_)
            | Effect::Wish { .. }
            | Effect::HandOver { .. } => {
                self.tell_of_itself(host, &effect);
            }
            Effect::Report(report) => self.on_report(host, &report)?,
            Effect::Reply { ticket, at, reply } => self.on_reply(host, ticket, at, reply),
            Effect::Opened { ticket, session } => {
                let request = ticket.0 as usize;
                self.trace.line(self.now, Some(host), || {
                    format!("opened {session} for #{request}")
                });
                self.on_opened(request, session);
            }
            // No client here closes its session, and the operator does not wait for a switch.
            Effect::Closed { .. } | Effect::Fail { ticket: SWITCH, .. } => {}
            Effect::Fail { ticket, failure } => {
                let request = ticket.0 as usize;
                self.trace.line(self.now, Some(host), || {
                    format!("fail #{request}: {failure}")
                });
                self.hear(request, Err(failure));
            }
            Effect::Read { ticket, stamp } => self.query(host, ticket.0 as usize, &stamp)?,
            Effect::TakeSnapshot { .. }
            | Effect::ReadChunk { .. }
            | Effect::Receive { .. }
            | Effect::WriteChunk { .. }
            | Effect::Load { .. } => self.on_snapshot_effect(host, effect),
        }
        Ok(())
    }

    /// Sends the reply to a client's command.
    fn on_reply(
        &mut self,
        host: usize,
        ticket: Ticket,
        at: Position,
        reply: <TappedMachine<Machine<W>> as StateMachine>::Reply,
    ) {
        let request = ticket.0 as usize;
        self.trace.line(self.now, Some(host), || {
            format!("reply #{request} at {at}: {reply:?}")
        });
        self.checkers.on_reply(host, at);
        let client = self.crowd.client_of(request);
        self.freshness.on_reply(self.now, client, at);
        if self.crowd.is_answered(request) {
            self.trace.mark("a reply of a session was given again");
        }
        let output = self.crowd.workload.answer(self.crowd.input(request), reply);
        self.hear(request, Ok(output));
    }

    fn persist(
        &mut self,
        host: usize,
        mark: Mark,
        record: &<P::Log as ReplicatedLog>::Record,
    ) -> Verdict {
        let (entry, print) = entry(mark, record);
        let said = self.protocol.remembered(record);
        let chained = self.rules.chained;
        self.trace.line(self.now, Some(host), || {
            format!("persist {mark}: {}", written(&said, chained))
        });
        let noop = |one: &Remembered| match one {
            Remembered::Accepted { runs, .. } => runs.iter().any(|run| run.batch.is_noop()),
            _ => false,
        };
        if matches!(self.phase, Phase::Settling { .. }) && said.iter().any(noop) {
            self.moved = self.now;
        }
        self.checkers.on_persist(host, mark, print, said)?;
        let member = NodeId(host as u64 + 1);
        let mark = self.protocol.mark_record(&mut self.notes, member, record);
        if let Some(mark) = mark {
            self.trace.mark(mark);
        }
        if let Some(process) = &mut self.hosts[host].process {
            process.queue.push_back(entry);
            process.written += 1;
        }
        self.judge_commits(host)?;
        self.kick(host);
        Ok(())
    }

    /// Records effects that need no action.
    fn tell_of_itself(
        &mut self,
        host: usize,
        effect: &Effect<TappedLog<P::Log>, TappedMachine<Machine<W>>>,
    ) {
        let line = match effect {
            Effect::Link(event) => {
                if (event.direction, event.to) == (ReplicationMode::Auto, ActiveMode::Mixed) {
                    self.trace
                        .mark("links: a leader let its followers relay bodies");
                }
                format!("link {event}")
            }
            Effect::Configured(configuration) => {
                self.hosts[host].configured = None;
                self.moved = self.now;
                format!("members: {configuration}")
            }
            Effect::Wish { member, answer } => {
                if let AutoPromotionProgress::Granted(_) = answer {
                    self.trace.mark(WISH_GRANTED);
                }
                format!("wish of {member}: {answer:?}")
            }
            Effect::HandOver { to, why, answer } => {
                self.moved = self.now;
                if let TransferProgress::Done(_) = answer {
                    self.trace.mark("a leader gave way by itself");
                }
                format!("gives way to {to}, {why}: {answer:?}")
            }
            _ => unreachable!("the caller hands over what a member does by itself"),
        };
        self.trace.line(self.now, Some(host), || line);
    }

    /// Starts snapshot tasks, which run beside everything else.
    fn on_snapshot_effect(
        &mut self,
        host: usize,
        effect: Effect<TappedLog<P::Log>, TappedMachine<Machine<W>>>,
    ) {
        match &effect {
            Effect::TakeSnapshot { image, .. } if image.follows().is_some() => {
                self.trace.mark("a snapshot of entries was taken");
            }
            Effect::Load { .. } => self.trace.mark("a snapshot was installed"),
            _ => {}
        }
        let process = self.hosts[host].process.as_mut();
        if let Some((micros, errand)) =
            process.and_then(|process| process.snapshots.errand_of(effect))
        {
            self.errand(host, micros, errand);
        }
    }

    /// Runs a read immediately, because the next call of the replica may change the state.
    fn query(&mut self, host: usize, request: usize, stamp: &ReadStamp) -> Verdict {
        let Some(process) = &self.hosts[host].process else {
            return Ok(());
        };
        let machine = process.replica.machine().machine();
        let input = self.crowd.input(request);
        let workload = self.crowd.workload;
        let output = workload.query(machine, input);
        let applied = process.replica.applied();
        let local = workload.level(input) == ReadLevel::Local;
        if local && process.replica.status().leader.is_none() {
            self.trace
                .mark("a local read was answered without a leader");
        }
        if stamp.behind.is_some_and(|behind| !behind.is_zero()) {
            self.trace
                .mark("a bounded read was answered by an earlier round");
        }
        if stamp.level.is_linearizable() {
            self.judge_expiries(host, request)?;
        }
        self.checkers.on_read(host, applied)?;
        if !self.checkers.may_have_lost() {
            self.freshness.on_answer(request, applied, stamp)?;
        }
        self.crowd.on_glimpse(request, applied, output.clone());
        self.trace.line(self.now, Some(host), || {
            format!("read #{request} at {applied}: {output:?}")
        });
        self.hear(request, Ok(output));
        Ok(())
    }

    fn send(&mut self, host: usize, to: NodeId, parcel: &ReplicaMessage<Message<P>>) -> Verdict {
        let from = NodeId(host as u64 + 1);
        if let ReplicaMessage::Log(message) = parcel {
            let claims = self.protocol.claims(from, to, message);
            self.checkers.on_claims(host, &claims)?;
            let mark = self
                .protocol
                .mark_message(&mut self.notes, from, to, message);
            if let Some(mark) = mark {
                self.trace.mark(mark);
            }
        }
        let peer = to.0 as usize - 1;
        let (run, sent) = (self.hosts[host].run, self.now);
        let fate = self.network.fate(self.now, host, peer);
        if fate == [None, None] {
            return Ok(());
        }
        let bytes = encode_with_info(parcel, &self.sender_info(host, to, parcel)).to_bytes();
        for mut at in fate.into_iter().flatten() {
            if parcel.is_bulk() {
                at = self.network.queue(sent, [host, peer], bytes.len(), at);
            }
            let parcel = bytes.clone();
            self.agenda.put(
                at,
                Happening::Deliver {
                    from: host,
                    to: peer,
                    run,
                    sent,
                    parcel,
                },
            );
        }
        Ok(())
    }

    /// Returns the facts that go with a message, according to the member's clocks.
    fn sender_info(
        &self,
        host: usize,
        to: NodeId,
        parcel: &ReplicaMessage<Message<P>>,
    ) -> SenderInfo {
        let host = &self.hosts[host];
        let mut info = match &host.process {
            Some(process) if !parcel.is_bulk() => {
                let clock = host.clock.read(self.now);
                process.replica.sender_info(clock, to, parcel)
            }
            Some(_) | None => SenderInfo::default(),
        };
        info.met_former = self.hosts[to.0 as usize - 1].returns.changed.is_some();
        info
    }

    /// Schedules a snapshot task that takes up to `micros` microseconds.
    ///
    /// Tasks run in order, except that a snapshot of the own state is written in parallel.
    fn errand(&mut self, host: usize, micros: u64, errand: Errand) {
        let after = Duration::from_micros(1 + self.rng.below(micros));
        let mut at = self.now.after(after);
        if let Some(process) = &mut self.hosts[host].process
            && !matches!(errand, Errand::Take)
        {
            at = at.max(process.errands);
            process.errands = at;
        }
        let run = self.hosts[host].run;
        let what = Own::Errand(errand);
        self.agenda.put(at, Happening::Own { host, run, what });
    }

    /// Wakes the journal if it is idle.
    pub(super) fn kick(&mut self, host: usize) {
        let Some(process) = &mut self.hosts[host].process else {
            return;
        };
        if !process.busy {
            process.busy = true;
            self.own(host, Duration::from_micros(5), Own::Write);
        }
    }
}
