//! Execution of the requests that arrive together, in their order.
//!
//! Consecutive writes are proposed without waiting in between, consecutive reads are one request to
//! the member, and consecutive scripts are one job for the evaluator. A change between these kinds
//! has to wait for the answers before it. Two rules avoid most of that: reads among writes are
//! proposed, too, and small reads and writes behind a script join its job.

use std::io;

use bytes::Bytes;
use quorate_core::{Position, ReadLevel};
use tokio::time::Instant;

use super::redirect::Sent;
use super::settle::{Open, Slot, Then};
use super::{Connection, End};
use crate::server::commands::answer::{Answer, LATE};
use crate::server::commands::block::{Block, Plan};
use crate::server::commands::item::Item;
use crate::server::commands::keys::Aim;
use crate::server::commands::level::Terms;
use crate::server::commands::read::Read;
use crate::server::commands::{Alone, Request, Write};
use crate::server::shard::Member;
use crate::store::{Command, PAGE_BYTES};

/// Largest number of reads for each write at which reads are proposed. If there are more, waiting
/// for the writes costs less.
const READS_PER_WRITE_MAX: usize = 4;
/// Largest number of keys of a read that is proposed, or that joins the job of a script.
const KEYS_MAX: usize = 16;

/// Next step for a request of this round.
enum Step {
    Answer(Answer),
    /// Rejected, because this member has no leader.
    Leaderless,
    Write(Write),
    /// Transaction, or a single read if `is_exec` is `false`, that is one command of the log.
    Propose {
        block: Block,
        is_exec: bool,
    },
    Ask(Read, Terms),
    Evaluate(Item),
    /// Transaction that only reads.
    ReadBlock(Block),
    /// Request about all keys of several shards.
    AllKeys(Box<Request>),
    Attend(Alone),
}

/// Way in which the requests of a round are carried out.
#[derive(Clone, Copy)]
struct Mode {
    leaderless: bool,
    proposes_reads: bool,
    /// `true` if a job is open that small reads and writes may join.
    joins: bool,
}

impl<F> Open<F> {
    /// Returns `true` if these requests have to be answered before `step`.
    fn blocks(&self, step: &Step) -> bool {
        // Reads must not see later writes, and those of one request share their options.
        let reads = !self.asking.reads.is_empty();
        match step {
            Step::Answer(_) | Step::Leaderless => false,
            Step::Write(_) | Step::Propose { .. } => reads || !self.items.is_empty(),
            Step::Ask(_, terms) => reads && *terms != self.asking.terms,
            Step::Evaluate(_) => reads,
            Step::ReadBlock(_) | Step::AllKeys(_) | Step::Attend(_) => true,
        }
    }

    /// Returns `true` if some of them are only sent to their shard when they are settled.
    fn has_unsent(&self) -> bool {
        !self.asking.reads.is_empty() || !self.items.is_empty()
    }
}

impl Step {
    const fn is_in_session(&self) -> bool {
        matches!(self, Self::Write(Write { place: Some(_), .. }))
    }

    /// Returns `true` if one shard has to carry it out.
    const fn needs_shard(&self) -> bool {
        !matches!(
            self,
            Self::Answer(_) | Self::Leaderless | Self::AllKeys(_) | Self::Attend(_)
        ) || matches!(self, Self::Attend(Alone::Watch(_)))
    }
}

const fn ends_watch(request: &Request) -> bool {
    matches!(
        request,
        Request::Alone(Alone::Exec | Alone::Discard | Alone::Unwatch)
    )
}

/// Returns `true` if it is faster to propose the reads among these requests. `queued` is `true` if
/// the first requests are queued for a transaction.
fn mixes_reads_and_writes(requests: &[Request], mut queued: bool) -> bool {
    let (mut reads, mut writes) = (0, 0);
    for request in requests {
        match request {
            Request::Alone(Alone::Multi) => queued = true,
            Request::Alone(Alone::Exec | Alone::Discard | Alone::Reset) => queued = false,
            Request::Read(..) if !queued => reads += 1,
            Request::Write(_) if !queued => writes += 1,
            _ => {}
        }
    }
    reads > 0 && writes > 0 && reads <= READS_PER_WRITE_MAX * writes
}

impl<M: Member> Connection<M> {
    /// Executes the requests of a round and writes the answers in order.
    pub(crate) async fn execute(&mut self, requests: Vec<Request>) -> io::Result<Option<End>> {
        let mut open = Open::with_capacity(requests.len());
        let mut mode = self.mode(&requests).await;
        let (mut sent_away, mut late) = (false, false);
        for request in requests {
            // The reads before `EXEC` may show that a key has changed which is only compared.
            if ends_watch(&request) && self.multi.compares_keys() && !self.settle(&mut open).await?
            {
                return Ok(Some(End::Unread));
            }
            mode.joins = !open.items.is_empty() && self.route.state.version.has_updates();
            let (mut step, aim) = self.prepare(request, mode);
            // The session of a shard may come before the first map.
            let is_routed = self.map.is_some() || step.is_in_session();
            let slot = (is_routed && step.needs_shard()).then(|| self.slot_for(aim));
            if open.blocks(&step) || (open.has_unsent() && slot.is_some_and(|it| !self.is_at(it))) {
                if !self.settle(&mut open).await? {
                    return Ok(Some(End::Unread));
                }
                late = !self.go_on()?;
            }
            if let Some(slot) = slot {
                step = self.route_step(step, slot).await;
            }
            let slot = match step {
                Step::Answer(answer) => Slot::Ready(answer),
                Step::Leaderless => {
                    sent_away = true;
                    Slot::Ready(Answer::Error(NO_LEADER.into()))
                }
                Step::Attend(alone) => match self.attend(alone).await? {
                    Some(end) => return Ok(Some(end)),
                    None => continue,
                },
                _ if late => Slot::Ready(Answer::Error(LATE.into())),
                Step::Write(write) => {
                    self.before_write(&write).await;
                    let in_session = write.place.is_some();
                    self.note_sent(&mut open, Some(&write.command).filter(|_| !in_session));
                    let outcome = self.route.member.propose(write.place, write.command);
                    Slot::Proposed(outcome, Then::Write(write.shape, in_session))
                }
                Step::Propose { block, is_exec } => match self.encode(block).await {
                    Ok((command, block)) => {
                        self.note_sent(&mut open, Some(&command));
                        let outcome = self.route.member.propose(None, command);
                        Slot::Proposed(outcome, Then::Block(Box::new(block), is_exec))
                    }
                    Err(refusal) => Slot::Ready(refusal),
                },
                Step::AllKeys(request) => Slot::Ready(Box::pin(self.on_all_keys(*request)).await),
                Step::Ask(read, terms) => {
                    open.asking.terms = terms;
                    open.asking.reads.push_back(read);
                    Slot::Read
                }
                Step::Evaluate(item) => {
                    open.items.push(item);
                    Slot::Evaluated
                }
                Step::ReadBlock(block) => Slot::Ready(self.read_block(block).await),
            };
            open.slots.push(slot);
        }
        Ok(match (self.settle(&mut open).await?, sent_away) {
            (false, _) => Some(End::Unread),
            (true, true) => Some(End::Leaderless),
            (true, false) => None,
        })
    }

    fn note_sent<F>(&self, open: &mut Open<F>, command: Option<&Bytes>) {
        if self.map.is_some() {
            open.sent.push(Sent {
                index: open.slots.len(),
                place: self.place,
                slot: self.slot,
                position: Position::ZERO,
                command: command.cloned(),
            });
        }
    }

    /// Uses the shard of a step from now on, or returns the step that refuses it.
    async fn route_step(&mut self, step: Step, slot: u16) -> Step {
        let entered = match &step {
            Step::Write(write) if write.place.is_some() => {
                self.slot = slot;
                let entered = self.enter_session(write.session_shard, Some(slot)).await;
                return entered.map_or_else(Step::Answer, |()| step);
            }
            _ => self.enter(slot).await,
        };
        let is_local = self.route.policy.read_level == ReadLevel::Local;
        match (entered, &step) {
            (Err(refusal), Step::Attend(_)) => {
                self.multi.break_watch();
                Step::Answer(refusal)
            }
            (Err(refusal), _) => Step::Answer(refusal),
            (Ok(()), Step::Ask(_, terms)) if is_local || !terms.is_plain() => step,
            (Ok(()), _) if self.route.member.is_leaderless() => Step::Leaderless,
            (Ok(()), _) => step,
        }
    }

    async fn mode(&mut self, requests: &[Request]) -> Mode {
        // With shards, that depends on the request.
        let leaderless = self.map.is_none() && self.route.member.is_leaderless();
        let mixes = !leaderless && mixes_reads_and_writes(requests, self.multi.is_open());
        let proposes_reads = mixes && self.ask_version().await > 1;
        Mode {
            leaderless,
            proposes_reads,
            joins: false,
        }
    }

    /// Queues a request if a transaction is open. Otherwise returns the next step for it.
    fn prepare(&mut self, request: Request, mode: Mode) -> (Step, Aim) {
        if let Some(answer) = self.while_listening(&request) {
            return (Step::Answer(answer), Aim::Nothing);
        }
        let request = match self.permitted(request) {
            Request::Alone(Alone::Select(it)) if it == self.database => Request::Ready(Answer::OK),
            request => request,
        };
        let (request, aim) = self.aim(request);
        let step = match self.multi.queue(request, &self.shared.large_requests) {
            Ok(queued) => Step::Answer(queued),
            Err(request @ (Request::Read(..) | Request::Write(Write { place: None, .. })))
                if aim == Aim::AllKeys =>
            {
                Step::AllKeys(Box::new(request))
            }
            Err(request) => self.plan(request, mode),
        };
        (step, aim)
    }

    fn plan(&mut self, request: Request, mode: Mode) -> Step {
        let budget = &self.shared.large_requests;
        if mode.leaderless && self.needs_leader(&request) {
            return Step::Leaderless;
        }
        let has_updates = self.route.state.version.has_updates();
        let is_small = |read: &Read, terms: Terms| {
            terms.is_plain() && (1..=KEYS_MAX).contains(&read.keys().len())
        };
        match request {
            Request::Ready(answer) | Request::Unfit(answer) => Step::Answer(answer),
            Request::Write(Write {
                command,
                place: None,
                shape,
                ..
            }) if mode.joins && command.len() <= PAGE_BYTES => {
                Step::Evaluate(Item::Write(command, shape))
            }
            Request::Write(write) => Step::Write(write),
            Request::Read(read, terms) if !is_small(&read, terms) || self.multi.compares_keys() => {
                Step::Ask(read, terms)
            }
            Request::Read(read, _) if mode.joins => Step::Evaluate(Item::Read(read)),
            Request::Read(read, _) if mode.proposes_reads => Step::Propose {
                block: Block::of(read),
                is_exec: false,
            },
            Request::Read(read, terms) => Step::Ask(read, terms),
            Request::Evaluate(item) => {
                // Nothing tells which values of watched keys it shows to the client.
                if self.multi.compares_keys() {
                    self.multi.break_watch();
                }
                Step::Evaluate(item)
            }
            Request::Alone(Alone::Exec) => {
                match self.multi.exec(budget).map(|it| (it.plan(has_updates), it)) {
                    Err(answer) => Step::Answer(answer),
                    Ok((Plan::Read, block)) => Step::ReadBlock(block),
                    Ok((Plan::Propose, block)) => Step::Propose {
                        block,
                        is_exec: true,
                    },
                    Ok((Plan::Evaluate, block)) => Step::Evaluate(Item::Exec(block)),
                }
            }
            // These only affect later requests of this connection. So many transactions in a row
            // need not wait for each other.
            Request::Alone(Alone::Multi) => Step::Answer(self.multi.begin()),
            Request::Alone(Alone::Discard) => Step::Answer(self.multi.discard(budget)),
            Request::Alone(Alone::Unwatch) => Step::Answer(self.multi.unwatch(budget)),
            Request::Alone(alone) => Step::Attend(alone),
        }
    }

    /// Returns `true` if only a member with a leader can answer. Commands for operators always work.
    fn needs_leader(&self, request: &Request) -> bool {
        let local = self.route.policy.read_level == ReadLevel::Local;
        match request {
            Request::Write(write) => write.place.is_none(),
            Request::Read(_, terms) => terms.is_plain() && !local,
            Request::Alone(Alone::Subscribe(order)) => !order.ends,
            Request::Alone(Alone::Exec | Alone::Watch(_)) | Request::Evaluate(_) => true,
            Request::Ready(_) | Request::Unfit(_) | Request::Alone(_) => false,
        }
    }

    /// Does what has to precede a write. Most need nothing.
    async fn before_write(&mut self, write: &Write) {
        let version = &self.route.state.version;
        if write.command.len() > PAGE_BYTES {
            version.on_large_value();
        }
        // Before version 3, these hash the whole value on every member.
        if version.is_costly()
            && let Some(Command::Append { .. } | Command::Expire { .. } | Command::Persist { .. }) =
                Command::decode(&write.command)
        {
            Box::pin(self.ask_version()).await;
        }
        if self.route.state.turns.has_claims() {
            Box::pin(self.await_turn([&write.command].into_iter())).await;
        }
    }

    /// Starts the time limit again for the remaining requests, because clients wait for each answer
    /// separately. Returns `false` if it is over, so that no further request may start.
    pub(super) fn go_on(&mut self) -> io::Result<bool> {
        let (now, most) = (Instant::now(), self.shared.answer_max);
        if now >= self.deadline {
            return Ok(false);
        }
        if self.deadline - now < most / 4 * 3 {
            self.output.send(&mut self.stream)?;
            self.deadline = now + most;
        }
        Ok(true)
    }
}

/// Answer of a member that has heard no leader for long. Clients that know `LOADING` connect again and repeat the command.
const NO_LEADER: &str = "LOADING NOTLEADER this member has heard no leader for 2 s: nothing was done. \
    Connect to another member";
