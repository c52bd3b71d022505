//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`: queued commands and watched keys of a connection.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Bytes;
use quorate_core::Timestamp;

use super::answer::{Answer, Shape};
use super::change::Change;
use super::read::{Found, Read, ask};
use super::{Alone, Request, Write};
use crate::server::connection::budget::Budget;
use crate::server::script::{BUSY, Bounds, Call, TIME_MAX};
use crate::store::{
    Command, CommandError, KvStore, NotTried, Outcome, Outcomes, Raw, Reply, Step, Transaction,
    Trial,
};

/// Maximum number of commands in a transaction.
const COMMANDS_MAX: usize = 64 << 10;
/// Maximum number of commands that copy values and still run on the task of the member.
const QUICK_CHANGES_MAX: usize = 8;
/// Size of the queue and the watched keys that a connection may hold without taking it from the budget, in bytes.
const FREE_BYTES: usize = 16 << 10;
/// Approximate overhead of a queued command or a watched key, in bytes.
const ITEM_BYTES: usize = 128;

/// Answer to a queued command.
const QUEUED: Answer = Answer::Simple("QUEUED");
const DISCARDED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// Watched keys with their fingerprints at the time of `WATCH`.
pub(crate) type Watched = Vec<(Bytes, Option<u64>)>;

/// Open transaction and watched keys of a connection.
#[derive(Debug, Default)]
pub(crate) struct Multi {
    /// `None` outside a transaction.
    queue: Option<Queue>,
    watched: Watched,
    /// Bytes of the queue and the watched keys.
    bytes: usize,
    /// Bytes that this connection holds of the budget for large requests.
    charged: usize,
}

#[derive(Debug, Default)]
struct Queue {
    items: Vec<Item>,
    /// Set if a command could not be queued. Then the whole transaction is discarded.
    spoilt: bool,
}

/// Queued command.
#[derive(Debug)]
enum Item {
    Ready(Answer),
    Write(Bytes, Shape),
    Read(Read),
    Change(Change),
    Call(Call),
}

/// Queued commands that are executed together.
#[derive(Debug, Default)]
pub(crate) struct Block {
    items: Vec<Item>,
}

/// Next step of an `EXEC`.
pub(crate) enum Exec {
    /// The transaction was discarded, and this is the answer.
    Answer(Answer),
    /// The transaction is one command of the log.
    Log(Bytes, Block),
    /// The transaction only reads, or is executed on a copy of this member's state first.
    Here(Block, Watched),
}

impl Multi {
    /// Queues a request if a transaction is open, and returns the answer to it. Other requests are returned.
    pub(crate) fn queue(&mut self, request: Request, budget: &Budget) -> Result<Answer, Request> {
        let Some(queue) = &mut self.queue else {
            return Err(request);
        };
        let item = match request {
            Request::Alone(
                Alone::Exec | Alone::Discard | Alone::Reset | Alone::Quit | Alone::Http,
            ) => return Err(request),
            Request::Alone(Alone::Multi) => {
                return Ok(Answer::err("MULTI calls can not be nested"));
            }
            Request::Alone(Alone::Watch(_)) => {
                return Ok(Answer::err("WATCH inside MULTI is not allowed"));
            }
            // As in Redis, it is queued and has no effect.
            Request::Alone(Alone::Unwatch) => Item::Ready(Answer::OK),
            Request::Ready(answer) => Item::Ready(answer),
            Request::Write(Write {
                command,
                place: None,
                shape,
                ..
            }) => Item::Write(command, shape),
            Request::Read(read, terms) if terms.is_plain() && fits(&read) => {
                Item::Read(read.detached())
            }
            Request::Alone(Alone::Change(change)) => Item::Change(change.detached()),
            Request::Alone(Alone::Call(call)) => Item::Call(call.detached()),
            Request::Unfit(refusal) => {
                queue.spoilt = true;
                return Ok(refusal);
            }
            Request::Write(_) | Request::Read(..) | Request::Alone(_) => {
                queue.spoilt = true;
                return Ok(Answer::err("Command not allowed inside a transaction"));
            }
        };
        let bytes = item.bytes();
        let full = queue.items.len() >= COMMANDS_MAX;
        if full || !self.charge(bytes, budget) {
            self.spoil();
            let why = "OVERLOADED the transaction is too large: nothing of it will be carried out";
            return Ok(Answer::Error(why.into()));
        }
        if let Some(queue) = &mut self.queue {
            queue.items.push(item);
        }
        Ok(QUEUED)
    }

    /// Returns `true` if commands are queued.
    pub(crate) const fn is_open(&self) -> bool {
        self.queue.is_some()
    }

    /// `MULTI`
    pub(crate) fn begin(&mut self) -> Answer {
        self.queue = Some(Queue::default());
        Answer::OK
    }

    /// `DISCARD`
    pub(crate) fn discard(&mut self, budget: &Budget) -> Answer {
        if self.queue.is_none() {
            return Answer::err("DISCARD without MULTI");
        }
        self.end(budget);
        Answer::OK
    }

    /// Handles `EXEC`. Ends the transaction and the watch, whatever the outcome.
    pub(crate) fn exec(&mut self, budget: &Budget, values_bytes_max: usize) -> Exec {
        let Some(queue) = self.queue.take() else {
            return Exec::Answer(Answer::err("EXEC without MULTI"));
        };
        let watched = std::mem::take(&mut self.watched);
        self.end(budget);
        if queue.spoilt {
            return Exec::Answer(Answer::Error(DISCARDED.into()));
        }
        let block = Block { items: queue.items };
        let has = |kind: fn(&Item) -> bool| block.items.iter().any(kind);
        let tried = has(|item| matches!(item, Item::Change(_) | Item::Call(_)));
        if tried || !has(|item| matches!(item, Item::Write(..))) {
            return Exec::Here(block, watched);
        }
        let conditions = watched.iter().map(|(key, now)| (Raw(key), *now));
        let steps = block.items.iter().filter_map(Item::step).collect();
        let transaction = Transaction::new(conditions.collect(), steps, values_bytes_max as u64);
        Exec::Log(transaction.encode(), block)
    }

    /// Adds keys to watch with their present fingerprints. Keys that are already watched keep theirs.
    pub(crate) fn watch(&mut self, keys: Watched, budget: &Budget) -> Answer {
        for (key, fingerprint) in keys {
            if self.watched.iter().any(|(watched, _)| *watched == key) {
                continue;
            }
            if self.watched.len() >= WATCHED_MAX || !self.charge(key.len() + ITEM_BYTES, budget) {
                return Answer::Error("OVERLOADED too many watched keys".into());
            }
            self.watched
                .push((Bytes::copy_from_slice(&key), fingerprint));
        }
        Answer::OK
    }

    /// `UNWATCH`
    pub(crate) fn unwatch(&mut self) -> Answer {
        self.watched.clear();
        Answer::OK
    }

    /// Discards everything and returns its bytes to the budget.
    pub(crate) fn end(&mut self, budget: &Budget) {
        budget.give(self.charged);
        *self = Self::default();
    }

    fn spoil(&mut self) {
        if let Some(queue) = &mut self.queue {
            *queue = Queue {
                items: Vec::new(),
                spoilt: true,
            };
        }
    }

    /// Returns `false` if the budget does not cover so many more bytes.
    fn charge(&mut self, bytes: usize, budget: &Budget) -> bool {
        let needed = (self.bytes + bytes).saturating_sub(FREE_BYTES);
        let more = needed.saturating_sub(self.charged);
        if more > 0 && !budget.take_most(more) {
            return false;
        }
        self.charged += more;
        self.bytes += bytes;
        true
    }
}

/// Maximum number of keys that a connection may watch. They are compared one by one.
const WATCHED_MAX: usize = 1024;

impl Item {
    fn bytes(&self) -> usize {
        ITEM_BYTES
            + match self {
                Self::Ready(answer) => answer.weight(),
                Self::Write(command, _) => command.len(),
                Self::Read(read) => read.keys().iter().map(|key| key.len() + ITEM_BYTES).sum(),
                Self::Change(change) => change.bytes(),
                Self::Call(call) => call.bytes(),
            }
    }

    fn step(&self) -> Option<Step<'_>> {
        match self {
            Self::Write(command, _) => Command::decode(command).map(Step::Write),
            Self::Read(Read::Dbsize) => Some(Step::Count),
            Self::Read(read) => Some(Step::Read(read.keys().iter().map(|key| Raw(key)).collect())),
            Self::Ready(_) | Self::Change(_) | Self::Call(_) => None,
        }
    }
}

impl Block {
    /// Returns the answer to `EXEC` for the store's reply to the command that [`Multi::exec`] made.
    pub(crate) fn say(self, reply: &Reply, answer_bytes_max: usize) -> Answer {
        let Some(Outcomes { time, steps }) = Outcomes::of(reply) else {
            return not_applied(reply);
        };
        let mut steps = VecDeque::from(steps);
        let mut answer = |item| match item {
            Item::Ready(answer) => answer,
            Item::Write(_, shape) => match steps.pop_front() {
                Some(Outcome::Reply(reply)) => shape.say(reply),
                _ => omitted(answer_bytes_max),
            },
            Item::Read(read) => answer_found(&read, time, steps.pop_front(), answer_bytes_max),
            Item::Change(_) | Item::Call(_) => Answer::err("not a command of the log"),
        };
        Answer::Array(self.items.into_iter().map(&mut answer).collect())
    }

    /// Returns `true` if the block only reads.
    pub(crate) fn only_reads(&self) -> bool {
        let mut items = self.items.iter();
        items.all(|item| matches!(item, Item::Ready(_) | Item::Read(_)))
    }

    /// Returns `true` if the block may take long: it holds scripts, or many commands that copy values.
    pub(crate) fn is_slow(&self) -> bool {
        let changes = self
            .items
            .iter()
            .filter(|item| matches!(item, Item::Change(_)));
        changes.count() > QUICK_CHANGES_MAX
            || self.items.iter().any(|item| matches!(item, Item::Call(_)))
    }

    /// Answers a block that only reads from one state.
    pub(crate) fn ask(
        self,
        (store, now): (&KvStore, Timestamp),
        answer_bytes_max: usize,
    ) -> Answer {
        let answer = |item| match item {
            Item::Ready(answer) => answer,
            Item::Read(read) => answered(ask((store, now), &read, answer_bytes_max)),
            Item::Write(..) | Item::Change(_) | Item::Call(_) => Answer::err("not a read"),
        };
        let mut left = answer_bytes_max;
        let limited = |answer: Answer| match left.checked_sub(answer.weight()) {
            Some(rest) => {
                left = rest;
                answer
            }
            None => omitted(answer_bytes_max),
        };
        Answer::Array(self.items.into_iter().map(answer).map(limited).collect())
    }

    /// Executes the block on a copy of the state.
    ///
    /// # Errors
    /// The answer to `EXEC` if a command cannot be tried, or all of them take too long.
    pub(crate) fn attempt(&self, trial: &mut Trial, bounds: &Bounds) -> Result<Answer, Answer> {
        let answer_bytes_max = bounds.answer_bytes_max;
        let mut answers = Vec::with_capacity(self.items.len());
        let mut left = answer_bytes_max;
        let until = Instant::now() + TIME_MAX;
        for item in &self.items {
            if Instant::now() >= until {
                return Err(Answer::Error(BUSY.into()));
            }
            let answer = match item {
                Item::Ready(answer) => answer.clone(),
                Item::Write(command, shape) => write(trial, command, *shape)?,
                // No condition of the log could hold for all keys.
                Item::Read(read) if !read.names_keys() => {
                    return Err(Answer::err(NotTried::AllKeys));
                }
                Item::Read(read) => {
                    let now = trial.time();
                    let store = trial.look(read.keys().iter().map(|key| &key[..]));
                    let store = store.map_err(Answer::err)?;
                    answered(ask((store, now), read, answer_bytes_max))
                }
                Item::Change(change) => change.attempt(trial),
                Item::Call(call) => call.attempt(trial, bounds),
            };
            if trial.is_full() {
                return Err(Answer::err(NotTried::TooMuch));
            }
            left = left
                .checked_sub(answer.weight())
                .ok_or_else(|| omitted(answer_bytes_max))?;
            answers.push(answer);
        }
        Ok(Answer::Array(answers))
    }
}

/// Returns the answer to a read from the values that the log returned.
pub(crate) fn answer_found(
    read: &Read,
    time: Timestamp,
    found: Option<Outcome>,
    answer_bytes_max: usize,
) -> Answer {
    match found {
        Some(Outcome::Reply(reply)) => Shape::Plain("dbsize").say(reply),
        Some(Outcome::Found(found)) => {
            let store = KvStore::holding(time, read.keys().iter().zip(found));
            answered(ask((&store, time), read, answer_bytes_max))
        }
        _ => omitted(answer_bytes_max),
    }
}

/// Executes an encoded command on a copy of the state.
pub(crate) fn write(trial: &mut Trial, command: &[u8], shape: Shape) -> Result<Answer, Answer> {
    let command = Command::decode(command).ok_or_else(|| Answer::err(CommandError::NotACommand))?;
    let reply = trial.write(command).map_err(Answer::err)?;
    Ok(shape.say(reply))
}

/// Returns the answer to a transaction that was not applied, because a watched key has changed or a member has an older
/// program.
fn not_applied(reply: &Reply) -> Answer {
    match reply {
        Reply::Refused(CommandError::NotACommand) => Answer::err(TOO_OLD),
        _ => Answer::NilArray,
    }
}

/// Reason for not proposing a transaction.
pub(crate) const TOO_OLD: &str = "not every member is known to know version 2 of the stored commands, which this needs: \
     update all members and start those that are down. Nothing was applied";

/// Returns `true` if a transaction may hold this read.
fn fits(read: &Read) -> bool {
    read.names_keys() || matches!(read, Read::Dbsize)
}

fn answered(found: Found) -> Answer {
    match found {
        Found::Answer(answer) => answer,
        Found::Keys(..) => Answer::err("Command not allowed inside a transaction"),
    }
}

fn omitted(answer_bytes_max: usize) -> Answer {
    Answer::err(format_args!(
        "the values take more than {answer_bytes_max} bytes"
    ))
}
