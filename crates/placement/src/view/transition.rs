//! Short times in which a log is not as it should be, although nothing has failed.
//!
//! A new log needs a moment until its copies serve, and their reports need another. While a log
//! passes its lead on, moves or is dropped, the reports of its hosts are of different moments, and
//! together look like an outage. So an outage without a faulty copy is only a note at first.

use quorate_core::Instant;

use super::service::needed;
use super::thresholds::{ELECTION, FOUNDING};
use super::{Cause, Health, LogHealth, View};
use crate::catalog::{Catalog, Log, LogId};
use crate::report::Standing;

/// The last health of this host, from which the next one learns how long things have lasted.
#[derive(Clone, Copy)]
pub(crate) struct Previous<'a> {
    health: &'a Health,
    /// Last time at which it was current.
    until: Instant,
    /// First log that has got its history since.
    first_born: Option<LogId>,
}

impl<'a> Previous<'a> {
    pub(crate) fn new(health: &'a Health, until: Instant, catalog: &Catalog) -> Self {
        let was_unborn = |log: &&LogHealth| log.transition.is_some_and(Transition::is_unborn);
        let has_history = |id: &LogId| {
            catalog
                .logs
                .get(id)
                .is_some_and(|log| log.history.is_some())
        };
        let unborn = health.logs.iter().filter(was_unborn);
        Self {
            health,
            until,
            first_born: unborn.map(|log| log.id).find(has_history),
        }
    }
}

/// Time from the creation of a log until all its copies are live, or a later outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transition {
    stage: Stage,
    /// Time at which it began, at the earliest.
    began: Instant,
    /// Time of its last progress.
    advanced: Instant,
    /// `true` while it is neither overdue nor explained by a fault.
    pub(super) is_usual: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The log has no history yet, and so no data.
    Unborn,
    /// It has got one a moment ago.
    New,
    /// It has served with all its copies, or has had the time for that.
    Established,
}

impl Transition {
    const fn is_unborn(self) -> bool {
        matches!(self.stage, Stage::Unborn)
    }

    /// Returns `true` if its log is being founded as usual.
    pub(super) fn is_founding(self) -> bool {
        self.is_usual && self.stage != Stage::Established
    }

    /// Returns the cause that stands for an `outage` while this transition is usual.
    pub(super) fn explain(self, outage: Cause) -> Cause {
        match (self.stage, outage) {
            (Stage::Established, waiting @ Cause::AwaitsCatalog)
            | (_, waiting @ Cause::FounderStarts(_)) => waiting,
            (Stage::Established, _) => Cause::Electing,
            _ => Cause::Founding,
        }
    }
}

impl View<'_> {
    /// Returns the transition in which a log is, if any.
    pub(super) fn transition(
        &self,
        log: &Log,
        health: &LogHealth,
        outage: Option<&Cause>,
    ) -> Option<Transition> {
        let previous = self.previous?;
        let before = previous.health.log_with_id(health.id);
        let is_created = before.is_none() && !log.is_restoring;
        let mut transition = before.and_then(|log| log.transition).unwrap_or(Transition {
            stage: if is_created {
                Stage::Unborn
            } else {
                Stage::Established
            },
            began: previous.until,
            advanced: previous.until,
            is_usual: false,
        });
        if transition.is_unborn() && log.history.is_some() {
            transition.stage = Stage::New;
            transition.advanced = previous.until;
        } else if transition.is_unborn() && previous.first_born.is_some_and(|id| id < health.id) {
            // Hosts found only some logs at once, in their order.
            transition.advanced = previous.until;
        }
        let lasted = self.now().since(transition.advanced);
        let is_complete = health.live_copies == health.hosts.len();
        let may_be_new = transition.stage == Stage::New && lasted < FOUNDING;
        if outage.is_none() && (is_complete || !may_be_new) {
            return None;
        }
        let faulty = health.faulty_copies();
        let hosts = health.hosts.len();
        transition.is_usual = outage.is_none_or(may_pass)
            && match transition.stage {
                // The planner chooses other founders if one has failed.
                Stage::Unborn => lasted < FOUNDING,
                Stage::New => may_be_new && faulty + needed(log.policy.write_ack, hosts) <= hosts,
                Stage::Established => lasted < ELECTION && faulty == 0,
            };
        Some(transition)
    }
}

/// Returns `true` if reports of different moments can look like this outage.
const fn may_pass(outage: &Cause) -> bool {
    matches!(
        outage,
        Cause::Founding
            | Cause::FounderStarts(_)
            | Cause::NoQuorum { .. }
            | Cause::QuorumLost { .. }
            | Cause::AllCopiesLost { .. }
            | Cause::Electing
            | Cause::NoPrimary { .. }
            | Cause::NothingApplied
            | Cause::AwaitsCatalog
    )
}

impl LogHealth {
    fn faulty_copies(&self) -> usize {
        let copies = self.copies.iter();
        copies
            .filter(|copy| copy.standing >= Standing::Stalled)
            .count()
    }

    /// Returns `true` if it is in a usual transition, and none of its copies has a fault.
    pub(super) fn is_settling(&self) -> bool {
        self.transition.is_some_and(|one| one.is_usual) && self.faulty_copies() == 0
    }

    /// Returns `true` if it has not been founded by this time, and its founding goes on as usual.
    pub(super) fn is_founded_after(&self, time: Instant) -> bool {
        self.transition.is_some_and(|one| {
            one.is_founding() && (one.is_unborn() || (one.began >= time && self.is_settling()))
        })
    }
}
