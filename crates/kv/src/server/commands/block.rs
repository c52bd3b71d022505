//! The commands between `MULTI` and `EXEC`, and the three ways to carry them out.

use std::time::Instant;

use bytes::Bytes;
use quorate_core::Timestamp;

use super::answer::{Answer, Shape};
use super::item::{BUSY, Bounds, Exceeded, Item, TIME_MAX};
use super::keys::KeyTest;
use super::read::{Read, Work, too_large};
use crate::store::{
    Command, Entry, KvStore, Note, Outcome, Outcomes, Raw, Step, Transaction, Trial, Update, Watch,
};

/// Largest number of reads in a command of the log. Each may keep a former page of a value alive.
const READS_MAX: usize = 1024;

/// Answer to a read whose values nobody has taken. A repair replaces the store, and the server observes the new one a moment later.
const MISSED: &str = "the other commands were applied, but this member was being repaired and has missed the values: read again";

/// Watched keys, with what `WATCH` has noted of each.
pub(crate) type Watched = Vec<(Bytes, Watch)>;

/// Commands that are executed together, unless a watched key was written.
#[derive(Debug, Default)]
pub(crate) struct Block {
    pub(crate) items: Vec<Item>,
    pub(crate) watched: Watched,
}

/// Way to carry out a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// It only reads, so one state answers it.
    Read,
    /// It becomes one command of the log, which every member executes.
    Propose,
    /// This member evaluates it, and proposes the result.
    Evaluate,
}

impl Block {
    /// Returns a block that holds one read.
    pub(crate) fn of(read: Read) -> Self {
        Self {
            items: vec![Item::Read(read)],
            watched: Watched::new(),
        }
    }

    /// Chooses the way. With `has_updates`, a busy key cannot keep an evaluated block from succeeding.
    pub(crate) fn plan(&self, has_updates: bool) -> Plan {
        let (mut writes, mut reads) = (false, 0);
        for item in &self.items {
            match item {
                Item::Ready(_) => {}
                Item::Write(command, _) => {
                    writes = true;
                    // Every member copies a former value into its reply, however large it is.
                    if has_updates && Command::decode(command).is_some_and(|it| it.returns_value())
                    {
                        reads += READS_MAX / 2;
                    }
                }
                Item::Read(read) if read.names_keys() => reads += 1,
                // It counts the keys that have expired and are not removed yet.
                Item::Read(read) if read.is_dbsize() => reads += READS_MAX / 8,
                Item::Read(_) => reads += READS_MAX + 1,
                Item::Change(_) | Item::Call(_) | Item::Exec(_) => return Plan::Evaluate,
            }
        }
        // No command of the log holds both kinds, which only meet at the end of an upgrade.
        let mixed = (1..self.watched.len()).contains(&self.fingerprints().count());
        match (writes, reads > READS_MAX || mixed) {
            (false, _) => Plan::Read,
            (true, false) => Plan::Propose,
            (true, true) => Plan::Evaluate,
        }
    }

    /// Returns `true` if `test` holds for each key that it names or watches.
    pub(crate) fn all_keys(&self, test: &mut KeyTest<'_>) -> bool {
        self.watched.iter().all(|(key, _)| test(Some(key)))
            && self.items.iter().all(|item| item.all_keys(test))
    }

    fn fingerprints(&self) -> impl Iterator<Item = (Raw<'_>, Option<u64>)> {
        self.watched.iter().filter_map(|(key, watch)| match watch {
            Watch::Fingerprint(fingerprint) => Some((Raw(key), *fingerprint)),
            Watch::Token(_) => None,
        })
    }

    /// Returns the command for [`Plan::Propose`]. It is an update if there is a `reader`, the tag
    /// under which this member takes what is read, and no key was watched before there were any.
    pub(crate) fn encode(&self, reader: Option<u64>, bytes_max: usize) -> Bytes {
        let steps = self.items.iter().filter_map(|item| match item {
            Item::Write(command, _) => Command::decode(command).map(Step::Write),
            Item::Read(read) if read.is_dbsize() => Some(Step::Count),
            Item::Read(read) => Some(Step::Read(read.keys().iter().map(|key| Raw(key)).collect())),
            _ => None,
        });
        let (steps, fingerprints) = (steps.collect(), self.fingerprints().collect::<Vec<_>>());
        let Some(tag) = reader.filter(|_| fingerprints.is_empty()) else {
            return Transaction::new(fingerprints, steps, bytes_max as u64).encode();
        };
        let tokens = self.watched.iter().filter_map(|(key, watch)| match watch {
            Watch::Token(token) => Some((Raw(key), *token)),
            Watch::Fingerprint(_) => None,
        });
        let mut update = Update::new(tokens, steps, bytes_max as u64);
        update.note = Note::Reader(tag);
        update.encode()
    }

    /// Returns the answers for the `outcomes` of that command, and the entries that its reads have
    /// `taken` if it had a reader. Returns `None` if that takes more than `work`.
    pub(crate) fn answer(
        &self,
        outcomes: &Outcomes,
        taken: Option<&[Vec<Entry>]>,
        bytes_max: usize,
        mut work: Work,
    ) -> Option<Answer> {
        let (mut steps, time) = (outcomes.steps.iter(), outcomes.time);
        let is_update = self.fingerprints().next().is_none();
        let mut taken = taken.filter(|_| is_update).map(<[_]>::iter);
        self.collect(bytes_max, |item| {
            if let Item::Ready(answer) = item {
                work.spend(8 * answer.weight())?;
                return Some(answer.clone());
            }
            let (read, entries) = match (item, steps.next()) {
                (Item::Write(_, shape), Some(Outcome::Reply(reply))) => {
                    return Some(shape.say(reply.clone()));
                }
                (_, Some(Outcome::Reply(count))) => {
                    return Some(Shape::Plain("dbsize").say(count.clone()));
                }
                (Item::Read(read), Some(Outcome::Found(found))) => {
                    let mut entries = Vec::new();
                    for (key, found) in read.keys().iter().zip(found) {
                        if let Some((value, expiry)) = found {
                            work.spend(value.len())?;
                            entries.push(Entry::found(key, value, *expiry));
                        }
                    }
                    (read, entries)
                }
                (Item::Read(read), _) => match taken.as_mut().map(Iterator::next) {
                    Some(Some(entries)) => (read, entries.clone()),
                    Some(None) => return Some(Answer::err(MISSED)),
                    None => return Some(too_large(bytes_max)),
                },
                _ => return Some(too_large(bytes_max)),
            };
            work.spend(read.bytes())?;
            read.answer(&KvStore::holding(time, entries), time, bytes_max, &mut work)
        })
    }

    /// Answers for [`Plan::Read`] from one state. Returns `None` if that takes more than `work`.
    pub(crate) fn read(
        &self,
        store: &KvStore,
        now: Timestamp,
        bytes_max: usize,
        mut work: Work,
    ) -> Option<Answer> {
        if !self
            .watched
            .iter()
            .all(|(key, watch)| watch.holds(store, key))
        {
            return Some(Answer::NilArray);
        }
        let until = Instant::now() + TIME_MAX;
        let answer = self.collect(bytes_max, |item| match item {
            Item::Read(read) if Instant::now() < until => {
                read.answer(store, now, bytes_max, &mut work)
            }
            Item::Ready(answer) => work.spend(8 * answer.weight()).map(|()| answer.clone()),
            _ => None,
        });
        answer.or_else(|| (Instant::now() >= until).then(|| Answer::Error(BUSY.into())))
    }

    /// Collects the answers of all items. Those that exceed `bytes_max` become errors.
    fn collect(
        &self,
        bytes_max: usize,
        answer: impl FnMut(&Item) -> Option<Answer>,
    ) -> Option<Answer> {
        let mut left = bytes_max;
        let mut limited = |answer: Answer| match left.checked_sub(answer.weight()) {
            Some(rest) => {
                left = rest;
                answer
            }
            // A write that was applied must not look as if it had failed.
            None if matches!(answer, Answer::Bulk(_) | Answer::Array(_)) => too_large(bytes_max),
            None => answer,
        };
        let answers = self
            .items
            .iter()
            .map(answer)
            .map(|answer| answer.map(&mut limited));
        answers.collect::<Option<_>>().map(Answer::Array)
    }

    /// Executes it in a trial, for [`Plan::Evaluate`].
    pub(crate) fn evaluate(&self, trial: &mut Trial, bounds: &Bounds) -> Result<Answer, Exceeded> {
        for (key, watch) in &self.watched {
            if !trial.check(key, *watch).map_err(|it| Exceeded(it.into()))? {
                return Ok(Answer::NilArray);
            }
        }
        let (mut answers, mut bytes) = (Vec::with_capacity(self.items.len()), 0);
        for item in &self.items {
            let answer = item.evaluate(trial, bounds)?;
            bytes += answer.weight();
            if bytes > bounds.answer_bytes_max {
                return Err(Exceeded(too_large(bounds.answer_bytes_max)));
            }
            answers.push(answer);
        }
        Ok(Answer::Array(answers))
    }
}
