//! SQL that has another result under the third rules. Under the second, it has to keep its own.

use quorate::{SnapshotSource, StateMachine};

use crate::copies::{Copies, at};

#[test]
fn an_update_can_find_its_rows_by_a_full_text_match() {
    let mut copies = Copies::switched_to(
        2,
        "CREATE VIRTUAL TABLE mail USING fts5(body, label);
         INSERT INTO mail VALUES ('an invoice', ''), ('a letter', '')",
    );
    let update = "UPDATE mail SET label = 'money' WHERE mail MATCH 'invoice'";
    copies.execute(update).unwrap_err();
    copies.running.apply_switch(at(3), 3);
    assert_eq!(copies.execute(update).unwrap().changes, 1);
    let joined = "UPDATE mail SET label = new FROM (SELECT 'post' new) WHERE mail MATCH 'letter'";
    assert_eq!(copies.execute(joined).unwrap().changes, 1);
    assert_eq!(
        copies.rows::<String>("SELECT label FROM mail"),
        ["money", "post"]
    );
    for ranked in [
        "UPDATE mail SET label = rank WHERE mail MATCH 'invoice'",
        "UPDATE mail SET label = bm25(mail) WHERE mail MATCH 'invoice'",
        "UPDATE mail SET label = (SELECT rank FROM mail('a') FULL JOIN (SELECT 1 rank) USING (rank))
         WHERE mail MATCH 'invoice'",
    ] {
        let error = copies.execute(ranked).unwrap_err();
        assert!(error.to_string().contains("C library"), "{error}");
    }
}

#[test]
fn pragmas_without_a_meaning_here_are_skipped() {
    let mut copies = Copies::switched_to(2, "");
    let script = "PRAGMA journal_mode = DELETE; PRAGMA main.synchronous=NORMAL;
        PRAGMA cache_size = -2000; PRAGMA encoding = \"UTF-8\"; PRAGMA auto_vacuum(1);
        CREATE TABLE t (a); PRAGMA user_version = 2; PRAGMA wal_checkpoint(TRUNCATE)";
    copies.migrate(2, script).unwrap_err();
    copies.running.apply_switch(at(3), 3);
    copies.migrate(2, script).unwrap();
    for script in [
        "PRAGMA user_version = 30",
        "PRAGMA recursive_triggers = ON",
        "PRAGMA synchronous = OFF DROP TABLE t",
    ] {
        copies.migrate(3, script).expect_err(script);
    }
    copies.execute("PRAGMA synchronous = OFF").unwrap_err();
}

#[test]
fn a_dump_that_is_cut_off_is_refused() {
    let dump = include_str!("dump.sql");
    let half = &dump[..dump.find("ANALYZE").unwrap()];
    Copies::switched_to(2, half);
    let mut copies = Copies::switched("BEGIN; CREATE TABLE written_by_hand (a)");
    let line_ends = dump.trim_end().match_indices('\n').skip(1);
    for (end, _) in line_ends {
        let error = copies.migrate(2, &dump[..end]).unwrap_err();
        assert!(error.to_string().contains("cut off"), "{error}");
    }
    let of_python = "BEGIN TRANSACTION;\nCREATE TABLE u (a);\n";
    copies.migrate(2, of_python).unwrap_err();
    copies.migrate(2, dump).unwrap();
}

#[test]
fn an_error_is_short_and_names_its_limit() {
    let mut copies = Copies::switched(
        "CREATE TABLE t (a); CREATE TRIGGER g INSERT ON t BEGIN SELECT raise(ABORT, new.a); END",
    );
    let long = copies.execute("INSERT INTO t VALUES (hex(zeroblob(1000000)))");
    assert_eq!(long.unwrap_err().to_string(), "0".repeat(4096) + "…");
    let recursive =
        "WITH RECURSIVE n(a) AS (SELECT 'a' UNION SELECT a || a FROM n) SELECT * FROM n";
    let error = copies.execute(recursive).unwrap_err();
    assert!(error.to_string().contains("64 KiB"), "{error}");
}

#[tokio::test]
async fn a_connection_that_has_read_a_full_text_index_finds_it_sound_after_a_write() {
    let mut copies =
        Copies::switched("CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('a b')");
    for write in ["DELETE FROM f", "INSERT INTO f VALUES ('z')"] {
        copies.query("SELECT * FROM f('a')").unwrap();
        copies.execute(write).unwrap();
        assert_eq!(copies.rows::<String>("PRAGMA integrity_check"), ["ok"]);
    }
}

/// All later versions must read these, and get the same results.
#[test]
fn commands_and_snapshots_have_the_documented_format() {
    let mut copies = Copies::with("");
    let last_migration = b"\x02\x02\x03\x01\x07\x13CREATE TABLE \n t(a)";
    assert!(copies.running.check_command(last_migration).is_err());
    copies.running.apply_switch(at(1), 3);
    copies.apply(last_migration).unwrap();
    let head = copies.running.snapshot().next_chunk(16).unwrap();
    assert_eq!(
        format!("{head:x}"),
        "032f661c7413b5d0140020000000000000afccf1a0b7a2ade814020207d3c0c7f8bbc3e3cf84010000\
         01d3c0c7f8bbc3e3cf8401d495aae3e1fed9fc0401"
    );
}
