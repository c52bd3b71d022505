//! Health of a member in a few words, and the next step for its operator.
//!
//! The view has the findings. This file only gives them the names that scripts know.

use std::convert::Infallible;
use std::time::Duration;

use quorate_node::Node;
use quorate_placement::{Cause, Finding, Level, Subject, Trouble};
use quorate_replica::SnapshotFetch;
use tokio::time::sleep;

use crate::KvStore;
use crate::server::advice;

/// Time between two lines of the log about one fetch, in seconds.
const LOG_EVERY: u32 = 5;

/// Most urgent problem of a member.
pub(crate) struct Diagnosis {
    /// `ok` if there is none.
    pub(crate) name: &'static str,
    pub(crate) next_step: String,
}

impl Diagnosis {
    pub(crate) fn of(findings: &[Finding]) -> Self {
        let Some(worst) = findings
            .iter()
            .min_by_key(|finding| rank_and_name(finding).0)
        else {
            return Self {
                name: "ok",
                next_step: "none".to_owned(),
            };
        };
        let worst = &worst.clone().worded(advice::wording());
        let (rank, name) = rank_and_name(worst);
        let next_step = match worst.trouble() {
            Some(Trouble::Fetching { .. }) => format!("wait: {}", worst.what()),
            // These names stand for several causes.
            _ if rank == 3 => worst.to_string(),
            _ => worst.next_step(),
        };
        Self {
            name,
            next_step: next_step.replace(char::is_control, " "),
        }
    }
}

/// Returns the value of the field `health`, behind a rank that puts a cause before its effects.
const fn rank_and_name(finding: &Finding) -> (u8, &'static str) {
    let Some(trouble) = finding.trouble() else {
        return (1, "no leader");
    };
    match trouble {
        Trouble::Halted { .. } => (0, "halted"),
        Trouble::StateDiffers => (0, "state differs"),
        Trouble::DiskExhausted | Trouble::DiskFull => (0, "disk full"),
        Trouble::MemoryFull => (0, "memory full"),
        Trouble::FilesDamaged => (0, "files damaged"),
        Trouble::Waiting(_) => (0, "waiting"),
        Trouble::CannotCatchUp => (0, "cannot catch up"),
        Trouble::Fetching { .. } => (0, "catching up"),
        Trouble::Returning => (2, "returning"),
        Trouble::StateDisputed { .. } => (2, "state disputed"),
        Trouble::QuorumFull | Trouble::MemberMemoryFull => (2, "deletes only"),
        Trouble::SlowsWrites { .. } => (2, "writes slowed"),
        Trouble::Opening | Trouble::Behind => (3, "behind"),
        Trouble::Silent => (3, "silent"),
        _ => (3, "stalled"),
    }
}

pub(super) fn describe_fetch(fetch: SnapshotFetch) -> String {
    let SnapshotFetch {
        stored,
        from,
        attempt,
        ..
    } = fetch;
    let bytes = fetch.snapshot.bytes;
    format!("{stored} of {bytes} bytes of a snapshot from member {from} in attempt {attempt}")
}

/// Logs the progress of the snapshots that the member fetches. Never returns.
pub(crate) async fn log_fetches(node: &Node<KvStore>) -> Infallible {
    let (mut attempt, mut seconds) = (0, 0);
    loop {
        sleep(Duration::from_secs(1)).await;
        let Some(fetch) = node.look(|copy| copy.fetch) else {
            attempt = 0;
            continue;
        };
        seconds += 1;
        if fetch.attempt == attempt && seconds < LOG_EVERY {
            continue;
        }
        (attempt, seconds) = (fetch.attempt, 0);
        let progress = describe_fetch(fetch);
        if attempt > 1 {
            let own = node.look(|copy| copy.id);
            let cause = Cause::Copy(own, Trouble::CannotCatchUp);
            let why = advice::finding(Subject::Host(own), cause, Level::Degraded);
            tracing::warn!("this member cannot catch up; it has {progress}; {why}");
        } else {
            tracing::info!("catching up: this member has {progress}");
        }
    }
}
