//! Words of a request: limits of their length, and errors that several commands share.

use bytes::Bytes;

use super::answer::Answer;
use crate::server::config::Limits;
use crate::store::{Raw, parse_integer};

/// Limits of the keys and values in a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    pub(crate) key_bytes_max: usize,
    pub(crate) value_bytes_max: usize,
}

impl Sizes {
    pub(crate) const fn new(limits: &Limits) -> Self {
        Self {
            key_bytes_max: limits.key_bytes_max,
            value_bytes_max: limits.value_bytes_max,
        }
    }

    pub(crate) fn key<'a>(&self, key: &'a Bytes) -> Result<Raw<'a>, Answer> {
        within("key", key, self.key_bytes_max)
    }

    pub(crate) fn value<'a>(&self, value: &'a Bytes) -> Result<Raw<'a>, Answer> {
        within("value", value, self.value_bytes_max)
    }
}

fn within<'a>(what: &str, bytes: &'a Bytes, limit: usize) -> Result<Raw<'a>, Answer> {
    if bytes.len() > limit {
        let length = bytes.len();
        return Err(Answer::err(format_args!(
            "{what} of {length} bytes over the limit of {limit}"
        )));
    }
    Ok(Raw(bytes))
}

pub(crate) fn wrong_number(name: &str) -> Answer {
    Answer::err(format_args!(
        "wrong number of arguments for '{name}' command"
    ))
}

pub(crate) fn integer(bytes: &Bytes) -> Result<i64, Answer> {
    parse_integer(bytes).ok_or_else(|| Answer::err("value is not an integer or out of range"))
}

pub(crate) fn syntax_error() -> Answer {
    Answer::err("syntax error")
}

pub(crate) fn is_one_of(word: &[u8], words: &[&str]) -> bool {
    words
        .iter()
        .any(|one| word.eq_ignore_ascii_case(one.as_bytes()))
}
