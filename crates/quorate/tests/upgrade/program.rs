//! A host or a client of a `Cluster`. It is built against this source and against a release.
//!
//! Its arguments are three addresses, and for a host also its id, its directory and its address for
//! clients. It answers each line of its input with one line, and ends at the first error.
//!
//! Only the build of this source has the feature `tls`. It also reads these variables:
//! `SECRET` and `KEY` name the files for a host and for a client, and `INSECURE` admits everybody.

use std::collections::{BTreeMap, HashMap};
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

/// Name of the one log that runs [`ComparedCounts`].
const COMPARED_LOG: &str = "compared";
/// Writer whose commands give each copy of [`Counts`] another state.
const FAULTY_WRITER: &str = "faulty";

/// `true` once Quorate has logged an error, as it does for each difference between copies.
static HAS_ALARMED: AtomicBool = AtomicBool::new(false);

/// Number of the applied commands of each writer. A command is the name of its writer.
///
/// The bytes of its state and its replies differ from copy to copy, although their values are equal.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Counts(HashMap<String, u64>);

impl TypedStateMachine for Counts {
    type Command = String;
    type Reply = HashMap<String, u64>;

    fn apply(&mut self, _: ApplyContext, writer: String) -> Self::Reply {
        let is_faulty = writer == FAULTY_WRITER;
        let step = if is_faulty { std::process::id() } else { 1 };
        *self.0.entry(writer).or_default() += u64::from(step);
        self.0.clone()
    }
}

impl Queryable for Counts {
    type Query = String;
    type Answer = u64;

    fn query(&self, writer: String) -> u64 {
        self.0.get(&writer).copied().unwrap_or(0)
    }
}

/// The same numbers in a machine that the release compares, too, with other digests.
#[derive(Clone, Default, Serialize, Deserialize)]
struct ComparedCounts(BTreeMap<String, u64>);

impl TypedStateMachine for ComparedCounts {
    type Command = String;
    type Reply = BTreeMap<String, u64>;

    const COMPARED: bool = true;

    fn apply(&mut self, _: ApplyContext, writer: String) -> Self::Reply {
        *self.0.entry(writer).or_default() += 1;
        self.0.clone()
    }
}

impl Queryable for ComparedCounts {
    type Query = String;
    type Answer = u64;

    fn query(&self, writer: String) -> u64 {
        self.0.get(&writer).copied().unwrap_or(0)
    }
}

/// Client of a log with either machine.
enum Log {
    Plain(Client<Counts>),
    Compared(Client<ComparedCounts>),
}

impl Log {
    /// Sends a command of `writer`, and returns its count from the reply.
    async fn add(&self, writer: &String) -> Outcome<u64> {
        Ok(match self {
            Self::Plain(log) => log.execute(writer).await?.reply[writer],
            Self::Compared(log) => log.execute(writer).await?.reply[writer],
        })
    }

    async fn count(&self, writer: &String) -> Outcome<u64> {
        Ok(match self {
            Self::Plain(log) => log.read(ReadLevel::Linearizable, writer).await?.reply,
            Self::Compared(log) => log.read(ReadLevel::Linearizable, writer).await?.reply,
        })
    }
}

/// Writer that sends one command after another.
#[derive(Default)]
struct Writer {
    acknowledged: AtomicU64,
    is_done: AtomicBool,
}

impl Writer {
    async fn run(self: Arc<Self>, log: Log, name: String) {
        while !self.is_done.load(Ordering::Relaxed) {
            let applied = log.add(&name).await.expect("a quorum runs all the time");
            let count = self.acknowledged.fetch_add(1, Ordering::Relaxed) + 1;
            assert_eq!(applied, count, "each command counts once");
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
                .machine("counts", Counts::default)
                .machine("compared-counts", ComparedCounts::default);
            #[cfg(feature = "tls")]
            let config = match std::env::var_os("SECRET") {
                Some(file) => config
                    .secret(quorate::Secret::open(file)?)
                    .insecure(std::env::var_os("INSECURE").is_some()),
                None => config,
            };
            Role::Host(Cluster::start(config).await?)
        } else {
            let mut config = ClusterClient::config(addresses);
            config.timeouts = timeouts;
            #[cfg(feature = "tls")]
            if let Some(file) = std::env::var_os("KEY") {
                config.tls = Some(quorate::ClientTls::open_key(file)?);
            }
            Role::Client(ClusterClient::connect_with(config).await?)
        };
        let writers = BTreeMap::new();
        Ok(Self { role, writers })
    }

    async fn log(&self, name: &str) -> Outcome<Log> {
        Ok(match (&self.role, name) {
            (Role::Host(host), COMPARED_LOG) => Log::Compared(host.log(name).await?),
            (Role::Client(client), COMPARED_LOG) => Log::Compared(client.log(name).await?),
            (Role::Host(host), _) => Log::Plain(host.log(name).await?),
            (Role::Client(client), _) => Log::Plain(client.log(name).await?),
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
                let count = self.log(log).await?.count(&name.to_owned()).await?;
                return Ok(count.to_string());
            }
            (["has-alarmed"], _) => return Ok(HAS_ALARMED.load(Ordering::Relaxed).to_string()),
            #[cfg(feature = "tls")]
            (&["make-secret", secret, key], _) => {
                std::fs::write(secret, quorate::Secret::generate())?;
                std::fs::write(key, quorate::Secret::open(secret)?.client_key())?;
            }
            (_, Role::Host(host)) => carry_out(host, words).await?,
            (_, Role::Client(_)) => return Err("a client does not know that order".into()),
        }
        Ok("done".to_owned())
    }
}

/// Carries out an order that only a host knows.
async fn carry_out(host: &Cluster, words: &[&str]) -> Outcome<()> {
    match *words {
        ["create", log, policy] => {
            let spec = LogSpec::new(policy.parse()?);
            if log == COMPARED_LOG {
                host.create::<ComparedCounts>(log, spec).await?;
            } else {
                host.create::<Counts>(log, spec).await?;
            }
        }
        ["set-policy", log, policy] => {
            let policy = policy.parse()?;
            host.set_policy(log, policy).await?;
            let has_changed =
                |found: &quorate::LogHealth| found.name == log && found.policy == policy;
            while !host.health().await.logs.iter().any(has_changed) {
                sleep(PAUSE).await;
            }
        }
        ["settle"] => drop(host.until_settled().await?),
        ["rewrite-snapshots"] => {
            while host.rewrite_snapshots().await.is_err() {
                sleep(PAUSE).await;
            }
        }
        #[cfg(feature = "tls")]
        ["await-upgrade"] => {
            while !host.catalog().is_fourth {
                sleep(PAUSE).await;
            }
        }
        ["make-copies-differ", log] => {
            let log = host.log::<Counts>(log).await?;
            log.execute(&FAULTY_WRITER.to_owned()).await?;
        }
        ["await-finding", name] => {
            let is_meant = |finding: &quorate::Finding| finding.name() == name;
            while !host.health().await.findings.iter().any(is_meant) {
                sleep(PAUSE).await;
            }
        }
        ["stop"] => {
            while host.ok_to_stop().await.is_err() {
                sleep(PAUSE).await;
            }
            host.shutdown().await;
        }
        _ => return Err("unknown order".into()),
    }
    Ok(())
}

fn main() -> Outcome<()> {
    // The panic of a task has to fail the test.
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        std::process::exit(1);
    }));
    tracing_subscriber::fmt()
        .with_max_level(tracing_subscriber::filter::LevelFilter::ERROR)
        .with_writer(|| {
            HAS_ALARMED.store(true, Ordering::Relaxed);
            std::io::stderr()
        })
        .init();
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
