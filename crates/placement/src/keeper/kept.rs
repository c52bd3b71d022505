//! What the keeper remembers about one copy between its turns.

use std::time::Duration;

use quorate_core::{Epoch, Instant};

use super::leader::Duty;
use super::notes::Noted;
use super::progress::{Tracker, Unchanged};
use super::round::Glance;
use super::{LINGER, TICK};
use crate::catalog::Log;
use crate::driver::{CopyState, Task};
use crate::report::{Pace, Progress};

/// Time before a copy that has failed is opened again.
const REOPEN_AFTER: Duration = Duration::from_secs(5);
/// Time after which a founding no longer counts as under way, so that one that hangs does not
/// hold up the others.
const FOUNDING_USUAL: Duration = Duration::from_secs(3);

/// Notes of the keeper on one copy.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Kept {
    /// `true` while it has a task.
    pub(super) is_busy: bool,
    /// `true` if its last turn has done anything for it, or waits for something.
    pub(super) has_work: bool,
    /// Its state, while it is settled.
    pub(super) settled: Option<Glance>,
    pub(super) last_task: Option<(Instant, Task)>,
    /// `true` if it was opened to found the log.
    pub(super) founds: bool,
    /// `true` once it is known not to be the older copy of a sole voter.
    pub(super) is_trusted: bool,
    /// Reason for which it is kept closed.
    pub(super) held: Option<String>,
    /// `true` if it runs, and has the history that the catalog names.
    pub(super) is_of_history: bool,
    /// `true` if it also counts in its log.
    pub(super) is_whole: bool,
    /// `true` if it counts in a log whose history this host has not learned from the catalog. It
    /// serves nothing, but the hosts that have learned it may need this copy for a majority.
    pub(super) is_founder: bool,
    pub(super) serves: bool,
    pub(super) is_watched: bool,
    pub(super) failed_since: Option<Instant>,
    pub(super) unwanted_since: Option<Instant>,
    /// Time since which it follows no leader that hears it.
    pub(super) orphan_since: Option<Instant>,
    /// Its epoch during that time.
    pub(super) orphan_epoch: Unchanged<Epoch>,
    pub(super) duty: Option<Duty>,
    pub(super) tracker: Tracker,
    pub(super) progress: Progress,
    pub(super) noted: Noted,
}

impl Kept {
    /// Returns `true` if it was opened a moment ago to found a log, and has no history yet.
    pub(super) fn is_founding(&self, now: Instant, copy: Option<&CopyState>) -> bool {
        let last = self.last_task.as_ref();
        self.founds
            && last.is_some_and(|it| now.since(it.0) < FOUNDING_USUAL)
            && copy.and_then(|it| it.log.as_ref()?.history).is_none()
    }

    /// Returns `true` while a task stops it. It looks open until that is done.
    pub(super) const fn is_stopping(&self) -> bool {
        self.is_busy
            && matches!(
                self.last_task,
                Some((_, Task::Close | Task::Remove | Task::SetAside))
            )
    }

    /// Returns `true` if it had this task so recently that it would fail again.
    pub(super) fn has_just_tried(&self, now: Instant, task: &Task) -> bool {
        let pause = match task {
            Task::Open(_) if self.failed_since.is_some() => REOPEN_AFTER,
            Task::SetAside => REOPEN_AFTER,
            Task::Remove
            | Task::Found
            | Task::Transfer(_)
            | Task::Promote
            | Task::Switch(_)
            | Task::NamedSwitch(_)
            | Task::ExpectVoters(_) => LINGER,
            Task::Touch => Duration::ZERO,
            Task::Open(_)
            | Task::Close
            | Task::Reconfigure(_)
            | Task::SetMode(_)
            | Task::ExpectSeal(_)
            | Task::Seal(_)
            | Task::Succeed(_) => TICK.0,
        };
        let last = self.last_task.as_ref();
        last.is_some_and(|(at, last)| last == task && now.since(*at) < pause)
    }

    /// Returns `true` if the turn has found nothing to do for the copy, and it is live.
    pub(super) fn is_well(&self, log: Option<&Log>) -> bool {
        let progress = &self.progress;
        let is_in_place = |log: &Log| {
            log.change.is_none() && log.leaving.is_empty() && log.wanted_policy.is_none()
        };
        !(self.is_busy || self.has_work)
            && self.is_whole
            && self.failed_since.is_none()
            && self.orphan_since.is_none()
            && (progress.serves && progress.applies && progress.pace == Pace::Live)
            && self.noted.notes.troubles.0.is_empty()
            && log.is_none_or(is_in_place)
    }
}
