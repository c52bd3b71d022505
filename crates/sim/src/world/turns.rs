//! Processing of one event by a member.

use std::time::Duration;

use quorate_core::{Clock, Participation, RoleKind};

use super::{Happening, Own, Running, Todo, World};
use crate::checker::{Shown, Verdict, Violation};
use crate::{Moment, Protocol, Workload};

impl<P: Protocol, W: Workload> World<'_, P, W> {
    /// Passes an event to a member, and then does everything that a driver does in an iteration.
    pub(super) fn turn(
        &mut self,
        host: usize,
        feed: impl FnOnce(&mut Running<P, W>, Clock, &mut Todo<P, W>),
    ) -> Verdict {
        let clock = self.hosts[host].clock.read(self.now);
        let mut out = std::mem::take(&mut self.effects);
        self.enter_program(host);
        let reserve = self.disk_reserve();
        let Some(process) = &mut self.hosts[host].process else {
            self.effects = out;
            return Ok(());
        };
        if let Some(bytes) = reserve {
            process.replica.set_disk_reserve(bytes);
        }
        feed(process, clock, &mut out);
        self.settle(host, &mut out)?;
        if let Some(process) = &mut self.hosts[host].process {
            process.replica.flush(clock, &mut out);
        }
        self.settle(host, &mut out)?;
        let mut more = false;
        if let Some(process) = &mut self.hosts[host].process {
            more = process
                .replica
                .apply(self.plan.around.apply_bytes, &mut out)
                && !process.applying;
            process.applying |= more;
        }
        self.settle(host, &mut out)?;
        self.effects = out;
        if more {
            self.own(host, Duration::from_micros(100), Own::Apply);
        }
        self.hosts[host].ran = self.now;
        self.judge_following(host)?;
        self.observe(host)?;
        self.set_wake(host);
        Ok(())
    }

    /// Passes the state of a member to the checkers.
    pub(super) fn observe(&mut self, host: usize) -> Verdict {
        self.judge_commits(host)?;
        self.follow_participation(host)?;
        self.judge_budgets(host)?;
        self.judge_anomalies(host)?;
        self.judge_reserve(host)?;
        self.follow_repair(host);
        self.follow_switch(host);
        let committed = std::mem::take(&mut self.committed);
        let Some(process) = &self.hosts[host].process else {
            return Ok(());
        };
        let replica = &process.replica;
        if replica.status().role != RoleKind::Leader {
            let ahead = self.protocol.ahead(replica.log().log());
            self.checkers.on_ahead(host, ahead)?;
        }
        let configured = replica.status().configured;
        let moved = self.hosts[host].configured != Some(configured);
        // A snapshot may replace a lost configuration by another one at the same position.
        if moved || self.checkers.is_lossy() {
            self.checkers
                .on_configured(host, configured, replica.configuration())?;
        }
        for (at, command, time) in replica.machine().take_applied() {
            self.checkers.on_applied(host, at, command)?;
            if !self.checkers.is_lossy() {
                self.log_times.on_applied(self.now, (at, time))?;
            }
        }
        if let Some(halted) = replica.halted() {
            return self.on_halted(host, &halted);
        }
        if replica.differs_since().is_some() {
            self.checkers.on_rebuild(host);
        }
        let snapshot = replica
            .snapshot()
            .map_or_else(Default::default, |meta| meta.position);
        let shown = Shown {
            status: replica.status(),
            applied: replica.applied(),
            snapshot,
            digest: Some(replica.digest()).filter(|_| !replica.machine().is_damaged()),
            differs: replica.differs_since().is_some(),
            keeps_log: replica.disputed_since().is_some()
                && replica.status().bytes <= self.plan.limits.log_bytes / 2,
        };
        self.hosts[host].configured = Some(configured);
        self.checkers.on_state(host, &shown, committed)?;
        self.read_feed(host)
    }

    /// Tells the checkers if a member that lost confirmed data counts at the moment.
    fn follow_participation(&mut self, host: usize) -> Verdict {
        let machine = &mut self.hosts[host];
        let Some(process) = &machine.process else {
            return Ok(());
        };
        if let Some(by) = process.replica.disproved_by() {
            return self.on_disproved(host, by);
        }
        if process.replica.is_resting() {
            self.trace.mark("a log rested");
        }
        match process.replica.participation() {
            Participation::Excluded => {
                machine.returns.excluded = true;
                self.checkers.on_excluded(host);
            }
            Participation::Full if machine.returns.excluded => {
                (machine.returns.excluded, machine.returns.loss) = (false, None);
                let has_taken_back = process.replica.has_taken_back();
                if std::mem::take(&mut machine.returns.repaired) {
                    // If the disk fails, the next start assumes that the member was not readmitted.
                    let noted = machine.on_readmitted(self.now);
                    machine.returns.repaired = noted.is_err();
                    self.trace.mark("a repaired member was readmitted");
                }
                if has_taken_back {
                    self.trace.mark("a damaged member took back its log");
                }
                self.trace
                    .mark("a member was readmitted that had lost data");
                self.checkers.on_readmitted(host, has_taken_back)?;
            }
            Participation::LastResort => {
                let what = format!("member {} gives up", host + 1);
                return Err(Violation::new("a quorum readmits who returns", what));
            }
            _ => {}
        }
        Ok(())
    }

    /// Notes if a member has repaired its state.
    fn follow_repair(&mut self, host: usize) {
        let process = self.hosts[host].process.as_ref();
        let differs = process.and_then(|process| process.replica.differs_since());
        let before = std::mem::replace(&mut self.hosts[host].differs, differs);
        if before.is_some() && differs.is_none() {
            self.trace.mark("a state that differed was rebuilt");
        }
    }

    fn judge_anomalies(&self, host: usize) -> Verdict {
        let process = self.hosts[host].process.as_ref();
        if process.is_none_or(|process| self.protocol.anomalies(process.replica.log().log()) == 0) {
            return Ok(());
        }
        let what = format!("member {} has ignored a message", host + 1);
        Err(Violation::new(
            "no member sends an impossible message",
            what,
        ))
    }

    /// Checks that a member's queues respect the limits of its config (law 7 of
    /// [`ReplicatedLog`](quorate_core::ReplicatedLog)).
    fn judge_budgets(&self, host: usize) -> Verdict {
        let Some(process) = &self.hosts[host].process else {
            return Ok(());
        };
        let around = &self.plan.around;
        let (commands, bytes, reads) = process.replica.open();
        let status = process.replica.status();
        let log_bytes = self.log_bytes_max();
        let kept = commands <= around.pending_max
            && bytes <= around.pending_bytes
            && reads <= around.pending_max
            && status.bytes <= log_bytes
            && process.replica.backlog_bytes() <= log_bytes;
        if kept {
            return Ok(());
        }
        let what = format!(
            "member {}: open {:?}, backlog {}, {status:?}",
            host + 1,
            process.replica.open(),
            process.replica.backlog_bytes()
        );
        Err(Violation::new("budgets are kept (law 7, L5)", what))
    }

    /// Returns the largest possible size of a log.
    ///
    /// This is its limit plus one message. A leader's no-op and the two configurations of a membership change are outside
    /// all limits. If positions are decided one by one, a new leader takes over the entries of all others in addition to
    /// those that its own snapshots do not cover yet.
    pub(super) const fn log_bytes_max(&self) -> u64 {
        let limits = &self.plan.limits;
        // Headers of entries, and members that are in both halves of a configuration.
        let own = 3 * 68 + 2 * 12 * self.hosts.len() as u64;
        let most = limits.log_bytes + limits.message_bytes + own;
        if self.rules.chained { most } else { 2 * most }
    }

    /// Checks the commits of a member before any message or record that depends on them, and against the configuration that
    /// it had written by then.
    pub(super) fn judge_commits(&mut self, host: usize) -> Verdict {
        let Some(process) = &self.hosts[host].process else {
            return Ok(());
        };
        let log = process.replica.log();
        let status = process.replica.status();
        while let Some(run) = log.take_commit(process.written) {
            self.committed = true;
            if status.role == RoleKind::Leader && self.checkers.is_lossy() {
                // It may commit in memory, before it has said anything.
                self.checkers.on_leader(host, status.epoch)?;
            }
            self.checkers.on_commit(host, status.epoch, &run)?;
        }
        Ok(())
    }

    /// Schedules the next tick, unless an earlier one is scheduled, which will check the deadline again.
    pub(super) fn set_wake(&mut self, host: usize) {
        let grain = self.plan.around.timer_grain.as_nanos() as u64;
        let machine = &mut self.hosts[host];
        let Some(deadline) = machine
            .process
            .as_ref()
            .and_then(|process| process.replica.deadline())
        else {
            return;
        };
        let at = machine
            .clock
            .moment_of(deadline)
            .max(Moment(self.now.0 + 1_000));
        let at = Moment(at.0.next_multiple_of(grain.max(1)));
        if machine.wake.is_none_or(|wake| wake > at) {
            machine.wake = Some(at);
            self.agenda.put(at, Happening::Wake { host });
        }
    }
}
