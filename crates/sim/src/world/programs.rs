//! An operator who installs other [programs](crate::Workload::programs), member by member, and
//! switches the version. The operator is careless: old programs also return after the switch.

use quorate_core::{Position, Ticket};
use quorate_engine::Request;

use super::engine::Input;
use super::{At, Event, World};
use crate::checker::Verdict;
use crate::machine::rewrite_upto;

/// Request id of a switch. Clients have lower ones.
pub(super) const SWITCH: Ticket = Ticket(u64::MAX);

impl World<'_> {
    /// Returns the last program. All logs of a run have the same ones.
    fn latest_program(&self) -> u16 {
        self.logs[0].crowd.workload.programs() - 1
    }

    /// Tells the workload whose program runs next.
    pub(super) fn enter_program(&self, at: At) {
        rewrite_upto(self[at].build.rewrites_upto);
        self.logs[at.log]
            .crowd
            .workload
            .select(self.hosts[at.host].program);
    }

    /// Takes a step of the operator, now and then.
    pub(super) fn change_programs(&mut self, log: usize) -> Verdict {
        let latest = self.latest_program();
        if latest == 0 || self.now >= self.plan.heals || !self.rng.one_in(8) {
            return Ok(());
        }
        let at = self.pick(&self.places_of(log));
        let program = self.hosts[at.host].program;
        match self.rng.below(16) {
            0 if program > 0 => {
                self.trace.mark("a member went back to the former program");
                self.install(at.host, program - 1);
            }
            1..=10 if program < latest => self.install(at.host, program + 1),
            11.. if self.is_active(at) => {
                return self.give(at, Input::Request(Request::Switch(SWITCH)));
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

    /// Notes if the member has switched its version. It must have where an old program has halted.
    pub(super) fn follow_switch(&mut self, at: At) -> Verdict {
        let (state, halted) = (&self.running(at).state, self.logs[at.log].halted_at);
        if state.has_switched {
            self.logs[at.log].has_switched = true;
            self.trace.mark("the version was switched");
            return Ok(());
        }
        let is_lossy = || self.history(at).is_some_and(|it| it.checkers.is_lossy());
        let holds = halted.is_none_or(|it| state.applied < it || is_lossy());
        let what = || format!("an old program has halted at {halted:?}");
        self.ensure(holds, at, "an old program runs until the switch", what)
    }

    /// Replaces an old program that has ended because of the switch, at the start or `halted_at` an
    /// entry. Returns `false` if the end needs another reason: before the switch, the operator must be
    /// able to go back.
    pub(super) fn replace_old_program(&mut self, at: At, halted_at: Option<Position>) -> bool {
        let is_due = self.logs[at.log].has_switched || halted_at.is_some();
        if !is_due || self.hosts[at.host].program == self.latest_program() {
            return false;
        }
        let first = &mut self.logs[at.log].halted_at;
        *first = halted_at.into_iter().chain(*first).min();
        self.trace.mark("an old program was refused");
        self.kill(at.host);
        self.hosts[at.host].program = self.latest_program();
        self.within(100, Event::Start(at.host));
        true
    }

    /// Restarts a member with another program.
    fn install(&mut self, host: usize, program: u16) {
        let one = &mut self.hosts[host];
        let is_running = one.process.is_some();
        // If most members have damaged snapshots, only their memory has the state.
        if one.losses.is_spoilt && is_running {
            return;
        }
        one.program = program;
        self.line(At::only(host), |_| format!("gets program {program}"));
        if is_running {
            self.kill(host);
            self.within(100, Event::Start(host));
        }
    }
}
