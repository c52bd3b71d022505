//! Standing of one copy: live, catching up, stalled or silent.

use std::fmt;

use quorate_core::NodeId;

use super::View;
use super::thresholds::STALL;
use crate::catalog::{CopyId, Log};
use crate::report::{Condition, CopyReport, Pace, Stall};

/// Use that a copy is to its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Standing {
    /// It has applied all that its leader had committed 5 s ago.
    Live,
    /// It is behind, and opens, fetches, loads or applies. It is given any time for that.
    CatchingUp,
    /// It makes no progress, has halted, cannot store its data, or is in a crash loop.
    Stalled,
    /// Its host is not heard.
    #[default]
    Silent,
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Live => "live",
            Self::CatchingUp => "catching up",
            Self::Stalled => "stalled",
            Self::Silent => "silent",
        })
    }
}

/// Health of one copy of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyHealth {
    /// Its host.
    pub host: NodeId,
    /// Its standing.
    pub standing: Standing,
    /// Sentence that explains the standing. Empty for a live copy.
    pub why: String,
    /// `true` if it takes the requests of clients. They may have to wait unless it is live.
    pub serves: bool,
    /// `true` if it has applied all that was committed when it opened, and goes on applying.
    #[doc(hidden)]
    pub applies: bool,
}

impl View<'_> {
    pub(crate) fn standing(&self, host: NodeId, copy: CopyId, log: &Log) -> Standing {
        match self.heard.standing(host, copy) {
            Standing::Live if self.unheard_leader(host, copy, log).is_some() => Standing::Stalled,
            standing => standing,
        }
    }

    /// Returns the leader of a log if the copy on an older host does not hear it. Newer hosts
    /// report that as a stall.
    pub(super) fn unheard_leader(&self, host: NodeId, copy: CopyId, log: &Log) -> Option<NodeId> {
        let report = self.heard.copy(host, copy)?;
        report.orphan.filter(|_| report.progress.is_none())?;
        self.leader(copy, log)
    }

    pub(crate) fn copy_health(&self, host: NodeId, copy: CopyId, log: &Log) -> CopyHealth {
        let report = self.heard.copy(host, copy);
        let standing = self.standing(host, copy, log);
        CopyHealth {
            host,
            standing,
            why: match standing {
                Standing::Live => String::new(),
                _ => self.explain(host, copy, log),
            },
            serves: report.is_some_and(CopyReport::serves),
            applies: report.is_some_and(CopyReport::applies),
        }
    }

    /// Returns the reason for which a copy is not live.
    pub(crate) fn explain(&self, host: NodeId, copy: CopyId, log: &Log) -> String {
        let Some(report) = self.heard.report(host) else {
            return format!("host {host} is silent");
        };
        if self.heard.is_in_crash_loop(host, copy) {
            return format!("host {host} is in a crash loop");
        } else if let Some(leader) = self.unheard_leader(host, copy, log) {
            return Stall::CutOff(leader).explain(host);
        }
        let closed = CopyReport::default();
        let why = report.copies.get(&copy).unwrap_or(&closed).explain(host);
        let leader = self.leader(copy, log);
        let lead = leader.and_then(|leader| self.heard.copy(leader, copy)?.lead());
        if lead.is_some_and(|lead| lead.slows_writes_for == Some(host)) {
            return format!(
                "{why}. Writes are slowed down to half its speed until it has caught up"
            );
        }
        why
    }
}

impl CopyReport {
    /// Returns the standing that the host itself sees.
    pub(crate) fn standing(&self) -> Standing {
        match (&self.condition, self.pace()) {
            (Condition::Failed { .. } | Condition::Held(_), _) | (_, Some(Pace::Stalled(_))) => {
                Standing::Stalled
            }
            // An older host does not say what it has applied.
            (Condition::Whole, Some(Pace::Live) | None) => Standing::Live,
            _ => Standing::CatchingUp,
        }
    }

    /// Returns the reason for which this copy, which is on `host`, is not live.
    pub(crate) fn explain(&self, host: NodeId) -> String {
        let state = match (&self.condition, self.pace()) {
            (Condition::Failed { why, .. }, _) => format!("has failed: {why}"),
            (Condition::Held(why), _) => format!("is closed: {why}"),
            (_, Some(Pace::Stalled(stall))) => return stall.explain(host),
            (Condition::Closed, _) => "is being opened".to_owned(),
            (Condition::Fetching { stored, size, .. }, _) => {
                let percent = u128::from(*stored) * 100 / u128::from(*size).max(1);
                let mebibytes = size.div_ceil(1 << 20);
                format!("catches up: it has fetched {percent} % of {mebibytes} MiB")
            }
            _ => "catches up".to_owned(),
        };
        format!("the copy on host {host} {state}")
    }
}

impl Stall {
    fn explain(&self, host: NodeId) -> String {
        match self {
            Self::Hangs => format!(
                "the copy on host {host} has applied no command for over {STALL:?}: its state \
                 machine hangs, or is very slow"
            ),
            Self::GetsNoData => format!("the copy on host {host} is behind, and gets no data"),
            Self::CutOff(leader) => {
                format!("host {host} does not hear host {leader}, which leads it: check their link")
            }
            Self::NoRoomToFetch => {
                format!("host {host} has no room for the snapshot that it needs")
            }
            Self::Failure(why) => format!("the copy on host {host} is stalled: {why}"),
        }
    }
}
