//! Blame for a state machine that fails: it lies with one copy, or with the log.
//!
//! A command that panics on all copies says nothing about their hosts, which go on serving other
//! logs. One that panics on a single copy shows a faulty release, whose rollout has to stop.

use quorate_core::NodeId;

use crate::catalog::{CopyId, Log};
use crate::heard::Heard;
use crate::report::{CopyReport, Standing};
use crate::trouble::Trouble;

/// Verdict of the other copies on the fault of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blame {
    /// Another copy works.
    Copy,
    /// No other copy works, and none has the same fault. There may be none.
    Undecided,
    /// Others have it, too, but a copy that is silent or behind may yet work.
    ProbablyLog,
    /// It stays the log's, also while one host after the other gets a program that mends it.
    Log,
}

impl CopyReport {
    /// Returns its trouble, if the log could have brought that about.
    pub(crate) fn fault(&self) -> Option<Trouble> {
        Some(self.trouble()).filter(Trouble::is_fault)
    }
}

impl Heard {
    /// Judges the `fault` of the copy on `host`.
    pub(crate) fn blame(&self, host: NodeId, fault: &Trouble, copy: CopyId, log: &Log) -> Blame {
        let voters = log
            .hosts
            .iter()
            .filter_map(|id| Some((*id, self.copy(*id, copy)?)));
        let (alike, others): (Vec<_>, Vec<_>) = voters
            .partition(|(_, report)| report.fault().is_some_and(|other| other.is_like(fault)));
        let live = others
            .iter()
            .filter(|(_, report)| report.standing() == Standing::Live)
            .count();
        // Copies that hang give no votes, so the rest may never learn that the command is committed.
        let has_leader = others.iter().any(|(_, report)| report.leads);
        if alike.iter().any(|(_, report)| report.notes.is_fault_shared) {
            Blame::Log
        } else if live > 0 && (has_leader || *fault != Trouble::Hangs) {
            Blame::Copy
        } else if alike.iter().all(|(id, _)| *id == host) {
            Blame::Undecided
        } else if alike.len() + live < log.hosts.len() {
            Blame::ProbablyLog
        } else {
            Blame::Log
        }
    }

    /// Returns the fault that belongs to a log, and not to its copies.
    pub(crate) fn shared_fault(&self, copy: CopyId, log: &Log) -> Option<Trouble> {
        if copy == CopyId::CATALOG {
            // No host is of use without it, whoever is to blame.
            return None;
        }
        log.hosts.iter().find_map(|host| {
            let fault = self.copy(*host, copy)?.fault()?;
            let is_shared = match self.blame(*host, &fault, copy, log) {
                Blame::Copy => false,
                Blame::Undecided => log.hosts.len() == 1,
                Blame::ProbablyLog | Blame::Log => true,
            };
            is_shared.then_some(fault)
        })
    }
}
