//! A board with cards, in its first version.

use std::collections::BTreeMap;

use quorate::{ApplyContext, Queryable, TypedStateMachine};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Board {
    pub(super) cards: BTreeMap<u64, Card>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Card {
    pub(super) points: i64,
    pub(super) votes: i64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Command {
    Raise(u64),
    Lower(u64),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Tally {
    pub(super) points: i64,
    pub(super) votes: i64,
}

impl TypedStateMachine for Board {
    type Command = Command;
    type Reply = Tally;

    fn apply(&mut self, _: ApplyContext, command: Command) -> Tally {
        let (id, points) = match command {
            Command::Raise(id) => (id, 10),
            Command::Lower(id) => (id, -10),
        };
        let card = self.cards.entry(id).or_default();
        card.points += points;
        card.votes += 1;
        self.query(id)
    }
}

impl Queryable for Board {
    type Query = u64;
    type Answer = Tally;

    fn query(&self, id: u64) -> Tally {
        let Card { points, votes } = self.cards.get(&id).cloned().unwrap_or_default();
        Tally { points, votes }
    }
}
