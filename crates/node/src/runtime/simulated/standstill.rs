//! Calls that never return, on the one thread of a simulation.
//!
//! Such a call unwinds to the beginning of its task, which then waits for ever. All code that
//! catches panics on the way has to pass it on before it does anything else.

use std::cell::Cell;
use std::future::pending;
use std::panic::{AssertUnwindSafe, resume_unwind};

use futures_util::FutureExt;

thread_local! {
    static IS_UNWINDING: Cell<bool> = const { Cell::new(false) };
}

/// Lets the calling task stand still.
pub fn stand_still() -> ! {
    IS_UNWINDING.set(true);
    resume_unwind(Box::new(()))
}

/// Unwinds further if the panic that was just caught is a standstill.
#[inline]
pub fn pass_standstill() {
    if IS_UNWINDING.get() {
        stand_still();
    }
}

/// Runs `work`, and never returns if that stands still.
pub async fn allow_standstill<T>(work: impl Future<Output = T>) -> T {
    match AssertUnwindSafe(work).catch_unwind().await {
        Ok(output) => output,
        Err(_) if IS_UNWINDING.take() => pending().await,
        Err(panic) => resume_unwind(panic),
    }
}
