//! Limits on the rate and the nesting of what a port accepts.

use std::sync::Mutex;
use std::time::Duration;

use postcard::de_flavors::{Flavor, Slice};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::log::retries::lock;

/// Limit on requests per second, by the generic cell rate algorithm. A second's worth may come at once.
pub(super) struct RateLimit {
    interval: Duration,
    /// Time at which all accepted requests would have been served at the limit.
    served_at: Mutex<Instant>,
}

impl RateLimit {
    const BURST: Duration = Duration::from_secs(1);

    pub(super) fn new(per_second: u32) -> Self {
        Self {
            interval: Self::BURST / per_second.max(1),
            served_at: Mutex::new(Instant::now()),
        }
    }

    /// Counts a request, or returns the time until one is accepted.
    pub(super) fn accept(&self, now: Instant) -> Result<(), Duration> {
        let mut served_at = lock(&self.served_at);
        let next = now.max(*served_at) + self.interval;
        if next > now + Self::BURST {
            return Err(next - (now + Self::BURST));
        }
        *served_at = next;
        Ok(())
    }
}

/// Stack that decoding a request may use, in bytes: an eighth of that of a thread.
const STACK_BYTES_MAX: usize = 256 << 10;

/// Returns `true` if postcard would need too much stack to decode `bytes`.
///
/// It has no limit of its own, so a client could end all members with a deeply nested value of a
/// recursive type.
pub(super) fn is_too_deep<T: DeserializeOwned>(bytes: &[u8]) -> bool {
    let mut is_too_deep = false;
    let mut decoder = postcard::Deserializer::from_flavor(Shallow {
        bytes: Slice::new(bytes),
        base: stack_address(),
        is_too_deep: &mut is_too_deep,
    });
    // Other errors show when the bytes are decoded for use.
    let _ = T::deserialize(&mut decoder);
    is_too_deep
}

#[inline(never)]
fn stack_address() -> usize {
    let local = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&local)).addr()
}

/// Source of bytes that ends when it is read from too deep in the stack.
struct Shallow<'a> {
    bytes: Slice<'a>,
    base: usize,
    is_too_deep: &'a mut bool,
}

impl<'a> Flavor<'a> for Shallow<'a> {
    type Remainder = ();
    type Source = &'a [u8];

    /// Each level of a recursive type reads a tag or a length here.
    fn pop(&mut self) -> postcard::Result<u8> {
        *self.is_too_deep |= self.base.abs_diff(stack_address()) > STACK_BYTES_MAX;
        if *self.is_too_deep {
            return Err(postcard::Error::DeserializeUnexpectedEnd);
        }
        self.bytes.pop()
    }

    fn size_hint(&self) -> Option<usize> {
        self.bytes.size_hint()
    }

    fn try_take_n(&mut self, count: usize) -> postcard::Result<&'a [u8]> {
        self.bytes.try_take_n(count)
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_of_requests_may_come_at_once_and_then_the_rate() {
        let limit = RateLimit::new(10);
        let now = Instant::now();
        let accepted = |at| (0..99).filter(|_| limit.accept(at).is_ok()).count();
        assert_eq!(accepted(now), 10);
        assert_eq!(limit.accept(now), Err(Duration::from_millis(100)));
        assert_eq!(accepted(now + Duration::from_millis(350)), 3);
        assert_eq!(accepted(now + Duration::from_secs(60)), 10);
    }

    #[test]
    fn only_deep_nesting_is_refused() {
        #[derive(serde::Deserialize)]
        struct Chain(#[allow(dead_code, reason = "only decoded")] Option<Box<Chain>>);
        let chain = |links| [vec![1; links], vec![0]].concat();
        assert!(!is_too_deep::<Chain>(&chain(64)));
        assert!(is_too_deep::<Chain>(&chain(1 << 20)));
    }
}
