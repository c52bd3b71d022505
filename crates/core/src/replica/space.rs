//! Full disks: which members have one, and whether the others are still a quorum.
//!
//! A member with a full disk takes entries for a while longer. Once a quorum needs such a member,
//! the clients of all members must leave that rest to the commands that free space.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::Replica;
use crate::{Instant, NodeId, ReplicatedLog, SenderInfo, StateMachine};

/// Time without a message after which the space of a member no longer counts.
const SILENT_MAX: Duration = Duration::from_secs(2);

/// Space on the disks of a cluster, as one member knows it.
///
/// While either field is `true`, a program should propose only commands that make the state smaller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskSpace {
    /// `true` if the disk of this member is full.
    pub is_full: bool,
    /// `true` if a disk is full, and the members that answer and have space are no quorum.
    pub is_quorum_full: bool,
}

/// Reports about disks since the start of this member.
#[derive(Debug, Default)]
pub(super) struct Disks {
    is_full: bool,
    /// Time of the last report of each member, and the report.
    told: BTreeMap<NodeId, (Instant, DiskSpace)>,
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Records whether the disk is full, and tells the other members. The log goes on until
    /// [`Event::Room`](crate::Event::Room) stops it.
    pub const fn set_disk_full(&mut self, is_full: bool) {
        self.disks.is_full = is_full;
    }

    /// Returns the space on the disks.
    pub fn disk_space(&self, now: Instant) -> DiskSpace {
        let Disks { is_full, told } = &self.disks;
        let is_quorum_full = if self.leads() {
            let configuration = self.log.configuration();
            let has_space = |id| match told.get(&id) {
                _ if id == self.config.id => !is_full,
                Some((at, space)) => !space.is_full && now.since(*at) < SILENT_MAX,
                None => false,
            };
            let mut full = told.iter().filter(|(_, (_, space))| space.is_full);
            (*is_full || full.any(|(id, _)| configuration.member(*id).is_some()))
                && (configuration.quorum()).is_ok_and(|quorum| !quorum.reached(has_space))
        } else {
            let leader = self.leading.status.leader.and_then(|id| told.get(&id));
            leader.is_some_and(|(_, space)| space.is_quorum_full)
        };
        DiskSpace {
            is_full: *is_full,
            is_quorum_full,
        }
    }

    pub(super) fn describe_disks(&self, now: Instant, info: &mut SenderInfo) {
        info.disk_full = self.disks.is_full;
        info.quorum_full = self.leads() && self.disk_space(now).is_quorum_full;
    }

    pub(super) fn on_disks(&mut self, now: Instant, from: NodeId, info: &SenderInfo) {
        // Messages with entries carry no facts, and every other one has the clock.
        if info.sent.is_some() {
            let space = DiskSpace {
                is_full: info.disk_full,
                is_quorum_full: info.quorum_full,
            };
            self.disks.told.insert(from, (now, space));
        }
    }
}
