//! Spreads accounts over three logs, and moves one of the logs from host 1 to a new host.
//! It shows how a program places logs on `Host`s by hand. A `Cluster` does that by itself.
//!
//! `cargo run --example shards`

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use quorate::{ApplyContext, Change, ClusterId, Host, HostConfig, LogConfig, Member, Node, NodeId};
use quorate::{ReadLevel, TypedStateMachine};
use serde::{Deserialize, Serialize};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Balances of the accounts in one log.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Accounts(BTreeMap<usize, u64>);

#[derive(Serialize, Deserialize)]
struct Deposit {
    account: usize,
    amount: u64,
}

impl TypedStateMachine for Accounts {
    type Command = Deposit;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, deposit: Deposit) -> u64 {
        let balance = self.0.entry(deposit.account).or_default();
        *balance += deposit.amount;
        *balance
    }
}

const FOUNDERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const LOGS: [&str; 3] = ["accounts-0", "accounts-1", "accounts-2"];

/// Returns the name of an account's log. All hosts need the same rule, and it must never change.
const fn log_of(account: usize) -> &'static str {
    LOGS[account % LOGS.len()]
}

fn log(host: &Host, name: &str) -> Result<Node<Accounts>> {
    Ok(host.get(name).ok_or("the log is on other hosts")?)
}

fn log_config() -> Result<LogConfig<Accounts>> {
    let policy = "raft".parse()?;
    Ok(LogConfig::with_policy(policy, &FOUNDERS, Accounts::default))
}

/// Starts a host without logs that knows the `earlier` ones.
async fn start(dir: &Path, id: NodeId, earlier: &[Host]) -> Result<Host> {
    let peers = (1..).map(NodeId).zip(earlier.iter().map(Host::address));
    let config = HostConfig::new(ClusterId(1), id, dir.join(id.to_string()));
    Ok(Host::start(config.peers(peers)).await?)
}

/// Orders a change. It is refused for a moment by a new leader, and until a new voter has caught up.
async fn change(log: &Node<Accounts>, change: Change) -> Result<()> {
    for _ in 0..200 {
        if log.reconfigure(change.clone()).await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Err(format!("{change:?} was never accepted").into())
}

/// Runs the example.
#[tokio::main]
pub async fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut hosts = Vec::new();
    for id in FOUNDERS {
        let host = start(dir.path(), id, &hosts).await?;
        for name in LOGS {
            host.found(name, log_config()?).await?;
        }
        hosts.push(host);
    }
    for (account, amount) in (0..6).zip(100..) {
        let log = log(&hosts[0], log_of(account))?;
        log.execute(&Deposit { account, amount }).await?;
    }

    let (name, old, new) = (log_of(4), NodeId(1), NodeId(4));
    let host = start(dir.path(), new, &hosts).await?;
    let moved = host.join(name, log_config()?).await?;
    // Host 2 gives the orders, because it stays a member.
    let stays = log(&hosts[1], name)?;
    change(&stays, Change::Add(Member::learner(new, host.address()))).await?;
    // The new host votes before the old one leaves, so the log never has fewer than three copies.
    change(&stays, Change::Promote(new)).await?;
    change(&stays, Change::Remove(old)).await?;
    // A real program also records the move, because host 1 must not `found` this log at its next start.
    hosts[0].remove(name).await?;

    let (account, amount) = (4, 1000);
    moved.execute(&Deposit { account, amount }).await?;
    let read = moved.read(ReadLevel::Linearizable, |accounts, _| accounts.0.clone());
    let balances = read.await?;
    let voters = moved.status().borrow().configuration.voters();
    println!("{name} is on {voters:?} with the balances {balances:?}");
    assert_eq!(balances, [(1, 101), (4, 1104)].into());
    assert_eq!(voters, [NodeId(2), NodeId(3), new]);
    assert_eq!(host.logs()?, [name]);
    assert_eq!(hosts[0].logs()?, [LOGS[0], LOGS[2]]);

    // Host 1 still serves its other logs.
    let (account, amount) = (5, 1000);
    let other = log(&hosts[0], log_of(account))?;
    let applied = other.execute(&Deposit { account, amount }).await?;
    assert_eq!(applied.reply, 1105);

    hosts.push(host);
    for host in hosts {
        host.stop().await;
    }
    Ok(())
}
