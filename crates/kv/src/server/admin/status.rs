//! Status of a member, and its fields in `QUORATE STATUS`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use quorate_core::{Configuration, LinkStatus, NodeId, Policy, Position, StateMachine, Timestamp};
use quorate_node::{CopyStatus, Digest, HistoryStatus, Node, PeerProgress};
use quorate_placement::{Health, LogState};
use quorate_transport::LaneStatus;

use super::health::{Diagnosis, describe_fetch};
use super::overview::{client_address, peer_address};
use crate::KvStore;
use crate::catalog::ShardId;
use crate::server::shard::address::ClientAddress;

/// Names and values in display order.
pub(crate) type Fields = Vec<(&'static str, String)>;

/// Everything that a member knows about itself and the others.
pub(crate) struct Status {
    pub(crate) node: CopyStatus,
    pub(crate) configuration: Arc<Configuration>,
    /// Shard that the next step has to name.
    pub(super) shard: ShardId,
    /// Policy in force. Its replication mode is that of all links, if they have the same.
    pub(crate) policy: Policy,
    /// `None` if the member is overloaded or has stopped, as `store` is.
    digest: Option<Digest>,
    pub(crate) store: Option<StoreStatus>,
    history: HistoryStatus,
    modes: Vec<LinkStatus>,
    lanes: Vec<LaneStatus>,
    /// Progress of the other members. Empty unless this member leads.
    pub(super) progress: BTreeMap<NodeId, PeerProgress>,
    /// Addresses of each member: for members, and for clients.
    pub(crate) addresses: BTreeMap<NodeId, (Option<String>, Option<ClientAddress>)>,
}

/// Size and time of the store.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StoreStatus {
    pub(crate) keys: u64,
    pub(crate) expiring: u64,
    /// Length of a snapshot, in bytes.
    pub(crate) bytes: u64,
    /// Estimate of the memory that keys and values take, in bytes.
    pub(super) memory_bytes: u64,
    time: Timestamp,
    pub(super) has_catalog: bool,
}

impl StoreStatus {
    pub(crate) async fn of(node: &Node<KvStore>) -> Option<Self> {
        let look = |store: &KvStore, _| Self {
            keys: store.dbsize(),
            expiring: store.expiring(),
            bytes: store.snapshot_bytes().unwrap_or_default(),
            memory_bytes: store.memory_bytes(),
            time: store.time(),
            has_catalog: store.catalog().is_some(),
        };
        node.inspect(look).await.ok()
    }
}

impl Status {
    /// Asks `node`, which was started with `policy`.
    pub(crate) async fn of(node: &Node<KvStore>, policy: Policy) -> Self {
        // All at once, because each waits for a turn of the member, which is slow under overload.
        let (digest, store, modes, progress) = tokio::join!(
            node.digest(),
            StoreStatus::of(node),
            node.replication_links(),
            node.peers(),
        );
        // A member that has stopped has none of them.
        let (digest, modes, progress) = (
            digest.ok(),
            modes.unwrap_or_default(),
            progress.unwrap_or_default(),
        );
        // This comes last, so that it is at least as recent as the digest.
        let (mut status, configuration) = node.describe();
        let history = history(node);
        status.history = Some(history.clone());
        let first = modes.first().map(|link| link.direction);
        let common = first.filter(|first| modes.iter().all(|link| link.direction == *first));
        let ids = configuration.members().iter().map(|member| member.id);
        let addresses = ids.map(|id| (id, (peer_address(node, id), client_address(node, id))));
        Self {
            addresses: addresses.collect(),
            node: status,
            configuration,
            shard: ShardId::FIRST,
            policy: Policy {
                strategy: common.unwrap_or(policy.strategy),
                ..policy
            },
            digest,
            store,
            history,
            modes,
            lanes: node.links(),
            progress: progress.into_iter().map(|peer| (peer.id, peer)).collect(),
        }
    }

    fn applied(&self) -> Position {
        self.digest.map_or(self.node.applied, |state| state.applied)
    }

    pub(crate) fn commit(&self) -> Position {
        self.node.log.committed.max(self.applied())
    }

    /// Returns for each peer whether all its lanes are connected.
    pub(crate) fn links(&self) -> BTreeMap<NodeId, bool> {
        let mut links = BTreeMap::new();
        for lane in &self.lanes {
            *links.entry(lane.peer).or_insert(true) &= lane.outgoing.connected_for.is_some();
        }
        links
    }

    /// Returns the fields of `QUORATE POLICY`.
    pub(crate) fn policy_fields(&self) -> Fields {
        vec![("policy", self.policy.to_string()), ("flows", self.modes())]
    }

    /// Returns the fields of `QUORATE STATUS`.
    pub(crate) fn fields(&self, view: &Health) -> Fields {
        let Self {
            node,
            store,
            history,
            ..
        } = self;
        let since = |at: Option<Position>| or(at.map(|at| format!("since {at}")), "no");
        let checked = node
            .files_checked_at
            .map(|at| at.duration_since(UNIX_EPOCH));
        let checked = checked.map(|since| since.unwrap_or_default().as_secs());
        let damaged = joined(&node.damaged_files);
        let digest = self.digest.map(|state| format!("{:016x}", state.digest));
        let links = self.links().into_iter();
        let links = links.map(|(id, up)| format!("{id}={}", if up { "up" } else { "down" }));
        let mut fields = vec![
            ("role", node.log.role.to_string()),
            ("epoch", node.log.epoch.to_string()),
            ("leader", or(node.log.leader, "none")),
            ("members", joined(self.configuration.voters())),
            ("commit", self.commit().to_string()),
            ("applied", self.applied().to_string()),
            ("digest", or(digest, "none")),
            ("state_differs", since(node.differs_since)),
            ("state_disputed", since(node.disputed_since)),
            ("returning", yes_no(node.is_returning)),
            ("files_checked", or(checked, "never")),
            (
                "files_damaged",
                or(Some(damaged).filter(|it| !it.is_empty()), "none"),
            ),
            ("policy", self.policy.to_string()),
            ("durability", node.journal.durability.to_string()),
            ("keys", or(store.map(|it| it.keys), "none")),
            ("keys_expiring", or(store.map(|it| it.expiring), "none")),
            ("log_time", or(store.map(|it| it.time.as_millis()), "none")),
            ("links", joined(links)),
            ("replication", self.modes()),
            ("flows", self.modes()),
        ];
        fields.extend(self.configuration_fields());
        fields.extend([
            ("history", or(history.id, "none")),
            ("cluster", history.cluster.to_string()),
            ("directory", history.standing.to_string()),
            ("waits_for", or(history.waits_for.as_ref(), "nothing")),
        ]);
        fields.extend(self.details());
        let sum = |what: fn(&LaneStatus) -> u64| self.lanes.iter().map(what).sum::<u64>();
        let state = LogState::of(node.clone(), Arc::clone(&self.configuration));
        let health = Diagnosis::of(&view.findings_of_copy(self.shard.into(), self.policy, &state));
        fields.extend([
            ("frames_sent", sum(|lane| lane.frames_sent).to_string()),
            ("bytes_sent", sum(|lane| lane.bytes_sent).to_string()),
            ("version", env!("CARGO_PKG_VERSION").to_owned()),
            ("snapshot_fetch", or(node.fetch.map(describe_fetch), "none")),
            ("health", health.name.to_owned()),
            ("next_step", health.next_step),
        ]);
        if store.is_some_and(|it| it.has_catalog) {
            fields.push(("catalog", yes_no(true)));
        }
        fields
    }

    /// Returns the replication modes, such as `2=push,3=auto:pull`: the configured mode, and the one
    /// in effect if it differs.
    fn modes(&self) -> String {
        joined(self.modes.iter().map(|link| {
            let (peer, set, used) = (link.peer, link.direction.to_string(), link.flow.to_string());
            if set == used {
                format!("{peer}={set}")
            } else {
                format!("{peer}={set}:{used}")
            }
        }))
    }

    /// Returns the fields that help to diagnose a problem.
    ///
    /// `room`, `parcels_lost` and `hand_overs` repeat other fields. The manual shows them.
    fn details(&self) -> Fields {
        let status = &self.node;
        let CopyStatus {
            log,
            journal,
            counters,
            measured,
            ..
        } = status;
        let micros = |time: Option<Duration>| or(time.map(|time| time.as_micros()), "unknown");
        let transfer = counters
            .last_transfer
            .map(|(to, why)| format!("to {to}: {why}"));
        vec![
            ("id", status.id.to_string()),
            ("incarnation", format!("{:016x}", status.incarnation.get())),
            ("life", status.life.to_string()),
            ("leader_changes", status.leader_changes.to_string()),
            ("log_last", log.last.to_string()),
            ("log_durable", log.durable.to_string()),
            ("log_compacted", log.compacted.to_string()),
            ("log_bytes", log.bytes.to_string()),
            ("snapshot", or(status.snapshot.map(|it| it.position), "0")),
            ("journal_written", journal.written.to_string()),
            ("journal_durable", journal.durable.to_string()),
            (
                "journal_bytes_under_way",
                journal.bytes_under_way.to_string(),
            ),
            ("disk_full", yes_no(status.is_disk_full)),
            ("room", yes_no(!status.is_disk_full)),
            ("memory_full", yes_no(status.is_memory_full)),
            ("commands_open", status.commands_open.to_string()),
            ("command_bytes_open", status.command_bytes_open.to_string()),
            ("reads_open", status.reads_open.to_string()),
            ("backlog_bytes", status.backlog_bytes.to_string()),
            ("messages_lost", counters.messages_lost.to_string()),
            ("parcels_lost", counters.messages_lost.to_string()),
            ("parcels_malformed", counters.messages_malformed.to_string()),
            ("link_changes", counters.link_changes.to_string()),
            ("disk_micros", micros(measured.disk)),
            ("link_micros", micros(measured.link)),
            ("leadership_transfers", counters.transfers.to_string()),
            ("hand_overs", counters.transfers.to_string()),
            ("last_hand_over", or(transfer, "none")),
            ("entries_lost", or(counters.entries_lost, "unknown")),
        ]
    }
}

/// Returns a value as text, or the word for its absence.
pub(crate) fn or(value: Option<impl ToString>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |value| value.to_string())
}

pub(crate) fn yes_no(yes: bool) -> String {
    if yes { "yes" } else { "no" }.to_owned()
}

pub(crate) fn joined(all: impl IntoIterator<Item: ToString>) -> String {
    let all: Vec<_> = all.into_iter().map(|one| one.to_string()).collect();
    all.join(",")
}

/// Returns the history of the member, with the server's flags in what it waits for.
pub(crate) fn history(node: &Node<KvStore>) -> HistoryStatus {
    let mut history = node.history();
    if let Some(waits_for) = &mut history.waits_for
        && let Some(refusal) = node.refusals().pop()
    {
        // An empty member has no keeper whose health could say so.
        *waits_for = format!("{refusal}. So {waits_for}");
    }
    history.waits_for = history.waits_for.as_deref().map(crate::config::with_flags);
    history
}
