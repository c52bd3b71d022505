//! Way of a client to a log of a cluster, which may move.
//!
//! Each request names the number and the history of its log, so a wrong host only refuses it. After
//! a failure, the client asks one host after another where the log is, while it goes on trying.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ClusterId, RequestError};
use tokio::time::sleep;

use super::calls::Service;
use super::connection::Remote;
use super::member::Member;
use super::messages::{Answer, Call, Found, Lookup, Request, Target};
use super::{ClientConfig, ClientError, Members};
use crate::log::retries::{NO_ANSWER, lock};

/// Number that the hosts of all clusters give. The history of its catalog tells a cluster apart.
pub(crate) const CLUSTER: ClusterId = ClusterId(0x636c_7573);
/// Largest number of hosts of a log that a client asks.
const HOSTS_MAX: usize = 16;
/// Shortest time between two questions for the hosts of one log.
const LOOKUP_PAUSE: Duration = Duration::from_millis(100);

/// Hosts of a cluster, as a client knows them. All its logs share one connection to each.
pub(crate) struct Hosts {
    config: Arc<ClientConfig>,
    /// Hosts of the last answer, and those that the client was given.
    known: Mutex<Vec<Arc<Remote>>>,
}

/// Present hosts of one log.
pub(super) struct Route {
    all: Arc<Hosts>,
    cluster: u64,
    target: Target,
    /// Serial number of a catalog, and the hosts of the log in it.
    hosts: Mutex<(u64, Vec<Arc<Remote>>)>,
    /// Set after a failure, until a lookup begins.
    is_in_doubt: AtomicBool,
    is_looking: AtomicBool,
    lookups: AtomicUsize,
    is_gone: AtomicBool,
}

impl Hosts {
    /// Begins with the addresses in `config`. `local` answers for them if they are of this process.
    pub(crate) fn new(mut config: ClientConfig, local: Option<&Arc<dyn Service>>) -> Arc<Self> {
        config.cluster = CLUSTER;
        let config = Arc::new(config);
        let known = config.members.iter().map(|address| {
            let mut remote = Remote::new(address.clone(), Arc::clone(&config), Arc::default());
            remote.local = local.cloned();
            Arc::new(remote)
        });
        let known = Mutex::new(known.collect());
        Arc::new(Self { config, known })
    }

    /// Asks the hosts until one answers, from the one at `first` on.
    pub(super) async fn find(&self, lookup: &Lookup, first: usize) -> Result<Found, ClientError> {
        let mut hosts: Vec<_> = lock(&self.known).iter().cloned().map(Member::At).collect();
        let first = first.checked_rem(hosts.len()).unwrap_or(0);
        hosts.rotate_left(first);
        let body = postcard::to_extend(lookup, Vec::new()).expect("texts always serialize");
        let timeouts = self.config.timeouts;
        let hosts = Members::new(hosts, timeouts, None);
        let answer = hosts
            .ask(Call::Find, body.into(), timeouts.patience)
            .await?;
        postcard::from_bytes(&answer.reply).map_err(|_| ClientError::Answer(answer.position))
    }

    /// Notes the hosts in an answer, and returns those of its log. One in this process comes first.
    pub(super) fn learn(&self, found: &Found) -> Vec<Arc<Remote>> {
        let mut known = lock(&self.known);
        let former = std::mem::take(&mut *known);
        for address in found.hosts.iter().chain(&self.config.members) {
            let has_it = |remote: &&Arc<Remote>| remote.address == *address;
            let new = || Remote::new(address.clone(), Arc::clone(&self.config), Arc::default());
            if !known.iter().any(|it| has_it(&it)) {
                known.push(
                    former
                        .iter()
                        .find(has_it)
                        .map_or_else(|| new().into(), Arc::clone),
                );
            }
        }
        let addresses = found.log.iter().flat_map(|(_, hosts)| hosts);
        let hosts = addresses.filter_map(|address| known.iter().find(|it| it.address == *address));
        let mut hosts: Vec<_> = hosts.cloned().collect();
        hosts.sort_by_key(|it| it.local.is_none());
        hosts
    }

    /// Returns the members of the log in an answer, if it has one.
    pub(crate) fn members(self: &Arc<Self>, found: &Found) -> Option<Members> {
        let target = found.log.as_ref()?.0;
        let route = Arc::new(Route {
            all: Arc::clone(self),
            cluster: found.cluster,
            target,
            hosts: Mutex::new((found.serial, self.learn(found))),
            is_in_doubt: AtomicBool::new(false),
            is_looking: AtomicBool::new(false),
            lookups: AtomicUsize::new(0),
            is_gone: AtomicBool::new(false),
        });
        let members = (0..HOSTS_MAX).map(|place| Member::Of(Arc::clone(&route), place));
        Some(Members::new(
            members.collect(),
            self.config.timeouts,
            Some(target.history),
        ))
    }
}

/// Puts a route in doubt when it is dropped, which also happens if a host does not answer in time.
struct Attempt<'a>(Option<&'a AtomicBool>);

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.0.inspect(|it| it.store(true, Ordering::Relaxed));
    }
}

impl Route {
    pub(super) fn host(&self, place: usize) -> Option<Arc<Remote>> {
        lock(&self.hosts).1.get(place).cloned()
    }

    /// Returns `true` once a host has said that the log was dropped, or has begun anew.
    pub(super) fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::Relaxed)
    }

    pub(super) async fn call(self: &Arc<Self>, place: usize, call: Call, body: Bytes) -> Answer {
        if self.is_gone() {
            return Err(RequestError::Stopped);
        } else if self.is_in_doubt.load(Ordering::Relaxed)
            && !self.is_looking.swap(true, Ordering::Relaxed)
        {
            Arc::clone(self).begin_lookup();
        }
        let (mut attempt, to) = (Attempt(Some(&self.is_in_doubt)), Some(self.target));
        let host = self.host(place).ok_or(NO_ANSWER)?;
        let answer = host.call(Request { to, call, body }).await;
        if matches!(answer, Ok(_) | Err(RequestError::Overloaded { .. })) {
            attempt.0 = None;
        }
        answer
    }

    fn begin_lookup(self: Arc<Self>) {
        tokio::spawn(self.look_up());
    }

    async fn look_up(self: Arc<Self>) {
        self.is_in_doubt.store(false, Ordering::Relaxed);
        // Each lookup begins at another host, because one that is cut off has an old catalog.
        let first = self.lookups.fetch_add(1, Ordering::Relaxed);
        let lookup = Lookup::Log(self.cluster, self.target);
        if let Ok(found) = self.all.find(&lookup, first).await {
            let mut hosts = lock(&self.hosts);
            if found.log.is_none() {
                self.is_gone.store(true, Ordering::Relaxed);
            } else if found.serial >= hosts.0 {
                *hosts = (found.serial, self.all.learn(&found));
            }
        }
        sleep(LOOKUP_PAUSE).await;
        self.is_looking.store(false, Ordering::Relaxed);
    }
}
