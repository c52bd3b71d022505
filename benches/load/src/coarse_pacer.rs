//! Timer for systems without `timerfd`. Its resolution is a millisecond.

use std::io;
use std::time::Instant;

/// The timer of tokio.
pub(crate) struct Pacer;

#[allow(clippy::unnecessary_wraps, reason = "the timer of Linux can fail")]
impl Pacer {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self)
    }

    /// Waits until `due`. Returns at once if that has passed.
    pub(crate) async fn until(&self, due: Instant) -> io::Result<()> {
        if due > Instant::now() {
            tokio::time::sleep_until(due.into()).await;
        }
        Ok(())
    }
}
