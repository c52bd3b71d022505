//! Keeps the replicated state in a database on disk (redb), so that a start does not apply old commands again.
//!
//! It runs a bare `Node`, because a repair would have to remove the database, too. See
//! `quorate::node::repair`, and `docs/limits.md` for what a member without repair can lose.
//!
//! `cargo run --example on_disk`
#![allow(clippy::result_large_err, reason = "the errors of redb are large")]

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate::{ApplyContext, ClusterId, DiskState, MalformedSnapshot, Node, NodeConfig, NodeId};
use quorate::{Raft, RaftConfig, ReadLevel, Restorer, SnapshotSource, StateMachine};
use quorate::{decode_command, encode_command};
use redb::{Database, ReadableTable, TableDefinition, WriteTransaction};

const BALANCES: TableDefinition<&str, u64> = TableDefinition::new("balances");
const NOTE: TableDefinition<(), &[u8]> = TableDefinition::new("note");

/// Balances of accounts. A command is an account and an amount.
pub struct Accounts {
    file: PathBuf,
    /// All changes since the last save. `None` only during a save. Declared before the database, which waits for its end.
    changes: Option<WriteTransaction>,
    database: Database,
    /// Note of the last save before this start.
    note: Option<Bytes>,
    error: Option<String>,
}

impl Accounts {
    /// Opens the database, or creates it.
    pub fn open(file: &Path) -> Result<Self, redb::Error> {
        let database = Database::create(file)?;
        let changes = database.begin_write()?;
        changes.open_table(BALANCES)?;
        let note = changes
            .open_table(NOTE)?
            .get(())?
            .map(|note| note.value().to_vec());
        Ok(Self {
            file: file.to_owned(),
            database,
            changes: Some(changes),
            note: note.map(Bytes::from),
            error: None,
        })
    }

    fn changes(&self) -> &WriteTransaction {
        self.changes.as_ref().expect("there is one between saves")
    }

    /// Returns the balance of an account.
    pub fn balance(&self, account: &str) -> Result<u64, redb::Error> {
        let balances = self.changes().open_table(BALANCES)?;
        let balance = balances.get(account)?.map_or(0, |balance| balance.value());
        Ok(balance)
    }

    fn set(&self, account: &str, balance: u64) -> Result<(), redb::Error> {
        self.changes()
            .open_table(BALANCES)?
            .insert(account, balance)?;
        Ok(())
    }

    fn pay(&self, account: &str, amount: u64) -> Result<u64, redb::Error> {
        let balance = self.balance(account)? + amount;
        self.set(account, balance)?;
        Ok(balance)
    }

    /// Returns all balances of the last save.
    fn saved(&self) -> Result<Rows, redb::Error> {
        let balances = self.database.begin_read()?.open_table(BALANCES)?;
        Ok(Rows(balances.range::<&str>(..)?))
    }

    fn commit(&mut self, note: &[u8]) -> Result<(), redb::Error> {
        self.changes().open_table(NOTE)?.insert((), note)?;
        if let Some(changes) = self.changes.take() {
            changes.commit()?;
        }
        self.changes = Some(self.database.begin_write()?);
        Ok(())
    }

    /// Builds a new database beside the present one, and puts it into its place.
    fn load(file: &Path, chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, Box<dyn Error>> {
        let new = file.with_extension("new");
        let _ = fs::remove_file(&new);
        let mut accounts = Self::open(&new)?;
        for chunk in chunks {
            let rows: Vec<(String, u64)> =
                decode_command(&chunk).ok_or("not a list of balances")?;
            for (account, balance) in rows {
                accounts.set(&account, balance)?;
            }
        }
        fs::rename(&new, file)?;
        file.clone_into(&mut accounts.file);
        Ok(accounts)
    }
}

impl StateMachine for Accounts {
    type Reply = u64;
    type Snapshot = Rows;

    fn apply(&mut self, _: ApplyContext, command: &[u8]) -> u64 {
        let paid = decode_command::<(String, u64)>(command)
            .ok_or_else(|| "unknown command".to_owned())
            .and_then(|(to, amount)| self.pay(&to, amount).map_err(|error| error.to_string()));
        paid.unwrap_or_else(|error| {
            self.error = Some(error);
            0
        })
    }

    /// Ends the member after an error.
    fn halted(&self) -> Option<&str> {
        self.error.as_deref()
    }

    fn disk_state(&mut self) -> Option<&mut dyn DiskState<Self>> {
        Some(self)
    }

    /// Returns a handle to the last save. Copies nothing.
    fn snapshot(&self) -> Rows {
        self.saved().expect("the database can be read")
    }

    fn restore(_: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Err(MalformedSnapshot("only `restorer` knows the file"))
    }

    /// Switches the comparison of the members' states off, because it takes a digest twice a second.
    fn digest_version(&self) -> Option<u16> {
        None
    }

    /// Reads all balances. A large state should keep its digest up to date instead.
    fn digest(&self) -> u64 {
        let balances = self.changes().open_table(BALANCES);
        let Ok(rows) = balances.as_ref().map(ReadableTable::iter) else {
            return 0;
        };
        rows.into_iter()
            .flatten()
            .flatten()
            .fold(0, |digest, (account, balance)| {
                let name = account.value().bytes().fold(7, |sum: u64, byte| {
                    sum.wrapping_mul(31).wrapping_add(byte.into())
                });
                digest ^ name.wrapping_mul(balance.value() | 1)
            })
    }
}

impl DiskState<Self> for Accounts {
    fn note(&self) -> Option<Bytes> {
        self.note.clone()
    }

    fn save(&mut self, note: &[u8]) -> Result<(), String> {
        self.commit(note).map_err(|error| error.to_string())
    }

    fn restorer(&self) -> Restorer<Self> {
        let file = self.file.clone();
        Arc::new(move |chunks| {
            Self::load(&file, chunks).map_err(|_| MalformedSnapshot("cannot fill the database"))
        })
    }
}

/// A snapshot: rows of the database as of the last save, read when they are needed.
pub struct Rows(redb::Range<'static, &'static str, u64>);

impl SnapshotSource for Rows {
    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        let rows = self.0.by_ref().take(1000);
        let rows = rows.map(|row| row.map(|(to, sum)| (to.value().to_owned(), sum.value())));
        // A snapshot with a gap must not be taken for a whole one.
        let rows: Vec<_> = rows
            .collect::<Result<_, _>>()
            .expect("the database can be read");
        (!rows.is_empty()).then(|| encode_command(&rows))
    }
}

/// Starts a cluster of one member.
pub async fn start(dir: &Path) -> Result<Node<Accounts>, Box<dyn Error>> {
    fs::create_dir_all(dir)?;
    let accounts = Accounts::open(&dir.join("accounts.redb"))?;
    let config = NodeConfig::new(ClusterId(1), NodeId(1), dir.join("log"));
    let raft = RaftConfig::for_voters(&[NodeId(1)]);
    Ok(Node::start::<Raft>(config, raft, || accounts).await?)
}

/// Runs the example.
#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let node = start(dir.path()).await?;
    for _ in 0..3 {
        node.propose(encode_command(&("ada", 10_u64))).await?;
    }
    node.stop().await;

    let node = start(dir.path()).await?;
    let read = node.read(ReadLevel::Linearizable, |accounts, _| {
        accounts.balance("ada")
    });
    let balance = read.await??;
    println!("after a restart, ada has {balance}");
    assert_eq!(balance, 30);
    node.stop().await;
    Ok(())
}
