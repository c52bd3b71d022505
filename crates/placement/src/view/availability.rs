//! The host to which the requests for each log go.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Instant, NodeId};

use super::thresholds::ELECTION;
use crate::{CopyHealth, Health, LogHealth, LogId, Standing};

/// Place at which a log takes the requests that reach this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Availability {
    /// The copy on this host takes them. They may have to wait for an election.
    Here,
    /// That host has said that it serves the log, so it sends no client on.
    At(NodeId),
    /// The log takes no writes, for this reason.
    Down(String),
}

/// Facts about a log that this host has at first hand.
#[derive(Clone, Copy, Debug)]
pub struct LocalLog {
    /// The log.
    pub id: LogId,
    /// Host that has last told the catalog that it leads. All hosts prefer it, so they agree.
    pub announced: Option<NodeId>,
    /// `true` if the catalog gives this host a copy.
    pub is_held: bool,
    /// Whether the copy on this host knows a leader now. `None` if it takes no requests.
    pub knows_leader: Option<bool>,
}

/// Part of the view by which a host routes requests. It changes far less often than the health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Service {
    /// Hosts that are not silent.
    pub heard: BTreeSet<NodeId>,
    /// Logs whose availability is not [`Availability::Here`].
    pub elsewhere: BTreeMap<LogId, Availability>,
    /// Logs whose copy on this host has known no leader for longer than an election takes.
    pub leaderless: BTreeSet<LogId>,
}

impl Service {
    /// Returns the place at which a log takes requests.
    pub fn availability(&self, log: LogId) -> &Availability {
        self.elsewhere.get(&log).unwrap_or(&Availability::Here)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Trouble {
    Outage,
    NoLeader,
    NotLive,
}

/// Source of the [`Service`] of one host. It hides troubles that pass as fast as an election.
#[derive(Debug)]
pub struct ServiceTracker {
    own: NodeId,
    since: BTreeMap<(LogId, Trouble), Instant>,
}

impl ServiceTracker {
    /// Creates the tracker of host `own`.
    pub const fn new(own: NodeId) -> Self {
        let since = BTreeMap::new();
        Self { own, since }
    }

    /// Returns `true` if no trouble is being timed, so that the same facts give the same service.
    pub fn is_at_rest(&self) -> bool {
        self.since.is_empty()
    }

    /// Returns the service of these `logs`.
    pub fn update(
        &mut self,
        now: Instant,
        health: &Health,
        logs: impl Iterator<Item = LocalLog>,
    ) -> Service {
        let own = self.own;
        let former = std::mem::take(&mut self.since);
        let heard = health.hosts.iter().filter(|host| host.is_heard);
        let mut service = Service {
            heard: heard.map(|host| host.id).chain([own]).collect(),
            ..Service::default()
        };
        let unknown = LogHealth::default();
        for local in logs {
            let mut lasts = |trouble| {
                let key = (local.id, trouble);
                let since = former.get(&key).copied().unwrap_or(now);
                self.since.insert(key, since);
                now.since(since) >= ELECTION
            };
            let log = health.log_with_id(local.id).unwrap_or(&unknown);
            let is_unwell = log.copy_on(own).is_some_and(|copy| !is_live(copy));
            let case = Case {
                own,
                log,
                local,
                is_out: !log.serves && lasts(Trouble::Outage),
                is_leaderless: local.knows_leader == Some(false) && lasts(Trouble::NoLeader),
                is_behind: is_unwell && lasts(Trouble::NotLive),
            };
            if case.is_leaderless {
                service.leaderless.insert(local.id);
            }
            let availability = case.availability();
            if availability != Availability::Here {
                service.elsewhere.insert(local.id, availability);
            }
        }
        service
    }
}

/// One log, with the troubles that have lasted.
struct Case<'a> {
    own: NodeId,
    log: &'a LogHealth,
    local: LocalLog,
    is_out: bool,
    is_leaderless: bool,
    is_behind: bool,
}

impl Case<'_> {
    fn availability(&self) -> Availability {
        let Self { log, local, .. } = self;
        if self.is_out {
            return self.down();
        }
        if !local.is_held {
            // Reports of a new log come later than the catalog. Its hosts let requests wait.
            let expected = local.announced.iter().chain(&log.hosts).copied();
            let mut expected = expected.filter(|host| log.hosts.contains(host));
            let host = self.server().map(|copy| copy.host);
            let host = host.or_else(|| expected.next());
            return host.map_or_else(|| self.down(), Availability::At);
        }
        let is_unusable = self.is_leaderless || local.knows_leader.is_none();
        // A leader keeps its clients, so that redirections end there.
        let may_yield = self.is_behind && log.leader != Some(self.own);
        match self.server().filter(|_| log.serves && log.leader.is_some()) {
            Some(copy) if is_unusable || (may_yield && is_live(copy)) => {
                Availability::At(copy.host)
            }
            None if self.is_leaderless => self.down(),
            _ => Availability::Here,
        }
    }

    /// Returns a copy on another host that takes requests, and is live or leads.
    fn server(&self) -> Option<&CopyHealth> {
        let log = self.log;
        let preferred = self.local.announced.iter().chain(&log.leader);
        preferred
            .chain(&log.hosts)
            // A host that comes or leaves in a move would send the client back.
            .filter(|host| **host != self.own && log.hosts.contains(host))
            .filter_map(|host| log.copy_on(*host))
            .filter(|copy| copy.serves)
            .find(|copy| is_live(copy) || log.leader == Some(copy.host))
    }

    fn down(&self) -> Availability {
        let why = self.log.outage();
        Availability::Down(why.unwrap_or("this host hears no leader").to_owned())
    }
}

fn is_live(copy: &CopyHealth) -> bool {
    copy.standing == Standing::Live
}

impl Health {
    /// Returns the health of the log with this number, which may be that of the catalog.
    #[doc(hidden)]
    pub fn log_with_id(&self, id: LogId) -> Option<&LogHealth> {
        if id == LogId::CATALOG {
            return Some(&self.catalog);
        }
        let index = self.logs.binary_search_by_key(&id, |log| log.id).ok()?;
        Some(&self.logs[index])
    }
}

impl LogHealth {
    /// Returns the health of its copy on a host.
    #[doc(hidden)]
    pub fn copy_on(&self, host: NodeId) -> Option<&CopyHealth> {
        self.copies.iter().find(|copy| copy.host == host)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Availability::{At, Down, Here};
    use super::*;
    use crate::Goal;

    const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// Returns the availability on host `own` just before and after the time of an election. Unless
    /// `change` says otherwise, the log has three live copies, and host 2 leads.
    fn seen_from(own: u64, change: impl Fn(&mut LogHealth, &mut LocalLog)) -> [Availability; 2] {
        let live = |host| CopyHealth {
            host,
            standing: Standing::Live,
            serves: true,
            ..CopyHealth::default()
        };
        let mut health = Health::default();
        let log = &mut health.catalog;
        log.serves = true;
        log.leader = Some(ALL[1]);
        log.hosts = ALL.into();
        log.copies = ALL.map(live).into();
        let is_held = ALL.contains(&NodeId(own));
        let mut local = LocalLog {
            id: LogId::CATALOG,
            announced: log.leader,
            is_held,
            knows_leader: is_held.then_some(true),
        };
        change(log, &mut local);
        let mut tracker = ServiceTracker::new(NodeId(own));
        let [_, before, after] = [0, 1999, 2000].map(|millis| {
            let now = Instant::ZERO + Duration::from_millis(millis);
            let service = tracker.update(now, &health, [local].into_iter());
            service.availability(local.id).clone()
        });
        [before, after]
    }

    #[test]
    fn an_outage_is_told_with_its_reason_once_it_outlasts_an_election() {
        let outage = |log: &mut LogHealth, _: &mut LocalLog| {
            log.serves = false;
            log.unmet.push(crate::UnmetGoal {
                goal: Goal::Service,
                why: "why".into(),
            });
        };
        assert_eq!(seen_from(1, outage), [Here, Down("why".into())]);
        assert_eq!(seen_from(4, outage), [At(ALL[1]), Down("why".into())]);
    }

    #[test]
    fn a_copy_that_is_cut_off_or_closed_sends_clients_to_the_leader() {
        let cut_off = seen_from(1, |_, local| local.knows_leader = Some(false));
        assert_eq!(cut_off, [Here, At(ALL[1])]);
        let closed = seen_from(1, |_, local| local.knows_leader = None);
        assert_eq!(closed, [At(ALL[1]), At(ALL[1])]);
    }

    #[test]
    fn clients_are_sent_only_to_a_host_that_says_that_it_serves() {
        let [seen, _] = seen_from(4, |log, _| {
            log.copies[0].standing = Standing::Stalled;
            log.copies[1].serves = false;
        });
        assert_eq!(seen, At(ALL[2]));
    }

    #[test]
    fn a_slow_copy_keeps_its_clients_unless_another_serves_better() {
        let with_slow = |own, count| {
            seen_from(own, |log, _| {
                for copy in &mut log.copies[..count] {
                    copy.standing = Standing::CatchingUp;
                }
            })
        };
        assert_eq!(with_slow(1, 1), [Here, At(ALL[1])]);
        assert_eq!(with_slow(1, 3), [Here, Here]);
        assert_eq!(with_slow(2, 2), [Here, Here]);
    }
}
