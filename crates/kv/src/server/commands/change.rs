//! Writes that depend on present values. They are executed on a copy of the state, and proposed as one conditional
//! transaction.

use bytes::{Bytes, BytesMut};
use quorate_core::Timestamp;

use super::answer::{Answer, Shape, invalid_expire};
use super::arguments::{Sizes, integer, syntax_error, wrong_number};
use super::decimal;
use super::set::{self, Compare, SetOptions};
use super::table::Verb;
use crate::store::{
    Command, ExpireBase, ExpireCondition, Expiry, KvStore, Raw, SetCondition, Trial,
};

/// Write whose effect the member calculates. The arguments are parsed when it is executed, as in Redis: in a transaction, an
/// invalid one is an error in the answer to `EXEC`.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    name: &'static str,
    verb: Verb,
    arguments: Vec<Bytes>,
    sizes: Sizes,
}

impl Change {
    pub(crate) fn new(name: &'static str, verb: Verb, arguments: &[Bytes], sizes: &Sizes) -> Self {
        Self {
            name,
            verb,
            arguments: arguments.to_vec(),
            sizes: *sizes,
        }
    }

    /// Returns the same command, which no longer holds on to the buffer that it came in.
    pub(crate) fn detached(mut self) -> Self {
        for argument in &mut self.arguments {
            *argument = Bytes::copy_from_slice(argument);
        }
        self
    }

    pub(crate) fn bytes(&self) -> usize {
        self.arguments
            .iter()
            .map(|argument| argument.len() + 32)
            .sum()
    }

    /// Executes the command on a copy of the state.
    pub(crate) fn attempt(&self, trial: &mut Trial) -> Answer {
        let Self {
            name,
            verb,
            arguments,
            sizes,
        } = self;
        let mut attempt = Attempt {
            trial,
            name,
            a: arguments,
            sizes,
        };
        let answer = match verb {
            Verb::Set => attempt.set(),
            Verb::Delex => attempt.delex(),
            Verb::Getex => attempt.getex(),
            Verb::Msetnx => attempt.msetnx(),
            Verb::Incrbyfloat => attempt.incrbyfloat(),
            Verb::Setrange => attempt.setrange(),
            Verb::Setbit => attempt.setbit(),
            Verb::Rename | Verb::Renamenx => attempt.rename(*verb == Verb::Renamenx),
            Verb::Copy => attempt.copy(),
            Verb::Expire => attempt.expire(ExpireBase::Now, 1000),
            Verb::Pexpire => attempt.expire(ExpireBase::Now, 1),
            Verb::Expireat => attempt.expire(ExpireBase::Epoch, 1000),
            Verb::Pexpireat => attempt.expire(ExpireBase::Epoch, 1),
            _ => Err(Answer::err("not a command that is worked out first")),
        };
        answer.unwrap_or_else(|refusal| refusal)
    }
}

/// Execution of one command on a copy of the state.
struct Attempt<'a> {
    trial: &'a mut Trial,
    name: &'static str,
    a: &'a [Bytes],
    sizes: &'a Sizes,
}

/// The longest string that bits can be set in, as in Redis: an offset has 32 bits.
const BIT_OFFSET_MAX: i64 = (1 << 32) - 1;

impl Attempt<'_> {
    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, Answer> {
        Ok(self.look(key)?.get(key))
    }

    fn look(&mut self, key: &Bytes) -> Result<&KvStore, Answer> {
        self.trial.look([&key[..]]).map_err(Answer::err)
    }

    /// Executes a command. Returns its error as an error.
    fn write(&mut self, command: Command<'_>) -> Result<Answer, Answer> {
        let reply = self.trial.write(command).map_err(Answer::err)?;
        match Shape::Plain(self.name).say(reply) {
            refusal @ Answer::Error(_) => Err(refusal),
            answer => Ok(answer),
        }
    }

    /// Replaces a value and keeps its expiry.
    fn replace(&mut self, key: &Bytes, value: &[u8]) -> Result<(), Answer> {
        let command = Command::Set {
            key: self.sizes.key(key)?,
            value: Raw(value),
            only: SetCondition::Always,
            expiry: Expiry::Keep,
            get: false,
        };
        self.write(command).map(drop)
    }

    /// `SET` with a comparison.
    fn set(&mut self) -> Result<Answer, Answer> {
        let (key, value) = (&self.a[0], self.sizes.value(&self.a[1])?);
        let SetOptions {
            only,
            expiry,
            get,
            compare,
        } = SetOptions::parse(&self.a[2..])?;
        let current = self.get(key)?;
        let former = || current.clone().map_or(Answer::Nil, Answer::Bulk);
        if compare.is_some_and(|compare| !compare.holds(current.as_ref())) {
            return Ok(if get { former() } else { Answer::Nil });
        }
        let command = Command::Set {
            key: self.sizes.key(key)?,
            value,
            only: only.unwrap_or_default(),
            expiry: expiry.unwrap_or_default(),
            get,
        };
        self.write(command)
    }

    /// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`
    fn delex(&mut self) -> Result<Answer, Answer> {
        let key = &self.a[0];
        let compare = match &self.a[1..] {
            [] => None,
            [word, value] => Some(Compare::parse(word, value).ok_or_else(syntax_error)?),
            _ => return Err(wrong_number("delex")),
        };
        let current = self.get(key)?;
        if current.is_none() || compare.is_some_and(|one| !one.holds(current.as_ref())) {
            return Ok(Answer::Integer(0));
        }
        self.write(Command::delete(key))
    }

    /// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`
    fn getex(&mut self) -> Result<Answer, Answer> {
        let key = &self.a[0];
        let expiry = match &self.a[1..] {
            [] => None,
            [word] if word.eq_ignore_ascii_case(b"persist") => Some(Expiry::Never),
            [word, time] => Some(set::expiry("getex", word, time)?.ok_or_else(syntax_error)?),
            _ => return Err(syntax_error()),
        };
        let Some(value) = self.get(key)? else {
            return Ok(Answer::Nil);
        };
        if let Some(expiry) = expiry {
            let command = match expiry {
                Expiry::At(Timestamp(time)) => expire(key, time, ExpireBase::Epoch),
                Expiry::After(time) => expire(key, time, ExpireBase::Now),
                Expiry::Never | Expiry::Keep => Command::Persist { key: Raw(key) },
            };
            self.write(command)?;
        }
        Ok(Answer::Bulk(value))
    }

    fn msetnx(&mut self) -> Result<Answer, Answer> {
        if !self.a.len().is_multiple_of(2) {
            return Err(wrong_number("msetnx"));
        }
        let mut pairs = Vec::with_capacity(self.a.len() / 2);
        for pair in self.a.chunks_exact(2) {
            pairs.push((self.sizes.key(&pair[0])?, self.sizes.value(&pair[1])?));
        }
        let keys = pairs.iter().map(|(key, _)| key.0);
        let store = self.trial.look(keys.clone()).map_err(Answer::err)?;
        if keys.clone().any(|key| store.exists(key)) {
            return Ok(Answer::Integer(0));
        }
        self.write(Command::SetMany { pairs })?;
        Ok(Answer::Integer(1))
    }

    fn incrbyfloat(&mut self) -> Result<Answer, Answer> {
        let (key, delta) = (&self.a[0], &self.a[1]);
        let current = self.get(key)?.unwrap_or_else(|| Bytes::from_static(b"0"));
        let sum = decimal::add(&current, delta).map_err(Answer::err)?;
        self.replace(key, sum.as_bytes())?;
        Ok(Answer::text(sum))
    }

    fn setrange(&mut self) -> Result<Answer, Answer> {
        let (key, more) = (&self.a[0], &self.a[2]);
        let offset = usize::try_from(integer(&self.a[1])?)
            .map_err(|_| Answer::err("offset is out of range"))?;
        let current = self.get(key)?.unwrap_or_default();
        if more.is_empty() {
            return Ok(Answer::count(current.len() as u64));
        }
        let end = offset.saturating_add(more.len());
        let mut value = self.stretched(&current, end)?;
        value[offset..end].copy_from_slice(more);
        self.replace(key, &value)?;
        Ok(Answer::count(value.len() as u64))
    }

    fn setbit(&mut self) -> Result<Answer, Answer> {
        let key = &self.a[0];
        let offset = bit_offset(&self.a[1])?;
        let bit = match &self.a[2][..] {
            b"0" => false,
            b"1" => true,
            _ => return Err(Answer::err("bit is not an integer or out of range")),
        };
        let current = self.get(key)?.unwrap_or_default();
        let (byte, mask) = (offset / 8, 0x80 >> (offset % 8));
        let mut value = self.stretched(&current, byte + 1)?;
        let former = value[byte] & mask != 0;
        if bit {
            value[byte] |= mask;
        } else {
            value[byte] &= !mask;
        }
        self.replace(key, &value)?;
        Ok(Answer::Integer(i64::from(former)))
    }

    /// Returns a copy of a value that has at least so many bytes. New ones are zero.
    fn stretched(&self, value: &[u8], length: usize) -> Result<BytesMut, Answer> {
        if length > self.sizes.value_bytes_max {
            let refusal = "string exceeds maximum allowed size (proto-max-bulk-len)";
            return Err(Answer::err(refusal));
        }
        let mut stretched = BytesMut::from(value);
        stretched.resize(length.max(value.len()), 0);
        Ok(stretched)
    }

    fn rename(&mut self, only_absent: bool) -> Result<Answer, Answer> {
        let (from, to) = (&self.a[0], &self.a[1]);
        if self.get(from)?.is_none() {
            return Err(Answer::err("no such key"));
        }
        let done = if only_absent {
            Answer::Integer(1)
        } else {
            Answer::OK
        };
        if only_absent && self.get(to)?.is_some() {
            return Ok(Answer::Integer(0));
        }
        if from != to {
            self.duplicate(from, to)?;
            self.write(Command::delete(from))?;
        }
        Ok(done)
    }

    /// `COPY source destination [DB 0] [REPLACE]`
    fn copy(&mut self) -> Result<Answer, Answer> {
        let (from, to) = (&self.a[0], &self.a[1]);
        let (mut replace, mut words) = (false, self.a[2..].iter());
        while let Some(word) = words.next() {
            match &word.to_ascii_lowercase()[..] {
                b"replace" => replace = true,
                b"db" => match words.next().map(integer).transpose()? {
                    Some(0) => {}
                    Some(_) => return Err(Answer::err("DB index is out of range")),
                    None => return Err(syntax_error()),
                },
                _ => return Err(syntax_error()),
            }
        }
        if from == to {
            return Err(Answer::err("source and destination objects are the same"));
        }
        if self.get(from)?.is_none() || (!replace && self.get(to)?.is_some()) {
            return Ok(Answer::Integer(0));
        }
        self.duplicate(from, to)?;
        Ok(Answer::Integer(1))
    }

    /// Sets `to` to the value and the expiry of `from`.
    fn duplicate(&mut self, from: &Bytes, to: &Bytes) -> Result<(), Answer> {
        let key = self.sizes.key(to)?;
        let store = self.look(from)?;
        let (value, end) = (store.get(from).unwrap_or_default(), store.expiry(from));
        let command = Command::Set {
            key,
            value: Raw(&value),
            only: SetCondition::Always,
            expiry: end.map_or(Expiry::Never, Expiry::At),
            get: false,
        };
        self.write(command).map(drop)
    }

    /// `EXPIRE key time XX LT` and the like. Other pairs of options equal a single option, or exclude each other.
    fn expire(&mut self, since: ExpireBase, unit_millis: i64) -> Result<Answer, Answer> {
        let (key, time) = (&self.a[0], integer(&self.a[1])?);
        let millis = time.checked_mul(unit_millis);
        let millis = millis.ok_or_else(|| invalid_expire(self.name))?;
        if self.look(key)?.expiry(key).is_none() {
            return Ok(Answer::Integer(0));
        }
        self.write(Command::Expire {
            key: Raw(key),
            millis,
            since,
            only: ExpireCondition::Earlier,
        })
    }
}

fn expire(key: &[u8], time: u64, since: ExpireBase) -> Command<'_> {
    Command::Expire {
        key: Raw(key),
        millis: i64::try_from(time).unwrap_or(i64::MAX),
        since,
        only: ExpireCondition::Always,
    }
}

/// Reads the offset of a bit.
pub(crate) fn bit_offset(word: &Bytes) -> Result<usize, Answer> {
    let offset = crate::store::parse_integer(word);
    let offset = offset.filter(|offset| (0..=BIT_OFFSET_MAX).contains(offset));
    offset
        .map(i64::unsigned_abs)
        .and_then(|offset| usize::try_from(offset).ok())
        .ok_or_else(|| Answer::err("bit offset is not an integer or out of range"))
}
