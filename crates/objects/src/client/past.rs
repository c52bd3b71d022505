//! The past of one object, from the archive of its cluster.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use quorate::archive::{Archive, LogReport, Moment, Offline};
use quorate::{ClusterMachine, FeedEntry, ReadLevel, encode_command};
use serde::{Deserialize, Serialize};

use super::Collection;
use super::key::decode_export;
use super::logged::{LoggedCommand, key_in};
use super::logs::Logs;
use crate::format::{Answer, Entry, Export, Query, Replacement};
use crate::{Object, ObjectError, ObjectLog};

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
    #[doc(hidden)]
    pub saved: SavedObject,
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

/// The stored form of a [`PastObject`], for another process of the same program.
#[doc(hidden)]
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedObject {
    pub key: String,
    export: Replacement,
}

impl SavedObject {
    pub const fn exists(&self) -> bool {
        self.export.is_some()
    }

    /// As [`PastObject::traffic_since`].
    pub async fn traffic_since<O>(
        &self,
        collection: &Collection<O>,
    ) -> Result<Traffic, ObjectError> {
        let then = self.export.as_ref().map(|export| export.header);
        let options = ReadLevel::Linearizable.into();
        let present = collection.logs.export(&self.key, options).await?;
        let now = present.reply.map(|export| export.header);
        let same = then.filter(|then| now.is_some_and(|now| now.born == then.born));
        let (now, before) = (now.unwrap_or_default(), same.unwrap_or_default());
        Ok(Traffic {
            sent: now.sent.saturating_sub(before.sent),
            received: now.received.saturating_sub(before.received),
            is_incomplete: then.is_some() && same.is_none(),
        })
    }

    /// As [`PastObject::restore`].
    pub async fn restore<O>(&self, collection: &Collection<O>) -> Result<(), ObjectError> {
        let content = self.export.clone();
        collection.logs.replace(&self.key, content).await
    }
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
        let name = ObjectLog::<O>::name_for(key)?;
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
            saved: SavedObject { key, export },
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
        self.saved.traffic_since(collection)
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
        self.saved.restore(collection)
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
        let found = search(
            archive,
            &ObjectLog::<O>::name_for(key)?,
            key,
            from,
            to,
            count,
        )
        .await?;
        let read = |entry: &FeedEntry<Bytes>| {
            let mut logged = LoggedCommand::read(O::NAME, &entry.command)?;
            logged.position = entry.position;
            logged.time = entry.time;
            Some(logged)
        };
        Ok(found.iter().filter_map(read).collect())
    }
}

async fn search(
    archive: &Archive,
    log: &str,
    key: &str,
    from: Moment,
    mut to: Moment,
    count: usize,
) -> Result<Vec<FeedEntry<Bytes>>, ObjectError> {
    // By the entry of a message, so that its further attempts are left out.
    let mut found = BTreeMap::new();
    let mut at_once = 200;
    loop {
        let entries = archive.last_commands(log, from, to, at_once).await?;
        for entry in entries.iter().rev() {
            let decoded = Entry::decode(&entry.command);
            if let Some(decoded) = decoded.filter(|decoded| key_in(decoded) == Some(key)) {
                let is_message = matches!(decoded, Entry::Deliver(..) | Entry::Fire(..));
                let call = (!is_message).then_some(entry.position);
                let message = is_message.then(|| entry.command.clone());
                found.insert((call, message), entry.clone());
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
            .field("key", &self.saved.key)
            .field("report", &self.report)
            .finish_non_exhaustive()
    }
}
