//! The way of an empty host into its cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Instant, NodeId, Policy};

use super::{Keeper, LISTENING};
use crate::catalog::{Catalog, CopyId, HostState, Order};
use crate::driver::{Action, Local, Opening, Task};
use crate::report::{Call, Report, Verdict, hash_name};
use crate::view::thresholds::SILENCE;
use crate::view::{Cause, Level, Subject};

/// Largest number of hosts that wait to be added. Further ones get no answer until some have gone.
const OUTSIDERS_MAX: usize = 2 * Catalog::HOSTS_MAX;
/// Time for which a host waits without a warning, because the others may still be starting.
const STARTING: Duration = Duration::from_secs(60);

/// Knowledge about the hosts that are not in the cluster yet, which may include this one.
#[derive(Debug, Default)]
pub(super) struct Joining {
    /// `true` once a host with a cluster was heard. This one founds none in this run then.
    pub(super) knows_of_a_cluster: bool,
    /// `true` if this host has begun to found the cluster in this run.
    pub(super) founds: bool,
    /// Voters of the catalog, as a member has named them to this host.
    pub(super) invitation: Option<BTreeMap<NodeId, String>>,
    /// Member that has last called this host removed. A sole seed knows no other to ask for its id.
    pub(super) caller: Option<NodeId>,
    /// Serial number of the latest catalog from which an invitation has come.
    invited_at: u64,
    /// `true` once this host has had the files of any log.
    has_files: bool,
    /// Last reason for a wait that was logged.
    logged: Option<Cause>,
    /// Reason for which a member has not added this host.
    refusal: Option<String>,
    /// Reason for which this host has no confirmed catalog.
    pub(super) waits_for: Option<Cause>,
    /// Hosts that are empty or removed, with the time and content of their last reports.
    pub(super) outsiders: BTreeMap<NodeId, (Instant, Arc<Report>)>,
}

impl Keeper {
    /// Opens the log of the catalog, once it is clear whether that founds a cluster or joins one.
    pub(super) fn join(&mut self, local: &Local) {
        let (own, now) = (local.copies.get(&CopyId::CATALOG), self.now());
        (self.joining.outsiders).retain(|_, (at, _)| now.since(*at) < SILENCE);
        let waits_for = self.explain_wait(local);
        let is_refused = self.cluster.is_none()
            && self.joining.invitation.is_none()
            && self.joining.refusal.is_some();
        let needs_operator = matches!(
            waits_for,
            Some(Cause::AwaitsInit(_) | Cause::AwaitsRestore(_) | Cause::AwaitsArchive { .. })
        );
        let usual = if is_refused || needs_operator {
            2 * LISTENING
        } else {
            STARTING
        };
        if let Some(cause) = &waits_for
            && waits_for != self.joining.logged
            && now.since(self.began) >= usual
        {
            let finding =
                self.look()
                    .finding(Subject::Host(self.id()), cause.clone(), Level::Degraded);
            tracing::warn!("{finding}");
            self.joining.logged.clone_from(&waits_for);
        }
        self.joining.has_files |= local.copies.values().any(|copy| copy.is_stored);
        self.joining.waits_for = waits_for;
        if self.settings.is_embedded {
            return;
        }
        if let Some(state) = own.filter(|it| it.is_open).and_then(|it| it.log.as_ref()) {
            if state.history.is_none() && self.joining.founds && self.settings.seeds.len() == 1 {
                self.give(CopyId::CATALOG, Task::Found);
            }
            return;
        }
        let (id, seeds) = (self.id(), self.settings.seeds.keys().copied());
        let (voters, founds) = match &self.joining.invitation {
            // Its files name the members.
            _ if own.is_some_and(|it| it.is_stored) => (seeds.collect(), false),
            Some(voters) if voters.keys().any(|it| *it != id) => {
                (voters.keys().copied().collect(), false)
            }
            _ if self.may_found(local) => (seeds.collect(), true),
            _ => return,
        };
        self.joining.founds |= founds;
        let opening = Opening {
            name: "catalog".to_owned(),
            kind: String::new(),
            named_version: 0,
            first_version: 0,
            policy: Policy::default(),
            voters,
            founds,
            generation: 0,
            begins_behind: quorate_core::Position::ZERO,
            has_catalog: true,
        };
        self.open(CopyId::CATALOG, own, opening);
    }

    /// Returns `true` once this host would have heard of a later catalog: it has listened for long
    /// enough, or hears a host that has. Until then, its directory and its quorum may be older copies.
    pub(super) fn has_listened(&self) -> bool {
        self.joining.founds
            || self.settings.is_for_tests
            || self.now().since(self.began) >= LISTENING
            || self.heard.reports().any(|it| it.is_confirmed)
    }

    /// Returns `true` if this host hears all that its catalog names, and no further one can be on
    /// another machine.
    pub(super) fn hears_all_on_one_machine(&self) -> bool {
        let is_heard = |host| host == self.id() || self.heard.report(host).is_some();
        self.settings.is_on_one_machine
            && self.catalog.hosts.contains_key(&self.id())
            && self.catalog.members().all(|(host, _)| is_heard(host))
    }

    /// Returns `true` while reports are repeated in each turn, because the first find no connection.
    pub(super) const fn is_founding_for_a_test(&self) -> bool {
        self.settings.is_for_tests && !self.is_confirmed()
    }

    /// Returns a host that has a later catalog than this one.
    pub(super) fn later_catalog(&self) -> Option<NodeId> {
        let later = self.heard.latest().filter(|it| it.0 > self.catalog.serial);
        later.map(|(_, host)| host)
    }

    fn explain_wait(&self, local: &Local) -> Option<Cause> {
        let host = self.id();
        Some(if self.is_confirmed() {
            return None;
        } else if let Some(later) = self.later_catalog() {
            Cause::OlderCatalog { host, later }
        } else if self.cluster.is_some() || self.joining.invitation.is_some() {
            Cause::Unconfirmed(host)
        } else if let Some(why) = self.joining.refusal.clone() {
            let address = None;
            Cause::NotAdded { host, address, why }
        } else {
            self.explain_no_founding(local)
        })
    }

    /// Returns `true` if this host asks to join even if its id was removed. It asks only until it is
    /// invited, so that a later removal holds.
    pub(super) const fn reuses_id(&self) -> bool {
        let is_empty = self.cluster.is_none() && !self.joining.has_files;
        self.settings.reuses_id && is_empty && self.joining.invitation.is_none()
    }

    /// Returns `true` if an id is removed, but a log may still take its next host for the former.
    fn is_still_listed(&self, host: NodeId) -> bool {
        let catalog = &self.catalog;
        let is_removed = catalog
            .hosts
            .get(&host)
            .is_some_and(|known| known.state == HostState::Removed);
        // The catalog removes a host only once none of the other logs lists it.
        is_removed && self.configuration.contains(host)
    }

    /// Returns `true` if an empty host may take the id in its report.
    pub(super) fn may_join(&self, theirs: &Report) -> bool {
        let has_name = theirs.cluster_name.is_some() && self.settings.cluster_name.is_some();
        let known = self.catalog.hosts.get(&theirs.id);
        let known = known.filter(|host| host.state != HostState::Removed);
        let is_in_place = known.is_some_and(|it| it.record.address == theirs.record.address);
        self.settings.trusts_peers || has_name || is_in_place
    }

    /// Notes the report of a host that is empty or removed.
    pub(super) fn note_outsider(&mut self, now: Instant, theirs: Arc<Report>) {
        let outsiders = &mut self.joining.outsiders;
        if outsiders.len() < OUTSIDERS_MAX || outsiders.contains_key(&theirs.id) {
            outsiders.insert(theirs.id, (now, theirs));
        }
    }

    /// Proposes to add the empty hosts that may join.
    pub(super) fn admit(&mut self) {
        let admit = |theirs: &Report| match self.catalog.hosts.get(&theirs.id) {
            _ if !self.is_confirmed() || self.refusal(theirs).is_some() => None,
            None => Some(Order::Admit(theirs.id, theirs.record.clone())),
            Some(host) if host.state == HostState::Removed && theirs.details.reuses_id => {
                Some(Order::Add(theirs.id, theirs.record.clone()))
            }
            Some(_) => None,
        };
        let outsiders = self.joining.outsiders.values();
        let orders: Vec<_> = outsiders.filter_map(|(_, theirs)| admit(theirs)).collect();
        for order in orders {
            self.order(order);
        }
    }

    /// Returns the reason for which an empty host is not taken in without an operator.
    pub(super) fn refusal(&self, theirs: &Report) -> Option<String> {
        let is_member = self.catalog.state_of(theirs.id) != HostState::Removed;
        if !is_member && self.catalog.hosts.contains_key(&theirs.id) && !theirs.details.reuses_id {
            return Some(
                "its id was removed: give it a new one, or the setting reuse-id".to_owned(),
            );
        } else if self.is_still_listed(theirs.id) {
            return Some(
                "the log of the catalog still lists the former host with its id".to_owned(),
            );
        } else if is_member && !self.may_join(theirs) {
            // To add it again would not help: that keeps the address of a member.
            let listed = self.catalog.hosts[&theirs.id].record.address.escape_debug();
            return Some(format!(
                "it has neither a certificate nor the name of the cluster, which knows its id at \
                 {listed}: start it at that address, or with a new id"
            ));
        } else if !self.may_join(theirs) || !(is_member || self.catalog.is_managed) {
            let address = theirs.record.address.escape_debug();
            return Some(format!(
                "it has neither a certificate nor the name of the cluster: add it, at {address}"
            ));
        } else if !is_member && self.catalog.members().count() >= Catalog::HOSTS_MAX {
            return Some(format!(
                "a cluster has at most {} hosts",
                Catalog::HOSTS_MAX
            ));
        }
        theirs.record.check().err()
    }

    /// Returns the word for a host that is empty or no member. `None` while this one is empty.
    pub(super) fn call_for(&self, host: NodeId) -> Option<Call> {
        let theirs = self.joining.outsiders.get(&host).map(|(_, it)| it);
        let address = |id| Some((id, self.catalog.hosts.get(&id)?.record.address.clone()));
        let waiting = |why: &str| Verdict::Waiting(why.to_owned());
        let verdict = match self.catalog.hosts.get(&host).map(|it| it.state) {
            // An operator may have added it again.
            _ if !self.is_confirmed() => waiting("the catalog has no quorum"),
            Some(HostState::Removed) if !theirs.is_some_and(|theirs| theirs.details.reuses_id) => {
                Verdict::Removed
            }
            state => match theirs.and_then(|it| self.refusal(it)) {
                Some(why) => Verdict::Waiting(why),
                None if matches!(state, None | Some(HostState::Removed)) || theirs.is_none() => {
                    waiting("it is being added")
                }
                None => {
                    let voters = self.configuration.voters().into_iter();
                    Verdict::Member(voters.filter_map(address).collect())
                }
            },
        };
        Some(Call {
            cluster: self.cluster?,
            name_hash: self.settings.cluster_name.as_deref().map(hash_name),
            serial: self.catalog.serial,
            verdict,
        })
    }

    pub(super) fn on_call(&mut self, from: NodeId, call: Call) {
        self.joining.knows_of_a_cluster = true;
        match call.verdict {
            Verdict::Member(voters) => {
                self.joining.invitation = Some(voters);
                self.joining.invited_at = self.joining.invited_at.max(call.serial);
            }
            Verdict::Waiting(why) => self.joining.refusal = Some(why),
            // A removed seed is called before its request has arrived.
            Verdict::Removed if self.reuses_id() => self.joining.caller = Some(from),
            // A caller that is behind may speak of the former host with this id.
            Verdict::Removed if call.serial >= self.catalog.serial.max(self.joining.invited_at) => {
                if !self.actions.iter().any(|it| matches!(it, Action::End)) {
                    self.actions.push(Action::End);
                }
            }
            Verdict::Removed => {}
        }
    }
}
