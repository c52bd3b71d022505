//! SQL that has another result under the fourth rules, and the update to their SQLite.

use quorate::{ClusterMachine, DiskMachine, SnapshotSource, StateMachine};
use quorate_sqlite::{ImportOptions, SqlError, Sqlite};
use tempfile::TempDir;

use crate::copies::{Copies, at, command, load};

const FORMER_BUILD: &str = "sqlite-3.53.2-802af52f";

#[test]
fn two_databases_draw_other_tokens_at_the_same_index_and_time() {
    let token = |version| {
        let mut copies = Copies::switched_to(version, "");
        copies.execute("SELECT randomblob(16), random()").unwrap()
    };
    assert_eq!(token(3), token(3));
    assert_ne!(token(4), token(4));
    let without_key = Copies::switched("").apply_stored(&command(&["SELECT random()"]));
    assert!(matches!(without_key, Err(SqlError::Refused(_))));
}

#[test]
fn a_command_that_is_sent_again_is_known_despite_its_new_key() {
    let sent = command(&["SELECT 1"]);
    let stored = [(); 2].map(|()| Sqlite::accept_command(sent.clone().into()).unwrap());
    assert_ne!(stored[0], stored[1]);
    assert!(stored.iter().all(|stored| Sqlite::as_sent(stored) == sent));
}

#[test]
fn the_counters_of_an_earlier_call_are_refused() {
    let mut copies = Copies::switched_to(3, "CREATE TABLE t (a)");
    let refers = "INSERT INTO t VALUES (last_insert_rowid())";
    let counts = "INSERT INTO t VALUES (changes())";
    copies.execute(refers).unwrap();
    copies.execute(counts).unwrap();
    copies.running.apply_switch(at(3), 4);
    for error in [
        copies.execute(refers).unwrap_err(),
        copies.execute(counts).unwrap_err(),
        copies.query("SELECT last_insert_rowid()").unwrap_err(),
        copies.query("SELECT changes()").unwrap_err(),
    ] {
        assert!(error.to_string().contains("earlier call"), "{error}");
    }
    copies.query(&format!("EXPLAIN {refers}")).unwrap();
    let zero = "INSERT INTO t (rowid, a) VALUES (0, 7)";
    let outputs = copies.apply(&command(&["SELECT 1", zero, refers, refers, counts]));
    let ids = outputs.unwrap().into_iter();
    assert!(
        ids.map(|output| output.last_insert_rowid)
            .eq([0, 0, 3, 4, 5])
    );
    assert_eq!(copies.rows::<i64>("SELECT a FROM t"), [7, 0, 0, 0, 3, 1]);
}

#[test]
fn a_dump_is_loaded_whole_and_counts_as_no_migration() {
    let entry = |script: &str| postcard::to_vec(&([2_u8, 3, 4], script)).unwrap();
    let dump = include_str!("dump.sql");
    let mut copies = Copies::switched("");
    let half = &dump[..dump.find("ANALYZE").unwrap()];
    copies.apply(&entry(half)).unwrap_err();
    assert_eq!(
        copies.rows::<i64>("SELECT count(*) FROM sqlite_schema"),
        [0]
    );
    copies.apply(&entry(dump)).unwrap();
    assert_ne!(
        copies.rows::<i64>("SELECT count(*) FROM sqlite_schema"),
        [0]
    );
    assert_eq!(copies.rows::<i64>("PRAGMA user_version"), [1]);
}

#[test]
fn import_refuses_times_with_a_t_and_says_how_to_convert_them() {
    let script = "CREATE TABLE t (a, b);
        WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000)
            INSERT INTO t SELECT i, NULL FROM n;
        INSERT INTO t VALUES ('2001-09-09T01:46 Tea', '2001-09-09T01:46:40+00:00');";
    let error = Copies::imported(script).err().unwrap().to_string();
    let (_, updates) = error.split_once('\n').unwrap();
    let copies = Copies::imported(&format!("{script}{updates}")).unwrap();
    assert_eq!(
        copies.rows::<[String; 2]>("SELECT * FROM t WHERE b NOT NULL"),
        [["2001-09-09T01:46 Tea", "2001-09-09 01:46:40+00:00"]]
    );

    let files = TempDir::new().unwrap();
    let [file, backup] = ["file", "backup"].map(|name| files.path().join(name));
    let plain = rusqlite::Connection::open(&file).unwrap();
    plain.execute_batch(script).unwrap();
    let mut options = ImportOptions::default();
    options.keeps_times = true;
    quorate_sqlite::import_with(&file, "sqlite", &backup, options).unwrap();
}

#[test]
fn the_former_build_has_the_same_results_unless_there_is_an_r_tree() {
    let mut copies = Copies::switched_to(3, "CREATE VIRTUAL TABLE f USING fts5(a)");
    copies.execute("INSERT INTO f VALUES ('rtree')").unwrap();
    assert!(copies.running.agrees_with_build(FORMER_BUILD));
    assert!(!copies.running.agrees_with_build(&Sqlite::build().unwrap()));

    let create = "CREATE VIRTUAL TABLE r USING RTree(id, low, high)";
    copies
        .migrate(2, &format!("{create}; DROP TABLE r"))
        .unwrap();
    assert!(!copies.running.agrees_with_build(FORMER_BUILD));
    copies.execute(create).unwrap();
    let folder = TempDir::new().unwrap();
    let mut loaded = load(copies.running.snapshot(), folder.path());
    let insert = command(&["INSERT INTO r VALUES (1, 0.1, 0.1)"]);
    loaded.apply(at(9), &insert).unwrap();
    assert!(!loaded.agrees_with_build(FORMER_BUILD));
}

/// All later versions must read these, and get the same results.
#[test]
fn commands_and_snapshots_have_the_documented_format() {
    let mut copies = Copies::switched_to(3, "");
    let dump = b"\x02\x03\x04\x11CREATE TABLE t(a)";
    assert!(copies.running.check_command(dump).is_err());
    copies.running.apply_switch(at(1), 4);
    copies.apply_stored(dump).unwrap();

    // The first bytes of ChaCha20 under a key of zeros, as in RFC 8439, A.1.
    let select = b"\0\x01\x1aSELECT hex(randomblob(12))\0";
    let outputs = copies.apply_stored(&[&select[..], &[0; 32]].concat());
    assert_eq!(
        outputs.unwrap()[0].rows::<String>().unwrap(),
        ["76B8E0ADA0F13D90405D6AE5"]
    );
    copies.migrate(2, "SELECT 1").unwrap();
    let head = copies.running.snapshot().next_chunk(16).unwrap();
    assert_eq!(
        format!("{head:x}"),
        "044afda5362c3999550020000000000000cafa97b5c3a5cecc550302c2a9cec6d380a0832da1d5f4c3\
         cfeda28a75000000010100"
    );
}
