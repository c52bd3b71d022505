//! The second version: both structs differ, a vote has a bonus, and a card can be closed.
//!
//! The variants and the fields of a tally have traded places, so the former bytes would still fit.

use std::collections::BTreeMap;

use quorate::{ApplyContext, Queryable, TypedStateMachine};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Board {
    pub(super) bonuses: i64,
    pub(super) cards: BTreeMap<u64, Card>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Card {
    pub(super) votes: i64,
    pub(super) score: i64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Command {
    Lower(u64),
    Raise(u64),
    Close { id: u64 },
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Tally {
    pub(super) votes: i64,
    pub(super) points: i64,
}

impl TypedStateMachine for Board {
    type Command = Command;
    type Reply = Tally;

    const VERSION: u16 = 2;

    fn apply(&mut self, _: ApplyContext, command: Command) -> Tally {
        let (id, points) = match command {
            Command::Lower(id) => (id, -10),
            Command::Raise(id) => (id, 10),
            Command::Close { id } => {
                self.cards.remove(&id);
                return Tally::default();
            }
        };
        let card = self.cards.entry(id).or_default();
        card.score += points + 1;
        card.votes += 1;
        self.bonuses += 1;
        self.query(id)
    }
}

impl Queryable for Board {
    type Query = u64;
    type Answer = Tally;

    fn query(&self, id: u64) -> Tally {
        let Card { votes, score } = self.cards.get(&id).cloned().unwrap_or_default();
        Tally {
            votes,
            points: score,
        }
    }
}
