//! The switch to the second rules, while hosts are updated one by one.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate::{
    ApplyContext, ClusterMachine, DiskMachine, ErrorKind, LogContext, LogSpec, MalformedSnapshot,
    StateMachine, TestCluster,
};
use quorate_sqlite::{Database, Error, Sqlite as Latest, Statement, params};

use crate::hosts::until;

/// The machine of a program that knows only the first rules.
struct Sqlite(Latest);

impl StateMachine for Sqlite {
    type Reply = <Latest as StateMachine>::Reply;
    type Snapshot = <Latest as StateMachine>::Snapshot;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> Self::Reply {
        assert!(command[0] < 2, "this program does not know the command");
        self.0.apply(at, command)
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.0.snapshot()
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Latest::restore(chunks).map(Self)
    }

    fn digest(&self) -> u64 {
        self.0.digest()
    }
}

impl ClusterMachine for Sqlite {
    type Query = Statement;
    type Answer = <Latest as ClusterMachine>::Answer;

    fn answer_query(&self, query: Statement) -> Self::Answer {
        self.0.answer_query(query)
    }
}

impl DiskMachine for Sqlite {
    fn open(log: &LogContext, folder: &Path) -> io::Result<Self> {
        Latest::open(log, folder).map(Self)
    }

    fn load(
        log: &LogContext,
        folder: &Path,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> io::Result<Self> {
        Latest::load(log, folder, chunks).map(Self)
    }

    fn close(self) -> io::Result<()> {
        self.0.close()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_switches_by_itself_once_the_last_host_is_updated() {
    static IS_RELEASED: AtomicBool = AtomicBool::new(false);
    let cluster = TestCluster::start(3, |host| {
        if IS_RELEASED.load(Ordering::Relaxed) {
            host.machine_on_disk::<Latest>("sqlite")
        } else {
            host.machine_on_disk::<Sqlite>("sqlite")
        }
    });
    let mut cluster = cluster.await.unwrap();
    IS_RELEASED.store(true, Ordering::Relaxed);
    for id in [1, 2] {
        cluster
            .restart(id)
            .await
            .unwrap()
            .until_settled()
            .await
            .unwrap();
    }
    let database = Database::new(
        cluster
            .host(1)
            .create("a", LogSpec::default())
            .await
            .unwrap(),
    );
    let migrations = ["CREATE TABLE t (a)"];
    let insert = || database.execute("INSERT INTO t VALUES (floor(1.5))", params![]);
    database.migrate(&migrations).await.unwrap();
    assert!(
        matches!(database.vacuum().await, Err(Error::Log(error)) if error.kind() == ErrorKind::Version)
    );
    assert!(matches!(insert().await, Err(Error::Sql(_))));
    cluster.host(1).until_settled().await.unwrap();

    cluster.restart(3).await.unwrap();
    until("it has switched", async || database.vacuum().await.is_ok()).await;
    insert().await.unwrap();
    database.migrate(&migrations).await.unwrap();
    database.migrate(&["CREATE TABLE u (a)"]).await.unwrap_err();
    assert_eq!(
        database
            .query::<f64>("SELECT a FROM t", params![])
            .await
            .unwrap()
            .len(),
        1
    );
    cluster.shutdown().await;
}
