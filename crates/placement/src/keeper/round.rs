//! The copies that a turn looks at.
//!
//! A copy is *settled* if its last turn has found nothing amiss, has done nothing, and has left no
//! clock running. Another turn would do the same. So it gets none until its state changes, or a
//! report on its log, or anything that concerns all copies. A full round every 10 s bounds the harm
//! of a change that this misses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{
    Configuration, Instant, NodeId, Position, ReplicationMode, SealProof, SealStatus, Status,
    Timestamp,
};

use super::Keeper;
use crate::catalog::{Catalog, CopyId};
use crate::driver::{CopyState, Local};
use crate::report::Phase;
use crate::trouble::Trouble;
use crate::view::thresholds::{LINK_CUT, SILENCE};

/// Longest time between two turns that look at all copies.
const FULL_ROUND_EVERY: Duration = Duration::from_secs(10);

/// Copies of one turn.
pub(super) struct Round {
    /// In the order of the catalog.
    pub(super) copies: Vec<CopyId>,
    pub(super) is_full: bool,
}

/// Knowledge of the keeper about its next round.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// As of the last turn. `None` if the next round has to be full.
    surroundings: Option<Surroundings>,
    next_full: Instant,
    last_turn: Instant,
    /// Copies that are not settled, and those on whose logs there are news.
    due: BTreeSet<CopyId>,
    /// `true` if the last turn has found nothing but the progress of copies that are well.
    was_uneventful: bool,
}

/// Facts that concern all copies, and come with no report.
#[derive(Debug, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Surroundings {
    catalog: Arc<Catalog>,
    configuration: Arc<Configuration>,
    obeys: u64,
    phase: Phase,
    is_confirmed: bool,
    is_informed: bool,
    is_superseded: bool,
    too_old: Vec<NodeId>,
    disk_hangs: bool,
    hosts: Vec<Contact>,
}

/// Facts about another host that need no report from it.
#[derive(Debug, PartialEq)]
struct Contact {
    host: NodeId,
    is_cut: bool,
    is_silent: bool,
    lacks_catalog: bool,
}

/// All that can change in the state of a copy without troubles.
#[derive(Debug, PartialEq)]
pub(super) struct Glance {
    status: Status,
    applied: Position,
    configuration: Arc<Configuration>,
    history: Option<u64>,
    version: u16,
    mode: Option<ReplicationMode>,
    snapshot_bytes: u64,
    bytes: u64,
    sealing: SealStatus,
    archive: Option<(Position, Timestamp, Duration)>,
}

impl Glance {
    /// Returns `None` if anything is amiss, or under way.
    fn of(copy: &CopyState) -> Option<Self> {
        let state = copy.log.as_ref().filter(|_| copy.is_open)?;
        let facts = &state.copy;
        let is_amiss = copy.failure.is_some()
            || state.is_full
            || state.awaits_catalog
            || state.hint.is_some()
            || state.status.leader.is_none()
            || facts.unsaved.is_some()
            || facts.undecided_since.is_some()
            || facts.is_unconfirmed
            || facts.is_gaining_voters
            || facts.sealing.proof != SealProof::Unwanted
            || !Trouble::all_of(state).is_empty();
        let archive = facts.archive.as_deref();
        (!is_amiss).then(|| Self {
            status: state.status,
            applied: state.applied,
            configuration: Arc::clone(&state.configuration),
            history: state.history,
            version: state.version,
            mode: state.mode,
            snapshot_bytes: state.snapshot_bytes,
            bytes: facts.bytes,
            sealing: facts.sealing,
            archive: archive.map(|archive| (archive.position, archive.time, archive.behind)),
        })
    }
}

impl Keeper {
    /// Returns `false` if the next turn needs the state of a copy only if that has changed.
    pub fn needs_state(&self, now: Instant, copy: CopyId) -> bool {
        now >= self.rounds.next_full || self.is_due(copy)
    }

    fn is_due(&self, copy: CopyId) -> bool {
        copy == CopyId::CATALOG || self.rounds.due.contains(&copy)
    }

    /// Returns `true` if the last turn has changed nothing about which copies serve, and where.
    pub const fn was_uneventful(&self) -> bool {
        self.rounds.was_uneventful
    }

    /// Passes what has changed in the reports on to the next round, the planner and the view.
    pub(super) fn take_news(&mut self) {
        let news = self.heard.take_news();
        if news.of_hosts {
            self.rounds.surroundings = None;
        }
        if news.of_hosts || !news.copies.is_empty() {
            self.rounds.was_uneventful = false;
            self.planner
                .iter_mut()
                .for_each(crate::planner::Planner::wake);
            self.judgement
                .on_news(self.heard.now, news.of_hosts, &news.copies);
        }
        self.rounds.due.extend(news.copies);
        self.rounds.due.extend(news.progressed);
    }

    /// Returns the copies of this turn.
    pub(super) fn begin_round(&mut self, local: &Local) -> Round {
        self.rounds.was_uneventful = true;
        self.take_news();
        let now = self.now();
        let surroundings = self.surroundings();
        let is_full = self.rounds.surroundings.as_ref() != Some(&surroundings)
            || now >= self.rounds.next_full
            || self.phase != Phase::Running;
        self.rounds.surroundings = Some(surroundings);
        let mut due = std::mem::take(&mut self.rounds.due);
        if is_full {
            self.rounds.next_full = now + FULL_ROUND_EVERY;
            self.rounds.was_uneventful = false;
            self.planner
                .iter_mut()
                .for_each(crate::planner::Planner::wake);
            self.judgement.on_news(now, true, &BTreeSet::new());
            return self.full_round(local);
        }
        let has_changed = |id: &&CopyId| {
            let known = self.copies.get(id).and_then(|kept| kept.settled.as_ref());
            known.is_none() || known != local.copies.get(id).and_then(Glance::of).as_ref()
        };
        match &local.changed {
            Some(changed) => due.extend(changed.iter().filter(has_changed)),
            None => due.extend((local.copies.keys().chain(self.copies.keys())).filter(has_changed)),
        }
        // Whether they are in a crash loop, or overdue, changes with time alone.
        due.extend(self.heard.troubled_copies());
        due.insert(CopyId::CATALOG);
        due.retain(|id| self.copies.contains_key(id) || local.copies.contains_key(id));
        self.resume(due.into_iter().collect(), false)
    }

    pub(super) fn full_round(&mut self, local: &Local) -> Round {
        let (catalog, own) = (&self.catalog, self.id());
        let wanted = catalog.all_logs().filter(|it| catalog.is_on(it.1, own));
        let mut copies: Vec<_> = wanted.map(|(id, log)| CopyId::new(id, log.birth)).collect();
        copies.extend(self.copies.keys().chain(local.copies.keys()));
        copies.sort();
        copies.dedup();
        self.resume(copies, true)
    }

    fn resume(&mut self, copies: Vec<CopyId>, is_full: bool) -> Round {
        for id in &copies {
            if let Some(kept) = self.copies.get_mut(id) {
                kept.has_work = false;
                if kept.settled.take().is_some() {
                    kept.tracker.stay_up_to_date(self.rounds.last_turn);
                }
            }
        }
        Round { copies, is_full }
    }

    /// Notes which copies of the round are settled.
    pub(super) fn end_round(&mut self, round: &Round, local: &Local) {
        let now = self.now();
        self.rounds.last_turn = now;
        for id in &round.copies {
            let Some(kept) = self.copies.get_mut(id) else {
                continue;
            };
            let glance = local.copies.get(id).and_then(Glance::of);
            let glance = glance.filter(|_| kept.is_well(self.catalog.log_of(*id)));
            self.rounds.was_uneventful &= glance.is_some();
            kept.settled = glance.filter(|glance| {
                kept.tracker.is_at_rest(now) && kept.noted.is_at_rest(glance.applied)
            });
            if kept.settled.is_none() {
                self.rounds.due.insert(*id);
            }
        }
        self.take_news();
    }

    fn surroundings(&self) -> Surroundings {
        let heard = &self.heard;
        let hosts = self.catalog.members().map(|(id, _)| {
            let silence = heard.silent_for(id);
            Contact {
                host: id,
                is_cut: silence >= LINK_CUT,
                is_silent: silence >= SILENCE,
                lacks_catalog: heard.is_behind(id),
            }
        });
        Surroundings {
            catalog: Arc::clone(&self.catalog),
            configuration: Arc::clone(&self.configuration),
            obeys: self.obeys(),
            phase: self.phase,
            is_confirmed: self.is_confirmed(),
            is_informed: self.is_informed,
            is_superseded: self.refusals.is_superseded,
            too_old: self.refusals.too_old(),
            disk_hangs: self.waits_for_disk(CopyId::CATALOG),
            hosts: hosts.collect(),
        }
    }

    /// Looks at all that the last turn has left out. It is for simulations.
    ///
    /// # Errors
    /// Returns an error that names the difference if a full round would have done anything else.
    pub fn check_last_turn(&mut self, local: &Local) -> Result<(), String> {
        let settled = self.copies.iter().filter(|it| it.1.settled.is_some());
        let settled = settled.map(|(id, _)| *id);
        let copies = settled.filter(|id| !self.is_due(*id)).collect();
        // The own report of the last turn has news for all copies.
        if self.rounds.surroundings.is_some() {
            let round = self.resume(copies, false);
            let before = (self.actions.len(), self.is_busy);
            self.is_busy = false;
            self.keep_copies(&round, local);
            self.judge_copies(&round, local);
            let is_different = |id: &&CopyId| {
                self.entry_in_report(**id, local).as_ref() != self.heard.copy(self.id(), **id)
                    && self.phase == Phase::Running
            };
            if let Some(id) = round.copies.iter().find(is_different) {
                return Err(format!("copy {id} has another report"));
            } else if self.is_busy || self.actions.len() > before.0 {
                return Err(format!("it has work: {:?} {:?}", self.actions, self.orders));
            }
            self.is_busy = before.1;
            self.end_round(&round, local);
        }
        self.check_planner()?;
        self.judgement.check(|former| self.judge_cluster(former))
    }
}
