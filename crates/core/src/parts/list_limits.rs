//! Limits of bounded lists, which the simulator can shorten.
//!
//! No simulated run is long enough to fill the lists of users, so the code for a full one would
//! never run.

use core::sync::atomic::{AtomicBool, Ordering};

static ARE_SHORT: AtomicBool = AtomicBool::new(false);

/// Shortens the bounded lists of this process. Only for simulators, before their first run: members
/// with different limits compute different states.
pub fn shorten_lists() {
    ARE_SHORT.store(true, Ordering::Relaxed);
}

/// Returns the limit of a list: the `usual` one, unless a simulator has asked for the `short` one.
#[inline]
pub fn list_limit<T>(usual: T, short: T) -> T {
    if ARE_SHORT.load(Ordering::Relaxed) {
        short
    } else {
        usual
    }
}
