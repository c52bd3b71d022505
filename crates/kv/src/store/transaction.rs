//! Several commands applied as one, under conditions: version 2 of the stored format.

use bytes::Bytes;
use quorate_core::Timestamp;
use serde::{Deserialize, Serialize};

use super::command::{Command, Raw, decode_exactly, encode_marked};
use super::entry::{Entry, NEVER};
use super::{KvStore, NOT_SERVED, Reply};

/// Commands that are applied at one position of the log: all of them, or none.
///
/// # Stored format
///
/// Version 2 of the format that [`Command`] describes: the four bytes `ff 51 4b 56`, the version (`02 00`), and the postcard
/// encoding. Its fields and the variants of [`Step`] and [`Outcome`] never change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction<'a> {
    /// Keys, and the fingerprint that each must have; `None` is a key that must be absent.
    #[serde(borrow)]
    conditions: Vec<(Raw<'a>, Option<u64>)>,
    pub(super) steps: Vec<Step<'a>>,
    values_bytes_max: u64,
}

/// One step of a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Step<'a> {
    /// Carries out a command.
    Write(#[serde(borrow)] Command<'a>),
    /// Returns what these keys hold.
    Read(Vec<Raw<'a>>),
    /// Counts the keys.
    Count,
}

impl Step<'_> {
    /// Returns the key of a write that has only one.
    fn only_key(&self) -> Option<&[u8]> {
        match self {
            Self::Write(command) => command.only_key(),
            Self::Read(_) | Self::Count => None,
        }
    }
}

/// Outcome of a [`Step`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Outcome {
    /// The reply to a command, or the number of keys.
    Reply(Reply),
    /// Values and the log times at which they expire; `None` for an absent key.
    Found(Vec<Option<(Bytes, Option<Timestamp>)>>),
    /// The step was carried out, but the values before it and its own take more bytes than a reply may have.
    Omitted,
}

/// The outcomes of a [`Transaction`] that was applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcomes {
    /// The log time at which it was applied.
    pub time: Timestamp,
    /// One outcome for each step.
    pub steps: Vec<Outcome>,
}

impl<'a> Transaction<'a> {
    /// The version of the stored format that has transactions.
    pub const VERSION: u16 = 2;

    /// Applies `steps` if `conditions` hold: keys, and the [fingerprint](KvStore::fingerprint) that each must have.
    ///
    /// The reply holds at most `values_bytes_max` bytes of values.
    pub const fn new(
        conditions: Vec<(Raw<'a>, Option<u64>)>,
        steps: Vec<Step<'a>>,
        values_bytes_max: u64,
    ) -> Self {
        Self {
            conditions,
            steps,
            values_bytes_max,
        }
    }

    /// Returns the bytes to propose.
    pub fn encode(&self) -> Bytes {
        encode_marked(self, Self::VERSION)
    }

    /// Decodes a transaction. Returns `None` if the bytes are not exactly one.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        decode_exactly(bytes, Self::VERSION)
    }
}

impl Outcomes {
    /// Converts the reply to a transaction. Returns `None` if its conditions did not hold, so that nothing was applied.
    pub fn of(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Bulk(bytes) => postcard::from_bytes(bytes).ok(),
            _ => None,
        }
    }
}

impl KvStore {
    /// Returns a number that changes with the value or the expiry of a key; `None` if the key is absent.
    ///
    /// It is the same on every member. A write that leaves value and expiry as they were does not change it.
    pub fn fingerprint(&self, key: &[u8]) -> Option<u64> {
        self.live(key).map(Entry::flat_digest)
    }

    /// Applies a transaction at the present log time.
    pub(super) fn transact(&mut self, transaction: Transaction<'_>) -> Reply {
        let Transaction {
            conditions,
            steps,
            values_bytes_max,
        } = transaction;
        let (own, mut conditions) = (&self.ownership, conditions.iter());
        if !own.serves_steps(&steps) || !conditions.clone().all(|it| own.serves(Some(it.0.0))) {
            return NOT_SERVED;
        }
        if !conditions.all(|(key, fingerprint)| self.fingerprint(key.0) == *fingerprint) {
            return Reply::Nil;
        }
        let outcomes = self.steps(steps, values_bytes_max, None);
        self.reply(outcomes)
    }

    /// Returns the reply to a transaction or an update that was applied.
    pub(super) fn reply(&self, steps: Vec<Outcome>) -> Reply {
        let time = self.time;
        let bytes = postcard::to_vec(&Outcomes { time, steps });
        Reply::Bulk(bytes.expect("nothing that postcard refuses").into())
    }

    /// Carries out steps, whose outcomes may hold `left` bytes of values. With a `reader`, the
    /// observers get what is read.
    pub(super) fn steps(
        &mut self,
        steps: Vec<Step<'_>>,
        mut left: u64,
        reader: Option<u64>,
    ) -> Vec<Outcome> {
        // Lengths are checked first, because a paged value may have to be copied.
        let mut fits = |bytes: u64| left.checked_sub(bytes).map(|rest| left = rest).is_some();
        let mut outcomes = Vec::with_capacity(steps.len());
        let mut steps = steps.into_iter();
        loop {
            self.table.prefetch_rest(steps.as_slice(), Step::only_key);
            let Some(step) = steps.next() else {
                return outcomes;
            };
            outcomes.push(self.step(step, &mut fits, reader));
        }
    }

    fn step(
        &mut self,
        step: Step<'_>,
        fits: impl FnOnce(u64) -> bool,
        reader: Option<u64>,
    ) -> Outcome {
        match (step, reader) {
            (Step::Write(command), _) => self.write(command, fits),
            (Step::Read(keys), Some(tag)) => {
                let (table, time) = (&self.table, self.time);
                let live =
                    |key: &Raw<'_>| table.get(key.0).filter(|it| it.expiry() > time).cloned();
                let read = || keys.iter().filter_map(live).collect();
                self.observers.each(|it| it.on_read(tag, &read));
                Outcome::Omitted
            }
            (Step::Read(keys), None) => {
                if !fits(keys.iter().map(|key| self.strlen(key.0)).sum()) {
                    return Outcome::Omitted;
                }
                let found = |key: &Raw<'_>| {
                    let entry = self.live(key.0)?;
                    let expiry = (entry.expiry() != NEVER).then_some(entry.expiry());
                    Some((entry.shared_value(), expiry))
                };
                Outcome::Found(keys.iter().map(found).collect())
            }
            (Step::Count, _) => {
                // After a split, the store still has keys that the new shard counts.
                let count = match self.ownership.purge_from {
                    Some(_) => self.view().entries().count() as u64,
                    None => self.dbsize(),
                };
                Outcome::Reply(Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX)))
            }
        }
    }

    /// Executes a command. A former value that it returns is omitted unless its length `fits`.
    fn write(&mut self, mut command: Command<'_>, fits: impl FnOnce(u64) -> bool) -> Outcome {
        let former = match &mut command {
            Command::Set { key, get, .. } if *get => {
                *get = false;
                self.live(key.0).cloned()
            }
            Command::Take { key } => {
                let key = key.0;
                command = Command::delete(key);
                self.live(key).cloned()
            }
            _ => return Outcome::Reply(self.execute(command)),
        };
        Outcome::Reply(match (self.execute(command), former) {
            (refusal @ Reply::Refused(_), _) => refusal,
            (_, None) => Reply::Nil,
            (_, Some(entry)) if fits(entry.len() as u64) => Reply::Bulk(entry.shared_value()),
            (_, Some(_)) => return Outcome::Omitted,
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{ApplyContext, Position, StateMachine};

    use super::*;
    use crate::store::{ShardCommand, Slots};

    #[test]
    fn count_omits_keys_that_have_moved_and_are_not_purged_yet() {
        let (mut store, position, time) = (KvStore::new(), Position(1), Timestamp(1));
        let mut apply = |command: Bytes| store.apply(ApplyContext { position, time }, &command);
        // Only `b` is in the lower half.
        apply(Command::set(b"a", b"").encode());
        apply(Command::set(b"b", b"").encode());
        let (generation, slots) = (1, Slots::new(0, Slots::COUNT / 2));
        apply(ShardCommand::Grant { generation, slots }.encode());
        let reply = apply(Transaction::new(Vec::new(), vec![Step::Count], 0).encode());
        let steps = Outcomes::of(&reply).map(|it| it.steps);
        assert_eq!(steps, Some(vec![Outcome::Reply(Reply::Integer(1))]));
    }
}
