//! The part of the judgement that concerns one log and its copies.

use std::collections::BTreeSet;

use quorate_core::NodeId;

use super::{Cause, Finding, Hosts, Level, LogHealth, Remedy, Step, Unmet, View};
use crate::catalog::{ChangeState, CopyId, HostState, Log, sorted};
use crate::planner::{Goal, Need, Plan};
use crate::report::{Condition, CopyReport, Report, Standing};
use crate::trouble::Trouble;

impl LogHealth {
    pub(super) fn of(
        view: &View<'_>,
        plan: &Plan<'_>,
        copy: CopyId,
        log: &Log,
        is_catalog_lost: bool,
    ) -> Self {
        let is_live = |host: &&NodeId| view.heard.is_live(**host, copy);
        let live = log.hosts.iter().filter(is_live);
        let zones: BTreeSet<_> = live.map(|host| view.catalog.zone_of(*host)).collect();
        let voters = view.voters(copy, log);
        let others = voters.iter().flatten().chain(&log.readers);
        let hosts = sorted(view.hosts_of(log).chain(others.copied()));
        let copies: Vec<_> = hosts
            .into_iter()
            .map(|host| view.copy_health(host, copy))
            .collect();
        let outage = view.outage(plan, copy, log, &copies);
        let change = view.catalog.change_of(log).map(|(_, change)| change);
        let change = change.filter(|change| change.is_move());
        let told = log
            .hosts
            .iter()
            .filter_map(|host| view.heard.copy(*host, copy));
        let sizes = told
            .clone()
            .map(|report| report.notes.usage.bytes.max(report.mebibytes << 20));
        let bytes = sizes.max().unwrap_or(0);
        let rates = told.map(|report| report.notes.usage.commands_per_second);
        let reports = log.hosts.iter().filter_map(|host| view.heard.report(*host));
        let lead = view.lead(copy, log);
        let mut health = Self {
            id: copy.log,
            name: log.name.clone(),
            kind: log.kind.clone(),
            version: lead.and_then(|(_, lead)| Some(lead?.version.max(1))),
            serves: outage.is_none(),
            leader: lead.map(|(host, _)| host),
            hosts: log.hosts.clone(),
            live_copies: view.live(copy, log),
            waiting_copies: reports.filter(|report| waits(view, report, copy)).count(),
            wanted_copies: log.copies.into(),
            zones: zones.len(),
            bytes,
            mebibytes: bytes >> 20,
            commands_per_second: rates.max().unwrap_or(0),
            archived: view.heard.archived(copy).filter(|_| !log.is_in_memory()),
            hint: view.hint(copy, log),
            is_changing: log.change.is_some() || !log.leaving.is_empty(),
            policy: log.policy,
            readers: log.readers.clone(),
            copies,
            moving_to: change.map_or_default(|change| change.hosts.clone()),
            percent: change.map_or(0, |change| percent(&change.state)),
            voters,
            shared_fault: view.heard.shared_fault(copy, log),
            findings: Vec::new(),
            unmet: Vec::new(),
            transition: None,
        };
        health.transition = view.transition(log, &health, outage.as_ref().map(|one| &one.cause));
        Case {
            view,
            copy,
            log,
            health,
        }
        .judge(plan, outage, is_catalog_lost)
    }

    /// Returns `true` if it stays down until it is restored from what is left of it.
    #[doc(hidden)]
    pub fn needs_rescue(&self) -> bool {
        let mut causes = self.findings.iter().map(|finding| &finding.cause);
        causes.any(Cause::needs_rescue)
    }

    /// Returns `true` if it has a leader, which the calls of this host do not reach.
    #[doc(hidden)]
    pub fn is_out_of_reach(&self) -> bool {
        let mut causes = self.findings.iter().map(|finding| &finding.cause);
        causes.any(|cause| matches!(cause, Cause::OutOfReach { .. }))
    }
}

/// One log whose findings are being gathered.
struct Case<'a> {
    view: &'a View<'a>,
    copy: CopyId,
    log: &'a Log,
    health: LogHealth,
}

impl Case<'_> {
    fn judge(mut self, plan: &Plan<'_>, outage: Option<Unmet>, is_catalog_lost: bool) -> LogHealth {
        let view = self.view;
        if view.is_empty_host {
            // It knows nothing about the goals, nor whether any data is lost.
            self.miss(Goal::Service.unmet(Cause::LacksCatalog(view.settings.id)));
        } else {
            if let Some(outage) = outage {
                self.add_outage(outage);
            }
            if view.has_keepers {
                self.add_placement(plan);
                self.add_orders(plan);
            }
            self.add_copies();
        }
        self.add_troubles();
        self.add_archive();
        if self.health.needs_rescue() || is_catalog_lost {
            self.withdraw_waiting();
        }
        let is_well = self.health.missed_goals().next().is_none();
        let preferred = self
            .log
            .leader
            .filter(|_| view.catalog.is_managed && is_well);
        if let Some(preferred) = preferred.filter(|host| Some(*host) != self.health.leader) {
            self.miss(Goal::Leader.unmet(Cause::OtherLeader { preferred }));
        }
        self.health.fill_sentences();
        self.health
    }

    fn add_outage(&mut self, outage: Unmet) {
        if let Some(transition) = self.health.transition.filter(|one| one.is_usual) {
            return self.miss(Goal::Service.unmet(transition.explain(outage.cause)));
        }
        let fault = self.health.shared_fault.as_ref();
        // An unsaved state takes commands until its log is half full.
        let is_cause = !self
            .health
            .copies
            .iter()
            .any(|copy| copy.serves && copy.trouble.as_ref() == fault);
        let cause = fault.filter(|_| is_cause).map(|fault| self.shared(fault));
        let cause = cause.or_else(|| self.stopping_command(&outage.cause));
        self.miss(cause.map_or(outage, |cause| Goal::Service.unmet(cause)));
    }

    /// Replaces each step that only waits for a copy. Without a rescue, that would wait for ever.
    fn withdraw_waiting(&mut self) {
        let is_down = !self.health.serves;
        for finding in &mut self.health.findings {
            let waits = match finding.trouble() {
                // Without the catalog, an empty host does not even open its copies.
                Some(Trouble::Opening) => true,
                Some(trouble) => is_down && (trouble.is_step() || *trouble == Trouble::Behind),
                None => is_down && finding.steps().iter().all(Step::is_waiting),
            };
            if waits {
                finding.remedy = Some(Remedy::AwaitsRescue);
            }
        }
    }

    fn miss(&mut self, unmet: Unmet) {
        self.add(Some(unmet.goal), unmet.cause, unmet.remedy);
    }

    /// Adds a finding, unless an earlier one says the same.
    fn add(&mut self, goal: Option<Goal>, mut cause: Cause, remedy: Option<Remedy>) {
        if let (Cause::Copy(_, trouble), Some(fault)) = (&cause, &self.health.shared_fault)
            && trouble.is_like(fault)
        {
            cause = self.shared(fault);
        }
        let about = cause.subject(self.copy.log);
        let is_usual = self.health.transition.is_some_and(|one| one.is_usual);
        let catches_up = matches!(&cause, Cause::Copy(host, _)
            if self.view.heard.standing(*host, self.copy) == Standing::CatchingUp);
        // No client waits for a replacement. Silent hosts that hold it up have findings of their own.
        let is_step = matches!(
            cause,
            Cause::Restoring | Cause::RestoreUnconfirmed(_) | Cause::Moving { .. }
        );
        let is_replacing = self.log.replaces.is_some() && (is_step || catches_up);
        let level = match goal {
            _ if is_replacing => Level::Note,
            Some(Goal::Service) if is_usual => Level::Note,
            Some(Goal::Copies) if is_usual && catches_up => Level::Note,
            None if matches!(&cause, Cause::Copy(_, trouble) if trouble.is_note()) => Level::Note,
            Some(Goal::Service) => Level::Down,
            Some(Goal::Leader | Goal::Balance) => Level::Note,
            Some(Goal::Hosts | Goal::Zones) if self.health.is_changing => Level::Note,
            _ => Level::Degraded,
        };
        let new = Finding {
            goal,
            remedy,
            ..self.view.finding(about, cause, level)
        };
        let repeats = |known: &Finding| {
            let both = known.trouble().zip(new.trouble());
            known.about == about
                && (goal.is_none() || known.goal == goal)
                && both.is_some_and(|(one, other)| one.is_like(other))
        };
        if !self.health.findings.iter().any(repeats) {
            self.health.findings.push(new);
        }
    }

    /// Returns the command that keeps a log down although only some copies have reached it. At the
    /// level `all`, or with two copies, the others never learn that it is committed.
    fn stopping_command(&self, outage: &Cause) -> Option<Cause> {
        let lacks_copies = matches!(
            outage,
            Cause::NoQuorum { .. } | Cause::NoPrimary { .. } | Cause::Blocked { .. }
        );
        if !lacks_copies || self.copy == CopyId::CATALOG || self.view.settings.is_embedded {
            return None;
        }
        // A silent host has a step of its own, which comes first.
        let reports = self
            .log
            .hosts
            .iter()
            .map(|host| self.view.heard.copy(*host, self.copy));
        let reports: Vec<_> = reports.collect::<Option<_>>()?;
        let mut faults = reports.into_iter().filter_map(CopyReport::fault);
        let fault =
            faults.find(|fault| matches!(fault, Trouble::Halted { .. } | Trouble::Hangs))?;
        Some(self.shared(&fault))
    }

    fn shared(&self, fault: &Trouble) -> Cause {
        let copies = self.health.copies.iter().map(|copy| copy.host);
        let alike = copies.filter(|host| {
            let report = self.view.heard.copy(*host, self.copy);
            report.is_some_and(|report| report.trouble().is_like(fault))
        });
        Cause::Shared(Hosts(alike.collect()), fault.clone())
    }

    /// Adds the copies that are not live. The planner names only the one that it sees to first.
    fn add_copies(&mut self) {
        let log = self.log;
        // In a founding or a move, copies catch up as they should.
        let is_placed = log.history.is_some() && log.change.is_none();
        for &host in log.hosts.iter().chain(&log.readers) {
            if self
                .health
                .findings
                .iter()
                .any(|known| known.cause == Cause::Dead(host))
            {
                continue;
            }
            let copy = self
                .health
                .copy_on(host)
                .filter(|copy| is_placed || copy.standing >= Standing::Stalled);
            if let Some(trouble) = copy.and_then(|copy| copy.trouble.clone()) {
                let reads = self.view.has_keepers && !log.hosts.contains(&host);
                let goal = if reads {
                    Goal::ReadCopies
                } else {
                    Goal::Copies
                };
                self.miss(goal.unmet(Cause::Copy(host, trouble)));
            }
        }
    }

    /// Adds the further troubles that the copies tell of. A live copy can have them, too.
    fn add_troubles(&mut self) {
        let Self {
            view, copy, log, ..
        } = *self;
        let hosts: Vec<NodeId> = match copy {
            CopyId::CATALOG => view.heard.reports().map(|report| report.id).collect(),
            _ => self.health.copies.iter().map(|copy| copy.host).collect(),
        };
        for &host in &hosts {
            let Some(report) = view.heard.copy(host, copy) else {
                continue;
            };
            let lead = report.lead().filter(|_| self.health.leader == Some(host));
            // These follow from the condition and the lead, and need not be among its notes.
            let derived = [
                report
                    .fault()
                    .filter(|_| copy == CopyId::CATALOG || report.has_halted()),
                lead.and_then(|lead| lead.undecided_since)
                    .map(|since| Trouble::StateDisputed { since }),
                lead.and_then(|lead| lead.slows_writes_for)
                    .map(|laggard| Trouble::SlowsWrites { laggard }),
            ];
            for trouble in derived.iter().flatten().chain(&report.notes.troubles.0) {
                let goal = match trouble {
                    Trouble::BuildChanged { .. }
                    | Trouble::StateDisputed { .. }
                    | Trouble::SlowsWrites { .. } => Some(Goal::Copies),
                    // The copy has this finding already, unless it is on its way into the log.
                    Trouble::DiskHangs if copy != CopyId::CATALOG => continue,
                    // A log that has stopped uploads nothing, and its store is not to blame.
                    Trouble::ArchiveBehind { .. } if report.has_halted() => continue,
                    // The findings on the full hosts say it.
                    Trouble::QuorumFull | Trouble::MemberMemoryFull
                        if lead.is_none() || hosts.iter().any(|host| view.is_full(*host)) =>
                    {
                        continue;
                    }
                    _ if trouble.lacks_room() || *trouble == Trouble::Returning => continue,
                    _ => None,
                };
                self.add(goal, trouble.clone().cause(host, &log.hosts), None);
            }
        }
    }

    /// Adds a leader without an archive, if this host has one.
    fn add_archive(&mut self) {
        let heard = self.view.heard;
        let has_archive = |host, copy| Some(heard.copy(host, copy)?.notes.archive.0.is_some());
        if let Some(leader) = self.health.leader
            && has_archive(self.view.settings.id, CopyId::CATALOG) == Some(true)
            && has_archive(leader, self.copy) == Some(false)
        {
            self.add(None, Cause::Copy(leader, Trouble::NoArchive), None);
        }
    }

    /// Adds what the log lacks of its version, its read copies and its policy.
    fn add_orders(&mut self, plan: &Plan<'_>) {
        let Self {
            view, copy, log, ..
        } = *self;
        let version = view.catalog.version_of(&log.kind);
        if matches!(view.lead(copy, log), Some((_, Some(lead))) if lead.version < version) {
            self.miss(Goal::Version.unmet(Cause::NotSwitched { version }));
        }
        if let Need::Move { unmet, .. } | Need::Wait(unmet) =
            view.need_of_readers(copy, log, plan.loads())
        {
            self.miss(unmet);
        }
        if let Some(cause) = lacking_policy(view, copy, log) {
            self.miss(Goal::Policy.unmet(cause));
        }
    }

    /// Adds the goal that the hosts of the log miss.
    fn add_placement(&mut self, plan: &Plan<'_>) {
        let Self {
            view, copy, log, ..
        } = *self;
        if log.history.is_none() {
            return;
        }
        let unmet = match view.need(copy, log, plan.loads(), &[].into()) {
            Need::Move { unmet, .. } => Some(unmet.with(Remedy::Queued)),
            Need::Wait(unmet) => Some(unmet),
            Need::Nothing => None,
        };
        let goal = unmet.as_ref().map_or(Goal::Balance, |unmet| unmet.goal);
        let last = view.catalog.changes.get(&log.change.unwrap_or(log.placed));
        let last = last.filter(|change| change.is_move());
        if let Some(change) = last.filter(|change| change.is_open()) {
            self.miss(goal.unmet(Cause::Moving {
                why: change.why.clone(),
                to: Hosts(change.hosts.clone()),
                percent: percent(&change.state),
            }));
        } else if let Some(unmet) = unmet {
            self.miss(unmet);
            if let Some(ChangeState::Undone(why)) = last.map(|change| &change.state) {
                self.miss(goal.unmet(Cause::MoveUndone(why.clone())));
            }
        } else if let Some(&host) = log.leaving.first() {
            let is_drained = view.catalog.state_of(host) != HostState::Active;
            let goal = if is_drained { Goal::Drain } else { Goal::Hosts };
            self.miss(goal.unmet(Cause::Leaving(host)));
        }
    }
}

impl Trouble {
    /// Returns the cause if the copy on `host` tells of it. Some concern all `voters`.
    pub(super) fn cause(self, host: NodeId, voters: &[NodeId]) -> Cause {
        match self {
            Self::StateDisputed { .. }
            | Self::QuorumFull
            | Self::MemberMemoryFull
            | Self::SlowsWrites { .. } => Cause::Shared(Hosts(voters.to_vec()), self),
            Self::Outpaces { laggard } => Cause::Copy(laggard, Self::CannotCatchUp),
            _ => Cause::Copy(host, self),
        }
    }
}

/// Returns `true` if a host's copy is not live, but may have the data.
fn waits(view: &View<'_>, report: &Report, copy: CopyId) -> bool {
    match report.copies.get(&copy).map(|copy| &copy.condition) {
        Some(Condition::Whole) => !view.heard.is_live(report.id, copy),
        Some(Condition::Closed) => true,
        Some(Condition::Failed { .. }) if report.is_full => true,
        _ => !report.is_confirmed,
    }
}

/// Returns the reason for which a log does not run with the policy that was last set.
fn lacking_policy(view: &View<'_>, copy: CopyId, log: &Log) -> Option<Cause> {
    if let Some(wanted) = log.wanted_policy {
        return Some(match view.sealer(copy, log) {
            Err(why) if !view.catalog.is_sealing(log) => Cause::PolicyWaits { wanted, why },
            Ok(_) if !view.catalog.is_sealing(log) && view.room_for_seals() == 0 => {
                Cause::PolicyQueued(wanted)
            }
            _ => Cause::PolicyChanging(wanted),
        });
    }
    let lead = view.lead(copy, log)?.1?;
    let is_former = log
        .generation
        .as_ref()
        .is_some_and(|latest| lead.epoch < latest.epoch);
    (is_former || log.lacks_mode(lead.mode)).then_some(Cause::LeaderLacksPolicy(log.policy))
}

const fn percent(state: &ChangeState) -> u8 {
    match state {
        ChangeState::Running { percent, .. } => *percent,
        _ => 0,
    }
}
