//! Status of all members, as one member knows it.

use std::net::{IpAddr, SocketAddr};

use quorate_core::{AutoPromotion, Member, NodeId, Position, VotingRole};
use quorate_node::Node;

use super::status::{Fields, Status, joined, or, yes_no};
use crate::KvStore;
use crate::server::shard::address::{AnnouncedAddress, ClientAddress};

/// End of the contact of a host whose cluster manages itself.
const MANAGED: &str = " managed";

impl Status {
    /// Returns the fields of each member, for `QUORATE MEMBERS`.
    pub(crate) fn members(&self) -> impl Iterator<Item = Fields> {
        let members = self.configuration.members();
        members.iter().map(|member| self.member(member))
    }

    fn member(&self, member: &Member) -> Fields {
        let (id, log) = (member.id, &self.node.log);
        let progress = self.progress.get(&id);
        let (link, matched) = match self.links().get(&id) {
            _ if id == self.node.id => ("self", Some(log.durable)),
            Some(true) => ("up", progress.map(|peer| peer.matched)),
            _ => ("down", progress.map(|peer| peer.matched)),
        };
        let standing = match member.standing {
            VotingRole::Voter => "voter",
            VotingRole::Learner => "learner",
            VotingRole::Leaving => "leaving",
        };
        let promotion = member.wish.map(|promotion| match promotion {
            AutoPromotion::Vote => "vote".to_owned(),
            AutoPromotion::Replace(old) => format!("replace {old}"),
        });
        let silent = progress.map(|peer| peer.silent_for.as_millis());
        let (address, client) = &self.addresses[&id];
        vec![
            ("id", id.to_string()),
            ("standing", standing.to_owned()),
            ("leader", yes_no(log.leader == Some(id))),
            ("address", or(address.as_ref(), "unknown")),
            ("link", link.to_owned()),
            ("priority", member.priority.to_string()),
            ("auto_promotion", or(promotion, "none")),
            ("matched", or(matched, "none")),
            ("lag", or(matched.map(|at| self.lag(at)), "none")),
            ("silent_ms", or(silent, "none")),
            ("client_address", or(client.as_ref(), "unknown")),
        ]
    }

    fn lag(&self, matched: Position) -> u64 {
        self.node.log.last.get().saturating_sub(matched.get())
    }

    /// Returns the fields of a status about the configuration and the progress of the others.
    pub(super) fn configuration_fields(&self) -> Fields {
        let configuration = &self.configuration;
        let peers = self.progress.values().map(|peer| {
            let (lag, silent) = (self.lag(peer.matched), peer.silent_for.as_millis());
            format!("{}={}:{lag}:{silent}ms", peer.id, peer.matched)
        });
        vec![
            ("configuration", configuration.to_string()),
            ("configured", self.node.log.configured.to_string()),
            ("learners", joined(configuration.learners())),
            ("joint", yes_no(configuration.is_joint())),
            ("peers", joined(peers)),
        ]
    }
}

/// Returns the address at which a member takes the connections of other members.
pub(crate) fn peer_address(node: &Node<KvStore>, id: NodeId) -> Option<String> {
    let (status, configuration) = node.describe();
    let link = node.links().into_iter().find(|link| link.peer == id);
    // A host can get a new address by a restart.
    let is_connected = link
        .as_ref()
        .is_some_and(|it| it.outgoing.connected_for.is_some());
    match configuration.member(id) {
        Some(member) if !member.address.is_empty() && !is_connected => Some(member.address.clone()),
        _ if id == status.id => Some(node.address().to_owned()),
        _ => Some(link?.address),
    }
}

/// Tells the members of a log where to send clients for this one.
pub(crate) async fn tell_client_address(
    node: &Node<KvStore>,
    listening: SocketAddr,
    announced: Option<&ClientAddress>,
    is_managed: bool,
) {
    let alias = announced.map_or_default(ToString::to_string);
    // The contact is always a socket address. A host name travels as the alias.
    let contact = alias.parse().unwrap_or(listening).to_string();
    let mark = if is_managed { MANAGED } else { "" };
    node.set_contact_with_alias(contact + mark, alias).await;
}

/// Returns `true` if a member has told that its cluster manages itself. Hosts that are not added yet
/// hear that, too.
pub(crate) fn is_managed(node: &Node<KvStore>, id: NodeId) -> bool {
    node.contact(id).is_some_and(|it| it.ends_with(MANAGED))
}

/// Returns the address at which a member takes clients, if it has told one.
pub(crate) fn client_address(node: &Node<KvStore>, id: NodeId) -> Option<ClientAddress> {
    let told: SocketAddr = node.contact(id)?.trim_end_matches(MANAGED).parse().ok()?;
    let alias = node.contact_alias(id);
    if let Some(announced) = alias.and_then(|it| it.parse::<AnnouncedAddress>().ok()) {
        return Some(announced.or_port(told.port()));
    }
    if !told.ip().is_unspecified() {
        return Some(told.into());
    }
    // It listens at all addresses of its host, so also at that for members.
    let peer = peer_address(node, id)?;
    let host = peer.rsplit_once(':')?.0.trim_matches(['[', ']']);
    let is_unspecified = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    (!is_unspecified).then(|| ClientAddress {
        host: host.to_owned(),
        port: told.port(),
    })
}
