//! A list that only grows, so its length orders all that clients see.

use quorate::{ApplyContext, Queryable, TypedStateMachine};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct List {
    pub items: Vec<Item>,
    /// Log time of each item.
    pub times: Vec<u64>,
}

/// An applied command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Length of the list with it.
    pub length: usize,
    pub id: u64,
    pub index: u64,
}

impl List {
    pub fn last(&self) -> Item {
        self.items.last().copied().unwrap_or_default()
    }
}

impl TypedStateMachine for List {
    /// An id that no other command has, and some filling.
    type Command = (u64, String);
    type Reply = Item;

    fn apply(&mut self, at: ApplyContext, (id, _): Self::Command) -> Item {
        self.times.push(at.time.0);
        self.items.push(Item {
            length: self.items.len() + 1,
            id,
            index: at.position.0,
        });
        self.last()
    }
}

impl Queryable for List {
    /// Tells queries apart, and comes back in the answer.
    type Query = u64;
    type Answer = (u64, Item);

    fn query(&self, tag: u64) -> Self::Answer {
        (tag, self.last())
    }
}
