//! Parsers of the writes that are one command of the log. Those of `SET` are in [`super::set`].

use bytes::Bytes;

use super::answer::{Answer, Shape, invalid_expire};
use super::arguments::{Arguments, integer, is_one_of, syntax_error};
use super::{Parsed, Request, Write, change};
use crate::store::{Command, ExpireBase, ExpireCondition};

impl Arguments<'_> {
    /// Returns the request that proposes `command`.
    pub(super) fn write(&self, command: &Command<'_>) -> Request {
        Request::Write(Write::new(command, Shape::Plain(self.spec.name)))
    }
}

impl Write {
    pub(super) fn new(command: &Command<'_>, shape: Shape) -> Self {
        Self {
            command: command.encode(),
            place: None,
            session_shard: crate::catalog::ShardId::FIRST,
            shape,
            answers_value: command.returns_value(),
        }
    }
}

pub(super) fn add(a: &Arguments<'_>, delta: i64) -> Parsed {
    Ok(a.write(&Command::Add {
        key: a.key(0)?,
        delta,
    }))
}

pub(super) fn decrby(a: &Arguments<'_>) -> Parsed {
    let delta = integer(&a[1])?.checked_neg();
    add(
        a,
        delta.ok_or_else(|| Answer::err("decrement would overflow"))?,
    )
}

pub(super) fn append(a: &Arguments<'_>) -> Parsed {
    Ok(a.write(&Command::Append {
        key: a.key(0)?,
        value: a.value(1)?,
        bytes_max: a.sizes.value_bytes_max as u64,
    }))
}

pub(super) fn mset(a: &Arguments<'_>) -> Parsed {
    Ok(a.write(&Command::SetMany { pairs: a.pairs()? }))
}

pub(super) fn del(a: &Arguments<'_>) -> Parsed {
    let keys = (0..a.len()).map(|index| a.key(index));
    let keys = keys.collect::<Result<_, _>>()?;
    Ok(a.write(&Command::Delete { keys }))
}

pub(super) fn getdel(a: &Arguments<'_>) -> Parsed {
    Ok(a.write(&Command::Take { key: a.key(0)? }))
}

pub(super) fn persist(a: &Arguments<'_>) -> Parsed {
    Ok(a.write(&Command::Persist { key: a.key(0)? }))
}

pub(super) fn flush(a: &Arguments<'_>) -> Parsed {
    match a.first() {
        Some(mode) if !is_one_of(mode, &["async", "sync"]) => Err(syntax_error()),
        _ => Ok(a.write(&Command::Clear)),
    }
}

/// `EXPIRE key time [NX | XX | GT | LT]` and the like.
pub(super) fn expire(a: &Arguments<'_>, since: ExpireBase, unit_millis: i64) -> Parsed {
    let only = expire_options(&a[2..])?;
    let millis = integer(&a[1])?.checked_mul(unit_millis);
    let millis = millis.ok_or_else(|| invalid_expire(a.spec.name))?;
    let key = a.key(0)?;
    Ok(match only {
        Some(only) => a.write(&Command::Expire {
            key,
            millis,
            since,
            only,
        }),
        None => a.change(move |a, trial| change::shorten(a, trial, since, millis)),
    })
}

/// Parses `[NX | XX | GT | LT]`. `XX` may stand beside `GT` or `LT`. Returns `None` for `XX LT`, which no condition of
/// the log expresses.
fn expire_options(words: &[Bytes]) -> Result<Option<ExpireCondition>, Answer> {
    let [mut nx, mut xx, mut gt, mut lt] = [false; 4];
    for word in words {
        match &word.to_ascii_lowercase()[..] {
            b"nx" => nx = true,
            b"xx" => xx = true,
            b"gt" => gt = true,
            b"lt" => lt = true,
            _ => {
                let option = word[..word.len().min(64)].escape_ascii();
                return Err(Answer::err(format_args!("Unsupported option {option}")));
            }
        }
    }
    match (nx, xx, gt, lt) {
        (true, false, false, false) => Ok(Some(ExpireCondition::None)),
        (true, ..) => Err(Answer::err(
            "NX and XX, GT or LT options at the same time are not compatible",
        )),
        (_, _, true, true) => Err(Answer::err(
            "GT and LT options at the same time are not compatible",
        )),
        // A key without an expiry expires after all others.
        (_, _, true, false) => Ok(Some(ExpireCondition::Later)),
        (_, false, false, true) => Ok(Some(ExpireCondition::Earlier)),
        (_, true, false, true) => Ok(None),
        (_, true, false, false) => Ok(Some(ExpireCondition::Some)),
        (false, false, false, false) => Ok(Some(ExpireCondition::Always)),
    }
}
