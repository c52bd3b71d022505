//! Room for data in the memory of the process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::{NodeId, RequestError, StateMachine};
use tokio::sync::oneshot;

use crate::log::node::Node;
use crate::log::request::Request;

/// Room in memory as the program has last set it, plus one. It is 0 without a limit.
///
/// A request would wait behind the writes that it is to stop, and would wake a quiet log.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryRoom(Arc<AtomicU64>);

impl MemoryRoom {
    pub(crate) fn get(&self) -> Option<u64> {
        self.0.load(Ordering::Relaxed).checked_sub(1)
    }
}

impl<S: StateMachine> Node<S> {
    /// Sets how many bytes of data still fit into the memory of this process. Call it whenever that
    /// changes. There is no limit by default.
    ///
    /// At 0, commands that [add data](StateMachine::adds_data) fail with [`RequestError::NO_MEMORY`]:
    /// on all members, unless this one fetches or loads a snapshot. Committed commands are still applied, so leave room for
    /// those that are under way.
    #[doc(hidden)]
    pub fn set_memory_room(&self, bytes: u64) {
        let MemoryRoom(room) = &self.handle.memory_room;
        room.store(bytes.saturating_add(1), Ordering::Relaxed);
    }

    /// Returns the room in memory of this member and of those that it has heard in the last 2 s, in
    /// bytes. A leader hears all that run. Members without a limit are absent.
    ///
    /// # Errors
    /// [`RequestError::Overloaded`] or [`RequestError::Stopped`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    #[doc(hidden)]
    pub async fn memory_room(&self) -> Result<BTreeMap<NodeId, u64>, RequestError> {
        let (answer, room) = oneshot::channel();
        self.push(Request::MemoryRoom { answer })?;
        room.await.map_err(|_| RequestError::Stopped)
    }
}
