//! The history in the directory of a member that does not run.

use quorate_core::{ClusterId, Founders, Incarnation, NodeId};
use quorate_journal::{
    Disk, FormerDisks, HistoryFile, Inspection, JournalError, PeerDisks, RunRecord,
};

use super::joining::first_list;
use super::record::{KnownDisk, Record};
use super::{HistoryId, Standing};

/// Place of a directory in the history of its cluster.
#[derive(Clone, Debug)]
pub struct StoredHistory {
    record: Record,
    is_returning: bool,
}

impl StoredHistory {
    /// Reads the small files of the directory that `found` describes, without changing anything.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed, or a file has a later version.
    pub fn read<D: Disk>(disk: &D, found: &Inspection<D>) -> Result<Self, JournalError> {
        let (cluster, member, own) = (found.cluster, found.member, found.incarnation);
        let mut is_returning = RunRecord::was_returning(disk, (cluster, member, own))?;
        let stored = HistoryFile::read(disk.clone())
            .and_then(|content| content.as_deref().map(Record::from_bytes).transpose());
        let stored = match stored {
            Err(JournalError::Corrupt { .. }) => {
                is_returning = true;
                None
            }
            stored => stored?,
        };
        let record = stored.unwrap_or_else(|| {
            let peers = PeerDisks::open(disk.clone(), cluster, member, own);
            let peers = peers.iter().flat_map(PeerDisks::all);
            let peers = peers.map(|(id, disk)| (id, KnownDisk::of_id(disk)));
            let former = FormerDisks::open(disk.clone(), cluster, member, own);
            let mut record = Record {
                member,
                disk: own,
                former: former.map_or_else(|_| Vec::new(), |former| former.ids().to_vec()),
                cluster,
                peers: peers.collect(),
                ..Record::default()
            };
            if found.watermark.get() > 0 {
                record.standing = Standing::Admitted;
            }
            record
        });
        Ok(Self {
            record,
            is_returning,
        })
    }

    /// Marks a new directory as restored from the state with this digest. A majority of such
    /// founders founds a history at its first start.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed or is full.
    pub fn create_restored<D: Disk>(
        disk: D,
        (cluster, member, own): (ClusterId, NodeId, Incarnation),
        digest: u64,
    ) -> Result<(), JournalError> {
        let record = Record {
            member,
            disk: own,
            cluster,
            owner: cluster,
            restored: Some(digest),
            ..Record::default()
        };
        HistoryFile::new(disk).store(&record.to_bytes())
    }

    /// Returns the id of the history, if it has one.
    pub fn id(&self) -> Option<HistoryId> {
        self.record.history.as_ref().map(|history| history.id)
    }

    /// Returns the list with which the member began, if the history names its founders.
    pub fn founders(&self) -> Option<Founders> {
        let founders = self.record.history.as_ref()?.founders.as_ref()?;
        Some(first_list(founders, self.record.member))
    }

    /// Returns the other members that this one has met.
    pub fn met(&self) -> impl Iterator<Item = NodeId> {
        self.record.peers.keys().copied()
    }

    /// Returns the number of the cluster.
    pub const fn cluster(&self) -> ClusterId {
        self.record.cluster
    }

    /// Returns `true` if the directory has never belonged to a history.
    pub fn is_blank(&self) -> bool {
        self.record.is_blank()
    }

    /// Returns `true` unless the two directories are known to belong to different histories.
    pub fn may_share_history(&self, other: &Self) -> bool {
        self.is_blank()
            || other.is_blank()
            || self.record.shares_history(&other.record) != Some(false)
    }

    /// Returns `true` if the directory was admitted and has all that its member had confirmed, as
    /// far as it and `others` of its history know.
    pub fn is_whole<'a>(&self, mut others: impl Iterator<Item = &'a Self>) -> bool {
        self.record.standing == Standing::Admitted
            && !self.is_returning
            && !others.any(|other| self.record.is_accused_by(&other.record))
    }
}
