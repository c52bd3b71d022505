//! Replicates a ledger of accounts to three members in this process.
//!
//! It stops the leader and starts it again. No acknowledged payment is lost, and none is made twice.
//!
//! `cargo run --example embed`

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate::{ApplyContext, ClusterId, Host, HostConfig, LogConfig, MalformedSnapshot, Node};
use quorate::{NodeId, Raft, RaftConfig, ReadLevel, Session, SessionConfig};
use quorate::{SnapshotSource, StateMachine};

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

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

type Hosts = BTreeMap<NodeId, Host>;

/// Starts a host from its directory, new or not, and returns its member of the log.
async fn start(id: NodeId, dir: &Path, hosts: &mut Hosts) -> Result<Node<Ledger>, Box<dyn Error>> {
    let config = HostConfig::new(ClusterId(2026), id, dir.join(format!("host-{id}")));
    let peers = hosts.iter().map(|(id, host)| (*id, host.address()));
    let host = Host::start(config.peers(peers).repair(true)).await?;
    // It has a new port after each start.
    for other in hosts.values() {
        other.set_peer(id, host.address());
    }
    let log = LogConfig::new::<Raft>(RaftConfig::for_voters(&VOTERS), Ledger::default);
    let member = host.found("ledger", log).await?;
    hosts.insert(id, host);
    Ok(member)
}

/// Pays exactly once, even if members fail meanwhile: the session repeats the command under its number until the outcome is
/// known.
async fn pay(session: &Session<Ledger>, account: &str, amount: u64) -> Result<u64, Box<dyn Error>> {
    let command = format!("pay {account} {amount}");
    Ok(session.propose(command.into()).await?.reply?)
}

async fn leader(member: &Node<Ledger>) -> Result<NodeId, Box<dyn Error>> {
    let mut leadership = member.leadership();
    let known = leadership
        .wait_for(|leadership| leadership.leader.is_some())
        .await?;
    known.leader.ok_or_else(|| "no leader".into())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let (mut hosts, mut members) = (Hosts::new(), BTreeMap::new());
    for id in VOTERS {
        members.insert(id, start(id, dir.path(), &mut hosts).await?);
    }
    let first = leader(&members[&VOTERS[0]]).await?;
    println!("member {first} leads");

    // Any member accepts any request. If one does not answer, the session asks the next.
    let everybody = members.values().cloned().collect();
    let session = Session::open(everybody, SessionConfig::default()).await?;
    for round in 1..=9 {
        let balance = pay(&session, "alice", 10).await?;
        assert_eq!(balance, round * 10);
    }
    let nonsense = members[&first].propose("steal alice 90".into()).await?;
    println!("a command that makes no sense: {:?}", nonsense.reply);

    let stopped = hosts.remove(&first).ok_or("the leader is a member")?;
    stopped.stop().await;
    let gone = Instant::now();
    let balance = pay(&session, "alice", 10).await?;
    let outage = gone.elapsed();
    println!("member {first} stopped; {outage:.0?} later alice has {balance}");

    members.insert(first, start(first, dir.path(), &mut hosts).await?);
    let back = &members[&first];
    let read = back.read(ReadLevel::Linearizable, |ledger, stamp| {
        (ledger.accounts.get("alice").copied(), stamp.applied)
    });
    let (balance, applied) = read.await?;
    println!("member {first} is back at position {applied} and reads {balance:?}");
    assert_eq!(balance, Some(100));

    // Members at equal positions have equal states.
    let settled = Instant::now() + Duration::from_secs(10);
    let digests = loop {
        let mut digests = Vec::new();
        for member in members.values() {
            digests.push(member.digest().await?);
        }
        if digests
            .iter()
            .all(|digest| digest.applied == digests[0].applied)
        {
            break digests;
        }
        assert!(Instant::now() < settled, "the members do not come together");
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert!(digests.iter().all(|digest| *digest == digests[0]));
    println!(
        "all members at position {}, digest {:016x}",
        digests[0].applied, digests[0].digest
    );

    for host in hosts.values() {
        host.stop().await;
    }
    Ok(())
}
