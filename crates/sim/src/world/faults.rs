//! Start and end of faults.

mod builds;
mod damage;
mod extras;
mod histories;
mod hosts;
mod slow_commands;

use std::time::Duration;

use quorate_core::{Epoch, Position, Rng};
use quorate_engine::Request;

pub(super) use self::builds::Build;
use super::engine::Input;
use super::{At, Event, Family, LogEvent, World};
use crate::checker::Verdict;
use crate::disk::{CallFault, DiskCopy, SimDisk};
use crate::{Blow, Fault, HOSTS_MAX, Planned, Survival};

/// Something that a fault remembers until its end.
pub(super) enum Aside {
    /// Host of the leader that it has struck, or a host with a copy of a disk.
    Host(usize),
    OldDisk(Box<OldDisk>),
}

/// Copy of a member's directory.
pub(super) struct OldDisk {
    host: usize,
    /// Leader at that time, with its epoch.
    led: (Epoch, usize),
    /// Last entry of the member at that time.
    last: Position,
    image: DiskCopy,
}

impl World<'_> {
    pub(super) fn on_begin(&mut self, index: usize) -> Verdict {
        if let Some(planned) = self.plan.faults.get(index) {
            self.trace.line(self.now, None, || {
                format!("{} begins", planned.fault.class())
            });
            self.after(planned.lasts, Event::End(index));
            self.network.begin(self.now, index, &planned.fault);
            self.strike_host(planned);
            self.strike_log(index, planned)?;
        } else {
            self.on_extra_begin(index)?;
        }
        self.close_cut();
        Ok(())
    }

    /// Starts a fault if it concerns a whole host.
    fn strike_host(&mut self, planned: &Planned) {
        let Some(host) = member_of(&planned.fault).map(|member| self.places[member]) else {
            return;
        };
        let one = &mut self.hosts[host];
        match planned.fault {
            Fault::Kill(_) => self.kill(host),
            Fault::PowerLoss { survival, .. } => self.lose_power(host, survival),
            Fault::CrashInCall { call, survival, .. } => {
                one.survival = survival;
                let is_kill = survival == Survival::Everything;
                one.disk.plan(
                    call,
                    if is_kill {
                        CallFault::Kill
                    } else {
                        CallFault::Crash
                    },
                );
            }
            Fault::CrashInRecovery { call, survival, .. } => {
                self.lose_power(host, survival);
                self.hosts[host].disk.plan(call, CallFault::Crash);
            }
            Fault::Pause(_) => self.pause(host, planned.lasts),
            Fault::Drift { ppm, .. } => self.drift(host, ppm),
            Fault::Jump { millis, .. } => one.clock.jump(millis),
            Fault::SlowDisk { by, .. } => one.slow = by,
            Fault::DiskError { call, .. } => one.disk.plan(call, CallFault::Io),
            Fault::DiskFull { spare, .. } => {
                one.disk.limit(Some(spare));
                one.full_until = one.full_until.max(self.now.after(planned.lasts));
            }
            // The other families lose disks in their own ways.
            _ if self.family != Family::Faults => {}
            Fault::Decay { rot, .. } => self.decay(host, |disk, rng| disk.rot(rot, rng)),
            Fault::Wipe(_) => {
                one.disk.wipe();
                one.losses.is_spoilt = true;
                self.kill(host);
            }
            _ => unreachable!("the fault names a host"),
        }
    }

    /// Starts a fault if it concerns one log. The time of the fault decides which.
    fn strike_log(&mut self, index: usize, planned: &Planned) -> Verdict {
        let log = (planned.at.0 % self.logs.len() as u64) as usize;
        match planned.fault {
            Fault::Leader(blow) => self.strike_leader(index, log, blow),
            Fault::Direct { member, direction } => {
                // After a restart, the member uses its config again.
                let order = Input::Request(Request::SetReplicationMode(None, direction));
                let at = self.place(member, log);
                if self[at].running.is_some() {
                    self.schedule(at, Duration::ZERO, LogEvent::Input(order));
                }
            }
            Fault::Burst { count, member } => (0..count).for_each(|_| self.ask_member(member, log)),
            Fault::Promote(member) => self.order_promotion(self.place(member, log), false),
            Fault::Change { act, dice } => return self.order_change(log, act, dice),
            Fault::Transfer { to, dice } => return self.order_transfer(log, to, dice),
            Fault::Snapshot(member) => return self.order_snapshot(self.place(member, log)),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn on_end(&mut self, index: usize) {
        self.network.end(index);
        let Some(planned) = self.plan.faults.get(index) else {
            return self.on_extra_end(index);
        };
        // For a process that still runs, a start has no effect.
        if let Some(Aside::Host(host)) = self.aside.remove(&index) {
            self.after(Duration::ZERO, Event::Start(host));
        }
        let member = member_of(&planned.fault);
        // The member may have got another host meanwhile.
        for host in 0..self.hosts.len() {
            match planned.fault {
                _ if member != Some(self.hosts[host].member) => {}
                Fault::Kill(_)
                | Fault::PowerLoss { .. }
                | Fault::CrashInRecovery { .. }
                | Fault::Decay { .. }
                | Fault::Wipe(_) => self.after(Duration::ZERO, Event::Start(host)),
                Fault::Drift { .. } => self.drift(host, 0),
                Fault::SlowDisk { .. } => self.hosts[host].slow = Duration::ZERO,
                Fault::DiskFull { .. } => self.hosts[host].disk.limit(None),
                _ => {}
            }
        }
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.trace.line(self.now, None, || "healed".to_owned());
        self.is_aiming = false;
        self.command_time = Duration::ZERO;
        self.complete_upgrade();
        let latest = self.network.heal(self.now);
        if self.family == Family::Faults {
            self.agenda
                .hasten(latest, |event| matches!(event, Event::Deliver { .. }));
            self.choose_core();
        }
        self.stop_spare_processes();
        for host in 0..self.hosts.len() {
            self.drift(host, 0);
            let one = &mut self.hosts[host];
            one.disk.repair();
            (one.slow, one.down_until) = (Duration::ZERO, self.now);
            one.full_until = one.full_until.min(self.now);
            one.is_mounted = self.places[one.member] == host;
            if self.is_core(host) {
                self.after(Duration::ZERO, Event::Start(host));
            }
        }
    }

    /// Disconnects the members that are not healed.
    fn choose_core(&mut self) {
        let checkers = &self.histories[0].checkers;
        self.is_stranded = self.plan.changes && !checkers.can_decide(self.core.into(), u64::MAX);
        if self.is_stranded {
            self.trace.mark("an operator left no quorum of sound disks");
        } else if self.plan.bare && !checkers.is_lossy() {
            self.shrink_core();
        }
        self.network.isolate(self.now, self.core);
        self.weaken_if_needed();
    }

    /// Pauses a host. Its events are delayed until the end of the pause, so that must be known now,
    /// and never gets earlier.
    fn pause(&mut self, host: usize, lasts: Duration) {
        let paused = &mut self.hosts[host].paused_until;
        *paused = self.now.after(lasts).min(self.plan.heals).max(*paused);
    }

    /// Changes the speed of a clock and reschedules its timers.
    fn drift(&mut self, host: usize, ppm: i64) {
        self.hosts[host].clock.drift(self.now, ppm);
        for at in self.logs_of(host) {
            if let Some(running) = &mut self[at].running {
                running.wake = None;
                self.set_timer(at);
            }
        }
    }

    fn strike_leader(&mut self, index: usize, log: usize, blow: Blow) {
        let Some(At { host, .. }) = self.newest_leader(log) else {
            return;
        };
        self.aside.insert(index, Aside::Host(host));
        let (is_deaf, is_mute) = match blow {
            Blow::Kill => return self.kill(host),
            Blow::Pause => return self.pause(host, self.plan.faults[index].lasts),
            Blow::CutOff => (true, true),
            Blow::Deaf => (true, false),
            Blow::Mute => (false, true),
        };
        let leader = self.hosts[host].member;
        let mut blocked = [u16::from(is_deaf) << leader; HOSTS_MAX];
        blocked[leader] = if is_mute { u16::MAX } else { 0 };
        self.network.begin(self.now, index, &Fault::Cut(blocked));
    }

    /// Cuts the power of a host and corrupts its disk. `rot` describes what it has changed, if
    /// anything.
    fn decay(&mut self, host: usize, rot: impl FnOnce(&SimDisk, &mut Rng) -> Option<String>) {
        self.lose_power(host, Survival::Everything);
        if let Some(what) = rot(&self.hosts[host].disk, &mut self.rng) {
            self.hosts[host].losses.is_spoilt = true;
            self.note_damage(host, Some(0));
            self.line(At::only(host), |_| what);
        }
    }
}

/// Returns the member whose whole host a fault concerns.
const fn member_of(fault: &Fault) -> Option<usize> {
    match *fault {
        Fault::Kill(member)
        | Fault::Pause(member)
        | Fault::Wipe(member)
        | Fault::PowerLoss { member, .. }
        | Fault::CrashInCall { member, .. }
        | Fault::CrashInRecovery { member, .. }
        | Fault::Drift { member, .. }
        | Fault::Jump { member, .. }
        | Fault::SlowDisk { member, .. }
        | Fault::DiskError { member, .. }
        | Fault::DiskFull { member, .. }
        | Fault::Decay { member, .. } => Some(member),
        Fault::Weather { .. }
        | Fault::Cut(_)
        | Fault::SlowLink { .. }
        | Fault::HalfOpen { .. }
        | Fault::Leader(_)
        | Fault::Direct { .. }
        | Fault::Promote(_)
        | Fault::Change { .. }
        | Fault::Transfer { .. }
        | Fault::Snapshot(_)
        | Fault::Burst { .. } => None,
    }
}
