//! The view of a server whose cluster has no catalog, or has hosts that run no keeper.
//!
//! Only the leader of a log hears all its members. So each member of the first log tells the others
//! a short report, whenever that changes. It holds for as long as their connection does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::parts::{CollectTree, SharedSort};
use quorate_core::{Configuration, Instant, NodeId, Policy};
use serde::{Deserialize, Serialize};

use super::service::needed;
use super::thresholds::SILENCE;
use crate::keeper::Tracker;
use crate::{
    Catalog, CopyHealth, Goal, Health, HostHealth, HostState, Log, LogHealth, LogId, LogState,
    Standing,
};

/// Name of the first log in a health.
pub(super) const NAME: &str = "the first log";
/// Largest number of members in each list of a report, so that it fits into 255 bytes.
const LISTED_MAX: usize = 12;

/// Report of a member of the first log. Bytes behind it are left to later versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    state: State,
    is_stopping: bool,
    /// Members that it does not hear.
    misses: Vec<NodeId>,
    /// Members that lack entries which it has long committed as their leader.
    behind: Vec<NodeId>,
}

/// Judgement of a member on its own copy. New variants go to the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum State {
    /// It starts, is empty or is under repair, and gives no vote.
    #[default]
    Incomplete,
    CatchingUp,
    Live,
    Failed,
}

impl MemberReport {
    /// Time after which a member checks whether its report has changed.
    pub const EVERY: Duration = Duration::from_millis(100);

    /// Returns its bytes.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_extend(self, Vec::new()).unwrap_or_default()
    }

    /// Reads a report. A member whose report cannot be read does not count.
    pub fn decode(bytes: &[u8]) -> Self {
        postcard::from_bytes(bytes).unwrap_or_default()
    }
}

/// The first log on this host, at one moment.
#[derive(Debug)]
pub struct FirstLog {
    /// This host.
    pub own: NodeId,
    /// Policy of the log.
    pub policy: Policy,
    /// State of its copy, with the peers if it leads.
    pub state: LogState,
    /// `true` if the copy has halted, or its state differs from that of the others.
    pub has_failed: bool,
    /// `true` once this host is asked to stop.
    pub is_stopping: bool,
    /// Members that are connected to this one, with their reports. Older programs tell none.
    pub linked: BTreeMap<NodeId, Option<MemberReport>>,
}

/// Progress of the copy on this host, and while that leads, of the other copies.
#[derive(Debug, Default)]
pub struct FirstLogTracker(BTreeMap<NodeId, Tracker>);

impl FirstLogTracker {
    /// Returns the report of this host, and the health of the cluster.
    ///
    /// `inherited` is the catalog of older hosts, if there is one.
    pub fn update(
        &mut self,
        now: Instant,
        mut first: FirstLog,
        inherited: Option<&Catalog>,
    ) -> (MemberReport, Health) {
        let report = self.report(now, &first);
        first.linked.insert(first.own, Some(report.clone()));
        let logs = inherited.into_iter().flat_map(Catalog::all_logs);
        let health = Health {
            catalog: first.health(),
            logs: logs.map(|(id, log)| first.by_links(id, log)).collect(),
            hosts: first.members().map(|id| first.host(id)).collect(),
            ..Health::default()
        };
        (report, health)
    }

    fn report(&mut self, now: Instant, first: &FirstLog) -> MemberReport {
        let state = &first.state;
        let peer = |id: NodeId| state.peers.iter().find(|peer| peer.id == id);
        let is_complete = state.history.is_some() && !state.is_returning && state.fetch.is_none();
        self.0
            .retain(|id, _| is_complete && (*id == first.own || peer(*id).is_some()));
        let mut keeps_up =
            |id, reached| self.0.entry(id).or_default().keeps_up(now, state, reached);
        let own = if first.has_failed || state.is_exhausted || state.state_failure.is_some() {
            State::Failed
        } else if !is_complete {
            State::Incomplete
        } else if keeps_up(first.own, state.applied) {
            State::Live
        } else {
            State::CatchingUp
        };
        // Voters come first, because a list may be cut short.
        let mut others: Vec<_> = first.members().filter(|id| *id != first.own).collect();
        others.order_by_key(|id| !state.configuration.votes(*id));
        let misses = others.iter().copied().filter(|id| {
            !first.linked.contains_key(id)
                || peer(*id).is_some_and(|peer| peer.silent_for >= SILENCE)
        });
        let peers = others.iter().filter_map(|id| peer(*id));
        let behind = peers.filter(|peer| !keeps_up(peer.id, peer.matched));
        MemberReport {
            state: own,
            is_stopping: first.is_stopping,
            misses: misses.take(LISTED_MAX).collect(),
            behind: behind.map(|peer| peer.id).take(LISTED_MAX).collect(),
        }
    }
}

impl FirstLog {
    fn members(&self) -> impl Iterator<Item = NodeId> {
        let members = self.state.configuration.members();
        members.iter().map(|member| member.id)
    }

    fn report(&self, host: NodeId) -> Option<&MemberReport> {
        self.linked.get(&host)?.as_ref()
    }

    fn leader(&self) -> Option<NodeId> {
        // A report outlives a process that hangs, so only the log is believed.
        self.state.status.leader
    }

    fn hears(&self, host: NodeId, other: NodeId) -> bool {
        let report = self.report(host);
        report.is_none_or(|report| !report.misses.contains(&other))
    }

    fn host(&self, id: NodeId) -> HostHealth {
        let hears: BTreeSet<_> = self
            .members()
            .filter(|other| self.hears(id, *other))
            .collect_tree();
        HostHealth {
            id,
            zone: String::new(),
            state: HostState::Active,
            is_heard: self.linked.contains_key(&id),
            copies: 1,
            is_stopping: self.report(id).is_some_and(|report| report.is_stopping),
            hears,
        }
    }

    fn copy(&self, host: NodeId) -> CopyHealth {
        let state = self.report(host).map_or(State::Live, |report| report.state);
        let lead = self.leader().and_then(|leader| self.report(leader));
        let is_missed = lead.is_some_and(|lead| lead.misses.contains(&host));
        let is_behind = lead.is_some_and(|lead| lead.behind.contains(&host));
        let (standing, trouble) = match state {
            _ if !self.linked.contains_key(&host) => return self.copy_by_link(host),
            State::Failed => (Standing::Stalled, "cannot store or apply entries"),
            _ if is_missed => (Standing::Stalled, "does not answer its leader"),
            State::Incomplete => (Standing::CatchingUp, "is empty or under repair"),
            State::Live if !is_behind => return self.copy_by_link(host),
            State::Live | State::CatchingUp => (Standing::CatchingUp, "catches up"),
        };
        let serves = !is_missed && state != State::Incomplete;
        CopyHealth {
            host,
            standing,
            why: format!("the copy on host {host} {trouble}"),
            serves,
            // Readiness asks the log itself.
            applies: true,
        }
    }

    /// Judges a copy of which nothing is known but the connection to its host.
    fn copy_by_link(&self, host: NodeId) -> CopyHealth {
        let is_linked = self.linked.contains_key(&host);
        let (standing, why) = if is_linked {
            (Standing::Live, String::new())
        } else {
            (Standing::Silent, format!("host {host} is silent"))
        };
        CopyHealth {
            host,
            standing,
            why,
            serves: is_linked,
            applies: is_linked,
        }
    }

    fn health(&self) -> LogHealth {
        let members = &self.state.configuration;
        let mut voters = vec![members.voters()];
        voters.extend(members.is_joint().then(|| members.outgoing().to_vec()));
        let log = LogHealth {
            id: LogId::CATALOG,
            name: NAME.to_owned(),
            leader: self.leader(),
            hosts: members.voters(),
            mebibytes: self.state.snapshot_bytes >> 20,
            is_changing: !self.state.is_steady(),
            policy: self.policy,
            copies: self.members().map(|host| self.copy(host)).collect(),
            voters,
            ..LogHealth::default()
        };
        judge(log, self.leader().is_some())
    }

    /// Judges a log of older hosts. Only its own copies can tell that it lacks a leader.
    fn by_links(&self, id: LogId, log: &Log) -> LogHealth {
        let copies = log.hosts.iter().map(|host| self.copy_by_link(*host));
        let log = LogHealth {
            id,
            name: log.name.clone(),
            hosts: log.hosts.clone(),
            policy: log.policy,
            copies: copies.collect(),
            voters: vec![log.hosts.clone()],
            ..LogHealth::default()
        };
        judge(log, true)
    }
}

/// Fills in what follows from the copies of a log.
fn judge(mut log: LogHealth, has_leader: bool) -> LogHealth {
    let count = |hosts: &[NodeId], counts: fn(&&CopyHealth) -> bool| {
        let copies = hosts.iter().filter_map(|host| log.copy_on(*host));
        copies.filter(counts).count()
    };
    let no_quorum = log.voters.iter().find_map(|voters| {
        let needed = needed(log.policy.write_ack, voters.len());
        let present = count(voters, |copy| copy.serves);
        (present < needed).then(|| format!("it needs {needed} live copies, and has {present}"))
    });
    let outage = no_quorum.or_else(|| (!has_leader).then(|| "this host hears no leader".into()));
    log.live_copies = count(&log.hosts, |copy| copy.standing == Standing::Live);
    log.wanted_copies = log.hosts.len();
    log.zones = log.live_copies.min(1);
    log.serves = outage.is_none();
    log.unmet.extend(outage.map(|why| Goal::Service.unmet(why)));
    let unwell = log
        .copies
        .iter()
        .find(|copy| copy.standing != Standing::Live);
    let why = unwell.map(|copy| match copy.standing {
        Standing::Silent => format!("{}: start it, or replace it", copy.why),
        _ => copy.why.clone(),
    });
    log.unmet.extend(why.map(|why| Goal::Copies.unmet(why)));
    log
}

impl Health {
    /// Returns the voter that should lead the first log once host `own` stops.
    #[doc(hidden)]
    pub fn successor(&self, own: NodeId, members: &Configuration) -> Option<NodeId> {
        let staying = self.hosts.iter().filter(|host| !host.is_stopping);
        let voters = staying.filter(|host| host.id != own && self.catalog.hosts.contains(&host.id));
        let copies = voters.filter_map(|host| self.catalog.copy_on(host.id));
        let live = copies.filter(|copy| copy.standing == Standing::Live);
        let priority = |host: &NodeId| Some(members.member(*host)?.priority);
        live.map(|copy| copy.host).max_by_key(priority)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Epoch, Position, RoleKind, Status};

    use super::*;
    use crate::Peer;

    const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn live() -> MemberReport {
        MemberReport {
            state: State::Live,
            ..MemberReport::default()
        }
    }

    /// Returns host 1, which follows host 2.
    fn follower(second: MemberReport, third: Option<MemberReport>) -> FirstLog {
        let status = Status {
            role: RoleKind::Follower,
            epoch: Epoch::default(),
            leader: Some(ALL[1]),
            last: Position(9),
            durable: Position(9),
            committed: Position(9),
            compacted: Position::ZERO,
            bytes: 0,
            configured: Position::ZERO,
        };
        let mut state = LogState::new(status, Configuration::founding(&ALL, &[]).into());
        state.history = Some(1);
        FirstLog {
            own: ALL[0],
            policy: Policy::default(),
            state,
            has_failed: false,
            is_stopping: false,
            linked: [(ALL[1], Some(second)), (ALL[2], third)].into(),
        }
    }

    fn look(first: FirstLog) -> (MemberReport, Health) {
        FirstLogTracker::default().update(Instant::ZERO, first, None)
    }

    #[test]
    fn a_follower_may_stop_only_if_the_other_follower_is_live() {
        for third in [Some(live()), None] {
            let (_, health) = look(follower(live(), third));
            assert!(
                health.is_ok() && health.ok_to_stop(ALL[0]).is_ok(),
                "{health}"
            );
        }
        let troubles: [fn(&mut MemberReport, &mut MemberReport); 6] = [
            |_, third| third.state = State::Incomplete,
            |_, third| third.state = State::CatchingUp,
            |_, third| third.state = State::Failed,
            |_, third| third.is_stopping = true,
            |leader, _| leader.misses.push(ALL[2]),
            |leader, _| leader.behind.push(ALL[2]),
        ];
        for trouble in troubles {
            let [mut leader, mut third] = [live(), live()];
            trouble(&mut leader, &mut third);
            let (_, health) = look(follower(leader, Some(third)));
            let why = health.ok_to_stop(ALL[0]).expect_err("host 3 is not live");
            assert!(why.contains(NAME) && why.contains("host 3"), "{why}");
            assert!(health.catalog.serves);
            let members = Configuration::founding(&ALL, &[]);
            assert_eq!(health.successor(ALL[1], &members), Some(ALL[0]));
        }
    }

    #[test]
    fn a_primary_whose_backups_do_not_answer_does_not_serve() {
        let mut first = follower(live(), Some(live()));
        first.state.status.leader = Some(ALL[0]);
        first.state.peers = vec![
            Peer::new(ALL[1], Position(9), SILENCE),
            Peer::new(ALL[2], Position(8), SILENCE),
        ];
        let (report, health) = look(first);
        assert_eq!(
            health.catalog.outage(),
            Some("it needs 2 live copies, and has 1")
        );
        // Members of all later versions must read these.
        assert_eq!(report.encode(), [2, 0, 2, 2, 3, 1, 3]);
        assert_eq!(MemberReport::decode(&[2, 0, 2, 2, 3, 1, 3, 99]), report);
    }
}
