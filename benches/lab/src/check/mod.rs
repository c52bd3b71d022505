//! Checks of a cluster's promises: no acknowledged write is lost, none is applied twice, no read is stale, all states are equal.

pub(crate) mod equal_states;
#[cfg(test)]
mod faulty_store;
pub(crate) mod judge;
pub(crate) mod ledger;
#[cfg(feature = "soak")]
pub(crate) mod linearizable;
pub(crate) mod lost_requests;
pub(crate) mod lost_writes;
pub(crate) mod resting_keys;
pub(crate) mod stale_reads;

use quorate_core::Policy;
use serde::Serialize;

use self::ledger::Ledger;
use crate::cluster::Cluster;
use crate::load::{Clients, Findings};
use crate::report::console::{Console, Tone};

/// A claim about the cluster, and whether it holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Check {
    pub(crate) claim: String,
    pub(crate) holds: bool,
    /// The evidence against it.
    pub(crate) details: Vec<String>,
}

impl Check {
    /// Returns a check that holds if there are no `details`.
    pub(crate) fn new(claim: impl Into<String>, details: Vec<String>) -> Self {
        Self {
            claim: claim.into(),
            holds: details.is_empty(),
            details,
        }
    }

    /// Returns a check that holds unless one of these texts applies.
    pub(crate) fn unless<const N: usize>(
        claim: impl Into<String>,
        wrong: [(bool, String); N],
    ) -> Self {
        let wrong = wrong.into_iter().filter(|(applies, _)| *applies);
        Self::new(claim, wrong.map(|(_, text)| text).collect())
    }
}

/// Returns `true` if every check holds.
pub(crate) fn all_hold(checks: &[Check]) -> bool {
    checks.iter().all(|check| check.holds)
}

/// Returns a line for each check, and its evidence below it.
pub(crate) fn describe(checks: &[Check], console: Console) -> String {
    let mut lines = Vec::new();
    for check in checks {
        let (tone, mark) = if check.holds {
            (Tone::Good, "✓")
        } else {
            (Tone::Bad, "✗")
        };
        lines.push(format!("{} {}", console.paint(tone, mark), check.claim));
        lines.extend(check.details.iter().map(|detail| format!("    {detail}")));
    }
    lines.join("\n")
}

/// Losses that a policy permits after the faults of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Allowance {
    /// `true` if reads may be stale.
    stale: bool,
    /// The number of acknowledged writes that may be lost. `None` if nobody knows it.
    lost: Option<u64>,
}

impl Allowance {
    /// Returns the losses that `policy` permits, if killed primaries may have taken `exposed` writes with them, and members
    /// report that they gave up `reported` entries.
    pub(crate) fn new(policy: Policy, exposed: u64, reported: Option<u64>) -> Self {
        let weak = !policy.keeps_acknowledged();
        Self {
            stale: weak || !policy.read_level.is_linearizable(),
            lost: if weak {
                reported.map(|reported| exposed + reported)
            } else {
                Some(0)
            },
        }
    }
}

/// Checks everything that a load tells: answers, states, and the keys of all clients.
pub(crate) async fn promises(
    cluster: &Cluster,
    load: &Clients,
    ledgers: &mut [Ledger],
    exposed: u64,
) -> Vec<Check> {
    let states = equal_states::check(cluster).await;
    let statuses = cluster.operator().statuses().await.into_iter();
    let reported = statuses.map(|(_, status)| status.ok()?.number("entries_lost"));
    let allowed = Allowance::new(cluster.layout.policy, exposed, reported.sum());
    let reads = load.recorder().totals().reads;
    let mut checks = vec![answers(&load.findings(), reads, allowed), states];
    match lost_writes::audit(&cluster.members(), ledgers).await {
        Ok(audit) => checks.extend(audit.checks(allowed)),
        Err(error) => {
            let claim = "every key can be read through every member";
            checks.push(Check::new(claim, vec![format!("{error:#}")]));
        }
    }
    checks
}

/// Checks the answers that clients got while the load ran.
fn answers(findings: &Findings, reads: u64, allowed: Allowance) -> Check {
    let wrong = findings.count;
    let claim = format!("{wrong} stale or wrong answers to {reads} reads under load");
    if allowed.stale {
        return Check::new(claim + " (the policy allows stale reads)", Vec::new());
    }
    let details = findings.first.iter();
    Check {
        claim,
        holds: wrong == 0,
        details: details.map(|finding| finding.text.clone()).collect(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

    #[test]
    fn only_what_is_acknowledged_early_may_be_lost() {
        let allowed = |policy: &str| Allowance::new(policy.parse().unwrap(), 5, Some(2));
        let (strict, local) = (Some(0), Some(7));
        for (policy, stale, lost) in [
            ("raft", false, strict),
            ("raft/push/quorum/local", true, strict),
            ("primary-backup/pull/all", false, strict),
            ("primary-backup/pull/one/local", true, local),
            ("primary-backup/push/none/local", true, local),
        ] {
            assert_eq!(allowed(policy), Allowance { stale, lost }, "{policy}");
        }
        let unknown = Allowance::new("primary-backup/push/one/local".parse().unwrap(), 5, None);
        assert_eq!(unknown.lost, None);
    }
}
