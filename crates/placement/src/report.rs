//! Messages between keepers. They need no leader, and may get lost.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Epoch, Life, NodeId, Position, ReplicationMode, Seal, Timestamp};
use serde::{Deserialize, Serialize};

use crate::catalog::{CopyId, HostRecord, LogId};
use crate::settings::{ArchiveSettings, Timing};
use crate::trouble::Troubles;

/// First byte of a [`Message::Report`].
const REPORT: u8 = 0;
/// Version of the catalog that each report of release 0.1.5 names.
const CATALOG_VERSION_MIN: u16 = 3;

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
    /// Answer to a report or a call from another cluster.
    Refusal(Identity),
    /// Order to found a cluster, for this [run](Report::run) of a seed, with the names to reserve.
    Found(u64, Vec<String>),
}

/// Marks by which the hosts of different clusters tell each other apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// History of the catalog. `None` for an empty host.
    pub(crate) cluster: Option<u64>,
    /// Hash of the name of the cluster. The name itself would let the receiver join.
    pub(crate) name_hash: Option<u64>,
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
    #[serde(skip)]
    pub(crate) details: Details,
}

/// Part of a report that travels behind the message, followed by the [`Progress`] of each copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Details {
    pub(crate) phase: Phase,
    /// Hints of the program about its copies.
    pub(crate) hints: BTreeMap<CopyId, u32>,
    /// Stopping hosts to which it passes no lead any more.
    pub(crate) noted_stops: BTreeSet<NodeId>,
    /// `true` if it is empty, and asks to join even if its id was removed.
    pub(crate) reuses_id: bool,
    /// Descriptions of the hosts that it refuses, or that refuse it.
    pub(crate) refusals: BTreeSet<String>,
    /// Latest version of each kind of machine that the program has.
    pub(crate) versions: BTreeMap<String, u16>,
    pub(crate) timing: Option<Timing>,
    /// Last log that its catalog has created.
    pub(crate) last_log: LogId,
    /// Latest version of the catalog that its program knows, or zero if the report does not say.
    /// It travels behind the last [`Progress`].
    #[serde(skip)]
    pub(crate) catalog_version: u16,
    /// It travels behind the last [`ArchiveNote`]. `None` from a program without archives.
    #[serde(skip)]
    pub(crate) archive: Option<ArchiveSettings>,
    /// Release of the program, if that names one. It travels behind [`Self::archive`].
    #[serde(skip)]
    pub(crate) release: Option<String>,
}

/// Step of a planned stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    #[default]
    Running,
    /// The host passes its leads on.
    Stopping,
    /// The host is about to close its copies, and counts as silent at once.
    Ended,
}

impl Report {
    pub(crate) const fn phase(&self) -> Phase {
        self.details.phase
    }

    /// Returns `true` if a host that is too old for this release has sent it, or has passed it on.
    ///
    /// The handshake does not tell such hosts from newer ones. Release 0.1.4 passes, because the
    /// report of a server has the same bytes in 0.1.4 and in 0.1.5.
    pub(crate) const fn is_too_old(&self) -> bool {
        self.details.catalog_version < CATALOG_VERSION_MIN
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.phase() != Phase::Running
    }

    /// Returns `true` if two reports are equal apart from their copies.
    pub(crate) fn has_host_facts_of(&self, other: &Self) -> bool {
        self.host_facts() == other.host_facts()
    }

    fn host_facts(&self) -> impl PartialEq + use<'_> {
        let Self {
            id,
            run,
            record,
            cluster_name,
            cluster,
            founders,
            serial,
            obeys,
            is_confirmed,
            hears,
            waiting,
            is_full,
            kinds,
            copies: _,
            details,
        } = self;
        (
            (id, run, record, cluster_name, cluster, founders, kinds),
            (
                serial,
                obeys,
                is_confirmed,
                hears,
                waiting,
                is_full,
                details,
            ),
        )
    }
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
    /// Its last log index, if it has long had no leader that hears it.
    pub(crate) orphan: Option<Position>,
    /// Log index of its configuration, if it is in memory and counts, but too many of its voters are
    /// empty for a quorum, or are stranded with a later configuration.
    pub(crate) stranded_at: Option<Position>,
    #[serde(skip)]
    pub(crate) progress: Progress,
    #[serde(skip)]
    pub(crate) notes: Notes,
}

/// Facts on a copy for the health. Those of all copies travel behind [`Details::catalog_version`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    pub(crate) troubles: Troubles,
    /// `true` once all copies have been seen with the fault that this one still has.
    pub(crate) is_fault_shared: bool,
    pub(crate) usage: Usage,
    /// Those of all copies travel behind the last notes, and only from a host with an archive.
    #[serde(skip)]
    pub(crate) archive: ArchiveNote,
}

/// Progress of a copy's uploads, if its host has an archive. As with a [`CommitIndex`], progress is
/// no news.
#[derive(Clone, Copy, Debug, Default, Eq, Serialize, Deserialize)]
pub(crate) struct ArchiveNote(pub(crate) Option<Archived>);

impl PartialEq for ArchiveNote {
    fn eq(&self, other: &Self) -> bool {
        self.0.is_some() == other.0.is_some()
    }
}

/// Part of a log that is in its archive, as its leader has last reported it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Archived {
    /// Log index up to which all writes can be restored. Zero until a new leader has caught up.
    pub position: Position,
    /// Log time of that entry.
    pub time: Timestamp,
    /// Age of the oldest write that the leader has not uploaded. Zero if there is none.
    pub behind: Duration,
}

/// Size and load of a copy. All compare as equal, as a [`CommitIndex`] does.
#[derive(Clone, Copy, Debug, Default, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    pub(crate) commands_per_second: u64,
}

impl PartialEq for Usage {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// Judgement of a host on the progress of one of its copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) pace: Pace,
    /// `true` if it takes part in commits. It does so also after its state machine has panicked.
    pub(crate) stores: bool,
    /// `true` if it takes the requests of clients.
    pub(crate) serves: bool,
    /// `true` if it has applied all that was committed when it opened, and goes on applying.
    pub(crate) applies: bool,
    pub(crate) lead: Option<Lead>,
    /// The voters, and in a joint configuration also the former ones. Empty if the catalog has them.
    pub(crate) voters: Vec<Vec<NodeId>>,
    /// `None` unless it is sealed, or is to be.
    pub(crate) sealing: Option<Sealing>,
}

/// Way of a copy to the end of its generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sealing {
    pub(crate) generation: u32,
    pub(crate) step: SealStep,
    /// `true` if it has long been sealed.
    pub(crate) is_late: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SealStep {
    /// Its program has only one protocol, or its epochs are used up.
    Impossible,
    /// It has yet to store a snapshot.
    Unproven,
    Ready,
    /// It knows that a seal is committed.
    Storing,
    Stored(StoredSeal),
}

/// Seal with which the newest snapshot of a copy ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredSeal {
    pub(crate) seal: Seal,
    /// Round of the copy's epoch.
    pub(crate) round: u64,
    /// Start number of the copy.
    pub(crate) life: Life,
}

/// Distance of a copy from the commit index of its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Pace {
    #[default]
    CatchingUp,
    Live,
    Stalled(Stall),
}

/// Reason for which an open copy makes no progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stall {
    Hangs,
    GetsNoData,
    /// It does not hear this host, which leads.
    CutOff(NodeId),
    NoRoomToFetch,
    /// Its state cannot be saved or used, for this reason.
    Failure(String),
}

/// Facts that only the leader of a log has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lead {
    pub(crate) epoch: Epoch,
    /// `None` after a start, until it has learned that.
    pub(crate) committed: Option<CommitIndex>,
    /// `true` if it has entries to commit, and has long committed none.
    pub(crate) is_blocked: bool,
    /// Version of the state machine that is in force in the log.
    pub(crate) version: u16,
    /// Host for which it slows the writes down, so that its copy can catch up.
    pub(crate) slows_writes_for: Option<NodeId>,
    /// Log index since which the states of the copies differ, while no majority agrees on one.
    pub(crate) undecided_since: Option<Position>,
    /// Mode that its keeper has set in place of the first one.
    pub(crate) mode: Option<ReplicationMode>,
}

/// Commit index in a report. All compare as equal, so that a write is no news: news send a report
/// early, and let each host compute its view again.
#[derive(Clone, Copy, Debug, Eq, Serialize, Deserialize)]
pub(crate) struct CommitIndex(pub(crate) Position);

impl PartialEq for CommitIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl CopyReport {
    /// Returns the report of a copy of which only the condition is known. A whole copy is taken to
    /// be live, and to do everything.
    pub(crate) fn assumed(condition: Condition) -> Self {
        let is_whole = condition == Condition::Whole;
        let progress = Progress {
            pace: if is_whole {
                Pace::Live
            } else {
                Pace::CatchingUp
            },
            stores: is_whole,
            serves: is_whole,
            applies: is_whole,
            ..Progress::default()
        };
        Self {
            condition,
            progress,
            ..Self::default()
        }
    }

    /// Returns the standing that the host itself sees.
    pub(crate) const fn standing(&self) -> Standing {
        match (&self.condition, self.pace()) {
            (Condition::Failed { .. } | Condition::Held(_), _) | (_, Pace::Stalled(_)) => {
                Standing::Stalled
            }
            (Condition::Whole, Pace::Live) => Standing::Live,
            _ => Standing::CatchingUp,
        }
    }

    pub(crate) const fn pace(&self) -> &Pace {
        &self.progress.pace
    }

    pub(crate) const fn lead(&self) -> Option<&Lead> {
        self.progress.lead.as_ref()
    }

    pub(crate) fn commit_index(&self) -> Option<Position> {
        Some(self.lead()?.committed?.0)
    }

    /// Returns `true` if the parts that always compare as equal are so.
    pub(crate) fn has_figures_of(&self, other: &Self) -> bool {
        let figures = |copy: &Self| {
            let Notes { usage, archive, .. } = &copy.notes;
            let rate = usage.commands_per_second;
            (copy.commit_index(), usage.bytes, rate, archive.0)
        };
        figures(self) == figures(other)
    }

    pub(crate) const fn stores(&self) -> bool {
        self.progress.stores
    }

    pub(crate) const fn serves(&self) -> bool {
        self.progress.serves
    }

    pub(crate) const fn applies(&self) -> bool {
        self.progress.applies
    }
}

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

/// Step of a copy on its way into its log.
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
    /// Returns the cluster from which the message comes, if it says so.
    pub(crate) fn identity(&self) -> Option<Identity> {
        match self {
            Self::Report(_, report) | Self::Relay(_, report) => Some(Identity {
                cluster: report.cluster,
                name_hash: report.cluster_name.as_deref().map(hash_name),
            }),
            Self::Call(call) => Some(Identity {
                cluster: Some(call.cluster),
                name_hash: call.name_hash,
            }),
            Self::Refusal(identity) => Some(*identity),
            Self::Later(..) | Self::Found(..) => None,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = append(self, Vec::new());
        if let Self::Report(_, report) | Self::Relay(_, report) = self {
            let details = &report.details;
            bytes = append(details, bytes);
            for copy in report.copies.values() {
                bytes = append(&Some(&copy.progress), bytes);
            }
            bytes = append(&Some(details.catalog_version), bytes);
            for copy in report.copies.values() {
                bytes = append(&copy.notes, bytes);
            }
            let archives = report.copies.values().map(|copy| copy.notes.archive);
            let has_settings = details.archive.is_some() || details.release.is_some();
            if has_settings || archives.clone().any(|note| note.0.is_some()) {
                bytes = archives.fold(bytes, |bytes, note| append(&note, bytes));
            }
            if has_settings {
                bytes = append(&details.archive, bytes);
            }
            if details.release.is_some() {
                bytes = append(&details.release, bytes);
            }
        }
        bytes.into()
    }

    /// Returns the number of an encoded [`Self::Report`], and all bytes behind that.
    pub(crate) fn split_report(bytes: &[u8]) -> Option<(u64, &[u8])> {
        postcard::take_from_bytes(bytes.strip_prefix(&[REPORT])?).ok()
    }

    /// Reverses [`Self::split_report`].
    pub(crate) fn join_report(number: u64, body: &[u8]) -> Bytes {
        [&append(&number, vec![REPORT]), body].concat().into()
    }

    /// Decodes a message. A report that ends early is [too old](Report::is_too_old).
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut message, rest) = postcard::take_from_bytes(bytes).ok()?;
        if let Self::Report(_, report) | Self::Relay(_, report) = &mut message
            && let Ok((mut details, mut rest)) = postcard::take_from_bytes::<Details>(rest)
        {
            let report = Arc::make_mut(report);
            for copy in report.copies.values_mut() {
                let progress: Option<Progress>;
                (progress, rest) = postcard::take_from_bytes(rest).ok()?;
                copy.progress = progress.unwrap_or_default();
            }
            let version: Option<u16>;
            (version, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
            details.catalog_version = version.unwrap_or(0);
            for copy in report.copies.values_mut() {
                (copy.notes, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
            }
            for copy in report.copies.values_mut() {
                (copy.notes.archive, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
            }
            (details.archive, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
            (details.release, _) = postcard::take_from_bytes(rest).unwrap_or_default();
            report.details = details;
        }
        Some(message)
    }
}

fn append(value: &impl Serialize, bytes: Vec<u8>) -> Vec<u8> {
    postcard::serialize_with_flavor(value, bytes).expect("numbers and lists can be encoded")
}

/// Returns the FNV-1a hash of a name.
pub(crate) fn hash_name(name: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    name.bytes().fold(0xcbf2_9ce4_8422_2325, step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_have_these_bytes_behind_the_message() {
        let lead = Lead {
            epoch: Epoch::default(),
            committed: Some(CommitIndex(Position(9))),
            is_blocked: true,
            version: 3,
            slows_writes_for: Some(NodeId(5)),
            undecided_since: Some(Position(8)),
            mode: Some(ReplicationMode::Pull),
        };
        let progress = Progress {
            pace: Pace::Stalled(Stall::CutOff(NodeId(7))),
            stores: true,
            serves: false,
            applies: true,
            lead: Some(lead),
            voters: vec![vec![NodeId(4)]],
            sealing: Some(Sealing {
                generation: 2,
                step: SealStep::Stored(StoredSeal {
                    seal: Seal {
                        at: Position(9),
                        epoch: Epoch::default(),
                    },
                    round: 7,
                    life: Life(6),
                }),
                is_late: true,
            }),
        };
        let mut report = Report::default();
        report.copies.entry(CopyId::CATALOG).or_default().progress = progress;
        let head = append(&Message::Report(1, report.clone().into()), Vec::new());
        report.details = Details {
            phase: Phase::Ended,
            hints: [(CopyId::CATALOG, 5)].into(),
            noted_stops: [NodeId(6)].into(),
            reuses_id: true,
            refusals: ["a".to_owned()].into(),
            last_log: LogId::new(9),
            versions: [("k".to_owned(), 3)].into(),
            timing: Some(Timing {
                election_timeout: Duration::from_secs(2),
                lease_drift_ppm: Some(8),
            }),
            ..Details::default()
        };
        let details = b"\x02\x01\0\0\x05\x01\x06\x01\x01\x01a\x01\x01k\x03\x01\x02\0\x01\x08\x09";
        let progress =
            b"\x01\x02\x02\x07\x01\0\x01\x01\0\0\x01\x09\x01\x03\x01\x05\x01\x08\x01\x01\x01\x01\x04";
        let sealing = b"\x01\x02\x04\x09\0\0\x07\x06\x01";
        let bytes = [&head[..], details, progress, sealing].concat();
        assert_eq!(
            Message::decode(&bytes),
            Some(Message::Report(1, report.clone().into()))
        );

        report.details.catalog_version = 3;
        let bytes = [&bytes[..], b"\x01\x03\0\0\0\0"].concat();
        let message = Message::Report(1, report.into());
        assert_eq!(message.encode(), bytes);
        assert_eq!(
            Message::decode(&[&bytes[..], b"later"].concat()),
            Some(message)
        );
        let archived = [&bytes[..], b"\x01\x07\x08\x09\0"].concat();
        let again = Message::decode(&archived).map(|message| message.encode());
        assert_eq!(again, Some(archived.into()));
    }

    #[test]
    fn settings_of_the_archive_and_the_release_have_these_bytes_at_the_end() {
        let mut report = Report::default();
        report.copies.entry(CopyId::CATALOG).or_default();
        let plain = Message::Report(1, report.clone().into()).encode();
        report.details.archive = Some(ArchiveSettings {
            keep: Duration::from_secs(60),
            format: 1,
        });
        let mut released = report.clone();
        released.details.release = Some("7".to_owned());
        for (report, end) in [(report, &b""[..]), (released, b"\x01\x017")] {
            let message = Message::Report(1, report.into());
            let bytes = [&plain[..], b"\0\x01\x3c\0\x01", end].concat();
            assert_eq!(message.encode(), bytes);
            assert_eq!(Message::decode(&bytes), Some(message));
        }
    }

    #[test]
    fn notes_have_these_bytes_and_may_hold_troubles_of_later_releases() {
        use crate::Trouble;
        let halted = Trouble::Halted {
            index: Position(7),
            why: "a".into(),
        };
        let notes = Notes {
            troubles: Troubles(vec![halted, Trouble::MemoryFull, Trouble::NoRoomToFetch]),
            is_fault_shared: true,
            usage: Usage {
                bytes: 5,
                commands_per_second: 6,
            },
            archive: ArchiveNote::default(),
        };
        assert_eq!(
            append(&notes, Vec::new()),
            b"\x03\x04\x01\x07\x01a\x01\x09\x01\x1b\x01\x05\x06"
        );
        let laggard = NodeId(2);
        let of_gray_failures = Troubles(vec![
            Trouble::DiskHangs,
            Trouble::Deaf,
            Trouble::Overloaded,
            Trouble::Outpaces { laggard },
        ]);
        assert_eq!(
            append(&of_gray_failures, Vec::new()),
            b"\x04\x01\x27\x01\x28\x01\x29\x02\x2a\x02"
        );
        let later: Notes =
            postcard::from_bytes(b"\x02\x03\x7fab\x01\x09\0\x05\x06").expect("notes");
        assert_eq!(later.troubles.0, [Trouble::Unknown, Trouble::MemoryFull]);
        assert_eq!(later.usage.commands_per_second, 6);
    }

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
            progress: Progress::default(),
            notes: Notes::default(),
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
        let identity = Identity {
            cluster: Some(3),
            name_hash: None,
        };
        let golden: [(_, &[u8]); 5] = [
            (Message::Found(2, vec!["a".into()]), b"\x05\x02\x01\x01a"),
            (Message::Refusal(identity), b"\x04\x01\x03\0"),
            (
                Message::Report(9, report.into()),
                b"\0\x09\x01\x02\x01a\0\0\0\x01\x03\0\x04\0\0\x01\x08\0\0\0\x01\0\0\x04\x01\x05\x06\x01\x07\0",
            ),
            (Message::Later(4, [CopyId::CATALOG].into()), b"\x03\x04\x01\0\0"),
            (Message::Call(call), b"\x02\x03\x01\x60\x04\0\x01\x01\x01a"),
        ];
        for (message, bytes) in golden {
            // Other tests have the bytes that follow a report.
            assert_eq!(append(&message, Vec::new()), bytes);
            assert!(message.encode().starts_with(bytes));
            assert_eq!(Message::decode(&[bytes, b"later"].concat()), Some(message));
        }
    }
}
