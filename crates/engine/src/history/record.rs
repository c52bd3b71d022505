//! Durable facts about a member's history and disks, and the two comparisons that rest on them.
//!
//! The order of the fields is part of the formats on disk and on the wire.

use std::collections::BTreeMap;
use std::fmt;

use quorate_core::parts::list_limit;
use quorate_core::{ClusterId, Founders, Incarnation, Life, NodeId};
use quorate_journal::{Disk, HistoryFile, JournalError};
use serde::{Deserialize, Serialize};

use super::HistoryId;
use super::ballots::Ballots;
use crate::Settings;

/// Number of its own starts that a directory remembers.
const STARTS_MAX: usize = 64;
/// Number of further ones that it remembers while no peer accepts it.
const UNCHECKED_MAX: usize = 16;

/// Id and founders of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    pub(super) id: HistoryId,
    /// `None` if the history is older than its id, and no member knew them any more.
    pub(super) founders: Option<Founders>,
}

/// Relation of a directory to its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Standing {
    /// It has never belonged to a history. A restored directory begins so, too.
    #[default]
    Empty,
    /// It holds the id of its member. Only such members exchange messages.
    Admitted,
    /// Another member knows a later disk or start. The member ends until it is repaired.
    Retired,
    /// It waits for a quorum, to ask for its id again.
    Waiting,
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Empty => "empty",
            Self::Admitted => "admitted",
            Self::Retired => "retired",
            Self::Waiting => "waiting",
        })
    }
}

/// Cause of [`Standing::Retired`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Retirement {
    pub(super) by: NodeId,
    pub(crate) was_empty: bool,
}

/// Latest disk and start that a member knows of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownDisk {
    pub(super) disk: Incarnation,
    /// Start at which that directory asked for the id. Zero for the first one that had it.
    pub(super) admission: Life,
    /// Latest start of that directory. Zero if only its disk id is known.
    pub(super) start: Life,
    /// Highest start number of any directory with this id.
    pub(super) highest: Life,
}

impl KnownDisk {
    pub(super) fn of_id(disk: Incarnation) -> Self {
        Self {
            disk,
            ..Self::default()
        }
    }

    /// Adds what another member knows of the same id.
    pub(super) fn merge(&mut self, other: Self) {
        let highest = self.highest.max(other.highest);
        // A later start says nothing about another directory: that one may be retired.
        let is_same = (other.admission, other.disk) == (self.admission, self.disk);
        if other.admission > self.admission || (is_same && other.start > self.start) {
            *self = other;
        }
        self.highest = highest;
    }
}

/// Content of the file `history`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(super) member: NodeId,
    pub(crate) disk: Incarnation,
    /// Disk ids that this directory had before its repairs, or that it replaces.
    pub(super) former: Vec<Incarnation>,
    pub(super) cluster: ClusterId,
    /// Cluster number in the other files. It differs if the member has learned `cluster`.
    pub(super) owner: ClusterId,
    pub(crate) standing: Standing,
    pub(crate) retired: Option<Retirement>,
    /// `None` while the directory is empty, or its cluster has not drawn an id yet.
    pub(super) history: Option<History>,
    /// Digest of the state from which the history began, if that was restored.
    pub(super) restored: Option<u64>,
    /// Start at which this directory asked for its id. Zero if it was the first to have it.
    pub(super) admission: Life,
    /// Latest starts of this directory, ascending.
    pub(super) starts: Vec<Life>,
    /// First and last of the starts that no longer fit into `starts`.
    pub(super) forgotten: Option<(Life, Life)>,
    /// Highest start number of this id that other members know.
    pub(super) floor: Life,
    pub(crate) is_sole_voter: bool,
    pub(super) peers: BTreeMap<NodeId, KnownDisk>,
    pub(super) ballots: Ballots,
    /// `true` once sessions get random ids. The file has it as a byte behind the other fields,
    /// and credentials have it in their serial number.
    #[serde(skip)]
    pub(super) draws_sessions: bool,
}

impl Record {
    pub(crate) fn history_id(&self) -> Option<HistoryId> {
        self.history.as_ref().map(|history| history.id)
    }

    /// Returns the record of an empty directory.
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            member: settings.id,
            cluster: settings.cluster,
            owner: settings.cluster,
            ..Self::default()
        }
    }

    pub(crate) fn open<D: Disk>(disk: &D) -> Result<(HistoryFile<D>, Option<Self>), JournalError> {
        let (file, content) = HistoryFile::open(disk.clone())?;
        Ok((file, content.as_deref().map(Self::from_bytes).transpose()?))
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self, JournalError> {
        let (mut record, rest) =
            postcard::take_from_bytes::<Self>(bytes).map_err(|error| JournalError::Corrupt {
                file: "history".to_owned(),
                offset: 0,
                mark: None,
                why: error.to_string(),
            })?;
        record.draws_sessions = rest.first() == Some(&1);
        Ok(record)
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = postcard::to_vec(self).expect("numbers and lists can be encoded");
        if self.draws_sessions {
            bytes.push(1);
        }
        bytes
    }

    /// Returns the cluster number with which the files of a directory are opened.
    pub(crate) fn owner(record: Option<&Self>, settings: &Settings) -> ClusterId {
        let learned = record.filter(|record| record.cluster == settings.cluster);
        learned.map_or(settings.cluster, |record| record.owner)
    }

    /// Returns the number of journal records with which the directory was made.
    pub(crate) fn initial_records(&self) -> u64 {
        self.restored.is_some().into()
    }

    /// Returns the number that the next start has to exceed.
    pub(crate) fn latest_start(&self) -> Life {
        self.last_start().max(self.floor)
    }

    pub(super) fn last_start(&self) -> Life {
        self.starts.last().copied().unwrap_or_default()
    }

    /// Adds a start. If there are too many, one goes that no peer has accepted. A peer that knows it
    /// nevertheless causes a needless repair, but no loss.
    pub(super) fn add_start(&mut self, life: Life) {
        self.starts.push(life);
        let limit = list_limit(STARTS_MAX, 1);
        if self.starts.len() > limit + UNCHECKED_MAX {
            self.starts.remove(limit);
        }
    }

    /// Replaces the oldest starts by their range, once a peer has accepted this directory. Until then
    /// it may be an older copy, and the range would hide the later starts of the original.
    pub(super) fn forget_starts(&mut self) {
        while self.starts.len() > list_limit(STARTS_MAX, 1) {
            let oldest = self.starts.remove(0);
            let first = self.forgotten.map_or(oldest, |(first, _)| first);
            self.forgotten = Some((first, oldest));
        }
    }

    /// Returns `true` if this member, or one that it knows of, is no founder of its history.
    pub(crate) fn has_outgrown_founders(&self) -> bool {
        self.history.as_ref().is_some_and(|history| {
            let founders = history.founders.as_ref().map(Founders::members);
            let mut known = self.peers.keys().chain([&self.member]);
            founders.is_none_or(|founders| known.any(|id| !founders.contains(id)))
        })
    }

    /// Returns `true` if nothing ties this directory to a history.
    pub(crate) fn is_blank(&self) -> bool {
        self.standing != Standing::Admitted && self.history.is_none() && self.peers.is_empty()
    }

    /// Returns `true` if `known` shows an admission or a start of this member that the directory
    /// does not know. The directory may then lack votes and entries that the member has confirmed.
    pub(super) fn is_outdated_by(&self, known: &KnownDisk) -> bool {
        if self.admission > known.admission {
            return false;
        }
        if known.start == Life::ZERO {
            return !self.had_disk(known.disk);
        }
        // A later admission is a start, too.
        let forgotten = self.forgotten.filter(|_| self.had_disk(known.disk));
        !self.starts.contains(&known.start)
            && !forgotten.is_some_and(|(first, last)| (first..=last).contains(&known.start))
    }

    /// Records the disk id of a peer, as the file `peers` has it: without a start.
    pub(super) fn set_disk(&mut self, id: NodeId, disk: Incarnation) {
        let known = self.peers.entry(id).or_default();
        if known.disk != disk {
            (known.disk, known.start) = (disk, Life::ZERO);
        }
    }

    /// Returns `true` if `other` shows that this directory is outdated.
    pub(super) fn is_accused_by(&self, other: &Self) -> bool {
        let known = other.peers.get(&self.member);
        known.is_some_and(|known| self.is_outdated_by(known))
    }

    pub(super) fn had_disk(&self, disk: Incarnation) -> bool {
        self.disk == disk || self.former.contains(&disk)
    }

    /// Returns `true` if both directories belong to one history, as far as their disk ids tell
    /// while one of them has no history id. `None` if they know no member in common.
    pub(super) fn shares_history(&self, other: &Self) -> Option<bool> {
        // A number that a member has learned is lost with its history, so only then can the numbers differ.
        let has_number = self.cluster == other.cluster;
        if let (Some(ours), Some(theirs)) = (&self.history, &other.history) {
            return Some(has_number && ours.id == theirs.id);
        }
        // Disk ids are random, so a single one that both know proves a common past.
        let knows = |a: &Self, b: &Self| a.peers.get(&b.member).map(|known| b.had_disk(known.disk));
        let both = self
            .peers
            .iter()
            .filter_map(|(id, ours)| other.peers.get(id).map(|theirs| theirs.disk == ours.disk));
        let shares = both
            .chain(knows(self, other))
            .chain(knows(other, self))
            .max();
        // A history gets its id only once it knows the disks of all its members.
        let is_closed = |one: &Self| one.history.is_some() && !one.peers.is_empty();
        shares.or((!has_number || is_closed(self) || is_closed(other)).then_some(false))
    }

    /// Adds what `other` knows of third members.
    pub(super) fn merge_peers(&mut self, other: &Self) {
        for (id, known) in &other.peers {
            if *id != self.member {
                self.peers.entry(*id).or_insert(*known).merge(*known);
            }
        }
    }

    /// Returns the peers of which a later directory or start is known than in `before`.
    pub(super) fn replaced_since(&self, before: &Self) -> Vec<NodeId> {
        let run = |known: &KnownDisk| (known.admission, known.start);
        let peers = before.peers.iter();
        let replaced = peers.filter(|(id, old)| self.peers.get(id).map(run) != Some(run(old)));
        replaced.map(|(id, _)| *id).collect()
    }

    /// Returns `true` if this record has the standing and the admissions of `wanted`, and its start of `peer`.
    ///
    /// Only these must be durable before a message of that peer is accepted. A directory of an older
    /// release knows no starts, and goes on although its disk has no room for the record.
    pub(super) fn covers(&self, wanted: &Self, peer: NodeId) -> bool {
        let start = |record: &Self| record.peers.get(&peer).map_or(Life::ZERO, |it| it.start);
        let admission = |known: &KnownDisk| (known.admission, known.disk);
        let mut peers = wanted.peers.iter();
        self.standing == wanted.standing
            && [Life::ZERO, start(wanted)].contains(&start(self))
            && peers.all(|(id, known)| self.peers.get(id).map(admission) == Some(admission(known)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(member: u64, disk: u64, peers: &[(u64, u64)]) -> Record {
        let known = |(id, disk): &(u64, u64)| (NodeId(*id), KnownDisk::of_id(Incarnation(*disk)));
        Record {
            member: NodeId(member),
            disk: Incarnation(disk),
            standing: Standing::Admitted,
            peers: peers.iter().map(known).collect(),
            ..Record::default()
        }
    }

    /// All later versions must read these bytes.
    #[test]
    fn the_format_is_the_documented_one() {
        let history = History {
            id: HistoryId(9),
            founders: Some(Founders::new(&[NodeId(1), NodeId(2)], &[])),
        };
        let mut record = Record {
            former: vec![Incarnation(3)],
            cluster: ClusterId(4),
            owner: ClusterId(5),
            retired: Some(Retirement {
                by: NodeId(2),
                was_empty: true,
            }),
            history: Some(history.clone()),
            restored: Some(6),
            admission: Life(7),
            starts: vec![Life(300)],
            forgotten: Some((Life(7), Life(8))),
            floor: Life(11),
            ..record(1, 10, &[(2, 20)])
        };
        record.ballots.begin(record.member, record.disk);
        let disks = [(record.member, record.disk)].into();
        let proposal = super::super::ballots::Proposal { history, disks };
        record.ballots.propose(std::iter::empty(), proposal);
        let (history, ballot) = ([9, 1, 2, 1, 2, 0], [1, 1, 10]);
        let golden = [
            &[1, 10, 1, 3, 4, 5, 1, 1, 2, 1, 1][..],
            &history,
            &[1, 6, 7, 1, 0xac, 2, 1, 7, 8, 11, 0, 1, 2, 20, 0, 0, 0],
            &ballot,
            &[1],
            &ballot,
            &history,
            &[1, 1, 10],
        ];
        assert_eq!(record.to_bytes(), golden.concat());
        assert_eq!(
            Record::from_bytes(&golden.concat()).ok().as_ref(),
            Some(&record)
        );

        let drawing = [&golden.concat()[..], &[1]].concat();
        record.draws_sessions = true;
        assert_eq!(record.to_bytes(), drawing);
        assert_eq!(Record::from_bytes(&drawing).ok(), Some(record));
    }

    #[test]
    fn without_a_history_id_one_common_disk_decides() {
        let three = record(3, 30, &[(1, 10), (2, 20)]);
        let shares = |other: Record| three.shares_history(&other);
        assert_eq!(shares(record(1, 11, &[(2, 20), (3, 31)])), Some(true));
        assert_eq!(shares(record(1, 11, &[(2, 21), (3, 31)])), Some(false));
        let mut unknown = record(4, 40, &[(5, 50)]);
        assert_eq!(shares(unknown.clone()), None);
        unknown.history = Some(History {
            id: HistoryId(9),
            founders: None,
        });
        assert_eq!(shares(unknown), Some(false));
    }

    #[test]
    fn a_disk_that_an_older_release_has_readmitted_retires_the_former_one() {
        let (mut former, mut present) = (record(2, 20, &[]), record(2, 21, &[]));
        former.admission = Life(5);
        former.add_start(Life(5));
        present.add_start(Life(9));
        let mut peer = record(1, 10, &[]);
        let known = KnownDisk {
            admission: Life(5),
            start: Life(5),
            ..KnownDisk::of_id(former.disk)
        };
        peer.peers.insert(former.member, known);
        assert!(present.is_accused_by(&peer) && !former.is_accused_by(&peer));
        peer.set_disk(present.member, present.disk);
        assert!(!present.is_accused_by(&peer) && former.is_accused_by(&peer));
    }

    #[test]
    fn a_peer_that_was_down_for_many_starts_accuses_nobody() {
        let mut own = record(1, 10, &[]);
        for start in 10..200 {
            own.add_start(Life(2 * start));
            own.forget_starts();
        }
        let knows = |start| KnownDisk {
            start: Life(start),
            ..KnownDisk::of_id(own.disk)
        };
        assert!(!own.is_outdated_by(&knows(20)) && !own.is_outdated_by(&knows(398)));
        assert!(own.is_outdated_by(&knows(19)) && own.is_outdated_by(&knows(397)));
    }

    #[test]
    fn an_older_copy_is_noticed_after_any_number_of_starts_without_a_peer() {
        let mut copy = record(1, 10, &[]);
        copy.add_start(Life(5));
        let knows = |start| KnownDisk {
            start: Life(start),
            ..KnownDisk::of_id(Incarnation(10))
        };
        (100..400).for_each(|start| copy.add_start(Life(start)));
        assert!(copy.is_outdated_by(&knows(6)) && !copy.is_outdated_by(&knows(5)));
        assert_eq!(copy.starts.len(), STARTS_MAX + UNCHECKED_MAX);
        assert_eq!(copy.last_start(), Life(399));
    }
}
