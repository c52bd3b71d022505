//! Keys of a request, and the hash slot that they need.

use super::answer::Answer;
use super::item::Item;
use super::{Alone, Request};
use crate::store::{Command, slot_of};

/// Part of a data set that a request needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Aim {
    /// It does not concern the data, or names no key.
    #[default]
    Nothing,
    /// It concerns all keys of a data set that may have several shards.
    AllKeys,
    /// Its keys are in this slot. All requests on a data set that does not speak Redis Cluster count as in slot 0.
    Slot(u16),
}

impl Aim {
    /// Returns the aim of a request, or `CROSSSLOT`.
    pub(crate) fn of(request: &Request, is_cluster: bool) -> Result<Self, Answer> {
        let mut aim = Ok(Self::Nothing);
        let mut add = |key: Option<&[u8]>| {
            let next = key.map_or(Self::AllKeys, |key| Self::Slot(slot_of(key)));
            aim = aim.clone().and_then(|aim| aim.with(next));
            aim.is_ok()
        };
        match request {
            Request::Write(_)
            | Request::Read(..)
            | Request::Evaluate(_)
            | Request::Alone(Alone::Watch(_))
                if !is_cluster =>
            {
                return Ok(Self::Slot(0));
            }
            Request::Write(write) => command_keys(&write.command, &mut add),
            Request::Read(read, _) => read.all_keys(&mut add),
            Request::Evaluate(item) => item.all_keys(&mut add),
            Request::Alone(Alone::Watch(keys)) => keys.iter().all(|key| add(Some(key))),
            Request::Ready(_) | Request::Unfit(_) | Request::Alone(_) => true,
        };
        aim
    }

    /// Returns the aim of a transaction with both. A command about all keys then covers the shard of the others.
    pub(crate) fn with(self, other: Self) -> Result<Self, Answer> {
        match (self, other) {
            (Self::Slot(one), Self::Slot(other)) if one != other => Err(Answer::Error(
                "CROSSSLOT Keys in request don't hash to the same slot".into(),
            )),
            (Self::Slot(_), _) | (_, Self::Nothing) => Ok(self),
            _ => Ok(other),
        }
    }
}

/// Test of a key. It gets `None` for a command about all keys.
pub(crate) type KeyTest<'a> = dyn FnMut(Option<&[u8]>) -> bool + 'a;

fn command_keys(command: &[u8], test: &mut KeyTest<'_>) -> bool {
    Command::decode(command).is_none_or(|command| command.all_keys(test))
}

impl Item {
    /// Returns `true` if `test` holds for each key that it names. A script without keys may use any.
    pub(crate) fn all_keys(&self, test: &mut KeyTest<'_>) -> bool {
        match self {
            Self::Ready(_) => true,
            Self::Write(command, _) => command_keys(command, test),
            Self::Read(read) => read.all_keys(test),
            Self::Change(change) => change.keys().all(|key| test(Some(key))),
            Self::Call(call) if call.keys().is_empty() => test(None),
            Self::Call(call) => call.keys().iter().all(|key| test(Some(key))),
            Self::Exec(block) => block.all_keys(test),
        }
    }
}
