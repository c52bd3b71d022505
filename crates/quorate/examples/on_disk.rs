//! Keeps the replicated state in a database on disk (redb), so that it need not fit into memory.
//!
//! `cargo run --example on_disk`
#![allow(clippy::result_large_err, reason = "the errors of redb are large")]

use std::error::Error;
use std::io;
use std::path::Path;

use bytes::Bytes;
use quorate::{ApplyContext, Client, Cluster, ClusterConfig, ClusterMachine, DiskMachine};
use quorate::{EncodingError, LogContext, LogSpec, MalformedSnapshot, NodeId, QueryView};
use quorate::{SnapshotSource, StateMachine, decode_command, encode_command};
use redb::{Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition};

const BALANCES: TableDefinition<&str, u64> = TableDefinition::new("balances");
const DIGEST: TableDefinition<(), u64> = TableDefinition::new("digest");

/// An account and an amount.
type Payment = (String, u64);
type Balances = Result<ReadOnlyTable<&'static str, u64>, redb::Error>;

/// Balances of accounts. A command is a payment.
pub struct Accounts {
    database: Database,
    /// Sum of all balances, each times a hash of its account.
    digest: u64,
    commits: u64,
    error: Option<String>,
}

impl Accounts {
    /// Commits payments, and returns the balance after the last.
    fn pay(
        &mut self,
        payments: &[Payment],
        mut durability: Durability,
    ) -> Result<u64, redb::Error> {
        self.commits += 1;
        // The cluster needs no sync, but redb reuses pages only after one.
        if self.commits.is_multiple_of(1000) {
            durability = Durability::Immediate;
        }
        let mut changes = self.database.begin_write()?;
        changes.set_durability(durability)?;
        let mut balances = changes.open_table(BALANCES)?;
        let mut stored = changes.open_table(DIGEST)?;
        self.digest = stored.get(())?.map_or(0, |digest| digest.value());
        let mut balance = 0;
        for (account, amount) in payments {
            let former = balances.get(&**account)?.map_or(0, |former| former.value());
            balance = former.wrapping_add(*amount);
            balances.insert(&**account, balance)?;
            let hash = account
                .bytes()
                .fold(7, |hash: u64, byte| hash.wrapping_mul(31) ^ u64::from(byte));
            self.digest = self.digest.wrapping_add(hash.wrapping_mul(*amount));
        }
        stored.insert((), self.digest)?;
        drop((balances, stored));
        changes.commit()?;
        Ok(balance)
    }

    /// Returns a handle to the present balances, which later commands do not change.
    fn balances(&self) -> Balances {
        Ok(self.database.begin_read()?.open_table(BALANCES)?)
    }
}

impl StateMachine for Accounts {
    /// The new balance, or `None` if the command is no payment.
    type Reply = Option<u64>;
    type Snapshot = Rows;

    fn apply(&mut self, _: ApplyContext, command: &[u8]) -> Option<u64> {
        let paid = self.pay(&[decode_command(command)?], Durability::None);
        paid.map_err(|error| self.error = Some(error.to_string()))
            .ok()
    }

    /// Ends this copy after an error of its disk, before the client gets a reply.
    fn halted(&self) -> Option<&str> {
        self.error.as_deref()
    }

    fn snapshot(&self) -> Rows {
        Rows(
            self.balances()
                .and_then(|balances| Ok(balances.range_owned(..)?)),
        )
    }

    fn restore(_: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Err(MalformedSnapshot("only `load` has a folder"))
    }

    fn digest(&self) -> u64 {
        self.digest
    }
}

impl DiskMachine for Accounts {
    fn open(_: &LogContext, folder: &Path) -> io::Result<Self> {
        let database = Database::create(folder.join("accounts.redb")).map_err(io::Error::other)?;
        let mut accounts = Self {
            database,
            digest: 0,
            commits: 0,
            error: None,
        };
        // This creates the tables, and reads the digest.
        accounts
            .pay(&[], Durability::None)
            .map_err(io::Error::other)?;
        Ok(accounts)
    }

    fn load(
        log: &LogContext,
        folder: &Path,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> io::Result<Self> {
        let mut accounts = Self::open(log, folder)?;
        for chunk in chunks {
            let rows: Vec<Payment> = decode_command(&chunk).ok_or(io::ErrorKind::InvalidData)?;
            accounts
                .pay(&rows, Durability::None)
                .map_err(io::Error::other)?;
        }
        Ok(accounts)
    }

    fn close(mut self) -> io::Result<()> {
        self.pay(&[], Durability::Immediate)
            .map(drop)
            .map_err(io::Error::other)
    }
}

impl ClusterMachine for Accounts {
    type Query = String;
    type Answer = Result<u64, String>;

    fn answer_query(&self, account: String) -> Self::Answer {
        balance_of(self.balances(), &account)
    }

    /// Lets another thread wait for the disk, while this one applies commands.
    fn view_for(&self, _: &String) -> Option<QueryView<String, Self::Answer>> {
        let balances = self.balances();
        Some(Box::new(move |account| balance_of(balances, &account)))
    }
}

fn balance_of(balances: Balances, account: &str) -> Result<u64, String> {
    let found = balances.and_then(|balances| Ok(balances.get_owned(account)?));
    Ok(found
        .map_err(|error| error.to_string())?
        .map_or(0, |balance| balance.value()))
}

/// A snapshot: rows of the database, which are read when they are needed.
pub struct Rows(Result<redb::OwnedRange<&'static str, u64>, redb::Error>);

impl SnapshotSource for Rows {
    fn prepare(&mut self) -> Result<(), EncodingError> {
        self.0.as_ref().map(drop).map_err(EncodingError::io)
    }

    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        let rows = self.0.as_mut().expect("it was prepared").take(1000);
        let rows = rows.map(|row| row.map(|(to, sum)| (to.value().to_owned(), sum.value())));
        // A snapshot with a gap must not be taken for a whole one.
        let rows: Vec<Payment> = rows
            .collect::<Result<_, _>>()
            .expect("the database can be read");
        (!rows.is_empty()).then(|| encode_command(&rows))
    }
}

/// Starts a cluster of one host, to stay short, and returns its accounts.
pub async fn start(dir: &Path) -> Result<(Cluster, Client<Accounts>), Box<dyn Error>> {
    let config = ClusterConfig::new(NodeId(1), dir, [(NodeId(1), "127.0.0.1:0")]);
    let cluster = Cluster::start(config.machine_on_disk::<Accounts>("accounts")).await?;
    let accounts = cluster.create("bank", LogSpec::default()).await?;
    Ok((cluster, accounts))
}

/// Runs the example.
#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    for (event, expected) in [
        ("the first start", 10),
        ("a restart", 20),
        ("the loss of the database", 30),
    ] {
        if expected == 30 {
            std::fs::remove_dir_all(dir.path().join("state"))?;
        }
        let (cluster, accounts) = start(dir.path()).await?;
        accounts.propose(encode_command(&("ada", 10_u64))).await?;
        let balance = accounts.query(&"ada".to_owned()).await?.reply?;
        println!("after {event} and a payment of 10, ada has {balance}");
        assert_eq!(balance, expected);
        cluster.shutdown().await;
    }
    Ok(())
}
