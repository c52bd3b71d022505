//! A state machine with its own encoding and snapshots, on three hosts in this process.
//!
//! The leader stops and starts again. No acknowledged payment is lost, and none is made twice.
//!
//! `cargo run --example embed`

use std::collections::BTreeMap;
use std::error::Error;

use bytes::Bytes;
use quorate::{ApplyContext, ClusterMachine, LogSpec, MalformedSnapshot};
use quorate::{SnapshotSource, StateMachine, TestCluster};

/// Accounts and their balances. A command is a line `pay <account> <amount>`.
#[derive(Default)]
struct Ledger {
    accounts: BTreeMap<String, u64>,
}

impl StateMachine for Ledger {
    /// New balance, or the reason why the command is invalid.
    type Reply = Result<u64, String>;
    type Snapshot = Lines;

    fn apply(&mut self, _: ApplyContext, command: &[u8]) -> Self::Reply {
        let line = std::str::from_utf8(command).map_err(|error| error.to_string())?;
        let [verb, account, amount] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("not three words: {line}"));
        };
        let amount: u64 = amount
            .parse()
            .map_err(|_| format!("not an amount: {amount}"))?;
        if verb != "pay" {
            return Err(format!("no such verb: {verb}"));
        }
        let balance = self.accounts.entry(account.to_owned()).or_default();
        *balance = balance.saturating_add(amount);
        Ok(*balance)
    }

    /// Copies all accounts. A large state should share its data with the snapshot instead.
    fn snapshot(&self) -> Lines {
        Lines(self.accounts.clone().into_iter())
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        let mut accounts = BTreeMap::new();
        for chunk in chunks {
            let line = std::str::from_utf8(&chunk).map_err(|_| MalformedSnapshot("not text"))?;
            let (account, balance) = line
                .split_once(' ')
                .ok_or(MalformedSnapshot("no balance"))?;
            let balance = balance
                .parse()
                .map_err(|_| MalformedSnapshot("no number"))?;
            accounts.insert(account.to_owned(), balance);
        }
        Ok(Self { accounts })
    }

    /// Computes the digest from all accounts. A large state should keep its digest up to date instead.
    fn digest(&self) -> u64 {
        self.accounts.iter().fold(0, |digest, (account, balance)| {
            let text = account.bytes().fold(*balance, |sum, byte| {
                sum.rotate_left(7) ^ u64::from(byte).wrapping_mul(0x9e37_79b9_7f4a_7c15)
            });
            digest ^ text
        })
    }
}

/// Snapshot with one line for each account.
struct Lines(std::collections::btree_map::IntoIter<String, u64>);

impl SnapshotSource for Lines {
    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        let (account, balance) = self.0.next()?;
        Some(format!("{account} {balance}").into())
    }
}

impl ClusterMachine for Ledger {
    type Query = String;
    type Answer = Option<u64>;

    fn answer_query(&self, account: String) -> Option<u64> {
        self.accounts.get(&account).copied()
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut cluster =
        TestCluster::start(3, |config| config.machine("ledger", Ledger::default)).await?;
    let ledger = cluster
        .host(1)
        .create::<Ledger>("main", LogSpec::default())
        .await?;
    for round in 1..=9 {
        assert_eq!(ledger.propose("pay alice 10").await?.reply?, round * 10);
    }
    let nonsense = ledger.propose("steal alice 90").await?.reply;
    println!("a command that makes no sense: {nonsense:?}");

    let health = cluster.host(1).until_settled().await?;
    let leader = health.logs[0].leader.ok_or("no leader")?.get();
    cluster.stop(leader).await;
    // If a host does not answer, the client asks the next. The command counts once.
    let balance = ledger.propose("pay alice 10").await?.reply?;
    println!("without host {leader}, the leader, alice has {balance}");

    let ledger = cluster.restart(leader).await?.log::<Ledger>("main").await?;
    let balance = ledger.query(&"alice".to_owned()).await?.reply;
    println!("host {leader} is back and reads {balance:?}");
    assert_eq!(balance, Some(100));
    cluster.shutdown().await;
    Ok(())
}
