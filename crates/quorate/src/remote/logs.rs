//! The clients that a process has of the logs of a cluster. Those of one log share their session.

use std::sync::{Arc, Mutex, OnceLock};

use quorate_node::runtime::lock;
use quorate_node::runtime::system::RepeatableMap;
use tokio::time::Instant;

use super::Members;
use super::hosts::Hosts;
use super::member::Member;
use super::messages::{Found, Target};
use super::route::{Route, STOPS_MAX};

/// Clients of all logs.
pub(crate) struct Logs {
    pub(crate) hosts: Arc<Hosts>,
    /// Each log, with the time at which it was last asked for.
    shared: Mutex<RepeatableMap<Target, (Arc<Members>, Instant)>>,
}

impl Logs {
    pub(crate) fn new(hosts: Arc<Hosts>) -> Arc<Self> {
        let shared = Mutex::default();
        Arc::new(Self { hosts, shared })
    }

    /// Returns the client of a log, if there is one.
    pub(crate) fn get(&self, target: Target) -> Option<Arc<Members>> {
        let mut shared = lock(&self.shared);
        let (members, asked_at) = shared.get_mut(&target)?;
        *asked_at = Instant::now();
        Some(Arc::clone(members))
    }

    /// Returns the client of the log in an answer, if that names one.
    pub(crate) fn client_for(self: &Arc<Self>, found: &Found) -> Option<Arc<Members>> {
        let (target, _) = *found.log.as_ref()?;
        if let Some(members) = self.get(target) {
            members.route()?.learn(found);
            return Some(members);
        }
        let timeouts = self.hosts.config.timeouts;
        let route = Arc::new(Route::new(Arc::clone(&self.hosts), found, target));
        let places = (0..STOPS_MAX).map(|place| Member::Of(Arc::clone(&route), place));
        let mut members = Members::new(
            places.collect(),
            timeouts,
            OnceLock::from(target.history).into(),
        );
        members.shared_by = Some(Arc::downgrade(self));
        let mut shared = lock(&self.shared);
        if shared.len() == shared.capacity() {
            // Their sessions have expired, and their logs may be gone.
            shared.retain(|_, (members, asked_at)| {
                Arc::strong_count(members) > 1 || asked_at.elapsed() < timeouts.ttl
            });
        }
        let (members, _) = shared
            .entry(target)
            .or_insert((members.into(), Instant::now()));
        Some(Arc::clone(members))
    }

    /// Forgets a client unless anybody but the caller has it.
    pub(super) fn release(&self, members: &Arc<Members>) {
        let mut shared = lock(&self.shared);
        if let Some(route) = members.route().filter(|_| Arc::strong_count(members) == 2) {
            shared.remove(&route.target);
        }
    }
}
