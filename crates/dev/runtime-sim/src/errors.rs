//! The errors that the faults of a run may cause.

use std::cell::Cell;
use std::fmt::Debug;

use quorate::ErrorKind;
use quorate_node::runtime::simulated::{own_id, reach};

thread_local! {
    /// `true` if the run on this thread fills disks.
    pub(crate) static HAS_FULL_DISKS: Cell<bool> = const { Cell::new(false) };
    /// The host that it removes, which ends under its callers.
    pub(crate) static LEAVING: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Checks the error of a call that had no effect, to a log that exists.
#[track_caller]
pub(crate) fn check_kind(kind: ErrorKind, error: &dyn Debug) {
    match kind {
        ErrorKind::Stopped if LEAVING.get() == Some(own_id()) => {}
        ErrorKind::DiskFull if HAS_FULL_DISKS.get() => reach("a call meets a full disk"),
        ErrorKind::Overloaded => reach("a call meets an overload"),
        _ => assert!(
            kind.is_retryable(),
            "faults cause only retryable errors: {error:?}"
        ),
    }
}
