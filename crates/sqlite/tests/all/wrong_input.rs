//! Files, snapshots, dumps and commands from which no database may be built.

use bytes::Bytes;
use quorate::{DiskMachine, LogContext, SnapshotSource, StateMachine};
use quorate_sqlite::Sqlite;
use tempfile::TempDir;

use crate::copies::{Copies, VACUUM};

#[test]
fn a_file_that_no_writes_could_have_made_is_not_imported() {
    let edit = "CREATE TABLE t (a, b); CREATE INDEX i ON t (a); INSERT INTO t VALUES (1, NULL);
        PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql =";
    for (script, reason) in [
        (
            format!("{edit} 'CREATE INDEX i ON t (b)' WHERE name = 'i'"),
            "Drop that index",
        ),
        (
            format!("{edit} 'CREATE TABLE t (a, b NOT NULL)' WHERE name = 't'"),
            "is damaged",
        ),
        (
            "CREATE TABLE t (a); PRAGMA user_version = -1".into(),
            "is negative",
        ),
    ] {
        let error = Copies::imported(&script).err().unwrap().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_snapshot_with_an_unknown_head_is_not_loaded() {
    let copies = Copies::switched("CREATE TABLE t (a)");
    let mut snapshot = copies.running.snapshot();
    snapshot.prepare().unwrap();
    let chunks: Vec<_> = std::iter::from_fn(|| snapshot.next_chunk(10_000)).collect();
    let of_later_version = Bytes::from([&[99], &chunks[0][1..]].concat());
    for head in [of_later_version, chunks[0].slice(..5)] {
        let folder = TempDir::new().unwrap();
        let mut edited = [head].into_iter().chain(chunks[1..].iter().cloned());
        let loaded = Sqlite::load(&LogContext::new("test"), folder.path(), &mut edited);
        assert!(loaded.err().unwrap().to_string().contains("later version"));
    }
}

#[test]
fn a_dump_whose_index_of_texts_is_wrong_changes_nothing() {
    let dump = include_str!("dump.sql");
    let mut copies = Copies::switched("");
    for (right, wrong) in [("'hello;", "'other;"), ("X'0000000e0630", "X'00ff000e7f30")] {
        let error = copies.migrate(2, &dump.replace(right, wrong)).unwrap_err();
        assert!(error.to_string().contains("is wrong"), "{error}");
    }
    copies.migrate(2, dump).unwrap();
}

#[test]
fn a_command_of_later_rules_is_refused_until_the_switch() {
    let error = Copies::with("CREATE TABLE t (a)")
        .apply(VACUUM)
        .unwrap_err();
    assert!(error.to_string().contains("has not switched"), "{error}");
}
