//! Check of the list of members. The first start records it, and later starts compare theirs.

use quorate_core::{Founders, KnownMembers, NodeId, Position, ReplicatedLog};
use quorate_journal::{Disk, JournalError};

use crate::history::Files;
use crate::{RecoveryError, Settings};

/// Rejects a list that contradicts the data on disk, because it would start a second cluster.
///
/// Returns the founders to go on with. `None` if the log names the members, and nothing tells who
/// founded the cluster. `is_used` is `true` if the directory held records before this start.
pub(crate) fn confirm<D: Disk, L: ReplicatedLog>(
    id: NodeId,
    files: Option<&mut Files<D>>,
    given: &Founders,
    log: &L,
    is_used: bool,
) -> Result<Option<Founders>, RecoveryError> {
    let Some(files) = files else {
        return Ok(Some(given.clone()));
    };
    let recorded = files.founders.founders();
    if recorded.is_some() && files.run.is_repaired() {
        // Its log may lack the present members. It has no vote, and the record counts anyway.
        return Ok(recorded.cloned());
    }
    let met: Vec<_> = files.peers.all().map(|(id, _)| id).collect();
    let configured = log.status().configured > Position::ZERO;
    // Without a record, `given` would become the founders, which no open change can justify.
    let last = log.last_configuration();
    let known = KnownMembers {
        id,
        recorded,
        in_force: last.as_ref().filter(|_| configured || recorded.is_some()),
        met: &met,
    };
    let founders = known.confirm(given);
    let founders = founders.map_err(|error| RecoveryError::Founders(error.to_string()))?;
    if recorded.is_some() {
        return Ok(Some(founders));
    }
    if configured {
        return Ok(None);
    }
    if !files.founders.record(&founders, is_used)? {
        if !is_used {
            return Err(JournalError::NoRoom { bytes: 4096 }.into());
        }
        tracing::warn!("disk full: the founders are not recorded; the next start tries again");
    }
    Ok(Some(founders))
}

/// Writes the `recorded` founders into the config. Without any, it makes an empty member a learner.
pub(crate) fn join<L: ReplicatedLog>(
    id: NodeId,
    log: &mut L::Config,
    recorded: Option<&Founders>,
    is_empty: bool,
) {
    if let Some((_, mut named)) = L::founders(log, recorded)
        && recorded.is_none()
        && is_empty
    {
        named.voters.retain(|voter| *voter != id);
        L::founders(log, Some(&Founders::new(&named.voters, &[id])));
    }
}

/// Warns if a minority of `voters` could found a second cluster with this list, after losing their
/// disks.
pub(crate) fn warn_of_minority(settings: &Settings, given: &Founders, voters: &[NodeId]) {
    if lets_minority_found(settings, given, voters) {
        let (named, voters) = (
            Founders::new(&given.voters, &[]),
            Founders::new(voters, &[]),
        );
        tracing::warn!(
            "the list of founders names {named}, but the voters are now {voters}. After lost \
             disks, a minority could found a second cluster with it: name the present members \
             (`voters` in the config of the log)"
        );
    }
}

fn lets_minority_found(settings: &Settings, given: &Founders, voters: &[NodeId]) -> bool {
    // Seeds listen for their cluster first, and need not be its voters.
    let founds_at_once =
        settings.may_create && !settings.joins && !settings.has_seeds && !settings.awaits_init;
    if !given.voters.contains(&settings.id) || !founds_at_once {
        return false;
    }
    let named = given.voters.len();
    let needed = if settings.repairs {
        named
    } else {
        named / 2 + 1
    };
    // The id of a removed member can be started on an empty directory at any time.
    let removed = given.voters.iter().filter(|id| !voters.contains(id));
    needed.saturating_sub(removed.count()).max(1) <= voters.len() / 2
}

#[cfg(test)]
mod tests {
    use quorate_core::ClusterId;
    use quorate_journal::JournalConfig;

    use super::*;

    #[test]
    fn a_list_is_dangerous_if_a_minority_of_the_voters_can_found_with_it() {
        let warns = |repairs, named: &[u64], voters: &[u64]| {
            let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
            let mut settings = Settings::new(ClusterId(1), NodeId(1), JournalConfig::default());
            settings.repairs = repairs;
            lets_minority_found(&settings, &Founders::new(&ids(named), &[]), &ids(voters))
        };
        assert!(!warns(false, &[1], &[1]) && !warns(false, &[1, 2, 3], &[1, 2, 3]));
        assert!(warns(true, &[1], &[1, 2, 3]));
        assert!(warns(false, &[1, 2, 3], &[1, 2, 4]) && !warns(true, &[1, 2, 3], &[1, 2, 4]));
        let five = [1, 2, 3, 4, 5];
        assert!(warns(false, &[1, 2, 3], &five) && !warns(true, &[1, 2, 3], &five));
    }
}
