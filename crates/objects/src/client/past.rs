//! The past of one object, from the archive of its cluster.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use quorate::archive::{Archive, LogReport, Moment, Offline};
use quorate::{ClusterMachine, FeedEntry, Position, Timestamp, encode_command};

use super::Collection;
use super::key::decode_export;
use super::logs::{Kind, Logs};
use crate::format::{Answer, Entry, Export, Message, Query, Replacement};
use crate::names::collection_of;
use crate::{Object, ObjectError, ObjectLog, values};

/// Size of one part of an upload. It has to fit into one request.
const PART_BYTES: usize = 512 << 10;
/// Number of the commands of a log that a search reads at once, at most.
const COMMANDS_AT_ONCE: usize = 50_000;

/// An object as it was at some moment.
pub struct PastObject<O> {
    /// Its state, in the latest version. `None` if the key had no object.
    pub state: Option<O>,
    /// The last entry of its log at that moment.
    pub report: LogReport,
    key: String,
    export: Replacement,
}

/// Numbers of the messages that an object has exchanged with others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Traffic {
    /// Messages that it has sent.
    pub sent: u64,
    /// Messages that it has received.
    pub received: u64,
    /// `true` if there may have been more, because the object was deleted in between.
    pub is_incomplete: bool,
}

/// A command for one object in its log. One that has failed or was a repeat is among these, too.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LoggedCommand<C> {
    /// Its log index.
    pub position: Position,
    /// Its log time.
    pub time: Option<Timestamp>,
    /// The collection and the key of the object that has sent it. `None` for a call.
    pub sender: Option<(String, String)>,
    /// The idempotency key of a call.
    pub idempotency_key: Option<String>,
    /// The command, or the reason for which this program cannot read it. `None` for a delete.
    pub command: Option<Result<C, String>>,
}

impl<O: Object> PastObject<O> {
    /// Reads an object from an archive. That builds the state of its whole log in the directory of
    /// `offline`, and needs no cluster. An index in `moment` is one of the key's log.
    ///
    /// # Errors
    /// [`ObjectError::Archive`] as for [`Archive::state`].
    pub async fn read(
        archive: &Archive,
        key: &str,
        moment: Moment,
        offline: &Offline,
    ) -> Result<Self, ObjectError> {
        let name = log_of::<O>(key)?;
        let log = archive
            .state::<ObjectLog<O>>(&name, moment, offline)
            .await?;
        let key = key.to_owned();
        let query = Query::Export {
            key: key.clone(),
            with_timers: true,
        };
        let Answer::Export(export) = log.answer_query(query) else {
            return Err(ObjectError::unexpected(log.report().point.position));
        };
        Ok(Self {
            state: export.as_ref().map(decode_export).transpose()?,
            report: log.report().clone(),
            key,
            export,
        })
    }

    /// Returns the messages that the object has sent and received since that moment.
    ///
    /// # Errors
    /// [`ObjectError`] if its log does not answer.
    pub fn traffic_since<'a>(
        &'a self,
        collection: &'a Collection<O>,
    ) -> impl Future<Output = Result<Traffic, ObjectError>> + Send + use<'a, O> {
        let then = self.export.as_ref().map(|export| export.header);
        let present = collection.logs.export(&self.key);
        async move {
            let now = present.await?.reply.map(|export| export.header);
            let same = then.filter(|then| now.is_some_and(|now| now.born == then.born));
            let (now, before) = (now.unwrap_or_default(), same.unwrap_or_default());
            Ok(Traffic {
                sent: now.sent.saturating_sub(before.sent),
                received: now.received.saturating_sub(before.received),
                is_incomplete: then.is_some() && same.is_none(),
            })
        }
    }

    /// Gives the object that state again, and the timers that it had set for itself, while all others
    /// serve. **That discards its later changes, and takes back no message or effect.** So look at
    /// [`Self::traffic_since`] first.
    ///
    /// # Errors
    /// As [`Key::execute`](crate::Key::execute). It is safe to repeat.
    pub fn restore<'a>(
        &'a self,
        collection: &'a Collection<O>,
    ) -> impl Future<Output = Result<(), ObjectError>> + Send + use<'a, O> {
        collection.logs.replace(&self.key, self.export.clone())
    }

    /// Returns the last `count` commands for a key between two moments, both included. It reads the
    /// commands of the key's log from the end, until it has found that many.
    ///
    /// # Errors
    /// [`ObjectError::Archive`] as for [`Archive::last_commands`].
    pub async fn commands(
        archive: &Archive,
        key: &str,
        from: Moment,
        to: Moment,
        count: usize,
    ) -> Result<Vec<LoggedCommand<O::Command>>, ObjectError> {
        let found = search(archive, &log_of::<O>(key)?, key, from, to, count).await?;
        let decode = |logged: LoggedCommand<Bytes>| LoggedCommand {
            command: (logged.command).map(|bytes| bytes.and_then(|bytes| values::decode(&bytes))),
            position: logged.position,
            time: logged.time,
            sender: logged.sender,
            idempotency_key: logged.idempotency_key,
        };
        Ok(found.into_iter().map(decode).collect())
    }
}

fn log_of<O: Object>(key: &str) -> Result<String, ObjectError> {
    let kind = Kind::of::<O>();
    Ok(kind.log_name(kind.place_of(key)?))
}

async fn search(
    archive: &Archive,
    log: &str,
    key: &str,
    from: Moment,
    mut to: Moment,
    count: usize,
) -> Result<Vec<LoggedCommand<Bytes>>, ObjectError> {
    // By the entry of a message, so that its further attempts are left out.
    let mut found = BTreeMap::new();
    let mut at_once = 200;
    loop {
        let entries = archive.last_commands(log, from, to, at_once).await?;
        for entry in entries.iter().rev() {
            if let Some(logged) = logged_for(key, log, entry) {
                let call = logged.sender.is_none().then_some(entry.position);
                let message = call.is_none().then(|| entry.command.clone());
                found.insert((call, message), logged);
            }
        }
        match entries.first() {
            Some(first) if entries.len() == at_once && found.len() < count => {
                to = Moment::before(first);
            }
            _ => break,
        }
        // One call returns at most 256 MiB.
        let bytes: usize = entries.iter().map(|entry| entry.command.len()).sum();
        if bytes < 8 << 20 {
            at_once = COMMANDS_AT_ONCE.min(4 * at_once);
        }
    }
    let mut found: Vec<_> = found.into_values().collect();
    found.sort_by_key(|logged| logged.position);
    Ok(found.split_off(found.len().saturating_sub(count)))
}

fn logged_for(key: &str, log: &str, entry: &FeedEntry<Bytes>) -> Option<LoggedCommand<Bytes>> {
    let sent = |log, message: Message<'_>| {
        let sender = (collection_of(log).to_owned(), message.from.to_owned());
        (Some(sender), Some(Bytes::copy_from_slice(message.command)))
    };
    let mut idempotency_key = None;
    let (sender, command) = match Entry::decode(&entry.command)? {
        Entry::Call(call) if call.key == key => {
            idempotency_key = call.once.map(|(key, _)| key.to_owned());
            (None, call.command.map(Bytes::copy_from_slice))
        }
        Entry::Deliver(delivery, None) if delivery.message.key == key => {
            sent(delivery.log, delivery.message)
        }
        Entry::Fire(timer, None) if timer.to.is_none() && timer.message.key == key => {
            sent(log, timer.message)
        }
        _ => return None,
    };
    Some(LoggedCommand {
        position: entry.position,
        time: entry.time,
        sender,
        idempotency_key,
        command: command.map(Ok),
    })
}

impl Logs {
    async fn replace(&self, key: &str, mut content: Replacement) -> Result<(), ObjectError> {
        let in_force = self.counts_of(self.kind.place_of(key)?).await?.version;
        if let Some(Export { header, state, .. }) = &mut content
            && header.version < in_force
        {
            *state = (self.kind.versions.convert(header.version, state)?.bytes).into();
            header.version = self.kind.versions.latest.version;
        }
        let content = encode_command(&content);
        let upload = quorate::random().max(1);
        let parts = (0..).zip(content.chunks(PART_BYTES));
        let parts = parts.map(|(part, bytes)| Entry::Upload {
            upload,
            part,
            bytes,
        });
        let entries: Vec<_> = parts.chain([Entry::Replace { key, upload }]).collect();
        for entry in entries {
            if !self.order_for(key, entry).await? {
                let why = "another object of this log is being restored".to_owned();
                return Err(ObjectError::Overloaded(why));
            }
        }
        Ok(())
    }
}

impl<O> fmt::Debug for PastObject<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PastObject")
            .field("key", &self.key)
            .field("report", &self.report)
            .finish_non_exhaustive()
    }
}
