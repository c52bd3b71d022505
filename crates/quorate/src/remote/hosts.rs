//! Hosts of a cluster, as a client knows them, and the lookups that it sends them.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use quorate_core::{ClusterId, NodeId};
use quorate_node::runtime::background::{spare_runtime, spawn_steady};
use quorate_node::runtime::lock;
use quorate_node::runtime::tasks::boxed;
use quorate_transport::{Caller, Network};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::calls::Service;
use super::connection::Remote;
use super::member::Member;
use super::messages::{Call, Found, Lookup};
use super::{ClientConfig, ClientError, Members};

/// Number that the hosts of all clusters give. The history of its catalog tells a cluster apart.
pub(crate) const CLUSTER: ClusterId = ClusterId(0x636c_7573);
/// Time after which a client asks again for the hosts of its cluster, and of a log that it uses.
pub(super) const REFRESH_EVERY: Duration = Duration::from_secs(2);

/// Hosts of a cluster. All logs share one connection to each.
pub(crate) struct Hosts {
    pub(super) config: Arc<ClientConfig>,
    /// Hosts that the client was given. On a host, that is the host itself.
    given: Vec<Arc<Remote>>,
    /// Id of the host in this process, and the network of the ports for hosts.
    own: Option<(NodeId, Network)>,
    known: Mutex<Known>,
    /// Address and zone of the host that has answered first.
    home: OnceLock<(String, String)>,
}

/// Hosts of the latest answer.
#[derive(Default)]
struct Known {
    cluster: u64,
    serial: u64,
    hosts: Vec<Arc<Remote>>,
}

/// Distance of a host from the client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Distance {
    SameProcess,
    /// It is the host to which the client has connected.
    Home,
    /// It is in the zone of that host.
    SameZone,
    Far,
}

impl Hosts {
    /// Begins with the addresses in `config`. On a host, `local` answers for them.
    pub(crate) fn new(
        mut config: ClientConfig,
        local: Option<(Arc<dyn Service>, NodeId, Network)>,
    ) -> Arc<Self> {
        config.cluster = CLUSTER;
        let config = Arc::new(config);
        let (local, own) = local
            .map(|(local, id, network)| (local, (id, network)))
            .unzip();
        let given = config.members.iter().map(|address| {
            let mut remote = Remote::new(address.clone(), config.caller(), Arc::clone(&config));
            remote.local.clone_from(&local);
            Arc::new(remote)
        });
        let this = Arc::new(Self {
            given: given.collect(),
            config,
            own,
            known: Mutex::default(),
            home: OnceLock::new(),
        });
        let refreshing = Refreshing(Arc::downgrade(&this));
        spawn_steady(async move {
            refresh(&refreshing.0).await;
            drop(refreshing);
        });
        this
    }

    /// Dials the given hosts in their order, and waits only a moment for each. Otherwise a caller
    /// with a short timeout would never get past a silent first host.
    pub(super) async fn dial_given(&self) {
        for host in &self.given {
            if host.connects_quickly().await {
                return;
            }
        }
    }

    /// Returns the host in this process.
    pub(super) fn local(&self) -> Option<&Arc<Remote>> {
        self.given.first().filter(|host| host.local.is_some())
    }

    /// Returns all hosts. The first is the one in this process, or else the last that has answered.
    fn all(&self) -> Vec<Arc<Remote>> {
        let mut all = Vec::<Arc<Remote>>::new();
        let known = lock(&self.known);
        for host in self
            .local()
            .into_iter()
            .chain(&known.hosts)
            .chain(&self.given)
        {
            if !all.iter().any(|other| Arc::ptr_eq(other, host)) {
                all.push(Arc::clone(host));
            }
        }
        all
    }

    /// Asks the hosts until one answers. If that one may have an older catalog, it asks all others,
    /// too, and takes the newest.
    pub(crate) fn find(
        &self,
        lookup: &Lookup,
    ) -> impl Future<Output = Result<Found, ClientError>> + use<> {
        let hosts = self.all();
        let is_refresh = matches!(lookup, Lookup::Hosts);
        let body = quorate_core::encode_command(lookup);
        let timeouts = self.config.timeouts;
        async move {
            let members = hosts.iter().map(|host| Member::At(Arc::clone(host), None));
            let any = Members::new(members.collect(), timeouts, Arc::default());
            let answer = any.ask(Call::Find, body.clone(), timeouts.patience).await?;
            let mut best =
                Found::decode(&answer.reply).ok_or(ClientError::Answer(answer.position))?;
            let mut answers = JoinSet::new();
            // Only the refresh waits for a silent host again, so that requests do not.
            let is_asked =
                |host: &Arc<Remote>| is_refresh || !host.is_silent.load(Ordering::Relaxed);
            for host in hosts
                .into_iter()
                .filter(|_| !best.is_complete())
                .filter(is_asked)
            {
                let body = body.clone();
                answers.spawn(async move {
                    let member = Member::At(Arc::clone(&host), None);
                    let answer =
                        timeout(timeouts.patience / 2, member.call(Call::Find, body)).await;
                    host.is_silent.store(answer.is_err(), Ordering::Relaxed);
                    Found::decode(&answer.ok()?.ok()?.1)
                });
            }
            while !best.is_complete()
                && let Some(answer) = answers.join_next().await
            {
                let rank = |found: &Found| (found.serial, found.is_complete());
                let is_better =
                    |found: &Found| found.cluster == best.cluster && rank(found) > rank(&best);
                best = answer.ok().flatten().filter(is_better).unwrap_or(best);
            }
            Ok(best)
        }
    }

    /// Notes the hosts in an answer, and returns them in its order.
    pub(super) fn learn(&self, found: &Found) -> Vec<(Arc<Remote>, Distance)> {
        let mut known = lock(&self.known);
        let mut hosts = Vec::new();
        for (index, address) in found.hosts.iter().enumerate() {
            let place = found.details.places.get(index);
            let zone = place.map_or("", |place| &place.zone);
            let (home, home_zone) = self.home.get_or_init(|| (address.clone(), zone.to_owned()));
            let is_this_host = |local: &&Arc<Remote>| match place.zip(self.own.as_ref()) {
                Some((place, (own, _))) => place.id == *own,
                None => local.address == *address,
            };
            if let Some(local) = self.local().filter(is_this_host) {
                hosts.push((Arc::clone(local), Distance::SameProcess));
                continue;
            }
            let distance = if address == home {
                Distance::Home
            } else if zone == home_zone {
                Distance::SameZone
            } else {
                Distance::Far
            };
            let for_hosts = place.and_then(|place| place.address_for_calls.as_ref());
            let (address, caller) = match for_hosts.zip(self.own.as_ref()) {
                Some((address, (_, network))) => (address, Caller::Host(network.clone())),
                None => (address, self.config.caller()),
            };
            let mut present = known.hosts.iter().chain(&self.given);
            let host = present.find(|host| host.address == *address).cloned();
            let new = || Remote::new(address.clone(), caller, Arc::clone(&self.config)).into();
            hosts.push((host.unwrap_or_else(new), distance));
        }
        if found.cluster != known.cluster || found.serial >= known.serial {
            *known = Known {
                cluster: found.cluster,
                serial: found.serial,
                hosts: hosts.iter().map(|(host, _)| Arc::clone(host)).collect(),
            };
        }
        hosts
    }
}

/// Way to one host, for calls that concern no running log.
pub(crate) struct OneHost {
    member: Member,
    timeouts: quorate_node::SessionConfig,
}

impl Hosts {
    /// Returns the way to a host that `found` names.
    pub(crate) fn one(&self, found: &Found, id: NodeId) -> Option<OneHost> {
        let places = &found.details.places;
        let place = places.iter().position(|place| place.id == id)?;
        let (remote, _) = self.learn(found).into_iter().nth(place)?;
        Some(OneHost {
            member: Member::At(remote, None),
            timeouts: self.config.timeouts,
        })
    }
}

impl OneHost {
    /// Sends a call once, and waits for as long as the connection lives.
    pub(crate) async fn call(&self, call: Call, body: bytes::Bytes) -> super::messages::Answer {
        self.member.call(call, body).await
    }

    /// Returns the reader of an export that the host has begun.
    pub(crate) fn download(&self, id: u64) -> super::download::Download {
        super::download::Download::new(self.member.clone(), self.timeouts, id)
    }
}

/// Continues the [`refresh`] of a client that outlives its runtime.
struct Refreshing(Weak<Hosts>);

impl Drop for Refreshing {
    fn drop(&mut self) {
        if self.0.strong_count() > 0
            && let Some(runtime) = spare_runtime()
        {
            let hosts = Weak::clone(&self.0);
            runtime.spawn(boxed(async move {
                refresh(&hosts).await;
            }));
        }
    }
}

/// Keeps the list of hosts fresh while somebody has the client. All hosts that an idle client knows
/// might otherwise be replaced before its next call.
async fn refresh(hosts: &Weak<Hosts>) -> Option<()> {
    loop {
        sleep(REFRESH_EVERY).await;
        let found = hosts.upgrade()?.find(&Lookup::Hosts);
        if let Ok(found) = found.await {
            hosts.upgrade()?.learn(&found);
        }
    }
}
