//! Members at the first start, from the options.

use std::collections::BTreeMap;

use quorate_core::{Founders, NodeId};
use quorate_journal::recorded_founders;

use super::settings::absurd;
use super::{ConfigError, Options};

/// Largest id that has default ports.
pub(super) const MEMBER_ID_MAX: u64 = 999;

/// Members at the first start, before the log has a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMembers {
    /// Voters, in ascending order.
    pub voters: Vec<NodeId>,
    /// Learners: this member, if it joins a running cluster.
    pub learners: Vec<NodeId>,
}

impl InitialMembers {
    /// Returns all members, in ascending order.
    pub fn members(&self) -> Vec<NodeId> {
        let mut members = [&self.voters[..], &self.learners[..]].concat();
        members.sort_unstable();
        members
    }
}

/// Returns the addresses of all members, and which of them vote.
///
/// They come from `--peers`, which includes this member, or from `--join`, to which this one is added as a learner. Without
/// either, the recorded founders count; their addresses are not recorded.
pub(super) fn members(
    options: &Options,
    id: NodeId,
    own: &str,
) -> Result<(BTreeMap<NodeId, String>, InitialMembers), ConfigError> {
    let (peers, learners) = match (&options.peers, &options.join) {
        (Some(_), Some(join)) => return absurd("join", join, "does not go with --peers"),
        (None, None) => {
            let peers = BTreeMap::from([(id, own.to_owned())]);
            return Ok((peers, recorded(options, id)));
        }
        (Some(given), None) => {
            let peers = peers("peers", given)?;
            if !peers.contains_key(&id) {
                let why = format!("this member, {id}, is not among them");
                return absurd("peers", given, why);
            }
            (peers, Vec::new())
        }
        (None, Some(given)) => {
            let peers = peers("join", given)?;
            if peers.contains_key(&id) {
                let why = format!("this member, {id}, is among them: it joins under a new id");
                return absurd("join", given, why);
            }
            (peers, vec![id])
        }
    };
    let voters = peers.keys().copied().collect();
    Ok((peers, InitialMembers { voters, learners }))
}

/// Returns the founders that this member's directory records, or this member alone if there is no record. A record that
/// cannot be read is reported when the member starts.
fn recorded(options: &Options, id: NodeId) -> InitialMembers {
    let recorded = options.data.as_deref().map(recorded_founders);
    let founders = recorded.and_then(Result::ok).flatten();
    let founders = founders.unwrap_or_else(|| Founders::new(&[id], &[]));
    InitialMembers {
        voters: founders.voters,
        learners: founders.learners,
    }
}

/// Parses `1=host:port,2=host:port,…`.
pub(super) fn peers(
    name: &'static str,
    given: &str,
) -> Result<BTreeMap<NodeId, String>, ConfigError> {
    let mut peers = BTreeMap::new();
    for peer in given.split(',').map(str::trim) {
        let parsed = peer.split_once('=').and_then(|(id, address)| {
            let id = id
                .parse()
                .ok()
                .filter(|id| (1..=MEMBER_ID_MAX).contains(id))?;
            is_address(address).then(|| (NodeId(id), address.to_owned()))
        });
        let Some((id, address)) = parsed else {
            return absurd(
                name,
                peer,
                format_args!("is not id=host:port, id 1 to {MEMBER_ID_MAX}"),
            );
        };
        if peers.values().any(|other| *other == address) || peers.insert(id, address).is_some() {
            return absurd(name, peer, "comes twice");
        }
    }
    Ok(peers)
}

pub(super) fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else {
        return false;
    };
    !host.is_empty() && port.parse::<u16>().is_ok()
}
