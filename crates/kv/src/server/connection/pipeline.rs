//! Execution of the requests that arrive together, in their order.
//!
//! Consecutive writes are proposed without waiting in between, consecutive reads are one request to
//! the member, and consecutive scripts are one job for the evaluator. A change between these kinds
//! has to wait for the answers before it. Two rules avoid most of that: reads among writes are
//! proposed, too, and small reads and writes behind a script join its job.

use std::convert::identity;
use std::io;

use bytes::Bytes;
use quorate_core::ReadLevel;
use tokio::time::Instant;

use super::all_keys::needs_all_shards;
use super::settle::{Open, Pending, Then};
use super::{Connection, End};
use crate::catalog::ShardId;
use crate::server::admin::member::Member;
use crate::server::commands::answer::{Answer, LATE};
use crate::server::commands::block::{Block, Plan};
use crate::server::commands::item::Item;
use crate::server::commands::keys::Aim;
use crate::server::commands::level::Terms;
use crate::server::commands::read::Read;
use crate::server::commands::{Alone, Request, Write};
use crate::server::shard::router::Route;
use crate::store::PAGE_BYTES;

/// Largest number of reads for each write at which reads are proposed. If there are more, waiting
/// for the writes costs less.
const READS_PER_WRITE_MAX: usize = 4;
/// Largest number of keys of a read that is proposed, or that joins the job of a script.
const KEYS_MAX: usize = 16;

/// Next step for a request of this round.
enum Step {
    Answer(Answer),
    /// Rejected, because this member has no leader or stops. The connection ends.
    Leaderless(Answer),
    /// Work for the shard of a slot.
    Shard(u16, Work),
    /// `WATCH` for keys in a slot.
    Watch(u16, Vec<Bytes>),
    /// Request about all keys of several shards.
    AllKeys(Box<Request>),
    Attend(Alone),
}

/// Request for one shard.
enum Work {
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
}

/// Way in which the requests of a round are carried out.
#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Mode {
    /// `true` if this host sent its clients away when the round began.
    is_stopping: bool,
    /// `true` if the first log had no leader when the round began.
    leaderless: bool,
    proposes_reads: bool,
    /// `true` if a job is open that small reads and writes may join.
    joins: bool,
}

impl Mode {
    fn lacks_leader(self, route: &Route<impl Member>) -> bool {
        match route.id {
            ShardId::FIRST => self.leaderless,
            _ => route.is_leaderless(),
        }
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

/// Returns `true` if a shard can only answer with a leader. Commands for operators always work.
fn needs_leader<M>(request: &Request, route: &Route<M>) -> bool {
    match request {
        Request::Write(write) => write.place.is_none(),
        Request::Read(_, terms) => terms.is_plain() && route.policy.read_level != ReadLevel::Local,
        Request::Alone(Alone::Subscribe(order)) => !order.ends,
        Request::Alone(Alone::Exec | Alone::Watch(_)) | Request::Evaluate(_) => true,
        Request::Ready(_) | Request::Unfit(_) | Request::Alone(_) => false,
    }
}

impl<M: Member> Connection<M> {
    /// Executes the requests of a round and writes the answers in order.
    pub(super) async fn execute(&mut self, mut requests: Vec<Request>) -> io::Result<Option<End>> {
        if self.routing.router.is_unconfirmed() && requests.iter().any(needs_all_shards) {
            Box::pin(self.await_all_shards(&mut requests)).await;
        }
        let mut open = Open::new(requests.len(), M::propose);
        let mut mode = self.mode(&requests).await;
        let (mut sent_away, mut late) = (false, false);
        for request in requests {
            // The reads before `EXEC` may show that a key has changed which is only compared.
            if ends_watch(&request) && self.multi.compares_keys() && !self.settle(&mut open).await?
            {
                return Ok(Some(End::Unread));
            }
            mode.joins = !open.items.is_empty() && self.has_updates();
            let step = self.prepare(request, mode);
            if self.has_to_wait(&step, &open) {
                if !self.settle(&mut open).await? {
                    return Ok(Some(End::Unread));
                }
                late = !self.go_on()?;
            }
            let pending = match step {
                Step::Answer(answer) => Pending::Ready(answer),
                Step::Leaderless(refusal) => {
                    sent_away = true;
                    Pending::Ready(refusal)
                }
                Step::Shard(slot, work) => {
                    let started = self.start(slot, work, late, &mut open).await;
                    started.unwrap_or_else(Pending::Ready)
                }
                Step::Watch(slot, keys) => Pending::Ready(self.watch(slot, keys).await),
                Step::AllKeys(_) if late => Pending::Ready(Answer::Error(LATE.into())),
                Step::AllKeys(request) => {
                    let answer = Box::pin(self.on_all_keys(*request)).await;
                    Pending::Ready(answer.unwrap_or_else(identity))
                }
                Step::Attend(alone) => match self.attend(alone).await? {
                    Some(end) => return Ok(Some(end)),
                    None => continue,
                },
            };
            open.pending.push(pending);
        }
        Ok(match (self.settle(&mut open).await?, sent_away) {
            (false, _) => Some(End::Unread),
            (true, true) => Some(End::Leaderless),
            (true, false) => None,
        })
    }

    /// Routes a request, and sends it to its shard or adds it to those that are sent together.
    ///
    /// # Errors
    /// The answer to the request, also if it is too `late` to start one.
    async fn start<F>(
        &mut self,
        slot: u16,
        work: Work,
        late: bool,
        open: &mut Open<M, F>,
    ) -> Result<Pending<F>, Answer> {
        let (routing, deadline) = (&mut self.routing, self.calls.deadline);
        let route = match &work {
            Work::Write(write) if write.place.is_some() => {
                routing
                    .route_session(write.session_shard, Some(slot), deadline)
                    .await?
            }
            _ => routing.route(slot, 0, deadline).await?,
        };
        if late {
            return Err(Answer::Error(LATE.into()));
        }
        open.slot = slot;
        Ok(match work {
            Work::Write(write) => {
                self.calls.before_write(route, &write.command).await;
                let then = Then::Write(write.shape, write.place.is_some());
                Pending::Proposed(open.propose(route, write.place, write.command), then)
            }
            Work::Propose { block, is_exec } => {
                let (command, block) = self.calls.encode(route, block).await?;
                let then = Then::Block(Box::new(block), is_exec);
                Pending::Proposed(open.propose(route, None, command), then)
            }
            Work::Ask(read, terms) => {
                open.asking.terms = terms;
                open.asking.reads.push_back(read);
                Pending::Read
            }
            Work::Evaluate(item) => {
                open.items.push(item);
                Pending::Evaluated
            }
            Work::ReadBlock(block) => Pending::Ready(self.read_block(slot, block).await?),
        })
    }

    /// Returns `true` if the `open` requests have to be answered before `step`.
    fn has_to_wait<F>(&self, step: &Step, open: &Open<M, F>) -> bool {
        let (slot, work) = match step {
            Step::Answer(_) | Step::Leaderless(_) => return false,
            Step::Watch(..) | Step::AllKeys(_) | Step::Attend(_) => return true,
            Step::Shard(slot, work) => (*slot, work),
        };
        // These are only sent when they are settled, and all to one shard.
        let reads = !open.asking.reads.is_empty();
        let unsent = reads || !open.items.is_empty();
        if unsent && slot != open.slot && self.routing.owner(slot) != self.routing.owner(open.slot)
        {
            return true;
        }
        // Reads must not see later writes, and those of one request share their options.
        match work {
            Work::Write(_) | Work::Propose { .. } => unsent,
            Work::Ask(_, terms) => reads && *terms != open.asking.terms,
            Work::Evaluate(_) => reads,
            Work::ReadBlock(_) => true,
        }
    }

    /// Returns `true` if updates may be proposed. The first log tells for all: once it has a catalog,
    /// every member knows them.
    pub(super) fn has_updates(&self) -> bool {
        self.routing.router.first.state.version.has_updates()
    }

    async fn mode(&mut self, requests: &[Request]) -> Mode {
        let first = &self.routing.router.first;
        let leaderless = self.routing.map.is_first_leaderless();
        let mixes = !leaderless && mixes_reads_and_writes(requests, self.multi.is_open());
        Mode {
            is_stopping: self.routing.router.refuses_clients(),
            leaderless,
            proposes_reads: mixes && self.calls.ask_version(first).await > 1,
            joins: false,
        }
    }

    /// Queues a request if a transaction is open. Otherwise returns the next step for it.
    fn prepare(&mut self, request: Request, mode: Mode) -> Step {
        if let Some(answer) = self.while_listening(&request) {
            return Step::Answer(answer);
        }
        let mut request = match self.permitted(request) {
            Request::Alone(Alone::Select(it)) if it == self.routing.database => {
                Request::Ready(Answer::OK)
            }
            request => request,
        };
        let aim = self.aim(&request).unwrap_or_else(|refusal| {
            self.multi.on_refusal(&request, &self.shared.large_requests);
            request = Request::Unfit(refusal);
            Aim::Nothing
        });
        match (self.multi.queue(request, &self.shared.large_requests), aim) {
            (Ok(queued), _) => Step::Answer(queued),
            (Err(request), Aim::Slot(slot)) => self.plan(request, slot, mode),
            (
                Err(request @ (Request::Read(..) | Request::Write(Write { place: None, .. }))),
                Aim::AllKeys,
            ) => Step::AllKeys(Box::new(request)),
            (Err(request), _) => {
                let slot = self.routing.map.any_slot(self.routing.database);
                self.plan(request, slot, mode)
            }
        }
    }

    /// Returns the slot that a request needs, together with the transaction that it belongs to.
    ///
    /// # Errors
    /// `CROSSSLOT`, or `MOVED` for a transaction that is for another host.
    fn aim(&mut self, request: &Request) -> Result<Aim, Answer> {
        let is_cluster = self.routing.is_cluster();
        let aim = Aim::of(request, is_cluster)?;
        if !self.multi.is_open() && !matches!(request, Request::Alone(Alone::Watch(_))) {
            return Ok(aim);
        }
        let aim = self.multi.aim.with(aim)?;
        let is_in_session = matches!(request, Request::Write(write) if write.place.is_some());
        if let (Aim::Slot(slot), false) = (aim, is_in_session) {
            self.routing.find_surely(slot)?;
        }
        if is_cluster {
            self.multi.aim = aim;
        }
        Ok(aim)
    }

    /// Returns `true` if the requests that need a leader do not go to the copy on this host.
    fn avoids(&self, route: &Route<M>, mode: Mode) -> bool {
        // Other clients cannot follow a redirection, so a slow copy is better for them than none.
        let redirects = route.has_substitute && self.routing.is_cluster();
        mode.is_stopping || mode.lacks_leader(route) || redirects
    }

    /// Returns the step for such a request.
    fn reject(&self, id: ShardId, slot: u16, mode: Mode) -> Step {
        let mut refusal = self.routing.refusal(id, slot, mode.is_stopping);
        if let Answer::Error(text) = &mut refusal
            && !text.starts_with("MOVED")
        {
            self.add_why_empty(text);
        }
        // Cluster clients need the connection for the other shards.
        if self.routing.is_cluster() {
            Step::Answer(refusal)
        } else {
            Step::Leaderless(refusal)
        }
    }

    /// Adds to an error what this member waits for while it has no history, unless it says so.
    pub(super) fn add_why_empty(&self, error: &mut String) {
        const NO_VOTE: &str = ". This member has no vote: ";

        if !error.contains(NO_VOTE)
            && let Some(why) = self.routing.router.first.member.why_empty()
        {
            // An error ends at its first line break.
            error.extend([NO_VOTE, &why.replace(['\r', '\n'], " ")]);
        }
    }

    fn plan(&mut self, request: Request, slot: u16, mut mode: Mode) -> Step {
        let budget = &self.shared.large_requests;
        if let Ok(Some(route)) = self.routing.find(slot)
            && self.avoids(route, mode)
        {
            if needs_leader(&request, route) {
                // Without shards, the rest of the round is rejected, too, and the connection ends.
                if route.keys_can_move {
                    self.multi.on_refusal(&request, budget);
                }
                return self.reject(route.id, slot, mode);
            }
            (mode.proposes_reads, mode.joins) = (false, false);
        }
        let is_small = |read: &Read, terms: Terms| {
            terms.is_plain() && (1..=KEYS_MAX).contains(&read.keys().len())
        };
        let work = match request {
            Request::Ready(answer) | Request::Unfit(answer) => return Step::Answer(answer),
            Request::Write(Write {
                command,
                place: None,
                shape,
                ..
            }) if mode.joins && command.len() <= PAGE_BYTES => {
                Work::Evaluate(Item::Write(command, shape))
            }
            Request::Write(write) => Work::Write(write),
            Request::Read(read, terms) if !is_small(&read, terms) || self.multi.compares_keys() => {
                Work::Ask(read, terms)
            }
            Request::Read(read, _) if mode.joins => Work::Evaluate(Item::Read(read)),
            Request::Read(read, _) if mode.proposes_reads => Work::Propose {
                block: Block::of(read),
                is_exec: false,
            },
            Request::Read(read, terms) => Work::Ask(read, terms),
            Request::Evaluate(item) => {
                // Nothing tells which values of watched keys it shows to the client.
                if self.multi.compares_keys() {
                    self.multi.break_watch();
                }
                Work::Evaluate(item)
            }
            Request::Alone(Alone::Exec) => match self.multi.exec(budget) {
                Err(answer) => return Step::Answer(answer),
                Ok(block) => match block.plan(self.has_updates()) {
                    Plan::Read => Work::ReadBlock(block),
                    Plan::Propose => Work::Propose {
                        block,
                        is_exec: true,
                    },
                    Plan::Evaluate => Work::Evaluate(Item::Exec(block)),
                },
            },
            Request::Alone(Alone::Watch(keys)) => return Step::Watch(slot, keys),
            // These only affect later requests of this connection. So many transactions in a row
            // need not wait for each other.
            Request::Alone(Alone::Multi) => return Step::Answer(self.multi.begin()),
            Request::Alone(Alone::Discard) => return Step::Answer(self.multi.discard(budget)),
            Request::Alone(Alone::Unwatch) => return Step::Answer(self.multi.unwatch(budget)),
            Request::Alone(alone) => return Step::Attend(alone),
        };
        Step::Shard(slot, work)
    }

    /// Starts the time limit again for the remaining requests, because clients wait for each answer
    /// separately. Returns `false` if it is over, so that no further request may start.
    pub(super) fn go_on(&mut self) -> io::Result<bool> {
        let (now, deadline) = (Instant::now(), &mut self.calls.deadline);
        if now >= deadline.at {
            return Ok(false);
        }
        if deadline.at - now < deadline.span / 4 * 3 {
            self.output.send(&mut self.stream)?;
            deadline.at = now + deadline.span;
        }
        Ok(true)
    }
}
