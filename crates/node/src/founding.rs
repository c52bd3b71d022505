//! Check of the initial members. They are recorded at the first start and compared with the list given at every later
//! one.

use quorate_core::{Founders, FoundersError, KnownMembers, NodeId, Position, ReplicatedLog};
use quorate_journal::{Disk, FoundersFile, JournalError, PeerDisks};

use crate::config::ConfigError;
use crate::error::StartError;

/// Start of a member whose founders are not confirmed yet.
pub(crate) struct Founding<D: Disk> {
    id: NodeId,
    /// `None` if the member writes nothing to disk.
    file: Option<FoundersFile<D>>,
    /// Founders named by the log's config. `None` if the log has no such list.
    given: Option<Founders>,
}

/// Founders of a running member.
pub(crate) struct Founded<D: Disk> {
    /// `None` if the member writes nothing to disk.
    pub(crate) file: Option<FoundersFile<D>>,
    /// `None` if unknown: the log has no such list, or the directory is older than the record and the log names the
    /// members.
    pub(crate) founders: Option<Founders>,
    /// Set once the member has run for a while. It then never ends because of other founders.
    pub(crate) settled: bool,
}

impl<D: Disk> Default for Founded<D> {
    fn default() -> Self {
        Self {
            file: None,
            founders: None,
            settled: false,
        }
    }
}

impl<D: Disk> Founding<D> {
    /// Replaces the founders in the log's config by the recorded ones, if there is a record.
    pub(crate) fn begin<L: ReplicatedLog>(
        id: NodeId,
        file: Option<FoundersFile<D>>,
        log: &mut L::Config,
    ) -> Result<Self, StartError> {
        let configured = L::member_id(log, id);
        let recorded = file.as_ref().and_then(FoundersFile::founders);
        let named = L::founders(log, recorded);
        if configured != id || named.as_ref().is_some_and(|(named, _)| *named != id) {
            let (field, why) = ("id", "the log is configured for another member");
            return Err(ConfigError::Absurd { field, why }.into());
        }
        let given = named.map(|(_, founders)| founders);
        Ok(Self { id, file, given })
    }

    /// Rejects a list of founders that contradicts the data on disk, because it would start a second cluster.
    ///
    /// The founders are recorded at the first start, before the member sends anything. `used` is `true` if the
    /// directory held records before this start.
    pub(crate) fn confirm<L: ReplicatedLog>(
        self,
        log: &L,
        book: Option<&PeerDisks<D>>,
        used: bool,
    ) -> Result<Founded<D>, StartError> {
        let Self {
            id,
            mut file,
            given,
        } = self;
        let met = book.into_iter().flat_map(PeerDisks::all);
        let met: Vec<_> = met.map(|(id, _)| id).collect();
        let recorded = file.as_ref().and_then(FoundersFile::founders);
        let configured = log.status().configured > Position::ZERO;
        // Without a record, `given` would become the founders, which no open change can justify.
        let last = log.last_configuration();
        let known = KnownMembers {
            id,
            recorded,
            in_force: last.as_ref().filter(|_| configured || recorded.is_some()),
            met: &met,
        };
        let confirmed = given.map(|given| known.confirm(&given)).transpose();
        let mut founders = confirmed.map_err(|error| refused(&error))?;
        let settled = match recorded {
            Some(_) => file.as_ref().is_some_and(FoundersFile::is_settled),
            None => used,
        };
        if recorded.is_none() {
            if configured {
                // The log names the members, and nothing tells who founded the cluster.
                founders = None;
            }
            if let (Some(file), Some(founders)) = (&mut file, &founders) {
                record(file, founders, used)?;
            }
        }
        Ok(Founded {
            file,
            founders,
            settled,
        })
    }
}

fn record<D: Disk>(
    file: &mut FoundersFile<D>,
    founders: &Founders,
    used: bool,
) -> Result<(), JournalError> {
    if file.record(founders, used)? {
        return Ok(());
    }
    if !used {
        return Err(JournalError::NoRoom { bytes: 4096 });
    }
    tracing::warn!("disk full: the initial members are not recorded; the next start tries again");
    Ok(())
}

fn refused(error: &FoundersError) -> StartError {
    ConfigError::Journal(JournalError::Config(error.to_string())).into()
}
