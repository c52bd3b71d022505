//! Orders of an operator for a whole collection.

use std::ops::Range;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::logs::{Logs, Pending, unpack};
use super::{Collection, Key};
use crate::courier::steps::SKIPPED;
use crate::format::{Answer, Aside, Entry, Query, Reply};
use crate::names::{Id, collection_of};
use crate::{Object, ObjectError, values};

/// A message that its object could not apply. It waits until it is repeated or discarded, while
/// later messages pass it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SetAside<C> {
    /// Key of the receiver.
    pub key: String,
    /// Its id among the messages for that key.
    pub id: Id,
    /// Collection of the sender.
    pub sender_collection: String,
    /// Key of the sender.
    pub sender_key: String,
    /// The command, or the reason for which this program cannot read it.
    pub command: Result<C, String>,
    /// The command as CBOR, which can be read without its type.
    pub cbor: Vec<u8>,
    /// The reason for which it was set aside.
    pub reason: String,
    /// `true` if it has stopped its log. A repeat does so again, unless a release has mended that.
    pub was_skipped: bool,
}

fn read_aside<C: Serialize + DeserializeOwned>((id, row): &(Id, Bytes)) -> Option<SetAside<C>> {
    let aside: Aside<'_> = postcard::from_bytes(row).ok()?;
    Some(SetAside {
        key: aside.message.key.to_owned(),
        id: *id,
        sender_collection: collection_of(aside.log).to_owned(),
        sender_key: aside.message.from.to_owned(),
        command: values::decode(aside.message.command),
        cbor: values::cbor_in(aside.message.command).to_vec(),
        reason: aside.reason.to_owned(),
        was_skipped: aside.reason == SKIPPED,
    })
}

impl<O: Object> Key<'_, O> {
    /// Returns up to `limit` of the messages to this object that are set aside.
    ///
    /// # Errors
    /// [`ObjectError`] if its log does not answer.
    pub async fn set_aside(self, limit: usize) -> Result<Vec<SetAside<O::Command>>, ObjectError> {
        let logs = &self.collection.logs;
        let place = logs.kind.place_of(self.key)?;
        let rows = logs.set_aside(place..place + 1, Some(self.key), limit);
        Ok(rows.await?.iter().filter_map(read_aside).collect())
    }
}

impl<O: Object> Collection<O> {
    /// Puts [`Object::VERSION`] in force, as [`quorate::Cluster::switch_version`] does. **That is
    /// final.** Each object is converted when it is next used, or else in the background. Once the
    /// health says so, a later release can drop [`Object::FORMER`].
    ///
    /// It first makes a [trial](Self::try_conversion). Returns `false` if the switch waits for a
    /// host that is silent or has an older program.
    ///
    /// # Errors
    /// As that trial, or [`ObjectError::Invalid`] outside a host. Nothing is switched then.
    pub async fn switch_version(&self) -> Result<bool, ObjectError> {
        self.logs.switch_version().await
    }

    /// Converts all objects of the former version on trial, and changes nothing.
    ///
    /// # Errors
    /// [`ObjectError::Version`] with the first key that cannot be converted, or if a host that
    /// answers for a log does not have [`Object::VERSION`] yet.
    pub async fn try_conversion(&self) -> Result<(), ObjectError> {
        self.logs.try_conversion().await
    }

    /// Erases deleted objects from the files of all hosts, as [`quorate::Cluster::erase`] does. Each
    /// log in turn writes its objects again, and takes no calls meanwhile.
    ///
    /// # Errors
    /// As that call, or [`ObjectError::Invalid`] outside a host. [`ObjectError::NotErased`] if effects
    /// of deleted objects still wait, or messages to them are set aside. It is safe to repeat.
    pub async fn erase(&self) -> Result<(), ObjectError> {
        let host = self.logs.host()?;
        let mut effects = 0;
        let mut set_aside = 0;
        for (place, name) in (0..).zip(self.log_names()) {
            // Before, because what ends during the erasure stays in free pages.
            let answer = self.logs.ask(place, Query::Leftovers).await?;
            let left = unpack!(answer, Answer::Leftovers(effects, aside) => (effects, aside));
            effects += left.0;
            set_aside += left.1;
            host.erase(&name).await?;
        }
        if effects + set_aside > 0 {
            return Err(ObjectError::NotErased { effects, set_aside });
        }
        Ok(())
    }

    /// Returns up to `limit` of the messages to its objects that are set aside.
    ///
    /// # Errors
    /// As [`Self::keys`].
    pub async fn set_aside(&self, limit: usize) -> Result<Vec<SetAside<O::Command>>, ObjectError> {
        let rows = self.logs.set_aside(0..O::LOGS, None, limit).await?;
        Ok(rows.iter().filter_map(read_aside).collect())
    }

    /// Applies a message that is [set aside](Self::set_aside) for this key. Returns `false` if there
    /// is no such message.
    ///
    /// # Errors
    /// As [`Key::execute`](crate::Key::execute). The message then stays aside.
    pub async fn repeat(&self, key: &str, id: Id) -> Result<bool, ObjectError> {
        self.logs.order_for(key, Entry::Repeat(key, id)).await
    }

    /// Drops such a message for good. Returns `false` if there is no such message.
    ///
    /// # Errors
    /// [`ObjectError`] if its log does not answer.
    pub async fn discard(&self, key: &str, id: Id) -> Result<bool, ObjectError> {
        self.logs.order_for(key, Entry::Discard(key, id)).await
    }

    /// Sets the [numbers](crate::Counts::lost) of lost and unsent messages to zero, so that the
    /// health no longer names them.
    ///
    /// # Errors
    /// As [`Self::keys`].
    pub async fn acknowledge_losses(&self) -> Result<(), ObjectError> {
        for place in 0..O::LOGS {
            let entry = Entry::AcknowledgeLosses.encode();
            self.logs.propose(place, entry).await?;
        }
        Ok(())
    }
}

impl Logs {
    /// Gives an order to the log of a key. Returns `false` if it had nothing to do.
    pub(super) async fn order_for(&self, key: &str, entry: Entry<'_>) -> Result<bool, ObjectError> {
        let applied = self.propose(self.kind.place_of(key)?, entry.encode());
        Ok(unpack!(applied.await?, Reply::Done(is_done) => is_done))
    }

    fn set_aside<'a>(
        &'a self,
        places: Range<u16>,
        key: Option<&'a str>,
        limit: usize,
    ) -> Pending<'a, Vec<(Id, Bytes)>> {
        let is_wanted = move |(_, row): &(Id, Bytes)| {
            let aside = postcard::from_bytes::<Aside<'_>>(row);
            aside.is_ok_and(|aside| key.is_none_or(|key| key == aside.message.key))
        };
        Box::pin(async move {
            let mut all = Vec::new();
            for place in places {
                let mut after = Some(Id::default());
                while let Some(last) = after.filter(|_| all.len() < limit) {
                    let answer = self.ask(place, Query::SetAside(last)).await?;
                    let rows = unpack!(answer, Answer::SetAside(rows) => rows);
                    after = rows.last().map(|(id, _)| *id);
                    all.extend(rows.into_iter().filter(is_wanted));
                }
            }
            all.truncate(limit);
            Ok(all)
        })
    }

    fn switch_version(&self) -> Pending<'_, bool> {
        Box::pin(async move {
            let host = self.host()?;
            if host.catalog().version_of(self.kind.name).max(1) < self.kind.versions.latest.version
            {
                self.try_conversion().await?;
            }
            Ok((self.kind.switch)(host.clone()).await?)
        })
    }

    async fn try_conversion(&self) -> Result<(), ObjectError> {
        let version = self.kind.versions.latest.version;
        for place in 0..self.kind.logs {
            let mut from = Some(String::new());
            while let Some(start) = from {
                let tried = self.ask(place, Query::TryConversion(version, start)).await;
                let tried = tried.map_err(|error| match error {
                    ObjectError::Invalid(why) => ObjectError::Version(format!(
                        "the trial of version {version} has failed, because of {why}"
                    )),
                    other => other,
                })?;
                from = unpack!(tried, Answer::Tried(next) => next);
            }
        }
        Ok(())
    }
}
