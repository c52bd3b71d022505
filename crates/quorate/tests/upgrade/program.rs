//! A host or a client of a `Cluster`. It is built against this source and against a release.
//!
//! Its arguments are three addresses, and for a host also its id, its directory and its address for
//! clients. It answers each line of its input with one line, and ends at the first error.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate::{
    ApplyContext, Client, Cluster, ClusterClient, ClusterConfig, LogSpec, NodeId, Queryable,
    ReadLevel, SessionConfig, TypedStateMachine,
};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Time limit that only a failure reaches.
const LONG: Duration = Duration::from_secs(120);
/// Pause between two commands of a writer, and between two looks at a condition.
const PAUSE: Duration = Duration::from_millis(20);

/// Number of the applied commands of each writer. A command is the name of its writer.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Counts(BTreeMap<String, u64>);

impl TypedStateMachine for Counts {
    type Command = String;
    type Reply = (String, u64);

    fn apply(&mut self, _: ApplyContext, writer: String) -> (String, u64) {
        let count = self.0.entry(writer.clone()).or_default();
        *count += 1;
        (writer, *count)
    }
}

impl Queryable for Counts {
    type Query = String;
    type Answer = u64;

    fn query(&self, writer: String) -> u64 {
        self.0.get(&writer).copied().unwrap_or(0)
    }
}

/// Writer that sends one command after another.
#[derive(Default)]
struct Writer {
    acknowledged: AtomicU64,
    is_done: AtomicBool,
}

impl Writer {
    async fn run(self: Arc<Self>, log: Client<Counts>, name: String) {
        while !self.is_done.load(Ordering::Relaxed) {
            let applied = log
                .execute(&name)
                .await
                .expect("a quorum runs all the time");
            let count = self.acknowledged.fetch_add(1, Ordering::Relaxed) + 1;
            assert_eq!(
                applied.reply,
                (name.clone(), count),
                "each command counts once"
            );
            sleep(PAUSE).await;
        }
    }
}

enum Role {
    Host(Cluster),
    Client(ClusterClient),
}

struct Program {
    role: Role,
    /// Writer of each log.
    writers: BTreeMap<String, (Arc<Writer>, JoinHandle<()>)>,
}

impl Program {
    async fn start(arguments: &[String]) -> Outcome<Self> {
        let (addresses, own) = arguments.split_at(3);
        let timeouts = SessionConfig {
            deadline: LONG,
            ..SessionConfig::default()
        };
        let role = if let [id, dir, for_clients] = own {
            let seeds = (1..).map(NodeId).zip(addresses);
            let config = ClusterConfig::new(NodeId(id.parse()?), dir, seeds)
                .client_address(for_clients)
                .timeouts(timeouts)
                .machine("counts", Counts::default);
            Role::Host(Cluster::start(config).await?)
        } else {
            let mut config = ClusterClient::config(addresses);
            config.timeouts = timeouts;
            Role::Client(ClusterClient::connect_with(config).await?)
        };
        let writers = BTreeMap::new();
        Ok(Self { role, writers })
    }

    async fn log(&self, name: &str) -> Outcome<Client<Counts>> {
        Ok(match &self.role {
            Role::Host(host) => host.log(name).await?,
            Role::Client(client) => client.log(name).await?,
        })
    }

    async fn answer(&mut self, words: &[&str]) -> Outcome<String> {
        match (words, &self.role) {
            (&["begin-writing", log, name], _) => {
                let writer = Arc::new(Writer::default());
                let work = Arc::clone(&writer).run(self.log(log).await?, name.to_owned());
                self.writers
                    .insert(log.to_owned(), (writer, tokio::spawn(work)));
            }
            (["await-writes"], _) => {
                for (writer, _) in self.writers.values() {
                    // The first of them may have been applied before this order.
                    let wanted = writer.acknowledged.load(Ordering::Relaxed) + 2;
                    while writer.acknowledged.load(Ordering::Relaxed) < wanted {
                        sleep(PAUSE).await;
                    }
                }
            }
            (&["end-writing", log], _) => {
                let (writer, task) = self.writers.remove(log).ok_or("no writer")?;
                writer.is_done.store(true, Ordering::Relaxed);
                task.await?;
                return Ok(writer.acknowledged.load(Ordering::Relaxed).to_string());
            }
            (&["count", log, name], _) => {
                let log = self.log(log).await?;
                let count = log.read(ReadLevel::Linearizable, &name.to_owned()).await?;
                return Ok(count.reply.to_string());
            }
            (&["create", log, policy], Role::Host(host)) => {
                host.create::<Counts>(log, LogSpec::new(policy.parse()?))
                    .await?;
            }
            (&["set-policy", log, policy], Role::Host(host)) => {
                let policy = policy.parse()?;
                host.set_policy(log, policy).await?;
                let has_changed =
                    |found: &quorate::LogHealth| found.name == log && found.policy == policy;
                while !host.health().await.logs.iter().any(has_changed) {
                    sleep(PAUSE).await;
                }
            }
            (["settle"], Role::Host(host)) => drop(host.until_settled().await?),
            (["stop"], Role::Host(host)) => {
                while host.ok_to_stop().await.is_err() {
                    sleep(PAUSE).await;
                }
                host.shutdown().await;
            }
            _ => return Err("unknown order".into()),
        }
        Ok("done".to_owned())
    }
}

fn main() -> Outcome<()> {
    // The panic of a task has to fail the test.
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        std::process::exit(1);
    }));
    let runtime = tokio::runtime::Runtime::new()?;
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let mut program = runtime.block_on(Program::start(&arguments))?;
    for line in std::io::stdin().lines() {
        let line = line?;
        let words: Vec<_> = line.split(' ').collect();
        let answer = runtime.block_on(async { timeout(LONG, program.answer(&words)).await? });
        if let (Err(_), Role::Host(host)) = (&answer, &program.role) {
            eprintln!("{}", runtime.block_on(host.health()));
        }
        println!("{}", answer?);
    }
    Ok(())
}
