//! Command at which the event loop has halted.

use quorate_core::{Halted, StateMachine};
use tokio::sync::watch;

use crate::Node;

/// Command that the state machine could not apply, shared with the handles of the member.
#[derive(Clone, Debug, Default)]
pub(crate) struct HaltedAt(watch::Sender<Option<Halted>>);

impl HaltedAt {
    pub(crate) fn get(&self) -> Option<Halted> {
        self.0.borrow().clone()
    }

    pub(crate) fn set(&self, halted: Option<Halted>) {
        self.0.send_replace(halted);
    }
}

impl<S: StateMachine> Node<S> {
    /// Waits until the member halts, and returns what [`Node::halted`] does. `None` if it ends for
    /// another reason.
    ///
    /// After a panic of the state machine, the member still votes, so [`Node::stopped`] keeps waiting.
    ///
    /// # Cancel safety
    /// Safe to cancel: it only waits.
    pub async fn until_halted(&self) -> Option<Halted> {
        let mut changes = self.handle.halted.0.subscribe();
        let halted = async { changes.wait_for(Option::is_some).await.ok()?.clone() };
        tokio::select! {
            halted = halted => halted,
            _ = self.stopped() => self.halted(),
        }
    }
}
