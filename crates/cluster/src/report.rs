//! Messages between keepers. They need no leader, and may get lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{NodeId, Position};
use serde::{Deserialize, Serialize};

use crate::catalog::{CopyId, HostRecord};

/// Message of a keeper. New variants go to the end, and bytes behind one are left to later versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Report of the sender, with its number in this run.
    Report(u64, Arc<Report>),
    /// Report of a third host, which the receiver does not hear.
    Relay(u64, Arc<Report>),
    /// Word to a host that is empty, or no member. It tells nothing about the logs.
    Call(Call),
    /// Copies that the catalog with this serial number gives the receiver, whose own is older.
    Later(u64, BTreeSet<CopyId>),
}

/// Everything that a host tells the others about itself, twice a second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) id: NodeId,
    /// Random number of this start.
    pub(crate) run: u64,
    pub(crate) record: HostRecord,
    pub(crate) cluster_name: Option<String>,
    /// History of its catalog. `None` while it is empty.
    pub(crate) cluster: Option<u64>,
    /// Its seeds, while it would found a cluster with them.
    pub(crate) founders: Vec<NodeId>,
    /// Serial number of its catalog.
    pub(crate) serial: u64,
    /// Serial number of the latest catalog whose drops and moves it obeys.
    pub(crate) obeys: u64,
    /// `true` once a quorum has confirmed its catalog since this start.
    pub(crate) is_confirmed: bool,
    /// Hosts whose reports reach it directly.
    pub(crate) hears: BTreeSet<NodeId>,
    /// Hosts that have asked it to join, with the reason for which they wait.
    pub(crate) waiting: BTreeMap<NodeId, String>,
    pub(crate) is_full: bool,
    pub(crate) kinds: BTreeSet<String>,
    pub(crate) copies: BTreeMap<CopyId, CopyReport>,
}

/// State of one copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopyReport {
    pub(crate) condition: Condition,
    pub(crate) leads: bool,
    /// Log index of its configuration, if every quorum of that can do without one other voter's
    /// word that it is in force: this host votes in it, and did before if it is joint.
    pub(crate) votes_at: Position,
    /// Size of its last snapshot, in MiB.
    pub(crate) mebibytes: u64,
    /// Its last log index, if it has long heard no leader.
    pub(crate) orphan: Option<Position>,
    /// Log index of its configuration, if it is in memory and counts, but too many of its voters are
    /// empty for a quorum, or are stranded with a later configuration.
    pub(crate) stranded_at: Option<Position>,
}

/// Use that a copy is to its log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Condition {
    /// It is on disk, and its state is not known yet.
    #[default]
    Closed,
    /// It is held back, for this reason.
    Held(String),
    /// It has no data yet, or has to catch up before it votes.
    CatchingUp,
    /// It has stored so many bytes of a snapshot of this size. `attempt` counts such snapshots.
    Fetching {
        stored: u64,
        size: u64,
        attempt: u64,
    },
    /// It counts.
    Whole,
    /// It does not run. `is_lasting` once that has been so for as long as a dead host is silent.
    Failed { why: String, is_lasting: bool },
    /// It has a history, which the catalog of its host does not name yet.
    Founded,
}

/// Word of a member of a cluster to a host that may not know of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) cluster: u64,
    /// Hash of the name of the cluster, which the receiver has to know itself.
    pub(crate) name_hash: Option<u64>,
    /// Serial number of the sender's catalog.
    pub(crate) serial: u64,
    pub(crate) verdict: Verdict,
}

/// Place of the receiver of a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Verdict {
    /// It is a member. These hosts, at these addresses, are the voters of the catalog.
    Member(BTreeMap<NodeId, String>),
    /// It waits, for this reason.
    Waiting(String),
    Removed,
}

impl Message {
    pub(crate) fn encode(&self) -> Bytes {
        let bytes = postcard::to_extend(self, Vec::new());
        bytes.expect("numbers and lists can be encoded").into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        Some(postcard::take_from_bytes(bytes).ok()?.0)
    }
}

/// Returns the FNV-1a hash of a name.
pub(crate) fn hash_name(name: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    name.bytes().fold(0xcbf2_9ce4_8422_2325, step)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hosts of all later versions must read these.
    #[test]
    fn messages_have_these_bytes() {
        let copy = CopyReport {
            condition: Condition::Whole,
            leads: true,
            votes_at: Position(5),
            mebibytes: 6,
            orphan: Some(Position(7)),
            stranded_at: None,
        };
        let report = Report {
            id: NodeId(1),
            run: 2,
            record: HostRecord::at("a"),
            cluster: Some(3),
            serial: 4,
            hears: [NodeId(8)].into(),
            copies: [(CopyId::CATALOG, copy)].into(),
            ..Report::default()
        };
        let call = Call {
            cluster: 3,
            name_hash: Some(hash_name("a") % 100),
            serial: 4,
            verdict: Verdict::Member([(NodeId(1), "a".into())].into()),
        };
        let golden: [(_, &[u8]); 3] = [
            (
                Message::Report(9, report.into()),
                b"\0\x09\x01\x02\x01a\0\0\0\x01\x03\0\x04\0\0\x01\x08\0\0\0\x01\0\0\x04\x01\x05\x06\x01\x07\0",
            ),
            (Message::Later(4, [CopyId::CATALOG].into()), b"\x03\x04\x01\0\0"),
(Message::Call(call), b"\x02\x03\x01\x60\x04\0\x01\x01\x01a"),
        ];
        for (message, bytes) in golden {
            assert_eq!(message.encode(), bytes);
            assert_eq!(Message::decode(&[bytes, b"later"].concat()), Some(message));
        }
    }
}
