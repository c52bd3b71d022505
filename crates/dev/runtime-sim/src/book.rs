//! Answers that the clients of one log have got, and their checks. A broken promise panics.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};

use quorate::{Applied, ClientError};
use quorate_runtime_sim::list::{Item, List};

#[derive(Default)]
pub(crate) struct Book {
    /// Number of the commands that were sent.
    sent: Cell<u64>,
    /// Each item that a client has seen, by its place.
    seen: RefCell<BTreeMap<usize, Item>>,
    /// Commands that will never be applied, by the word of their errors.
    refused: RefCell<BTreeMap<u64, ClientError>>,
    /// The living clients.
    progress: RefCell<Vec<Weak<Progress>>>,
    /// `true` once no further command may be sent.
    pub(crate) is_closed: Cell<bool>,
}

/// Length of the list as one client has last seen it.
pub(crate) struct Progress {
    who: String,
    pub(crate) length: Cell<usize>,
}

impl Book {
    pub(crate) fn next_id(&self) -> u64 {
        self.sent.set(self.sent.get() + 1);
        self.sent.get()
    }

    /// Returns the latest item that anybody has seen. Each call that begins now comes after it.
    pub(crate) fn latest(&self) -> Item {
        self.seen
            .borrow()
            .values()
            .next_back()
            .copied()
            .unwrap_or_default()
    }

    pub(crate) fn see(&self, item: Item, how: &str) {
        let known = *self.seen.borrow_mut().entry(item.length).or_insert(item);
        assert!(
            known == item,
            "all clients see one order: {how} has {item:?}, not {known:?}"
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
        let indexes = item.index..seen.map_or(u64::MAX, |next| next.index);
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
                self.see_since(floor, &applied, "a reply");
            }
            Err(error) if error.may_have_applied() => {}
            Err(error) => {
                check_error(&error);
                self.refused.borrow_mut().insert(id, error);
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
        for item in &list.items {
            self.see(*item, "a state");
            assert!(
                ids.insert(item.id),
                "commands count once: {item:?} is the second"
            );
            if let Some(error) = self.refused.borrow().get(&item.id) {
                panic!("`may_have_applied` is true to its word: {item:?} had failed with: {error}");
            }
        }
    }
}

/// Checks the error of a call that had no effect, to a log that exists.
pub(crate) fn check_error(error: &ClientError) {
    assert!(
        error.is_retryable(),
        "faults cause only retryable errors: {error:?}"
    );
}
