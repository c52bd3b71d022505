//! Arguments of a command: limits of their length, and errors that several commands share.

use std::ops::Deref;

use bytes::Bytes;

use super::answer::Answer;
use super::table::CommandSpec;
use crate::server::config::Limits;
use crate::store::{Raw, parse_integer};

/// The words after the name of a command, as its parser gets them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arguments<'a> {
    pub(crate) spec: &'static CommandSpec,
    pub(crate) words: &'a [Bytes],
    pub(crate) sizes: &'a Sizes,
}

impl<'a> Arguments<'a> {
    /// Returns the word at `index` as a key to write.
    pub(crate) fn key(&self, index: usize) -> Result<Raw<'a>, Answer> {
        self.sizes.key(&self.words[index])
    }

    /// Returns the word at `index` as a value to write.
    pub(crate) fn value(&self, index: usize) -> Result<Raw<'a>, Answer> {
        self.sizes.value(&self.words[index])
    }

    /// Returns all words as pairs of key and value.
    pub(crate) fn pairs(&self) -> Result<Vec<(Raw<'a>, Raw<'a>)>, Answer> {
        if !self.len().is_multiple_of(2) {
            return Err(wrong_number(self.spec.name));
        }
        let pair = |index| Ok((self.key(index)?, self.value(index + 1)?));
        (0..self.len()).step_by(2).map(pair).collect()
    }
}

impl Deref for Arguments<'_> {
    type Target = [Bytes];

    fn deref(&self) -> &[Bytes] {
        self.words
    }
}

/// Replaces words by copies, so that they no longer hold on to the buffer that they came in.
pub(crate) fn detach<'a>(words: impl IntoIterator<Item = &'a mut Bytes>) {
    for word in words {
        *word = Bytes::copy_from_slice(word);
    }
}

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
