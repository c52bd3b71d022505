//! A ledger with a log for each tenant. All hosts run this program, and it survives the loss of one.
//!
//! Start it three times, with the ids 1 to 3. Then type lines such as `acme 5` into any of them.
//! A host with a further id joins, and gets its share of the logs.
//! ```text
//! export SEEDS=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//! ID=1 ZONE=a DIR=ledger-1 cargo run --example ledger
//! ```

use std::env::var;
use std::error::Error;
use std::process::ExitCode;

use quorate::{
    ApplyContext, Cluster, ClusterConfig, LogSpec, NodeId, Queryable, TypedStateMachine,
};
use serde::{Deserialize, Serialize};

/// Balance of one tenant.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Ledger(i64);

impl TypedStateMachine for Ledger {
    type Command = i64;
    type Reply = i64;

    fn apply(&mut self, _: ApplyContext, amount: i64) -> i64 {
        self.0 = self.0.saturating_add(amount);
        self.0
    }
}

impl Queryable for Ledger {
    type Query = ();
    type Answer = i64;

    fn query(&self, (): ()) -> i64 {
        self.0
    }
}

/// Carries out a line of the user, wherever the log of the tenant is.
async fn answer(cluster: &Cluster, line: &str) -> Result<String, Box<dyn Error>> {
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["health"] => return Ok(cluster.health().await.to_string()),
        ["drop", tenant] => cluster.drop(tenant).await?,
        ["remove", host] => cluster.remove(NodeId(host.parse()?)).await?,
        [tenant, amount] => {
            let (amount, spec) = (amount.parse()?, LogSpec::new("paxos/auto".parse()?));
            let ledger = cluster.create::<Ledger>(tenant, spec).await?;
            let balance = ledger.execute(&amount).await?.reply;
            return Ok(format!("{tenant} has {balance}"));
        }
        _ => return Err("type TENANT AMOUNT, drop TENANT, remove HOST, or health".into()),
    }
    Ok("done".to_owned())
}

/// Runs one host, until it is removed from the cluster or its disk fails.
#[tokio::main]
pub async fn main() -> Result<ExitCode, Box<dyn Error>> {
    let setting = |name| var(name).map_err(|_| format!("set the variable {name}"));
    let (id, seeds) = (NodeId(setting("ID")?.parse()?), setting("SEEDS")?);
    let config = ClusterConfig::new(id, setting("DIR")?, (1..).map(NodeId).zip(seeds.split(',')))
        .zone(setting("ZONE")?)
        .machine("ledger", Ledger::default);
    let cluster = Cluster::start(config).await?;

    let (user, runtime) = (cluster.clone(), tokio::runtime::Handle::current());
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            match runtime.block_on(answer(&user, &line)) {
                Ok(text) => println!("{text}"),
                Err(error) => println!("error: {error}"),
            }
        }
    });
    let end = cluster.stopped().await;
    eprintln!("{end}");
    Ok(end.exit_code().into())
}
