//! Updates to a build of SQLite that gives an old command another result.

use quorate::DiskMachine;
use quorate_sqlite::{Database, Sqlite, params};
use rusqlite::functions::FunctionFlags;
use rusqlite::{Connection, ffi};

use crate::hosts::{Hosts, until};

const NEWER: &str = "export QUORATE_TEST_BUILD=newer";
const ACCEPTED: &str = "export QUORATE_TEST_BUILD=accepted";

/// Lets `abs` return 0 if this process stands for a newer build. Returns the build to accept.
pub(crate) fn install() -> Option<String> {
    unsafe extern "C" fn extend(
        handle: *mut ffi::sqlite3,
        _: *mut *mut std::ffi::c_char,
        _: *const ffi::sqlite3_api_routines,
    ) -> i32 {
        // SAFETY: SQLite passes an open connection.
        let connection = unsafe { Connection::from_handle(handle) }.unwrap();
        connection
            .create_scalar_function("abs", 1, FunctionFlags::SQLITE_UTF8, |_| Ok(0))
            .unwrap();
        ffi::SQLITE_OK
    }
    let build = std::env::var("QUORATE_TEST_BUILD").ok()?;
    // SAFETY: The extension opens and closes no connection.
    unsafe { rusqlite::auto_extension::register_auto_extension(extend) }.unwrap();
    Sqlite::build().filter(|_| build == "accepted")
}

async fn hosts_with(value: &str) -> (Hosts, Database) {
    let (mut hosts, database) = Hosts::with("raft").await;
    let script = format!("CREATE TABLE t (cents); INSERT INTO t VALUES ({value})");
    database.migrate(&[&script]).await.unwrap();
    expect_cents(&mut hosts, 800);
    (hosts, database)
}

fn expect_cents(hosts: &mut Hosts, cents: i64) {
    for id in 1..=3 {
        hosts.order(id, "settle");
        let answer = hosts.order(id, "cents");
        assert!(answer.contains(&format!("[{cents}]")), "{id}: {answer}");
    }
}

fn crash_all(hosts: &mut Hosts, prelude: &str) {
    (1..=3).for_each(|id| hosts.kill(id));
    (1..=3).for_each(|id| hosts.start_after(id, prelude));
}

async fn until_in_doubt(hosts: &mut Hosts) {
    let former = Sqlite::build().unwrap();
    until("the health names the build", async || {
        hosts.order(1, "health").contains(&former)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledged_row_survives_the_kill_of_a_host() {
    let (mut hosts, database) = Hosts::with("raft").await;
    let script = "CREATE TABLE t (cents); INSERT INTO t VALUES (800)";
    database.migrate(&[script]).await.unwrap();
    hosts.kill(1);
    let rows = database.query::<i64>("SELECT cents FROM t", params![]);
    assert_eq!(rows.await.unwrap(), [800]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn after_a_clean_update_neither_a_crash_nor_a_new_disk_runs_old_commands() {
    let (mut hosts, _) = hosts_with("abs(800)").await;
    for id in 1..=3 {
        hosts.stop(id);
        hosts.start_after(id, NEWER);
        hosts.order(id, "settle");
    }
    crash_all(&mut hosts, NEWER);
    expect_cents(&mut hosts, 800);
    hosts.kill(1);
    std::fs::remove_dir_all(hosts.dir(1)).unwrap();
    hosts.start_after(1, NEWER);
    expect_cents(&mut hosts, 800);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn copies_that_have_all_replayed_wait_for_the_former_build_or_the_operator() {
    let (mut hosts, database) = hosts_with("abs(800)").await;
    crash_all(&mut hosts, NEWER);
    until_in_doubt(&mut hosts).await;
    let read = database.query::<i64>("SELECT cents FROM t", params![]);
    let read = tokio::time::timeout(std::time::Duration::from_secs(3), read).await;
    assert!(!matches!(read, Ok(Ok(_))), "{read:?}");
    crash_all(&mut hosts, "true");
    expect_cents(&mut hosts, 800);

    crash_all(&mut hosts, NEWER);
    until_in_doubt(&mut hosts).await;
    hosts.stop(3);
    hosts.start_after(3, ACCEPTED);
    expect_cents(&mut hosts, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_copy_that_has_replayed_is_confirmed_or_repaired_by_the_others() {
    for value in ["800", "abs(800)"] {
        let (mut hosts, _) = hosts_with(value).await;
        for id in 1..=2 {
            hosts.stop(id);
            hosts.start_after(id, NEWER);
            hosts.order(id, "settle");
        }
        hosts.kill(3);
        hosts.start_after(3, NEWER);
        assert!(hosts.order(3, "cents").contains("[800]"));
        expect_cents(&mut hosts, 800);
    }
}
