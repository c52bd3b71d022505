//! Ways in which SQLite could let copies differ, lose a command, or stop a log.

use std::collections::BTreeSet;

use quorate::{ClusterMachine, DiskMachine, LogContext, SnapshotSource, StateMachine};
use quorate_sqlite::{SqlError, Sqlite, Statement, params};
use tempfile::TempDir;

use crate::copies::{Copies, at, command, load, open};

const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";

#[test]
fn a_failed_command_changes_nothing_and_leaves_the_earlier_ones() {
    let mut copies = Copies::with(
        "CREATE TABLE t (a PRIMARY KEY); CREATE TABLE child (a REFERENCES t DEFERRABLE INITIALLY DEFERRED)",
    );
    copies.execute("INSERT INTO t VALUES (1)").unwrap();
    let digest = copies.running.digest();
    for failing in [
        "INSERT OR ROLLBACK INTO t VALUES (1)",
        "INSERT OR FAIL INTO t VALUES (3), (1)",
        "INSERT INTO child VALUES (9)",
    ] {
        let reply = copies.apply(&command(&["INSERT INTO t VALUES (2)", failing]));
        assert!(matches!(reply, Err(SqlError::Constraint(_))), "{reply:?}");
        assert_eq!(
            copies.rows::<i64>("SELECT a FROM t UNION SELECT a FROM child"),
            [1]
        );
        assert_eq!(copies.running.digest(), digest);
    }
}

#[test]
fn views_and_snapshots_keep_their_state_and_its_row_ids() {
    let mut copies = Copies::with(
        "CREATE TABLE t (a); INSERT INTO t VALUES (1), (2), (3); DELETE FROM t WHERE a = 1",
    );
    let query = Statement::new("SELECT rowid FROM t", params![]);
    let view = copies.running.view_for(&query).unwrap();
    let snapshot = copies.running.snapshot();
    copies.execute("DELETE FROM t").unwrap();
    let folder = TempDir::new().unwrap();
    for answer in [
        view(query.clone()),
        load(snapshot, folder.path()).answer_query(query),
    ] {
        assert_eq!(answer.unwrap().rows::<i64>().unwrap(), [2, 3]);
    }
}

#[test]
fn time_comes_from_the_log() {
    let mut copies = Copies::with("CREATE TABLE t (a DEFAULT CURRENT_TIMESTAMP)");
    for (sql, params, expected) in [
        (
            "INSERT INTO t DEFAULT VALUES RETURNING a",
            params![],
            "2001-09-09 01:46:40",
        ),
        (
            "SELECT datetime(?, '+1 day')",
            params!["NOW"],
            "2001-09-10 01:46:40",
        ),
        ("SELECT date(?)", params![&b"now\0x"[..]], "2001-09-09"),
        ("SELECT time('subsec')", params![], "01:46:40.123"),
        (
            "SELECT strftime('%Y') || ' ' || unixepoch()",
            params![],
            "2001 1000000000",
        ),
        (
            "SELECT timediff('2002-09-09 01:46:40.123', 'now')",
            params![],
            "+0001-00-00 00:00:00.000",
        ),
        ("SELECT date(86400, 'unixepoch')", params![], "1970-01-02"),
    ] {
        assert_eq!(
            copies
                .execute_with(sql, params)
                .unwrap()
                .rows::<String>()
                .unwrap(),
            [expected],
            "{sql}"
        );
    }
}

#[test]
fn random_numbers_differ_between_calls_but_not_between_copies() {
    let mut copies = Copies::with("CREATE TABLE t (a, b DEFAULT (random()))");
    for _ in 0..3 {
        copies
            .execute("INSERT INTO t (a) VALUES (randomblob(9)), (randomblob('9'))")
            .unwrap();
    }
    let (blobs, numbers): (BTreeSet<[u8; 9]>, BTreeSet<i64>) = copies
        .rows::<([u8; 9], i64)>("SELECT * FROM t")
        .into_iter()
        .unzip();
    assert_eq!((blobs.len(), numbers.len()), (6, 6));
}

#[test]
fn counters_of_the_connection_begin_anew_with_each_command() {
    let mut copies = Copies::with("CREATE TABLE t (a)");
    let insert = "INSERT INTO t VALUES (last_insert_rowid())";
    for _ in 0..2 {
        let outputs = copies
            .apply(&command(&["SELECT 1", insert, insert]))
            .unwrap();
        assert!(outputs.iter().map(|output| output.changes).eq([0, 1, 1]));
    }
    assert_eq!(copies.rows::<i64>("SELECT a FROM t"), [0, 1, 0, 3]);
}

#[test]
fn sql_that_could_differ_is_refused_with_the_reason() {
    let mut copies = Copies::with(
        "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a DEFAULT (total_changes()))",
    );
    for (sql, reason) in [
        ("SELECT changes()", "one host"),
        ("INSERT INTO t DEFAULT VALUES", "one host"),
        ("SELECT sqlite_version()", "one host"),
        ("SELECT load_extension('x')", "load code"),
        (
            "INSERT INTO t VALUES (9223372036854775807, 0), (NULL, 0)",
            "random",
        ),
        (
            "INSERT INTO sqlite_sequence (rowid) VALUES (9223372036854775806)",
            "row id",
        ),
        ("SELECT * FROM pragma_page_count('temp')", "differ"),
        ("SELECT name FROM pragma_table_info('t')", "differ"),
        ("SELECT count(*) FROM DBSTAT", "one host"),
        (
            "CREATE TABLE u AS SELECT a, a, a, a, a, a FROM t",
            "random names",
        ),
        (
            "SELECT * FROM (SELECT a, a, a, a, a, a FROM t)",
            "random names",
        ),
        ("ATTACH ':memory:' AS other", "attached"),
        ("ATTACH ':mem' || 'ory:' AS other", "attached"),
        ("CREATE TEMP TABLE u (a)", "temporary"),
        ("CREATE VIEW temp.u AS SELECT 1", "temporary"),
        (
            "CREATE TEMP TRIGGER u AFTER INSERT ON t BEGIN SELECT 1; END",
            "temporary",
        ),
        (
            "CREATE TRIGGER temp.u AFTER INSERT ON t BEGIN SELECT 1; END",
            "temporary",
        ),
        ("CREATE VIRTUAL TABLE u USING fts5(a)", "virtual"),
        ("PRAGMA recursive_triggers = ON", "pragma"),
        ("PRAGMA user_version = 7", "pragma"),
        ("SELECT * FROM pragma_database_list", "pragma"),
        ("SELECT datetime('now', 'local' || 'time')", "time zone"),
        ("/* a */ -- b\n vacuum", "row ids"),
        ("COMMIT", "transaction"),
        ("SAVEPOINT a", "transaction"),
        ("EXPLAIN SELECT * FROM t", "differs"),
    ] {
        let reply = copies.execute(sql);
        assert!(
            matches!(&reply, Err(SqlError::Refused(why)) if why.contains(reason)),
            "{sql}: {reply:?}"
        );
    }
    for sql in [
        "",
        "-- a",
        "SELECT 1; SELECT 2",
        "SELECT ?",
        "CREATE INDEX i ON t (\"later\")",
        "DELETE FROM t\0 WHERE 0",
        "CREATE INDEX i ON t (date(a))",
    ] {
        assert!(
            matches!(copies.execute(sql), Err(SqlError::Invalid(_))),
            "{sql}"
        );
    }
    assert!(copies.running.reject(b"\x09").is_some());
}

#[test]
fn used_up_row_ids_are_not_taken_for_a_full_disk() {
    let mut copies =
        Copies::with("CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE)");
    copies
        .execute("INSERT OR IGNORE INTO t VALUES (1, 1), (9223372036854775807, 1)")
        .unwrap();
    let insert = "INSERT INTO t (a) VALUES (2)";
    assert!(matches!(copies.execute(insert), Err(SqlError::Limit(_))));
    copies
        .execute("UPDATE sqlite_sequence SET seq = 1")
        .unwrap();
    assert_eq!(copies.execute(insert).unwrap().last_insert_rowid, 2);
}

#[test]
fn damaged_pages_halt_a_copy_but_an_index_that_sqlite_has_damaged_does_not() {
    let mut copies = Copies::with(
        "CREATE TABLE t (id INTEGER PRIMARY KEY, a UNIQUE, parent REFERENCES t ON DELETE SET NULL);
         CREATE INDEX i ON t (parent); INSERT INTO t VALUES (1, 1, NULL), (2, 2, 1)",
    );
    copies
        .execute("UPDATE OR REPLACE t SET a = 1 WHERE id = 2")
        .unwrap();
    let delete = "DELETE FROM t WHERE id > 0";
    assert!(
        copies
            .execute(delete)
            .unwrap_err()
            .to_string()
            .contains("REINDEX")
    );
    copies.execute("REINDEX").unwrap();
    copies.execute(delete).unwrap();

    copies.running.close().unwrap();
    let file = copies.folder.path().join("database.sqlite");
    let mut pages = std::fs::read(&file).unwrap();
    pages[4096..].fill(0);
    std::fs::write(file, pages).unwrap();
    let mut damaged = open(copies.folder.path());
    assert!(damaged.apply(at(9), &command(&[delete])).is_err() && damaged.halted().is_some());
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn deeply_nested_queries_overflow_no_stack() {
    // An ordinary stack would just have room for them.
    let small = std::thread::Builder::new().stack_size(128 << 10);
    small.spawn(run_nested_queries).unwrap().join().unwrap();
}

fn run_nested_queries() {
    let chain = |depth: usize| {
        let links: Vec<_> = (0..depth)
            .map(|link| format!("c{} AS (SELECT a FROM c{link})", link + 1))
            .collect();
        format!(
            "WITH c0 AS (SELECT 7 a), {} SELECT a FROM c{depth}",
            links.join(",")
        )
    };
    let mut copies = Copies::with(&format!("CREATE VIEW chain AS {}", chain(990)));
    // SQLite refuses more than 1,000 levels, but only after it has gone through them.
    let too_deep = copies.query(&chain(6000)).unwrap_err();
    assert!(too_deep.to_string().contains("too deep"), "{too_deep}");
    assert_eq!(copies.rows::<i64>("SELECT a FROM chain"), [7]);
    assert!(
        copies
            .running
            .apply(at(2), &command(&["SELECT a FROM chain"]))
            .is_ok()
    );
}

#[test]
fn the_pragmas_of_a_virtual_table_do_not_count_as_the_clients() {
    let mut copies = Copies::switched(
        "CREATE TABLE t (a); CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('hello');
         CREATE VIRTUAL TABLE terms USING fts5vocab(f, row)",
    );
    copies
        .execute("INSERT INTO t SELECT term FROM terms")
        .unwrap();
    let both = "SELECT a FROM t UNION ALL SELECT term FROM terms";
    assert_eq!(copies.rows::<String>(both), ["hello", "hello"]);
    let own = copies.execute("PRAGMA encoding");
    assert!(matches!(own, Err(SqlError::Refused(_))), "{own:?}");
}

#[test]
fn a_query_cannot_write() {
    let copies = Copies::with("CREATE TABLE t (a); INSERT INTO t VALUES (1)");
    for sql in [
        "DELETE FROM t RETURNING a",
        "WITH n AS (SELECT 1) DELETE FROM t",
        "DROP TABLE t",
        "PRAGMA query_only = OFF",
        "ROLLBACK",
    ] {
        assert!(
            matches!(copies.query(sql), Err(SqlError::Refused(_))),
            "{sql}"
        );
    }
    assert_eq!(copies.rows::<i64>("SELECT a FROM t"), [1]);
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn endless_statements_and_large_results_fail_and_stop_nothing() {
    let mut copies = Copies::with("CREATE TABLE t (a)");
    for sql in [
        format!("{ENDLESS} SELECT count(*) FROM n"),
        format!("{ENDLESS} SELECT i FROM n"),
        format!("{ENDLESS} INSERT INTO t SELECT zeroblob(60000) FROM n"),
        "WITH n(text) AS (SELECT '' UNION ALL SELECT text || 'a longer path' FROM n) SELECT count(*) FROM n".to_owned(),
    ] {
        let reply = copies.execute(&sql);
        assert!(matches!(reply, Err(SqlError::Limit(_))), "{sql}: {reply:?}");
    }
    let large = copies.query(&format!("{ENDLESS} SELECT zeroblob(100000) FROM n"));
    assert!(matches!(large, Err(SqlError::Limit(why)) if why.contains("32 MiB")));
    assert_eq!(
        copies
            .execute("INSERT INTO t VALUES (1)")
            .unwrap()
            .last_insert_rowid,
        1
    );
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn the_limit_on_work_is_the_same_for_a_statement_that_has_run_before() {
    // Each run has fewer steps than lie between two looks, so only a count across runs would see it.
    let mut copies =
        Copies::with("CREATE TABLE t (a); INSERT INTO t VALUES (1), (2), (3), (4), (5)");
    let short = "SELECT sum(x.a) FROM t x, t y, t z";
    let with_steps_left =
        |left: u64| format!("SELECT length(randomblob({}))", (2_000_000 - left) * 8);
    let (whole, nearly) = (with_steps_left(0), with_steps_left(1));
    let mut statements = vec![whole.as_str(); 24];
    statements.extend([nearly.as_str(), short, short, short]);
    assert!(copies.running.apply(at(9), &command(&statements)).is_ok());
}

#[test]
fn changed_statistics_count_at_once_as_on_a_copy_that_restarts() {
    let mut copies = Copies::with(
        "CREATE TABLE t (a, b); CREATE INDEX on_a ON t (a); CREATE INDEX on_b ON t (b);
         INSERT INTO t VALUES (1, 2), (2, 1); ANALYZE; DELETE FROM sqlite_stat4",
    );
    let firsts = ["on_a", "on_b"].map(|best| {
        let update = "UPDATE sqlite_stat1 SET stat = iif(idx = ?, '1000 1', '1000 500')";
        copies.execute_with(update, params![best]).unwrap();
        copies
            .execute("SELECT a FROM t WHERE a IN (1, 2) AND b IN (1, 2) LIMIT 1")
            .unwrap()
    });
    assert_ne!(firsts[0], firsts[1]);
}

#[test]
fn a_row_that_differs_changes_the_digest_once_it_is_written() {
    let digests = ["1", "1", "2"].map(|value| {
        let Copies {
            running, folder, ..
        } = Copies::with("CREATE TABLE t (a, b); INSERT INTO t VALUES (1, 0)");
        running.close().unwrap();
        let plain = rusqlite::Connection::open(folder.path().join("database.sqlite"));
        plain
            .unwrap()
            .execute("UPDATE t SET a = ?", [value])
            .unwrap();
        // Without checksums, as if the memory had been at fault.
        std::fs::write(folder.path().join("digest"), [0; 8]).unwrap();
        let mut machine = open(folder.path());
        machine
            .apply(at(2), &command(&["UPDATE t SET b = 1"]))
            .unwrap();
        machine.digest()
    });
    assert!(digests[0] == digests[1] && digests[1] != digests[2]);
}

#[test]
fn a_migration_runs_once_and_can_rebuild_a_table() {
    let mut copies = Copies::with(
        "CREATE TABLE t (id INTEGER PRIMARY KEY); CREATE TABLE child (id REFERENCES t ON DELETE CASCADE);
         INSERT INTO t VALUES (1); INSERT INTO child VALUES (1)",
    );
    let rebuild =
        "CREATE TABLE new (id INTEGER PRIMARY KEY, a); INSERT INTO new SELECT *, 7 FROM t;
        DROP TABLE t; ALTER TABLE new RENAME TO t; -- done";
    assert!(matches!(
        copies.migrate(3, rebuild),
        Err(SqlError::Refused(_))
    ));
    assert!(matches!(
        copies.migrate(2, "DELETE FROM t"),
        Err(SqlError::Constraint(_))
    ));
    copies.migrate(2, rebuild).unwrap();
    copies.migrate(2, rebuild).unwrap();
    assert_eq!(
        copies.rows::<i64>("SELECT a FROM child JOIN t USING (id)"),
        [7]
    );
    copies.execute("DELETE FROM t").unwrap();
    assert_eq!(copies.rows::<i64>("SELECT count(*) FROM child"), [0]);
}

/// All later versions must read these, and get the same results.
#[test]
fn commands_and_snapshots_have_the_documented_format() {
    let mut copies = Copies::with("");
    copies
        .apply(b"\x01\x04\x19CREATE TABLE t(a,b,c,d,e)")
        .unwrap();
    let insert = b"\0\x01\x1fINSERT INTO t VALUES(?,?,?,?,?)\x05\0\x01\x0e\x02\0\0\0\0\0\0\xe0\x3f\x03\x01a\x04\x01b";
    copies.apply(insert).unwrap();
    assert_eq!(
        copies.query("SELECT * FROM t").unwrap().values,
        [params![None::<i64>, 7, 0.5, "a", &b"b"[..]]]
    );
    let drawn = copies
        .execute("SELECT random()")
        .unwrap()
        .rows::<i64>()
        .unwrap()[0];
    let mut snapshot = copies.running.snapshot();
    let head = snapshot.next_chunk(16).unwrap();
    assert_eq!(drawn, -8_717_504_060_260_409_645);
    assert_eq!(
        head[..],
        [
            1, 225, 107, 202, 150, 220, 244, 106, 52, 0, 32, 0, 0, 0, 0, 0, 0
        ]
    );
    let begin = snapshot.next_chunk(16).unwrap();
    assert_eq!(begin, "SQLite format 3\0");
    let folder = TempDir::new().unwrap();
    let cut = Sqlite::load(
        &LogContext::new("test"),
        folder.path(),
        &mut [head, begin].into_iter(),
    );
    assert!(cut.unwrap_err().to_string().contains("incomplete"));
}
