//! Exposure of a primary that restarts on an older copy of its disk.
//!
//! A primary commits nothing without its own disk. So if it lacks an entry of its own appointment,
//! a backup that knows this entry to be committed has proof that the disk needs a repair.

use quorate_core::{Epoch, Life, NodeId, Participation, Position, SenderInfo};

use crate::epoch::is_same_appointment;
use crate::member::PrimaryBackup;
use crate::role::Role;

/// Disk of the member that a backup follows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PrimaryDisk {
    id: NodeId,
    life: Life,
    durable: Position,
    /// Epoch in which it has tried to resume without committed entries.
    disproved_in: Option<Epoch>,
}

impl PrimaryBackup {
    /// Notes what the primary says about its disk, or what a backup says about that of this member.
    pub(crate) fn note_primary_disk(&mut self, from: NodeId, info: &SenderInfo) {
        let resumes =
            matches!(self.role, Role::Fencing(_)) && self.participation == Participation::Full;
        if info.disproves && resumes {
            self.disproved_by = Some(from);
        }
        let Some(life) = info
            .life
            .filter(|_| from == self.agreed.standing.epoch.node)
        else {
            return;
        };
        let known = self
            .primary_disk
            .filter(|disk| disk.id == from && disk.life == life);
        self.primary_disk = info.durable.map(|durable| PrimaryDisk {
            id: from,
            life,
            durable,
            disproved_in: known.and_then(|disk| disk.disproved_in),
        });
    }

    /// Checks the disk of the member that asks to lead `epoch`.
    pub(crate) fn check_primary_disk(&mut self, epoch: Epoch) {
        let committed = self.log.committed();
        let written_in = self
            .log
            .run_at(committed, 1)
            .map_or(self.log.base().epoch, |(epoch, _)| epoch);
        let is_own = written_in < epoch && is_same_appointment(written_in, epoch);
        if is_own
            && self.asks_a_quorum()
            && let Some(disk) = &mut self.primary_disk
            && disk.id == epoch.node
            && disk.durable < committed
        {
            disk.disproved_in = Some(epoch);
        }
    }

    /// Returns `true` if `peer` tries to resume on a disk that has lost committed entries.
    pub(crate) fn has_disproved_primary(&self, peer: NodeId) -> bool {
        let present = Some(self.agreed.standing.epoch);
        self.primary_disk
            .is_some_and(|disk| disk.id == peer && disk.disproved_in == present)
    }
}
