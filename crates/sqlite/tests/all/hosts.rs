//! Hosts in processes of their own, which run this program again.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs};

use quorate::{Cluster, ClusterClient, ClusterConfig, ClusterError, LogSpec, NodeId};
use quorate_fixtures::ports::reserved_address;
use quorate_sqlite::{Database, Sqlite};
use tempfile::TempDir;

/// Variable with the id, the directory and the addresses of a host, one in each line.
const HOST: &str = "QUORATE_TEST_HOST";
const LOG: &str = "bank";

pub(crate) async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !is_so().await {
        assert!(Instant::now() < deadline, "waiting in vain until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the files of all databases in the directory of a host.
pub(crate) fn databases_in(host: &Path) -> Vec<PathBuf> {
    let below = |dir: PathBuf| {
        fs::read_dir(dir)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    };
    let files = below(host.join("state")).flat_map(below).flat_map(below);
    files
        .filter(|file| file.ends_with("database.sqlite"))
        .collect()
}

/// Runs a host that takes orders until its input ends. Does nothing unless [`Hosts`] has started it.
#[tokio::test(flavor = "multi_thread")]
async fn host() {
    let Ok(settings) = env::var(HOST) else { return };
    let [id, dir, address, clients, ref seeds @ ..] = settings.lines().collect::<Vec<_>>()[..]
    else {
        panic!("{settings}");
    };
    let config = ClusterConfig::new(
        NodeId(id.parse().unwrap()),
        dir,
        (1..).map(NodeId).zip(seeds.iter().copied()),
    );
    let mut config = config.address(address).client_address(clients);
    if let Some(build) = crate::builds::install() {
        config = config.accept_build(build);
    }
    let cluster = Cluster::start(config.machine_on_disk::<Sqlite>("sqlite"))
        .await
        .unwrap();
    for order in std::io::stdin().lines() {
        println!("\nanswer: {:?}", carry_out(&cluster, &order.unwrap()).await);
    }
    cluster.shutdown().await;
}

async fn carry_out(cluster: &Cluster, order: &str) -> Result<String, ClusterError> {
    match order.split(' ').collect::<Vec<_>>()[..] {
        ["create", policy] => drop(
            cluster
                .create::<Sqlite>(LOG, LogSpec::new(policy.parse().unwrap()))
                .await?,
        ),
        ["move", ref hosts @ ..] => {
            let hosts: Vec<_> = hosts.iter().map(|id| NodeId(id.parse().unwrap())).collect();
            cluster.move_to(LOG, &hosts).await?;
        }
        ["settle"] => {
            let settled = tokio::time::timeout(Duration::from_secs(300), cluster.until_settled());
            assert!(settled.await.is_ok(), "{}", cluster.health().await);
        }
        ["ready"] => until("it is ready", async || cluster.ready().await.is_ok()).await,
        ["snapshots"] => cluster.rewrite_snapshots().await?,
        ["read"] => {
            let database = Database::new(cluster.log(LOG).await?);
            database.query::<i64>("SELECT 1", Vec::new()).await.unwrap();
        }
        ["cents"] => {
            let database = Database::new(cluster.log(LOG).await?);
            let cents = database.query::<i64>("SELECT cents FROM t", Vec::new());
            return Ok(format!("{:?}", cents.await));
        }
        _ => return Ok(cluster.health().await.to_string()),
    }
    Ok(String::new())
}

/// Up to four hosts with one database.
pub(crate) struct Hosts {
    pub(crate) running: BTreeMap<usize, Child>,
    /// For other hosts, and for clients.
    addresses: [[String; 2]; 4],
    dir: TempDir,
}

impl Hosts {
    /// Starts three hosts, and returns a client of their database.
    pub(crate) async fn with(policy: &str) -> (Self, Database) {
        let addresses = [(); 4].map(|()| [reserved_address(), reserved_address()]);
        let mut this = Self {
            running: BTreeMap::new(),
            addresses,
            dir: TempDir::new().unwrap(),
        };
        (1..=3).for_each(|id| this.start(id));
        this.order(1, &format!("create {policy}"));
        this.order(1, "settle");
        let mut config =
            ClusterClient::config(this.addresses[..3].iter().map(|[_, clients]| clients));
        // Three unoptimised hosts on a busy machine take long for a command of 150 MB.
        config.timeouts.deadline = Duration::from_secs(300);
        let client = ClusterClient::connect_with(config).await.unwrap();
        (this, Database::new(client.log(LOG).await.unwrap()))
    }

    pub(crate) fn dir(&self, id: usize) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    pub(crate) fn start(&mut self, id: usize) {
        self.start_after(id, "true");
    }

    /// Starts a host from a shell that has run `prelude`.
    pub(crate) fn start_after(&mut self, id: usize, prelude: &str) {
        let mut settings = vec![id.to_string(), self.dir(id).display().to_string()];
        settings.extend(self.addresses[id - 1].clone());
        settings.extend(self.addresses[..3].iter().map(|[seed, _]| seed.clone()));
        let mut host = Command::new("sh");
        host.args([
            "-c",
            &format!("{prelude}; exec \"$0\" hosts::host --exact --nocapture"),
        ]);
        host.arg(env::current_exe().unwrap())
            .env(HOST, settings.join("\n"));
        self.running.insert(
            id,
            host.stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap(),
        );
    }

    /// Gives a host an order, and returns its answer.
    pub(crate) fn order(&mut self, id: usize, order: &str) -> String {
        let host = self.running.get_mut(&id).unwrap();
        writeln!(host.stdin.as_mut().unwrap(), "{order}").unwrap();
        let mut lines = BufReader::new(host.stdout.as_mut().unwrap())
            .lines()
            .map(Result::unwrap);
        let answer = lines.find(|line| line.starts_with("answer: ")).unwrap();
        assert!(answer.starts_with("answer: Ok"), "{order}: {answer}");
        answer
    }

    pub(crate) fn kill(&mut self, id: usize) {
        let mut host = self.running.remove(&id).unwrap();
        let _ = host.kill().and_then(|()| host.wait());
    }

    pub(crate) fn stop(&mut self, id: usize) {
        assert!(self.running.remove(&id).unwrap().wait().unwrap().success());
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        while let Some(id) = self.running.keys().next() {
            self.kill(*id);
        }
    }
}
