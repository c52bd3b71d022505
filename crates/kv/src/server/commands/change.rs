//! Writes that depend on present values in a way that no command of the log expresses.
//!
//! The member that has the client evaluates them in a [`Trial`], and proposes only the result.

use std::fmt;

use bytes::Bytes;
use quorate_core::Timestamp;

use super::answer::{Answer, NO_DATABASE, Shape};
use super::arguments::{Arguments, Sizes, detach, integer, syntax_error, wrong_number};
use super::item::Item;
use super::set::{self, Compare, SetOptions};
use super::table::CommandSpec;
use super::{Request, decimal};
use crate::store::{
    Command, CommandError, Entry, ExpireBase, ExpireCondition, Expiry, NotTried, Raw, SetCondition,
    Trial, parse_integer,
};

/// The longest string that bits can be set in, as in Redis: an offset has 32 bits.
const BIT_OFFSET_MAX: i64 = (1 << 32) - 1;
/// Length from which on Redis takes no text for a number, in bytes.
const FLOAT_BYTES_MAX: usize = 5 << 10;

/// The answer to a command, or its error.
type Evaluated = Result<Answer, Answer>;
type Evaluate = dyn Fn(&Arguments<'_>, &mut Trial) -> Evaluated + Send + Sync;

/// One such write. The arguments are parsed when it is evaluated, as in Redis: in a transaction, an
/// invalid one is an error in the answer to `EXEC`.
pub(crate) struct Change {
    spec: &'static CommandSpec,
    words: Vec<Bytes>,
    evaluate: Box<Evaluate>,
}

impl Arguments<'_> {
    /// Returns the request that calls `evaluate` with these arguments.
    pub(super) fn change(
        &self,
        evaluate: impl Fn(&Arguments<'_>, &mut Trial) -> Evaluated + Send + Sync + 'static,
    ) -> Request {
        Request::Evaluate(Item::Change(Change {
            spec: self.spec,
            words: self.to_vec(),
            evaluate: Box::new(evaluate),
        }))
    }
}

impl Change {
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.spec.keys.of(&self.words)
    }

    pub(crate) fn detach(&mut self) {
        detach(&mut self.words);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.words.iter().map(|word| word.len() + 32).sum()
    }

    pub(crate) fn evaluate(&self, trial: &mut Trial, sizes: &Sizes) -> Answer {
        let (spec, words) = (self.spec, &self.words[..]);
        (self.evaluate)(&Arguments { spec, words, sizes }, trial).unwrap_or_else(|error| error)
    }
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Change({})", self.spec.name)
    }
}

impl From<NotTried> for Answer {
    fn from(reason: NotTried) -> Self {
        Self::err(reason)
    }
}

fn get(trial: &mut Trial, key: &[u8]) -> Result<Option<Entry>, NotTried> {
    Ok(trial.look([key])?.live(key).cloned())
}

/// Executes a command. Returns its error as an error.
fn write(a: &Arguments<'_>, trial: &mut Trial, command: Command<'_>) -> Evaluated {
    match Shape::Plain(a.spec.name).say(trial.write(command)?) {
        refusal @ Answer::Error(_) => Err(refusal),
        answer => Ok(answer),
    }
}

/// `SET` with a comparison.
pub(super) fn set(a: &Arguments<'_>, trial: &mut Trial) -> Evaluated {
    let options = SetOptions::parse(&a[2..])?;
    let current = get(trial, &a[0])?;
    if options.compare.iter().all(|it| it.holds(current.as_ref())) {
        return write(a, trial, options.command(a)?);
    }
    let former = current.filter(|_| options.get);
    Ok(former.map_or(Answer::Nil, |entry| Answer::Bulk(entry.shared_value())))
}

/// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`
pub(super) fn delex(a: &Arguments<'_>, trial: &mut Trial) -> Evaluated {
    let compare = match &a[1..] {
        [] => None,
        [word, value] => Some(Compare::parse(word, value).ok_or_else(syntax_error)?),
        _ => return Err(wrong_number("delex")),
    };
    let current = get(trial, &a[0])?;
    if compare.is_some_and(|compare| !compare.holds(current.as_ref())) {
        return Ok(Answer::Integer(0));
    }
    write(a, trial, Command::delete(&a[0]))
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`
pub(super) fn getex(a: &Arguments<'_>, trial: &mut Trial) -> Evaluated {
    let expiry = match &a[1..] {
        [] => None,
        [word] if word.eq_ignore_ascii_case(b"persist") => Some(Expiry::Never),
        [word, time] => Some(set::expiry("getex", word, time)?.ok_or_else(syntax_error)?),
        _ => return Err(syntax_error()),
    };
    let Some(entry) = get(trial, &a[0])? else {
        return Ok(Answer::Nil);
    };
    let key = Raw(&a[0]);
    let command = |time, since| Command::Expire {
        key,
        millis: i64::try_from(time).unwrap_or(i64::MAX),
        since,
        only: ExpireCondition::Always,
    };
    if let Some(expiry) = expiry {
        let command = match expiry {
            Expiry::At(Timestamp(time)) => command(time, ExpireBase::Epoch),
            Expiry::After(time) => command(time, ExpireBase::Now),
            Expiry::Never | Expiry::Keep => Command::Persist { key },
        };
        write(a, trial, command)?;
    }
    Ok(Answer::Bulk(entry.shared_value()))
}

pub(super) fn msetnx(a: &Arguments<'_>, trial: &mut Trial) -> Evaluated {
    let pairs = a.pairs()?;
    let mut keys = pairs.iter().map(|(key, _)| key.0);
    let store = trial.look(keys.clone())?;
    if keys.any(|key| store.exists(key)) {
        return Ok(Answer::Integer(0));
    }
    write(a, trial, Command::SetMany { pairs })?;
    Ok(Answer::Integer(1))
}

pub(super) fn incrbyfloat(a: &Arguments<'_>, trial: &mut Trial) -> Evaluated {
    let current = get(trial, &a[0])?;
    if current.as_ref().map_or(0, Entry::len).max(a[1].len()) >= FLOAT_BYTES_MAX {
        return Err(Answer::err(decimal::NO_FLOAT));
    }
    let current = current.as_ref().map_or(&b"0"[..], Entry::value);
    let sum = decimal::add(current, &a[1]).map_err(Answer::err)?;
    let command = Command::Set {
        key: a.key(0)?,
        value: Raw(sum.as_bytes()),
        only: SetCondition::Always,
        expiry: Expiry::Keep,
        get: false,
    };
    write(a, trial, command)?;
    Ok(Answer::text(sum))
}

pub(super) fn setrange(a: &Arguments<'_>, trial: &mut Trial) -> Evaluated {
    let offset = usize::try_from(integer(&a[1])?);
    let offset = offset.map_err(|_| Answer::err("offset is out of range"))?;
    if !a[2].is_empty() {
        write_at(a, trial, offset, &a[2])?;
    }
    Ok(Answer::count(trial.look([&a[0][..]])?.strlen(&a[0])))
}

pub(super) fn setbit(a: &Arguments<'_>, trial: &mut Trial) -> Evaluated {
    let offset = bit_offset(&a[1])?;
    let (at, mask) = (offset / 8, 0x80 >> (offset % 8));
    let former = byte(get(trial, &a[0])?.as_ref(), at);
    let new = match &a[2][..] {
        b"0" => former & !mask,
        b"1" => former | mask,
        _ => return Err(Answer::err("bit is not an integer or out of range")),
    };
    write_at(a, trial, at, &[new])?;
    Ok(Answer::Integer(i64::from(former & mask != 0)))
}

fn write_at(
    a: &Arguments<'_>,
    trial: &mut Trial,
    offset: usize,
    bytes: &[u8],
) -> Result<(), Answer> {
    if offset.saturating_add(bytes.len()) > a.sizes.value_bytes_max {
        return Err(Answer::err(CommandError::TooLong));
    }
    Ok(trial.write_at(a.key(0)?.0, offset, bytes)?)
}

pub(super) fn rename(a: &Arguments<'_>, trial: &mut Trial) -> Evaluated {
    if get(trial, &a[0])?.is_none() {
        return Err(Answer::err("no such key"));
    }
    if a[0] != a[1] {
        trial.copy(&a[0], a.key(1)?.0)?;
        write(a, trial, Command::delete(&a[0]))?;
    }
    Ok(Answer::OK)
}

pub(super) fn renamenx(a: &Arguments<'_>, trial: &mut Trial) -> Evaluated {
    if get(trial, &a[0])?.is_some() && get(trial, &a[1])?.is_some() {
        return Ok(Answer::Integer(0));
    }
    rename(a, trial).map(|_| Answer::Integer(1))
}

/// `COPY source destination [DB 0] [REPLACE]`
pub(super) fn copy(a: &Arguments<'_>, trial: &mut Trial) -> Evaluated {
    let (mut replace, mut words) = (false, a[2..].iter());
    while let Some(word) = words.next() {
        match &word.to_ascii_lowercase()[..] {
            b"replace" => replace = true,
            b"db" => match words.next().map(integer).transpose()? {
                Some(number) if number == i64::from(trial.database) => {}
                Some(_) => return Err(Answer::err(NO_DATABASE)),
                None => return Err(syntax_error()),
            },
            _ => return Err(syntax_error()),
        }
    }
    if a[0] == a[1] {
        return Err(Answer::err("source and destination objects are the same"));
    }
    if get(trial, &a[0])?.is_none() || (!replace && get(trial, &a[1])?.is_some()) {
        return Ok(Answer::Integer(0));
    }
    trial.copy(&a[0], a.key(1)?.0)?;
    Ok(Answer::Integer(1))
}

/// `EXPIRE key time XX LT` and the like. Other pairs of options equal a single option, or exclude
/// each other.
pub(super) fn shorten(
    a: &Arguments<'_>,
    trial: &mut Trial,
    since: ExpireBase,
    millis: i64,
) -> Evaluated {
    let (key, only) = (Raw(&a[0]), ExpireCondition::Earlier);
    if trial.look([key.0])?.expiry(key.0).is_none() {
        return Ok(Answer::Integer(0));
    }
    write(
        a,
        trial,
        Command::Expire {
            key,
            millis,
            since,
            only,
        },
    )
}

/// Returns a byte of a value, or zero behind its end.
pub(super) fn byte(entry: Option<&Entry>, at: usize) -> u8 {
    let entry = entry.filter(|entry| at < entry.len());
    entry.map_or(0, |entry| entry.slice(at..at + 1)[0])
}

/// Reads the offset of a bit.
pub(super) fn bit_offset(word: &Bytes) -> Result<usize, Answer> {
    let offset = parse_integer(word).filter(|offset| *offset <= BIT_OFFSET_MAX);
    let offset = offset.and_then(|offset| usize::try_from(offset).ok());
    offset.ok_or_else(|| Answer::err("bit offset is not an integer or out of range"))
}
