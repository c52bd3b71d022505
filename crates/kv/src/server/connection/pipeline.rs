//! Execution of the requests that arrive together, in their order.
//!
//! Consecutive writes are proposed without waiting in between, consecutive reads are one request to
//! the member, and consecutive scripts are one job for the evaluator. A change between these kinds
//! has to wait for the answers before it. Two rules avoid most of that: reads among writes are
//! proposed, too, and small reads and writes behind a script join its job.

use std::collections::VecDeque;
use std::future::Future;
use std::io;

use quorate_core::{ReadLevel, RequestError};
use quorate_node::Applied;
use tokio::time::Instant;

use super::reads::Asking;
use super::transactions::Proposed;
use super::{Connection, End};
use crate::server::commands::answer::{Answer, LATE, NO_ANSWER, Shape, failure, refused};
use crate::server::commands::block::{Block, Plan};
use crate::server::commands::item::Item;
use crate::server::commands::level::Terms;
use crate::server::commands::read::Read;
use crate::server::commands::{Alone, Request, Write};
use crate::server::shard::Member;
use crate::server::shard::evaluator::Items;
use crate::store::{Command, PAGE_BYTES, Reply};

/// Largest number of reads for each write at which reads are proposed. If there are more, waiting
/// for the writes costs less.
const READS_PER_WRITE_MAX: usize = 4;
/// Largest number of keys of a read that is proposed, or that joins the job of a script.
const KEYS_MAX: usize = 16;

/// Request that waits for its answer.
enum Slot<F> {
    Ready(Answer),
    /// Outcome of a write, its conversion, and `true` if it belongs to a session.
    Write(F, Shape, bool),
    /// Outcome of a block, and `false` if it stands for a single read.
    Block(F, Box<Proposed>, bool),
    Read,
    Evaluated,
}

/// Requests of this round that are not answered yet.
struct Open<F> {
    slots: Vec<Slot<F>>,
    asking: Asking,
    items: Vec<Item>,
}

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
            Step::ReadBlock(_) | Step::Attend(_) => true,
        }
    }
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
        let mut open = Open {
            slots: Vec::with_capacity(requests.len()),
            asking: Asking::default(),
            items: Vec::new(),
        };
        let mut mode = self.mode(&requests).await;
        let (mut sent_away, mut late) = (false, false);
        for request in requests {
            // The reads before `EXEC` may show that a key has changed which is only compared.
            let decides = matches!(
                request,
                Request::Alone(Alone::Exec | Alone::Discard | Alone::Unwatch)
            );
            if decides && self.multi.compares_keys() && !self.settle(&mut open).await? {
                return Ok(Some(End::Unread));
            }
            mode.joins = !open.items.is_empty() && self.shard.version.has_updates();
            let step = self.prepare(request, mode);
            if open.blocks(&step) {
                if !self.settle(&mut open).await? {
                    return Ok(Some(End::Unread));
                }
                late = !self.go_on()?;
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
                    let outcome = self.member.propose(write.place, write.command);
                    Slot::Write(outcome, write.shape, in_session)
                }
                Step::Propose { block, is_exec } => match self.encode(block).await {
                    Ok((command, block)) => {
                        let outcome = self.member.propose(None, command);
                        Slot::Block(outcome, Box::new(block), is_exec)
                    }
                    Err(refusal) => Slot::Ready(refusal),
                },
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

    async fn mode(&mut self, requests: &[Request]) -> Mode {
        let leaderless = self.member.is_leaderless();
        let mixes = !leaderless && mixes_reads_and_writes(requests, self.multi.is_open());
        let proposes_reads = mixes && self.ask_version().await > 1;
        Mode {
            leaderless,
            proposes_reads,
            joins: false,
        }
    }

    /// Queues a request if a transaction is open. Otherwise returns the next step for it.
    fn prepare(&mut self, request: Request, mode: Mode) -> Step {
        if let Some(answer) = self.while_listening(&request) {
            return Step::Answer(answer);
        }
        let request = self.permitted(request);
        let budget = &self.shared.large_requests;
        let request = match self.multi.queue(request, budget) {
            Ok(queued) => return Step::Answer(queued),
            Err(request) => request,
        };
        if mode.leaderless && self.needs_leader(&request) {
            return Step::Leaderless;
        }
        let has_updates = self.shard.version.has_updates();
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
        let local = self.shared.config.policy.read_level == ReadLevel::Local;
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
        let version = &self.shard.version;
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
        if self.shard.turns.has_claims() {
            Box::pin(self.await_turn([&write.command].into_iter())).await;
        }
    }

    /// Waits for the open requests, and writes their answers. Reads and jobs start once the writes
    /// before them are applied, so that they see them.
    ///
    /// Returns `false` if the client reads no answers. Then nothing after the last answer was executed.
    async fn settle<F>(&mut self, open: &mut Open<F>) -> io::Result<bool>
    where
        F: Future<Output = Result<Applied<Reply>, RequestError>>,
    {
        let (mut found, mut evaluated) = (VecDeque::new(), VecDeque::new());
        let mut items = (!open.items.is_empty()).then(|| Items {
            all: std::mem::take(&mut open.items).into(),
            done: 0,
            is_slow: false,
        });
        for slot in open.slots.drain(..) {
            let answer = match slot {
                Slot::Ready(answer) => answer,
                Slot::Write(outcome, shape, in_session) => match self.applied(outcome).await {
                    Ok(reply) => shape.say(reply),
                    Err(cause) if in_session => failure(cause),
                    Err(cause) => refused(cause),
                },
                Slot::Block(outcome, block, is_exec) => match self.applied(outcome).await {
                    Ok(reply) => match self.answer(*block, reply).await {
                        Answer::Array(mut one) if !is_exec => one.swap_remove(0),
                        answer => answer,
                    },
                    // A read has no effect, so its outcome is never unknown.
                    Err(RequestError::Unknown) if !is_exec => refused(NO_ANSWER),
                    Err(cause) => refused(cause),
                },
                Slot::Read => {
                    if found.is_empty() {
                        if !self.make_way().await? {
                            return Ok(false);
                        }
                        self.go_on()?;
                        found = self.ask(&mut open.asking).await;
                    }
                    found.pop_front().expect("every read is answered")
                }
                Slot::Evaluated => {
                    let items = items.as_mut().expect("each of these slots has an item");
                    if evaluated.is_empty() {
                        if !self.make_way().await? {
                            return Ok(false);
                        }
                        evaluated = self.evaluate(items).await?.into();
                    }
                    evaluated.pop_front().expect("every item is answered")
                }
            };
            self.reply(answer).await?;
        }
        Ok(true)
    }

    /// Answers at least the next of these items.
    async fn evaluate(&mut self, items: &mut Items) -> io::Result<Vec<Answer>> {
        if !self.go_on()? {
            return Ok(vec![
                Answer::Error(LATE.into());
                items.all.len() - items.done
            ]);
        }
        loop {
            let done = self
                .evaluator
                .evaluate(&self.member, items, self.deadline)
                .await;
            self.seen = self.seen.max(done.position);
            (items.done, items.is_slow) = (items.done + done.answers.len(), done.is_slow);
            if !done.answers.is_empty() {
                return Ok(done.answers);
            }
        }
    }

    /// Waits for the outcome of a command, but no longer than this round may take.
    pub(crate) async fn applied(
        &mut self,
        outcome: impl Future<Output = Result<Applied<Reply>, RequestError>>,
    ) -> Result<Reply, RequestError> {
        // The member answers in time unless it is blocked. Then the outcome is unknown.
        let outcome = self.timer.limit(self.deadline, outcome).await;
        let applied = outcome.unwrap_or(Err(RequestError::Unknown))?;
        self.seen = self.seen.max(applied.position);
        Ok(applied.reply)
    }

    /// Starts the time limit again for the remaining requests, because clients wait for each answer
    /// separately. Returns `false` if it is over, so that no further request may start.
    fn go_on(&mut self) -> io::Result<bool> {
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
