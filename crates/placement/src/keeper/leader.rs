//! Duties of the host that leads a log: it runs the log's change, and tidies up after it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{AutoPromotion, Epoch, Instant, NodeId, Position, VotingRole};

use super::members::{Members, Step};
use super::progress::Unchanged;
use super::{Keeper, LINGER};
use crate::catalog::{Change, CopyId, HostState, Log, Order};
use crate::driver::{LogState, Task};
use crate::report::{Condition, Pace, Phase, Stall, Standing};
use crate::view::thresholds::{MOVE_STALLED, MOVE_UNREACHABLE};

/// Time between the signs of life of a host that runs a change.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// Number of fetches without a shorter one after which a new host counts as too slow, even if each
/// is too short for the leader to measure, or the host is too old to report what it receives.
const ATTEMPTS_MAX: u64 = 4;

/// Notes of a leader, for one epoch.
#[derive(Debug)]
pub(super) struct Duty {
    epoch: Epoch,
    since: Instant,
    /// Numbers of the open and of the last ended change, to which the following times belong.
    changes: (Option<u32>, u32),
    began: Instant,
    /// Time of the last sign of life.
    reported: Option<Instant>,
    /// Last time at which all hosts that the change needs were reached.
    reached_at: Instant,
    /// Last time at which the change has made progress.
    advanced_at: Instant,
    /// Log index of the configuration at that time, and the bytes that the new hosts had fetched.
    progress: (Position, u64),
}

impl Duty {
    const fn new(epoch: Epoch, since: Instant, changes: (Option<u32>, u32), now: Instant) -> Self {
        Self {
            epoch,
            since,
            changes,
            began: now,
            reported: None,
            reached_at: now,
            advanced_at: now,
            progress: (Position::ZERO, 0),
        }
    }
}

impl Keeper {
    /// Takes the next step for a log that this host leads.
    pub(super) fn lead(&mut self, id: CopyId, log: &Log, state: &LogState) {
        if !self.copies[&id].progress.applies && state.applied < state.committed() {
            self.yield_to_live_copy(id, state);
        }
        let (catalog, now, epoch) = (Arc::clone(&self.catalog), self.now(), state.status.epoch);
        let kept = self.copies.entry(id).or_default();
        kept.orphan_since = None;
        kept.orphan_epoch = Unchanged::default();
        let changes = (log.change.filter(|it| self.due.contains(it)), log.placed);
        let mut duty = match kept.duty.take().filter(|it| it.epoch == epoch) {
            Some(duty) if duty.changes == changes => duty,
            former => Duty::new(epoch, former.map_or(now, |it| it.since), changes, now),
        };
        // With an old catalog, it would reverse what former leaders have done.
        if self.is_confirmed_since(duty.since) {
            let members = self.members(id, state);
            match catalog.change_of(log) {
                // Only a host of the log fills another from it, and a move may have left the lead here.
                Some((_, change)) if change.source.is_some() && !log.hosts.contains(&self.id()) => {
                    self.watch(id);
                    // With a priority, it would take the lead back in the middle of that.
                    let unranked = members.edit(|member| {
                        if !log.hosts.contains(&member.id) {
                            member.priority = 0;
                        }
                        true
                    });
                    let step = unranked.filter(|_| state.is_steady()).map(Step::Do);
                    self.take_step(id, log, step.unwrap_or_else(|| members.step(&log.hosts)));
                }
                Some((_, change)) if change.is_sealing() && state.copy.sealing.seal.is_none() => {
                    self.give(id, Task::Seal(log.generation_number()));
                }
                Some((_, change)) if !change.is_move() || changes.0.is_none() => {}
                Some(change) => self.run_change(id, log, change, &members, &mut duty),
                None => self.tidy(id, log, &members, &duty),
            }
        }
        self.copies.entry(id).or_default().duty = Some(duty);
        self.switch_version(id, log, state);
    }

    /// Switches a log to the version that is in force for its kind.
    fn switch_version(&mut self, id: CopyId, log: &Log, state: &LogState) {
        let version = self.catalog.version_of(&log.kind);
        // To an older program, or during a replay, a state may only seem to need the switch.
        let can_tell = self.settings.versions.get(&log.kind) >= Some(&version)
            && (self.copies[&id].progress.applies || self.new_logs.contains(&id.log));
        if state.version < version && can_tell && !self.catalog.is_sealing(log) {
            let task = match self.catalog.named_version_of(&log.kind) {
                0 => Task::Switch(version),
                named => Task::NamedSwitch(named),
            };
            self.give(id, task);
        }
    }

    /// Passes on the lead of a copy that is of no use. A primary would keep it for good.
    pub(super) fn resign(&mut self, id: CopyId, state: &LogState) {
        let next = self.successor(id, state, &BTreeMap::new());
        if let Some(next) = next.filter(|_| self.catalog.is_managed) {
            self.give(id, Task::Transfer(next));
        }
    }

    /// Asks for the lead of the catalog if the disk of its leader hangs, or if a host in a crash loop
    /// has won it. That host has forgotten its crashes, so it would never replace its own copies.
    pub(super) fn relieve_planner(&mut self, catalog: &LogState) {
        let (own, id) = (self.id(), CopyId::CATALOG);
        let hangs = |leader: &NodeId| *leader != own && self.heard.has_hung_disk(*leader);
        if let Some(leader) = catalog.status.leader.filter(hangs)
            && self.catalog.is_managed
        {
            return self.relieve(id, catalog, leader);
        }
        let crashes = |leader| leader != own && self.heard.is_in_crash_loop(leader, id);
        let is_fit = catalog.configuration.votes(own)
            && self.heard.is_live(own, id)
            && self.phase == Phase::Running;
        if self.catalog.is_managed && is_fit && catalog.status.leader.is_some_and(crashes) {
            self.give(id, Task::Transfer(own));
        }
    }

    /// Passes on the lead of a copy that was elected during its replay, which clients would wait for.
    fn yield_to_live_copy(&mut self, id: CopyId, state: &LogState) {
        let next = self.successor(id, state, &BTreeMap::new());
        if next.is_some_and(|host| self.heard.is_live(host, id)) {
            self.resign(id, state);
        }
    }

    fn members<'a>(&self, id: CopyId, state: &'a LogState) -> Members<'a> {
        let own = self.id();
        let heard = &self.heard;
        let all = state.configuration.members().iter().map(|member| member.id);
        let those =
            |test: &dyn Fn(NodeId) -> bool| all.clone().filter(|host| test(*host)).collect();
        Members {
            own,
            state,
            reached: those(&|host| self.reaches(host)),
            whole: those(&|host| host == own || heard.counts(host, id)),
            live: those(&|host| heard.is_live(host, id)),
            behind: those(&|host| heard.is_behind(host)),
        }
    }

    /// Returns `true` if a host and this one hear each other, and that host is not about to stop.
    fn reaches(&self, host: NodeId) -> bool {
        let stays = self
            .heard
            .report(host)
            .is_some_and(|report| !report.is_stopping());
        stays && self.heard.are_linked(self.id(), host)
    }

    fn watch(&mut self, id: CopyId) {
        self.is_busy = true;
        self.copies.entry(id).or_default().is_watched = true;
    }

    /// Carries out a step. Returns `true` if none is left.
    fn take_step(&mut self, id: CopyId, log: &Log, step: Step) -> bool {
        match step {
            // An older copy of this one must be able to find out that it leads alone no more.
            Step::Share(heirs, _)
                if !heirs.iter().all(|heir| log.heirs.contains(heir)) && !log.is_in_memory() =>
            {
                for heir in heirs {
                    self.order(Order::Inherit(id, heir));
                }
            }
            Step::Do(task) | Step::Share(_, task) => self.give(id, task),
            Step::Wait | Step::WaitFor(_) => {}
            Step::Reached => return true,
        }
        false
    }

    fn run_change(
        &mut self,
        id: CopyId,
        log: &Log,
        (number, change): (u32, &Change),
        members: &Members<'_>,
        duty: &mut Duty,
    ) {
        let (now, state, step) = (self.now(), members.state, members.step(&change.hosts));
        self.watch(id);
        let new = change
            .hosts
            .iter()
            .copied()
            .filter(|it| !log.hosts.contains(it));
        let awaited = if let Step::WaitFor(host) = step {
            Some(host)
        } else {
            None
        };
        let needed: Vec<_> = new.clone().chain(awaited).collect();
        let unfit = new
            .clone()
            .find_map(|host| self.unfit(id, log, state, host));
        let unreached = self.unreached(id, &needed, duty);
        let stalled = self.stalled(id, state, &needed, duty);
        if let Some(why) = unfit.or(unreached).or(stalled) {
            return self.order(Order::Undo(number, why));
        }
        if duty
            .reported
            .is_none_or(|at| now.since(at) >= PROGRESS_EVERY)
            && !self.pending.proposal
        {
            duty.reported = Some(now);
            let done: Vec<_> = new
                .clone()
                .map(|it| self.percent(id, it, members))
                .collect();
            let percent = done.iter().sum::<u64>() / done.len().max(1) as u64;
            self.order(Order::Progress(number, self.id(), percent as u8));
        }
        if let Some(task) = self.pass_over(members).filter(|_| state.is_steady()) {
            self.give(id, task);
        } else if self.take_step(id, log, step) && new.clone().all(|it| members.is_live(it)) {
            // A host that is down or behind would never end the change.
            let is_fit = |it: &NodeId| members.is_live(*it) && !members.behind.contains(it);
            match change.leader.filter(|it| *it != self.id() && is_fit(it)) {
                Some(next) if self.preferred(log).is_none() => self.give(id, Task::Transfer(next)),
                _ => self.order(Order::Finish(number, state.status.configured)),
            }
        }
        self.announce_voters(id, state, &change.hosts);
    }

    /// Names the future `voters` while one of them fetches. A leader cannot tell them from read
    /// copies, for which it must slow no writes down.
    fn announce_voters(&mut self, id: CopyId, state: &LogState, voters: &[NodeId]) {
        let new = voters
            .iter()
            .filter(|host| !state.configuration.votes(**host));
        let mut copies = new.filter_map(|host| self.heard.copy(*host, id));
        if copies.any(|copy| matches!(copy.condition, Condition::Fetching { .. })) {
            self.give(id, Task::ExpectVoters(voters.to_vec()));
        }
    }

    /// Returns the reason for which the gap of a new host does not shrink.
    fn explain_gap(&self, log: &Log, state: &LogState, host: NodeId) -> String {
        let shortage = if log.is_in_memory() {
            "memory is short for the entries of one fetch: raise the memory budget".to_owned()
        } else if state.copy.is_disk_full {
            let own = self.id();
            format!("the disk of host {own} is too full to keep entries for it: add space")
        } else {
            "the link is too narrow: widen it, raise the limit on snapshot bytes per second"
                .to_owned()
        };
        format!(
            "host {host} gets the data more slowly than clients write, as {shortage}, or write less"
        )
    }

    /// Returns the reason for which a new host will not get its copy, if it has told one.
    fn unfit(&self, id: CopyId, log: &Log, state: &LogState, host: NodeId) -> Option<String> {
        let report = self.heard.report(host)?;
        if report.is_full {
            return Some(format!(
                "host {host} has no room: its disk or its memory is full"
            ));
        }
        let copy = report.copies.get(&id)?;
        // One round may meet a burst of writes. So the gap must not shrink in the next one either.
        let attempts_max = if state.copy.outpaced == Some(host) {
            1
        } else if state.copy.slows_writes_for == Some(host) {
            // Its earlier rounds say nothing about this one.
            u64::MAX
        } else {
            ATTEMPTS_MAX
        };
        match (&copy.condition, copy.pace()) {
            (Condition::Failed { .. }, _) | (_, Pace::Stalled(Stall::NoRoomToFetch)) => {
                Some(copy.explain(host))
            }
            (Condition::Fetching { attempt, .. }, _) if *attempt > attempts_max => {
                Some(self.explain_gap(log, state, host))
            }
            _ => self
                .heard
                .is_in_crash_loop(host, id)
                .then(|| format!("host {host} is in a crash loop")),
        }
    }

    /// Returns the reason to give a change up if one of the `needed` hosts is long out of reach.
    fn unreached(&self, id: CopyId, needed: &[NodeId], duty: &mut Duty) -> Option<String> {
        let is_reached = |host: &&NodeId| match self.heard.copy(**host, id) {
            // On a narrow link, reports wait behind the data.
            Some(copy) if matches!(copy.condition, Condition::Fetching { .. }) => true,
            // It does not learn of the change.
            None if self.heard.is_behind(**host) => false,
            _ => self.reaches(**host),
        };
        let Some(host) = needed.iter().find(|host| !is_reached(host)) else {
            duty.reached_at = self.now();
            return None;
        };
        let lasts = self.now().since(duty.reached_at) >= MOVE_UNREACHABLE;
        lasts.then(|| format!("host {host} does not answer"))
    }

    /// Returns the reason to give a change up if it has long made no progress.
    fn stalled(
        &self,
        id: CopyId,
        state: &LogState,
        needed: &[NodeId],
        duty: &mut Duty,
    ) -> Option<String> {
        let mut copies = needed
            .iter()
            .filter_map(|host| Some((*host, self.heard.copy(*host, id)?)));
        // A fetch advances only while its bytes grow, whatever the copy says of its pace.
        let fetched = copies.clone().map(|(_, copy)| match copy.condition {
            Condition::Fetching { stored, .. } => stored,
            _ => 0,
        });
        let progress = (state.status.configured, fetched.fold(0, u64::wrapping_add));
        let catches_up = copies.clone().any(|(_, copy)| match copy.condition {
            Condition::Fetching { stored, size, .. } => stored >= size,
            _ => copy.standing() == Standing::CatchingUp,
        });
        if std::mem::replace(&mut duty.progress, progress) != progress
            || (catches_up && state.is_steady())
        {
            duty.advanced_at = self.now();
        }
        if self.now().since(duty.advanced_at) < MOVE_STALLED {
            return None;
        }
        Some(
            match copies.find(|(_, copy)| copy.standing() != Standing::Live) {
                Some((host, copy)) if copy.standing() == Standing::Stalled => copy.explain(host),
                Some((host, _)) if state.is_steady() => format!("no data reaches host {host}"),
                _ => "a change of its members does not end".to_owned(),
            },
        )
    }

    /// Returns the percentage of the data that a new host has, but less than all.
    fn percent(&self, id: CopyId, host: NodeId, members: &Members<'_>) -> u64 {
        let (has, of) = match self.heard.copy(host, id).map(|it| &it.condition) {
            Some(Condition::Fetching { stored, size, .. }) => (*stored, *size),
            _ => (
                members.matched(host).get(),
                members.state.status.committed.get(),
            ),
        };
        (u128::from(has.min(of)) * 99 / u128::from(of.max(1))) as u64
    }

    /// Returns the task that takes the priority from members that the catalog does not reach. The
    /// log would give them the lead back, and they would do none of its duties.
    fn pass_over(&self, members: &Members<'_>) -> Option<Task> {
        members.edit(|member| {
            if self.heard.is_behind(member.id) {
                member.priority = member.priority.min(1);
            }
            true
        })
    }

    /// Returns the host that should lead a log, unless nobody is to see to that.
    fn preferred(&self, log: &Log) -> Option<NodeId> {
        log.leader
            .filter(|it| self.catalog.is_managed && !self.heard.is_behind(*it))
    }

    /// Returns a task towards a log whose members are its hosts, with their priorities, and its readers.
    fn only_hosts(&self, log: &Log, members: &Members<'_>) -> Option<Task> {
        let preferred = self.preferred(log);
        let edit = members.edit(|member| {
            if log.readers.contains(&member.id) {
                return true;
            }
            // Any priority makes the configuration differ from that of the founders.
            let least = u8::from(preferred.is_some() || log.is_in_memory());
            member.priority = least + u8::from(Some(member.id) == preferred);
            log.hosts.contains(&member.id)
        });
        edit.or_else(|| members.add(log.readers.iter().copied()))
    }

    /// Writes the members of a new log into it.
    pub(super) fn name_members(&mut self, id: CopyId, log: &Log, state: &LogState) {
        if let Some(task) = self.only_hosts(log, &self.members(id, state)) {
            self.give(id, task);
        }
    }

    /// Takes a step towards a log whose members are its hosts, and tells the catalog once they are.
    fn tidy(&mut self, id: CopyId, log: &Log, members: &Members<'_>, duty: &Duty) {
        let (state, own) = (members.state, self.id());
        let (status, configuration) = (state.status, &state.configuration);
        let edit = self.only_hosts(log, members);
        let is_known =
            status.configured <= log.settled && log.leaving.is_empty() && log.heirs.is_empty();
        if is_known && edit.is_none() && configuration.voters() == log.hosts {
            // Primary-backup has no elections that priorities could decide.
            let next = self
                .preferred(log)
                .filter(|_| !log.policy.protocol.is_consensus());
            if let Some(next) = next.filter(|it| *it != own && self.heard.is_live(*it, id)) {
                self.watch(id);
                if members.is_live(next) && members.matched(next) >= status.configured {
                    self.give(id, Task::Transfer(next));
                }
            }
            return;
        }
        self.watch(id);
        let has_lingered = self.now().since(duty.began) >= LINGER;
        let step = members.step(&log.hosts);
        let has_voters = state.is_steady() && configuration.voters() == log.hosts;
        match edit.filter(|_| has_voters) {
            Some(task) if has_lingered || configuration.learners().is_empty() => {
                self.give(id, task);
            }
            None if self.take_step(id, log, step) => self.order(Order::Settle {
                copy: id,
                after: log.placed,
                at: status.configured,
                epoch: status.epoch,
            }),
            _ => {}
        }
    }

    /// Takes a step towards a log of the catalog that has these voters, and all other hosts as learners.
    pub(super) fn keep_members(&mut self, state: &LogState, voters: &[NodeId]) {
        let (id, catalog) = (CopyId::CATALOG, Arc::clone(&self.catalog));
        let members = self.members(id, state);
        let is_removed = |id| {
            catalog
                .hosts
                .get(&id)
                .is_some_and(|it| it.state == HostState::Removed)
        };
        let remove = || members.edit(|it| it.standing != VotingRole::Learner || !is_removed(it.id));
        // Where operators change the members, too, they add the hosts that do not report yet.
        let is_new = |id: &NodeId| {
            let is_wanted =
                catalog.state_of(*id) != HostState::Leaving || self.look().holds_any(*id);
            !self.settings.is_embedded || (self.heard.report(*id).is_some() && is_wanted)
        };
        let hosts = catalog.members().map(|it| it.0);
        let hosts = hosts.filter(|id| !state.configuration.contains(*id));
        let mut all = state.configuration.members().iter();
        let has_heir = all.any(|it| matches!(it.wish, Some(AutoPromotion::Replace(_))));
        if !state.is_steady() {
            self.is_busy = true;
        } else if let Some(task) = remove().or_else(|| members.add(hosts.filter(is_new))) {
            self.give(id, task);
        } else if state.configuration.voters() != voters && !has_heir {
            self.watch(id);
            let task = match members.step(voters) {
                // A sole voter moves in one step. Between two, the next plan would find two voters, and keep both.
                Step::Share(..) => members.edit(|member| {
                    member.standing = if voters.contains(&member.id) {
                        VotingRole::Voter
                    } else {
                        VotingRole::Learner
                    };
                    true
                }),
                Step::Do(task) => Some(task),
                Step::Wait | Step::WaitFor(_) | Step::Reached => None,
            };
            if let Some(task) = task {
                self.give(id, task);
            }
            self.announce_voters(id, state, voters);
        }
    }
}
