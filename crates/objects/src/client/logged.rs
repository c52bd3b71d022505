//! The entries of a log that concern one object, as an operator reads them.

use quorate::{Position, Timestamp};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format::{Entry, Message};
use crate::names::collection_of;
use crate::values;

/// The purpose of a [`LoggedCommand`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Action {
    /// A caller gives a command.
    Call,
    /// A caller deletes the object.
    Delete,
    /// A message arrives.
    Message,
    /// A timer arrives that the object has set for itself.
    Timer,
    /// A message or timer is set aside without a further try.
    SetAside,
    /// An operator repeats a message that was set aside.
    Repeat,
    /// An operator discards such a message.
    Discard,
    /// An operator gives the object an earlier state.
    Restore,
}

/// A command for one object in its log. One that has failed or was a repeat is among these, too.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LoggedCommand<C> {
    /// Its log index.
    pub position: Position,
    /// Its log time.
    pub time: Option<Timestamp>,
    /// Key of the object.
    pub key: String,
    /// Its purpose.
    pub action: Action,
    /// The collection and the key of the object that has sent it. `None` for a call.
    pub sender: Option<(String, String)>,
    /// The idempotency key of a call.
    pub idempotency_key: Option<String>,
    /// The command, or the reason for which this program cannot read it. `None` if the action has
    /// no command.
    pub command: Option<Result<C, String>>,
    /// The command as CBOR, which can be read without its type.
    pub cbor: Vec<u8>,
}

/// Returns the key of the object that an entry concerns.
pub(super) const fn key_in<'a>(entry: &Entry<'a>) -> Option<&'a str> {
    match entry {
        Entry::Call(call) => Some(call.key),
        Entry::Deliver(delivery, _) => Some(delivery.message.key),
        // A timer for another object only enters a queue here.
        Entry::Fire(timer, _) if timer.to.is_none() => Some(timer.message.key),
        Entry::Repeat(key, _) | Entry::Discard(key, _) | Entry::Replace { key, .. } => Some(*key),
        _ => None,
    }
}

impl<C: Serialize + DeserializeOwned> LoggedCommand<C> {
    /// Reads an entry of a log of this `collection`, such as [one to skip](quorate::SkippedCommand).
    /// Returns `None` unless it concerns one object. The result has no log index and no time.
    pub fn read(collection: &str, entry: &[u8]) -> Option<Self> {
        let entry = Entry::decode(entry)?;
        let mut logged = Self {
            position: Position::ZERO,
            time: None,
            key: key_in(&entry)?.to_owned(),
            action: Action::Delete,
            sender: None,
            idempotency_key: None,
            command: None,
            cbor: Vec::new(),
        };
        match entry {
            Entry::Call(call) => {
                logged.idempotency_key = call.once.map(|(key, _)| key.to_owned());
                if let Some(command) = call.command {
                    logged.set_command(Action::Call, command);
                }
            }
            Entry::Deliver(delivery, reason) => {
                let action = reason.map_or(Action::Message, |_| Action::SetAside);
                logged.set_message(action, collection_of(delivery.log), delivery.message);
            }
            Entry::Fire(timer, reason) => {
                let action = reason.map_or(Action::Timer, |_| Action::SetAside);
                logged.set_message(action, collection, timer.message);
            }
            Entry::Repeat(..) => logged.action = Action::Repeat,
            Entry::Discard(..) => logged.action = Action::Discard,
            _ => logged.action = Action::Restore,
        }
        Some(logged)
    }

    fn set_command(&mut self, action: Action, command: &[u8]) {
        self.action = action;
        self.command = Some(values::decode(command));
        self.cbor = values::cbor_in(command).to_vec();
    }

    fn set_message(&mut self, action: Action, collection: &str, message: Message<'_>) {
        self.sender = Some((collection.to_owned(), message.from.to_owned()));
        self.set_command(action, message.command);
    }
}
