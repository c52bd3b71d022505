//! Keys that clients watch. They are part of the replicated state from version 3 on.
//!
//! A watch gives its key a token, and the next write to the key removes it. So a transaction that
//! finds the token of its watch knows that nothing has written the key since, whatever the values
//! were. Clients that watch the same key share the token.

use quorate_core::{ApplyContext, Timestamp};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::table::{HashedEntry, Table};

/// Size of all watches from which on the oldest are dropped, in bytes. Members must agree on it.
const BYTES_MAX: usize = 16 << 20;
/// Bytes that count for a watch besides its key.
const WATCH_BYTES: usize = 64;

/// Watched keys. The value of an entry is its token, and its expiry the time of the last watch.
#[derive(Clone, Debug, Default)]
pub(super) struct Watches(pub(super) Table);

impl Watches {
    /// Watches a key that is `present` or not, and returns its token.
    pub(super) fn watch(&mut self, key: &[u8], present: bool, at: ApplyContext) -> u64 {
        // The time is included because a restored backup uses log indexes again.
        let new = xxh3_64_with_seed(&at.position.get().to_le_bytes(), at.time.as_millis());
        let token = (self.token(key, present)).unwrap_or(new & !1 | u64::from(present));
        let age = Timestamp(at.time.as_millis().min(u64::MAX - 1));
        self.0.put(HashedEntry::new(key, &token.to_le_bytes(), age));
        while self.0.bytes() + self.0.len() * WATCH_BYTES > BYTES_MAX
            && let Some((_, oldest)) = self.0.first_expiry().cloned()
        {
            self.0.remove(oldest.name());
        }
        token
    }

    /// Returns the token of a key that was not written since it was watched.
    ///
    /// The lowest bit of a token says whether the key was present. So expiry and the removal of
    /// all keys, which only make keys absent, need not look for watches.
    pub(super) fn token(&self, key: &[u8], present: bool) -> Option<u64> {
        let token = u64::from_le_bytes(self.0.get(key)?.value().try_into().ok()?);
        (token & 1 == u64::from(present)).then_some(token)
    }

    /// Ends the watch of a key that is written.
    pub(super) fn on_write(&mut self, key: &[u8]) {
        if self.0.len() > 0 {
            self.0.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Position;

    use super::*;

    #[test]
    fn the_watches_that_were_renewed_last_are_kept() {
        let key = |number: u64| [&number.to_le_bytes()[..], &vec![0; 60_000]].concat();
        let at = |time| ApplyContext {
            position: Position(time),
            time: Timestamp(time),
        };
        let mut watches = Watches::default();
        let token = watches.watch(b"renewed", true, at(0));
        for number in 1..400 {
            watches.watch(&key(number), false, at(number));
            assert_eq!(watches.watch(b"renewed", true, at(number)), token);
        }
        assert!(watches.0.bytes() <= BYTES_MAX);
        assert_eq!(watches.token(&key(1), false), None);
        assert!(watches.token(&key(200), false).is_some());
    }
}
