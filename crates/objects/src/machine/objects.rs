//! One command of one object, whoever has sent it.

use std::borrow::Cow;
use std::io;

use quorate::{ApplyContext, Position};

use super::{Machine, keys};
use crate::code::{Fault, Run, State};
use crate::context::{Action, Actions, Facts};
use crate::format::{Failure, Header, Message};
use crate::names::{Id, collection_of};

/// Length of the longest header: a version and three numbers.
const HEADER_BYTES_MAX: usize = 3 + 3 * 10;
/// Size of a queue, or of the effects with one name, from which on calls cannot add to it.
pub(super) const BACKLOG_BYTES_MAX: u64 = 64 << 20;

impl Machine {
    /// Splits the row of an object into its header, and its state in the version that is in force.
    pub(super) fn in_force<'a>(&self, row: &'a [u8]) -> Result<(Header, Cow<'a, [u8]>), Fault> {
        let (header, state): (Header, _) = keys::split(row)?;
        if header.version == self.summary.version {
            return Ok((header, state.into()));
        }
        let converted = self.versions.convert(header.version, state)?;
        Ok((header, converted.bytes.into()))
    }

    pub(super) fn header_of(&self, key: &str) -> io::Result<Option<Header>> {
        let row = self.store.get(&keys::object(key))?;
        row.map(|row| keys::read(&row)).transpose()
    }

    /// Returns `true` if a key has no object, or one that began behind `position`.
    pub(super) fn is_deleted_since(&self, key: &str, position: Position) -> io::Result<bool> {
        let header = self.header_of(key)?;
        Ok(header.is_none_or(|header| header.born > position))
    }

    /// Applies a command, and returns its reply. A [`Fault::Command`] has changed nothing.
    pub(super) fn run(&mut self, facts: Facts<'_>, command: &[u8]) -> Result<Vec<u8>, Fault> {
        let mut state = std::mem::take(&mut self.state);
        let outcome = self.run_into(facts, command, &mut state);
        self.state = state;
        outcome
    }

    fn run_into(
        &mut self,
        facts: Facts<'_>,
        command: &[u8],
        state: &mut State,
    ) -> Result<Vec<u8>, Fault> {
        let mut actions = Actions::default();
        let (former, reply) = self.try_command(facts, command, state, &mut actions)?;
        if facts.sender.is_none() {
            self.check_room(&actions)?;
        }
        let mut header = former.unwrap_or(Header {
            born: facts.at.position,
            ..Header::default()
        });
        let is_own = |sender: crate::Sender<'_>| {
            sender.key == facts.key && sender.collection == self.collection()
        };
        header.received += u64::from(facts.sender.is_some_and(|sender| !is_own(sender)));
        header.sent += self.perform(facts, &actions)?;
        if actions.deletes {
            self.delete(facts.at, facts.key)?;
        } else {
            self.put_object(facts.key, former, header, state)?;
            self.on_change(facts.at.position, facts.key);
        }
        Ok(reply)
    }

    /// Runs a command without storing anything. Returns the object's former header, and the reply.
    fn try_command(
        &self,
        facts: Facts<'_>,
        command: &[u8],
        after: &mut State,
        actions: &mut Actions,
    ) -> Result<(Option<Header>, Vec<u8>), Fault> {
        let code = self.versions.get(self.summary.version)?;
        let row = self.store.get(&keys::object(facts.key))?;
        let (header, before) = row
            .as_deref()
            .map(|row| self.in_force(row))
            .transpose()?
            .unzip();
        let before = before.as_deref();
        let reply = (code.apply)(&mut Run {
            facts,
            before,
            command,
            after,
            actions,
        })?;
        actions.failure.take().map_or(Ok(()), Err)?;
        // A conversion or a lower limit may have left it too large, and it must be able to shrink.
        let limit = code.bytes_max.max(before.map_or(0, <[u8]>::len));
        Failure::unless_within("the object", after.bytes.len(), limit)?;
        Failure::unless_within("the reply", reply.len(), code.bytes_max)?;
        Ok((header, reply))
    }

    /// Refuses a call that adds to a full backlog. Messages are never refused, because two full
    /// queues could then block each other for good.
    fn check_room(&self, actions: &Actions) -> Result<(), Failure> {
        for action in &actions.list {
            let (bytes, what, name) = match action {
                Action::Send(to, _) => {
                    let queue = self.summary.queues.get(&to.log);
                    (queue.map(|queue| queue.bytes), "messages to", &*to.log)
                }
                Action::Effect(name, _) => {
                    let effects = self.summary.effects.get(*name);
                    (effects.map(|effects| effects.bytes), "effects", *name)
                }
                Action::SetTimer(..) | Action::Cancel(_) => continue,
            };
            if bytes >= Some(BACKLOG_BYTES_MAX) {
                return Err(Failure::Full(format!("too many {what} {name:?} wait")));
            }
        }
        Ok(())
    }

    /// Stores all that a command has sent. Returns the number of its messages to objects.
    fn perform(&mut self, facts: Facts<'_>, actions: &Actions) -> io::Result<u64> {
        let mut sent = 0;
        for (part, action) in (0..).zip(&actions.list) {
            let index = facts.at.position.0;
            let id = Id { index, part };
            let from = facts.key;
            match action {
                Action::Send(to, command) => {
                    let key = &to.key;
                    self.enqueue(&to.log, id, Message { from, key, command })?;
                    sent += 1;
                }
                Action::SetTimer(due, to, command) => {
                    let key = to.as_ref().map_or(from, |to| &to.key);
                    let log = to.as_ref().map(|to| &*to.log);
                    self.set_timer(*due, id, log, Message { from, key, command })?;
                    sent += u64::from(to.is_some());
                }
                Action::Cancel(timer) => self.cancel_timer(from, *timer)?,
                Action::Effect(name, value) => self.add_effect(name, id, from, value)?,
            }
        }
        Ok(sent)
    }

    /// Stores an object in the version that is in force, in place of the one with a `former` header.
    pub(super) fn put_object(
        &mut self,
        key: &str,
        former: Option<Header>,
        mut header: Header,
        state: &State,
    ) -> io::Result<()> {
        header.version = self.summary.version;
        let mut buffer = [0; HEADER_BYTES_MAX];
        let bytes = postcard::to_slice(&header, &mut buffer).map_err(io::Error::other)?;
        let hash = xxhash_rust::xxh3::xxh3_64_with_seed(bytes, state.hash);
        let parts = [bytes, state.bytes.as_slice()];
        match former {
            Some(_) => self.store.put(keys::object(key), hash, &parts)?,
            None => self.store.add(keys::object(key), hash, &parts)?,
        }
        self.summary.objects += 1;
        self.count_out(former);
        Ok(())
    }

    /// Returns `false` if there is no such object.
    pub(super) fn delete(&mut self, at: ApplyContext, key: &str) -> io::Result<bool> {
        let former = self.header_of(key)?;
        self.cancel_own_timers(key)?;
        if former.is_some() {
            self.store.remove(keys::object(key))?;
            self.count_out(former);
            self.on_change(at.position, key);
        }
        Ok(former.is_some())
    }

    fn count_out(&mut self, header: Option<Header>) {
        let Some(header) = header else { return };
        self.summary.objects -= 1;
        if let Some(rest) = &mut self.summary.unconverted
            && rest.version == header.version
        {
            rest.objects -= 1;
            if rest.objects == 0 {
                self.summary.unconverted = None;
                self.waker.notify_one();
            }
        }
    }

    pub(super) fn on_change(&mut self, position: Position, key: &str) {
        self.summary.last_change = position;
        self.changes.add(position, key);
    }

    pub(super) fn collection(&self) -> &str {
        collection_of(&self.summary.log)
    }
}
