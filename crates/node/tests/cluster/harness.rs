//! Cluster in one process. Every member has its own directory and port.
//!
//! The tests of `quorate-runtime-sim` use this file too, with directories on a simulated disk.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{
    ApplyContext, ClusterId, MalformedSnapshot, NodeId, Position, ReadLevel, RequestError,
    RoleKind, SnapshotSource, StateMachine,
};
use quorate_node::{Applied, Digest, Node, NodeConfig, NodeStatus, StartError};
use quorate_raft::{Raft, RaftConfig};
use tokio::time::{Instant, sleep, timeout};

use super::{TempDir, temp_dir};

/// Time limit for every step of a test.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Name of a counter whose increment takes two milliseconds.
///
/// The log makes batches of at most four kilobytes, which hold sixteen of these commands.
pub(crate) const SLOW: &[u8] = &[b's'; 256];

/// Name of a counter whose increment takes several election timeouts.
pub(crate) const STALLING: &str = "stall";

/// State machine with named counters. A command is a name. It increments that counter and returns the new value.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    counts: BTreeMap<Bytes, u64>,
    digest: u64,
}

impl Counters {
    pub(crate) fn count(&self, name: &[u8]) -> u64 {
        self.counts.get(name).copied().unwrap_or(0)
    }

    pub(crate) fn counts(&self) -> BTreeMap<Bytes, u64> {
        self.counts.clone()
    }
}

impl StateMachine for Counters {
    type Reply = u64;
    type Snapshot = Copied;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> u64 {
        if command == SLOW {
            std::thread::sleep(Duration::from_millis(2));
        }
        if command == STALLING.as_bytes() {
            std::thread::sleep(Duration::from_secs(2));
        }
        let count = self
            .counts
            .entry(Bytes::copy_from_slice(command))
            .or_default();
        *count += 1;
        let mixed = self.digest.rotate_left(5) ^ at.position.0 ^ command.len() as u64;
        self.digest = mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        *count
    }

    fn snapshot(&self) -> Copied {
        let mut head = BytesMut::new();
        head.put_u64(self.digest);
        let chunks = self.counts.iter().map(|(name, count)| {
            let mut chunk = BytesMut::new();
            chunk.put_u64(*count);
            chunk.extend_from_slice(name);
            chunk.freeze()
        });
        Copied(
            std::iter::once(head.freeze())
                .chain(chunks)
                .collect::<Vec<_>>()
                .into_iter(),
        )
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        let malformed = MalformedSnapshot("cut");
        let number = |bytes: &Bytes| bytes.first_chunk().copied().map(u64::from_be_bytes);
        let head = chunks.next().ok_or(malformed.clone())?;
        let digest = number(&head).ok_or(malformed.clone())?;
        let mut counts = BTreeMap::new();
        for chunk in chunks {
            counts.insert(chunk.slice(8..), number(&chunk).ok_or(malformed.clone())?);
        }
        Ok(Self { counts, digest })
    }

    fn digest(&self) -> u64 {
        self.digest
    }
}

/// Snapshot of the state, copied when it is taken.
pub(crate) struct Copied(std::vec::IntoIter<Bytes>);

impl SnapshotSource for Copied {
    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        self.0.next()
    }
}

pub(crate) type Member = Node<Counters>;

/// Function that changes the default config of a member before it starts.
pub(crate) type Tune = fn(&mut NodeConfig, &mut RaftConfig);

pub(crate) struct Cluster {
    pub(crate) members: BTreeMap<NodeId, Member>,
    voters: Vec<NodeId>,
    dir: TempDir,
    tune: Tune,
}

impl Cluster {
    pub(crate) async fn start(size: u64) -> Self {
        Self::start_tuned(size, |_, _| {}).await
    }

    pub(crate) async fn start_tuned(size: u64, tune: Tune) -> Self {
        let mut this = Self {
            members: BTreeMap::new(),
            voters: (1..=size).map(NodeId).collect(),
            dir: temp_dir(),
            tune,
        };
        for id in this.voters.clone() {
            this.start_member(id).await.unwrap();
        }
        this
    }

    /// Sets the founders of the members that are started next.
    pub(crate) fn set_voters(&mut self, size: u64) {
        self.voters = (1..=size).map(NodeId).collect();
    }

    pub(crate) fn dir(&self, id: NodeId) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// Returns the configs with which the cluster starts a member.
    pub(crate) fn configs(&self, id: NodeId) -> (NodeConfig, RaftConfig) {
        let mut config = NodeConfig::new(ClusterId(7), id, self.dir(id));
        // Small segments are created quickly.
        config.journal.segment_bytes = 1 << 20;
        config.journal.record_bytes_max = 512 << 10;
        config.journal.reserve_bytes = 64 << 10;
        config.replica.command_bytes_max = 128 << 10;
        config.replica.chunk_bytes = 64 << 10;
        config.links.timing.redial_max = Duration::from_millis(100);
        for (peer, member) in &self.members {
            config.peers.insert(*peer, member.address().to_owned());
        }
        let mut raft = RaftConfig::new(id, &self.voters);
        raft.append_bytes_max = 128 << 10;
        raft.seed = 42;
        (self.tune)(&mut config, &mut raft);
        (config, raft)
    }

    /// Starts a member and tells the others its address.
    pub(crate) async fn start_member(&mut self, id: NodeId) -> Result<Member, StartError> {
        let (config, raft) = self.configs(id);
        let node = Node::start::<Raft>(config, raft, Counters::default).await?;
        self.introduce(id, node.clone());
        Ok(node)
    }

    pub(crate) fn introduce(&mut self, id: NodeId, node: Member) {
        for member in self.members.values() {
            member.set_peer(id, node.address());
        }
        self.members.insert(id, node);
    }

    pub(crate) async fn stop_member(&mut self, id: NodeId) -> Member {
        let node = self.members.remove(&id).unwrap();
        node.stop().await;
        node
    }

    pub(crate) fn member(&self, id: NodeId) -> &Member {
        &self.members[&id]
    }

    /// Waits for a leader that all running members follow.
    pub(crate) async fn leader(&self) -> NodeId {
        within(async {
            loop {
                let statuses = self.members.values().map(status);
                let leaders: Vec<_> = statuses
                    .map(|status| (status.log.leader, status.log.epoch))
                    .collect();
                if let Some(leader) = leaders[0].0
                    && leaders.iter().all(|other| *other == leaders[0])
                    && self
                        .members
                        .get(&leader)
                        .is_some_and(|node| status(node).log.role == RoleKind::Leader)
                {
                    return leader;
                }
                sleep(Duration::from_millis(5)).await;
            }
        })
        .await
    }

    pub(crate) async fn follower(&self) -> NodeId {
        let leader = self.leader().await;
        *self.members.keys().find(|id| **id != leader).unwrap()
    }

    /// Waits until all members have applied the same entries, and compares their digests.
    pub(crate) async fn agree(&self) -> Digest {
        within(async {
            loop {
                let mut digests = Vec::new();
                for member in self.members.values() {
                    digests.push(member.digest().await.unwrap());
                }
                let applied = digests[0].applied;
                if digests.iter().all(|digest| digest.applied == applied) {
                    assert!(
                        digests
                            .iter()
                            .all(|digest| digest.digest == digests[0].digest),
                        "equal positions, other states: {digests:?}"
                    );
                    return digests[0];
                }
                sleep(Duration::from_millis(10)).await;
            }
        })
        .await
    }

    pub(crate) async fn stop(self) {
        for member in self.members.into_values() {
            member.stop().await;
        }
    }
}

pub(crate) fn status<S: StateMachine>(member: &Node<S>) -> NodeStatus {
    member.status().borrow().clone()
}

/// Waits for `future`, and fails the test after [`PATIENCE`].
pub(crate) async fn within<T>(future: impl Future<Output = T>) -> T {
    timeout(PATIENCE, future).await.expect("it takes too long")
}

/// Waits until a member's status satisfies `what`.
pub(crate) async fn until<S: StateMachine>(
    member: &Node<S>,
    what: impl FnMut(&NodeStatus) -> bool,
) {
    let mut changes = member.status();
    let Ok(reached) = timeout(PATIENCE, changes.wait_for(what)).await else {
        panic!("it takes too long: {:?}", status(member));
    };
    reached.unwrap();
}

pub(crate) async fn increment(
    member: &Member,
    name: &'static str,
) -> Result<Applied<u64>, RequestError> {
    within(member.propose(Bytes::from_static(name.as_bytes()))).await
}

/// Increments a counter until it succeeds, for tests that accept repeated increments.
pub(crate) async fn increment_surely(member: &Member, name: &'static str) -> Applied<u64> {
    let until = Instant::now() + PATIENCE;
    loop {
        match increment(member, name).await {
            Ok(applied) => return applied,
            Err(failure) => assert!(Instant::now() < until, "{failure}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) async fn count(
    member: &Member,
    level: ReadLevel,
    name: &'static str,
) -> (u64, Position) {
    let read = member.read(level, move |state, stamp| {
        assert_eq!(stamp.level, level);
        (state.count(name.as_bytes()), stamp.applied)
    });
    within(read).await.unwrap()
}
