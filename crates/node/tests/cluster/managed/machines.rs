//! State machines with their own snapshots, and with versions.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use quorate_core::{
    ApplyContext, Encoding, ErrorKind, MalformedSnapshot, NodeId, ReadLevel, SnapshotSource,
    StateMachine, TypedStateMachine, decode_command,
};
use quorate_node::{Cluster, ClusterConfig, ClusterMachine, Queryable, TestCluster};
use serde::{Deserialize, Serialize};

use super::{eventually, soon, spec};

/// All commands. Each is one chunk of a snapshot.
#[derive(Default)]
struct Rows {
    rows: Vec<Bytes>,
    /// Name of the log, which is no part of the state.
    name: String,
}

struct RowsSnapshot(std::vec::IntoIter<Bytes>);

impl SnapshotSource for RowsSnapshot {
    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        self.0.next()
    }
}

impl StateMachine for Rows {
    type Reply = bool;
    type Snapshot = RowsSnapshot;

    fn apply(&mut self, _: ApplyContext, row: &[u8]) -> bool {
        self.rows.push(Bytes::copy_from_slice(row));
        true
    }

    fn reject(&self, row: &[u8]) -> Option<bool> {
        row.is_empty().then_some(false)
    }

    fn snapshot(&self) -> RowsSnapshot {
        RowsSnapshot(self.rows.clone().into_iter())
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Ok(Self {
            rows: chunks.collect(),
            name: String::new(),
        })
    }

    fn on_replace(&mut self, former: &mut Self) {
        self.name = std::mem::take(&mut former.name);
    }

    fn digest(&self) -> u64 {
        self.rows.len() as u64
    }
}

impl ClusterMachine for Rows {
    type Query = ();
    type Answer = (String, Vec<usize>);

    fn answer_query(&self, (): ()) -> Self::Answer {
        (
            self.name.clone(),
            self.rows.iter().map(Bytes::len).collect(),
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_on_bytes_keeps_its_chunks_in_backups_and_learns_its_name() {
    let rows = |config: ClusterConfig| {
        config.machine_with("rows", |log| Rows {
            rows: Vec::new(),
            name: log.name.clone(),
        })
    };
    let mut cluster = TestCluster::start(4, rows).await.unwrap();
    let host = cluster.host(1).clone();
    let log = host
        .create::<Rows>("a", spec("paxos").hosts([NodeId(4)]))
        .await
        .unwrap();
    let sizes = vec![1, 900_000, 900_000, 2, 900_000];
    for size in &sizes {
        assert!(log.propose(vec![7; *size]).await.unwrap().reply);
    }
    assert!(!log.propose("").await.unwrap().reply);
    let dir = tempfile::tempdir().unwrap();
    let file = |name| dir.path().join(name);
    host.backup("a", ReadLevel::Linearizable, file("a"))
        .await
        .unwrap();
    eventually(async || cluster.host(4).rewrite_snapshots().await.is_ok()).await;
    cluster.stop(4).await;
    let empty = || Rows {
        rows: Vec::new(),
        name: "a".to_owned(),
    };
    let stopped = Cluster::backup_stopped(&cluster.dir(4), "a", empty, file("b")).unwrap();
    assert_eq!(stopped.state.machine().name, "a");
    for name in ["a", "b"] {
        let restored = soon(host.restore_replacing::<Rows>(name, spec("raft"), file(name)));
        restored.await.unwrap();
        let log = cluster.host(2).log::<Rows>(name).await.unwrap();
        assert_eq!(
            log.query(&()).await.unwrap().reply,
            (name.to_owned(), sizes.clone())
        );
    }
    cluster.shutdown().await;
}

/// Version in force, in release `N` of a program. A command is the version that it needs.
#[derive(Clone, Serialize, Deserialize)]
struct Release<const N: u16>(u16);

impl<const N: u16> TypedStateMachine for Release<N> {
    type Command = u16;
    type Reply = u16;

    const VERSION: u16 = N;

    fn apply(&mut self, _: ApplyContext, _: u16) -> u16 {
        self.0
    }

    fn version_in_force(&self) -> u16 {
        self.0
    }

    fn on_switch(&mut self, _: ApplyContext, version: u16) {
        self.0 = version;
    }

    fn version_of(command: &u16) -> u16 {
        *command
    }

    fn upgrade(_: u16, state: &[u8]) -> Result<Self, MalformedSnapshot> {
        decode_command(state).ok_or(MalformedSnapshot("no number"))
    }
}

impl<const N: u16> Queryable for Release<N> {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

fn release<const N: u16>(config: ClusterConfig) -> ClusterConfig {
    config.machine("k", || Release::<N>(1))
}

async fn install<const N: u16>(cluster: &mut TestCluster, id: u64) {
    cluster.set_program(release::<N>);
    soon(cluster.restart(id).await.unwrap().until_settled())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_call_switches_all_logs_also_later_ones_and_the_health_names_older_hosts() {
    let mut cluster = TestCluster::start(3, release::<1>).await.unwrap();
    let first = cluster
        .host(1)
        .create::<Release<1>>("a", spec("raft"))
        .await
        .unwrap();
    let dir = tempfile::tempdir().unwrap();
    let backups = ["before", "after"].map(|name| (name, dir.path().join(name)));
    cluster
        .host(1)
        .backup("a", ReadLevel::Linearizable, &backups[0].1)
        .await
        .unwrap();
    install::<2>(&mut cluster, 1).await;
    // The logs that it leads must not get its later version.
    install::<3>(&mut cluster, 2).await;
    let host = cluster.host(1).clone();
    let says =
        async |words| eventually(async || host.health().await.to_string().contains(words)).await;
    assert!(!host.switch_version::<Release<2>>().await.unwrap());
    says("to version 2 waits until that runs on host 3").await;
    assert_eq!(
        first.execute(&2).await.unwrap_err().kind(),
        ErrorKind::Version
    );

    install::<2>(&mut cluster, 3).await;
    eventually(async || first.execute(&2).await.is_ok()).await;
    assert!(host.switch_version::<Release<2>>().await.unwrap());
    host.backup("a", ReadLevel::Linearizable, &backups[1].1)
        .await
        .unwrap();
    cluster.stop(3).await;
    let mut later = Vec::new();
    for policy in ["paxos", "primary-backup"] {
        later.push(
            host.create::<Release<2>>(policy, spec(policy).hosts([2, 1].map(NodeId)))
                .await,
        );
    }
    for (name, file) in backups {
        later.push(soon(host.restore(name, spec("raft"), file)).await);
    }
    for log in later {
        assert_eq!(log.unwrap().execute(&2).await.unwrap().reply, 2);
    }

    cluster.set_program(release::<1>);
    let older = cluster
        .restart(3)
        .await
        .unwrap()
        .switch_version::<Release<1>>();
    assert_eq!(older.await.unwrap_err().kind(), ErrorKind::Refused);
    says("version 2 of \"k\" is in force: install it on host 3").await;
    install::<2>(&mut cluster, 3).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_is_made_after_the_switch_runs_no_command_as_the_former_version() {
    let cluster = TestCluster::start(3, release::<2>).await.unwrap();
    let host = cluster.host(1);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let old = host
        .create::<Release<2>>("old", spec("raft"))
        .await
        .unwrap();
    assert_eq!(old.execute(&1).await.unwrap().reply, 1);
    host.backup("old", ReadLevel::Linearizable, &file)
        .await
        .unwrap();
    eventually(async || host.switch_version::<Release<2>>().await.unwrap()).await;
    assert_eq!(old.execute(&1).await.unwrap().reply, 2);

    // Both versions know the command 1, so only the catalog says that it has to wait.
    for policy in ["raft", "paxos", "primary-backup"] {
        let created = host.create::<Release<2>>(policy, spec(policy)).await;
        assert_eq!(created.unwrap().execute(&1).await.unwrap().reply, 2);
        let restored =
            soon(host.restore_replacing::<Release<2>>(policy, spec(policy), &file)).await;
        assert_eq!(restored.unwrap().execute(&1).await.unwrap().reply, 2);
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_rewritten_snapshots_a_machine_may_get_attributes_that_postcard_cannot_read() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Plain {
        text: String,
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        plain: Plain,
    }

    /// The last command.
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Last<T, const IS_CBOR: bool>(T);

    trait Value: Clone + Serialize + serde::de::DeserializeOwned + Send + 'static {}
    impl Value for Plain {}
    impl Value for Flat {}

    impl<T: Value, const IS_CBOR: bool> TypedStateMachine for Last<T, IS_CBOR> {
        type Command = T;
        type Reply = ();

        const ENCODING: Encoding = if IS_CBOR {
            Encoding::Cbor
        } else {
            Encoding::Postcard
        };

        fn apply(&mut self, _: ApplyContext, value: T) {
            self.0 = value;
        }
    }

    impl<T: Value, const IS_CBOR: bool> Queryable for Last<T, IS_CBOR> {
        type Query = ();
        type Answer = T;

        fn query(&self, (): ()) -> T {
            self.0.clone()
        }
    }

    let first = |config: ClusterConfig| config.machine("k", Last::<Plain, false>::default);
    let mut cluster = TestCluster::start(1, first).await.unwrap();
    let log = cluster
        .host(1)
        .create::<Last<Plain, false>>("a", spec("raft"));
    // So large that a snapshot of only the later entries would pay.
    let text = "x".repeat(900_000);
    log.await
        .unwrap()
        .execute(&Plain { text: text.clone() })
        .await
        .unwrap();
    eventually(async || cluster.host(1).rewrite_snapshots().await.is_ok()).await;

    cluster.set_program(|config| config.machine("k", Last::<Plain, true>::default));
    let host = cluster.restart(1).await.unwrap();
    eventually(async || host.rewrite_snapshots().await.is_ok()).await;

    cluster.set_program(|config| config.machine("k", Last::<Flat, true>::default));
    let log = cluster
        .restart(1)
        .await
        .unwrap()
        .log::<Last<Flat, true>>("a")
        .await;
    assert!(log.unwrap().query(&()).await.unwrap().reply.plain.text == text);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_whose_copies_all_differ_is_not_ok_even_if_it_is_idle() {
    static ROWS: AtomicUsize = AtomicUsize::new(0);
    let unequal = || Rows {
        rows: vec!["a".into(); ROWS.fetch_add(1, Ordering::Relaxed)],
        ..Rows::default()
    };
    let cluster = TestCluster::start(3, move |config| config.machine("rows", unequal))
        .await
        .unwrap();
    let log = cluster
        .host(1)
        .create::<Rows>("a", spec("raft").copies(3))
        .await;
    log.unwrap().propose("b").await.unwrap();
    for id in 1..=3 {
        eventually(async || {
            cluster
                .host(id)
                .health()
                .await
                .to_string()
                .contains("no majority agrees")
        })
        .await;
    }
    cluster.shutdown().await;
}
