//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`: queued commands and watched keys of a connection.

use bytes::Bytes;

use super::budget::Budget;
use crate::server::commands::answer::Answer;
use crate::server::commands::block::{Block, Watched};
use crate::server::commands::item::Item;
use crate::server::commands::keys::Aim;
use crate::server::commands::{Alone, Request};
use crate::store::Watch;

/// Maximum number of commands in a transaction.
const COMMANDS_MAX: usize = 64 << 10;
/// Maximum number of keys that a connection may watch.
pub(crate) const WATCHED_MAX: usize = 1024;
/// Size of the queue and the watched keys that a connection may hold without taking it from the budget, in bytes.
const FREE_BYTES: usize = 16 << 10;
/// Approximate overhead of a queued command or a watched key, in bytes.
const ITEM_BYTES: usize = 128;

/// Answer to a queued command.
const QUEUED: Answer = Answer::Simple("QUEUED");
const DISCARDED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// Open transaction and watched keys of a connection.
#[derive(Debug, Default)]
pub(crate) struct Multi {
    /// `None` outside a transaction.
    queue: Option<Queue>,
    watched: Watched,
    /// Slot of the queued commands and the watched keys, in a data set that speaks Redis Cluster.
    pub(crate) aim: Aim,
    /// Set if a watched key is known to have changed, or could not be watched.
    broken: bool,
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

impl Multi {
    /// Queues a request if a transaction is open, and returns the answer to it. Other requests are returned.
    #[allow(clippy::result_large_err, reason = "a box would cost every request")]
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
            Request::Unfit(refusal) => {
                queue.spoilt = true;
                return Ok(refusal);
            }
            request => {
                let Ok(mut item) = Item::of(request) else {
                    queue.spoilt = true;
                    return Ok(Answer::err("Command not allowed inside a transaction"));
                };
                item.detach();
                item
            }
        };
        let bytes = ITEM_BYTES + item.bytes();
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

    /// Returns `true` if keys are watched.
    pub(crate) const fn watches(&self) -> bool {
        !self.watched.is_empty()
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
    ///
    /// # Errors
    /// The answer, if there is nothing to carry out.
    pub(crate) fn exec(&mut self, budget: &Budget) -> Result<Block, Answer> {
        let Some(Queue { items, spoilt }) = self.queue.take() else {
            return Err(Answer::err("EXEC without MULTI"));
        };
        let (watched, broken) = (std::mem::take(&mut self.watched), self.broken);
        self.end(budget);
        match (spoilt, broken) {
            (true, _) => Err(Answer::Error(DISCARDED.into())),
            (false, true) => Err(Answer::NilArray),
            (false, false) => Ok(Block { items, watched }),
        }
    }

    /// Adds keys to watch. Those that are already watched keep what was noted first.
    pub(crate) fn watch(&mut self, keys: Watched, budget: &Budget) -> Answer {
        for (key, watch) in keys {
            if self.watched.iter().any(|(watched, _)| *watched == key) {
                continue;
            }
            if self.watched.len() >= WATCHED_MAX || !self.charge(key.len() + ITEM_BYTES, budget) {
                return self.too_many_keys();
            }
            self.watched.push((Bytes::copy_from_slice(&key), watch));
        }
        Answer::OK
    }

    /// Refuses a `WATCH`.
    pub(crate) fn too_many_keys(&mut self) -> Answer {
        self.break_watch();
        Answer::Error("OVERLOADED too many watched keys".into())
    }

    /// Returns the watched keys that are only compared by value, because a member knows no better.
    pub(crate) fn compared_keys(&self) -> Watched {
        let compared = |(_, watch): &&(Bytes, Watch)| matches!(watch, Watch::Fingerprint(_));
        self.watched.iter().filter(compared).cloned().collect()
    }

    /// Returns `true` if there are such keys.
    pub(crate) fn compares_keys(&self) -> bool {
        // They come first, because the version never falls.
        matches!(self.watched.first(), Some((_, Watch::Fingerprint(_))))
    }

    /// Makes the next `EXEC` answer nil.
    pub(crate) const fn break_watch(&mut self) {
        self.broken = true;
    }

    /// Notes that no shard gets a request. A client that has sent more behind it relies on its
    /// transaction being over, and on its watch.
    pub(crate) fn on_refusal(&mut self, request: &Request, budget: &Budget) {
        match request {
            Request::Alone(Alone::Exec) if self.is_open() => self.end(budget),
            Request::Alone(Alone::Watch(_)) => self.break_watch(),
            _ => {}
        }
    }

    /// `UNWATCH`
    pub(crate) fn unwatch(&mut self, budget: &Budget) -> Answer {
        self.end(budget);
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
