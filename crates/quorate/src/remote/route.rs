//! Way of a client to a log of a cluster, which may move.
//!
//! Each request names the number and the history of its log, so a wrong host only refuses it. After
//! a failure, and now and then, the client asks where the log is, while it goes on trying. It seldom
//! asks while a copy in its own process serves it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ErrorKind, ReadLevel, RequestError};
use quorate_node::host::overload::{Admitted, Arrivals, Stage};
use quorate_node::log::retries::{Access, NO_ANSWER, PAUSE};
use quorate_node::runtime::background::spawn_steady;
use quorate_node::runtime::clock::deadline_after;
use quorate_node::runtime::lock;
use tokio::time::{Instant, sleep};

use super::calls::Presence;
use super::connection::Remote;
use super::hosts::{Distance, Hosts, REFRESH_EVERY};
use super::messages::{Answer, Call, Found, Lookup, Request, Target};

/// Largest number of hosts that a client asks: a log's voters and readers, and the one in its process.
pub(super) const STOPS_MAX: usize = 33;
// Clients also exist without that crate.
const _: () = assert!(STOPS_MAX == 2 * quorate_placement::Catalog::COPIES_MAX + 1);
/// Shortest time between two questions for the hosts of one log.
const LOOKUP_PAUSE: Duration = Duration::from_millis(100);
/// Time for which calls begin elsewhere after a host has failed one.
const AVOID_FOR: Duration = Duration::from_secs(5);
/// Further time between two lookups while a copy in this process serves the log.
const LOCAL_REFRESH_DELAY: Duration = Duration::from_secs(60);
/// Time for which the read level of a lookup is trusted. A busy client renews it before.
pub(super) const LEVEL_AGE_MAX: Duration = REFRESH_EVERY.saturating_add(Duration::from_secs(1));

/// Present hosts of one log.
pub(super) struct Route {
    all: Arc<Hosts>,
    cluster: u64,
    pub(super) target: Target,
    stops: Mutex<Stops>,
    is_looking: AtomicBool,
    is_gone: AtomicBool,
    arrivals: Arrivals,
}

struct Stops {
    /// Serial number of the catalog that has named them.
    serial: u64,
    /// Read level of the log in that catalog.
    read_level: ReadLevel,
    /// Time of the last answer to a lookup.
    learned_at: Instant,
    /// Time from which on the next call begins a lookup.
    stale_at: Instant,
    /// The host in this process, which may get a copy at any time, then the leader, then the others.
    list: Vec<Stop>,
}

struct Stop {
    host: Arc<Remote>,
    distance: Distance,
    is_live: bool,
    failed_at: Option<Instant>,
}

/// One call to one host. It is dropped without an answer if the host takes too long, but also if
/// the program no longer waits.
struct Attempt<'a> {
    route: &'a Route,
    host: &'a Arc<Remote>,
    began: Instant,
    /// `None` until the answer.
    has_failed: Option<bool>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        // A feed is answered after half of the patience.
        let is_late = || self.began.elapsed() > self.route.all.config.timeouts.patience / 4 * 3;
        if self.has_failed.unwrap_or_else(is_late) {
            let mut stops = lock(&self.route.stops);
            stops.stale_at = Instant::now();
            let mut list = stops.list.iter_mut();
            if let Some(stop) = list.find(|stop| Arc::ptr_eq(&stop.host, self.host)) {
                stop.failed_at = Some(Instant::now());
            }
        }
    }
}

impl Route {
    pub(super) fn new(all: Arc<Hosts>, found: &Found, target: Target) -> Self {
        let this = Self {
            all,
            cluster: found.cluster,
            target,
            stops: Mutex::new(Stops {
                serial: 0,
                read_level: ReadLevel::Linearizable,
                learned_at: Instant::now(),
                stale_at: Instant::now() + LOOKUP_PAUSE,
                list: Vec::new(),
            }),
            is_looking: AtomicBool::new(false),
            is_gone: AtomicBool::new(false),
            arrivals: Arrivals::default(),
        };
        this.learn(found);
        this
    }

    /// Takes the hosts in an answer, unless that is older than the last.
    pub(super) fn learn(&self, found: &Found) {
        let Some((_, addresses)) = &found.log else {
            return self.is_gone.store(true, Ordering::Relaxed);
        };
        let hosts = self.all.learn(found);
        let live_copies = found
            .log_details()
            .map_or(usize::MAX, |log| log.live_copies);
        let named = (0..addresses.len()).filter_map(|place| {
            let (host, distance) = hosts.get(found.index_of_copy(place)?)?;
            host.local
                .is_none()
                .then_some((host, *distance, place < live_copies))
        });
        let local = self
            .all
            .local()
            .map(|host| (host, Distance::SameProcess, true));
        let mut stops = lock(&self.stops);
        stops.learned_at = Instant::now();
        let list = local
            .into_iter()
            .chain(named)
            .map(|(host, distance, is_live)| {
                let former = stops.list.iter().find(|stop| Arc::ptr_eq(&stop.host, host));
                Stop {
                    host: Arc::clone(host),
                    distance,
                    is_live,
                    failed_at: former.and_then(|stop| stop.failed_at),
                }
            });
        if found.serial >= stops.serial {
            stops.list = list.take(STOPS_MAX).collect();
            stops.serial = found.serial;
            if let Some(log) = found.log_details() {
                stops.read_level = log.read_level;
            }
        }
    }

    /// Returns the read level of the log's policy, unless that may have become stronger unnoticed.
    pub(super) fn safe_read_level(&self) -> Option<ReadLevel> {
        let local = self
            .all
            .local()
            .and_then(|host| host.local.as_ref()?.read_level(self.target));
        let last = || Some(lock(&self.stops).read_level);
        local.or_else(|| last().filter(|level| *level == ReadLevel::Linearizable))
    }

    /// Returns the read level of a recent lookup, or the strongest one if no host answers in time.
    pub(super) async fn recent_read_level(self: &Arc<Self>) -> ReadLevel {
        let until = deadline_after(self.all.config.timeouts.patience);
        while Instant::now() < until && !self.is_gone() {
            {
                let stops = lock(&self.stops);
                if stops.learned_at.elapsed() < LEVEL_AGE_MAX {
                    return stops.read_level;
                }
            }
            self.begin_lookup();
            sleep(PAUSE).await;
        }
        ReadLevel::Linearizable
    }

    fn presence(&self, stop: &Stop) -> Presence {
        match &stop.host.local {
            Some(local) => local.presence(self.target),
            None if stop.is_live => Presence::Live,
            None => Presence::Behind,
        }
    }

    /// Returns the place of the nearest live copy that is heard, and has not just failed.
    pub(super) fn first(&self, access: Access) -> usize {
        let stops = lock(&self.stops);
        let best = stops.list.iter().enumerate().min_by_key(|(_, stop)| {
            let presence = self.presence(stop);
            let failure = stop.failed_at.filter(|at| at.elapsed() < AVOID_FOR);
            let distance = match (access, stop.distance) {
                // A write has to reach the leader anyway, which comes first within the zone.
                (Access::Write, Distance::Home) => Distance::SameZone,
                (_, distance) => distance,
            };
            let is_silent = !stop.host.is_reachable();
            (
                presence == Presence::Absent,
                is_silent,
                failure,
                presence,
                distance,
            )
        });
        best.map_or(0, |(place, _)| place)
    }

    pub(super) fn host(&self, place: usize) -> Option<Arc<Remote>> {
        let stops = lock(&self.stops);
        let stop = stops.list.get(place)?;
        (self.presence(stop) != Presence::Absent).then(|| Arc::clone(&stop.host))
    }

    /// Returns `true` once a host has said that the log was dropped, or has begun anew.
    pub(super) fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::Relaxed)
    }

    pub(super) async fn call(self: &Arc<Self>, place: usize, call: Call, body: Bytes) -> Answer {
        if self.is_gone() {
            return Err(RequestError::Stopped);
        }
        let _admitted = self.admit(call)?;
        let began = Instant::now();
        let host = self.host_for_call(place, began).ok_or(NO_ANSWER)?;
        let mut attempt = Attempt {
            route: self,
            host: &host,
            began,
            has_failed: None,
        };
        let to = Some(self.target);
        let answer = host.call(Request { to, call, body }).await;
        attempt.has_failed = Some(answer.as_ref().is_err_and(|error| {
            use ErrorKind::{DiskFull, Stopped, Unavailable, Unknown};
            matches!(error.kind(), Unavailable | Unknown | Stopped | DiskFull)
        }));
        answer
    }

    /// Lets the host in this process refuse a call, if it is overloaded.
    fn admit(&self, call: Call) -> Result<Option<Admitted<'_>>, RequestError> {
        let own = self.all.local().and_then(|host| host.local.as_ref());
        let limit = own.and_then(|host| host.call_limit().filter(|_| call.is_new_work()));
        let admitted = limit.map(|limit| limit.admit(Stage::Sending, &self.arrivals));
        admitted.transpose()
    }

    /// Returns the host at a place, and begins a lookup if one is due.
    fn host_for_call(self: &Arc<Self>, place: usize, now: Instant) -> Option<Arc<Remote>> {
        let (host, is_stale) = {
            let stops = lock(&self.stops);
            let stop = stops.list.get(place);
            // This process follows the catalog itself. The other hosts matter only once its copy fails.
            let is_served_here = |stop: &Stop| {
                stop.host.local.is_some()
                    && now < stops.stale_at + LOCAL_REFRESH_DELAY
                    && stop.failed_at.is_none_or(|at| at + AVOID_FOR <= now)
                    && self.presence(stop) == Presence::Live
            };
            let is_stale = stops.stale_at <= now && !stop.is_some_and(is_served_here);
            (stop.map(|stop| Arc::clone(&stop.host)), is_stale)
        };
        if is_stale {
            self.begin_lookup();
        }
        host
    }

    fn begin_lookup(self: &Arc<Self>) {
        if !self.is_looking.swap(true, Ordering::Relaxed) {
            spawn_steady(Looking(Arc::clone(self)).run());
        }
    }
}

/// The one lookup of a route. The next may begin when this is dropped, also with its runtime.
struct Looking(Arc<Route>);

impl Looking {
    async fn run(self) {
        let route = &self.0;
        lock(&route.stops).stale_at = Instant::now() + REFRESH_EVERY;
        if let Ok(found) = route
            .all
            .find(&Lookup::Log(route.cluster, route.target))
            .await
        {
            route.learn(&found);
        }
        sleep(LOOKUP_PAUSE).await;
    }
}

impl Drop for Looking {
    fn drop(&mut self) {
        self.0.is_looking.store(false, Ordering::Relaxed);
    }
}
