//! The third version. Its state crosses by the names, and `Close` has a further field.

use std::collections::BTreeMap;

use quorate::{ApplyContext, Encoding, Queryable, TypedStateMachine};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Board {
    pub(super) cards: BTreeMap<u64, Card>,
    #[serde(default)]
    pub(super) reasons: Vec<String>,
    pub(super) bonuses: i64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Card {
    pub(super) score: i64,
    pub(super) votes: i64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Command {
    Close { id: u64, reason: Option<String> },
    Raise(u64),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Tally {
    pub(super) points: i64,
    pub(super) votes: i64,
}

impl TypedStateMachine for Board {
    type Command = Command;
    type Reply = Tally;

    const VERSION: u16 = 3;
    const ENCODING: Encoding = Encoding::Cbor;

    fn apply(&mut self, _: ApplyContext, command: Command) -> Tally {
        match command {
            Command::Close { id, reason } => {
                self.cards.remove(&id);
                self.reasons.extend(reason);
                Tally::default()
            }
            Command::Raise(id) => {
                let card = self.cards.entry(id).or_default();
                card.score += 11;
                card.votes += 1;
                self.bonuses += 1;
                self.query(id)
            }
        }
    }
}

impl Queryable for Board {
    type Query = u64;
    type Answer = Tally;

    fn query(&self, id: u64) -> Tally {
        let Card { score, votes } = self.cards.get(&id).cloned().unwrap_or_default();
        Tally {
            points: score,
            votes,
        }
    }
}
