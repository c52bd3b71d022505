//! Costs that should follow the work, on three hosts in this process with synced disks. Linux only.
//!
//! `cargo bench --bench costs -- [watches|commands|restart]`; the default is all three scenes.
//!
//! - `watches`: writes beside many watches of one typed log, of which one has news.
//! - `commands`: commands of 1 kB and 64 kB that consist of structs.
//! - `restart`: the time from a start of all hosts until a write succeeds.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate::{
    ApplyContext, Client, Cluster, ClusterConfig, LogSpec, NodeId, Queryable, TypedStateMachine,
};
use quorate_benches::journal::directory;
use quorate_load::manual::{grouped, publish, rounded};
use quorate_load::rounds::median;
use quorate_load::table::Table;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const ACCOUNTS: u64 = 100_000;
const ACCOUNT_BYTES: u64 = 100;
const WRITES: u64 = 20;
/// Time between two writes beside watches. All of those have run by then.
const GAP: Duration = Duration::from_millis(500);

#[derive(Clone, Serialize, Deserialize)]
struct Account {
    name: String,
    cents: u64,
    tags: Vec<String>,
}

fn key(number: u64) -> String {
    format!("account {number:08}")
}

fn account(number: u64, cents: u64) -> (String, Account) {
    let account = Account {
        name: format!("the customer with the number {number:030}"),
        cents,
        tags: vec!["trial".to_owned(), "newsletter".to_owned()],
    };
    (key(number), account)
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Bank(BTreeMap<String, Account>);

impl TypedStateMachine for Bank {
    type Command = Vec<(String, Account)>;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, accounts: Self::Command) {
        self.0.extend(accounts);
    }
}

impl Queryable for Bank {
    type Query = String;
    type Answer = Option<Account>;

    fn query(&self, key: String) -> Option<Account> {
        self.0.get(&key).cloned()
    }
}

/// Returns the processor time that this process has used, in microseconds.
fn used_micros() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

fn millis_since(began: Instant) -> f64 {
    1000.0 * began.elapsed().as_secs_f64()
}

async fn start(dir: &Path, count: u64) -> Result<(Vec<Cluster>, Client<Bank>)> {
    let seeds = (1..=count).map(|id| (NodeId(id), format!("127.0.0.1:{}", 7470 + id)));
    let mut hosts = Vec::new();
    for (id, _) in seeds.clone() {
        let config = ClusterConfig::new(id, dir.join(id.to_string()), seeds.clone());
        hosts.push(Cluster::start(config.machine("bank", Bank::default)).await?);
    }
    let log = hosts[0].create("bank", LogSpec::default()).await?;
    Ok((hosts, log))
}

async fn stop(hosts: Vec<Cluster>) {
    let stops = hosts.into_iter();
    let stops = stops.map(|host| async move { host.shutdown().await });
    stops.collect::<JoinSet<_>>().join_all().await;
}

/// Returns the waits of a write and of one that follows it while the watches run, in milliseconds,
/// and the processor time for both.
async fn write_beside(log: &Client<Bank>, watches: u64) -> Result<[f64; 3]> {
    let mut tasks = JoinSet::new();
    for number in 0..watches {
        let mut watch = log.watch(&key(number));
        watch.next().await?;
        tasks.spawn(async move { while watch.next().await.is_ok() {} });
    }
    let write = async |number| {
        let began = Instant::now();
        let changed = account(number % watches.max(1), watches + number + 1);
        log.execute(&vec![changed]).await?;
        Result::Ok(millis_since(began))
    };
    write(WRITES).await?;
    sleep(2 * GAP).await;
    let (mut first, mut second) = (Vec::new(), Vec::new());
    let before = used_micros();
    for number in 0..WRITES {
        first.push(write(number).await?);
        sleep(Duration::from_millis(1)).await;
        second.push(write(number).await?);
        sleep(GAP).await;
    }
    let used = (used_micros() - before) / (2 * WRITES) as f64;
    assert!(tasks.try_join_next().is_none(), "a watch has failed");
    Ok([median(&first), median(&second), used])
}

async fn watches(dir: &Path) -> Result<Table> {
    let (hosts, log) = start(dir, 3).await?;
    let all: Vec<_> = (0..ACCOUNTS).map(|number| account(number, 0)).collect();
    for accounts in all.chunks(5000) {
        log.execute(&accounts.to_vec()).await?;
    }
    hosts[0].until_settled().await?;
    let plain = Bank(all.into_iter().collect());
    let keys: Vec<_> = plain.0.keys().cloned().collect();
    let before = used_micros();
    for key in keys {
        black_box(plain.query(key));
    }
    let plainly = (used_micros() - before) / ACCOUNTS as f64;
    let mut table = Table::new([
        "watches",
        "a write, ms",
        "one while they run, ms",
        "µs for each watch",
        "its query alone, µs",
    ]);
    let [first, second, usual] = write_beside(&log, 0).await?;
    table.row(["0", &rounded(first), &rounded(second), "", ""]);
    for count in [1000, 10_000, ACCOUNTS] {
        let [first, second, used] = write_beside(&log, count).await?;
        let each = (used - usual) / count as f64;
        let [first, second, each, plainly] = [first, second, each, plainly].map(rounded);
        table.row([grouped(count), first, second, each, plainly]);
    }
    stop(hosts).await;
    Ok(table)
}

async fn commands(dir: &Path) -> Result<Table> {
    const COMMANDS: u64 = 1000;
    let (hosts, log) = start(dir, 3).await?;
    hosts[0].until_settled().await?;
    let mut table = Table::new(["a command of", "µs on all hosts", "to decode it, µs"]);
    for kilobytes in [1, 64] {
        let numbers = 0..kilobytes * 1000 / ACCOUNT_BYTES;
        let command: Vec<_> = numbers.map(|number| account(number, 0)).collect();
        let bytes = quorate::encode_command(&command);
        let began = used_micros();
        for _ in 0..COMMANDS {
            black_box(quorate::decode_command::<Vec<(String, Account)>>(&bytes));
        }
        let decoded = used_micros();
        for _ in 0..COMMANDS {
            log.execute(&command).await?;
        }
        let times = [used_micros() - decoded, decoded - began];
        let [all, decoding] = times.map(|time| rounded(time / COMMANDS as f64));
        table.row([format!("{kilobytes} kB"), all, decoding]);
    }
    stop(hosts).await;
    Ok(table)
}

async fn restart(dir: &Path) -> Result<Table> {
    let mut table = Table::new(["hosts", "from their restart to a write, ms"]);
    for count in [1, 3] {
        let mut times = Vec::new();
        for _ in 0..6 {
            let began = Instant::now();
            let (hosts, log) = start(&dir.join(format!("of {count}")), count).await?;
            log.execute(&vec![account(0, 0)]).await?;
            times.push(millis_since(began));
            hosts[0].until_settled().await?;
            stop(hosts).await;
        }
        // The first start founds the cluster.
        table.row([count.to_string(), rounded(median(&times[1..]))]);
    }
    Ok(table)
}

#[tokio::main]
async fn main() -> Result {
    const SCENES: [&str; 3] = ["watches", "commands", "restart"];
    let is_named = |scene: &str| std::env::args().any(|word| word == scene);
    let takes_all = !SCENES.into_iter().any(is_named);
    for scene in SCENES.into_iter().filter(|it| takes_all || is_named(it)) {
        let dir = directory();
        let table = match scene {
            "watches" => watches(dir.path()).await?,
            "commands" => commands(dir.path()).await?,
            _ => restart(dir.path()).await?,
        };
        println!("{table}");
        publish(&format!("costs-{scene}"), &table);
    }
    Ok(())
}
