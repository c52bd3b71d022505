//! The query of equal watches, which runs once for all that wait for it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Position, ReadLevel};
use quorate_node::Applied;
use quorate_node::runtime::knob::Knob;
use quorate_node::runtime::lock;
use tokio::time::{Instant, sleep_until};

use super::ClientError;
use super::members::Members;

/// Shortest pause between two queries. It is at least as long as the last query took, so that a
/// watch leaves a busy log its time.
pub(super) const QUERY_GAP: Duration = Duration::from_millis(20);

/// Number of the queries on one log from which on a comparison is worth its further round trip.
const COMPARED_FROM: Knob = Knob::new("watches that are compared", 16, 1);

/// Answer, and the time before which the query does not run again.
pub(super) type Seen = (Applied<Bytes>, Instant);

/// Queries of the watches on one log.
#[derive(Default)]
pub(super) struct SharedQueries(Mutex<HashMap<Bytes, Weak<SharedQuery>>>);

pub(super) struct SharedQuery {
    pub(super) bytes: Bytes,
    /// `true` once a member has said that it runs on a view of the state.
    pub(super) needs_view: AtomicBool,
    /// Number of the reads that have begun.
    begun: AtomicU64,
    /// Locked during a read. Only tasks do that, so a caller who is not polled holds up nobody.
    last: tokio::sync::Mutex<Option<Read>>,
}

/// Level of a read. An answer at a later one also serves for an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Local,
    OfPolicy,
}

struct Read {
    number: u64,
    level: Level,
    outcome: Result<Seen, ClientError>,
}

impl SharedQueries {
    /// Returns `true` if it pays to [compare](super::quiet_watches) `query` together with the others.
    pub(super) fn are_compared(&self, query: &SharedQuery) -> bool {
        !query.needs_view.load(Ordering::Relaxed) && lock(&self.0).len() >= COMPARED_FROM.get()
    }

    pub(super) fn get(&self, bytes: Bytes) -> Arc<SharedQuery> {
        let mut all = lock(&self.0);
        if let Some(query) = all.get(&bytes).and_then(Weak::upgrade) {
            return query;
        }
        if all.len() == all.capacity() {
            all.retain(|_, query| query.strong_count() > 0);
        }
        let query = Arc::new(SharedQuery {
            bytes: bytes.clone(),
            needs_view: AtomicBool::new(false),
            begun: AtomicU64::new(0),
            last: tokio::sync::Mutex::default(),
        });
        all.insert(bytes, Arc::downgrade(&query));
        query
    }
}

impl SharedQuery {
    /// Reads for one watch, from a state that has the entry `after`.
    pub(super) async fn read_alone(
        &self,
        members: &Members,
        level: Level,
        after: Position,
    ) -> Result<Seen, ClientError> {
        let (answer, took) = match level {
            Level::Local => {
                members
                    .timed_read(ReadLevel::Local.after(after), &self.bytes)
                    .await?
            }
            Level::OfPolicy => members.timed_query(after, &self.bytes).await?,
        };
        Ok((answer, Instant::now() + QUERY_GAP.max(took)))
    }

    /// Does the same, or takes the outcome of a read that another watch begins during this call.
    ///
    /// An earlier read does not count, even with a high enough log index: the log may have lost
    /// entries since then.
    pub(super) async fn read(
        &self,
        members: &Members,
        level: Level,
        after: Position,
    ) -> Result<Seen, ClientError> {
        let begun_before = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some(read) = &*last {
            let counts = read.number > begun_before && read.level >= level;
            match &read.outcome {
                Ok(seen) if counts && seen.0.position >= after => return Ok(seen.clone()),
                Ok((_, not_before)) => sleep_until(*not_before).await,
                Err(error) if counts => return Err(error.clone()),
                Err(_) => {}
            }
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let outcome = self.read_alone(members, level, after).await;
        last.insert(Read {
            number,
            level,
            outcome,
        })
        .outcome
        .clone()
    }
}
