//! Opening, service and deletion of the copies of a host.
//!
//! After a start, the catalog may be older than the logs. That is only good for opening those that
//! are there. All else waits until a quorum has confirmed it.
//!
//! A log has one history. It takes no write before the catalog has the id of that history, and from
//! then on an empty copy joins and never founds. Two kinds of copy must never serve, and are set
//! aside: a copy of another history, and an outdated copy of a former sole voter.
//!
//! Suppose that a log has one copy, on host 1, and a move has made host 2 a full voter. Host 2 may
//! have accepted writes since, but an outdated disk of host 1 would lead alone and ask nobody. So a
//! sole voter that restarts during a move waits for the report of the new host.

use std::sync::Arc;

use quorate_core::parts::list_limit;
use quorate_core::{NodeId, Position};

use super::round::Round;
use super::{Keeper, LINGER};
use crate::catalog::{Catalog, CopyId, Log, Order};
use crate::driver::{CopyState, Local, LogState, Opening, Task};
use crate::report::{Condition, CopyReport, Phase};
use crate::view::thresholds::LINK_CUT;

/// Number of logs that a host founds at once. Many more would all run into their timeouts.
const FOUNDINGS_MAX: usize = 64;

/// Judgement on a copy whose only voter is this host.
enum SoleVoter {
    Present,
    Unknown(String),
    Older,
}

impl Keeper {
    /// Opens the copies that the catalog gives this host, and deletes the others.
    pub(super) fn keep_copies(&mut self, round: &Round, local: &Local) {
        let (catalog, own, now) = (Arc::clone(&self.catalog), self.id(), self.now());
        let is_wanted = |id| {
            catalog
                .log_of(id)
                .is_some_and(|log| catalog.is_on(log, own))
        };
        for id in &round.copies {
            let Some(copy) = local.copies.get(id) else {
                if !is_wanted(*id) && self.copies.get(id).is_some_and(|kept| !kept.is_busy) {
                    self.copies.remove(id);
                }
                continue;
            };
            let kept = self.copies.entry(*id).or_default();
            let state = copy.log.as_ref().filter(|_| copy.is_open);
            // A copy that fails at each opening is open for a moment each time.
            if copy.problem().is_some() {
                kept.failed_since.get_or_insert(now);
            } else if kept.is_whole
                && kept
                    .last_task
                    .as_ref()
                    .is_none_or(|it| now.since(it.0) >= LINGER)
            {
                kept.failed_since = None;
            }
            (kept.serves, kept.is_watched, kept.is_of_history) = (false, false, false);
            kept.is_founder = false;
            kept.is_whole = *id == CopyId::CATALOG
                && state.is_some_and(|it| it.history.is_some() && !it.is_returning);
            if *id != CopyId::CATALOG && !is_wanted(*id) && self.is_confirmed() {
                self.retire(*id, copy);
            }
        }
        let is_unborn = |id: &CopyId| self.copies.get(id).is_some_and(|it| !it.progress.serves);
        self.foundings =
            self.count_foundings(round.copies.iter().copied().filter(is_unborn), local);
        // All hosts take the logs in this order, so they found the same ones at about the same time.
        for &id in &round.copies {
            if let Some(log) = catalog.log_of(id).filter(|log| catalog.is_on(log, own)) {
                let was_busy = std::mem::take(&mut self.is_busy);
                self.keep(id, log, local);
                self.copies.entry(id).or_default().has_work |= self.is_busy;
                self.is_busy |= was_busy;
            }
        }
        self.hold_replaced_logs();
        self.prepare_seals(round, local);
    }

    /// Returns the number of these copies that are founding their logs.
    pub(super) fn count_foundings(
        &self,
        copies: impl Iterator<Item = CopyId>,
        local: &Local,
    ) -> usize {
        let is_founding = |id: &CopyId| {
            let kept = self.copies.get(id);
            kept.is_some_and(|kept| kept.is_founding(self.now(), local.copies.get(id)))
        };
        copies.filter(is_founding).count()
    }

    /// Serves no log that is about to be replaced while this host might not learn of that. It stops
    /// before the others count it as silent, and so before the restore returns.
    pub(super) fn hold_replaced_logs(&mut self) {
        let voters = self.configuration.voters();
        let heard = voters
            .iter()
            .filter(|host| **host == self.id() || self.heard.silent_for(**host) < LINK_CUT);
        if 2 * heard.count() > voters.len() {
            return;
        }
        for former in self.catalog.all_logs().filter_map(|(_, log)| log.replaces) {
            let copy = CopyId::new(former, self.catalog.logs[&former].birth);
            if let Some(kept) = self.copies.get_mut(&copy) {
                kept.serves = false;
            }
        }
    }

    /// Takes the next step for a copy that this host has to run.
    pub(super) fn keep(&mut self, id: CopyId, log: &Log, local: &Local) {
        let (copy, kept) = (local.copies.get(&id), self.copies.entry(id).or_default());
        kept.unwanted_since = None;
        if copy.is_none() {
            (kept.serves, kept.is_whole, kept.is_of_history) = (false, false, false);
        }
        if self.is_elsewhere(id) {
            self.hold(
                id,
                "a later catalog has dropped or moved the log".to_owned(),
            );
            if copy.is_some_and(|it| it.is_open) {
                self.give(id, Task::Close);
            }
            return;
        }
        let Some((copy, state)) = copy.and_then(|it| Some((it, it.log.as_ref()?))) else {
            return self.begin(id, log, copy, local);
        };
        if let Some((own, named)) = foreign_history(log, state) {
            let why = format!("it has history {own:016x}, and the catalog names {named:016x}");
            return self.give_up(id, log, &why);
        }
        if !self.is_trusted(id, log, copy, state) {
            return;
        } else if !copy.is_open {
            return self.begin(id, log, Some(copy), local);
        }

        let kept = self.copies.entry(id).or_default();
        if kept.is_stopping() {
            // The log has come back to this host. Clients would take the copy's end for the log's.
            self.is_busy = true;
            return;
        }
        let is_unrecorded = log.history == Some(Log::UNRECORDED);
        kept.is_of_history = state.history.is_some_and(|it| log.has_history(it));
        kept.serves = kept.is_of_history && !log.is_restoring && self.is_informed;
        kept.serves &= !self.refusals.is_superseded;
        kept.serves &= kept.is_trusted;
        // A copy in memory may not know that it has lost everything, but its members are gone, too.
        let known = if is_unrecorded {
            state.status.last
        } else {
            state.status.configured
        };
        let has_data = !log.is_in_memory() || known > Position::ZERO;
        let counts = has_data && !state.is_returning && copy.problem().is_none();
        kept.is_whole = kept.is_of_history && counts;
        kept.is_founder = log.history.is_none() && state.history.is_some() && counts;
        self.look_after(id, log, copy, state);
    }

    /// Takes the next step for an open copy, once it is known whether that counts in its log.
    fn look_after(&mut self, id: CopyId, log: &Log, copy: &CopyState, state: &LogState) {
        let (kept, is_unrecorded) = (&self.copies[&id], log.history == Some(Log::UNRECORDED));
        let records = is_unrecorded && kept.is_whole && state.leads() && !self.catalog.is_inherited;
        if log.history.is_none() || records {
            self.give_birth(id, log, state);
        }
        let kept = &self.copies[&id];
        if records || (log.history.is_none() && !kept.is_founder) {
            // Nothing else is due before the birth.
        } else if self.catalog.is_inherited {
            // Older programs lead in another way, so all changes wait until those are gone.
        } else if state.copy.sealing.generation.number != log.generation_number() {
            self.await_generation(id, log, state);
        } else if self.phase != Phase::Running {
            // It takes no lead, and leaves the duties to the next leader.
        } else if state.history.is_none() && kept.founds && log.is_in_memory() {
            // Only a founder that knew of no history may wait for other founders.
            self.give(id, Task::Remove);
        } else if kept.is_whole && state.leads() {
            self.lead(id, log, state);
        } else if state.leads() && copy.problem().is_some() {
            self.resign(id, state);
        } else {
            self.follow(id, log, state);
        }
        // Clients wait for each report of a seal.
        self.is_busy |= self.catalog.is_sealing(log);
        if log.lacks_mode(state.mode) {
            self.give(id, Task::SetMode(log.policy.strategy));
        }
    }

    /// Returns `true` if a catalog that this host does not get has taken the copy from it. The copies
    /// that were left behind could otherwise form a quorum.
    fn is_elsewhere(&self, id: CopyId) -> bool {
        let later = self.later.as_ref().filter(|it| it.0 > self.catalog.serial);
        later.is_some_and(|(_, copies)| !copies.contains(&id))
    }

    /// Opens a copy that does not run, if the catalog allows that.
    fn begin(&mut self, id: CopyId, log: &Log, copy: Option<&CopyState>, local: &Local) {
        let (own, is_stored) = (self.id(), copy.is_some_and(|it| it.is_stored));
        if !self.is_confirmed() && (!is_stored || log.hosts == [own]) {
            return self.hold(id, "it waits for a quorum of the catalog".to_owned());
        }
        // Older programs found a log in memory again under the same name, unless it moves.
        let is_renewed = self.catalog.is_inherited && log.is_in_memory() && log.change.is_none();
        let is_new = log.history.is_none() || is_renewed;
        let mut founds = is_new && log.founders.contains(&own);
        if log.is_restoring && founds && local.imports.contains(&log.name) {
            return;
        } else if log.is_restoring && founds && !is_stored {
            // An empty log must not take the place of the backup.
            if log.birth == 0 {
                // The process that had it has ended.
                return self.order(self.catalog.order_to_cancel(id.log));
            }
            founds = false;
        }
        let mut opening = opening_of(log, &self.catalog);
        opening.founds = founds && self.is_confirmed();
        if !founds && !is_stored && opening.voters == [own] {
            let others = log.hosts.iter().chain(&log.leaving);
            opening.voters = others.copied().filter(|it| *it != own).collect();
        }
        if opening.voters.is_empty() {
            return self.hold(id, "this host has lost the only copy".to_owned());
        }
        if opening.founds && !is_stored && !self.copies[&id].is_busy {
            if self.foundings >= list_limit(FOUNDINGS_MAX, 1) {
                self.is_busy = true;
                return;
            }
            self.foundings += 1;
        }
        self.open(id, copy, opening);
    }

    pub(super) fn open(&mut self, id: CopyId, copy: Option<&CopyState>, opening: Opening) {
        let kept = self.copies.entry(id).or_default();
        if !kept.is_busy {
            (kept.founds, kept.held, kept.duty) = (opening.founds, None, None);
            // Within this process, files do not get older.
            kept.is_trusted |= !copy.is_some_and(|it| it.is_stored);
        }
        self.give(id, Task::Open(opening));
    }

    fn hold(&mut self, id: CopyId, why: String) {
        self.copies.entry(id).or_default().held = Some(why);
    }

    /// Tells the catalog the history of a new log. Until it has one, the log takes no write.
    fn give_birth(&mut self, id: CopyId, log: &Log, state: &LogState) {
        self.is_busy = true;
        let Some(history) = state.history else {
            // Founders of a replaced log that lack the backup take no part.
            let is_enough =
                log.founders == [self.id()] || (log.is_restoring && self.copies[&id].founds);
            if is_enough && self.is_confirmed() {
                self.give(id, Task::Found);
            }
            return;
        };
        let is_configured = state.status.configured > Position::ZERO && state.is_steady();
        if !log.is_in_memory() || is_configured {
            self.order(Order::Born(id, history));
        } else if state.leads() {
            // A member in memory returns as a learner, so only an entry can tell it that it votes.
            self.name_members(id, log, state);
        }
    }

    /// Gives up a copy that must not serve. The host then joins the log as an empty one.
    fn give_up(&mut self, id: CopyId, log: &Log, why: &str) {
        self.hold(id, why.to_owned());
        if log.is_in_memory() {
            self.give(id, Task::Remove);
        } else if self.is_confirmed() {
            let actions = self.actions.len();
            self.give(id, Task::SetAside);
            if self.actions.len() > actions {
                tracing::error!(log = ?log.name, "the copy on this host is set aside: {why}");
            }
        }
    }

    /// Returns `true` unless a copy would lead alone, and may be an older one. Closes it then.
    ///
    /// Other voters expose an older copy before it can serve. A sole voter asks nobody.
    fn is_trusted(&mut self, id: CopyId, log: &Log, copy: &CopyState, state: &LogState) -> bool {
        // One that stores further voters finds them when it takes the lead, before it serves.
        let asks_others = state.is_returning || state.copy.is_gaining_voters;
        let is_alone = state.is_sole_voter(self.id()) && !asks_others;
        if is_alone && !self.copies[&id].is_trusted {
            match self.judge_sole_voter(id, log, state) {
                SoleVoter::Present => {}
                SoleVoter::Older => {
                    let why = "its files are from the time when this host was the only voter";
                    self.give_up(id, log, why);
                    return false;
                }
                SoleVoter::Unknown(why) => {
                    self.hold(id, why);
                    if copy.is_open {
                        self.give(id, Task::Close);
                    }
                    return false;
                }
            }
        }
        // A sole voter that is being restarted may come back with the same files.
        let is_judged = is_alone || !state.is_sole_voter(self.id());
        let kept = self.copies.entry(id).or_default();
        kept.is_trusted |= is_judged;
        kept.held = None;
        true
    }

    fn judge_sole_voter(&self, id: CopyId, log: &Log, state: &LogState) -> SoleVoter {
        let (own, status) = (self.id(), state.status);
        if !self.is_confirmed() {
            return SoleVoter::Unknown("it waits for a quorum of the catalog".to_owned());
        }
        // The only voter stores every change of the members, also the one that adds others.
        let has_grown = log.hosts != [own] && status.configured < log.settled;
        let mut heirs = log.heirs.iter().map(|it| (*it, self.heard.copy(*it, id)));
        let has_later = |(_, copy): (NodeId, Option<&CopyReport>)| {
            copy.is_some_and(|it| it.votes_at > status.last)
        };
        if status.last < log.settled || has_grown || heirs.clone().any(has_later) {
            return SoleVoter::Older;
        }
        let is_unknown = |(host, copy): &(NodeId, Option<&CopyReport>)| {
            // Only a copy that runs in the log shows its vote.
            let is_closed = |it: &&CopyReport| {
                use Condition::{CatchingUp, Fetching, Whole};
                !matches!(it.condition, Whole | CatchingUp | Fetching { .. })
            };
            self.heard.report(*host).is_none() || copy.as_ref().is_some_and(is_closed)
        };
        match heirs.find(|it| it.0 != own && is_unknown(it)) {
            Some((heir, _)) => SoleVoter::Unknown(format!(
                "it waits for host {heir}, which may have taken the log over: start that host, or \
                 rescue the log"
            )),
            None => SoleVoter::Present,
        }
    }

    /// Deletes a copy that the catalog does not give this host, unless the log may still count on it.
    fn retire(&mut self, id: CopyId, copy: &CopyState) {
        let (catalog, now) = (Arc::clone(&self.catalog), self.now());
        let kept = self.copies.entry(id).or_default();
        if now.since(*kept.unwanted_since.get_or_insert(now)) < LINGER {
            self.is_busy = true;
            return;
        }
        let Some(log) = catalog.logs.get(&id.log) else {
            // A higher number is not of this catalog.
            if id.log <= catalog.last_log {
                self.give(id, Task::Remove);
            }
            return;
        };
        if id.birth != log.birth {
            if id.birth < log.birth {
                self.give(id, Task::Remove);
            }
            return;
        }
        let Some(state) = &copy.log else {
            let task = if copy.is_stored {
                Task::Open(opening_of(log, &self.catalog))
            } else {
                Task::Remove
            };
            return self.give(id, task);
        };
        // A late order of a former leader can bring a member back. The leader then removes it again,
        // and tells the catalog. A configuration of an earlier epoch was never committed.
        let is_out = state.status.configured <= log.settled || state.status.epoch < log.settled_in;
        if foreign_history(log, state).is_some() {
            self.give_up(id, log, "it has another history than the catalog names");
        } else if is_out {
            // It may get an entry until it has stopped.
            self.give(
                id,
                if copy.is_open {
                    Task::Close
                } else {
                    Task::Remove
                },
            );
        } else if !copy.is_open {
            self.give(id, Task::Open(opening_of(log, &self.catalog)));
        }
    }
}

/// Returns the history of a copy and that of its log, if they differ.
fn foreign_history(log: &Log, state: &LogState) -> Option<(u64, u64)> {
    let both = state.history.zip(log.history);
    both.filter(|(own, _)| !log.has_history(*own))
}

/// Returns the settings with which a host joins a log, or opens its copy.
fn opening_of(log: &Log, catalog: &Catalog) -> Opening {
    Opening {
        name: log.final_name().to_owned(),
        kind: log.kind.clone(),
        named_version: catalog.named_version_of(&log.kind),
        first_version: log.first_version,
        policy: log.opening_policy(),
        generation: log.generation_number(),
        voters: log.founders.clone(),
        founds: false,
        begins_behind: log.begins_behind,
        has_catalog: !catalog.is_inherited,
    }
}
