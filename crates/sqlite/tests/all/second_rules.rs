//! SQL that the second rules allow, and SQL that they still have to refuse.

use quorate::{ApplyContext, DiskMachine, SnapshotSource, StateMachine, Timestamp};
use quorate_sqlite::{SqlError, Value, params};
use tempfile::TempDir;

use crate::copies::{Copies, VACUUM, at, command, load, open};

#[test]
fn new_sql_fails_until_the_switch_which_outlasts_a_restart() {
    let mut copies = Copies::with("CREATE TABLE t (a)");
    let new = [
        "SELECT changes()",
        "SELECT floor(1.5)",
        "CREATE INDEX i ON t (date(a))",
        "CREATE VIRTUAL TABLE f USING fts5(a)",
        "CREATE VIRTUAL TABLE r USING rtree(a, b, c)",
    ];
    assert!(new.iter().all(|sql| copies.execute(sql).is_err()));
    assert!(copies.migrate(2, "BEGIN; COMMIT").is_err());
    assert!(copies.running.check_command(VACUUM).is_err());
    copies.running.apply_switch(at(9), 2);
    copies.running.close().unwrap();
    copies.running = open(copies.folder.path());
    copies.apply(&command(&new)).unwrap();
    copies.migrate(2, "BEGIN; COMMIT").unwrap();
    assert_eq!(copies.rows::<String>("PRAGMA integrity_check"), ["ok"]);
}

#[test]
fn sql_that_could_differ_still_fails() {
    let mut copies = Copies::switched(
        "CREATE TABLE t (a, b DEFAULT (fts5_source_id())); CREATE INDEX i ON t (date(a));
         CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('x')",
    );
    for (sql, reason) in [
        ("SELECT datetime('now', 'local' || 'time')", "time zone"),
        ("SELECT datetime('2001-01-01', 'utc')", "time zone"),
        ("INSERT INTO t VALUES ('now', 0)", "non-deterministic"),
        ("INSERT INTO t (a) VALUES (1)", "unknown function"),
        ("SELECT fts5_locale('a', 'b')", "no such function"),
        ("SELECT fts5(1)", "no such function"),
        ("SELECT total_changes()", "one host"),
        ("SELECT * FROM dbstat", "one host"),
        ("SELECT * FROM fts3tokenize", "no such table"),
        ("SELECT a FROM f('x') ORDER BY RANK", "C library"),
        ("SELECT BM25(f) FROM f('x')", "C library"),
        (
            "SELECT rank FROM f('x') FULL JOIN (SELECT 1 rank) USING (rank)",
            "C library",
        ),
        (
            "SELECT name FROM dbstat FULL JOIN (SELECT 1 name) USING (name)",
            "one host",
        ),
        (
            "CREATE TABLE u (a REFERENCES F_data ON DELETE CASCADE)",
            "belongs to FTS5",
        ),
        ("PRAGMA main.data_version", "pragma"),
        ("SELECT * FROM main.pragma_data_version", "pragma"),
        ("SELECT * FROM pragma_data_version('main')", "arguments"),
        ("PRAGMA legacy_alter_table = ON", "pragma"),
        ("DELETE FROM f_data", "may not be modified"),
        (
            "INSERT INTO f (rowid) VALUES (9223372036854775807)",
            "random",
        ),
        (
            "CREATE TABLE u AS SELECT a, a, a, a, a, a FROM t",
            "random names",
        ),
        ("CREATE VIRTUAL TABLE u USING dbstat", "fts5"),
        ("CREATE VIRTUAL TABLE temp.u USING fts5(a)", "temporary"),
        ("CREATE TEMP TABLE u (a)", "temporary"),
        ("COMMIT", "transaction"),
        ("VACUUM", "`vacuum`"),
    ] {
        let error = copies.execute(sql).expect_err(sql).to_string();
        assert!(error.contains(reason), "{sql}: {error}");
    }
    copies
        .query("SELECT date('now', 'localtime') FROM f('x') ORDER BY rank")
        .unwrap();
    copies.execute("SELECT * FROM json_each('[1]')").unwrap();
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn chained_generated_columns_do_not_overflow_the_stack() {
    let signs = "~".repeat(100);
    let columns: Vec<_> = (0..100)
        .map(|n| format!("c{} AS ({signs}c{n})", n + 1))
        .collect();
    let mut copies = Copies::switched(&format!("CREATE TABLE t (c0, {})", columns.join(",")));
    copies.execute("SELECT c100 FROM t").unwrap();
    copies.query("SELECT c100 FROM t").unwrap();
}

#[test]
fn a_virtual_table_within_a_view_ends_the_connection() {
    let mut copies = Copies::switched(
        "CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('a'); CREATE TABLE u (a, b);
         CREATE VIEW v AS SELECT b FROM u LEFT JOIN f USING (a)",
    );
    for sql in ["SELECT b FROM v", "SELECT * FROM pragma_quick_check"] {
        copies.execute(sql).unwrap();
        // This counts the cursors that the connection has had.
        copies.execute("SELECT f FROM f('a')").unwrap();
    }
}

#[test]
fn a_generated_column_that_fails_is_no_damage() {
    let mut copies = Copies::switched(
        "CREATE TABLE t (id INTEGER PRIMARY KEY, a UNIQUE, parent REFERENCES t ON DELETE SET NULL);
         CREATE INDEX i ON t (parent); INSERT INTO t VALUES (1, 1, NULL), (2, 2, 1);
         CREATE TABLE e (d); INSERT INTO e VALUES ('now'); ALTER TABLE e ADD day TEXT AS (date(d))",
    );
    copies
        .execute("UPDATE OR REPLACE t SET a = 1 WHERE id = 2")
        .unwrap();
    let error = copies.execute("DELETE FROM t WHERE id > 0").unwrap_err();
    assert!(error.to_string().contains("REINDEX"), "{error}");
}

#[test]
fn a_check_on_the_clock_keeps_working_after_the_switch() {
    let mut copies = Copies::with(
        "CREATE TABLE t (a CHECK (a <= date('now'))); CREATE TABLE u (a DEFAULT (date('now')) CHECK (a))",
    );
    copies.running.apply_switch(at(2), 2);
    copies.execute("INSERT INTO t VALUES ('2000')").unwrap();
    copies.apply(VACUUM).unwrap();
    copies.execute("DROP TABLE t").unwrap();
    copies.execute("CREATE INDEX i ON u (date(a))").unwrap();
}

#[test]
fn changes_counts_within_a_call_and_begins_at_zero() {
    let mut copies = Copies::switched_to(3, "CREATE TABLE t (a)");
    let two = "INSERT INTO t VALUES (7), (7)";
    let count = "INSERT INTO t VALUES (changes())";
    copies.apply(&command(&[two, count])).unwrap();
    copies.execute(count).unwrap();
    copies.apply(&command(&[two, "no SQL"])).unwrap_err();
    copies.execute(count).unwrap();
    assert_eq!(copies.rows::<i64>("SELECT a FROM t"), [7, 7, 2, 0, 0]);
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn growth_fails_at_an_exact_size_and_vacuum_gives_space_back() {
    let mut copies = Copies::switched("CREATE TABLE t (a NOT NULL)");
    // The 18th row exceeds the limit, and the 19th would fail for another reason.
    let insert = "INSERT INTO t SELECT iif(key < 18, zeroblob(15500000)) FROM json_each(?)";
    let reply = copies.execute_with(insert, params![format!("{:?}", [0; 19])]);
    assert!(matches!(reply, Err(SqlError::Limit(_))), "{reply:?}");
    copies
        .execute("INSERT INTO t VALUES (zeroblob(5000000)), (1)")
        .unwrap();
    copies.execute("DELETE FROM t WHERE a != 1").unwrap();
    copies.apply(VACUUM).unwrap();
    let file = copies.folder.path().join("database.sqlite");
    assert_eq!(file.metadata().unwrap().len(), 8192);
    assert_eq!(copies.rows::<i64>("SELECT a FROM t"), [1]);
}

#[test]
fn a_plan_does_not_depend_on_when_its_statement_was_compiled() {
    let mut copies = Copies::switched(
        "CREATE TABLE t (a, b); CREATE INDEX on_a ON t (a); CREATE INDEX on_b ON t (b);
         WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000)
         INSERT INTO t SELECT i, 1000 - i FROM n; ANALYZE",
    );
    let first = command(&["SELECT a FROM t WHERE a > unixepoch() AND b < 300 LIMIT 1"]);
    let rows = [1_000, 990_000].map(|millis| {
        let at = ApplyContext {
            time: Timestamp(millis),
            ..at(millis)
        };
        let folder = TempDir::new().unwrap();
        let reply = load(copies.running.snapshot(), folder.path()).apply(at, &first);
        assert_eq!(copies.running.apply(at, &first), reply);
        reply.unwrap()[0].rows::<i64>().unwrap()[0]
    });
    assert_eq!(rows, [1000, 991], "the time decides the plan");
}

#[test]
fn explain_shows_the_present_plan_and_that_of_a_write() {
    use quorate::ClusterMachine;
    let mut copies = Copies::switched("CREATE TABLE t (a TEXT, b)");
    let plan = |copies: &Copies, sql: &str| {
        let query =
            quorate_sqlite::Statement::new(format!("EXPLAIN QUERY PLAN {sql}"), params!["x*"]);
        format!("{:?}", copies.running.answer_query(query).unwrap().values)
    };
    let read = "SELECT b FROM t WHERE a GLOB ?";
    assert!(plan(&copies, read).contains("SCAN"));
    copies
        .apply(&command(&[
            "CREATE INDEX on_a ON t (a)",
            "CREATE INDEX on_b ON t (b)",
            "INSERT INTO t VALUES (1, 2)",
            "ANALYZE",
            "DELETE FROM sqlite_stat4",
        ]))
        .unwrap();
    for best in ["on_a", "on_b"] {
        let update = "UPDATE sqlite_stat1 SET stat = iif(idx = ?, '1000 1', '1000 500')";
        copies.execute_with(update, params![best]).unwrap();
        assert!(plan(&copies, "SELECT * FROM t WHERE a = ?1 AND b = ?1").contains(best));
        assert!(plan(&copies, "DELETE FROM t WHERE a GLOB ?").contains("SCAN"));
        assert!(plan(&copies, read).contains("on_a"));
    }
}

#[test]
fn mathematical_functions_treat_their_arguments_as_sqlite_does() {
    let mut copies = Copies::switched("");
    let sql = "SELECT floor(-1.5), ceil(3), trunc(' 2.7'), log(100), log(2, 8), mod(7, 4), ln(0), sqrt(-1), exp('inf'), pow(NULL, 0)";
    let mut expected = params![-2.0, 3, 2.0, 2.0, 3.0, 3.0];
    expected.resize(10, Value::Null);
    assert_eq!(copies.execute(sql).unwrap().values[0], expected);
    assert_eq!(copies.query(sql).unwrap().values[0], expected);
}

/// All later versions must read these, and get the same results.
#[test]
fn commands_and_snapshots_have_the_documented_format() {
    let mut copies = Copies::with("");
    copies.running.apply_switch(at(1), 2);
    copies
        .apply(b"\x02\x01\x01\x01\x07\x01\x11CREATE TABLE t(a)")
        .unwrap();
    copies
        .apply(b"\x02\x01\0\x01\x1cINSERT INTO t VALUES(date())\0\x01\x01\x01\0")
        .unwrap();
    let rows = xxhash_rust::xxh3::xxh3_128(b"\x01\x01\x03\x0a2001-09-09").to_le_bytes();
    copies
        .apply(&[&b"\x02\x01\0\x01\x0fSELECT a FROM t\0\x01\0\x01"[..], &rows].concat())
        .unwrap();
    copies.apply(VACUUM).unwrap();
    let functions = "acos( acosh( asin( asinh( atan( atanh( cos( cosh( degrees( exp( ln( log( log2( \
        radians( sin( sinh( sqrt( tan( tanh( atan2(3, log(3, mod(3, pow(3,";
    for call in functions.split(' ') {
        copies
            .execute(&format!(
                "INSERT INTO t SELECT {call} value) FROM json_each('[0.1, 0.77, 1.3, 29.5]')"
            ))
            .unwrap();
    }
    let head = copies.running.snapshot().next_chunk(16).unwrap();
    assert_eq!(
        format!("{head:x}"),
        "02efc2992f5ce26d870020000000000000ef85e7fcc2cbf8b68701010207f79cb19a86cab3b89f010000"
    );
}

#[test]
fn a_trigger_sees_no_changes_of_an_earlier_call() {
    let mut copies = Copies::switched(
        "CREATE TABLE t (a); CREATE TABLE seen (count);
         CREATE TRIGGER g BEFORE DELETE ON t BEGIN INSERT INTO seen VALUES (changes()); END",
    );
    copies.execute("INSERT INTO t VALUES (1), (2)").unwrap();
    copies.execute("DELETE FROM t WHERE a = 1").unwrap();
    assert_eq!(copies.rows::<i64>("SELECT count FROM seen"), [0]);
}
