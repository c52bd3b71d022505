//! Turns for busy keys, so that a script is not overtaken forever.
//!
//! The result of a script is skipped if another write has changed its keys since it ran. A member
//! far from the leader would lose every time. So a skipped result claims its keys. All members see
//! that in the log, in the same order, and hold back their own writes to these keys until the
//! claimant has succeeded or its time is over.
//!
//! Claims are only a courtesy, and no part of the state. The conditions of a result keep it right.

use std::collections::{HashSet, VecDeque};
use std::pin::pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use xxhash_rust::xxh3::xxh3_64;

use crate::server::support::lock;
use crate::store::Condition;

/// Longest time for which a claim lasts, and for which a write waits.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Largest number of claims. Further ones are ignored.
const CLAIMS_MAX: usize = 256;
/// Number of keys from which on a claim is one for all keys.
const KEYS_MAX: usize = 16 << 10;

/// Claims, in the order of the log.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    claims: Mutex<VecDeque<Claim>>,
    /// `false` if there are none, so that writes need no lock.
    any: AtomicBool,
    released: Notify,
}

#[derive(Debug)]
struct Claim {
    tag: u64,
    /// Hashes of the keys. `None` for all.
    keys: Option<HashSet<u64>>,
    since: Instant,
    until: Instant,
}

/// Write that may have to wait for its turn.
#[derive(Debug)]
pub(crate) struct Writer {
    /// Tag of its own claims, if it makes any.
    tag: Option<u64>,
    /// Hashes of the keys that it writes. `None` for all.
    keys: Option<Vec<u64>>,
    /// Claims that are made later do not hold it back.
    since: Instant,
}

impl Writer {
    pub(crate) fn new(tag: Option<u64>, keys: Option<&[impl AsRef<[u8]>]>) -> Self {
        Self {
            tag,
            keys: keys.map(|keys| keys.iter().map(|key| xxh3_64(key.as_ref())).collect()),
            since: Instant::now(),
        }
    }
}

impl Turns {
    /// Adds a claim for the keys of `conditions`. One with the same tag keeps its place.
    pub(super) fn claim(&self, tag: u64, millis: u32, conditions: &[Condition<'_>]) {
        let mut keys = (conditions.len() < KEYS_MAX).then(HashSet::new);
        for condition in conditions {
            match (condition, &mut keys) {
                (Condition::Watched(key, _) | Condition::Content(key, _), Some(keys)) => {
                    keys.insert(xxh3_64(key.0));
                }
                (Condition::KeyChanges(_), _) => keys = None,
                _ => {}
            }
        }
        let since = Instant::now();
        let until = since + WAIT_MAX.min(Duration::from_millis(millis.into()));
        let mut claims = lock(&self.claims);
        claims.retain(|claim| claim.until > since);
        if let Some(claim) = claims.iter_mut().find(|claim| claim.tag == tag) {
            (claim.keys, claim.until) = (keys, until);
        } else if claims.len() < CLAIMS_MAX {
            claims.push_back(Claim {
                tag,
                keys,
                since,
                until,
            });
        }
        self.any.store(true, Ordering::Relaxed);
    }

    pub(super) fn release(&self, tag: u64) {
        if self.has_claims() {
            lock(&self.claims).retain(|claim| claim.tag != tag);
            self.released.notify_waiters();
        }
    }

    /// Returns `false` if no write has to wait.
    pub(crate) fn has_claims(&self) -> bool {
        self.any.load(Ordering::Relaxed)
    }

    /// Returns the end of the first claim that `writer` has to wait for.
    pub(crate) fn blocked_until(&self, writer: &Writer) -> Option<Instant> {
        let (now, mut claims) = (Instant::now(), lock(&self.claims));
        claims.retain(|claim| claim.until > now);
        self.any.store(!claims.is_empty(), Ordering::Relaxed);
        let is_earlier =
            |claim: &&Claim| Some(claim.tag) != writer.tag && claim.since <= writer.since;
        let overlaps = |claim: &&Claim| match (&claim.keys, &writer.keys) {
            (Some(claimed), Some(written)) => written.iter().any(|key| claimed.contains(key)),
            _ => true,
        };
        let first = claims.iter().take_while(is_earlier).find(overlaps)?;
        Some(first.until)
    }

    /// Waits until it is the turn of `writer`, for at most [`WAIT_MAX`].
    pub(crate) async fn wait(&self, writer: &Writer) {
        let latest = Instant::now() + WAIT_MAX;
        while Instant::now() < latest {
            let released = pin!(self.released.notified());
            let Some(until) = self.blocked_until(writer) else {
                return;
            };
            let _ = timeout_at(until.min(latest), released).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::store::Raw;

    #[tokio::test(start_paused = true)]
    async fn a_write_waits_only_for_earlier_claims_on_its_keys_and_only_while_they_last() {
        let turns = Turns::default();
        let is_blocked = |tag, key: &str| {
            turns
                .blocked_until(&Writer::new(tag, Some(&[key])))
                .is_some()
        };
        let early = Writer::new(None, Some(&["a"]));
        advance(Duration::from_millis(1)).await;
        for tag in [1, 2, 1] {
            turns.claim(tag, 500, &[Condition::Content(Raw(b"a"), None)]);
        }
        assert_eq!(turns.blocked_until(&early), None);
        assert!(is_blocked(None, "a") && is_blocked(Some(2), "a"));
        assert!(!is_blocked(None, "b") && !is_blocked(Some(1), "a"));
        turns.release(1);
        assert!(is_blocked(Some(1), "a") && !is_blocked(Some(2), "a"));
        let begun = Instant::now();
        turns.wait(&Writer::new(None, Some(&["a"]))).await;
        assert_eq!(begun.elapsed(), Duration::from_millis(500));
        assert!(!turns.has_claims());
        turns.claim(3, 500, &[Condition::KeyChanges(0)]);
        assert!(is_blocked(None, "b"));
    }
}
