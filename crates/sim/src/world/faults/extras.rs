//! Start and end of additional faults, and the ends of members that no admission protects.

use std::time::Duration;

use quorate_core::{Halted, NodeId};
use quorate_journal::Keep;

use super::{Aside, OldDisk};
use crate::checker::{Verdict, Violation};
use crate::disk::SimDisk;
use crate::machine::Damage;
use crate::world::process::Exit;
use crate::world::{At, Event, Family, World, id, index};
use crate::{ExtraFaultKind, Fault, HostFault, Loss};

impl World<'_> {
    pub(super) fn on_extra_begin(&mut self, index: usize) -> Verdict {
        let fault = &self.extra[index - self.plan.faults.len()];
        self.trace
            .line(self.now, None, || format!("{:?} begins", fault.kind));
        self.after(fault.lasts, Event::End(index));
        match fault.kind {
            ExtraFaultKind::History(kind) => {
                return self.begin_history_fault(index, kind, fault.lasts);
            }
            ExtraFaultKind::NarrowLinks { bytes_per_second } => {
                self.network.rate = Some(bytes_per_second);
            }
            ExtraFaultKind::ReplaceVoters => return self.replace_voters(),
            ExtraFaultKind::CutFromVoters => self.cut_from_voters(index),
            ExtraFaultKind::Host {
                member,
                log,
                fault: kind,
            } if self.family == Family::Hosts => {
                let at = self.place(member, log % self.logs.len());
                return self.begin_host_fault(at, kind, fault.lasts);
            }
            ExtraFaultKind::Cluster(kind) if self.managed.is_some() => {
                return self.begin_cluster_fault(kind, fault.lasts);
            }
            ExtraFaultKind::Host { .. } | ExtraFaultKind::Cluster(_) => {}
            // The other families lose data in their own ways.
            _ if self.family != Family::Faults => {}
            ExtraFaultKind::Forget { member, loss } => {
                let host = &mut self.hosts[member];
                host.losses.image = (loss == Loss::Latest).then(|| host.disk.image());
            }
            ExtraFaultKind::LargeState { .. } => self.set_catching_up_goal(),
            ExtraFaultKind::OtherBuild { members, rewrites } => {
                self.install_build(members, rewrites);
            }
            ExtraFaultKind::SlowCommands { each } => self.command_time = each,
            ExtraFaultKind::OldDisk => self.copy_voter(index, 1),
            ExtraFaultKind::OldPrimaryDisk => self.copy_voter(index, 0),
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
        match self.extra[index - self.plan.faults.len()].kind {
            ExtraFaultKind::History(fault) => self.end_history_fault(index, fault),
            ExtraFaultKind::NarrowLinks { .. } => self.network.rate = None,
            ExtraFaultKind::Host {
                fault: HostFault::Aimed,
                ..
            } => self.is_aiming = false,
            _ if self.family != Family::Faults => {}
            ExtraFaultKind::Forget { member, loss } => self.forget(member, loss),
            ExtraFaultKind::OtherBuild { members, rewrites } => {
                self.decide_on_build(members, rewrites);
            }
            ExtraFaultKind::SlowCommands { .. } => self.command_time = Duration::ZERO,
            ExtraFaultKind::OldDisk => self.revert_follower(index),
            ExtraFaultKind::OldPrimaryDisk => self.revert_primary(index),
            ExtraFaultKind::DamageRecords { member } => {
                self.decay(member, SimDisk::rot_watched);
                self.after(Duration::ZERO, Event::Start(member));
            }
            _ => {}
        }
    }

    fn damage_state(&self, host: usize, damage: Damage) {
        if let Some(running) = &self[At::only(host)].running {
            running.engine.machine().damage(damage);
        }
    }

    /// Handles a member that cannot go on. Only a wrong snapshot may cause that, and the member
    /// stays down.
    pub(in crate::world) fn on_halted(&mut self, at: At, halted: &Halted) -> Verdict {
        if !halted.differs && self.replace_old_program(at, Some(halted.position)) {
            return Ok(());
        }
        let is_excused = halted.differs && self.running(at).engine.machine().is_lost();
        self.ensure(is_excused, at, "a damaged state is rebuilt", || {
            halted.to_string()
        })?;
        self.hosts[at.host].losses.is_refused = true;
        self.kill(at.host);
        self.core &= !(1 << at.host);
        self.trace
            .mark("a member with a wrong snapshot was outvoted");
        Ok(())
    }

    /// Restarts a member with the disk content from the start of the fault, or with an empty disk.
    fn forget(&mut self, host: usize, loss: Loss) {
        let one = &mut self.hosts[host];
        let losses = &mut one.losses;
        if !losses.is_born || losses.is_refused || !self.logs[0].kind.readmits() {
            return;
        }
        match (loss, losses.image.take()) {
            // Another such fault has used the copy.
            (Loss::Latest, None) => return,
            (Loss::Latest, Some(image)) => one.disk.go_back(image),
            (Loss::Everything, _) => {
                one.disk.wipe();
                // The record of its founders is lost, too. Only other members could notice that it
                // names others.
                (losses.is_born, losses.has_founders) = (false, false);
                losses.changed = Some(self.now);
            }
        }
        losses.loss = Some(loss);
        self.restart_with_less(host, Duration::ZERO);
    }

    fn restart_with_less(&mut self, host: usize, wait: Duration) {
        self.kill(host);
        self.histories[0].checkers.on_loss(host);
        self.after(wait, Event::Start(host));
    }

    /// Returns `true` if an operator repairs the members that refuse their disks in this run.
    pub(super) fn has_repairs(&self) -> bool {
        self.logs[0].kind.readmits() && self.plan.seed.count_ones().is_multiple_of(2)
    }

    /// Handles a member that refuses its disk. It stays down, unless it is repaired and gets the
    /// damaged data back from the others.
    pub(in crate::world) fn on_refused_disk(
        &mut self,
        at: At,
        why: &str,
        keep: Option<Keep>,
    ) -> Verdict {
        self.kill(at.host);
        self.hosts[at.host].losses.is_refused = true;
        let is_spoilt = self.hosts[at.host].losses.is_spoilt;
        self.ensure(is_spoilt, at, "a sound disk is not refused", || {
            why.to_owned()
        })?;
        self.trace.mark("a disk that decayed was refused");
        let Some(keep) = keep.filter(|_| self.has_repairs()) else {
            return Ok(());
        };
        let repaired = self.repair(at, keep);
        if let Err(Exit::Refused(..)) = repaired {
            // It is the only voter.
            return Ok(());
        }
        self.return_repaired(at.host);
        if let Err(exit) = repaired {
            // The next start finds damage again.
            self.trace.mark("a repair was cut off");
            self.line(at, |_| format!("no repair: {exit:?}"));
            self.hosts[at.host].losses.is_spoilt = true;
        } else {
            // The record of the founders may be lost.
            let losses = &mut self.hosts[at.host].losses;
            (losses.has_founders, losses.changed) = (false, Some(self.now));
        }
        Ok(())
    }

    /// Starts a member that has lost data although its disk should have kept it.
    fn return_repaired(&mut self, host: usize) {
        let losses = &mut self.hosts[host].losses;
        (losses.is_refused, losses.is_spoilt) = (false, false);
        (losses.is_outdated, losses.is_repaired) = (false, true);
        losses.loss = Some(Loss::Latest);
        self.restart_with_less(host, Duration::from_millis(100));
    }

    /// Copies the directory of the voter that comes `offset` places after the leader.
    fn copy_voter(&mut self, index: usize, offset: usize) {
        let Some(led) = self
            .leaders(0)
            .max()
            .filter(|_| self.logs[0].kind.readmits())
        else {
            return;
        };
        let host = (led.1 + offset) % self.plan.voters();
        if let Some(running) = &self[At::only(host)].running {
            let (last, image) = (running.state.status.last, self.hosts[host].disk.image());
            let copy = Box::new(OldDisk {
                host,
                led,
                last,
                image,
            });
            self.aside.insert(index, Aside::OldDisk(copy));
        }
    }

    /// Reverts to the copy if the present leader knows that the follower had more.
    fn revert_follower(&mut self, index: usize) {
        let Some(Aside::OldDisk(old)) = self.aside.remove(&index) else {
            return;
        };
        if self.leaders(0).max() != Some(old.led) {
            return;
        }
        let leader = self.running(At::only(old.led.1));
        let confirmed = leader.engine.matched(id(old.host));
        if confirmed.min(leader.state.status.committed) <= old.last {
            return;
        }
        self.trace.mark("a disk was put back to an earlier state");
        let one = &mut self.hosts[old.host];
        one.disk.go_back(old.image);
        (one.losses.is_outdated, one.losses.put_back) = (true, Some(self.now));
        self.restart_with_less(old.host, Duration::ZERO);
    }

    /// Restarts all members, and the primary on the copy. The backups forget what is committed.
    fn revert_primary(&mut self, index: usize) {
        let Some(Aside::OldDisk(old)) = self.aside.remove(&index) else {
            return;
        };
        if self.leaders(0).max() != Some(old.led) || self.now >= self.plan.heals {
            return;
        }
        let primary = self.running(At::only(old.host));
        let status = primary.state.status;
        let lacks =
            |member| member == id(old.host) || primary.engine.matched(member) < status.durable;
        let quorum = primary.engine.configuration().quorum();
        // No protocol keeps an entry that a whole quorum lacks, if the others answer too late.
        if status.committed <= old.last || quorum.is_ok_and(|quorum| quorum.reached(lacks)) {
            self.aside.insert(index, Aside::OldDisk(old));
            return self.after(Duration::from_millis(1), Event::End(index));
        }
        for backup in (0..self.hosts.len()).filter(|host| *host != old.host) {
            self.kill(backup);
            self.within(200, Event::Start(backup));
        }
        let one = &mut self.hosts[old.host];
        one.disk.go_back(old.image);
        one.losses.is_outdated = true;
        one.losses.put_back = Some(self.now);
        self.restart_with_less(old.host, Duration::from_millis(100));
        if let Some(operator) = &mut self.histories[0].operator {
            operator.old_primary = Some(old.host);
        }
    }

    /// Cuts the links between the other voters that the leader knows and all remaining members.
    fn cut_from_voters(&mut self, fault: usize) {
        let Some(leader) = self.newest_leader(0) else {
            return;
        };
        let voters = self.running(leader).engine.configuration().voters();
        let others = voters.into_iter().filter(|id| *id != self.id_of(leader));
        let others = others.fold(0u16, |all, id| all | 1 << index(id));
        let blocked = std::array::from_fn(|member| match others >> member & 1 {
            1 => !others,
            _ => others,
        });
        self.network.begin(self.now, fault, &Fault::Cut(blocked));
    }

    /// Handles a member that has noticed missing data. Its disk must really have reverted, and the
    /// member stays down unless it is repaired.
    pub(in crate::world) fn on_disproved(&mut self, at: At, by: NodeId) -> Verdict {
        let is_outdated = self.hosts[at.host].losses.is_outdated;
        let what = || format!("it has less than {by} knows of");
        self.ensure(is_outdated, at, "what was synced is held (B4)", what)?;
        self.hosts[at.host].losses.is_refused = true;
        self.kill(at.host);
        self.trace.mark("a disk of an earlier state was refused");
        if let Some(operator) = &mut self.histories[0].operator {
            operator.old_primary = None;
        }
        if self.has_repairs() {
            self.return_repaired(at.host);
        } else {
            self.core &= !(1 << at.host);
        }
        Ok(())
    }

    /// Checks that members with reverted disks have stopped, because they would break their
    /// promises sooner or later.
    pub(in crate::world) fn check_old_disks(&self) -> Verdict {
        let mut all = self.hosts.iter().map(|host| &host.losses);
        let Some(host) = all.position(|one| one.is_outdated && !one.is_refused) else {
            return Ok(());
        };
        let what = format!("member {} goes on", host + 1);
        Err(Violation::new(
            "a disk of an earlier state is refused",
            what,
        ))
    }
}
