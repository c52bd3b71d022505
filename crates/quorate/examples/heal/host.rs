//! One host process, and the handle with which a demo starts it, asks it and cuts its links.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};

use quorate::transport::{LinkFault, TrafficDirection};
use quorate::{Catalog, Cluster, ClusterConfig, LogSpec, NodeId, decode_command, encode_command};
use serde::{Deserialize, Serialize};

use crate::load::Counter;
use crate::ports::free_address;
use crate::{REPLACE_AFTER, Result};

const POLICIES: [&str; 4] = [
    "raft",
    "paxos/auto",
    "raft/pull",
    "primary-backup/push/quorum",
];

/// The cluster as one host sees it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Sight {
    pub(crate) catalog: Catalog,
    pub(crate) is_settled: bool,
    pub(crate) health: String,
    pub(crate) silent: Vec<NodeId>,
    /// Number of logs that take writes.
    pub(crate) serving: usize,
    /// Number of logs with three live copies in three zones.
    pub(crate) whole: usize,
    /// Leaders of the logs that have one.
    pub(crate) leaders: Vec<NodeId>,
}

/// Runs a `demo`, or one of its hosts if the program has arguments.
pub(crate) fn main(demo: fn() -> Result<()>) -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let outcome = if arguments.is_empty() {
        demo()
    } else {
        run(&arguments)
    };
    if let Err(error) = &outcome {
        eprintln!("error: {error}");
    }
    u8::from(outcome.is_err()).into()
}

/// Runs a host until its input ends. It answers each line with what it sees.
fn run(arguments: &[String]) -> Result<()> {
    let [
        id,
        zone,
        dir,
        address,
        client_address,
        http_address,
        seeds @ ..,
    ] = arguments
    else {
        return Err("this demo takes no arguments".into());
    };
    let config = ClusterConfig::new(NodeId(id.parse()?), dir, (1..).map(NodeId).zip(seeds))
        .zone(zone)
        .address(address)
        .client_address(client_address)
        .replace_after(REPLACE_AFTER)
        .machine("counter", Counter::default);
    let runtime = tokio::runtime::Runtime::new()?;
    let cluster = runtime.block_on(Cluster::start(config))?;
    #[cfg(feature = "metrics")]
    runtime
        .spawn(cluster.serve_http(runtime.block_on(tokio::net::TcpListener::bind(http_address))?));
    #[cfg(not(feature = "metrics"))]
    let _ = http_address;
    for line in std::io::stdin().lines() {
        let sight = runtime.block_on(obey(&cluster, &line?))?;
        println!("{:?}", &encode_command(&sight)[..]);
    }
    Ok(())
}

async fn obey(cluster: &Cluster, line: &str) -> Result<Sight> {
    let (faults, mut words) = (cluster.faults(), line.split(' '));
    match words.next() {
        Some("create") => {
            // Tabs part the names, which may contain spaces.
            let names = line["create".len()..].trim_start().split('\t');
            for (name, policy) in names.map(str::to_owned).zip(POLICIES.iter().cycle()) {
                let (cluster, spec) = (cluster.clone(), LogSpec::new(policy.parse()?).copies(3));
                tokio::spawn(async move {
                    if let Err(error) = cluster.create::<Counter>(&name, spec).await {
                        eprintln!("{name}: {error}");
                    }
                });
            }
        }
        Some("policy") => {
            let (name, policy) = words.next().zip(words.next()).ok_or("policy LOG POLICY")?;
            let name = name.to_owned();
            let policy = policy.parse()?;
            let cluster = cluster.clone();
            // The demo has to see the seal, which may be over when this call returns.
            tokio::spawn(async move {
                if let Err(error) = cluster.set_policy(&name, policy).await {
                    eprintln!("{name}: {error}");
                }
            });
        }
        Some("cut") => {
            for host in words {
                for direction in [TrafficDirection::In, TrafficDirection::Out] {
                    faults.set(NodeId(host.parse()?), direction, LinkFault::cut());
                }
            }
        }
        Some("mend") => faults.clear_all(),
        _ => {}
    }
    let health = cluster.health().await;
    let (logs, hosts) = (health.logs.iter(), health.hosts.iter());
    Ok(Sight {
        catalog: Catalog::clone(&cluster.catalog()),
        is_settled: health.is_settled(),
        health: health.to_string(),
        silent: hosts.filter(|it| !it.is_heard).map(|it| it.id).collect(),
        leaders: logs.clone().filter_map(|log| log.leader).collect(),
        serving: logs.clone().filter(|it| it.serves).count(),
        whole: logs
            .filter(|it| (it.live_copies, it.zones) == (3, 3))
            .count(),
    })
}

/// Host of the demo. Its process ends with this value.
pub(crate) struct Host {
    id: u64,
    pub(crate) zone: &'static str,
    pub(crate) address: String,
    pub(crate) client_address: String,
    pub(crate) http_address: String,
    process: Option<Child>,
}

impl Host {
    pub(crate) fn new(id: u64, zone: &'static str) -> Self {
        Self {
            id,
            zone,
            address: free_address(),
            client_address: free_address(),
            http_address: free_address(),
            process: None,
        }
    }

    pub(crate) fn start(&mut self, dir: &Path, seeds: &[String]) -> Result<()> {
        let (mut command, id) = (Command::new(std::env::current_exe()?), self.id.to_string());
        command.args([&id, self.zone]).arg(dir.join(&id));
        command
            .args([&self.address, &self.client_address, &self.http_address])
            .args(seeds);
        self.process = Some(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?,
        );
        Ok(())
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }

    pub(crate) fn ask(&mut self, line: &str) -> Result<Sight> {
        let Some(Child {
            stdin: Some(input),
            stdout: Some(output),
            ..
        }) = &mut self.process
        else {
            return Err(format!("host {} does not run", self.id).into());
        };
        writeln!(input, "{line}")?;
        let mut answer = String::new();
        BufReader::new(output).read_line(&mut answer)?;
        let bytes = answer
            .split(['[', ',', ' ', ']'])
            .filter_map(|it| it.parse().ok());
        let sight = decode_command(&bytes.collect::<Vec<u8>>());
        Ok(sight.ok_or_else(|| format!("host {} has ended", self.id))?)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.kill();
    }
}
