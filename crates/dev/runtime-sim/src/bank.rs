//! A tenant on SQLite: transfers, reads that decide a write, migrations, and queries beside them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

use quorate::simulation::Outcome;
use quorate::{Cluster, DropOptions, ErrorKind, LogSpec, ReadLevel};
use quorate_node::runtime::simulated::reach;
use quorate_sqlite::{ConstraintKind, Database, Error, SqlError, Statement, params};

use crate::dice::Dice;
use crate::errors::check_kind;

pub(crate) const BANK: &str = "bank";
const TOTAL: i64 = 300;
/// The defaults of `transfers` are equal on all copies only if the log draws them.
const SCHEMA: &str = "
    CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER CHECK (balance >= 0));
    INSERT INTO accounts VALUES (0, 100), (1, 100), (2, 100);
    CREATE TABLE transfers (
        id INTEGER PRIMARY KEY, source REFERENCES accounts, ticket UNIQUE, note,
        lot DEFAULT (random()), time DEFAULT (unixepoch('subsec'))
    );
    CREATE TABLE probes (id INTEGER PRIMARY KEY, value);
    CREATE TABLE migrations (number);
    INSERT INTO migrations VALUES (1);";
/// It fails only at its end, when its foreign keys are checked.
const FAILING: &str = "CREATE TABLE broken (n); UPDATE accounts SET balance = 0;
    INSERT INTO transfers (id, source) VALUES (0, 7)";
/// Writes whose results could depend on what their connection has run before. A copy that has
/// restarted has run less. The parameter is a size.
const PROBES: [&str; 4] = [
    "REPLACE INTO probes VALUES (0, changes() || ?) RETURNING value",
    "REPLACE INTO probes VALUES (3, last_insert_rowid() || ?) RETURNING value",
    "REPLACE INTO probes VALUES (1, length(zeroblob(?)) || random()) RETURNING value",
    "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 3)
        REPLACE INTO probes SELECT 2, length(hex(zeroblob(?))) FROM r RETURNING value",
];
const MIGRATIONS_MAX: usize = 6;
/// Gives a [`Summary`].
const SUMMARY: &str = "SELECT
    (SELECT count(*) FROM transfers),
    (SELECT sum(balance) FROM accounts),
    (SELECT count(ticket) - ifnull(max(ticket), 0) FROM transfers),
    (SELECT count(*) - max(number) FROM migrations),
    (SELECT count(*) FROM sqlite_schema WHERE name = 'broken')";

/// The number of transfers, the sum of all balances, and three numbers that have to be zero.
type Summary = (i64, i64, i64, i64, i64);

pub(crate) struct Bank {
    dice: Rc<Dice>,
    spec: LogSpec,
    sent: Cell<i64>,
    acknowledged: RefCell<BTreeSet<i64>>,
    refused: RefCell<BTreeSet<i64>>,
    /// Highest number of transfers that anybody has seen.
    seen: Cell<i64>,
    /// Length of the longest list of migrations that has succeeded.
    migrated: Cell<usize>,
    /// `true` if it may have the first rules, which know no requirements, and only count migrations.
    pub(crate) has_first_rules: Cell<bool>,
}

fn migrations(count: usize) -> Vec<String> {
    let later = (2..=count).map(|number| {
        format!("ALTER TABLE accounts ADD c{number}; INSERT INTO migrations VALUES ({number})")
    });
    [SCHEMA.to_owned()].into_iter().chain(later).collect()
}

async fn migrate(database: &Database, list: &[String]) -> Result<(), Error> {
    let list: Vec<_> = list.iter().map(String::as_str).collect();
    database.migrate(&list).await
}

/// Checks the error of a call whose SQL is right.
#[track_caller]
fn check_failure(error: &Error) {
    match error {
        // The log may not have switched to the latest rules yet.
        Error::Log(error) if error.may_have_applied() || error.kind() == ErrorKind::Version => {}
        Error::Log(error) => check_kind(error.kind(), error),
        other => panic!("faults cause only retryable errors: {other:?}"),
    }
}

impl Bank {
    pub(crate) fn new(dice: &Rc<Dice>, spec: LogSpec) -> Rc<Self> {
        Rc::new(Self {
            dice: Rc::clone(dice),
            spec,
            sent: Cell::default(),
            acknowledged: RefCell::default(),
            refused: RefCell::default(),
            seen: Cell::default(),
            migrated: Cell::default(),
            has_first_rules: Cell::default(),
        })
    }

    /// Runs the callers of one host.
    pub(crate) async fn on_host(self: Rc<Self>, cluster: Cluster) {
        let database = loop {
            if let Ok(log) = cluster.create(BANK, self.spec.clone()).await {
                let database = Database::new(log);
                match migrate(&database, &migrations(1)).await {
                    Ok(()) => break database,
                    Err(error) => check_failure(&error),
                }
            }
            self.dice.think(1000).await;
        };
        tokio::select! {
            biased;
            () = self.write(&database) => {}
            () = self.read(&database) => {}
            () = self.watch(&database) => {}
        }
    }

    async fn write(&self, database: &Database) {
        while !self.dice.is_calm.get() {
            let work = async {
                match self.dice.below(12) {
                    0 => self.migrate(database).await,
                    1 => self.shrink(database).await,
                    2 | 3 => self.probe_connection(database).await,
                    _ => self.transfer(database).await,
                }
            };
            if let Some(Err(error)) = self.dice.mistreat(work).await {
                check_failure(&error);
            }
            self.dice.think(1500).await;
        }
    }

    async fn transfer(&self, database: &Database) -> Result<(), Error> {
        self.sent.update(|sent| sent + 1);
        let id = self.sent.get();
        let [source, target, amount] =
            [3, 3, 120].map(|bound| self.dice.below(bound).cast_signed());
        let note = "x".repeat(1 << self.dice.below(14));
        // One of the statements may require too much. The debit comes last, so that a lack of money
        // has to undo the others.
        let is_plain = self.has_first_rules.get();
        let wrong = if is_plain {
            3
        } else {
            self.dice.below(20) as usize
        };
        let statements = |ticket: Option<i64>| {
            let record = "INSERT INTO transfers (id, source, ticket, note) VALUES (?, ?, ?, ?)";
            let change = "UPDATE accounts SET balance = balance + ? WHERE id = ?";
            let all = [
                Statement::new(record, params![id, source, ticket, note.clone()]),
                Statement::new(change, params![amount, target]),
                Statement::new(change, params![-amount, source]),
            ];
            if is_plain {
                return all.into();
            }
            let numbered = all.into_iter().enumerate();
            let required =
                numbered.map(|(index, one)| one.require_changes(1 + u64::from(index == wrong)));
            required.collect::<Vec<_>>()
        };
        let outcome = if is_plain || self.dice.one_in(2) {
            database.transaction(statements(None)).await
        } else {
            let with_next_ticket = async |reads: quorate_sqlite::Reads| {
                let next = "SELECT count(ticket) + 1 FROM transfers";
                Ok(statements(reads.query(next, params![]).await?.pop()))
            };
            database.transact(with_next_ticket).await
        };
        let error = match outcome {
            Ok(applied) => {
                assert!(
                    wrong > 2 && applied.reply.len() == 3,
                    "a transaction gets its own results: {applied:?}"
                );
                self.acknowledged.borrow_mut().insert(id);
                return Ok(());
            }
            Err(Error::Log(error)) if error.may_have_applied() => return Ok(()),
            Err(error) => error,
        };
        self.refused.borrow_mut().insert(id);
        match error {
            Error::Sql(SqlError::Conflict { index: 0, .. }) => Ok(()),
            Error::Sql(SqlError::Changes { index, .. }) if index == wrong => Ok(()),
            _ if error.constraint() == Some(ConstraintKind::Check) => Ok(()),
            _ => Err(error),
        }
    }

    async fn migrate(&self, database: &Database) -> Result<(), Error> {
        let count = MIGRATIONS_MAX.min(self.migrated.get() + self.dice.below(3) as usize);
        let mut list = migrations(count);
        if self.dice.one_in(2) {
            migrate(database, &list).await?;
            self.migrated.update(|known| known.max(count));
            return Ok(());
        }
        if self.has_first_rules.get() {
            // In the place of one that was only counted, the wrong text would pass as applied.
            list = migrations(MIGRATIONS_MAX);
        }
        list.push(FAILING.to_owned());
        match migrate(database, &list).await {
            Ok(()) => panic!("a migration that fails says so"),
            Err(Error::Sql(_)) => reach("a migration fails"),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The simulation compares the replies of all copies.
    async fn probe_connection(&self, database: &Database) -> Result<(), Error> {
        let sql = self.dice.pick(&PROBES).unwrap_or_default();
        let size = self.dice.pick(&[1, 1 << 17]);
        let is_too_large = sql.starts_with("WITH RECURSIVE") && size > Some(64 << 10);
        match database.execute(sql, params![size]).await {
            Err(Error::Sql(SqlError::Limit(_))) if is_too_large => Ok(()),
            // From the fourth rules on, these counters fail unless their call has set them.
            Err(Error::Sql(SqlError::Refused(_))) if PROBES[..2].contains(&sql) => Ok(()),
            Ok(_) if is_too_large => panic!("a limit holds in each run of a statement: {sql}"),
            outcome => outcome.map(drop),
        }
    }

    async fn shrink(&self, database: &Database) -> Result<(), Error> {
        let clear = "UPDATE transfers SET note = NULL";
        database.execute(clear, params![]).await?;
        database.vacuum().await
    }

    pub(crate) fn has_transfers(&self) -> bool {
        self.floor() > 0
    }

    /// Returns the number of transfers that each read has to see which begins now.
    fn floor(&self) -> i64 {
        let acknowledged = self.acknowledged.borrow().len() as u64;
        self.seen.get().max(acknowledged.cast_signed())
    }

    fn see(&self, floor: i64, rows: &[Summary]) -> i64 {
        let [(transfers, TOTAL, 0, 0, 0)] = *rows else {
            panic!("transactions and migrations are whole, and count once: {rows:?}");
        };
        assert!(
            transfers >= floor,
            "reads are linearizable: the bank has {transfers} transfers after {floor}"
        );
        self.seen.update(|seen| seen.max(transfers));
        transfers
    }

    async fn read(&self, database: &Database) {
        loop {
            let floor = self.floor();
            match self.dice.mistreat(database.query(SUMMARY, params![])).await {
                Some(Ok(rows)) => drop(self.see(floor, &rows)),
                Some(Err(error)) => check_failure(&error),
                None => {}
            }
            self.dice.think(1000).await;
        }
    }

    async fn watch(&self, database: &Database) {
        let mut floor = self.floor();
        let mut watch = database.watch(SUMMARY, params![]);
        loop {
            match self.dice.mistreat(watch.next()).await {
                Some(Ok(rows)) => floor = self.see(floor, &rows.reply) + 1,
                Some(Err(error)) => check_failure(&error),
                None => {}
            }
            self.dice.think(1000).await;
        }
    }

    /// Checks the database with this name against all that the callers were told.
    pub(crate) async fn check(&self, cluster: &Cluster, name: &str) -> Outcome {
        let database = Database::new(cluster.log(name).await?);
        self.see(self.floor(), &database.query(SUMMARY, params![]).await?);
        let ids = database.query("SELECT id FROM transfers", params![]);
        let ids: BTreeSet<i64> = ids.await?.into_iter().collect();
        let count = database.query("SELECT count(*) FROM migrations", params![]);
        let count: Vec<usize> = count.await?;
        assert!(
            ids.is_superset(&self.acknowledged.borrow()) && count[0] >= self.migrated.get(),
            "no acknowledged write is lost: {name} has {ids:?}, and {count:?} migrations"
        );
        assert!(
            ids.is_disjoint(&self.refused.borrow()),
            "`may_have_applied` is true to its word: {name} has {ids:?}"
        );
        Ok(())
    }

    /// Checks the bank, and a log that is restored from its backup.
    pub(crate) async fn check_with_backup(&self, cluster: &Cluster, path: &Path) -> Outcome {
        let database = Database::new(cluster.create(BANK, self.spec.clone()).await?);
        migrate(&database, &migrations(1)).await?;
        self.check(cluster, BANK).await?;
        cluster.backup(BANK, ReadLevel::Linearizable, path).await?;
        let spec = LogSpec::default();
        cluster
            .restore::<quorate_sqlite::Sqlite>("copy", spec, path)
            .await?;
        self.check(cluster, "copy").await?;
        let options = DropOptions::default().unarchived();
        Ok(cluster.drop_with("copy", options).await?)
    }
}
