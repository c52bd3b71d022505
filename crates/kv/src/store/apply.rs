//! Execution of the commands.

use quorate_core::Timestamp;

use super::command::{Command, ExpireBase, ExpireCondition, Expiry, SetCondition};
use super::entry::{Entry, NEVER};
use super::observer::KeyChange;
use super::table::HashedEntry;
use super::{CommandError, KvStore, Reply};

/// Latest expiry. Redis's times are signed.
const TIME_MAX: u64 = i64::MAX as u64;

impl KvStore {
    /// Executes a command at the present log time.
    pub(super) fn execute(&mut self, command: Command<'_>) -> Reply {
        match command {
            Command::Set {
                key,
                value,
                only,
                expiry,
                get,
            } => self.set(key.0, value.0, only, expiry, get),
            Command::SetMany { pairs } => {
                for (at, (key, value)) in pairs.iter().enumerate() {
                    self.table
                        .prefetch_rest(&pairs[at..], |(key, _)| Some(key.0));
                    self.put(key.0, value.0, NEVER);
                }
                Reply::Ok
            }
            Command::Delete { keys } => {
                let mut removed = 0;
                for (at, key) in keys.iter().enumerate() {
                    self.table.prefetch_rest(&keys[at..], |key| Some(key.0));
                    removed += i64::from(self.remove(key.0).is_some());
                }
                Reply::Integer(removed)
            }
            Command::Take { key } => match self.remove(key.0) {
                Some(entry) => Reply::Bulk(entry.shared_value()),
                None => Reply::Nil,
            },
            Command::Add { key, delta } => self.add(key.0, delta),
            Command::Append {
                key,
                value,
                bytes_max,
            } => self.append(key.0, value.0, bytes_max),
            Command::Expire {
                key,
                millis,
                since,
                only,
            } => self.expire(key.0, millis, since, only),
            Command::Persist { key } => self.persist(key.0),
            Command::Clear => {
                let former = self.view();
                self.observers.each(|it| it.on_clear(former.clone()));
                drop(former);
                self.clear();
                Reply::Ok
            }
        }
    }

    /// Returns the entry of a key, unless it has expired.
    pub(crate) fn live(&self, key: &[u8]) -> Option<&Entry> {
        self.table
            .get(key)
            .filter(|entry| entry.expiry() > self.time)
    }

    fn set(
        &mut self,
        key: &[u8],
        value: &[u8],
        only: SetCondition,
        expiry: Expiry,
        get: bool,
    ) -> Reply {
        // Few commands need the former value, and finding it costs as much as replacing it.
        let asks = get || only != SetCondition::Always || expiry == Expiry::Keep;
        let former = if asks { self.live(key) } else { None };
        let expiry = match expiry {
            Expiry::Never => NEVER,
            Expiry::Keep => former.map_or(NEVER, Entry::expiry),
            Expiry::At(time) => time,
            Expiry::After(millis) => match self.time.as_millis().checked_add(millis) {
                Some(time) if time <= TIME_MAX => Timestamp(time),
                _ => return Reply::Refused(CommandError::ExpireTime),
            },
        };
        let holds = match only {
            SetCondition::Always => true,
            SetCondition::Absent => former.is_none(),
            SetCondition::Present => former.is_some(),
        };
        let reply = match (get, former) {
            (true, Some(entry)) => Reply::Bulk(entry.shared_value()),
            (false, _) if holds => Reply::Ok,
            (true, None) | (false, _) => Reply::Nil,
        };
        if holds {
            self.put(key, value, expiry);
        }
        reply
    }

    fn add(&mut self, key: &[u8], delta: i64) -> Reply {
        let (number, expiry) = match self.live(key) {
            None => (0, NEVER),
            Some(entry) => match entry.integer() {
                Some(number) => (number, entry.expiry()),
                None => return Reply::Refused(CommandError::NotAnInteger),
            },
        };
        let Some(sum) = number.checked_add(delta) else {
            return Reply::Refused(CommandError::Overflow);
        };
        self.put(key, sum.to_string().as_bytes(), expiry);
        Reply::Integer(sum)
    }

    fn append(&mut self, key: &[u8], more: &[u8], bytes_max: u64) -> Reply {
        let former = self.live(key).map(Entry::len);
        let length = former.unwrap_or(0) + more.len();
        if length as u64 > bytes_max {
            return Reply::Refused(CommandError::TooLong);
        }
        if former.is_some() {
            self.table.append(key, more);
            self.on_write(key, KeyChange::Set);
        } else {
            self.put(key, more, NEVER);
        }
        Reply::Integer(i64::try_from(length).expect("a value fits into memory"))
    }

    fn expire(
        &mut self,
        key: &[u8],
        millis: i64,
        since: ExpireBase,
        only: ExpireCondition,
    ) -> Reply {
        let base = match since {
            ExpireBase::Now => self.time.as_millis(),
            ExpireBase::Epoch => 0,
        };
        let end = match base.checked_add_signed(millis) {
            Some(end) if end <= TIME_MAX => Timestamp(end),
            // Before the epoch, so it has expired.
            None if millis < 0 => Timestamp::ZERO,
            _ => return Reply::Refused(CommandError::ExpireTime),
        };
        let Some(current) = self.live(key).map(Entry::expiry) else {
            return Reply::Integer(0);
        };
        let holds = match only {
            ExpireCondition::Always => true,
            ExpireCondition::None => current == NEVER,
            ExpireCondition::Some => current != NEVER,
            ExpireCondition::Later => end > current,
            ExpireCondition::Earlier => end < current,
        };
        if holds && end > self.time {
            self.table.set_expiry(key, end);
            self.on_write(key, KeyChange::Expire);
        } else if holds {
            self.remove(key);
        }
        Reply::Integer(i64::from(holds))
    }

    fn persist(&mut self, key: &[u8]) -> Reply {
        let ends = self.live(key).is_some_and(|entry| entry.expiry() != NEVER);
        if ends {
            self.table.set_expiry(key, NEVER);
            self.on_write(key, KeyChange::Persist);
        }
        Reply::Integer(i64::from(ends))
    }

    /// Sets a key, or removes it if the expiry has passed.
    fn put(&mut self, key: &[u8], value: &[u8], expiry: Timestamp) {
        self.put_entry(key, HashedEntry::new(key, value, expiry), expiry);
    }

    /// Does the same with a complete entry.
    pub(super) fn put_entry(&mut self, key: &[u8], entry: HashedEntry, expiry: Timestamp) {
        if expiry <= self.time {
            self.table.key_changes += u64::from(self.table.remove(key).is_some());
            return self.on_write(key, KeyChange::Expired);
        }
        if self.table.put(entry).is_some_and(|end| end <= self.time) {
            // The former entry had expired, and no sweep will find it any more.
            self.table.key_changes += 1;
            self.observers
                .each(|it| it.on_change(key, KeyChange::Expired));
        }
        self.on_write(key, KeyChange::Set);
    }

    /// Removes a key, unless it has expired. Expired keys are removed by [`KvStore::sweep`].
    fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        self.live(key)?;
        self.table.key_changes += 1;
        self.on_write(key, KeyChange::Deleted);
        self.table.remove(key)
    }

    /// Tells watches and observers of a write. Every command that changes a key must call it.
    fn on_write(&mut self, key: &[u8], change: KeyChange) {
        self.watches.on_write(key);
        self.observers.each(|it| it.on_change(key, change));
    }
}

impl Entry {
    /// Returns the value if it is a decimal number of 64 bits.
    pub(crate) fn integer(&self) -> Option<i64> {
        (self.len() <= 20).then(|| parse_integer(self.value()))?
    }
}

/// Parses a number as Redis writes it: without leading zeros, spaces or a plus sign.
pub(crate) fn parse_integer(bytes: &[u8]) -> Option<i64> {
    if bytes.len() > 20 {
        return None;
    }
    let digits = bytes.strip_prefix(b"-").unwrap_or(bytes);
    let canonical = match digits {
        [b'0'] => bytes.len() == 1,
        [b'1'..=b'9', ..] => true,
        _ => false,
    };
    if !canonical {
        return None;
    }
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::parse_integer;

    #[test]
    fn integers_are_read_as_redis_reads_them() {
        let good: [(&[u8], i64); 5] = [
            (b"0", 0),
            (b"-1", -1),
            (b"10", 10),
            (b"9223372036854775807", i64::MAX),
            (b"-9223372036854775808", i64::MIN),
        ];
        for (text, number) in good {
            assert_eq!(parse_integer(text), Some(number));
        }
        let bad: [&[u8]; 11] = [
            b"",
            b"-",
            b"+1",
            b"01",
            b"-0",
            b" 1",
            b"1 ",
            b"1.0",
            b"9223372036854775808",
            b"\xff",
            b"--1",
        ];
        for text in bad {
            assert_eq!(parse_integer(text), None, "{}", text.escape_ascii());
        }
    }
}
