//! Answers that the clients of one log have got, and their checks. A broken promise panics.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::time::Duration;

use quorate::simulation::elapsed;
use quorate::{Applied, Client, ClientError, FeedCursor, ReadLevel};
use quorate_node::runtime::simulated::reach;
use quorate_runtime_sim::list::{Item, List};

use crate::errors::check_kind;

#[derive(Default)]
pub(crate) struct Book {
    /// Number of the commands that were sent to any log.
    counter: Rc<Cell<u64>>,
    /// Commands that were sent to this log, each with `true` if that was replaced by then.
    sent: RefCell<BTreeMap<u64, bool>>,
    /// Each item that a client has seen, by its place, and the time at which the first has.
    seen: RefCell<BTreeMap<usize, (Item, Duration)>>,
    /// Commands that will never be applied, by the word of their errors.
    refused: RefCell<BTreeMap<u64, ClientError>>,
    /// The log time of each index that a feed or a state has shown.
    times: RefCell<BTreeMap<u64, u64>>,
    /// A recent cursor of one of its feeds.
    pub(crate) cursor: Cell<Option<FeedCursor>>,
    /// Length below which the answer of a watch is out of date, while a run knows one.
    pub(crate) fresh_from: Cell<usize>,
    /// The living clients.
    progress: RefCell<Vec<Weak<Progress>>>,
    /// `true` once no further command may be sent.
    pub(crate) is_closed: Cell<bool>,
    /// `true` once an operator has begun to drop or replace the log.
    pub(crate) may_end: Cell<bool>,
    /// `true` once it was replaced or dropped, and all hosts have to know that.
    pub(crate) is_replaced: Cell<bool>,
}

/// Length of the list as one client has last seen it.
pub(crate) struct Progress {
    who: String,
    pub(crate) length: Cell<usize>,
}

impl Book {
    pub(crate) fn new(counter: Rc<Cell<u64>>) -> Rc<Self> {
        Rc::new(Self {
            counter,
            ..Self::default()
        })
    }

    pub(crate) fn counter(&self) -> Rc<Cell<u64>> {
        Rc::clone(&self.counter)
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.counter.update(|count| count + 1);
        let id = self.counter.get();
        self.sent.borrow_mut().insert(id, self.is_replaced.get());
        id
    }

    /// Returns the latest item that anybody has seen. Each call that begins now comes after it.
    pub(crate) fn latest(&self) -> Item {
        self.latest_since(Duration::ZERO)
    }

    /// Returns the latest item that anybody had seen this long ago.
    pub(crate) fn latest_since(&self, age: Duration) -> Item {
        let seen = self.seen.borrow();
        let found = seen.values().rfind(|(_, time)| *time + age <= elapsed());
        found.map_or_default(|(item, _)| *item)
    }

    pub(crate) fn see(&self, item: Item, how: &str) {
        let mut seen = self.seen.borrow_mut();
        let (known, _) = *seen.entry(item.length).or_insert((item, elapsed()));
        assert!(
            known == item,
            "all clients see one order: {how} has {item:?}, not {known:?}"
        );
        if let Some(error) = self.refused.borrow().get(&item.id) {
            panic!("`may_have_applied` is true to its word: {item:?} had failed with: {error}");
        }
    }

    /// Returns the item at this place, if anybody has seen it.
    pub(crate) fn item(&self, length: usize) -> Option<Item> {
        self.seen.borrow().get(&length).map(|(item, _)| *item)
    }

    pub(crate) fn see_time(&self, index: u64, time: u64) {
        let known = *self.times.borrow_mut().entry(index).or_insert(time);
        assert!(
            known == time,
            "a command has one log time: {index} has {time} and {known}"
        );
    }

    /// Checks the result of a read that began when `floor` was the latest item.
    pub(crate) fn see_since(&self, floor: Item, read: &Applied<Item>, how: &str) {
        let item = read.reply;
        assert!(
            item.length >= floor.length,
            "reads are linearizable: {how} has {item:?} after {floor:?}"
        );
        let seen = self.seen.borrow().get(&(item.length + 1)).copied();
        let indexes = item.index..seen.map_or(u64::MAX, |(next, _)| next.index);
        assert!(
            indexes.contains(&read.position.0),
            "an answer has its log index: {how} has {read:?}"
        );
        self.see(item, how);
    }

    pub(crate) fn on_written(
        &self,
        id: u64,
        floor: Item,
        outcome: Result<Applied<Item>, ClientError>,
    ) {
        match outcome {
            Ok(applied) => {
                let item = applied.reply;
                assert!(
                    item.id == id,
                    "a command gets its own reply: {id} got {item:?}"
                );
                assert!(
                    !self.sent.borrow()[&id],
                    "a log that was replaced takes no write: it has taken {item:?}"
                );
                self.see_since(floor, &applied, "a reply");
            }
            Err(error) if error.may_have_applied() => {}
            Err(error) => {
                self.check_error(&error);
                self.refused.borrow_mut().insert(id, error);
                let seen = self
                    .seen
                    .borrow()
                    .values()
                    .map(|(item, _)| *item)
                    .rfind(|item| item.id == id);
                seen.inspect(|item| self.see(*item, "an earlier call"));
            }
        }
    }

    pub(crate) fn follow(&self, who: String) -> Rc<Progress> {
        let progress = Rc::new(Progress {
            who,
            length: Cell::default(),
        });
        self.progress.borrow_mut().push(Rc::downgrade(&progress));
        progress
    }

    /// Returns the living clients that have not seen this length.
    pub(crate) fn behind(&self, length: usize) -> Vec<String> {
        let all = self.progress.borrow();
        let living = all.iter().filter_map(Weak::upgrade);
        living
            .filter(|one| one.length.get() < length)
            .map(|one| one.who.clone())
            .collect()
    }

    /// Checks a whole state against all that was seen.
    pub(crate) fn check_state(&self, list: &List) {
        let mut ids = BTreeSet::new();
        for (item, time) in list.items.iter().zip(&list.times) {
            self.see(*item, "a state");
            self.see_time(item.index, *time);
            assert!(
                ids.insert(item.id),
                "commands count once: {item:?} is the second"
            );
        }
    }

    /// Reads the whole state, and checks it.
    pub(crate) async fn read_state(&self, log: &Client<List>) -> Result<List, ClientError> {
        let floor = self.latest();
        let Applied { position, reply } = log.state(ReadLevel::Linearizable).await?;
        self.check_state(&reply);
        let last = Applied {
            position,
            reply: reply.last(),
        };
        self.see_since(floor, &last, "a state");
        Ok(reply)
    }

    /// Returns `true` if this log has applied the item itself, and no restore has brought it.
    pub(crate) fn is_own(&self, item: Item) -> bool {
        self.sent.borrow().contains_key(&item.id)
    }

    /// Returns the items with which a restore has begun this log.
    pub(crate) fn inherited<'a>(&self, list: &'a List) -> &'a [Item] {
        let place = list.items.iter().rposition(|item| !self.is_own(*item));
        &list.items[..place.map_or(0, |place| place + 1)]
    }

    /// Returns `true` if these items are the whole log, as far as anybody has seen it.
    pub(crate) fn is_all(&self, items: &[Item]) -> bool {
        let seen = self.seen.borrow();
        let mut known = seen.values().filter(|(item, _)| item.length > 0);
        known.all(|(item, _)| items.get(item.length - 1) == Some(item))
    }

    /// Checks the error of a call that had no effect.
    #[track_caller]
    pub(crate) fn check_error(&self, error: &ClientError) {
        if *error == ClientError::Gone && self.may_end.get() {
            reach("a client is told that its log is gone");
        } else {
            check_kind(error.kind(), error);
        }
    }
}
