//! Commands of clients without a connection, for the simulator of shards.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::Timestamp;

use super::answer::Answer;
use super::arguments::Sizes;
use super::block::{Block, Plan};
use super::item::{Bounds, Item};
use super::parse;
use super::read::Work;
use super::table::{Access, COMMANDS};
use crate::server::Limits;
use crate::store::{KvStore, Note, Outcomes, Reply, Trial, Update, Watch};

/// One command, or the commands between `MULTI` and `EXEC`.
#[derive(Debug)]
pub struct SimulatedCall {
    block: Block,
    is_multi: bool,
}

/// Answers to the commands of a call.
#[derive(Debug, PartialEq)]
pub struct SimulatedAnswer(Answer);

impl SimulatedAnswer {
    /// Returns `true` if a watched key has kept the commands from running.
    pub fn is_aborted(&self) -> bool {
        self.0 == Answer::NilArray
    }

    /// Returns `true` if each command has failed.
    pub fn is_error(&self) -> bool {
        let is_error = |it: &Answer| matches!(it, Answer::Error(_));
        matches!(&self.0, Answer::Array(all) if all.iter().all(is_error))
    }
}

impl SimulatedCall {
    /// Returns the names of all commands that depend on the data.
    pub fn names() -> impl Iterator<Item = &'static str> {
        let specs = COMMANDS.iter().filter(|it| it.access != Access::Server);
        specs.map(|it| it.name)
    }

    /// Parses commands. Returns `None` if one is invalid, or neither reads nor writes.
    pub fn parse(commands: &[Vec<Bytes>], is_multi: bool) -> Option<Self> {
        let (sizes, mut block) = (Sizes::new(&Limits::default()), Block::default());
        for words in commands {
            let item = Item::of(parse(words, &sizes)).ok();
            (block.items).push(item.filter(|it| !matches!(it, Item::Ready(_)))?);
        }
        Some(Self { block, is_multi })
    }

    /// Watches a key by its token, or without one by its fingerprint.
    pub fn watch(&mut self, key: Bytes, token: Option<u64>, fingerprint: Option<u64>) {
        let watch = token.map_or(Watch::Fingerprint(fingerprint), Watch::Token);
        self.block.watched.push((key, watch));
    }

    /// Forgets the watched keys.
    pub fn unwatch(&mut self) {
        self.block.watched.clear();
    }

    /// Returns `true` if the member that has the client runs the commands in a trial.
    pub fn is_evaluated(&self, has_updates: bool) -> bool {
        self.block.plan(has_updates) == Plan::Evaluate
    }

    /// Returns the command for the log, or `None` if the call needs a state first.
    pub fn encode(&self, has_updates: bool) -> Option<Bytes> {
        if self.block.plan(has_updates) != Plan::Propose {
            return None;
        } else if let ([Item::Write(command, _)], false) = (&self.block.items[..], self.is_multi) {
            return Some(command.clone());
        }
        let bytes_max = Limits::default().answer_bytes_max;
        let command = self.block.encode(has_updates.then_some(0), bytes_max);
        // No server observes the store, so the reply has to hold what is read.
        let note = Note::None;
        let update = Update::decode(&command).map(|it| Update { note, ..it }.encode());
        Some(update.unwrap_or(command))
    }

    /// Converts the reply to the command of [`Self::encode`].
    pub fn answer(&self, reply: &Reply) -> SimulatedAnswer {
        if let ([Item::Write(_, shape)], false) = (&self.block.items[..], self.is_multi) {
            return SimulatedAnswer(Answer::Array(vec![shape.say(reply.clone())]));
        }
        let bytes_max = Limits::default().answer_bytes_max;
        let answer = |it| self.block.answer(&it, None, bytes_max, Work::ANY);
        let answer = Outcomes::of(reply).and_then(answer);
        SimulatedAnswer(answer.unwrap_or(Answer::NilArray))
    }

    /// Returns `true` if the server would read or evaluate the commands in this store.
    pub fn is_served(&self, store: &KvStore) -> bool {
        match &self.block.items[..] {
            [Item::Read(read)] if !self.is_multi => read.is_served(store),
            _ => self
                .block
                .all_keys(&mut |key| store.ownership().serves(key)),
        }
    }

    /// Answers commands that only read.
    pub fn read(&self, store: &KvStore) -> SimulatedAnswer {
        let bytes_max = Limits::default().answer_bytes_max;
        let answer = self.block.read(store, store.time(), bytes_max, Work::ANY);
        SimulatedAnswer(answer.expect("the commands only read"))
    }

    /// Runs the commands in a trial at log time `now`. Returns its effect as well, if it writes.
    pub fn evaluate(&self, store: &KvStore, now: Timestamp) -> (SimulatedAnswer, Option<Bytes>) {
        let (limits, mut trial) = (Limits::default(), Trial::new(store, now, Trial::BYTES_MAX));
        let bounds = Bounds {
            scripts: Arc::default(),
            sizes: Sizes::new(&limits),
            answer_bytes_max: limits.answer_bytes_max,
            quick: false,
            // A run must not depend on the speed of the machine.
            until: Instant::now() + Duration::from_secs(3600),
        };
        let answer = trial.all_or_nothing(|trial| self.block.evaluate(trial, &bounds));
        let effect = trial.effect(Note::None).map(|it| it.command);
        (SimulatedAnswer(answer.unwrap_or_else(|it| it.0)), effect)
    }
}
