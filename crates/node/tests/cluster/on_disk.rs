//! A state machine that keeps its state on disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, ClusterId, DiskState, MalformedSnapshot, NodeId, ReadLevel, RequestError,
    Restorer, StateMachine,
};
use quorate_node::{Node, NodeConfig, StartError, StopReason};
use quorate_raft::{Raft, RaftConfig};
use tokio::time::sleep;

use crate::harness::{status, until, within};

const HOUR: Duration = Duration::from_secs(3600);

/// Sum of all commands, in a file with the note behind it.
struct Sum {
    file: PathBuf,
    total: u64,
    note: Option<Bytes>,
    calls: Arc<Calls>,
    halted: bool,
}

/// Calls since a start.
#[derive(Default)]
struct Calls {
    apply: AtomicU64,
    snapshot: AtomicU64,
}

impl Sum {
    fn open(file: &Path, calls: &Arc<Calls>) -> Self {
        let saved = fs::read(file).unwrap_or_default();
        let sum = saved.first_chunk().copied().map(u64::from_le_bytes);
        Self {
            file: file.to_owned(),
            total: sum.unwrap_or(0),
            note: sum.map(|_| saved[8..].to_vec().into()),
            calls: Arc::clone(calls),
            halted: false,
        }
    }
}

impl StateMachine for Sum {
    type Reply = u64;
    type Snapshot = Option<Bytes>;

    fn apply(&mut self, _: ApplyContext, command: &[u8]) -> u64 {
        self.calls.apply.fetch_add(1, Relaxed);
        self.halted = command == b"fail";
        assert!(command != b"panic", "asked to");
        self.total += u64::from(command[0]);
        self.total
    }

    fn halted(&self) -> Option<&str> {
        self.halted.then_some("the database is broken")
    }

    fn disk_state(&mut self) -> Option<&mut dyn DiskState<Self>> {
        Some(self)
    }

    fn snapshot(&self) -> Option<Bytes> {
        self.calls.snapshot.fetch_add(1, Relaxed);
        Some(Bytes::copy_from_slice(&self.total.to_le_bytes()))
    }

    fn restore(_: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        unreachable!("`restorer` is there")
    }

    fn digest(&self) -> u64 {
        self.total
    }
}

impl DiskState<Self> for Sum {
    fn note(&self) -> Option<Bytes> {
        self.note.clone()
    }

    fn save(&mut self, note: &[u8]) -> Result<(), String> {
        let new = self.file.with_extension("new");
        let saved = fs::write(&new, [&self.total.to_le_bytes(), note].concat());
        let saved = saved.and_then(|()| fs::rename(new, &self.file));
        saved.map_err(|error| error.to_string())
    }

    fn restorer(&self) -> Restorer<Self> {
        let (file, calls) = (self.file.clone(), Arc::clone(&self.calls));
        Arc::new(move |chunks| {
            let chunk = chunks.next().ok_or(MalformedSnapshot("empty"))?;
            let _ = fs::remove_file(&file);
            let mut sum = Self::open(&file, &calls);
            sum.total = u64::from_le_bytes(chunk[..].try_into().unwrap());
            Ok(sum)
        })
    }
}

/// Starts a cluster of one member.
async fn start(dir: &Path) -> Result<(Node<Sum>, Arc<Calls>), StartError> {
    start_member(dir, NodeId(1), &[(NodeId(1), String::new())]).await
}

/// Starts a member. It takes a snapshot after every 64 KiB of commands.
async fn start_member(
    dir: &Path,
    id: NodeId,
    members: &[(NodeId, String)],
) -> Result<(Node<Sum>, Arc<Calls>), StartError> {
    let mut config = NodeConfig::new(ClusterId(7), id, dir.join("journal"));
    config.journal.segment_bytes = 1 << 20;
    config.journal.record_bytes_max = 512 << 10;
    config.journal.reserve_bytes = 64 << 10;
    config.replica.command_bytes_max = 128 << 10;
    config.replica.snapshot_every_bytes = 64 << 10;
    config.links.timing.redial_max = Duration::from_millis(100);
    let known = members.iter().filter(|(_, address)| !address.is_empty());
    config.peers.extend(known.cloned());
    let voters: Vec<_> = members.iter().map(|(id, _)| *id).collect();
    let mut raft = RaftConfig::new(id, &voters);
    raft.append_bytes_max = 64 << 10;
    let (file, calls) = (dir.join("sum"), Arc::<Calls>::default());
    let open = {
        let calls = Arc::clone(&calls);
        move || Sum::open(&file, &calls)
    };
    let node = Node::start::<Raft>(config, raft, open).await?;
    Ok((node, calls))
}

/// Adds `count` to the sum, with 4 KiB for each command. Repeats what a busy member refuses.
async fn add(node: &Node<Sum>, mut count: usize) {
    let command = || vec![1; 4 << 10].into();
    while count > 0 {
        let pending: Vec<_> = (0..count).map(|_| node.propose(command())).collect();
        // The commands were rejected at the same time, so their waits do not add up.
        let mut wait = Duration::ZERO;
        for fate in pending {
            match within(fate).await {
                Ok(_) => count -= 1,
                Err(RequestError::Overloaded { retry_after }) => wait = wait.max(retry_after),
                Err(failure) => panic!("{failure}"),
            }
        }
        sleep(wait).await;
    }
}

async fn sum(node: &Node<Sum>) -> u64 {
    let read = node.read(ReadLevel::Linearizable, |state, _| state.total);
    within(read).await.unwrap()
}

#[tokio::test]
async fn a_state_on_disk_continues_where_it_was_saved() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = start(dir.path()).await.unwrap();
    let session = within(node.open_session(HOUR)).await.unwrap();
    let call = (session, 1, 0);
    for sum in 1..=4 {
        let reply = within(node.propose("\u{1}".into())).await.unwrap().reply;
        assert_eq!(reply, sum);
    }
    let first = within(node.propose_in(call, "\u{1}".into())).await.unwrap();
    node.stop().await;

    let (node, calls) = start(dir.path()).await.unwrap();
    let again = within(node.propose_in(call, "\u{1}".into())).await.unwrap();
    assert_eq!((again.position, again.reply), (first.position, 5));
    assert_eq!(sum(&node).await, 5);
    assert_eq!(calls.apply.load(Relaxed), 0, "nothing is repeated");
    let saved = fs::read(dir.path().join("sum")).unwrap();
    for _ in 0..3 {
        within(node.propose("\u{1}".into())).await.unwrap();
    }
    let mut backup = within(node.backup()).await.unwrap();
    let chunks = std::iter::from_fn(|| backup.next_chunk(1024));
    assert!(chunks.last().unwrap().ends_with(&8_u64.to_le_bytes()));
    node.stop().await;

    // As after a crash: the state is older than the journal, and the rest is applied again.
    fs::write(dir.path().join("sum"), saved).unwrap();
    let (node, calls) = start(dir.path()).await.unwrap();
    assert_eq!(sum(&node).await, 8);
    assert_eq!(calls.apply.load(Relaxed), 3);
    within(node.snapshot()).await.unwrap();
    node.stop().await;

    // Without its own state, the machine begins with the snapshot that was ordered.
    fs::remove_file(dir.path().join("sum")).unwrap();
    let (node, calls) = start(dir.path()).await.unwrap();
    assert_eq!(sum(&node).await, 8);
    assert_eq!(calls.apply.load(Relaxed), 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_state_on_disk_is_copied_only_for_others() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = [1, 2, 3].map(|id| (NodeId(id), String::new()));
    let mut started = Vec::new();
    for index in 0..3 {
        let id = members[index].0;
        let (node, calls) = start_member(&dir.path().join(id.to_string()), id, &members)
            .await
            .unwrap();
        node.address().clone_into(&mut members[index].1);
        for (other, _) in &started {
            Node::set_peer(other, id, node.address());
        }
        started.push((node, calls));
    }
    add(&started[0].0, 3).await;
    let (third, _) = started.pop().unwrap();
    let last = status(&third).log.last;
    third.stop().await;

    // The log is compacted up to the snapshot before the newest one.
    add(&started[0].0, 100).await;
    for (node, _) in &started {
        until(node, |status| status.snapshot.is_some()).await;
    }
    add(&started[0].0, 100).await;
    for (node, calls) in &started {
        until(node, |status| status.log.compacted > last).await;
        assert_eq!(calls.snapshot.load(Relaxed), 0, "nobody needs a copy");
    }
    let copied = |(_, calls): &(_, Arc<Calls>)| calls.snapshot.load(Relaxed);
    let (third, calls) = start_member(&dir.path().join("3"), NodeId(3), &members)
        .await
        .unwrap();
    for (other, _) in &started {
        Node::set_peer(other, NodeId(3), third.address());
    }
    assert_eq!(sum(&third).await, 203);
    assert!(calls.apply.load(Relaxed) < 200, "a part came as a copy");
    assert!(started.iter().map(copied).sum::<u64>() > 0);
    third.stop().await;
    for (node, _) in started {
        node.stop().await;
    }
}

#[tokio::test]
async fn a_member_that_has_lost_its_state_on_disk_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = start(dir.path()).await.unwrap();
    add(&node, 40).await;
    until(&node, |status| status.snapshot.is_some()).await;
    node.stop().await;
    fs::remove_file(dir.path().join("sum")).unwrap();
    let refused = start(dir.path()).await.map(|_| ()).unwrap_err();
    let said = refused.to_string();
    assert!(said.contains("missing there, or an older copy"), "{said}");
    assert_eq!(refused.exit_code(), 65);
}

#[tokio::test]
async fn a_state_ahead_of_the_journal_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = start(dir.path()).await.unwrap();
    within(node.propose("\u{1}".into())).await.unwrap();
    node.stop().await;
    fs::remove_dir_all(dir.path().join("journal")).unwrap();
    let refused = start(dir.path()).await.map(|_| ()).unwrap_err();
    let said = refused.to_string();
    assert!(said.contains("the journal is an older copy"), "{said}");
    assert_eq!(refused.exit_code(), 78);
}

#[tokio::test]
async fn an_error_while_applying_ends_the_member_with_a_reason() {
    let expected = [
        ("fail", "the database is broken"),
        ("panic", "the state machine panicked: asked to"),
    ];
    for (command, reason) in expected {
        let dir = tempfile::tempdir().unwrap();
        let (node, _) = start(dir.path()).await.unwrap();
        within(node.propose("\u{1}".into())).await.unwrap();
        within(node.propose(command.into())).await.unwrap_err();
        assert!(matches!(within(node.stopped()).await, StopReason::Aborted));
        assert_eq!(node.halted().unwrap().reason, reason);
    }
}
