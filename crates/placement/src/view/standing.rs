//! Standing of one copy: live, catching up, stalled or silent.

use quorate_core::NodeId;
use serde::Serialize;

use super::{Cause, View};
use crate::catalog::CopyId;
use crate::report::{Condition, CopyReport, Pace, Stall, Standing};
use crate::trouble::Trouble;

/// Health of one copy of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CopyHealth {
    /// Its host.
    pub host: NodeId,
    /// Its standing.
    pub standing: Standing,
    /// Sentence that explains the standing. Empty for a live copy.
    pub why: String,
    /// `true` if it takes the requests of clients. They may have to wait unless it is live.
    #[serde(skip)]
    pub serves: bool,
    /// `true` if it has applied all that was committed when it opened, and goes on applying.
    #[doc(hidden)]
    #[serde(skip)]
    pub applies: bool,
    /// Reason for which it is not live.
    #[doc(hidden)]
    #[serde(skip)]
    pub trouble: Option<Trouble>,
    /// `true` if it takes part in commits. It does so also after its state machine has panicked.
    #[serde(skip)]
    pub(super) stores: bool,
}

impl View<'_> {
    pub(crate) fn copy_health(&self, host: NodeId, copy: CopyId) -> CopyHealth {
        let report = self.heard.copy(host, copy);
        let standing = self.heard.standing(host, copy);
        let trouble = (standing != Standing::Live).then(|| self.trouble(host, copy));
        CopyHealth {
            host,
            standing,
            why: trouble
                .clone()
                .map_or_default(|trouble| Cause::Copy(host, trouble).what()),
            trouble,
            stores: report.is_some_and(CopyReport::stores),
            serves: report.is_some_and(CopyReport::serves),
            applies: report.is_some_and(CopyReport::applies),
        }
    }

    /// Returns the reason for which a copy is not live.
    pub(crate) fn explain(&self, host: NodeId, copy: CopyId) -> Cause {
        Cause::Copy(host, self.trouble(host, copy))
    }

    fn trouble(&self, host: NodeId, copy: CopyId) -> Trouble {
        let Some(report) = self.heard.report(host) else {
            return Trouble::Silent;
        };
        if self.heard.is_in_crash_loop(host, copy) {
            return Trouble::CrashLoop;
        } else if self.heard.is_deaf(host) {
            return Trouble::Deaf;
        }
        report
            .copies
            .get(&copy)
            .map_or(Trouble::Opening, CopyReport::trouble)
    }
}

impl CopyReport {
    /// Returns the reason for which this copy, which is on `host`, is not live.
    pub(crate) fn explain(&self, host: NodeId) -> String {
        Cause::Copy(host, self.trouble()).what()
    }

    pub(super) fn has_halted(&self) -> bool {
        matches!(self.notes.troubles.0[..], [Trouble::Halted { .. }, ..])
    }

    /// Returns the trouble that explains best why it is not live.
    pub(super) fn trouble(&self) -> Trouble {
        use Trouble::{
            DiskExhausted, DiskFull, DiskHangs, Halted, Returning, SnapshotFailed, StateDiffers,
            Undecodable, Waiting,
        };
        match (&self.condition, self.pace(), self.notes.troubles.0.first()) {
            (Condition::Failed { why, .. }, _, Some(Halted { index, .. })) => Halted {
                index: *index,
                why: why.clone(),
            },
            (
                ..,
                Some(
                    told @ (Halted { .. }
                    | DiskHangs
                    | StateDiffers
                    | DiskExhausted
                    | Waiting(_)
                    | Returning),
                ),
            )
            | (
                _,
                Pace::Stalled(Stall::Failure(_)),
                Some(
                    told @ (Trouble::BuildUnconfirmed { .. }
                    | Trouble::OtherResults { .. }
                    | Trouble::CopiesDiffer { .. }
                    | Undecodable
                    | DiskFull
                    | SnapshotFailed),
                ),
            ) => told.clone(),
            (Condition::Failed { why, .. }, ..) => Trouble::Failed(why.clone()),
            (Condition::Held(why), ..) => Trouble::Held(why.clone()),
            (_, Pace::Stalled(stall), _) => match stall {
                Stall::Hangs => Trouble::Hangs,
                Stall::GetsNoData => Trouble::GetsNoData,
                Stall::CutOff(leader) => Trouble::CutOff { leader: *leader },
                Stall::NoRoomToFetch => Trouble::NoRoomToFetch,
                Stall::Failure(why) => Trouble::Stalled(why.clone()),
            },
            (Condition::Closed, ..) => Trouble::Opening,
            (Condition::Fetching { stored, size, .. }, ..) => Trouble::fetching(*stored, *size),
            _ => Trouble::Behind,
        }
    }
}
