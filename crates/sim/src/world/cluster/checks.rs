//! Invariants of a cluster. Each is checked where the decision is made.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Change, Committed, NodeId, Position, RoleKind};
use quorate_engine::HistoryId;
use quorate_placement::{Catalog, Cause, ChangeState, CopyId, HostState, Log, LogId, Order, Task};

use super::races;
use super::switches::Switches;
use crate::checker::{Verdict, Violation};
use crate::world::checks::Facts;
use crate::world::{At, World, index};
use crate::{Fault, Moment};

/// Longest age of the news on which a keeper acts, with the delays of all faults.
const STALE: Duration = Duration::from_secs(12);
/// Time in which keepers hear of each other if nothing hinders them.
const FRESH: Duration = Duration::from_secs(4);

const GROWTH: &str = "growth does not rest at two voters (G3)";

pub(super) fn ensure(
    holds: bool,
    invariant: &'static str,
    what: impl FnOnce() -> String,
) -> Verdict {
    if holds {
        return Ok(());
    }
    Err(Violation::new(invariant, what()))
}

impl World<'_> {
    fn is_recent(&self, at: Moment) -> bool {
        at.after(STALE) >= self.now
    }

    /// Returns `true` if a copy of a member has counted lately, also one that is lost since.
    fn was_live(&self, member: NodeId, log: usize) -> bool {
        self.last_live(member, log)
            .is_some_and(|at| self.is_recent(at))
    }

    fn last_live(&self, member: NodeId, log: usize) -> Option<Moment> {
        let own = self.all_of(log).filter(|at| self.id_of(*at) == member);
        own.filter_map(|at| self[at].copy.live_at).max()
    }

    fn is_live_for(&self, member: NodeId, log: usize, time: Duration) -> bool {
        let since = self[self.place(index(member), log)].copy.live_since;
        since.is_some_and(|since| since.after(time) <= self.now)
    }

    /// Notes entries that a log has committed, and the configuration among them.
    pub(in crate::world) fn note_commit(&mut self, at: At, run: &Committed) {
        if at.log == 0 && self.managed.is_some() {
            races::mark(self, run);
        }
        if let Some(cluster) = &mut self.managed {
            let commits = &mut cluster.logs[at.log].commits;
            if commits.last().is_none_or(|(_, index)| *index < run.last()) {
                commits.push((self.now, run.last()));
            }
        }
        if let Some((cluster, members)) = self.managed.as_mut().zip(run.batch.configured()) {
            let known = &mut cluster.logs[at.log].committed;
            if known.as_ref().is_none_or(|(at, _)| *at < run.first) {
                *known = Some((run.first, members));
            }
        }
    }

    /// Notes the logs that may have a quorum.
    pub(super) fn note_quorums(&mut self) {
        for log in 1..self.logs.len() {
            let cluster = self.cluster();
            let has_quorum = cluster
                .truth
                .log_of(cluster.logs[log].copy)
                .is_none_or(|it| {
                    let live = it
                        .hosts
                        .iter()
                        .filter(|id| self.is_live_for(**id, log, Duration::ZERO));
                    2 * live.count() > it.hosts.len()
                        || !it.leaving.is_empty()
                        || it.change.is_some()
                });
            if has_quorum {
                self.cluster_mut().logs[log].had_quorum = self.now;
            }
        }
    }

    /// Checks what a keeper relies on, and which copies it lets serve.
    pub(super) fn check_keeper(&self, host: usize) -> Verdict {
        let driver = self.hosts[host].driver.as_ref().expect("the host runs");
        let (keeper, cluster) = (&driver.keeper, self.cluster());
        let is_older = keeper.is_confirmed() && self[At::only(host)].facts.is_unchecked;
        let invariant = "an older catalog is never the catalog (G4)";
        self.ensure(!is_older, At::only(host), invariant, String::new)?;
        if keeper.is_known_everywhere(cluster.truth.serial) {
            self.check_drops(host)?;
        }
        for (copy, shown) in driver.local.copies.iter().filter(|it| keeper.serves(*it.0)) {
            let at = self.at_of(host, *copy).expect("it was opened");
            let state = shown.log.as_ref().expect("it serves");
            let named = cluster.truth.log_of(*copy).map(|it| it.history);
            let holds = named.is_none_or(|it| it.is_some() && it == state.history);
            self.ensure(holds, at, "a log has one history (G1)", || {
                format!(
                    "it serves {:?}, and the catalog names {named:?}",
                    state.history
                )
            })?;
            let is_older = self[at].facts.is_unchecked && !self.is_in_memory(at.log);
            let invariant = "an older copy with its own quorum never serves (G4)";
            self.ensure(!is_older, at, invariant, String::new)?;
        }
        Ok(())
    }

    /// Checks that no running host serves a dropped log, if the keeper of `host` says so.
    fn check_drops(&self, host: usize) -> Verdict {
        let cluster = self.cluster();
        if !cluster.script.is_watching_drop || self.leader_of(0) != Some(At::only(host)) {
            return Ok(());
        }
        let dropped = (1..self.logs.len())
            .filter(|it| !cluster.truth.logs.contains_key(&cluster.logs[*it].copy.log));
        let mut places = dropped.flat_map(|log| self.places_of(log));
        let serving = places.find(|at| self[*at].running.is_some() && self.is_served(*at));
        serving.map_or(Ok(()), |at| {
            Err(self.violation(at, "a dropped log serves no more (G2)", "it does"))
        })
    }

    /// Checks a task that a keeper gives.
    pub(super) fn check_task(&mut self, at: At, task: &Task) -> Verdict {
        let began = self.driver(at.host).began;
        let facts = &self.cluster().logs[at.log];
        match task {
            Task::Open(opening) => {
                let holds = !opening.founds || facts.born.is_none_or(|born| born >= began);
                self.ensure(holds, at, "a log is born once (G1)", String::new)
            }
            Task::Remove | Task::SetAside => {
                self.check_deletion(at)?;
                self.trace.mark(match task {
                    Task::Remove => "a copy was deleted",
                    _ => "a copy was set aside",
                });
                Ok(())
            }
            Task::Reconfigure(change) => self.check_step(at, change),
            Task::Switch(version) => {
                self.trace.mark("a keeper switched the version of a log");
                let cluster = self.cluster_mut();
                cluster.versions.on_switch(at.log, *version, &cluster.truth)
            }
            Task::Promote => {
                let holds = Switches::may_promote(self, at);
                let invariant = "a promotion loses nothing (G6)";
                self.trace.mark("a keeper promoted a backup");
                self.ensure(holds, at, invariant, String::new)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_deletion(&self, at: At) -> Verdict {
        let (own, cluster, files) = (self.id_of(at), self.cluster(), &self[at].facts);
        let facts = &cluster.logs[at.log];
        let Some((log, history)) = cluster.truth.log_of(facts.copy).zip(self.history(at)) else {
            return Ok(());
        };
        let is_named = log.history.is_some() && history.id.map(HistoryId::get) == log.history;
        let has_stored = |at| files.configured >= at;
        let votes = facts
            .committed
            .as_ref()
            .is_some_and(|it| it.1.votes(own) && has_stored(it.0));
        let is_needed = is_named && files.is_whole() && (votes || log.hosts.contains(&own));
        self.ensure(
            !is_needed,
            at,
            "no copy is deleted that its log needs (G2)",
            || format!("{log:?}, {:?}", facts.committed),
        )
    }

    /// Returns `true` if a copy has applied all that was committed some seconds ago.
    fn has_applied(&self, member: NodeId, log: usize) -> bool {
        let mut commits = self.cluster().logs[log].commits.iter().rev();
        let due = commits.find(|(at, _)| !self.is_recent(*at));
        let running = self[self.place(index(member), log)].running.as_ref();
        due.zip(running)
            .is_none_or(|((_, index), copy)| copy.state.applied >= *index)
    }

    /// Checks that a change of members costs no live copy, and swaps at most one voter unless a sole
    /// voter gets others.
    fn check_step(&self, at: At, change: &Change) -> Verdict {
        let leads = |it: &&crate::world::Running<'_>| it.state.status.role == RoleKind::Leader;
        let Some(present) = self[at].running.as_ref().filter(leads) else {
            return Ok(());
        };
        let present = present.engine.configuration();
        let (Ok(next), Some(driver)) = (present.changed(change), &self.hosts[at.host].driver)
        else {
            return Ok(());
        };
        let (before, after, catalog) = (present.voters(), next.voters(), driver.keeper.catalog());
        let wanted = match catalog.log_of(self.cluster().logs[at.log].copy) {
            Some(log) => catalog.next_hosts(log).len(),
            None => catalog.active().count().min(catalog.voters.into()),
        };
        let new: Vec<_> = after.iter().filter(|it| !before.contains(it)).collect();
        let live = |all: &[NodeId], time| {
            all.iter()
                .filter(|it| self.is_live_for(**it, at.log, time))
                .count()
        };
        let is_known = self.cluster().script.is_calm_since(self.now, FRESH);
        let holds = (new.len() <= 1 || before.len() == 1)
            && new.iter().all(|it| self.was_live(**it, at.log))
            && after.len() >= before.len().min(wanted)
            && (!is_known || live(&after, Duration::ZERO) >= live(&before, FRESH).min(wanted));
        let what = || format!("it goes from {present} to {next}, and {wanted} are wanted");
        self.ensure(holds, at, "no step lowers the live copies (G3)", what)?;
        let holds = !is_known || new.iter().all(|host| self.has_applied(**host, at.log));
        self.ensure(holds, at, "a new voter has applied the log (G3)", what)?;
        if before.len() == 1 {
            let log = catalog.log_of(self.cluster().logs[at.log].copy);
            let wants_two = log.map_or(catalog.voters == 2, |_| wanted <= 2);
            self.ensure(after.len() != 2 || wants_two, at, GROWTH, what)?;
            let holds = log.is_none_or(|log| {
                log.is_in_memory() || new.iter().all(|host| log.heirs.contains(host))
            });
            self.ensure(holds, at, "a sole voter records all its heirs (G4)", what)?;
        }
        let holds = before == after || !self.cluster().script.is_frozen;
        self.ensure(holds, at, "an outage moves nothing (G8)", what)
    }

    /// Returns `true` if a copy would use the configuration at `at` after a restart.
    pub(super) fn keeps_members(&self, log: usize, facts: &Facts, at: Position) -> bool {
        // If positions are decided one by one, only a later entry stores that this one is chosen.
        // The configuration of the founders is no entry, and is in force from the start.
        let later = u64::from(!self.logs[log].rules.chained && at > Position::ZERO);
        facts.configured >= at && facts.durable >= at.plus(later)
    }

    /// Checks that a move is called done only once a majority of its hosts would use their
    /// configuration after a restart.
    pub(super) fn check_order(&self, order: &Order) -> Verdict {
        let (truth, &Order::Finish(number, at)) = (&self.cluster().truth, order) else {
            return Ok(());
        };
        let Some((_, change)) = truth.open_changes().find(|it| it.0 == number) else {
            return Ok(());
        };
        let log = self
            .index_of(change.log, &truth.logs[&change.log])
            .expect("it has a leader");

        let has_it = |host: &&NodeId| {
            let mut own = self.all_of(log).filter(|it| self.id_of(*it) == **host);
            own.any(|it| self.keeps_members(log, &self[it].facts, at))
        };
        let holds = 2 * change.hosts.iter().filter(has_it).count() > change.hosts.len();
        let what = || format!("{change:?} at {at}");
        ensure(
            holds || self.is_in_memory(log),
            "a move is done only when its voters know (G3)",
            what,
        )
    }

    /// Checks the latest catalog, and what has changed since the `former` one.
    pub(super) fn check_catalog(&mut self, former: &Catalog) -> Verdict {
        let (truth, now) = (Arc::clone(&self.cluster().truth), self.now);
        if truth.serial == former.serial {
            return Ok(());
        }
        self.check_restores(former, &truth)?;
        self.cluster().versions.check_catalog(former, &truth)?;
        for (id, host) in &truth.hosts {
            let lacks_name = self.cluster().lacks_name(index(*id));
            let place = &mut self.cluster_mut().places[index(*id)];
            place.was_removed |= host.state == HostState::Removed;
            let (holds, what) = (place.is_invited || !lacks_name, || format!("host {id}"));
            ensure(
                holds,
                "a host without the name waits for an operator (G7)",
                what,
            )?;
        }
        for (id, log) in truth.all_logs() {
            let all = log.hosts.iter().chain(&log.leaving).chain(&log.readers);
            let mut new = truth
                .next_hosts(log)
                .iter()
                .filter(|it| !log.hosts.contains(it));
            let holds = all
                .into_iter()
                .all(|it| truth.state_of(*it) != HostState::Removed)
                && new.all(|it| truth.state_of(*it) == HostState::Active);
            ensure(holds, "only active hosts get copies (G5)", || {
                format!("{log:?} in {:?}", truth.hosts)
            })?;
            let index = self
                .cluster()
                .indexes
                .get(&CopyId::new(id, log.birth))
                .copied();
            if let Some(index) = index.filter(|_| log.history.is_some()) {
                self.cluster_mut().logs[index].born.get_or_insert(now);
            }
            if let Some(before) = former.logs.get(&id).filter(|it| ***it != *log) {
                self.check_founding_again(id, before, log)?;
                self.check_change(&truth, id, before, log)?;
                Switches::check_log(self, &truth, id, [before, log])?;
                if log.evened_at != before.evened_at {
                    self.check_evening(&truth, before, log)?;
                }
            }
        }
        Ok(())
    }

    fn check_restores(&mut self, former: &Catalog, truth: &Catalog) -> Verdict {
        self.cluster_mut().restores.note_catalog(truth);
        let cluster = self.cluster();
        let released = former
            .all_logs()
            .filter(|(id, _)| truth.logs.get(id).is_some_and(|log| !log.is_restoring));
        // A catalog without a quorum can take any time to commit a release.
        let was_recent = |id: LogId, at: Moment| {
            at.after(STALE) >= *cluster.restores.releases.get(&id).unwrap_or(&self.now)
        };
        let replaced =
            released.filter_map(|(id, log)| Some((id, former.logs.get(&log.replaces?)?)));
        for (id, log) in replaced {
            let unheard = log.hosts.iter().filter(|host| {
                former.state_of(**host) == HostState::Active
                    && !was_recent(id, cluster.places[index(**host)].ran)
            });
            let holds = log.hosts.len() == 1 || 2 * unheard.count() <= log.hosts.len();
            let invariant = "a replaced log has no silent majority (G13)";
            ensure(holds, invariant, || format!("{log:?}"))?;
        }
        let was_live = |host, copy: CopyId| {
            self.last_live(host, cluster.indexes[&copy])
                .is_some_and(|at| was_recent(copy.log, at))
        };
        let mut events = cluster.restores.check_names(former, truth, was_live)?;
        let mut proposals = cluster.restores.releases.iter();
        let is_late = proposals.any(|(id, proposed)| {
            let is_restoring = |catalog: &Catalog| Some(catalog.logs.get(id)?.is_restoring);
            is_restoring(former) == Some(true)
                && is_restoring(truth) == Some(false)
                && !self.is_recent(*proposed)
        });
        events.extend(is_late.then_some("a release waited long for a quorum"));
        for event in events {
            self.trace.mark(event);
        }
        Ok(())
    }

    /// Checks a log that has begun to rest: a move is done, and its last rest was long enough.
    fn check_evening(&mut self, truth: &Catalog, before: &Log, log: &Log) -> Verdict {
        self.trace.mark("a move evened out the hosts");
        let mut faults = self.plan.faults.iter();
        let jumps = faults.any(|planned| matches!(planned.fault, Fault::Jump { .. }));
        // Clocks differ by seconds.
        let has_rested = before.evened_at.map(|at| at.plus_millis(590_000)) <= log.evened_at;
        let has_moved = log.hosts != before.hosts || !truth.is_upgraded;
        let what = || format!("{before:?} has become {log:?}");
        ensure(
            has_moved && (jumps || has_rested),
            "a log rests after it has evened out hosts (G8)",
            what,
        )
    }

    fn check_founding_again(&mut self, id: LogId, before: &Log, log: &Log) -> Verdict {
        if before.history.is_none() || before.history == log.history {
            if log.birth > before.birth {
                self.trace.mark("a log got other founders");
            }
            return Ok(());
        }
        self.trace.mark("a log in memory was founded again");
        let index = self.cluster().indexes[&CopyId::new(id, before.birth)];
        let born = self.cluster().logs[index].born.unwrap_or(self.now);
        let age = Duration::from_nanos(self.now.0 - born.0).min(STALE);
        // During a move, other hosts than those in the catalog may be its voters.
        let copies = self
            .all_of(index)
            .filter_map(|at| self[at].running.as_ref());
        let latest = copies.max_by_key(|it| it.state.status.configured);
        let quorum = latest.and_then(|it| it.engine.configuration().quorum().ok());
        let is_kept = quorum.is_some_and(|it| it.reached(|id| self.is_live_for(id, index, age)));
        let holds = log.is_in_memory() && !is_kept;
        ensure(holds, "only a lost log is founded again (G1)", || {
            format!("{before:?}")
        })
    }

    pub(super) fn note_plans(&mut self, orders: &[Order]) {
        let now = self.now;
        for order in orders {
            if let Order::Release(log) = order {
                self.cluster_mut().restores.releases.insert(*log, now);
            }
        }
        for facts in &mut self.cluster_mut().logs {
            let moves =
                |it: &Order| matches!(it, Order::Change { log, .. } if *log == facts.copy.log);
            if orders.iter().any(moves) {
                facts.planned = Some(now);
            }
        }
    }

    /// Returns `true` if a log drops its entries before a slow host can store two chunks.
    fn outruns_fetches(&self, copy: CopyId) -> bool {
        let cluster = self.cluster();
        let log = cluster.indexes[&copy];
        let copies = self.all_of(log).filter_map(|at| self[at].running.as_ref());
        let dropped = copies.map(|it| it.state.status.compacted).max();
        let mut commits = cluster.logs[log].commits.iter();
        commits.any(|(at, index)| at.after(2 * cluster.slow) > self.now && Some(*index) <= dropped)
    }

    fn check_ended_move(&mut self, truth: &Catalog, id: LogId, before: &Log, log: &Log) -> Verdict {
        let ended = truth
            .changes
            .get(&log.placed)
            .filter(|change| log.placed != before.placed && change.policy.is_none());
        if let Some(change) = ended {
            let is_done = change.state == ChangeState::Done;
            self.trace.mark(if is_done {
                "a log was moved"
            } else {
                "a move was undone"
            });
            let holds = is_done
                || !self.cluster().script.is_patient
                || self.outruns_fetches(CopyId::new(id, log.birth));
            ensure(holds, "a slow move is not given up (G9)", || {
                format!("{change:?}")
            })?;
            if !is_done && self.cluster().script.is_patient {
                // The move cannot end at this speed, so the operator follows its advice.
                self.cluster_mut().slow = Duration::ZERO;
                self.cluster_mut().script.is_patient = false;
            }
        }
        Ok(())
    }

    /// Checks a change of a log that has begun or ended.
    fn check_change(&mut self, truth: &Catalog, id: LogId, before: &Log, log: &Log) -> Verdict {
        let what = || format!("{before:?} has become {log:?}, {:?}", truth.change_of(log));
        if before.readers.iter().any(|host| log.leaving.contains(host)) {
            self.trace.mark("a read copy left its log");
        }
        let is_given = log
            .readers
            .iter()
            .any(|host| !before.readers.contains(host));
        ensure(
            !is_given || log.hosts.len() > 1,
            "a sole voter gets no read copy (G4)",
            what,
        )?;
        self.check_ended_move(truth, id, before, log)?;
        let opened = truth.change_of(log).filter(|_| log.change != before.change);
        let Some((_, change)) = opened.filter(|(_, change)| change.policy.is_none()) else {
            return Ok(());
        };
        let cluster = self.cluster();
        let facts = &cluster.logs[cluster.indexes[&CopyId::new(id, log.birth)]];
        // A catalog without a quorum can take any time to commit what was planned.
        let was_recent = |at: Moment| at.after(STALE) >= facts.planned.unwrap_or(self.now);
        let mut new = change.hosts.iter().filter(|it| !log.hosts.contains(it));
        let holds = new.all(|it| was_recent(cluster.places[index(*it)].ran));
        ensure(holds, "only live hosts get copies (G5)", what)?;
        let mut old = log.hosts.iter().filter(|it| !change.hosts.contains(it));
        let is_early = |host: &NodeId| {
            let heard = cluster.places[index(*host)].was_audible;
            heard.after(cluster.replace_after) > self.now.after(Duration::from_secs(1))
        };
        let is_known = cluster
            .script
            .is_calm_since(self.now, Duration::from_secs(2));
        let is_dead = |host: &NodeId| change.why == Cause::Dead(*host).what();
        let holds = !(is_known && old.any(|host| is_dead(host) && is_early(host)));
        ensure(holds, "a host is not replaced before its time (G8)", what)?;
        let sole_copy = Cause::FewCopies {
            present: 1,
            wanted: 3,
        };
        let grows = change.why == sole_copy.what() && !log.is_restoring;
        ensure(!grows || change.hosts.len() == 3, GROWTH, what)?;
        let holds = was_recent(facts.had_quorum);
        ensure(holds, "a log without a quorum is not touched (G3)", what)?;
        if before.evened_at.is_some() && (change.evens || log.evened_at != before.evened_at) {
            // The end of its rest has caused this move, and not the scene.
            self.end_scene();
            return Ok(());
        }
        let script = &mut self.cluster_mut().script;
        script.moves += change
            .hosts
            .iter()
            .filter(|it| !log.hosts.contains(it))
            .count();
        ensure(!script.is_frozen, "an outage moves nothing (G8)", what)
    }
}
