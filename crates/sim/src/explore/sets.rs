//! Sets of the messages that were sent.

use std::collections::HashMap;
use std::rc::Rc;

/// Sets of messages. Equal sets are stored once.
#[derive(Default)]
pub(super) struct Sets {
    all: Vec<Rc<[u32]>>,
    known: HashMap<Rc<[u32]>, u32>,
}

impl Sets {
    /// Returns the messages of a set, ascending.
    pub(super) fn get(&self, set: u32) -> &[u32] {
        &self.all[set as usize]
    }

    pub(super) fn keep(&mut self, messages: &[u32]) -> u32 {
        if let Some(known) = self.known.get(messages) {
            return *known;
        }
        let number = u32::try_from(self.all.len()).expect("memory ends before that");
        let messages: Rc<[u32]> = messages.into();
        self.all.push(Rc::clone(&messages));
        self.known.insert(messages, number);
        number
    }

    /// Returns the set with more messages.
    pub(super) fn with(&mut self, set: u32, more: &[u32]) -> u32 {
        let has = |message: &u32| self.get(set).binary_search(message).is_ok();
        if more.iter().all(has) {
            return set;
        }
        let mut messages = [self.get(set), more].concat();
        messages.sort_unstable();
        messages.dedup();
        self.keep(&messages)
    }

    /// Returns `true` if the set `more` contains all messages of `less`.
    pub(super) fn includes(&self, more: u32, less: u32) -> bool {
        let (more, less) = (self.get(more), self.get(less));
        let mut more = more.iter();
        less.iter().all(|wanted| more.any(|one| one == wanted))
    }
}
