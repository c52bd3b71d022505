//! Databases in a cluster within this process.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate::{Cluster, ClusterError, LogSpec, ReadLevel, TestCluster};
use quorate_sqlite::{Database, Error, SqlError, Sqlite, Statement, export, import, params};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::hosts::{databases_in, until};

pub(crate) async fn start(hosts: u64) -> (TestCluster, Database) {
    let cluster = TestCluster::start(hosts, |host| host.machine_on_disk::<Sqlite>("sqlite"));
    let cluster = cluster.await.unwrap();
    let database = Database::new(
        cluster
            .host(1)
            .create("a", LogSpec::default())
            .await
            .unwrap(),
    );
    database
        .migrate(&["CREATE TABLE t (n, text)"])
        .await
        .unwrap();
    (cluster, database)
}

/// Adds a row, and returns the number of rows.
async fn add_row(host: &Cluster, log: &str) -> i64 {
    let database = Database::new(host.log(log).await.unwrap());
    let insert = database.execute(
        "INSERT INTO t (n) SELECT count(*) + 1 FROM t RETURNING n",
        params![],
    );
    insert.await.unwrap().rows().unwrap()[0]
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_read_into_types_at_each_level() {
    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Row {
        text: Option<String>,
        n: bool,
    }
    let (cluster, database) = start(3).await;
    let insert = |params| Statement::new("INSERT INTO t VALUES (?, ?)", params);
    let written =
        database.transaction([insert(params![true, "a"]), insert(params![0, None::<&str>])]);
    let written = written.await.unwrap().position;
    let expected = [
        Row {
            text: Some("a".into()),
            n: true,
        },
        Row {
            text: None,
            n: false,
        },
    ];
    let other = Database::new(cluster.host(3).log("a").await.unwrap());
    for level in [
        ReadLevel::Linearizable,
        ReadLevel::Lease,
        ReadLevel::Bounded(Duration::from_secs(5)),
        ReadLevel::Local,
    ] {
        let read = other.read(level.after(written), "SELECT * FROM t", params![]);
        assert_eq!(read.await.unwrap().reply.rows::<Row>().unwrap(), expected);
    }
    assert!(matches!(
        other.query::<i64>("SELECT * FROM t", params![]).await,
        Err(Error::Row(_))
    ));
    let in_memory = LogSpec::new("raft/push/quorum/linearizable/memory".parse().unwrap());
    assert!(matches!(
        cluster.host(1).create::<Sqlite>("b", in_memory).await,
        Err(ClusterError::Refused(_))
    ));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn an_endless_query_fails_and_holds_up_no_write_or_other_query() {
    let (cluster, database) = start(1).await;
    let endless =
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";
    let mut endless = Box::pin(database.query::<i64>(endless, params![]));
    let others = async {
        for _ in 0..5 {
            let rows = add_row(cluster.host(1), "a").await;
            // More than a copy has views.
            let counts = vec![database.clone(); 30]
                .into_iter()
                .map(|database| async move {
                    database
                        .query::<i64>("SELECT count(*) FROM t", params![])
                        .await
                        .unwrap()[0]
                });
            assert_eq!(
                counts.collect::<tokio::task::JoinSet<_>>().join_all().await,
                [rows; 30]
            );
        }
    };
    tokio::select! {
        biased;
        ended = &mut endless => panic!("the others have waited for {ended:?}"),
        () = others => {}
    }
    assert!(matches!(endless.await, Err(Error::Sql(SqlError::Limit(_)))));
    cluster.shutdown().await;
}

fn copy_with_times(from: &Path, to: &Path) {
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_uses_the_folder_of_a_clean_stop_and_no_other() {
    /// Starts the only host, checks that it has lost nothing, stops it, and returns its database.
    async fn run(cluster: &mut TestCluster, rows: i64) -> PathBuf {
        assert_eq!(add_row(cluster.restart(1).await.unwrap(), "a").await, rows);
        let dir = cluster.dir(1);
        until("all other folders are deleted", async || {
            databases_in(&dir).len() == 1
        })
        .await;
        cluster.stop(1).await;
        databases_in(&dir).remove(0)
    }
    let (mut cluster, _) = start(1).await;
    let (state, older) = (cluster.dir(1).join("state"), cluster.dir(9));
    let first = run(&mut cluster, 1).await;
    copy_with_times(&state, &older);
    assert_eq!(run(&mut cluster, 2).await, first, "it is not restored");

    fs::remove_dir_all(&state).unwrap();
    copy_with_times(&older, &state);
    fs::remove_file(run(&mut cluster, 3).await).unwrap();
    run(&mut cluster, 4).await;
    fs::remove_dir_all(&state).unwrap();
    fs::create_dir_all(state.join("log-99/orphan")).unwrap();
    run(&mut cluster, 5).await;

    Cluster::drop(cluster.restart(1).await.unwrap(), "a")
        .await
        .unwrap();
    until("no folder is left", async || {
        fs::read_dir(&state).unwrap().count() == 0
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_damaged_copy_is_restored_and_its_client_gets_the_right_result() {
    // A sole copy has to notice it without any message from another host.
    for (hosts, call) in [
        (1, "query"),
        (1, "backup"),
        (3, "query"),
        (3, "write"),
        (3, "backup"),
    ] {
        let (mut cluster, database) = start(hosts).await;
        let insert = database.execute("INSERT INTO t VALUES (0, 'owes 100')", params![]);
        insert.await.unwrap();
        cluster.host(1).until_settled().await.unwrap();
        cluster.stop(1).await;
        // As a faulty disk would do it, without a trace in the file's size or time.
        let file = databases_in(&cluster.dir(1)).remove(0);
        let changed = file.metadata().unwrap().modified().unwrap();
        let mut bytes = fs::read(&file).unwrap();
        let row = bytes.windows(8).position(|text| text == b"owes 100");
        bytes[row.unwrap() + 5] = b'9';
        fs::write(&file, bytes).unwrap();
        fs::File::open(&file)
            .unwrap()
            .set_modified(changed)
            .unwrap();

        let backup = cluster.dir(9);
        let host = cluster.restart(1).await.unwrap();
        host.until_settled().await.unwrap();
        assert!(file.exists(), "a clean start does not read the rows");
        let own = Database::new(host.log("a").await.unwrap());
        let attempt = async || -> Result<String, Box<dyn std::error::Error>> {
            Ok(match call {
                "query" => own.query("SELECT text FROM t", params![]).await?.remove(0),
                "write" => {
                    let update = own.execute("UPDATE t SET n = 1 RETURNING text", params![]);
                    update.await?.rows()?.remove(0)
                }
                _ => {
                    host.backup("a", ReadLevel::Linearizable, &backup).await?;
                    String::from_utf8_lossy(&fs::read(&backup)?).into()
                }
            })
        };
        let mut found = attempt().await;
        until("its folder is replaced", async || !file.exists()).await;
        if hosts == 1 && found.is_err() {
            // No other copy could take the call.
            until("it serves again", async || {
                found = attempt().await;
                found.is_ok()
            })
            .await;
        }
        assert!(found.unwrap().contains("owes 100"), "{call}, {hosts} hosts");
        cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn short_but_slow_commands_lead_to_a_complete_snapshot() {
    let (cluster, database) = start(1).await;
    // No command has this text, so outside the machine's folder only a complete snapshot does.
    let insert = database.execute("INSERT INTO t VALUES (0, upper('in the state'))", params![]);
    insert.await.unwrap();
    let slow = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3e5) \
                SELECT count(*) FROM n";
    let mut search = Command::new("grep");
    search
        .args(["-rqs", "--exclude-dir=state", "IN THE STATE"])
        .arg(cluster.dir(1));
    until("a snapshot has the row", async || {
        database.execute(slow, params![]).await.unwrap();
        search.status().unwrap().success()
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn the_planner_knows_the_size_of_a_database_that_a_short_command_has_filled() {
    let (cluster, database) = start(1).await;
    database
        .execute("INSERT INTO t (text) VALUES (zeroblob(9 << 20))", params![])
        .await
        .unwrap();
    until("the health has the size", async || {
        cluster
            .host(1)
            .health()
            .await
            .logs
            .iter()
            .any(|log| log.mebibytes >= 9)
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_becomes_a_plain_file_and_that_a_log() {
    let (mut cluster, _) = start(3).await;
    let dir = tempfile::tempdir().unwrap();
    let [backup, file] = ["backup", "plain.sqlite"].map(|name| dir.path().join(name));
    add_row(cluster.host(1), "a").await;
    cluster
        .host(2)
        .backup("a", ReadLevel::Linearizable, &backup)
        .await
        .unwrap();
    export(&backup, "sqlite", &file).unwrap();
    let plain = rusqlite::Connection::open(&file).unwrap();
    assert_eq!(plain.execute("INSERT INTO t SELECT * FROM t", []), Ok(1));
    import(&file, "sqlite", &backup).unwrap();
    let paxos = LogSpec::new("paxos".parse().unwrap());
    cluster
        .host(3)
        .restore::<Sqlite>("b", paxos, &backup)
        .await
        .unwrap();
    assert_eq!(add_row(cluster.host(1), "b").await, 3);

    plain
        .execute("INSERT INTO t (rowid) VALUES (?)", [i64::MAX])
        .unwrap();
    assert!(
        import(&file, "sqlite", &backup)
            .unwrap_err()
            .to_string()
            .contains("row id")
    );
    assert!(import(&backup, "sqlite", dir.path().join("none")).is_err());

    cluster.host(1).until_settled().await.unwrap();
    assert_eq!(add_row(cluster.host(1), "b").await, 4);
    cluster.stop(1).await;
    Cluster::backup_stopped_on_disk::<Sqlite>(&cluster.dir(1), "b", &backup).unwrap();
    cluster
        .restart(1)
        .await
        .unwrap()
        .restore::<Sqlite>("c", LogSpec::default(), &backup)
        .await
        .unwrap();
    assert_eq!(add_row(cluster.host(2), "c").await, 5);
    assert_eq!(
        fs::read_dir(&dir).unwrap().count(),
        2,
        "no temporary file is left"
    );
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_keeps_the_notes_of_tenants_apart() {
    let (cluster, _) = start(1).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(
        axum::serve(listener, crate::tenants::routes(cluster.host(1).clone())).into_future(),
    );
    for (request, expected) in [
        ("GET /x", "404"),
        ("PUT /x", "done"),
        ("PUT /y", "done"),
        ("POST /x", "note 1"),
        ("GET /x", " hello\n"),
        ("GET /y", "length: 0"),
    ] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("{request} HTTP/1.0\r\nContent-Length: 5\r\n\r\nhello");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.contains(expected), "{request}: {answer}");
    }
    cluster.shutdown().await;
}
