//! Checks that hosts stay within their bounds, and that logs serve and agree after the faults.

use std::time::Duration;

use quorate_core::StateMachine;

use crate::checker::{Verdict, Violation};
use crate::world::directory::Task;
use crate::world::process::SEGMENT_BYTES;
use crate::world::{At, Family, Load, World, index};

/// Time for which a host may exceed a bound, because it copies and compacts in steps.
const OVERSHOOT: Duration = Duration::from_secs(3);

impl World<'_> {
    /// Checks the size of the shared journal and the memory of a host.
    pub(in crate::world) fn check_bounds(&mut self, host: usize) -> Verdict {
        let one = &self.hosts[host];
        if one.process.is_none() {
            return Ok(());
        }
        // A closed or repaired log may keep records of which the simulator does not know the first.
        let needed = one.slots.iter().map(|slot| {
            match slot.running.as_ref().and_then(|it| it.shared.as_ref()) {
                Some(shared) if !shared.has_former_records => Some(slot.facts.records.held_bytes()),
                _ => (!slot.facts.may_be_there).then_some(0),
            }
        });
        let needed: Option<u64> = needed.sum();
        let needed = needed.unwrap_or_else(|| self.directory(host).journal().bytes().0);
        let (stored, (memory, logs)) = (one.disk.used_by("_shared.", ".segment"), one.memory());
        // The slack, the oldest and the newest segment, and the spare one.
        let most = 2 * needed + 5 * SEGMENT_BYTES;
        let is_hindered =
            one.full_until.max(one.paused_until) > self.now || !one.slow.is_zero() || one.is_hung;
        let holds = [
            // Only its own log can replace a damaged record, and only with a quorum.
            stored <= most || one.is_journal_damaged,
            // A single log has its own limits.
            memory <= self.budget() || logs == 1,
        ];
        let (now, bounded) = (self.now, &mut self.process(host).bounded);
        for (since, holds) in bounded.iter_mut().zip(holds) {
            if holds || is_hindered {
                *since = now;
            }
        }
        let ([journal, heap], at) = (
            bounded.map(|since| since.after(OVERSHOOT) >= now),
            At::only(host),
        );
        self.ensure(journal, at, "the shared journal stays bounded (M3)", || {
            format!("{stored} bytes for {needed}")
        })?;
        self.ensure(heap, at, "the memory of a host stays bounded (M3)", || {
            format!("{memory} bytes")
        })
    }

    /// Checks that a full disk holds little that no log needs, if the journal has its reserve.
    pub(in crate::world) fn check_full_disk(&mut self, host: usize) -> Verdict {
        let one = &self.hosts[host];
        let Some(process) = &one.process else {
            return Ok(());
        };
        let needed = self.directory(host).journal().bytes().0;
        let stored = one.disk.used_by("_shared.", ".segment");
        let is_able = one.disk.used_by("_shared.reserve", "") > 0
            && !one.is_journal_damaged
            && one.paused_until <= self.now;
        // Gaps, what is not worth a compaction, the last two segments, and the pages of compacted ones.
        let is_wasteful =
            process.is_full() && is_able && stored > 5 * needed / 2 + 3 * SEGMENT_BYTES;
        let looks = &mut self.process(host).wasteful_looks;
        *looks = if is_wasteful { *looks + 1 } else { 0 };
        let (holds, invariant) = (*looks < 6, "a full disk gets back what no log needs (M3)");
        self.ensure(holds, At::only(host), invariant, || {
            format!("{stored} bytes for {needed}")
        })
    }

    /// Returns `true` if all members have served that have to. Fails if one has not, and it `is_late`.
    /// While it `is_beside`, logs with a flood or a stall need not.
    pub(in crate::world) fn check_service(
        &mut self,
        is_beside: bool,
        is_late: bool,
    ) -> Result<bool, Violation> {
        let logs = self.logs.iter().enumerate();
        let asked =
            logs.filter(|(_, log)| !is_beside || (!log.is_stalled && log.load != Load::Flood));
        let asked: Vec<_> = asked.map(|(log, _)| log).collect();
        let mut owing: Vec<_> = asked.iter().flat_map(|log| self.owing(*log)).collect();
        owing.retain(|at| !self.is_in_service(*at));
        let Some(&at) = owing.first() else {
            if is_beside && !asked.is_empty() && self.logs.iter().any(|log| log.is_stalled) {
                self.trace
                    .mark("the other logs served beside a stalled one");
            }
            return Ok(true);
        };
        let invariant = match self.family {
            Family::Hosts if is_beside => "the other logs go on (M3)",
            Family::Hosts => "a log with a majority of whole disks serves (M4)",
            Family::Faults | Family::Histories => "a majority of whole disks goes on (H5)",
        };
        let describe = |one: At| {
            let (running, is_whole) = (self[one].running.as_ref()?, self[one].facts.is_whole());
            let (place, status) = (running.admission.status(), running.state.status);
            let (id, voters) = (self.id_of(one), running.engine.configuration().voters());
            Some(format!(
                "\n  member {id}, whole: {is_whole}, {place:?}, {status:?}, voters {voters:?}"
            ))
        };
        let all = || {
            self.places_of(at.log)
                .into_iter()
                .filter_map(describe)
                .collect::<String>()
        };
        self.ensure(!is_late, at, invariant, || {
            format!("it does not serve{}", all())
        })?;
        Ok(false)
    }

    fn is_in_service(&mut self, at: At) -> bool {
        let process = self.hosts[at.host].process.as_ref();
        // With a quorum, it has to replace a damaged record, or the journal grows for ever.
        let is_stuck = process.is_some_and(|process| process.stuck == Some(at));
        self[at].running.is_some() && self.has_served(at) && self[at].facts.is_voting && !is_stuck
    }

    /// Returns the places at which a log has to serve.
    fn owing(&self, log: usize) -> Vec<At> {
        let (places, one) = (self.places_of(log), &self.logs[log]);
        let mut present: Vec<_> = places
            .iter()
            .filter_map(|at| self[*at].facts.history)
            .collect();
        present.sort_unstable();
        present.dedup();
        // The founders of a log on a host may have learned that it exists, and wait to join it.
        let founds_again = self.family == Family::Histories
            && !self.histories.is_empty()
            && places.iter().all(|at| !self[*at].facts.is_damaged);
        if present.is_empty() && (!one.has_lost || founds_again) {
            return vec![self.place(index(one.cluster.members[0]), log)];
        }
        let owing = present
            .iter()
            .flat_map(|history| self.owing_in(*history, &places));
        owing.collect()
    }

    /// Returns the voters of a history, if it has a quorum of whole disks.
    fn owing_in(&self, history: usize, places: &[At]) -> Vec<At> {
        let is_whole =
            |at: &At| self[*at].facts.is_whole() && self[*at].facts.history == Some(history);
        let whole = places.iter().copied().filter(is_whole);
        if let Some(closed) = whole.clone().find(|at| self[*at].running.is_none()) {
            return vec![closed];
        }
        let rules = &self.logs[self.histories[history].log].rules;
        let is_unequal = !rules.chained && rules.electing != rules.choosing;
        let is_enough = !is_unequal || whole.clone().count() >= rules.electing.max(rules.choosing);
        let whole = whole.map(|at| self.running(at));
        let has_quorum = is_enough
            && whole.clone().all(|running| {
                let quorum = running.engine.configuration().quorum();
                quorum.is_ok_and(|quorum| quorum.reached(|voter| is_whole(&places[index(voter)])))
            });
        let Some(newest) = whole.max_by_key(|running| running.state.status.configured) else {
            return Vec::new();
        };
        let one = &self.histories[history];
        let is_informed = newest.state.status.configured >= one.configured;
        if self.logs[one.log].has_lost && !(has_quorum && is_informed) {
            return Vec::new();
        }
        let voters = newest.engine.configuration().voters().into_iter();
        let belongs = |at: &At| {
            !matches!(self[*at].task, Task::Nothing)
                && self[*at].facts.history.is_none_or(|own| own == history)
        };
        voters.map(|id| places[index(id)]).filter(belongs).collect()
    }

    /// Checks that the members which have to serve have equal states, in each history.
    pub(in crate::world) fn check_agreement(&self) -> Verdict {
        for (history, one) in self.histories.iter().enumerate() {
            self.check_equal(&self.owing_in(history, &self.places_of(one.log)))?;
        }
        Ok(())
    }

    /// Checks that these members have applied all chosen commands, and that no work or memory is left
    /// over. Returns the digest of the state machine.
    pub(in crate::world) fn check_equal(&self, members: &[At]) -> Result<u64, Violation> {
        let (mut first, mut right, mut digest) = (None, None, 0);
        for &at in members {
            let Some((running, history)) = self[at].running.as_ref().zip(self.history(at)) else {
                return Err(self.violation(at, "all are caught up (L3)", "it does not run"));
            };
            let (state, machine) = (&running.state, running.engine.machine());
            let (status, what) = (state.status, || format!("{state:?}"));
            let promised = || {
                format!(
                    "it has one of {}, and promised one of {}",
                    state.snapshot, running.ordered
                )
            };
            self.ensure(
                state.snapshot >= running.ordered,
                at,
                "a snapshot that is ordered is taken",
                promised,
            )?;
            self.check_promotions_answered(at)?;
            let own = (state.applied, status.committed);
            let is_level = *first.get_or_insert(own) == own;
            self.ensure(is_level, at, "all are caught up (L3)", || {
                format!("{own:?}, another: {first:?}")
            })?;
            if machine.is_damaged() {
                self.ensure(
                    !self.has_witnesses(),
                    at,
                    "a damaged state is rebuilt",
                    || "it keeps it".to_owned(),
                )?;
            } else {
                digest = machine.digest();
                let is_equal = *right.get_or_insert(state.digest) == state.digest;
                self.ensure(is_equal, at, "equal states at equal positions (A3)", || {
                    "it differs in the end".to_owned()
                })?;
            }
            // If positions are decided one by one, a vote that no quorum knows may remain after the
            // last chosen position. No member is ever asked to withdraw it, only to replace it.
            let is_whole = !self.logs[at.log].rules.chained || status.committed == status.last;
            let is_durable =
                history.checkers.chosen() <= status.committed && status.committed <= status.durable;
            self.ensure(
                is_whole && is_durable,
                at,
                "all is chosen and durable (L3)",
                what,
            )?;
            let is_idle = state.open_commands + state.open_reads == 0
                && state.open_bytes + state.backlog_bytes == 0;
            self.ensure(is_idle, at, "nothing is left over (L5)", what)?;
        }
        Ok(digest)
    }

    /// Returns `true` if a majority can overrule a wrong state. Copies are no second opinion.
    fn has_witnesses(&self) -> bool {
        let (voters, checkers) = (self.plan.voters(), &self.histories[0].checkers);
        let is_witness = |host: &usize| self.is_core(*host) && checkers.is_witness(*host);
        2 * (0..voters).filter(is_witness).count() > voters
    }
}
