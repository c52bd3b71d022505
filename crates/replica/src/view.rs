//! Read-only access to the log, for the parts of a replica that keep their own state.

use quorate_core::{Configuration, NodeId, ReplicatedLog, RequestError, RoleKind, Status};

use crate::{Leading, ReplicaConfig};

/// The log of a member and its role, as of the last step.
pub(crate) struct LogView<'a, L> {
    pub(crate) config: &'a ReplicaConfig,
    pub(crate) log: &'a L,
    leading: &'a Leading,
}

impl<'a, L: ReplicatedLog> LogView<'a, L> {
    /// Borrows only these fields of a replica, so that the caller can change another one.
    pub(crate) const fn new(config: &'a ReplicaConfig, log: &'a L, leading: &'a Leading) -> Self {
        Self {
            config,
            log,
            leading,
        }
    }

    /// Returns the id of this member.
    pub(crate) const fn id(&self) -> NodeId {
        self.config.id
    }

    pub(crate) const fn status(&self) -> &Status {
        &self.leading.status
    }

    pub(crate) fn leads(&self) -> bool {
        self.leading.status.role == RoleKind::Leader
    }

    /// Returns the error that sends a client to the leader, if one is known.
    pub(crate) const fn no_leader(&self) -> RequestError {
        let Status { leader, epoch, .. } = self.leading.status;
        RequestError::NotLeader { leader, epoch }
    }

    /// Returns `true` if the disk has room for entries.
    pub(crate) const fn has_room(&self) -> bool {
        self.leading.room
    }

    pub(crate) fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }
}
