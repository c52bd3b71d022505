//! Hosts that this one refuses: those of another cluster, and those whose release is too old.
//!
//! Two clusters both report why they do not meet.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Instant, NodeId};

use super::Keeper;
use crate::catalog::Catalog;
use crate::driver::{Action, Local};
use crate::report::{Identity, Message, Report, hash_name};
use crate::view::thresholds::SILENCE;
use crate::view::{Cause, Hosts, Level, Subject};

/// Largest number of refusals in a report.
const REPORTED_MAX: usize = 8;

const SUPERSEDED: &str = "this host has founded a cluster alone, but its former cluster still \
    counts on it, so its logs do not serve: start it on an empty directory while the other \
    hosts run. To keep its data, first stop the other hosts and make a backup";

/// Host of another cluster that was heard within [`SILENCE`].
#[derive(Debug)]
struct Foreign {
    heard_at: Instant,
    why: String,
    /// Time of its last report that has shown a working cluster with this host as a member.
    claimed_at: Option<Instant>,
}

/// Refusals between this host and others.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    hosts: BTreeMap<NodeId, Foreign>,
    /// Hosts whose release is too old, with the time of their last report within [`SILENCE`].
    too_old: BTreeMap<NodeId, Instant>,
    /// `true` while this host is alone in its cluster, and a member of another one that calls it.
    /// An operator will have to give up the writes of one of them.
    pub(super) is_superseded: bool,
}

impl Keeper {
    fn identity(&self) -> Identity {
        Identity {
            cluster: self.cluster,
            name_hash: self.settings.cluster_name.as_deref().map(hash_name),
        }
    }

    /// Returns `true` if a message is of another cluster. Notes that, and tells the sender.
    pub(super) fn refuses(&mut self, now: Instant, from: NodeId, message: &Message) -> bool {
        let own = self.identity();
        let Some(theirs) = message.identity() else {
            return false;
        };
        let has_other_name = differ(own.name_hash, theirs.name_hash);
        if !has_other_name && !differ(own.cluster, theirs.cluster) {
            return false;
        } else if matches!(message, Message::Relay(..)) {
            return true;
        } else if !matches!(message, Message::Refusal(_)) {
            // The sender may get no other message from this host.
            self.actions
                .push(Action::Send(from, Message::Refusal(own).encode()));
        }
        let why = if has_other_name {
            let name = self.settings.cluster_name.as_deref().unwrap_or_default();
            format!(
                "no link to host {from}: it has another cluster name than {name:?}: give both the \
                 same name"
            )
        } else {
            let [there, here] = [theirs.cluster, own.cluster].map(Option::unwrap_or_default);
            format!(
                "no link to host {from}: its cluster has another history, {there:016x} and not \
                 {here:016x}: correct the seeds, or move the directory of the wrong host aside. \
                 Keep that directory, which may have the only copy of some writes"
            )
        };
        // A host with a confirmed catalog reports only to members, and sends calls to others.
        let claims = |report: &Report| report.is_confirmed && theirs.name_hash == own.name_hash;
        let is_claim = matches!(message, Message::Report(_, report) if claims(report));
        self.refusals.note(
            from,
            Foreign {
                heard_at: now,
                why,
                claimed_at: is_claim.then_some(now),
            },
        );
        true
    }

    /// Notes a host whose report is [too old](Report::is_too_old). That host counts as silent.
    pub(super) fn refuse_old_host(&mut self, now: Instant, host: NodeId, report: &Report) {
        // An empty seed must not found a second cluster beside that of the old host.
        self.joining.knows_of_a_cluster |= report.cluster.is_some();
        let too_old = &mut self.refusals.too_old;
        if too_old.len() >= Catalog::HOSTS_MAX && !too_old.contains_key(&host) {
            return;
        }
        if too_old.insert(host, now).is_none() {
            let cause = Cause::OlderRelease(Hosts(vec![host]));
            let finding = self
                .look()
                .finding(Subject::Cluster, cause, Level::Degraded);
            tracing::warn!("{finding}");
        }
    }

    /// Forgets the refusals that are over, and decides whether the logs of this host may serve.
    pub(super) fn review_refusals(&mut self) {
        let now = self.now();
        let is_recent = |time| now.since(time) < SILENCE;
        self.refusals.too_old.retain(|_, time| is_recent(*time));
        // A stray host must not stop a cluster of several.
        let is_alone = self.catalog.hosts.keys().eq([&self.id()]);
        let hosts = &mut self.refusals.hosts;
        hosts.retain(|_, host| is_recent(host.heard_at));
        let is_superseded = is_alone
            && hosts
                .values()
                .any(|host| host.claimed_at.is_some_and(is_recent));
        if is_superseded && !self.refusals.is_superseded {
            tracing::error!("{SUPERSEDED}");
        }
        self.refusals.is_superseded = is_superseded;
    }

    /// Returns the refusals for the report of this host, also those of its connections.
    pub(super) fn reported_refusals(&self, local: &Local) -> BTreeSet<String> {
        let superseded = self.refusals.is_superseded.then(|| SUPERSEDED.to_owned());
        let hosts = self.refusals.hosts.values().map(|host| &host.why);
        let all = superseded
            .into_iter()
            .chain(hosts.chain(&local.refusals).cloned());
        all.take(REPORTED_MAX).collect()
    }
}

impl Refusals {
    /// Returns the hosts whose release is too old.
    pub(super) fn too_old(&self) -> Vec<NodeId> {
        self.too_old.keys().copied().collect()
    }

    fn note(&mut self, id: NodeId, mut host: Foreign) {
        let known = self.hosts.get(&id);
        if known.is_none() && self.hosts.len() >= Catalog::HOSTS_MAX {
            return;
        } else if known.is_none_or(|known| known.why != host.why) {
            tracing::warn!("{}", host.why);
        }
        host.claimed_at = host.claimed_at.or(known.and_then(|known| known.claimed_at));
        self.hosts.insert(id, host);
    }
}

/// Returns `true` if both values are known, and differ.
fn differ(own: Option<u64>, theirs: Option<u64>) -> bool {
    own.zip(theirs).is_some_and(|(own, theirs)| own != theirs)
}
