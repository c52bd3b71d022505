//! [`Node`] as the member of the server.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quorate_core::{
    LinkStatus, NodeId, Policy, Position, ReadLevel, ReadOptions, ReadStamp, RequestError,
    SessionId, Timestamp,
};
use quorate_journal::SyncDelay;
use quorate_node::{
    Applied, Backup, FileCheck, FoundingError, HistoryStatus, Leadership, Node, NodeStatus,
    OrderError, Promoted,
};
use quorate_transport::{LaneStatus, LinkFault, TrafficDirection};
use tokio::sync::watch;

use super::Shard;
use super::leaderless::Leaderless;
use crate::KvStore;
use crate::server::admin::member::{Admin, FaultKind, FaultOrder, LinkFaultOrder};
use crate::server::admin::members::{MemberOrder, Ordered};
use crate::server::admin::order::{DirectOrder, PromoteOrder};
use crate::server::admin::overview::{Overview, voters};
use crate::server::config::ServerConfig;
use crate::store::{KvSnapshot, Observer, Reply};

/// A [`Node`] with the settings that its status shows.
#[derive(Clone, Debug)]
pub(crate) struct Backing {
    node: Node<KvStore>,
    policy: Policy,
    disk: SyncDelay,
    pub(crate) leaderless: Leaderless,
}

impl Backing {
    pub(crate) fn new(node: Node<KvStore>, config: &ServerConfig, disk: SyncDelay) -> Self {
        Self {
            node,
            policy: config.policy,
            disk,
            leaderless: Leaderless::default(),
        }
    }

    /// Returns the policy in force. Its replication mode is the one that was last set for all links, if they have the
    /// same.
    fn policy_over(&self, flows: &[LinkStatus]) -> Policy {
        let mut directions = flows.iter().map(|link| link.direction);
        let first = directions
            .next()
            .filter(|first| directions.all(|direction| direction == *first));
        Policy {
            strategy: first.unwrap_or(self.policy.strategy),
            ..self.policy
        }
    }

    async fn flows(&self) -> Vec<LinkStatus> {
        // A member that has stopped has none.
        self.node.replication_links().await.unwrap_or_default()
    }

    /// Returns frames and bytes sent to other members since the start, with headers and keepalives.
    fn traffic(&self) -> [(&'static str, String); 2] {
        let links = self.node.links();
        let sum = |what: fn(&LaneStatus) -> u64| links.iter().map(what).sum::<u64>().to_string();
        [
            ("frames_sent", sum(|link| link.frames_sent)),
            ("bytes_sent", sum(|link| link.bytes_sent)),
        ]
    }

    /// Returns the state of the links. A member counts as connected if all its lanes are.
    fn links(&self) -> String {
        let mut links = BTreeMap::new();
        for link in self.node.links() {
            let up = link.outgoing.connected_for.is_some();
            *links.entry(link.peer).or_insert(true) &= up;
        }
        let said = |(peer, up)| format!("{peer}={}", if up { "up" } else { "down" });
        links.into_iter().map(said).collect::<Vec<_>>().join(",")
    }
}

/// Returns when the last check of all files ended, in seconds since 1970, and which files were damaged.
fn file_check(check: &FileCheck) -> (String, String) {
    let since = check.completed.map(|at| at.duration_since(UNIX_EPOCH));
    let at = since.map_or_else(
        || "never".to_owned(),
        |since| since.unwrap_or_default().as_secs().to_string(),
    );
    let names: Vec<_> = check.damaged.iter().map(|file| &*file.name).collect();
    let damaged = if names.is_empty() {
        "none".to_owned()
    } else {
        names.join(",")
    };
    (at, damaged)
}

impl Shard for Backing {
    fn propose(
        &self,
        place: Option<(SessionId, u64)>,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<Reply>, RequestError>> + Send + use<> {
        // Clients of this protocol do not say which replies they have received. Old replies are removed by their
        // limits.
        let fate = self
            .node
            .propose_at(place.map(|(id, sequence)| (id, sequence, 0)), command);
        let node = self.node.clone();
        async move {
            match fate.await {
                // A full disk may be the reason that there is no leader, and the operator can change that.
                Err(RequestError::NotLeader { leader: None, .. }) if !has_room(&node) => {
                    Err(RequestError::NoRoom)
                }
                fate => fate,
            }
        }
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, RequestError> {
        self.node.open_session(ttl).await
    }

    async fn close_session(&self, session: SessionId) -> Result<(), RequestError> {
        self.node.close_session(session).await
    }

    fn read<R: Send + 'static>(
        &self,
        call: ReadOptions,
        query: impl FnOnce(&KvStore, Timestamp) -> R + Send + 'static,
    ) -> impl Future<Output = Result<(R, ReadStamp), RequestError>> + Send {
        self.node
            .read_in_time(call, move |store, stamp, now| (query(store, now), stamp))
    }

    fn is_leaderless(&self) -> bool {
        self.leaderless.get()
    }

    fn knows_leader(&self) -> bool {
        self.node.leadership().borrow().leader.is_some()
    }

    async fn observe(&self, observer: Arc<dyn Observer>) -> Result<(), RequestError> {
        self.node.inspect(|store, _| store.observe(observer)).await
    }
}

impl Admin for Backing {
    fn id(&self) -> NodeId {
        self.node.status().borrow().id
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.node.leadership()
    }

    fn peer_address(&self, id: NodeId) -> Option<String> {
        let link = self.node.links().into_iter().find(|link| link.peer == id);
        link.map(|link| link.address)
    }

    async fn fields(&self) -> Vec<(&'static str, String)> {
        // The digest is requested first, so that the status is at least as recent.
        let digest = self.node.digest().await;
        let look = |store: &KvStore, _| (store.dbsize(), store.expiring(), store.time());
        let store = self.node.inspect(look).await;
        let status = self.node.status().borrow().clone();
        let none = || "none".to_owned();
        let (applied, digest) = match digest {
            Ok(state) => (state.applied, format!("{:016x}", state.digest)),
            Err(_) => (status.applied, none()),
        };
        let (keys, keys_expiring, log_time) = match store {
            Ok((keys, expiring, time)) => (
                keys.to_string(),
                expiring.to_string(),
                time.as_millis().to_string(),
            ),
            Err(_) => (none(), none(), none()),
        };
        let compared = self.node.state_comparison();
        let since =
            |at: Option<Position>| at.map_or_else(|| "no".to_owned(), |at| format!("since {at}"));
        let (checked, damaged) = file_check(&self.node.file_check());
        let flows = self.flows().await;
        let policy = self.policy_over(&flows);
        let mut fields = vec![
            ("role", status.log.role.to_string()),
            ("epoch", status.log.epoch.to_string()),
            (
                "leader",
                status
                    .log
                    .leader
                    .map_or_else(none, |leader| leader.to_string()),
            ),
            ("members", voters(&status.configuration)),
            ("commit", status.log.committed.max(applied).to_string()),
            ("applied", applied.to_string()),
            ("digest", digest),
            ("state_differs", since(compared.differs_since)),
            ("state_disputed", since(compared.disputed_since)),
            (
                "returning",
                if compared.returning { "yes" } else { "no" }.to_owned(),
            ),
            ("files_checked", checked),
            ("files_damaged", damaged),
            ("policy", policy.to_string()),
            ("durability", status.journal.durability.to_string()),
            ("keys", keys),
            ("keys_expiring", keys_expiring),
            ("log_time", log_time),
            ("links", self.links()),
            ("replication", ways(&flows)),
            ("flows", ways(&flows)),
        ];
        fields.extend(Overview::of(&self.node).await.fields());
        fields.extend(history(&self.node.history()));
        fields.extend(details(&status));
        fields.extend(self.traffic());
        fields
    }

    async fn policy(&self) -> Vec<(&'static str, String)> {
        let flows = self.flows().await;
        vec![
            ("policy", self.policy_over(&flows).to_string()),
            ("flows", ways(&flows)),
        ]
    }

    fn direct(&self, order: DirectOrder) -> Result<(), RequestError> {
        self.node.set_replication_mode(order.peer, order.direction)
    }

    async fn found(&self) -> Result<(), FoundingError> {
        self.node.found().await
    }

    async fn promote(&self, order: PromoteOrder) -> Result<Promoted, OrderError> {
        self.node.promote(order.round, order.force).await
    }

    async fn order(&self, order: MemberOrder) -> Result<Ordered, OrderError> {
        match order {
            MemberOrder::Change(change) => {
                self.node.reconfigure(change).await.map(Ordered::Changed)
            }
            MemberOrder::Transfer(to) => self.node.transfer(to).await.map(Ordered::Transferred),
            MemberOrder::Snapshot => self.node.snapshot().await.map(Ordered::Taken),
        }
    }

    async fn members(&self) -> Vec<Vec<(&'static str, String)>> {
        Overview::of(&self.node).await.members()
    }

    async fn backup(&self) -> Result<Backup<KvSnapshot>, RequestError> {
        self.node.backup().await
    }

    fn peers(&self) -> Vec<NodeId> {
        let mut peers: Vec<_> = self.node.links().iter().map(|link| link.peer).collect();
        peers.sort_unstable();
        peers.dedup();
        peers
    }

    fn fault(&self, order: &FaultOrder) {
        match order {
            FaultOrder::Links(order) => self.fault_links(order),
            FaultOrder::Disk(delay) => self.disk.set(*delay),
            FaultOrder::State => {
                let damaged = self
                    .node
                    .read(ReadLevel::Local, |store, _| store.damage_next());
                tokio::spawn(damaged);
            }
        }
    }
}

impl Backing {
    fn fault_links(&self, order: &LinkFaultOrder) {
        let ways = [
            (order.inwards, TrafficDirection::In),
            (order.outwards, TrafficDirection::Out),
        ];
        let faults = self.node.faults();
        for peer in &order.peers {
            for (_, way) in ways.iter().filter(|(wanted, _)| *wanted) {
                match fault(order.kind) {
                    Some(fault) => faults.set(*peer, *way, fault),
                    None => faults.clear(*peer, *way),
                }
            }
        }
    }
}

/// Returns the replication modes, such as `2=push,3=auto:pull`: the configured mode, and the one in effect if it differs.
fn ways(flows: &[LinkStatus]) -> String {
    let way = |link: &LinkStatus| {
        let (direction, flow) = (link.direction.to_string(), link.flow.to_string());
        let in_force = if flow == direction {
            String::new()
        } else {
            format!(":{flow}")
        };
        format!("{}={direction}{in_force}", link.peer)
    };
    flows.iter().map(way).collect::<Vec<_>>().join(",")
}

fn has_room(node: &Node<KvStore>) -> bool {
    node.status().borrow().journal.has_room
}

/// Returns the place of the member in the history of its cluster.
fn history(status: &HistoryStatus) -> [(&'static str, String); 4] {
    let or = |text: Option<String>, none: &str| text.unwrap_or_else(|| none.to_owned());
    [
        ("history", or(status.id.map(|id| id.to_string()), "none")),
        ("cluster", status.cluster.to_string()),
        ("directory", status.standing.to_string()),
        ("waits_for", or(status.waits_for.clone(), "nothing")),
    ]
}

/// Returns the fields that help to diagnose a problem.
///
/// `room`, `parcels_lost` and `hand_overs` are former names, which scripts may read.
fn details(status: &NodeStatus) -> Vec<(&'static str, String)> {
    let NodeStatus {
        log,
        journal,
        load,
        health,
        ..
    } = status;
    let micros = |time: Option<Duration>| {
        time.map_or_else(|| "unknown".to_owned(), |time| time.as_micros().to_string())
    };
    let snapshot = status
        .snapshot
        .map_or(0, |snapshot| snapshot.position.get());
    let yes_no = |yes| if yes { "yes" } else { "no" }.to_owned();
    vec![
        ("id", status.id.to_string()),
        ("incarnation", format!("{:016x}", status.incarnation.get())),
        ("life", status.life.to_string()),
        ("leader_changes", status.leader_changes.to_string()),
        ("log_last", log.last.to_string()),
        ("log_durable", log.durable.to_string()),
        ("log_compacted", log.compacted.to_string()),
        ("log_bytes", log.bytes.to_string()),
        ("snapshot", snapshot.to_string()),
        ("journal_written", journal.written.to_string()),
        ("journal_durable", journal.durable.to_string()),
        (
            "journal_bytes_under_way",
            journal.bytes_under_way.to_string(),
        ),
        ("disk_full", yes_no(!journal.has_room)),
        ("room", yes_no(journal.has_room)),
        ("commands_open", load.commands_open.to_string()),
        ("command_bytes_open", load.command_bytes_open.to_string()),
        ("reads_open", load.reads_open.to_string()),
        ("backlog_bytes", load.backlog_bytes.to_string()),
        ("messages_lost", load.parcels_lost.to_string()),
        ("parcels_lost", load.parcels_lost.to_string()),
        ("parcels_malformed", load.parcels_malformed.to_string()),
        ("link_changes", status.link_changes.to_string()),
        ("disk_micros", micros(health.measured.disk)),
        ("link_micros", micros(health.measured.link)),
        ("leadership_transfers", health.hand_overs.to_string()),
        ("hand_overs", health.hand_overs.to_string()),
        (
            "last_hand_over",
            health
                .last
                .map_or_else(|| "none".to_owned(), |(to, why)| format!("to {to}: {why}")),
        ),
        (
            "entries_lost",
            status
                .entries_lost
                .map_or_else(|| "unknown".to_owned(), |count| count.to_string()),
        ),
    ]
}

/// Returns the fault for the transport. `None` ends it.
fn fault(kind: FaultKind) -> Option<LinkFault> {
    Some(match kind {
        FaultKind::Cut => LinkFault::cut(),
        FaultKind::Hold => LinkFault::hold(),
        FaultKind::Drop(share) => LinkFault::loss(share),
        FaultKind::Delay(by) => LinkFault::delay(by),
        FaultKind::Clear => return None,
    })
}
