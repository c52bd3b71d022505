//! Calls to a collection, from a host or from another process.

mod key;
pub(crate) mod logged;
pub(crate) mod logs;
mod orders;
#[cfg(feature = "archive")]
pub(crate) mod past;
mod watch;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use futures_util::future::try_join_all;
use quorate::{Cluster, ClusterClient};

pub use self::key::Key;
use self::logs::{Kind, Logs, Pending, Source, unpack};
pub use self::orders::SetAside;
pub use self::watch::Watch;
use crate::format::{Answer, Counts, Listed, Query};
use crate::{Object, ObjectError};

/// Number of the keys that one log returns at once.
const PAGE_KEYS_MAX: usize = 10_000;

/// All objects of the type `O` in a cluster.
///
/// It connects when it is first used, waits up to 15 s for logs that are still being created, and
/// follows a restore. Keep one for the process: clones are cheap, and their watches share their work.
///
/// Calls wait for elections and moves, as those of a [`quorate::Client`] do. A call that only reads
/// is safe to cancel. A cancelled command may still be applied, at most once.
pub struct Collection<O> {
    logs: Arc<Logs>,
    object: PhantomData<fn() -> O>,
}

impl<O: Object> Collection<O> {
    /// Returns the collection on a host whose [`Objects`](crate::Objects) have it.
    pub fn new(host: &Cluster) -> Self {
        Self::of(Source::Host(host.clone()))
    }

    /// Returns the collection for a process that is no host.
    pub fn remote(client: &ClusterClient) -> Self {
        Self::of(Source::Remote(client.clone()))
    }

    fn of(source: Source) -> Self {
        Self {
            logs: Logs::new(Kind::of::<O>(), source),
            object: PhantomData,
        }
    }

    /// Returns the object with this key, which need not exist yet. A key is any text of 1 to 1,024
    /// bytes. The calls refuse any other.
    pub const fn key<'a>(&'a self, key: &'a str) -> Key<'a, O> {
        Key::new(self, key)
    }

    /// Returns up to `limit` keys that begin with `prefix`, in the order of their bytes. To get the
    /// next ones, pass the last key as `after`. Only the end of the list has fewer.
    ///
    /// Each log is read at a moment of its own. It reads the objects, too, so a large one takes longer.
    ///
    /// # Errors
    /// [`ObjectError`] if one of the logs does not answer.
    pub async fn keys(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Listed>, ObjectError> {
        self.logs.keys(prefix, after, limit).await
    }

    /// Returns the `count` largest objects, the largest first. It reads all objects.
    ///
    /// # Errors
    /// As [`Self::keys`].
    pub async fn largest(&self, count: usize) -> Result<Vec<Listed>, ObjectError> {
        self.logs.largest(count).await
    }

    /// Returns the numbers of its objects, messages, timers and effects.
    ///
    /// # Errors
    /// As [`Self::keys`].
    pub async fn counts(&self) -> Result<Counts, ObjectError> {
        self.logs.counts().await
    }

    /// Returns the names of its logs, such as `wallets.1of8`, for orders to the cluster.
    pub fn log_names(&self) -> Vec<String> {
        self.logs.kind.log_names().collect()
    }
}

/// Some keys of one log, and the one with which its list goes on.
type Page = (Vec<Listed>, Option<String>);

impl Logs {
    async fn page(
        &self,
        place: u16,
        prefix: &str,
        from: &str,
        limit: usize,
    ) -> Result<Page, ObjectError> {
        let query = Query::Keys {
            prefix: prefix.to_owned(),
            from: from.to_owned(),
            limit: limit.min(PAGE_KEYS_MAX) as u32,
        };
        let answer = self.read(place, None, query).await?;
        Ok(unpack!(answer, Answer::Keys(keys, next) => (keys, next)))
    }

    fn keys<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> Pending<'a, Vec<Listed>> {
        Box::pin(async move {
            let mut found = Vec::new();
            let mut from = Some(after.map_or_default(|key| format!("{key}\0")));
            while let Some(start) = from.filter(|_| found.len() < limit) {
                // The keys are spread evenly, so twice a log's share is mostly enough.
                let share = 2
                    * ((limit - found.len()) / usize::from(self.kind.logs)).min(PAGE_KEYS_MAX)
                    + 8;
                let pages =
                    (0..self.kind.logs).map(|place| self.page(place, prefix, &start, share));
                let pages = try_join_all(pages).await?;
                // From there on, one log may have keys that it has not returned yet.
                from = pages.iter().filter_map(|(_, next)| next.clone()).min();
                let known = found.len();
                let keys = pages.into_iter().flat_map(|(keys, _)| keys);
                found.extend(keys.filter(|one| from.as_ref().is_none_or(|end| one.key < *end)));
                found[known..].sort_unstable_by(|one, other| one.key.cmp(&other.key));
            }
            found.truncate(limit);
            Ok(found)
        })
    }

    fn largest(&self, count: usize) -> Pending<'_, Vec<Listed>> {
        Box::pin(async move {
            let mut largest = Vec::new();
            for place in 0..self.kind.logs {
                let mut from = Some(String::new());
                while let Some(start) = from {
                    let (keys, next) = self.page(place, "", &start, PAGE_KEYS_MAX).await?;
                    from = next;
                    largest.extend(keys);
                    largest.sort_by_key(|one| std::cmp::Reverse(one.bytes));
                    largest.truncate(count);
                }
            }
            Ok(largest)
        })
    }

    pub(crate) fn counts(&self) -> Pending<'_, Counts> {
        Box::pin(async move {
            let all = try_join_all((0..self.kind.logs).map(|place| self.counts_of(place))).await?;
            let sum = |number: fn(&Counts) -> u64| all.iter().map(number).sum();
            let lowest = |version: fn(&Counts) -> u16| all.iter().map(version).min().unwrap_or(1);
            Ok(Counts {
                version: lowest(|counts| counts.version),
                renewed: lowest(|counts| counts.renewed),
                objects: sum(|counts| counts.objects),
                unconverted: sum(|counts| counts.unconverted),
                bytes: sum(|counts| counts.bytes),
                queued: sum(|counts| counts.queued),
                timers: sum(|counts| counts.timers),
                effects: sum(|counts| counts.effects),
                failing_effects: sum(|counts| counts.failing_effects),
                set_aside: sum(|counts| counts.set_aside),
                lost: sum(|counts| counts.lost),
                unsent: sum(|counts| counts.unsent),
            })
        })
    }
}

impl<O> Clone for Collection<O> {
    fn clone(&self) -> Self {
        Self {
            logs: Arc::clone(&self.logs),
            object: PhantomData,
        }
    }
}

impl<O> fmt::Debug for Collection<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Collection")
            .field(&self.logs.kind.name)
            .finish()
    }
}
