//! Phases of a run: faults, healing, and the checks of liveness after it.
//!
//! If the members meet no admission, a quorum is healed and each step has a tight time limit.
//! Otherwise a repair may take many steps and a log may have lost its quorum, so the world looks again
//! and again whether those that can have served.

use std::time::Duration;

use quorate_core::{NodeId, Position, RoleKind};

use super::{At, Event, Family, World};
use crate::Moment;
use crate::checker::{Verdict, Violation};

/// Number of election timeouts within which a cluster must find a leader.
const TIMEOUTS: u32 = 10;
/// Time within which clients must finish after the last fault.
const FINISHING: Duration = Duration::from_secs(300);
/// Time within which the logs have to serve, and then again within which they have to agree.
const RECOVERY: Duration = Duration::from_secs(120);
/// Time after the faults in which processes that must not vote can try to.
const TRIAL: Duration = Duration::from_secs(8);
const LOOK: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Faults are injected.
    Faults,
    /// All faults are over, and no requests are sent. At the end, there must be a leader. `again`
    /// marks an extension after a recent leadership transfer.
    Healing { again: bool },
    /// Clients finish their remaining requests until this time.
    Finishing { until: Moment },
    /// Every healed member must serve writes and reads until this time.
    Closing { until: Moment },
    /// All requests are served. At the end, all states must be equal. `again` marks an extension as
    /// above, and `late` one for small send windows and abandoned commands.
    Settling { again: bool, late: bool },
    /// Every log with a quorum of whole disks must serve until this time. While it `is_beside`,
    /// floods and stalls go on, and only the other logs must.
    Serving { is_beside: bool, until: Moment },
    /// The members that have served must reach equal states until this time.
    Agreeing { until: Moment },
    /// A cluster follows its script.
    Managing,
    /// The run is over.
    Done,
}

impl World<'_> {
    pub(super) fn on_phase(&mut self) -> Verdict {
        match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Faults => {
                self.check_old_disks()?;
                self.check_caught_up()?;
                self.heal();
                if self.family == Family::Faults {
                    self.logs[0].crowd.reach = self.core.into();
                    self.enter(Phase::Healing { again: false }, self.time_to_heal());
                } else if self.managed.is_some() {
                    self.begin_script();
                    self.enter(Phase::Managing, LOOK);
                } else {
                    self.begin_serving(self.family == Family::Hosts);
                }
            }
            Phase::Healing { .. } if self.plan.unsafe_disks || self.is_stranded => {}
            Phase::Healing { again } => match self.check_leader() {
                Ok(()) => self.finish_or_close(self.now.after(FINISHING))?,
                Err(_) if !again && self.waits_after_restart() => {}
                Err(violation) => {
                    self.wait_for_successor(again, Phase::Healing { again: true }, violation)?;
                }
            },
            Phase::Finishing { until } => self.finish_or_close(until)?,
            Phase::Closing { until } => self.close_run(until)?,
            Phase::Settling { again, late } => self.settle(again, late)?,
            Phase::Serving { is_beside, until } => self.serve(is_beside, until)?,
            Phase::Agreeing { until } => match self.check_agreement() {
                Err(_) if self.now < until => self.enter(Phase::Agreeing { until }, LOOK),
                verdict => verdict?,
            },
            Phase::Managing => {
                self.phase = Phase::Managing;
                if self.follow_script()? {
                    self.phase = Phase::Done;
                } else {
                    self.after(LOOK, Event::Phase);
                }
            }
            Phase::Done => {}
        }
        Ok(())
    }

    fn enter(&mut self, phase: Phase, lasts: Duration) {
        self.phase = phase;
        self.after(lasts, Event::Phase);
    }

    /// Checks the bounds of all hosts, and goes on with ordered foundings.
    pub(super) fn on_look(&mut self) -> Verdict {
        self.after(LOOK, Event::Look);
        self.check_rests()?;
        if self.managed.is_some() {
            return self.look_at_cluster();
        }
        for host in 0..self.hosts.len() {
            self.check_bounds(host)?;
            self.check_full_disk(host)?;
        }
        for log in 0..self.logs.len() {
            let at = self.pick(&self.places_of(log));
            if self.logs[log].is_ordered && self.is_active(at) && self[at].facts.history.is_none() {
                self.order_founding(at)?;
            }
        }
        Ok(())
    }

    fn begin_serving(&mut self, is_beside: bool) {
        for log in 0..self.logs.len() {
            for at in self.places_of(log) {
                self[at].closing = None;
                let is_stalled = is_beside && self[at].closed_until == Moment(u64::MAX);
                if self.family == Family::Hosts && !is_stalled {
                    self[at].closed_until = self.now;
                    self.within(10, Event::Tend(at));
                }
            }
        }
        let until = self.now.after(RECOVERY);
        self.enter(Phase::Serving { is_beside, until }, LOOK);
    }

    fn serve(&mut self, is_beside: bool, until: Moment) -> Verdict {
        let is_served = self.check_service(is_beside, self.now > until)?;
        let is_early = self.family == Family::Histories && self.now < self.plan.heals.after(TRIAL);
        if is_early {
            let member = self.rng.below(self.places.len() as u64) as usize;
            self.ask_member(member, 0);
        }
        if !is_served || is_early {
            self.enter(Phase::Serving { is_beside, until }, LOOK);
        } else if is_beside {
            self.trace
                .line(self.now, None, || "floods and stalls end".to_owned());
            self.begin_serving(false);
        } else {
            let until = self.now.after(RECOVERY);
            self.enter(Phase::Agreeing { until }, LOOK);
        }
        Ok(())
    }

    /// Returns `true` once a member has served a new write and read. Sends those that it still owes.
    pub(super) fn has_served(&mut self, at: At) -> bool {
        let (member, crowd) = (self.hosts[at.host].member, &mut self.logs[at.log].crowd);
        if crowd.is_finishing() {
            return false;
        }
        let (mut new, known) = (Vec::new(), &mut self.hosts[at.host].slots[at.log].closing);
        let requests = known.get_or_insert_with(|| {
            new = crowd.closing(self.now, member);
            new.clone()
        });
        for (nth, request) in requests.iter_mut().enumerate() {
            if let Some(again) = crowd.renew(self.now, nth, *request) {
                *request = again;
                new.push(again);
            }
        }
        let is_served = !requests.iter().any(|request| crowd.is_open(*request));
        for request in new {
            self.send_request(at.log, request, Duration::ZERO);
        }
        is_served
    }

    /// Returns the time within which there must be a leader after all faults.
    ///
    /// An operator needs time to notice that there is none. After that, a promotion takes no longer
    /// than an election.
    fn time_to_heal(&self) -> Duration {
        let unseen = self.histories[0].operator.as_ref().map(|it| it.patience);
        self.logs[0].patience * TIMEOUTS + unseen.unwrap_or_default()
    }

    /// Extends the healing once if the operator had to restart the members. Then they get the same
    /// time again.
    fn waits_after_restart(&mut self) -> bool {
        let restarted = self.histories[0]
            .operator
            .as_ref()
            .and_then(|it| it.restarted);
        let until = restarted.map(|restarted| restarted.after(self.time_to_heal()));
        let Some(until) = until.filter(|until| *until > self.now) else {
            return false;
        };
        self.phase = Phase::Healing { again: true };
        self.agenda.put(until, Event::Phase);
        true
    }

    /// Returns `true` if the member of this host is healed at the end.
    pub(super) fn is_core(&self, host: usize) -> bool {
        self.managed.is_some() || self.core >> self.hosts[host].member & 1 == 1
    }

    /// Returns the healed members of the leader's configuration.
    fn healed(&self) -> Vec<At> {
        let configuration = self
            .newest_leader(0)
            .and_then(|at| self.configuration_of(at));
        let is_member =
            |id: NodeId| !self.plan.changes || configuration.is_none_or(|all| all.contains(id));
        let healed = self.all_of(0).filter(|at| self.is_core(at.host));
        healed.filter(|at| is_member(self.id_of(*at))).collect()
    }

    /// Checks that all healed members know the same leader, without any new request.
    fn check_leader(&self) -> Verdict {
        let mut leaders = Vec::new();
        for at in self.healed() {
            let status = self[at].running.as_ref().map(|it| it.state.status);
            leaders.push(status.map(|status| (status.epoch, status.leader)));
            if let Some(status) = status.filter(|status| status.role == RoleKind::Leader) {
                leaders.retain(|leader| *leader != Some((status.epoch, None)));
            }
        }
        let first = leaders.first().copied().flatten();
        let known = first.is_some_and(|(_, leader)| leader.is_some());
        if !known || leaders.iter().any(|leader| *leader != first) {
            let what = format!("{TIMEOUTS} election timeouts after healing: {leaders:?}");
            return Err(Violation::new("a leader in time (L1, B37, B40)", what));
        }
        Ok(())
    }

    /// Extends a phase once if leadership has just moved without a fault, or log time has just
    /// advanced.
    ///
    /// The previous leader was there in time. Its successor gets two election timeouts: one until
    /// the transfer is cancelled, and one for an election and its first commit.
    fn wait_for_successor(&mut self, again: bool, next: Phase, violation: Violation) -> Verdict {
        let pause = self.logs[0].patience * 2;
        if again || self.moved.after(pause) < self.now {
            return Err(violation);
        }
        self.enter(next, pause);
        Ok(())
    }

    /// Waits for clients with remaining requests, and then sends the final requests.
    fn finish_or_close(&mut self, until: Moment) -> Verdict {
        if !self.logs[0].crowd.is_finishing() {
            let time = self.logs[0].patience * TIMEOUTS + 4 * self.plan.around.request_timeout;
            // A member serves only once it has caught up.
            return self.close_run(self.now.after(time + self.one_by_one()));
        }
        if self.now > until {
            let what = "clients still ask, long after all faults";
            return Err(Violation::new("what is asked is served (L2)", what));
        }
        self.enter(Phase::Finishing { until }, Duration::from_millis(50));
        Ok(())
    }

    /// Checks that every member has served a new write and read. Members that leave meanwhile need not.
    fn close_run(&mut self, until: Moment) -> Verdict {
        let mut owing = self.healed();
        owing.retain(|at| !self.has_served(*at));
        let (log, owing) = (&self.logs[0], owing.first().copied());
        if let Some(at) = owing.filter(|_| self.now >= until) {
            let requests = self[at].closing.iter().flatten();
            let open = requests.filter(|request| log.crowd.is_open(**request));
            let open: Vec<_> = open
                .map(|one| (one, log.crowd.workload.describe_input(*one)))
                .collect();
            let what = format!("these requests are open: {open:?}");
            return Err(self.violation(at, "a fresh write and read is served (L2)", &what));
        }
        // Clients of a removed member need a while to reach another one.
        if owing.is_some() || !log.crowd.is_quiet() {
            self.enter(Phase::Closing { until }, Duration::from_millis(50));
            return Ok(());
        }
        // Learners are promoted one after the other, each after it has been caught up for a second.
        let votes = Duration::from_millis(1500) * self.waiting_for_votes();
        let settle = log.patience * 4 + Duration::from_secs(3) + votes + self.plan.last_sessions();
        let (again, late) = (false, false);
        self.enter(Phase::Settling { again, late }, settle);
        Ok(())
    }

    /// Returns the time for which a member may keep a command whose client has given up.
    fn time_of_abandoned(&self) -> Duration {
        let is_open = |at: &At| {
            self[*at]
                .running
                .as_ref()
                .is_some_and(|it| it.state.open_commands > 0)
        };
        self.plan.around.request_timeout * u32::from(self.healed().iter().any(is_open))
    }

    fn settle(&mut self, again: bool, late: bool) -> Verdict {
        let abandoned = self.time_of_abandoned();
        match self
            .check_settled_members()
            .and_then(|()| self.check_equal(&self.healed()))
        {
            Ok(state) => self.state = Some(state),
            Err(_) if !late && (self.plan.limits.window_messages == 1 || !abandoned.is_zero()) => {
                let time = self.one_by_one() + abandoned;
                self.enter(Phase::Settling { again, late: true }, time);
            }
            Err(violation) => {
                self.wait_for_successor(again, Phase::Settling { again: true, late }, violation)?;
            }
        }
        Ok(())
    }

    /// Returns the longest time that the last member needs to catch up if each position needs its
    /// own message. Each of them waits for a round trip, a sync and its report. Zero with a larger window.
    fn one_by_one(&self) -> Duration {
        if self.plan.limits.window_messages > 1 {
            return Duration::ZERO;
        }
        let (mut last, mut durable) = (Position::ZERO, Position(u64::MAX));
        for running in self
            .healed()
            .into_iter()
            .filter_map(|at| self[at].running.as_ref())
        {
            last = last.max(running.state.status.last);
            durable = durable.min(running.state.status.durable);
        }
        let around = &self.plan.around;
        let one = self.plan.network.delay.1 * 2 + around.sync.1 + around.told_late;
        one * last.get().saturating_sub(durable.get()) as u32
    }
}
