//! The names by which commands mean collections, their objects and their logs.

use std::fmt;

use super::calls::Calls;
use crate::Result;
use crate::advice::argument;
use crate::failure::{Failure, SETTINGS};
use crate::machines::Machines;

/// Said before each command that gives one log of a collection a state of its own.
pub(crate) const BREAKS_MESSAGES: &str = "Messages can be lost, or can have arrived although their \
    sender no longer knows them. `status` then counts both.";

/// A collection, or one of its objects.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) calls: &'static dyn Calls,
    /// Empty for the whole collection.
    pub(crate) key: &'a str,
}

impl<'a> Target<'a> {
    /// Fails unless it is one object.
    pub(crate) fn object(self) -> Result<Self> {
        if !self.key.is_empty() {
            return Ok(self);
        }
        let name = self.calls.name();
        Err(Failure::new(
            SETTINGS,
            format_args!(
                "{name:?} is a collection: name one of its objects as {name}/KEY. `keys {name}` \
                 lists them"
            ),
        ))
    }

    /// Fails unless it is a whole collection.
    pub(crate) fn collection(self) -> Result<&'static dyn Calls> {
        if self.key.is_empty() {
            return Ok(self.calls);
        }
        let name = self.calls.name();
        Err(Failure::new(
            SETTINGS,
            format_args!("that command is for a whole collection: name {name}, without a key"),
        ))
    }

    pub(crate) const fn with_key(self, key: &'a str) -> Self {
        Self { key, ..self }
    }

    /// Returns its name for commands.
    pub(crate) fn path(self) -> String {
        match self.key {
            "" => self.calls.name().to_owned(),
            key => format!("{}/{key}", self.calls.name()),
        }
    }

    /// Returns that name as one word of a shell.
    pub(crate) fn word(self) -> String {
        argument(&self.path())
    }
}

impl fmt::Display for Target<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = match self.key {
            "" => "collection",
            _ => "object",
        };
        write!(f, "{noun} {:?}", self.path())
    }
}

impl Machines {
    /// Reads `COLLECTION` or `COLLECTION/KEY`. The name of a collection has no slash.
    pub(crate) fn target<'a>(&self, name: &'a str) -> Option<Target<'a>> {
        let (collection, key) = name.split_once('/').unwrap_or((name, ""));
        let calls = self.get(collection).ok()?.collection()?;
        Some(Target { calls, key })
    }

    /// Does the same for a command that takes no log.
    pub(crate) fn only_target<'a>(&self, name: &'a str) -> Result<Target<'a>> {
        self.target(name).ok_or_else(|| {
            let known: Vec<_> = self.collections().map(Calls::name).collect();
            Failure::refused(format_args!(
                "{name:?} is in none of the collections of this program, which has {known:?}"
            ))
        })
    }

    /// Returns the collection that has a log with this name.
    pub(crate) fn collection_of_log(&self, name: &str) -> Option<&'static dyn Calls> {
        let (collection, _) = name.rsplit_once('.')?;
        let calls = self.get(collection).ok()?.collection()?;
        let mut logs = calls.log_names().into_iter();
        logs.any(|log| log == name).then_some(calls)
    }

    /// Fails for a log of a collection, whose state has no form but its objects.
    pub(crate) fn check_has_no_objects(&self, log: &str) -> Result {
        self.collection_of_log(log).map_or(Ok(()), |calls| {
            Err(Failure::refused(format_args!(
                "log {log:?} has objects: name one of them as {}/KEY",
                calls.name()
            )))
        })
    }
}
