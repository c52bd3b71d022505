//! The way of a member's record from its event loop to those who read it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};

use quorate_core::{Configuration, Epoch, NodeId, Position, RoleKind, StateMachine, Status};
use quorate_engine::CopyStatus;
use tokio::sync::watch;

use crate::log::comparison;
use crate::log::memory_room::MemoryRoom;
use crate::log::node::Node;
use crate::log::turns::Turns;

/// Leadership, as seen by one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// Role of this member.
    pub role: RoleKind,
    /// Highest epoch that it knows.
    pub epoch: Epoch,
    /// Leader of that epoch, if known.
    pub leader: Option<NodeId>,
}

impl Leadership {
    /// Takes the facts about leadership from the status of a log.
    #[doc(hidden)]
    pub const fn of(status: &Status) -> Self {
        Self {
            role: status.role,
            epoch: status.epoch,
            leader: status.leader,
        }
    }
}

/// Status of a member after the last iteration of its event loop.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    /// Id of this member.
    pub id: NodeId,
    /// Status of the log.
    pub log: Status,
    /// Configuration in force. Its log index is [`Status::configured`].
    ///
    /// The leader knows the progress of each member: see [`Node::peers`].
    pub configuration: Arc<Configuration>,
    /// Last log index applied to the state.
    pub applied: Position,
    /// The record that the event loop fills. It lacks what [`Node::copy_status`] adds.
    pub(crate) copy: CopyStatus,
}

impl NodeStatus {
    pub(crate) const fn new(copy: CopyStatus, configuration: Arc<Configuration>) -> Self {
        Self {
            id: copy.id,
            log: copy.log,
            configuration,
            applied: copy.applied,
            copy,
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns a channel with the member's status.
    ///
    /// A receiver wakes when a field of the status changes. The last value remains after the member
    /// has ended. Do not keep a borrow of the value, because the event loop waits for it.
    pub fn status(&self) -> watch::Receiver<NodeStatus> {
        let mut status = self.handle.status.clone();
        status.mark_changed();
        status
    }

    /// Returns how many bytes of commands can be proposed at once without a rejection, as far as
    /// this member can tell. Each command counts for 128 bytes beside its own.
    #[doc(hidden)]
    pub fn burst_bytes(&self) -> u64 {
        self.handle.burst_bytes.load(Ordering::Relaxed)
    }

    /// Returns the record of this copy.
    #[doc(hidden)]
    pub fn copy_status(&self) -> CopyStatus {
        self.describe().0
    }

    /// Returns the record, and the configuration of the same moment.
    #[doc(hidden)]
    pub fn describe(&self) -> (CopyStatus, Arc<Configuration>) {
        let published = self.handle.status.borrow();
        let mut copy = published.copy.clone();
        let configuration = Arc::clone(&published.configuration);
        drop(published);
        let run = self.handle.run();
        let files = run.file_check.result();
        copy.history = Some(self.history());
        copy.files_checked_at = files.completed;
        copy.damaged_files = files.damaged.into_iter().map(|file| file.name).collect();
        copy.halted = self.halted();
        copy.has_ended = self.handle.ended.borrow().is_some();
        copy.is_returning |= run.is_restarting.load(Ordering::Relaxed) && !copy.has_ended;
        copy.applying_for = run.applying.lasted();
        copy.was_slow = run.applying.was_slow();
        (copy, configuration)
    }

    /// Returns the configuration in force.
    #[doc(hidden)]
    pub fn configuration(&self) -> Arc<Configuration> {
        Arc::clone(&self.handle.status.borrow().configuration)
    }

    /// Reads a fact of the engine, without a copy of the record.
    #[doc(hidden)]
    pub fn look<T>(&self, fact: impl FnOnce(&CopyStatus) -> T) -> T {
        fact(&self.handle.status.borrow().copy)
    }

    /// Waits for an applied log index that `is_awaited`. Returns `None` if the member ends before.
    #[doc(hidden)]
    pub async fn await_applied(&self, is_awaited: impl Fn(Position) -> bool) -> Option<Position> {
        // Subscribe before the first look, so that the publisher cannot miss this waiter.
        let mut changes = self.handle.applied.clone();
        loop {
            changes.mark_unchanged();
            let applied = self.look(|copy| copy.applied);
            if is_awaited(applied) {
                return Some(applied);
            }
            changes.changed().await.ok()?;
        }
    }
}

/// Publishes record and leadership to the handles of a log. It passes from one run to the next.
#[derive(Debug)]
pub(crate) struct StatusPublisher {
    pub(crate) status: watch::Sender<NodeStatus>,
    /// Wakes [`Node::await_applied`], which would gain nothing from other changes of the status.
    pub(crate) applied: watch::Sender<()>,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// Version of commands in use. Each command reads it, and should take no lock for that.
    pub(crate) version: Arc<AtomicU16>,
    /// See [`Node::burst_bytes`].
    pub(crate) burst_bytes: Arc<AtomicU64>,
    pub(crate) turns: Turns,
    /// Goes the other way.
    pub(crate) memory_room: MemoryRoom,
}

impl StatusPublisher {
    pub(crate) fn new(first: NodeStatus) -> Self {
        Self {
            applied: watch::Sender::new(()),
            leadership: watch::Sender::new(Leadership::of(&first.copy.log)),
            status: watch::Sender::new(first),
            version: Arc::default(),
            burst_bytes: Arc::default(),
            turns: Turns::new(),
            memory_room: MemoryRoom::default(),
        }
    }

    /// Returns `true` while somebody waits for the next applied log index. The handle's own receiver never does.
    pub(crate) fn is_watched(&self) -> bool {
        self.applied.receiver_count() > 1
    }

    pub(crate) fn publish_burst(&self, bytes: u64) {
        self.burst_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Lets `update` change the record in place, and tells of the changes.
    pub(crate) fn publish(&self, update: &mut dyn FnMut(&mut NodeStatus)) {
        let mut change = None;
        let mut has_applied = false;
        self.status.send_if_modified(|status| {
            let CopyStatus {
                differs_since,
                disputed_since,
                other_results_at,
                ..
            } = status.copy;
            let configuration = Arc::as_ptr(&status.configuration);
            update(status);
            let copy = &mut status.copy;
            self.version.store(copy.version, Ordering::Relaxed);
            let before = Leadership::of(&status.log);
            let now = Leadership::of(&copy.log);
            if before != now {
                copy.leader_changes += 1;
                change = Some((before, now));
            }
            if (differs_since, disputed_since) != (copy.differs_since, copy.disputed_since) {
                comparison::note_changes(differs_since, disputed_since, copy);
            }
            if other_results_at != copy.other_results_at {
                comparison::note_other_results(copy.other_results_at);
            }
            has_applied = status.applied != copy.applied;
            // The handle's own receiver never waits, and a later receiver sees the new value.
            let wakes = self.status.receiver_count() > 1
                && (has_applied
                    || status.log != copy.log
                    || configuration != Arc::as_ptr(&status.configuration));
            status.log = copy.log;
            status.applied = copy.applied;
            wakes
        });
        if has_applied && self.is_watched() {
            self.applied.send_replace(());
        }
        if let Some((before, now)) = change {
            log_change(before, now);
            self.leadership.send_replace(now);
        }
    }
}

fn log_change(before: Leadership, now: Leadership) {
    let Leadership {
        role,
        epoch,
        leader,
    } = now;
    let leader = leader.map(NodeId::get);
    if before.role == role {
        tracing::debug!(%role, %epoch, leader, "leadership changed");
    } else {
        tracing::info!(%role, %epoch, leader, "role changed");
    }
}
