//! Transfers between accounts, on real processes that fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use quorate_sqlite::{Database, Error, SqlError, Statement, params};
use rusqlite::types::Value;
use tokio::task::JoinSet;

use crate::hosts::{Hosts, databases_in, until};

/// No constraint keeps a transfer from being applied twice.
pub(crate) const MIGRATIONS: [&str; 2] = [
    "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER CHECK (balance >= 0));
     CREATE TABLE transfers (id, payer, receiver, amount, time DEFAULT (unixepoch('subsec')), tag DEFAULT (random()));
     INSERT INTO accounts VALUES (0, 100), (1, 100), (2, 100), (3, 100), (4, 100)",
    "ALTER TABLE transfers ADD COLUMN note DEFAULT 'none'; CREATE INDEX by_payer ON transfers (payer)",
];

#[derive(Default)]
struct Progress {
    next: AtomicI64,
    is_over: AtomicBool,
}

/// Clients that make transfers. Each returns those that were acknowledged.
pub(crate) struct Load {
    clients: JoinSet<Vec<i64>>,
    progress: Arc<Progress>,
    database: Database,
}

async fn transfer(database: Database, progress: Arc<Progress>) -> Vec<i64> {
    let mut acknowledged = Vec::new();
    while !progress.is_over.load(Ordering::Relaxed) {
        let id = progress.next.fetch_add(1, Ordering::Relaxed);
        let (payer, receiver, amount) = (id % 5, id / 5 % 5, id % 97);
        let record = || {
            Statement::new(
                "INSERT INTO transfers (id, payer, receiver, amount) VALUES (?, ?, ?, ?)",
                params![id, payer, receiver, amount],
            )
        };
        let outcome = if id % 2 == 0 || payer == receiver {
            let add = "UPDATE accounts SET balance = balance + ? WHERE id = ?";
            database
                .transaction([
                    record(),
                    Statement::new(add, params![amount, receiver]),
                    Statement::new(add, params![-amount, payer]),
                ])
                .await
        } else {
            // It writes what it has computed, so a missed conflict changes the sum.
            database
                .transact(|reads| async move {
                    let mut statements = vec![record()];
                    for (account, change) in [(payer, -amount), (receiver, amount)] {
                        let read = "SELECT balance FROM accounts WHERE id = ?";
                        let balance = reads.query::<i64>(read, params![account]).await?[0];
                        let set = "UPDATE accounts SET balance = ? WHERE id = ?";
                        statements.push(Statement::new(set, params![balance + change, account]));
                    }
                    Ok(statements)
                })
                .await
        };
        match outcome {
            Ok(_) => acknowledged.push(id),
            Err(Error::Sql(SqlError::Constraint(_) | SqlError::Conflict { .. })) => {}
            Err(error) => panic!("transfer {id}: {error}"),
        }
        let total = database.query::<i64>("SELECT sum(balance) FROM accounts", params![]);
        assert_eq!(total.await.unwrap(), [500]);
    }
    acknowledged
}

impl Load {
    pub(crate) async fn begin(database: &Database) -> Self {
        database.migrate(&MIGRATIONS[..1]).await.unwrap();
        let progress = Arc::default();
        let clients = (0..4)
            .map(|_| transfer(database.clone(), Arc::clone(&progress)))
            .collect();
        Self {
            clients,
            progress,
            database: database.clone(),
        }
    }

    /// Waits for some further transfers.
    pub(crate) async fn goes_on(&self) {
        let count = || self.progress.next.load(Ordering::Relaxed);
        let goal = count() + 40;
        until("the transfers go on", async || count() > goal).await;
    }

    /// Checks that exactly the acknowledged transfers have happened, and returns their number.
    pub(crate) async fn end(self) -> usize {
        self.progress.is_over.store(true, Ordering::Relaxed);
        let acknowledged = BTreeSet::from_iter(self.clients.join_all().await.concat());
        let stored = self
            .database
            .query::<i64>("SELECT id FROM transfers ORDER BY id", params![]);
        assert!(stored.await.unwrap().iter().eq(&acknowledged));
        let wrong = "SELECT id FROM accounts WHERE balance != 100 + \
            (SELECT sum(amount * ((receiver = accounts.id) - (payer = accounts.id))) FROM transfers)";
        assert_eq!(
            self.database.query::<i64>(wrong, params![]).await.unwrap(),
            [0_i64; 0]
        );
        acknowledged.len()
    }
}

/// Stops these hosts, and checks with plain SQLite that their files are sound and have equal rows.
pub(crate) async fn check_copies(hosts: &mut Hosts, ids: [usize; 3]) {
    for id in ids {
        hosts.order(id, "settle");
        hosts.order(id, "read");
        until("it has one database", async || {
            databases_in(&hosts.dir(id)).len() == 1
        })
        .await;
    }
    let dumps = ids.map(|id| {
        hosts.stop(id);
        let plain = rusqlite::Connection::open(&databases_in(&hosts.dir(id))[0]).unwrap();
        let rows = |sql: &str| -> Vec<Vec<Value>> {
            let mut query = plain.prepare(sql).unwrap();
            let rows = query.query_map([], |row| {
                (0..row.as_ref().column_count())
                    .map(|column| row.get(column))
                    .collect()
            });
            rows.unwrap().map(Result::unwrap).collect()
        };
        assert_eq!(rows("PRAGMA integrity_check"), [[Value::Text("ok".into())]]);
        ["sqlite_schema", "accounts", "transfers"]
            .map(|table| rows(&format!("SELECT rowid, * FROM {table}")))
    });
    assert!(dumps.iter().all(|dump| *dump == dumps[0]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn transfers_outlast_kills_a_deleted_database_a_move_and_a_migration() {
    let (mut hosts, database) = Hosts::with("raft").await;
    let load = Load::begin(&database).await;
    for id in 1..=3 {
        hosts.kill(id);
        load.goes_on().await;
        hosts.start(id);
        hosts.order(id, "ready");
    }
    hosts.stop(2);
    for file in databases_in(&hosts.dir(2)) {
        std::fs::remove_file(file).unwrap();
    }
    hosts.start(2);
    hosts.start(4);
    hosts.order(4, "settle");
    hosts.order(4, "move 4 2 3");
    database.migrate(&MIGRATIONS).await.unwrap();
    hosts.order(4, "settle");
    (2..=4).for_each(|id| hosts.kill(id));
    (2..=4).for_each(|id| hosts.start(id));
    load.goes_on().await;
    load.end().await;
    until("the former copy is deleted", async || {
        databases_in(&hosts.dir(1)).is_empty()
    })
    .await;
    check_copies(&mut hosts, [2, 3, 4]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_disk_without_room_halts_its_copy_and_loses_nothing() {
    let (mut hosts, database) = Hosts::with("paxos").await;
    hosts.stop(3);
    // No file may exceed 70 MB, or 140 in some shells. A segment of the journal still fits.
    hosts.start_after(3, "trap '' XFSZ; ulimit -f 137000");
    hosts.order(3, "settle");
    let load = Load::begin(&database).await;
    let fill = "CREATE TABLE large AS SELECT zeroblob(6000000) FROM accounts, accounts";
    database.execute(fill, params![]).await.unwrap();
    until("the health names the copy", async || {
        hosts.order(1, "health").contains("failed on this host")
    })
    .await;
    load.goes_on().await;
    hosts.stop(3);
    hosts.start(3);
    load.end().await;
    check_copies(&mut hosts, [1, 2, 3]).await;
}
