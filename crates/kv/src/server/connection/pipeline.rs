//! Execution of the requests of one round.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::task::Poll;

use bytes::Bytes;
use quorate_core::{
    Epoch, NodeId, ReadLevel, ReadOptions, ReadStamp, RequestError, SessionId, Timestamp,
};
use quorate_node::Applied;
use tokio::time::{Instant, timeout_at};

use super::input::ROUND_WEIGHT_MAX;
use super::mixed;
use super::{Connection, End};
use crate::server::commands::answer::{Answer, Shape, failure, refused};
use crate::server::commands::level::Terms;
use crate::server::commands::multi::{Block, Exec, Watched};
use crate::server::commands::read::{Found, Read, ask_all, keys};
use crate::server::commands::{Alone, Request, Write};
use crate::server::shard::Member;
use crate::store::{KvStore, Reply};

/// Answer to requests that were not started in time.
const LATE: &str =
    "TRYAGAIN OVERLOADED not carried out: the requests before it took the time that it had";

/// Error of a read that no leader has answered in time.
pub(crate) const NO_ANSWER: RequestError = RequestError::NotLeader {
    leader: None,
    epoch: Epoch {
        round: 0,
        node: NodeId(0),
    },
};

/// Reads that share one request to the member, with their options.
#[derive(Default)]
struct Asking {
    terms: Terms,
    reads: Vec<Read>,
}

/// Request that waits for its answer, in order.
enum Slot<F> {
    Ready(Answer),
    /// Proposed command.
    Proposed(F, Reading),
    Read,
}

/// Conversion of a command's reply to an answer.
enum Reading {
    Write { shape: Shape, in_session: bool },
    Exec(Block),
    Read(Read),
}

/// Next step for a request of this round.
enum Step {
    Answer(Answer),
    /// Rejected, because this member has no leader.
    Leaderless,
    Propose(Option<(SessionId, u64)>, Bytes, Reading),
    Ask(Read, Terms),
    /// Transaction that is executed separately.
    Exec(Block, Watched),
    Attend(Alone),
}

impl<M: Member> Connection<M> {
    /// Executes the requests of a round and writes the answers in order.
    pub(crate) async fn execute(&mut self, requests: Vec<Request>) -> io::Result<Option<End>> {
        let mut slots = Vec::with_capacity(requests.len());
        let mut asking = Asking::default();
        let leaderless = self.member.is_leaderless();
        let by_log = !leaderless && self.reads_by_log(&requests).await;
        let (mut refused, mut late) = (false, false);
        for request in requests {
            let step = self.prepare(request, leaderless, by_log);
            // Reads must not see later writes, and those of one request share their options.
            let waits = match &step {
                Step::Answer(_) | Step::Leaderless => false,
                Step::Propose(..) => !asking.reads.is_empty(),
                Step::Ask(_, terms) => *terms != asking.terms && !asking.reads.is_empty(),
                Step::Exec(..) | Step::Attend(_) => true,
            };
            if waits {
                if !self.settle(&mut slots, &mut asking).await? {
                    return Ok(Some(End::Unread));
                }
                late = self.is_late();
                if !late {
                    self.go_on()?;
                }
            }
            match step {
                Step::Answer(answer) => slots.push(Slot::Ready(answer)),
                Step::Leaderless => {
                    slots.push(Slot::Ready(no_leader()));
                    refused = true;
                }
                Step::Propose(..) | Step::Ask(..) | Step::Exec(..) if late => {
                    slots.push(Slot::Ready(Answer::Error(LATE.into())));
                }
                Step::Propose(place, command, reading) => {
                    if let Reading::Exec(_) = reading
                        && let Err(refusal) = self.await_transactions().await
                    {
                        slots.push(Slot::Ready(refusal));
                        continue;
                    }
                    slots.push(Slot::Proposed(self.member.propose(place, command), reading));
                }
                Step::Ask(read, terms) => {
                    asking.terms = terms;
                    asking.reads.push(read);
                    slots.push(Slot::Read);
                }
                Step::Exec(block, watched) => {
                    let answer = self.exec_here(block, watched).await;
                    self.say(answer)?;
                }
                Step::Attend(alone) => {
                    if let Some(end) = self.attend(alone).await? {
                        return Ok(Some(end));
                    }
                }
            }
        }
        let settled = self.settle(&mut slots, &mut asking).await?;
        Ok(match (settled, refused) {
            (false, _) => Some(End::Unread),
            (true, true) => Some(End::Leaderless),
            (true, false) => None,
        })
    }

    /// Queues a request if a transaction is open. Otherwise returns the next step for it. `by_log` is `true` if reads
    /// are proposed.
    fn prepare(&mut self, request: Request, leaderless: bool, by_log: bool) -> Step {
        if let Some(answer) = self.while_listening(&request) {
            return Step::Answer(answer);
        }
        let request = self.permitted(request);
        let budget = &self.shared.large_requests;
        let request = match self.multi.queue(request, budget) {
            Ok(queued) => return Step::Answer(queued),
            Err(request) => request,
        };
        if leaderless && self.needs_leader(&request) {
            return Step::Leaderless;
        }
        let answer_bytes_max = self.shared.config.limits.answer_bytes_max;
        match request {
            Request::Ready(answer) | Request::Unfit(answer) => Step::Answer(answer),
            Request::Write(Write {
                command,
                place,
                shape,
                ..
            }) => {
                let in_session = place.is_some();
                Step::Propose(place, command, Reading::Write { shape, in_session })
            }
            Request::Read(read, terms) if by_log && terms.is_plain() && mixed::fits(&read) => {
                let command = mixed::encode(&read, answer_bytes_max);
                Step::Propose(None, command, Reading::Read(read))
            }
            Request::Read(read, terms) => Step::Ask(read, terms),
            Request::Alone(Alone::Exec) => match self.multi.exec(budget, answer_bytes_max) {
                Exec::Answer(answer) => Step::Answer(answer),
                Exec::Log(command, block) => Step::Propose(None, command, Reading::Exec(block)),
                Exec::Here(block, watched) => Step::Exec(block, watched),
            },
            // These only affect later requests of this connection. So many transactions in a row need not wait for each
            // other.
            Request::Alone(Alone::Multi) => Step::Answer(self.multi.begin()),
            Request::Alone(Alone::Discard) => Step::Answer(self.multi.discard(budget)),
            Request::Alone(Alone::Unwatch) => Step::Answer(self.multi.unwatch()),
            Request::Alone(alone) => Step::Attend(alone),
        }
    }

    /// Returns `true` if only a member with a leader can answer. Commands for operators always work.
    fn needs_leader(&self, request: &Request) -> bool {
        let local = self.shared.config.policy.read_level == ReadLevel::Local;
        match request {
            Request::Write(write) => write.place.is_none(),
            Request::Read(_, terms) => terms.is_plain() && !local,
            Request::Alone(Alone::Watch(_)) => !local,
            Request::Alone(Alone::Subscribe(order)) => !order.ends(),
            Request::Alone(Alone::Exec | Alone::Change(_) | Alone::Call(_)) => true,
            Request::Ready(_) | Request::Unfit(_) | Request::Alone(_) => false,
        }
    }

    /// Waits for the proposed commands and the reads, and writes their answers. Reads start once the writes before them
    /// are applied, so that they see them.
    ///
    /// Returns `false` if the client reads no answers. Then nothing after the last answer was executed.
    async fn settle<F>(&mut self, slots: &mut Vec<Slot<F>>, asking: &mut Asking) -> io::Result<bool>
    where
        F: Future<Output = Result<Applied<Reply>, RequestError>>,
    {
        let (mut found, mut stamp) = (VecDeque::new(), None);
        let answer_bytes_max = self.shared.config.limits.answer_bytes_max;
        for slot in slots.drain(..) {
            let answer = match slot {
                Slot::Ready(answer) => answer,
                Slot::Proposed(outcome, reading) => {
                    reading.say(self.applied(outcome).await, answer_bytes_max)
                }
                Slot::Read => {
                    if found.is_empty() {
                        if !self.make_way().await? {
                            return Ok(false);
                        }
                        (found, stamp) = self.ask(asking).await;
                    }
                    let answer = match found.pop_front().expect("every read is answered") {
                        Found::Answer(answer) => answer,
                        Found::Keys(view, pattern) => keys(view, pattern, answer_bytes_max).await,
                    };
                    match stamp {
                        Some(stamp) => asking.terms.say(answer, stamp),
                        None => answer,
                    }
                }
            };
            self.say(answer)?;
        }
        Ok(true)
    }

    /// Waits for the outcome of a command, but no longer than this round may take.
    pub(crate) async fn applied(
        &mut self,
        outcome: impl Future<Output = Result<Applied<Reply>, RequestError>>,
    ) -> Result<Reply, RequestError> {
        let mut outcome = pin!(outcome);
        let outcome = match poll_fn(|context| Poll::Ready(outcome.as_mut().poll(context))).await {
            // Most commands of a round are applied together with the first, and need no timer.
            Poll::Ready(outcome) => Ok(outcome),
            // The member answers in time unless it is blocked. Then the outcome is unknown.
            Poll::Pending => timeout_at(self.deadline, outcome).await,
        };
        let applied = outcome.unwrap_or(Err(RequestError::Unknown))?;
        self.seen = self.seen.max(applied.position);
        Ok(applied.reply)
    }

    /// Runs `query` on the state, and waits no longer than this round may take.
    pub(crate) async fn read<R: Send + 'static>(
        &mut self,
        call: ReadOptions,
        query: impl FnOnce(&KvStore, Timestamp) -> R + Send + 'static,
    ) -> Result<(R, ReadStamp), RequestError> {
        let answer = timeout_at(self.deadline, self.member.read(call, query)).await;
        let (found, stamp) = answer.unwrap_or(Err(NO_ANSWER))?;
        self.seen = self.seen.max(stamp.applied);
        Ok((found, stamp))
    }

    /// Starts the time limit again for the remaining requests, because clients wait for each answer separately.
    fn go_on(&mut self) -> io::Result<()> {
        let most = self.shared.answer_max;
        if self.deadline.saturating_duration_since(Instant::now()) < most / 2 {
            self.output.send(&mut self.stream)?;
            self.deadline = Instant::now() + most;
        }
        Ok(())
    }

    /// Returns `true` if no further request may start in this round.
    pub(crate) fn is_late(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Sends these reads as one request, and removes those that were answered, at least the first. Returns no stamp if
    /// none was answered.
    async fn ask(&mut self, asking: &mut Asking) -> (VecDeque<Found>, Option<ReadStamp>) {
        let asked = std::mem::take(&mut asking.reads);
        let count = asked.len();
        let answer_bytes_max = self.shared.config.limits.answer_bytes_max;
        let query = move |store: &_, now| {
            let found = ask_all((store, now), &asked, ROUND_WEIGHT_MAX, answer_bytes_max);
            (asked, found)
        };
        let call = asking.terms.call(self.shared.config.policy.read_level);
        match self.read(call, query).await {
            Ok(((mut asked, found), stamp)) => {
                asked.drain(..found.len());
                asking.reads = asked;
                (found, Some(stamp))
            }
            Err(cause) => {
                let plain = asking.terms.is_plain();
                let said = if plain {
                    refused(cause)
                } else {
                    failure(cause)
                };
                let failed = (0..count).map(|_| Found::Answer(said.clone()));
                (failed.collect(), None)
            }
        }
    }
}

impl Reading {
    fn say(self, reply: Result<Reply, RequestError>, answer_bytes_max: usize) -> Answer {
        match (self, reply) {
            (Self::Write { shape, .. }, Ok(reply)) => shape.say(reply),
            (Self::Exec(block), Ok(reply)) => block.say(&reply, answer_bytes_max),
            (Self::Read(read), Ok(reply)) => mixed::answer(&read, &reply, answer_bytes_max),
            (Self::Write { in_session, .. }, Err(cause)) if in_session => failure(cause),
            // A read has no effect, so its outcome is never unknown.
            (Self::Read(_), Err(RequestError::Unknown)) => refused(NO_ANSWER),
            (_, Err(cause)) => refused(cause),
        }
    }
}

/// Returns the answer of a member that has heard no leader for long. Clients that know `LOADING` connect again and
/// repeat the command.
fn no_leader() -> Answer {
    let why = "LOADING NOTLEADER this member has heard no leader for 2 s: nothing was done. Connect to another member";
    Answer::Error(why.into())
}
