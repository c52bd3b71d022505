//! Command at which the event loop has halted.

use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::Halted;

/// Command that the state machine could not apply, shared with the handles of the member.
#[derive(Clone, Debug, Default)]
pub(crate) struct HaltedAt(Arc<Mutex<Option<Halted>>>);

impl HaltedAt {
    pub(crate) fn get(&self) -> Option<Halted> {
        let halted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        halted.clone()
    }

    pub(crate) fn set(&self, halted: Option<Halted>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = halted;
    }
}
