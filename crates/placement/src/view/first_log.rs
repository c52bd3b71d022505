//! The reports of a server whose cluster has no catalog, or an inherited one.
//!
//! Only the leader of a log hears all its members. So each member of the first log tells the others
//! a short report, whenever that changes. It holds for as long as their connection does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Configuration, Instant, NodeId, Policy, Position};
use serde::{Deserialize, Serialize};

use super::View;
use super::thresholds::SILENCE;
use crate::heard::Heard;
use crate::keeper::{Meter, Tracker};
use crate::report::{
    Condition, CopyReport, Details, Lead, Notes, Pace, Phase, Progress, Report, Stall, Usage,
};
use crate::trouble::{Trouble, Troubles};
use crate::{
    Catalog, CopyId, Health, HostEntry, HostRecord, HostState, LogState, Settings, Standing,
    Wording,
};

/// Name of the first log in a health.
pub(super) const NAME: &str = "the first log";
/// Largest number of members in each list of a report, so that they fit into it.
const LISTED_MAX: usize = 12;
/// Largest size of a report.
const BYTES_MAX: usize = 255;

/// Report of a member of the first log. Bytes behind it are left to later versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    state: State,
    is_stopping: bool,
    /// Members that it does not hear.
    misses: Vec<NodeId>,
    /// Members that lack entries which it has long committed as their leader.
    behind: Vec<NodeId>,
    /// They travel behind the rest.
    #[serde(skip)]
    troubles: Troubles,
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
        let mut troubles = self.troubles.clone();
        // These change with each chunk, or are long. The state says that the member is incomplete.
        troubles
            .0
            .retain(|trouble| !matches!(trouble, Trouble::Fetching { .. } | Trouble::Waiting(_)));
        troubles.shorten(BYTES_MAX / 2);
        loop {
            let bytes = postcard::to_vec(&(self, &troubles)).unwrap_or_default();
            if bytes.len() <= BYTES_MAX || troubles.0.pop().is_none() {
                return bytes;
            }
        }
    }

    /// Reads a report. A member whose report cannot be read does not count.
    pub fn decode(bytes: &[u8]) -> Self {
        let (mut report, rest) = postcard::take_from_bytes::<Self>(bytes).unwrap_or_default();
        report.troubles = postcard::from_bytes(rest).unwrap_or_default();
        report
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
    /// `true` once this host is asked to stop.
    pub is_stopping: bool,
    /// Descriptions of the handshakes that keep failing.
    pub refusals: Vec<String>,
    /// Members that are connected to this one, with their reports once those have arrived.
    pub linked: BTreeMap<NodeId, Option<MemberReport>>,
}

/// Progress of the copy on this host, and while that leads, of the other copies.
#[derive(Debug, Default)]
pub struct FirstLogTracker {
    wording: Option<Arc<dyn Wording>>,
    copies: BTreeMap<NodeId, Tracker>,
    meter: Meter,
}

impl FirstLogTracker {
    /// Creates a tracker whose findings have these words.
    pub fn new(wording: Arc<dyn Wording>) -> Self {
        Self {
            wording: Some(wording),
            ..Self::default()
        }
    }

    /// Returns the report of this host, and the health of the cluster.
    ///
    /// `inherited` is the catalog of an older release, until the keepers have taken it over.
    pub fn update(
        &mut self,
        now: Instant,
        mut first: FirstLog,
        inherited: Option<&Catalog>,
    ) -> (MemberReport, Health) {
        let report = self.report(now, &first);
        first.linked.insert(first.own, Some(report.clone()));
        let usage = self
            .meter
            .usage(now, &first.state, report.state == State::Live);
        let catalog = first.catalog(inherited);
        let mut heard = Heard::new(now);
        for &host in first.linked.keys() {
            heard.note(
                now,
                1,
                first.as_of_keeper(host, &catalog, usage).into(),
                true,
            );
        }
        let mut settings = Settings::new(first.own, HostRecord::default(), BTreeMap::new());
        settings.is_embedded = true;
        settings.wording.clone_from(&self.wording);
        let mut view = View::new(
            &catalog,
            first.state.configuration.voters(),
            &heard,
            &settings,
            now,
        );
        view.has_keepers = false;
        let log = &mut view.own_log;
        NAME.clone_into(&mut log.name);
        log.policy = first.policy;
        log.copies = log.hosts.len() as u8;
        log.readers = first
            .members()
            .filter(|id| !log.hosts.contains(id))
            .collect();
        let mut health = Health::of(&view);
        health.catalog.is_changing = !first.state.is_steady();
        (report, health)
    }

    fn report(&mut self, now: Instant, first: &FirstLog) -> MemberReport {
        let state = &first.state;
        let peer = |id: NodeId| state.peers.iter().find(|peer| peer.id == id);
        let is_complete = state.history.is_some() && !state.is_returning && state.fetch.is_none();
        self.copies
            .retain(|id, _| is_complete && (*id == first.own || peer(*id).is_some()));
        let mut keeps_up = |id, reached| {
            self.copies
                .entry(id)
                .or_default()
                .keeps_up(now, state, reached)
        };
        let own = if state.copy.halted.is_some() || state.is_exhausted || state.refuses_commands() {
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
        others.sort_by_key(|id| !state.configuration.votes(*id));
        let misses = others.iter().copied().filter(|id| {
            !first.linked.contains_key(id)
                || peer(*id).is_some_and(|peer| peer.silent_for >= SILENCE)
        });
        let peers = others.iter().filter_map(|id| peer(*id));
        let behind = peers.filter(|peer| !keeps_up(peer.id, peer.matched));
        MemberReport {
            state: own,
            troubles: Troubles(Trouble::all_of(state)),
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

    /// Returns a catalog whose hosts are the members, with the logs of an inherited catalog.
    fn catalog(&self, inherited: Option<&Catalog>) -> Catalog {
        let host = Arc::new(HostEntry {
            record: HostRecord::default(),
            state: HostState::Active,
        });
        Catalog {
            hosts: self.members().map(|id| (id, Arc::clone(&host))).collect(),
            is_managed: false,
            ..inherited.cloned().unwrap_or_default()
        }
    }

    /// Returns the report that a keeper on a connected member would send.
    fn as_of_keeper(&self, host: NodeId, catalog: &Catalog, usage: Usage) -> Report {
        let first = self.copy(host, usage);
        // Nothing is known of its other copies but this connection.
        let whole = CopyReport::assumed(Condition::Whole);
        let others = catalog
            .all_logs()
            .filter(|(_, log)| log.hosts.contains(&host));
        let others = others.map(|(id, log)| (CopyId::new(id, log.birth), whole.clone()));
        let is_stopping = self.report(host).is_some_and(|report| report.is_stopping);
        Report {
            id: host,
            is_confirmed: true,
            hears: self
                .members()
                .filter(|other| self.hears(host, *other))
                .collect(),
            is_full: first.notes.troubles.0.iter().any(Trouble::lacks_room),
            copies: others.chain([(CopyId::CATALOG, first)]).collect(),
            details: Details {
                phase: if is_stopping {
                    Phase::Stopping
                } else {
                    Phase::Running
                },
                refusals: self
                    .refusals
                    .iter()
                    .filter(|_| host == self.own)
                    .cloned()
                    .collect(),
                ..Details::default()
            },
            ..Report::default()
        }
    }

    fn copy(&self, host: NodeId, usage: Usage) -> CopyReport {
        let state = self.report(host).map_or(State::Live, |report| report.state);
        let troubles = self
            .report(host)
            .map_or_default(|report| report.troubles.clone());
        let lead = self.leader().and_then(|leader| self.report(leader));
        let missed_by = self.leader().filter(|leader| !self.hears(*leader, host));
        let is_behind = lead.is_some_and(|lead| lead.behind.contains(&host));
        let stores = missed_by.is_none() && state != State::Incomplete;
        let leads = self.leader() == Some(host);
        let members = &self.state.configuration;
        let mut voters = vec![members.voters()];
        voters.extend(members.is_joint().then(|| members.outgoing().to_vec()));
        let progress = Progress {
            pace: match (state, missed_by) {
                (State::Failed, _) => {
                    Pace::Stalled(Stall::Failure("it cannot store or apply entries".into()))
                }
                (_, Some(leader)) => Pace::Stalled(Stall::CutOff(leader)),
                (State::Live, _) if !is_behind => Pace::Live,
                _ => Pace::CatchingUp,
            },
            stores,
            serves: stores,
            // Readiness asks the log itself.
            applies: true,
            lead: leads.then(Lead::default),
            voters,
            sealing: None,
        };
        // Founders are empty, too, and a member that starts has not told yet what it has.
        let has_lost_data =
            self.state.history.is_some() && troubles.0.contains(&Trouble::Returning);
        CopyReport {
            condition: match state {
                State::Incomplete if has_lost_data => Condition::CatchingUp,
                _ => Condition::Whole,
            },
            leads,
            votes_at: Position(1),
            progress,
            notes: Notes {
                troubles,
                usage,
                ..Notes::default()
            },
            ..CopyReport::default()
        }
    }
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
    use quorate_core::{Epoch, RoleKind, Status};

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
            is_stopping: false,
            refusals: Vec::new(),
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
    fn an_inherited_log_is_judged_by_the_links_of_its_hosts_also_during_a_move() {
        use crate::{LogId, LogSpec, Order};
        let copy = CopyId::new(LogId::new(1), 0);
        let log = [
            Order::create("a", "k", LogSpec::default().copies(1)),
            Order::Found {
                copy,
                lost: None,
                founders: vec![ALL[2]],
            },
            Order::Born(copy, 7),
        ];
        let mut catalog = Catalog::default();
        for order in ALL
            .map(|id| Order::Add(id, HostRecord::default()))
            .into_iter()
            .chain(log)
        {
            catalog
                .apply(quorate_core::Timestamp::ZERO, order)
                .expect("a valid order");
        }
        let change = crate::Change {
            log: copy.log,
            hosts: vec![ALL[1]],
            leader: None,
            source: None,
            why: String::new(),
            state: crate::ChangeState::Done,
            evens: false,
            policy: None,
        };
        catalog.changes.insert(1, change.into());
        Arc::make_mut(catalog.logs.get_mut(&copy.log).expect("it exists")).change = Some(1);
        for is_linked in [true, false] {
            let mut first = follower(live(), None);
            first.linked.retain(|host, _| is_linked || *host != ALL[2]);
            let (_, health) =
                FirstLogTracker::default().update(Instant::ZERO, first, Some(&catalog));
            assert_eq!(health.logs[0].serves, is_linked);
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
        let outage = health.catalog.outage().expect("it has no quorum");
        assert!(
            outage.starts_with("it needs 2 live copies, and has 1: take the steps for hosts 2 3")
        );
        // Members of all later versions must read these.
        assert_eq!(report.encode(), [2, 0, 2, 2, 3, 1, 3, 0]);
        assert_eq!(MemberReport::decode(&[2, 0, 2, 2, 3, 1, 3]), report);
        assert_eq!(MemberReport::decode(&[2, 0, 2, 2, 3, 1, 3, 0, 99]), report);
    }
}
