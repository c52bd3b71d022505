//! Start and end of faults.

use std::time::Duration;

use quorate_core::{Event, ReplicationMode, Rng};

use super::{Happening, Own, World};
use crate::checker::Verdict;
use crate::disk::{CallFault, SimDisk};
use crate::{Blow, Fault, HOSTS_MAX, Protocol, Survival, Workload};

impl<P: Protocol, W: Workload> World<'_, P, W> {
    pub(super) fn on_begin(&mut self, index: usize) -> Verdict {
        let plan = self.plan;
        if self.now >= plan.heals {
            return Ok(());
        }
        let Some(planned) = plan.faults.get(index) else {
            return self.on_extra_begin(index - plan.faults.len());
        };
        self.trace.line(self.now, None, || {
            format!("{} begins", planned.fault.class())
        });
        self.agenda
            .put(self.now.after(planned.lasts), Happening::End(index));
        self.network.begin(self.now, index, &planned.fault);
        match planned.fault {
            Fault::Weather { .. }
            | Fault::Cut(_)
            | Fault::SlowLink { .. }
            | Fault::HalfOpen { .. } => {}
            Fault::Leader(blow) => self.strike_leader(index, blow),
            Fault::Kill(member) => {
                self.hosts[member].kill();
            }
            Fault::PowerLoss { member, survival } => {
                self.survival[member] = survival;
                self.lose_power(member);
            }
            Fault::CrashInCall {
                member,
                call,
                survival,
            } => self.crash_in_call(member, call, survival),
            Fault::CrashInRecovery {
                member,
                call,
                survival,
            } => {
                self.survival[member] = survival;
                self.lose_power(member);
                self.hosts[member].disk.plan(call, CallFault::Crash);
            }
            Fault::Pause(member) => self.pause(member, planned.lasts),
            Fault::Drift { member, ppm } => self.drift(member, ppm),
            Fault::Jump { member, millis } => self.hosts[member].clock.jump(millis),
            Fault::SlowDisk { member, by } => self.hosts[member].slow = by,
            Fault::DiskError { member, call } => {
                self.hosts[member].disk.plan(call, CallFault::Io);
            }
            Fault::DiskFull { member, spare } => self.hosts[member].disk.limit(Some(spare)),
            Fault::Decay { member, rot } => self.decay(member, |disk, rng| disk.rot(rot, rng)),
            Fault::Wipe(member) => {
                self.hosts[member].kill();
                self.hosts[member].disk.wipe();
                self.hosts[member].spoilt = true;
            }
            Fault::Direct { member, direction } => self.direct(member, direction),
            Fault::Burst { count, member } => self.burst(count, member),
            Fault::Promote(host) => self.order_promotion(host, false),
            Fault::Change { act, dice } => return self.order_change(act, dice),
            Fault::Transfer { to, dice } => return self.order_transfer(to, dice),
            Fault::Snapshot(member) => return self.order_snapshot(member),
        }
        Ok(())
    }

    fn crash_in_call(&mut self, member: usize, call: u64, survival: Survival) {
        self.survival[member] = survival;
        let fault = match survival {
            Survival::Everything => CallFault::Kill,
            _ => CallFault::Crash,
        };
        self.hosts[member].disk.plan(call, fault);
    }

    pub(super) fn on_end(&mut self, index: usize) {
        if self.now >= self.plan.heals {
            return;
        }
        let Some(planned) = self.plan.faults.get(index) else {
            return self.on_extra_end(index - self.plan.faults.len());
        };
        self.network.end(index);
        match planned.fault {
            Fault::Kill(host)
            | Fault::PowerLoss { member: host, .. }
            | Fault::CrashInRecovery { member: host, .. }
            | Fault::Decay { member: host, .. }
            | Fault::Wipe(host) => self.agenda.put(self.now, Happening::Start { host }),
            Fault::Drift { member, .. } => self.drift(member, 0),
            Fault::SlowDisk { member, .. } => self.hosts[member].slow = Duration::ZERO,
            Fault::DiskFull { member, .. } => self.hosts[member].disk.limit(None),
            Fault::Leader(_) => {
                // For a process that still runs, the start has no effect.
                if let Some(host) = self.struck.remove(&index) {
                    self.agenda.put(self.now, Happening::Start { host });
                }
            }
            Fault::Weather { .. }
            | Fault::Cut(_)
            | Fault::SlowLink { .. }
            | Fault::HalfOpen { .. }
            | Fault::CrashInCall { .. }
            | Fault::Pause(_)
            | Fault::Jump { .. }
            | Fault::DiskError { .. }
            | Fault::Direct { .. }
            | Fault::Promote(_)
            | Fault::Change { .. }
            | Fault::Transfer { .. }
            | Fault::Snapshot(_)
            | Fault::Burst { .. } => {}
        }
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.complete_upgrade();
        let latest = self.network.heal(self.now);
        self.agenda.hasten(latest, |happening| {
            matches!(happening, Happening::Deliver { .. })
        });
        self.stranded = self.plan.changes && !self.checkers.can_decide(self.core, u16::MAX);
        if self.stranded {
            self.trace.mark("an operator left no quorum of sound disks");
        } else if self.plan.bare && !self.checkers.is_lossy() {
            self.shrink_core();
        }
        self.network.isolate(self.now, self.core);
        self.weaken_if_needed();
        for host in 0..self.hosts.len() {
            self.drift(host, 0);
            let machine = &mut self.hosts[host];
            machine.disk.repair();
            machine.slow = Duration::ZERO;
            if self.is_core(host) {
                self.agenda.put(self.now, Happening::Start { host });
            }
        }
    }

    /// Pauses a member. Its events are delayed until the end of the pause, so that must be known now, and never gets earlier.
    fn pause(&mut self, member: usize, lasts: Duration) {
        let paused = &mut self.hosts[member].paused;
        *paused = self.now.after(lasts).min(self.plan.heals).max(*paused);
    }

    /// Changes the speed of a clock and reschedules its timers.
    fn drift(&mut self, member: usize, ppm: i64) {
        self.hosts[member].clock.drift(self.now, ppm);
        self.hosts[member].wake = None;
        self.set_wake(member);
    }

    /// Changes the replication mode of a running member. After a restart, it uses its config again.
    fn direct(&mut self, member: usize, direction: ReplicationMode) {
        if self.hosts[member].process.is_some() {
            let order = Event::Direct {
                peer: None,
                direction,
            };
            self.own(member, Duration::ZERO, Own::Event(order));
        }
    }

    fn strike_leader(&mut self, index: usize, blow: Blow) {
        let Some(host) = self.newest_leader() else {
            return;
        };
        self.struck.insert(index, host);
        let mut blocked = [0; HOSTS_MAX];
        let (deaf, mute) = match blow {
            Blow::Kill => {
                self.hosts[host].kill();
                return;
            }
            Blow::Pause => {
                self.pause(host, self.plan.faults[index].lasts);
                return;
            }
            Blow::CutOff => (true, true),
            Blow::Deaf => (true, false),
            Blow::Mute => (false, true),
        };
        for (from, blocked) in blocked.iter_mut().enumerate() {
            if from == host && mute {
                *blocked = u16::MAX;
            } else if from != host && deaf {
                *blocked = 1 << host;
            }
        }
        self.network.begin(self.now, index, &Fault::Cut(blocked));
    }

    /// Cuts the power of a host and corrupts its disk. `rot` describes what it has changed, if anything.
    pub(super) fn decay(
        &mut self,
        member: usize,
        rot: impl FnOnce(&SimDisk, &mut Rng) -> Option<String>,
    ) {
        self.survival[member] = Survival::Everything;
        self.lose_power(member);
        if let Some(what) = rot(&self.hosts[member].disk, &mut self.rng) {
            self.hosts[member].spoilt = true;
            self.trace.line(self.now, Some(member), || what);
        }
    }

    fn burst(&mut self, count: u64, member: usize) {
        for _ in 0..count {
            let request = self.crowd.ask_of(self.now, member);
            self.send_request(request, Duration::ZERO);
            let patience = self.now.after(self.plan.clients.patience);
            self.agenda.put(patience, Happening::GiveUp { request });
        }
    }
}
