//! Phases of a run: faults, healing, and the liveness checks after it.

use std::time::Duration;

use quorate_core::{NodeId, Position, RoleKind, StateMachine};

pub(super) use super::phase::Phase;
use super::{Happening, World};
use crate::checker::{Verdict, Violation};
use crate::{Moment, Protocol, Workload};

/// Number of election timeouts within which a cluster must find a leader.
const TIMEOUTS: u32 = 10;

/// Time within which clients must finish after the last fault.
const FINISHING: Duration = Duration::from_secs(300);

impl<P: Protocol, W: Workload> World<'_, P, W> {
    pub(super) fn on_phase(&mut self) -> Verdict {
        match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Faults => {
                self.judge_old_disks()?;
                self.trace.line(self.now, None, || "healed".to_owned());
                self.heal();
                self.crowd.reach = self.core;
                self.enter(Phase::Healing { again: false }, self.time_to_heal());
            }
            Phase::Healing { again } => {
                if !self.plan.unsafe_disks && !self.stranded {
                    if let Err(violation) = self.leader() {
                        let next = Phase::Healing { again: true };
                        if !again && self.waits_after_restart() {
                            return Ok(());
                        }
                        return self.wait_for_successor(again, next, violation);
                    }
                    let until = self.now.after(FINISHING);
                    self.finish_or_close(until)?;
                }
            }
            Phase::Finishing { until } => self.finish_or_close(until)?,
            Phase::Closing { requests, until } => self.served(requests, until)?,
            Phase::Settling { again, late } => match self.equal() {
                Ok(state) => self.state = Some(state),
                Err(violation) => {
                    let narrow = self.plan.limits.window_messages == 1;
                    if narrow && !late {
                        let next = Phase::Settling { again, late: true };
                        self.enter(next, self.one_by_one());
                        return Ok(());
                    }
                    let next = Phase::Settling { again: true, late };
                    return self.wait_for_successor(again, next, violation);
                }
            },
            Phase::Done => {}
        }
        Ok(())
    }

    /// Returns the time within which there must be a leader after all faults.
    ///
    /// An operator needs time to notice that there is none. After that, a promotion takes no longer than an election.
    fn time_to_heal(&self) -> Duration {
        let unseen = self.operator.as_ref().map(|operator| operator.patience);
        self.plan.patience() * TIMEOUTS + unseen.unwrap_or_default()
    }

    /// Extends the healing once if the operator had to restart the members. Then they get the same time again.
    fn waits_after_restart(&mut self) -> bool {
        let operator = self.operator.as_ref();
        let restarted = operator.and_then(|operator| operator.restarted);
        let until = restarted.map(|restarted| restarted.after(self.time_to_heal()));
        let Some(until) = until.filter(|until| *until > self.now) else {
            return false;
        };
        self.phase = Phase::Healing { again: true };
        self.agenda.put(until, Happening::Phase);
        true
    }

    fn enter(&mut self, phase: Phase, lasts: Duration) {
        self.phase = phase;
        self.agenda.put(self.now.after(lasts), Happening::Phase);
    }

    /// Returns `true` if the member is healed at the end.
    pub(super) const fn is_core(&self, member: usize) -> bool {
        self.core >> member & 1 == 1
    }

    /// Returns the healed members of the leader's configuration.
    fn core(&self) -> Vec<usize> {
        let configuration = self
            .newest_leader()
            .and_then(|host| self.configuration_of(host));
        let is_member = |host: &usize| {
            let id = NodeId(*host as u64 + 1);
            configuration.is_none_or(|configuration| configuration.contains(id))
        };
        let healed = (0..self.hosts.len()).filter(|host| self.is_core(*host));
        healed
            .filter(|host| !self.plan.changes || is_member(host))
            .collect()
    }

    /// Checks that all healed members know the same leader, without any new request.
    fn leader(&self) -> Verdict {
        let mut leaders = Vec::new();
        for host in self.core() {
            let status = self.hosts[host]
                .process
                .as_ref()
                .map(|process| process.replica.status());
            leaders.push(status.map(|status| (status.epoch, status.leader)));
            let Some(status) = status else { continue };
            if status.role == RoleKind::Leader {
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

    /// Extends a phase once if leadership has just moved without a fault, or log time has just advanced.
    ///
    /// The previous leader was there in time. Its successor gets two election timeouts: one until the transfer is cancelled,
    /// and one for an election and its first commit.
    fn wait_for_successor(&mut self, again: bool, next: Phase, violation: Violation) -> Verdict {
        let pause = self.plan.patience() * 2;
        if again || self.moved.after(pause) < self.now {
            return Err(violation);
        }
        self.enter(next, pause);
        Ok(())
    }

    /// Waits for clients with remaining requests, and then sends the final requests.
    fn finish_or_close(&mut self, until: Moment) -> Verdict {
        let wait = Duration::from_millis(50);
        if self.crowd.workload.goes_on() && !self.crowd.is_done() {
            if self.now > until {
                let what = "clients still ask, long after all faults";
                return Err(Violation::new("what is asked is served (L2)", what));
            }
            self.enter(Phase::Finishing { until }, wait);
            return Ok(());
        }
        let requests = self.closing();
        let timeouts = self.plan.patience() * TIMEOUTS;
        let until = timeouts + 4 * self.plan.around.request_timeout;
        let until = self.now.after(until);
        self.enter(Phase::Closing { requests, until }, wait);
        Ok(())
    }

    fn closing(&mut self) -> Vec<usize> {
        let requests = self.crowd.closing(self.now, &self.core());
        for request in &requests {
            self.send_request(*request, Duration::ZERO);
        }
        requests
    }

    /// Checks that every member has served a new write and read. Members that leave meanwhile need not.
    fn served(&mut self, mut requests: Vec<usize>, until: Moment) -> Verdict {
        let core = self.core();
        for (nth, request) in requests.iter_mut().enumerate() {
            let is_owed = core.contains(&self.crowd.member_of(*request));
            if is_owed && let Some(again) = self.crowd.renew(self.now, nth, *request) {
                *request = again;
                self.send_request(again, Duration::ZERO);
            }
        }
        let owed = |request: &usize| {
            self.crowd.is_open(*request) && core.contains(&self.crowd.member_of(*request))
        };
        let open = requests.iter().copied().find(owed);
        match open {
            // Clients of a removed member need a while to reach another one.
            None if !self.crowd.is_quiet() => {
                let wait = Duration::from_millis(50);
                self.enter(Phase::Closing { requests, until }, wait);
            }
            None => {
                // Learners are promoted one after the other, each after it has been caught up for a second.
                let votes = Duration::from_millis(1500) * self.waiting_for_votes();
                let settle = self.plan.patience() * 4 + Duration::from_secs(3) + votes;
                let settle = settle + self.plan.last_sessions();
                let (again, late) = (false, false);
                self.enter(Phase::Settling { again, late }, settle);
            }
            Some(_) if self.now < until => {
                self.enter(
                    Phase::Closing { requests, until },
                    Duration::from_millis(50),
                );
            }
            Some(request) => {
                let what = format!(
                    "request {request} of member {} is open: {:?}",
                    self.crowd.member_of(request) + 1,
                    self.crowd.input(request)
                );
                return Err(Violation::new(
                    "a fresh write and read is served (L2)",
                    what,
                ));
            }
        }
        Ok(())
    }

    /// Returns the longest time that the last member needs to catch up if each position needs its own message.
    ///
    /// Each of them waits for a round trip, a sync and its report.
    fn one_by_one(&self) -> Duration {
        let processes = self.hosts.iter().enumerate();
        let core = processes.filter(|(host, _)| self.core().contains(host));
        let statuses = core.filter_map(|(_, host)| Some(host.process.as_ref()?.replica.status()));
        let (mut last, mut durable) = (Position::ZERO, Position(u64::MAX));
        for status in statuses {
            last = last.max(status.last);
            durable = durable.min(status.durable);
        }
        let around = &self.plan.around;
        let one = self.plan.network.delay.1 * 2 + around.sync.1 + around.told_late;
        one * last.get().saturating_sub(durable.get()) as u32
    }

    /// Returns `true` if a majority can overrule a wrong state. Copies are no second opinion.
    fn has_witnesses(&self) -> bool {
        let voters = self.plan.voters();
        let is_witness = |host: &usize| self.is_core(*host) && self.checkers.is_witness(*host);
        2 * (0..voters).filter(is_witness).count() > voters
    }

    /// Checks that all members have applied all chosen commands, and that no work or memory is left over. Returns the digest
    /// of the state machine.
    fn equal(&self) -> Result<u64, Violation> {
        self.settled_members()?;
        let (mut first, mut right) = (None, None);
        let mut digest = 0;
        for host in self.core() {
            let Some(process) = &self.hosts[host].process else {
                let what = format!("member {} does not run", host + 1);
                return Err(Violation::new("all are caught up (L3)", what));
            };
            self.has_what_was_ordered(host)?;
            self.has_answered(host)?;
            let replica = &process.replica;
            let status = replica.status();
            let state = (replica.applied(), status.committed);
            if *first.get_or_insert(state) != state {
                let what = format!("member {}: {state:?}, another: {first:?}", host + 1);
                return Err(Violation::new("all are caught up (L3)", what));
            }
            if !replica.machine().is_damaged() {
                digest = replica.machine().digest();
                if *right.get_or_insert(replica.digest()) != replica.digest() {
                    let what = format!("member {} differs in the end", host + 1);
                    return Err(Violation::new("equal states at equal positions (A3)", what));
                }
            } else if self.has_witnesses() {
                let what = format!("member {} keeps it", host + 1);
                return Err(Violation::new("a damaged state is rebuilt", what));
            }
            // If positions are decided one by one, a vote that no quorum knows may remain after the last chosen position. No
            // member is ever asked to withdraw it, only to replace it.
            let whole = !self.rules.chained || status.committed == status.last;
            let chosen = self.checkers.chosen() <= status.committed;
            if status.durable < status.committed || !chosen || !whole {
                let what = format!("member {}: {status:?}", host + 1);
                return Err(Violation::new("all is chosen and durable (L3)", what));
            }
            let limit = self.log_bytes_max();
            if replica.open() != (0, 0, 0) || replica.backlog_bytes() > 0 || status.bytes > limit {
                let what = format!("member {}: open {:?}, {status:?}", host + 1, replica.open());
                return Err(Violation::new("nothing is left over (L5)", what));
            }
        }
        Ok(digest)
    }
}
