//! Health of a member in a few words, and the next step for its operator.
//!
//! The view says whether a copy is live. This file only puts that into words, together with the
//! conditions that the log itself reports, and nothing is decided by it.

use std::convert::Infallible;
use std::time::Duration;

use quorate_cluster::{CopyHealth, Standing};
use quorate_core::{NodeId, Protocol, RoleKind, SnapshotFetch, WriteAck};
use quorate_node::Node;
use tokio::time::sleep;

use super::status::Status;
use crate::KvStore;
use crate::catalog::ShardId;

/// Time between two lines of the log about one fetch, in seconds.
const LOG_EVERY: u32 = 5;

const TOO_SLOW: &str = "clients write faster than the data arrives: raise \
    --snapshot-bytes-per-second on the other members, or write less";

const VOTER_FULL: &str = "delete keys, or raise --max-memory on the members whose memory is full";

/// Most urgent problem of a member.
pub(crate) struct Diagnosis {
    /// `ok` if there is none.
    pub(crate) name: &'static str,
    pub(crate) next_step: String,
}

impl Diagnosis {
    pub(crate) fn of(status: &Status, copy: Option<&CopyHealth>) -> Self {
        let Status {
            comparison, space, ..
        } = status;
        let log = &status.node.log;
        let fetch = status
            .fetch
            .map(|it| format!("wait: it has {}", describe_fetch(it)));
        let slowed = status.slows_writes_for.map(advise_on_slowed_writes);
        let (name, next_step) = if status.is_halted {
            ("halted", "a command cannot be applied: see its log")
        } else if comparison.differs_since.is_some() {
            (
                "state differs",
                "it rebuilds its state: check the memory of its host",
            )
        } else if space.is_exhausted {
            (
                "disk full",
                "add space: it takes no entries, not even deletes",
            )
        } else if space.is_full && log.leader.is_none() {
            (
                "disk full",
                "add space: deletes need a leader, and it knows none",
            )
        } else if space.is_full {
            ("disk full", "add space, or delete keys")
        } else if space.is_memory_full {
            ("memory full", "delete keys, or raise --max-memory")
        } else if !status.files.damaged.is_empty() {
            ("files damaged", "it replaces them: check its disk")
        } else if let Some(what) = &status.history.waits_for {
            ("waiting", &what[..])
        } else if status.fetch.is_some_and(|fetch| fetch.attempt > 1) {
            ("cannot catch up", TOO_SLOW)
        } else if let Some(fetch) = &fetch {
            ("catching up", &fetch[..])
        } else if log.leader.is_none() {
            // This repeats the field `leader` of this member. The view says whether the log serves.
            ("no leader", without_leader(status))
        } else if comparison.returning {
            ("returning", "wait: it votes again once it has caught up")
        } else if comparison.disputed_since.is_some() {
            (
                "state disputed",
                "start all members, then compare their digests",
            )
        } else if space.is_quorum_full {
            (
                "deletes only",
                "add space on the members with a full disk, or delete keys",
            )
        } else if space.is_voter_memory_full {
            ("deletes only", VOTER_FULL)
        } else if let Some(slowed) = &slowed {
            ("writes slowed", &slowed[..])
        } else if let Some(copy) = copy.filter(|copy| copy.standing != Standing::Live) {
            (word_for(copy.standing), &copy.why[..])
        } else {
            ("ok", "none")
        };
        let next_step = for_shard(next_step, status.shard).replace(char::is_control, " ");
        Self { name, next_step }
    }
}

fn advise_on_slowed_writes(member: NodeId) -> String {
    format!(
        "wait until member {member} has caught up: it gets the data more slowly than clients write"
    )
}

/// Returns the health of a copy that is not live.
const fn word_for(standing: Standing) -> &'static str {
    match standing {
        Standing::CatchingUp => "behind",
        Standing::Silent => "silent",
        _ => "stalled",
    }
}

/// Rewrites a step for a shard. Without its number, an order would go to the first log.
fn for_shard(step: &str, shard: ShardId) -> String {
    if shard == ShardId::FIRST {
        return step.to_owned();
    }
    step.replace("QUORATE PROMOTE", &format!("QUORATE SHARD {shard} PROMOTE"))
        .replace(", and that QUORATE ADD has added it", "")
}

fn without_leader(status: &Status) -> &'static str {
    if status.node.log.role == RoleKind::Learner {
        "check that a majority of the voters runs and reaches it, and that QUORATE ADD has added it"
    } else if status.policy.protocol == Protocol::PrimaryBackup
        && status.policy.write_ack == WriteAck::All
    {
        "start all voters, and check their links: at the level `all`, no write ends without one"
    } else if status.policy.protocol == Protocol::PrimaryBackup {
        "start the primary, or order QUORATE PROMOTE on the most complete member"
    } else {
        "start a majority of the voters, and check their links"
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
        let Some(fetch) = node.snapshot_fetch() else {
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
            tracing::warn!("this member cannot catch up; it has {progress}; {TOO_SLOW}");
        } else {
            tracing::info!("catching up: this member has {progress}");
        }
    }
}
