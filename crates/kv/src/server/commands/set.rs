//! `SET` and its short forms.

use bytes::Bytes;
use quorate_core::Timestamp;

use super::answer::{Answer, Shape, invalid_expire};
use super::arguments::{Arguments, integer, syntax_error};
use super::{Parsed, Request, Write, change};
use crate::store::{Command, Entry, Expiry, SetCondition, value_digest};

/// `SET key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] [GET]
/// [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`
pub(super) fn set(a: &Arguments<'_>) -> Parsed {
    let options = SetOptions::parse(&a[2..])?;
    let command = options.command(a)?;
    // No condition of the log compares values.
    Ok(match options.compare {
        None => a.write(&command),
        Some(_) => a.change(change::set),
    })
}

/// `SETEX key seconds value`, `PSETEX key milliseconds value`
pub(super) fn setex(a: &Arguments<'_>, unit_millis: u64) -> Parsed {
    Ok(a.write(&Command::Set {
        key: a.key(0)?,
        value: a.value(2)?,
        only: SetCondition::Always,
        expiry: Expiry::After(millis(a.spec.name, &a[1], unit_millis)?),
        get: false,
    }))
}

pub(super) fn setnx(a: &Arguments<'_>) -> Parsed {
    let options = SetOptions {
        only: Some(SetCondition::Absent),
        ..SetOptions::default()
    };
    Ok(Request::Write(Write::new(
        &options.command(a)?,
        Shape::DoneOrNot,
    )))
}

pub(super) fn getset(a: &Arguments<'_>) -> Parsed {
    let options = SetOptions {
        get: true,
        ..SetOptions::default()
    };
    Ok(a.write(&options.command(a)?))
}

/// Condition on the value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Compare {
    Equal(Bytes),
    NotEqual(Bytes),
    DigestEqual(Bytes),
    DigestNotEqual(Bytes),
}

impl Compare {
    /// Reads `IFEQ`, `IFNE`, `IFDEQ` or `IFDNE` and the value behind it.
    pub(crate) fn parse(word: &[u8], value: &Bytes) -> Option<Self> {
        let value = value.clone();
        match &word.to_ascii_lowercase()[..] {
            b"ifeq" => Some(Self::Equal(value)),
            b"ifne" => Some(Self::NotEqual(value)),
            b"ifdeq" => Some(Self::DigestEqual(value)),
            b"ifdne" => Some(Self::DigestNotEqual(value)),
            _ => None,
        }
    }

    /// Returns `true` if the condition holds. An absent key equals nothing.
    pub(crate) fn holds(&self, current: Option<&Entry>) -> bool {
        let same = |hash: &Bytes| {
            current.is_some_and(|value| value_digest(value).as_bytes().eq_ignore_ascii_case(hash))
        };
        let equal = |value: &Bytes| {
            current.is_some_and(|it| it.len() == value.len() && it.shared_value() == value)
        };
        match self {
            Self::Equal(value) => equal(value),
            Self::NotEqual(value) => !equal(value),
            Self::DigestEqual(hash) => same(hash),
            Self::DigestNotEqual(hash) => !same(hash),
        }
    }
}

/// Options after key and value.
#[derive(Debug, Default)]
pub(crate) struct SetOptions {
    pub(crate) only: Option<SetCondition>,
    pub(crate) expiry: Option<Expiry>,
    pub(crate) get: bool,
    pub(crate) compare: Option<Compare>,
}

impl SetOptions {
    /// Returns the command for the key and the value in `a`, without the comparison.
    pub(crate) fn command<'a>(&self, a: &Arguments<'a>) -> Result<Command<'a>, Answer> {
        Ok(Command::Set {
            key: a.key(0)?,
            value: a.value(1)?,
            only: self.only.unwrap_or_default(),
            expiry: self.expiry.unwrap_or_default(),
            get: self.get,
        })
    }

    pub(crate) fn parse(words: &[Bytes]) -> Result<Self, Answer> {
        let mut options = Self::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            match &word.to_ascii_lowercase()[..] {
                b"get" => options.get = true,
                b"nx" => once(&mut options.only, SetCondition::Absent)?,
                b"xx" => once(&mut options.only, SetCondition::Present)?,
                b"keepttl" => once(&mut options.expiry, Expiry::Keep)?,
                _ => {
                    let value = words.next().ok_or_else(syntax_error)?;
                    if let Some(compare) = Compare::parse(word, value) {
                        once(&mut options.compare, compare)?;
                    } else {
                        let expiry = expiry("set", word, value)?.ok_or_else(syntax_error)?;
                        once(&mut options.expiry, expiry)?;
                    }
                }
            }
        }
        if options.only.is_some() && options.compare.is_some() {
            return Err(syntax_error());
        }
        Ok(options)
    }
}

/// Parses `EX`, `PX`, `EXAT` or `PXAT` with the time that follows. Returns `None` for other words.
pub(crate) fn expiry(name: &str, word: &[u8], time: &Bytes) -> Result<Option<Expiry>, Answer> {
    Ok(Some(match &word.to_ascii_lowercase()[..] {
        b"ex" => Expiry::After(millis(name, time, 1000)?),
        b"px" => Expiry::After(millis(name, time, 1)?),
        b"exat" => Expiry::At(Timestamp(millis(name, time, 1000)?)),
        b"pxat" => Expiry::At(Timestamp(millis(name, time, 1)?)),
        _ => return Ok(None),
    }))
}

/// Sets an option. Returns an error if one that excludes it is set.
fn once<T>(option: &mut Option<T>, value: T) -> Result<(), Answer> {
    match option.replace(value) {
        None => Ok(()),
        Some(_) => Err(syntax_error()),
    }
}

/// Parses a time above zero and returns it in milliseconds.
fn millis(name: &str, number: &Bytes, unit_millis: u64) -> Result<u64, Answer> {
    let number = u64::try_from(integer(number)?).unwrap_or(0);
    let millis = number.checked_mul(unit_millis);
    let sound = millis.filter(|millis| (1..=i64::MAX as u64).contains(millis));
    sound.ok_or_else(|| invalid_expire(name))
}
