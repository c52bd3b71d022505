//! Commands of this member's own clients, until their outcome is known.

mod flow;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use quorate_core::parts::earlier;
use quorate_core::{
    Batch, BatchBuilder, BatchKind, CommandId, Epoch, Instant, Rejection, RequestError, Serial,
    SessionCall, Ticket,
};

use super::forwards::Forwards;
use super::intake::{Intake, Size, Weights};
use super::linger::Linger;
use super::slow_start::SlowStart;
use crate::ReplicaConfig;

/// Queue of client commands.
///
/// Every command gets the next sequence number when it arrives, and batches are queued in that order. A batch is sent again
/// when leadership changes or an answer is overdue. [`Origins`](super::origins::Origins) ensures that it is applied only
/// once.
#[derive(Debug)]
pub(crate) struct Writes {
    config: ReplicaConfig,
    gathering: BatchBuilder,
    /// Kind of the batch being built. Commands of sessions and others need separate batches.
    kind: BatchKind,
    tickets: Vec<Ticket>,
    linger: Linger,
    queue: VecDeque<Pending>,
    /// Number of batches at the front that were sent to the leader of `epoch`.
    handed: usize,
    /// Their size in bytes.
    handed_bytes: Weights,
    /// Time since which batches wait for the window of `slow_start`.
    held_since: Option<Instant>,
    slow_start: SlowStart,
    /// Time of the current iteration of the event loop.
    now: Instant,
    epoch: Epoch,
    /// Earliest time at which one of those is sent again.
    again: Option<Instant>,
    /// Time until which a batch without an answer is taken to be on its way.
    no_repeat_before: Instant,
    /// Time until which new commands are rejected here, because the leader has refused some.
    refused_until: Instant,
    /// The same for large commands alone.
    large_refused_until: Instant,
    /// Sequence number of the next command.
    next: u64,
    /// Number of the last attempt.
    attempt: Serial,
    bytes: u64,
    commands: usize,
    /// Weight of the large commands among them.
    large: u64,
    pub(crate) intake: Intake,
    pub(super) forwards: Forwards,
    /// Time that the leader needs to answer.
    pub(crate) answer: Duration,
}

/// A batch with an unknown outcome.
#[derive(Debug)]
struct Pending {
    batch: Batch,
    /// Request id of each command. `None` if it has been answered.
    tickets: Vec<Option<Ticket>>,
    open: usize,
    deadline: Instant,
    sent: Option<Sent>,
    /// `true` if an earlier attempt was not rejected, so that the batch may be in a log.
    maybe: bool,
    /// Time before the batch is sent again. It doubles up to the request timeout.
    patience: Duration,
    /// `true` if it is one large command.
    is_large: bool,
}

/// Latest attempt to propose a batch.
#[derive(Clone, Copy, Debug)]
struct Sent {
    number: Serial,
    /// Time of the first attempt that this leader may have accepted.
    since: Instant,
    /// `true` if the leader rejected this attempt, so that it had no effect.
    refused: bool,
    again: Option<Instant>,
}

/// A batch to send to the leader now.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) number: Serial,
    pub(crate) batch: Batch,
}

impl Writes {
    pub(crate) fn new(config: &ReplicaConfig) -> Self {
        Self {
            config: config.clone(),
            gathering: BatchBuilder::new(),
            kind: BatchKind::Commands,
            tickets: Vec::new(),
            linger: Linger::default(),
            queue: VecDeque::new(),
            handed: 0,
            handed_bytes: Weights::default(),
            held_since: None,
            slow_start: SlowStart::new(config),
            now: Instant::ZERO,
            epoch: Epoch::default(),
            again: None,
            no_repeat_before: Instant::ZERO,
            refused_until: Instant::ZERO,
            large_refused_until: Instant::ZERO,
            next: 0,
            attempt: Serial::new(config.life),
            bytes: 0,
            commands: 0,
            large: 0,

            intake: Intake::new(config),
            forwards: Forwards::default(),
            answer: Duration::ZERO,
        }
    }

    /// Accepts a client's command, with or without a session.
    pub(crate) fn submit(
        &mut self,
        now: Instant,
        ticket: Ticket,
        call: Option<SessionCall>,
        command: Bytes,
    ) -> Result<(), RequestError> {
        let (bytes, limit) = (command.len() as u64, self.config.command_bytes_max);
        if bytes > limit {
            return Err(RequestError::TooLarge { bytes, limit });
        }
        let mut buffer = [0; SessionCall::HEAD_MAX];
        let (kind, head) = match &call {
            None => (BatchKind::Commands, &[][..]),
            Some(call) => (BatchKind::Session, call.head(&mut buffer)),
        };
        let bytes = bytes + head.len() as u64;
        let size = Size::of_command(bytes);
        let is_large = size == Size::Large;
        let own = Intake::weight(self.commands as u64, self.bytes)
            - if is_large { 0 } else { self.large };

        let weight = Intake::weight(1, bytes);
        let fits = self.commands < self.config.pending_max
            && self.bytes + bytes <= self.config.budget.commands;
        let refused_until = match size {
            Size::Small => self.refused_until,
            Size::Large => self.refused_until.max(self.large_refused_until),
        };
        let taken = if now < refused_until {
            Err(refused_until.since(now).max(self.config.retry_after))
        } else if fits {
            self.intake.take_own(own, weight, size)
        } else {
            Err(self.intake.refuse(own, weight))
        };
        taken.map_err(|retry_after| RequestError::Overloaded { retry_after })?;
        self.bytes += bytes;
        self.commands += 1;
        if kind != self.kind || is_large {
            self.gather(now);
            self.kind = kind;
        }
        if is_large {
            self.large += weight;
            let command = match call {
                None => command,
                Some(call) => call.before(&command).into(),
            };
            self.enqueue(now, Vec::from([Some(ticket)]), true, |label| {
                Some(Batch::one(label, command).of_kind(kind))
            });
            return Ok(());
        }
        self.gathering.push_parts(head, &command);
        self.tickets.push(ticket);
        if self.gathering.bytes() as u64
            >= self.config.batch_bytes_max.min(self.slow_start.window())
        {
            self.gather(now);
        }
        Ok(())
    }

    /// Ends the batch being built, unless it should wait for more commands.
    pub(crate) fn gather_if_due(&mut self, now: Instant) {
        if self.tickets.is_empty() {
            return;
        }
        let age = |oldest: &Pending| (now + self.config.request_timeout).since(oldest.deadline);
        let age = self.queue.front().map_or(Duration::ZERO, age);
        let queued = Intake::queued(age, self.intake.base());
        if !self.linger.holds(now, self.gathering.bytes(), queued) {
            self.gather(now);
        }
    }

    /// Ends the batch being built and queues it.
    fn gather(&mut self, now: Instant) {
        if self.tickets.is_empty() {
            return;
        }
        self.linger.clear();
        let tickets = self.tickets.drain(..).map(Some).collect();
        let mut gathering = core::mem::take(&mut self.gathering);
        let kind = self.kind;
        self.enqueue(now, tickets, false, |label| {
            Some(gathering.finish(label)?.of_kind(kind))
        });
        self.gathering = gathering;
    }

    fn enqueue(
        &mut self,
        now: Instant,
        tickets: Vec<Option<Ticket>>,
        is_large: bool,
        batch: impl FnOnce(CommandId) -> Option<Batch>,
    ) {
        let ReplicaConfig {
            id: origin, life, ..
        } = self.config;
        let label = CommandId {
            origin,
            life,
            sequence: self.next,
            ..CommandId::default()
        };
        let Some(batch) = batch(label) else { return };
        self.next += batch.len();
        self.queue.push_back(Pending {
            open: tickets.len(),
            tickets,
            batch,
            deadline: now + self.config.request_timeout,
            sent: None,
            maybe: false,
            patience: self.config.retry_interval,
            is_large,
        });
    }

    /// Returns the next batch to send to the leader of `epoch`: a new one, or one whose answer is overdue.
    ///
    /// `lossy` is `true` if the message can get lost, so that it must be repeated after a timeout.
    pub(crate) fn attempt(&mut self, now: Instant, epoch: Epoch, lossy: bool) -> Option<Attempt> {
        if self.epoch != epoch {
            (self.epoch, self.handed, self.again) = (epoch, 0, None);
            self.handed_bytes = Weights::default();
            self.held_since = None;
            self.no_repeat_before = Instant::ZERO;
        }
        let overdue = self.overdue(now);
        let index = overdue.or_else(|| self.next_unsent(now))?;
        let number = self.attempt.advance();
        let pending = &mut self.queue[index];
        pending.maybe = pending.maybe();
        let again = lossy.then(|| now + pending.patience.max(self.answer));
        pending.patience = pending
            .patience
            .saturating_mul(2)
            .min(self.config.request_timeout);
        // The answer may be that to the first copy. Timed from the second, a slow batch would pass for a quick one.
        let first = pending
            .sent
            .filter(|sent| overdue.is_some() && !sent.refused);
        pending.sent = Some(Sent {
            number,
            since: first.map_or(now, |sent| sent.since),
            refused: false,
            again,
        });
        self.again = earlier(self.again, again);
        Some(Attempt {
            number,
            batch: pending.batch.clone(),
        })
    }

    /// Returns the first batch that was not sent in this epoch, if the window has room, and counts it as sent.
    fn next_unsent(&mut self, now: Instant) -> Option<usize> {
        let Some(pending) = self.queue.get_mut(self.handed) else {
            self.held_since = None;
            return None;
        };
        if self.handed_bytes.against(pending.size()) >= self.slow_start.window() {
            // A queue that keeps moving is no reason to reject anything, so the wait is that of its first batch.
            let timeout = Instant::ZERO + self.config.request_timeout;
            let queued_at = Instant::ZERO + pending.deadline.since(timeout);
            self.held_since = Some(self.held_since.unwrap_or(now).max(queued_at));
            return None;
        }
        pending.patience = self.config.retry_interval;
        *self.handed_bytes.of(pending.size()) += pending.batch.bytes();
        self.handed += 1;
        Some(self.handed - 1)
    }

    /// Returns an attempt number for another kind of forward. The leader expects one sequence for all kinds.
    pub(crate) const fn next_attempt(&mut self) -> Serial {
        self.attempt.advance()
    }

    /// Returns a batch that was sent in this epoch and must be sent again.
    fn overdue(&mut self, now: Instant) -> Option<usize> {
        if self.again? > now {
            return None;
        }
        let earliest = self.no_repeat_before;
        let again = |pending: &Pending| {
            let Sent { refused, again, .. } = pending.sent?;
            again.map(|at| if refused { at } else { at.max(earliest) })
        };
        let handed = self.queue.iter().take(self.handed);
        self.again = handed
            .clone()
            .filter_map(again)
            .filter(|at| *at > now)
            .min();
        let due = handed
            .clone()
            .position(|p| again(p).is_some_and(|at| at <= now))?;
        // Other batches may be due, too, so the next call must check again.
        self.again = Some(now);
        Some(due)
    }

    /// Handles a rejected attempt.
    ///
    /// A batch fails now if no other attempt can have reached a log. If another leader may accept it, it waits for that.
    pub(crate) fn on_refused(
        &mut self,
        now: Instant,
        number: Serial,
        why: Rejection,
        mut fail: impl FnMut(Ticket, RequestError),
    ) {
        let matches = |pending: &Pending| pending.sent.is_some_and(|sent| sent.number == number);
        let Some(index) = self.queue.iter().position(matches) else {
            return;
        };
        let pending = &mut self.queue[index];
        if pending.maybe || matches!(why, Rejection::NotLeader { .. }) {
            let pause = match why {
                Rejection::Overloaded { retry_after } => retry_after,
                _ => self.config.retry_after,
            };
            let again = Some(now + pause.min(self.config.request_timeout));
            pending.sent = pending.sent.map(|sent| Sent {
                refused: true,
                again,
                ..sent
            });
            self.again = earlier(self.again, again);
            return;
        }
        for ticket in pending.tickets.iter().flatten() {
            fail(*ticket, why.into());
        }
        let is_large = pending.is_large;
        if let (Rejection::Overloaded { .. }, Some(sent)) = (why, pending.sent) {
            // Batches that travel only to be refused would fill the link that confirms and relays entries.
            let until = now + now.since(sent.since).min(self.config.request_timeout / 4);
            if is_large {
                self.large_refused_until = until;
            } else {
                self.refused_until = until;
            }
        }
        self.forget(index);
        if matches!(why, Rejection::Overloaded { .. }) && self.held_since.is_some() {
            // Those behind it have used up part of their time, and would meet the same queue.
            self.reject_unsent(now, why.into(), is_large, fail);
        }
    }

    /// Fails the batches that wait for the window. If a large one is first, or has just been
    /// refused, the small ones get a little more time instead.
    fn reject_unsent(
        &mut self,
        now: Instant,
        error: RequestError,
        follows_large: bool,
        mut fail: impl FnMut(Ticket, RequestError),
    ) {
        // A batch that was sent to an earlier leader may be in a log, so it must stay.
        let sent = self
            .queue
            .iter()
            .rposition(|pending| pending.sent.is_some());
        let first = sent.map_or(0, |index| index + 1);
        let spares_small = follows_large || self.queue.get(first).is_some_and(|head| head.is_large);
        for index in (first..self.queue.len()).rev() {
            let pending = &self.queue[index];
            if pending.is_large || !spares_small {
                for ticket in pending.tickets.iter().flatten() {
                    fail(*ticket, error);
                }
                self.forget(index);
            }
        }
        let since = self.held_since.filter(|_| self.queue.len() > first);
        self.held_since = since.map(|since| now.min(since + self.slow_start.target()));
    }

    /// Marks the command `sequence` as answered and returns its request id.
    pub(crate) fn settle(&mut self, sequence: u64) -> Option<Ticket> {
        let index = self.queue.partition_point(|p| last(p) < sequence);
        let pending = self.queue.get_mut(index)?;
        let offset = sequence.checked_sub(pending.batch.label().sequence)?;
        let ticket = pending.tickets.get_mut(offset as usize)?.take()?;
        pending.open -= 1;
        if pending.open == 0 {
            self.on_completed(index);
            self.forget(index);
        }
        Some(ticket)
    }

    /// Fails pending commands that are applied as [`RequestError::Unknown`].
    ///
    /// After the installation of a snapshot, their replies are not available.
    pub(crate) fn settle_if(
        &mut self,
        applied: impl Fn(u64) -> bool,
        mut fail: impl FnMut(Ticket, RequestError),
    ) {
        let sequences: Vec<u64> = self
            .queue
            .iter()
            .flat_map(|p| {
                let first = p.batch.label().sequence;
                first..first + p.batch.len()
            })
            .filter(|sequence| applied(*sequence))
            .collect();
        for sequence in sequences {
            if let Some(ticket) = self.settle(sequence) {
                fail(ticket, RequestError::Unknown);
            }
        }
    }

    /// Fails expired requests. Those that were never sent to a leader fail as `otherwise`.
    pub(crate) fn expire(
        &mut self,
        now: Instant,
        otherwise: RequestError,
        mut fail: impl FnMut(Ticket, RequestError),
    ) {
        if self.held_until().is_some_and(|until| until <= now) {
            let retry_after = self.config.retry_interval;
            self.reject_unsent(
                now,
                RequestError::Overloaded { retry_after },
                false,
                &mut fail,
            );
        }
        while let Some(pending) = self.queue.front() {
            if pending.deadline > now {
                return;
            }
            let failure = pending.fate(otherwise);
            for ticket in pending.tickets.iter().flatten() {
                fail(*ticket, failure);
            }
            self.forget(0);
        }
    }

    /// Fails all requests, because the member stops.
    pub(crate) fn abandon(&mut self, mut fail: impl FnMut(Ticket, RequestError)) {
        for ticket in self.tickets.drain(..) {
            fail(ticket, RequestError::Stopped);
        }
        self.gathering = BatchBuilder::new();
        self.linger.clear();
        for pending in self.queue.drain(..) {
            let failure = pending.fate(RequestError::Stopped);
            for ticket in pending.tickets.iter().flatten() {
                fail(*ticket, failure);
            }
        }
        (self.bytes, self.commands, self.handed, self.again) = (0, 0, 0, None);
        self.handed_bytes = Weights::default();
        self.held_since = None;
        self.large = 0;
    }

    /// Returns the number of pending commands and their size in bytes.
    pub(crate) const fn open(&self) -> (usize, u64) {
        (self.commands, self.bytes)
    }

    fn forget(&mut self, index: usize) {
        if let Some(pending) = self.queue.remove(index) {
            self.bytes -= pending.batch.bytes();
            self.commands -= pending.tickets.len();
            if pending.is_large {
                self.large -= Intake::weight(1, pending.batch.bytes());
            }

            if index < self.handed {
                self.handed -= 1;
                *self.handed_bytes.of(pending.size()) -= pending.batch.bytes();
            }
        }
    }
}

impl Pending {
    const fn size(&self) -> Size {
        if self.is_large {
            Size::Large
        } else {
            Size::Small
        }
    }

    /// Returns `true` if an attempt may have reached a log.
    fn maybe(&self) -> bool {
        self.maybe || self.sent.is_some_and(|sent| !sent.refused)
    }

    fn fate(&self, untouched: RequestError) -> RequestError {
        if self.maybe() {
            RequestError::Unknown
        } else {
            untouched
        }
    }
}

fn last(pending: &Pending) -> u64 {
    pending.batch.label().sequence + pending.batch.len() - 1
}
