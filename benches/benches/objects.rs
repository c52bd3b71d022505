//! The rates and costs of objects, on three hosts in three processes with synced disks. Linux only.
//!
//! `cargo bench --bench objects -- [rates|million|large] [FACTOR]`; the default is all three scenes,
//! with the factor 1 for their sizes and times. A `ClusterClient` in this process makes all calls.
//!
//! - `rates`: commands and transfers among 100,000 objects, and the same commands to one typed log.
//! - `million`: a million new objects, and an idle host with them.
//! - `large`: a million objects with 2 GB, on hosts with a budget of 128 MiB. It needs 25 GB of disk.

mod process;

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate::{
    ApplyContext, Cluster, ClusterClient, ClusterConfig, LogSpec, NodeId, Queryable,
    TypedStateMachine,
};
use quorate_benches::journal::directory;
use quorate_core::Rng;
use quorate_load::manual::{grouped, publish, rounded};
use quorate_load::raw::{disk, memory};
use quorate_load::rounds::{Ratio, median};
use quorate_load::table::Table;
use quorate_objects::{Collection, Context, Object, Objects};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::task::{JoinSet, block_in_place, spawn_blocking};
use tokio::time::sleep;

use self::process::Process;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Wallets = Collection<Wallet>;

const TASKS: u64 = 256;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(3);
/// Time after which the work of an earlier step has ended.
const SETTLING: Duration = Duration::from_secs(15);
const IDLE: Duration = Duration::from_secs(30);
const LARGE_BYTES: usize = 2000;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Wallet {
    cents: i64,
    note: String,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Credit(i64),
    Pay { to: String, cents: i64 },
    Note(String),
}

impl Wallet {
    fn change(&mut self, command: Command) -> i64 {
        match command {
            Command::Credit(cents) => self.cents += cents,
            Command::Pay { cents, .. } => self.cents -= cents,
            Command::Note(note) => self.note = note,
        }
        self.cents
    }
}

impl Object for Wallet {
    const NAME: &str = "wallets";

    type Command = Command;
    type Reply = i64;
    type Query = ();
    type Answer = i64;

    fn apply(&mut self, context: &mut Context<Self>, command: Command) -> i64 {
        if let Command::Pay { to, cents } = &command {
            context.send::<Self>(to, &Command::Credit(*cents));
        }
        self.change(command)
    }

    fn query(&self, (): ()) -> i64 {
        self.cents
    }
}

impl TypedStateMachine for Wallet {
    type Command = Command;
    type Reply = i64;

    fn apply(&mut self, _: ApplyContext, command: Command) -> i64 {
        self.change(command)
    }
}

impl Queryable for Wallet {
    type Query = ();
    type Answer = i64;

    fn query(&self, (): ()) -> i64 {
        self.cents
    }
}

/// Returns keys in no order, as those of real tenants are.
fn key(number: u64) -> String {
    format!("{:016x}", Rng::new(number).next())
}

fn client_address(id: u64) -> String {
    format!("127.0.0.1:{}", 7460 + id)
}

/// Runs a host, and answers each line of input with a line.
#[tokio::main]
async fn host(dir: &Path, id: u64, scene: &str) -> Result {
    let seeds = (1..=3).map(|id| (NodeId(id), format!("127.0.0.1:{}", 7450 + id)));
    let config = ClusterConfig::new(NodeId(id), dir.join(id.to_string()), seeds)
        .client_address(client_address(id))
        .machine("typed", Wallet::default);
    let objects = Objects::new().collection::<Wallet>();
    let (config, typed_logs) = match scene {
        "empty" => (config, Wallet::LOGS),
        "rates" => (objects.apply_to(config), 1),
        "large" => (objects.apply_to(config).budget(128 << 20), 0),
        _ => (objects.apply_to(config), 0),
    };
    let cluster = Cluster::start(config).await?;
    for name in (0..typed_logs).map(|number| number.to_string()) {
        while let Err(error) = cluster.create::<Wallet>(&name, LogSpec::default()).await {
            if !error.is_retryable() {
                return Err(error.into());
            }
        }
    }
    while let Some(order) = spawn_blocking(|| std::io::stdin().lines().next()).await? {
        match &*order? {
            "settle" => drop(cluster.until_settled().await?),
            "stop" => cluster.shutdown().await,
            _ => {}
        }
        let time = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?;
        println!("{}", time.as_secs_f64());
    }
    Ok(())
}

struct Hosts {
    processes: Vec<Process>,
    scene: &'static str,
    dir: TempDir,
}

impl Hosts {
    fn start(scene: &'static str) -> Result<Self> {
        let mut this = Self {
            processes: Vec::new(),
            scene,
            dir: directory(),
        };
        this.processes = (1..=3).map(|id| this.process(id)).collect();
        this.order_all("settle")?;
        Ok(this)
    }

    fn process(&self, id: u64) -> Process {
        let dir = self.dir.path().display().to_string();
        Process::start([dir, id.to_string(), self.scene.to_owned()])
    }

    /// Returns the processor time that the host has used by the end of the order, in seconds.
    fn order(process: &mut Process, order: &str) -> Result<f64> {
        process.send(order);
        Ok(block_in_place(|| process.line()).parse()?)
    }

    fn order_all(&mut self, order: &str) -> Result<f64> {
        let all = self.processes.iter_mut();
        all.map(|process| Self::order(process, order)).sum()
    }

    /// Returns a client and its wallets, once all their logs serve.
    async fn connect(&mut self) -> Result<(ClusterClient, Wallets)> {
        let config = ClusterClient::config((1..=3).map(client_address));
        let client = ClusterClient::connect_with(config).await?;
        let wallets = Wallets::remote(&client);
        wallets.counts().await?;
        self.order_all("settle")?;
        Ok((client, wallets))
    }

    /// Returns the share of a core that an idle host takes, in percent.
    async fn idle_share(&mut self, factor: f64) -> Result<f64> {
        sleep(SETTLING.mul_f64(factor.clamp(0.1, 1.0))).await;
        let (before, began) = (self.order_all("look")?, Instant::now());
        sleep(IDLE.mul_f64(factor.clamp(0.1, 1.0))).await;
        let used = self.order_all("look")? - before;
        Ok(100.0 * used / 3.0 / began.elapsed().as_secs_f64())
    }

    /// Returns the highest figure that any host has.
    fn highest(&self, figure: impl Fn(u32) -> f64) -> f64 {
        let ids = self.processes.iter().map(|process| process.child.id());
        ids.map(figure).fold(0.0, f64::max)
    }

    /// Kills host 3 unless it has stopped. Returns the seconds from its start until all has settled.
    fn restart(&mut self) -> Result<f64> {
        self.processes.truncate(2);
        let began = Instant::now();
        let mut process = self.process(3);
        Self::order(&mut process, "settle")?;
        self.processes.push(process);
        Ok(began.elapsed().as_secs_f64())
    }
}

/// Returns the most memory that a process has had, in MiB.
fn peak_memory(process: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let mut words = status.split_whitespace().skip_while(|it| *it != "VmHWM:");
    let kibibytes = words.nth(1).and_then(|word| word.parse::<f64>().ok());
    kibibytes.expect("Linux tells it") / 1024.0
}

/// Makes calls from all tasks, each with a number of its own, for as long as `goes_on` says so.
/// Returns how many it has made.
async fn call_while<F: Future<Output = Result> + Send>(
    goes_on: impl Fn(u64) -> bool + Copy + Send + 'static,
    call: impl Fn(u64) -> F + Clone + Send + 'static,
) -> Result<f64> {
    let mut tasks = JoinSet::new();
    for task in 0..TASKS {
        let call = call.clone();
        tasks.spawn(async move {
            let mut count = 0;
            while goes_on(count * TASKS + task) {
                call(count * TASKS + task).await?;
                count += 1;
            }
            Ok(count as f64)
        });
    }
    tasks.join_all().await.into_iter().sum()
}

async fn execute(wallets: Wallets, key: String, command: Command) -> Result {
    wallets.key(&key).execute(&command).await?;
    Ok(())
}

/// Begins so many objects with a note of this length, and returns the seconds that this takes.
async fn create(wallets: &Wallets, objects: u64, bytes: usize) -> Result<f64> {
    let (began, wallets) = (Instant::now(), wallets.clone());
    let note = move |number| {
        execute(
            wallets.clone(),
            key(number),
            Command::Note("x".repeat(bytes)),
        )
    };
    call_while(move |number| number < objects, note).await?;
    Ok(began.elapsed().as_secs_f64())
}

/// Returns the calls a second. The time ends only once all their messages have arrived.
async fn rate<F: Future<Output = Result> + Send>(
    wallets: &Wallets,
    time: Duration,
    call: impl Fn(u64) -> F + Clone + Send + 'static,
) -> Result<f64> {
    let began = Instant::now();
    let count = call_while(move |_| began.elapsed() < time, call).await?;
    while wallets.counts().await?.queued > 0 {
        sleep(Duration::from_millis(5)).await;
    }
    Ok(count / began.elapsed().as_secs_f64())
}

fn scaled(count: u32, factor: f64) -> u64 {
    ((f64::from(count) * factor) as i64).unsigned_abs().max(1)
}

async fn rates(factor: f64) -> Result<Table> {
    let objects = scaled(100_000, factor);
    let time = ROUND.mul_f64(factor.clamp(0.1, 1.0));
    let mut hosts = Hosts::start("rates")?;
    let (client, wallets) = hosts.connect().await?;
    let log = client.log::<Wallet>("0").await?;
    create(&wallets, objects, 0).await?;
    let mut seeds = Rng::new(0);
    let (mut typed, mut plain, mut transfers) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let seed = seeds.next();
        let draw = move |number| key(Rng::new(seed ^ number).below(objects));
        let (log, holders, payers) = (log.clone(), wallets.clone(), wallets.clone());
        let write = move |_| {
            let log = log.clone();
            async move { Ok(log.execute(&Command::Credit(1)).await.map(drop)?) }
        };
        typed.push(rate(&wallets, time, write).await?);
        let credit = move |number| execute(holders.clone(), draw(number), Command::Credit(1));
        plain.push(rate(&wallets, time, credit).await?);
        let pay = move |number: u64| {
            let to = draw(!number);
            execute(payers.clone(), draw(number), Command::Pay { to, cents: 1 })
        };
        transfers.push(rate(&wallets, time, pay).await?);
    }
    assert_eq!(wallets.counts().await?.set_aside, 0);
    let mut table = Table::new(["", "a second", "against the row above"]);
    let figure = |rounds: &[f64]| rounded(median(rounds));
    table.row(["commands to one typed log", &figure(&typed), ""]);
    let random = format!("commands to {} random objects", grouped(objects));
    for (what, rounds, above) in [
        (&*random, &plain, &typed),
        ("transfers between them", &transfers, &plain),
    ] {
        table.row([what, &figure(rounds), &Ratio::of(rounds, above).to_string()]);
    }
    Ok(table)
}

fn table_of(head: &str, rows: &[(&str, f64)]) -> Table {
    let mut table = Table::new([head, ""]);
    for (what, figure) in rows {
        table.row([*what, &rounded(*figure)]);
    }
    table
}

async fn million(factor: f64) -> Result<Table> {
    let objects = scaled(1_000_000, factor);
    let empty = Hosts::start("empty")?.idle_share(factor).await?;
    let mut hosts = Hosts::start("million")?;
    let (client, wallets) = hosts.connect().await?;
    let seconds = create(&wallets, objects, 0).await?;
    assert_eq!(wallets.counts().await?.objects, objects);
    drop((client, wallets));
    let idle = hosts.idle_share(factor).await?;
    let rows = [
        ("time to begin them, s", seconds),
        ("an idle host, % of a core", idle),
        (
            "the same against a host with eight empty logs",
            idle / empty,
        ),
        ("memory of a host, MiB", hosts.highest(memory)),
        ("disk of a host, MiB", disk(hosts.dir.path()) / 3.0),
    ];
    Ok(table_of(
        &format!("{} small objects", grouped(objects)),
        &rows,
    ))
}

async fn large(factor: f64) -> Result<Table> {
    let objects = scaled(1_000_000, factor);
    let mut hosts = Hosts::start("large")?;
    let (_client, wallets) = hosts.connect().await?;
    // These come first, so that the others push them out of the caches of the hosts.
    let all = objects + scaled(300, factor);
    let small: Vec<_> = (objects..all).map(key).collect();
    for key in &small {
        wallets.key(key).execute(&Command::Credit(1)).await?;
    }
    let seconds = create(&wallets, objects, LARGE_BYTES).await?;
    sleep(SETTLING.mul_f64(factor.clamp(0.1, 1.0))).await;
    let (mut first, mut later) = (Vec::new(), Vec::new());
    for key in &small {
        for times in [&mut first, &mut later] {
            let began = Instant::now();
            wallets.key(key).execute(&Command::Credit(1)).await?;
            times.push(1000.0 * began.elapsed().as_secs_f64());
        }
    }
    let mut rows = vec![
        ("time to begin them, s", seconds),
        ("most memory of a host, MiB", hosts.highest(peak_memory)),
        ("memory of a host afterwards, MiB", hosts.highest(memory)),
        ("disk of a host, MiB", disk(hosts.dir.path()) / 3.0),
        ("first call to a sleeping small object, ms", median(&first)),
        ("later call, ms", median(&later)),
    ];
    let began = Instant::now();
    Hosts::order(&mut hosts.processes[2], "stop")?;
    rows.push(("clean stop of a host, s", began.elapsed().as_secs_f64()));
    rows.push(("restart after that, s", hosts.restart()?));
    rows.push(("restart after a kill, s", hosts.restart()?));
    assert_eq!(wallets.counts().await?.objects, all);
    let head = format!("{} objects of 2 KB, a budget of 128 MiB", grouped(objects));
    Ok(table_of(&head, &rows))
}

#[tokio::main]
async fn measure(words: &[String]) -> Result {
    const SCENES: [&str; 3] = ["rates", "million", "large"];
    let factor = words.iter().find_map(|word| word.parse().ok());
    let factor = factor.unwrap_or(1.0);
    let is_named = |scene: &str| words.iter().any(|word| word == scene);
    let takes_all = !SCENES.into_iter().any(is_named);
    for scene in SCENES.into_iter().filter(|it| takes_all || is_named(it)) {
        let table = match scene {
            "rates" => rates(factor).await?,
            "million" => million(factor).await?,
            _ => large(factor).await?,
        };
        println!("{table}");
        publish(&format!("objects-{scene}"), &table);
    }
    Ok(())
}

fn main() -> Result {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words[..] {
        [role, dir, id, scene] if role == "host" => host(Path::new(dir), id.parse()?, scene),
        _ => measure(&words),
    }
}
