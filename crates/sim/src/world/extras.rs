//! Start and end of additional faults.

use std::time::Duration;

use quorate_core::{Halted, NodeId, Position, ReplicatedLog};
use quorate_journal::Keep;

use super::old_disk::OldDisk;
use super::{Happening, World};
use crate::checker::{Verdict, Violation};
use crate::disk::SimDisk;
use crate::host::Exit;
use crate::plan::{ExtraFaultKind, Loss};
use crate::tap::Damage;
use crate::{Fault, Protocol, Workload};

impl<P: Protocol, W: Workload> World<'_, P, W> {
    pub(super) fn on_extra_begin(&mut self, index: usize) -> Verdict {
        let fault = &self.extra[index];
        self.trace
            .line(self.now, None, || format!("{} begins", fault.kind.class()));
        let end = Happening::End(self.plan.faults.len() + index);
        self.agenda.put(self.now.after(fault.lasts), end);
        match fault.kind {
            ExtraFaultKind::Forget { member, loss } => {
                let machine = &mut self.hosts[member];
                machine.image = (loss == Loss::Latest).then(|| machine.disk.image());
            }
            ExtraFaultKind::History(_) => unreachable!("such plans run in a world of their own"),
            ExtraFaultKind::NarrowLinks { bytes_per_second } => {
                self.network.rate = Some(bytes_per_second);
            }
            ExtraFaultKind::OldDisk => self.copy_disk(index),
            ExtraFaultKind::ReplaceVoters => return self.replace_voters(),
            ExtraFaultKind::CutFromVoters => self.cut_from_voters(index),
            ExtraFaultKind::DamageRecords { member } => self.hosts[member].disk.watch_writes(),
            ExtraFaultKind::DamageSnapshots => self.damage_snapshots(),
            ExtraFaultKind::DamageJournals => self.damage_journals(),
            ExtraFaultKind::LoseSnapshots { except } => self.lose_snapshots(except),
            ExtraFaultKind::DamageState { member } => self.damage_state(member, Damage::InMemory),
            ExtraFaultKind::CorruptState { member } => self.damage_state(member, Damage::Lasting),
        }
        Ok(())
    }

    pub(super) fn on_extra_end(&mut self, index: usize) {
        match self.extra[index].kind {
            ExtraFaultKind::Forget { member, loss } => self.forget(member, loss),
            ExtraFaultKind::NarrowLinks { .. } => self.network.rate = None,
            ExtraFaultKind::OldDisk => self.put_back(index),
            ExtraFaultKind::CutFromVoters => self.network.end(self.plan.faults.len() + index),
            ExtraFaultKind::DamageRecords { member } => {
                self.decay(member, SimDisk::rot_watched);
                self.agenda.put(self.now, Happening::Start { host: member });
            }
            ExtraFaultKind::ReplaceVoters
            | ExtraFaultKind::DamageState { .. }
            | ExtraFaultKind::History(_)
            | ExtraFaultKind::CorruptState { .. }
            | ExtraFaultKind::DamageSnapshots
            | ExtraFaultKind::DamageJournals
            | ExtraFaultKind::LoseSnapshots { .. } => {}
        }
    }

    fn damage_state(&self, host: usize, damage: Damage) {
        if let Some(process) = &self.hosts[host].process {
            process.replica.machine().damage(damage);
        }
    }

    /// Handles a member that cannot go on. Only a wrong snapshot may cause that, and the member
    /// stays down.
    pub(super) fn on_halted(&mut self, host: usize, halted: &Halted) -> Verdict {
        if !halted.differs && self.replace_old_program(host, &halted.reason) {
            return Ok(());
        }
        let machine = &mut self.hosts[host];
        let process = machine.process.as_ref();
        if !halted.differs || !process.is_some_and(|one| one.replica.machine().is_lost()) {
            let what = halted.to_string();
            return Err(Violation::new("a damaged state is rebuilt", what));
        }
        machine.refused = true;
        machine.kill();
        self.core &= !(1 << host);
        self.trace
            .mark("a member with a wrong snapshot was outvoted");
        Ok(())
    }

    /// Restarts a member with the disk content from the start of the fault, or with an empty disk.
    fn forget(&mut self, host: usize, loss: Loss) {
        let machine = &mut self.hosts[host];
        if !machine.born || machine.refused || !self.protocol.readmits() {
            return;
        }
        match (loss, machine.image.take()) {
            // The member has restarted since, so the data of the copy is durable and cannot be lost any more.
            (Loss::Latest, None) => return,
            (Loss::Latest, Some(image)) => {
                machine.kill();
                machine.disk.go_back(image);
            }
            (Loss::Everything, _) => machine.wipe(self.now),
        }
        machine.returns.loss = Some(loss);
        self.checkers.on_loss(host);
        self.agenda.put(self.now, Happening::Start { host });
    }

    /// Returns `true` if members are repaired in this run, like those of `quorate-kv --repair`.
    pub(super) fn repairs(&self) -> bool {
        self.protocol.readmits() && self.plan.seed.count_ones().is_multiple_of(2)
    }

    /// Repairs the directory of a member, which gets the damaged data back from the others. If the disk fails meanwhile, the next start
    /// finds damage again.
    pub(super) fn repair_disk(&mut self, host: usize, keep: Keep) {
        let machine = &mut self.hosts[host];
        let id = NodeId(host as u64 + 1);
        let repaired = machine.repair(self.now, id, id.0 << 32 | (machine.run + 1), keep);
        if let Err(Exit::Refused(..)) = repaired {
            // It is the only voter.
            return;
        }
        let is_dead = !machine.disk.outlive() && machine.disk.is_dead();
        if is_dead {
            self.lose_power(host);
        }
        self.return_repaired(host);
        if let Err(exit) = repaired {
            self.trace.mark("a repair was cut off");
            self.trace
                .line(self.now, Some(host), || format!("no repair: {exit:?}"));
            self.hosts[host].spoilt = true;
        }
    }

    /// Starts a member that has lost data although its disk should have kept it.
    fn return_repaired(&mut self, host: usize) {
        let machine = &mut self.hosts[host];
        (machine.refused, machine.spoilt) = (false, false);
        (machine.returns.outdated, machine.returns.repaired) = (false, true);
        machine.returns.loss = Some(Loss::Latest);
        self.checkers.on_loss(host);
        let soon = self.now.after(Duration::from_millis(100));
        self.agenda.put(soon, Happening::Start { host });
    }

    /// Copies the directory of a follower.
    fn copy_disk(&mut self, index: usize) {
        let Some(led) = self.leaders().max().filter(|_| self.protocol.readmits()) else {
            return;
        };
        let host = (led.1 + 1) % self.plan.voters();
        let machine = &self.hosts[host];
        if let Some(process) = &machine.process {
            let copy = OldDisk {
                host,
                led,
                last: process.replica.status().last,
                image: machine.disk.image(),
            };
            self.old_disks.insert(index, copy);
        }
    }

    /// Reverts to the copy if the present leader knows that the follower had more.
    fn put_back(&mut self, index: usize) {
        let Some(old) = self.old_disks.remove(&index) else {
            return;
        };
        if self.leaders().max() != Some(old.led) || self.confirmed(old.led.1, old.host) <= old.last
        {
            return;
        }
        self.trace.mark("a disk was put back to an earlier state");
        let host = old.host;
        let machine = &mut self.hosts[host];
        machine.kill();
        machine.disk.go_back(old.image);
        (machine.returns.outdated, machine.returns.put_back) = (true, Some(self.now));
        self.checkers.on_loss(host);
        self.agenda.put(self.now, Happening::Start { host });
    }

    /// Returns the last committed entry that `follower` has confirmed to `leader`.
    fn confirmed(&self, leader: usize, follower: usize) -> Position {
        let Some(process) = &self.hosts[leader].process else {
            return Position::ZERO;
        };
        let peers = process.replica.log().peers();
        let id = NodeId(follower as u64 + 1);
        let peer = peers.iter().find(|peer| peer.id == id);
        let matched = peer.map_or(Position::ZERO, |peer| peer.matched);
        matched.min(process.replica.status().committed)
    }

    /// Cuts the links between the other voters that the leader knows and all remaining members.
    fn cut_from_voters(&mut self, index: usize) {
        let Some(leader) = self.newest_leader() else {
            return;
        };
        let Some(present) = self.configuration_of(leader) else {
            return;
        };
        let voters = present.voters().into_iter().map(|id| id.0 as usize - 1);
        let voters = voters.filter(|host| *host != leader);
        let voters = voters.fold(0u16, |all, host| all | 1 << host);
        let blocked = std::array::from_fn(|host| match voters >> host & 1 {
            1 => !voters,
            _ => voters,
        });
        let index = self.plan.faults.len() + index;
        self.network.begin(self.now, index, &Fault::Cut(blocked));
    }

    /// Handles a member that has noticed missing data. Its disk must really have reverted, and the member stays down.
    pub(super) fn on_disproved(&mut self, host: usize, by: NodeId) -> Verdict {
        let machine = &mut self.hosts[host];
        if !machine.returns.outdated {
            let what = format!("member {} has less than {by} knows of", host + 1);
            return Err(Violation::new("what was synced is held (B4)", what));
        }
        machine.refused = true;
        machine.kill();
        self.trace.mark("a disk of an earlier state was refused");
        if self.repairs() {
            self.return_repaired(host);
            return Ok(());
        }
        self.core &= !(1 << host);
        Ok(())
    }

    /// Checks that members with reverted disks have stopped, because they would break their promises sooner or later.
    pub(super) fn judge_old_disks(&self) -> Verdict {
        let mut hosts = self.hosts.iter();
        let Some(host) = hosts.position(|host| host.returns.outdated && !host.refused) else {
            return Ok(());
        };
        let what = format!("member {} goes on", host + 1);
        Err(Violation::new(
            "a disk of an earlier state is refused",
            what,
        ))
    }
}
