//! An operator who installs other [programs](Workload::programs), member by member, and switches the
//! version. The operator is careless: old programs also return after the switch.

use std::time::Duration;

use quorate_core::Ticket;

use super::{Happening, World};
use crate::checker::Verdict;
use crate::{Protocol, Workload};

/// Request id of a switch. Clients have lower ones.
pub(super) const SWITCH: Ticket = Ticket(u64::MAX);

impl<P: Protocol, W: Workload> World<'_, P, W> {
    fn latest_program(&self) -> u16 {
        self.crowd.workload.programs() - 1
    }

    /// Tells the workload whose program runs next.
    pub(super) fn enter_program(&self, host: usize) {
        self.crowd.workload.select(self.hosts[host].program);
    }

    /// Takes a step of the operator, now and then.
    pub(super) fn change_programs(&mut self) -> Verdict {
        let latest = self.latest_program();
        if latest == 0 || self.now >= self.plan.heals || !self.rng.one_in(8) {
            return Ok(());
        }
        let host = self.rng.below(self.hosts.len() as u64) as usize;
        let program = self.hosts[host].program;
        match self.rng.below(16) {
            0 if program > 0 => {
                self.trace.mark("a member went back to the former program");
                self.install(host, program - 1);
            }
            1..=10 if program < latest => self.install(host, program + 1),
            11.. if self.hosts[host].paused <= self.now => {
                return self.turn(host, |process, clock, out| {
                    process.replica.switch_version(clock, SWITCH, out);
                });
            }
            _ => {}
        }
        Ok(())
    }

    /// Installs the latest program on all members.
    pub(super) fn complete_upgrade(&mut self) {
        let latest = self.latest_program();
        for host in 0..self.hosts.len() {
            if self.hosts[host].program < latest {
                self.install(host, latest);
            }
        }
    }

    /// Notes if the member has switched its version.
    pub(super) fn follow_switch(&mut self, host: usize) {
        let machine = &mut self.hosts[host];
        let process = machine.process.as_ref();
        if machine.switched.is_none() && process.is_some_and(|one| one.replica.has_switched()) {
            machine.switched = Some(self.now);
            self.trace.mark("the version was switched");
        }
    }

    /// Replaces an old program that has ended because of the switch. Returns `false` if the end needs
    /// another reason: before the switch, the operator must be able to go back.
    pub(super) fn replace_old_program(&mut self, host: usize, why: &str) -> bool {
        let is_switched = self.hosts.iter().any(|host| host.switched.is_some());
        let is_due = is_switched || why.contains("the cluster switches to version");
        if !is_due || self.hosts[host].program == self.latest_program() {
            return false;
        }
        self.trace.mark("an old program was refused");
        self.hosts[host].kill();
        self.hosts[host].program = self.latest_program();
        self.start_soon(host);
        true
    }

    /// Restarts a member with another program.
    fn install(&mut self, host: usize, program: u16) {
        // If most members have damaged snapshots, only their memory has the state.
        if self.hosts[host].spoilt && self.hosts[host].process.is_some() {
            return;
        }
        self.hosts[host].program = program;
        self.trace
            .line(self.now, Some(host), || format!("gets program {program}"));
        if self.hosts[host].process.is_some() {
            self.hosts[host].kill();
            self.start_soon(host);
        }
    }

    fn start_soon(&mut self, host: usize) {
        let soon = self.now.after(Duration::from_millis(self.rng.below(100)));
        self.agenda.put(soon, Happening::Start { host });
    }
}
