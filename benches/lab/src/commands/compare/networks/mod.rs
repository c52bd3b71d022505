//! `cargo xtask compare --networks`: real servers under the conditions of `cargo xtask networks`.
//!
//! Each measurement has the steps of a simulated one, so that the two can stand side by side.

mod clients;
mod delay_line;
mod testbed;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_core::{Policy, WriteAck};
use quorate_load::table::Table;
use quorate_netsim::{
    Condition, FALLING_BEHIND, Failure, MEASURED, OUTAGE_MAX, WARM_UP, short_name,
};
use tokio::time::{Instant, sleep};

use self::clients::{Clients, longest_gap};
use self::testbed::Testbed;
pub(crate) use self::testbed::isolate;
use super::Args;
use crate::cluster::layout::Layout;
use crate::cluster::operator::PATIENCE;
use crate::cluster::{Cluster, shards};
use crate::sync::{POLL, retry};
use crate::workspace::{self, DataDir, Origin, Profile};

const ROUNDS: u32 = 3;
const PROTOCOLS: &str = "raft paxos primary-backup";
const MODES: &str = "raft raft/pull raft/mixed raft/auto";

/// The conditions that are measured by default, each with the policies that the manual compares.
const USUAL: [(&str, &[&str]); 11] = [
    ("room", &[MODES, PROTOCOLS]),
    (
        "regions",
        &[MODES, PROTOCOLS, "primary-backup/push/one/local"],
    ),
    ("far-follower", &[PROTOCOLS]),
    ("far-read", &[PROTOCOLS]),
    ("far-packet-loss", &[PROTOCOLS]),
    ("lost-messages", &["raft paxos"]),
    ("narrow3", &["raft raft/mixed raft/auto"]),
    ("narrow5", &[MODES, "paxos/auto"]),
    ("replicas", &["raft raft/mixed raft/auto"]),
    ("cut-off", &[PROTOCOLS]),
    ("partition", &[PROTOCOLS]),
];

/// Returns the policies that are measured under a condition by default, the baseline first.
fn usual_policies(condition: &Condition) -> Vec<Policy> {
    let usual = USUAL.iter().find(|(name, _)| *name == condition.name);
    let lists = usual.map_or(&[PROTOCOLS][..], |(_, lists)| lists);
    let mut policies = Vec::new();
    for name in lists.iter().flat_map(|list| list.split(' ')) {
        let policy = name.parse().expect("the lists hold policies");
        if !policies.contains(&policy) {
            policies.push(policy);
        }
    }
    policies
}

fn usual_conditions() -> Vec<Condition> {
    let named = USUAL.iter().map(|(name, _)| Condition::named(name));
    let all: Result<_, _> = named.collect();
    all.expect("the list holds conditions")
}

/// Measures the chosen conditions, or the usual ones, and writes a line for each measurement.
pub(super) async fn run(args: &Args, chosen: &[Condition], out: &Path) -> Result<()> {
    let rounds = args.rounds.unwrap_or(ROUNDS);
    ensure!(rounds > 0, "--rounds must be at least 1");
    let conditions = if chosen.is_empty() {
        usual_conditions()
    } else {
        chosen.to_vec()
    };
    let server = workspace::server(args.server.as_deref(), Profile::Release)?;
    let out = workspace::create(out)?;
    let (file, origin) = (out.join("networks.csv"), Origin::now(&out));
    let header = "condition,policy,round,requests a second,p50 ms,p99 ms,outage ms";
    let mut table = Table::new(header.split(','));
    println!("{header}");
    for mut condition in conditions {
        let mut policies = args.policies.clone();
        if policies.is_empty() {
            policies = usual_policies(&condition);
        }
        for round in 1..=rounds {
            condition.seed = round.into();
            for policy in &policies {
                let dir = DataDir::beside(&out)?;
                let figures = measure(&server, &dir.path, *policy, &condition).await;
                dir.finish(figures.is_ok());
                let names = [
                    condition.name.to_owned(),
                    short_name(*policy),
                    round.to_string(),
                ];
                let cells = [&names[..], &figures?].concat();
                println!("{}", cells.join(","));
                table.row(cells);
                // An interrupted run keeps what it has measured.
                workspace::write(&file, &table.csv())?;
            }
        }
    }
    println!(
        "{}\nwritten to {}",
        origin.ended().machine.words(),
        file.display()
    );
    Ok(())
}

/// Measures a new cluster. Returns its rate, p50, p99 and outage.
async fn measure(
    server: &Path,
    dir: &Path,
    policy: Policy,
    condition: &Condition,
) -> Result<[String; 4]> {
    let mut testbed = Testbed::new(condition)?;
    let (mut cluster, database) = start(server, dir, policy, condition).await?;
    let clients = Clients::start(condition, cluster.addresses(), database);
    sleep(WARM_UP).await;
    clients.take_answers();
    let began = Instant::now();
    sleep(MEASURED).await;
    let answers = clients.take_answers();
    let rate = answers.len() as f64 / began.elapsed().as_secs_f64();
    let mut times: Vec<_> = answers
        .iter()
        .map(|answer| answer.at - answer.sent)
        .collect();
    times.sort_unstable();
    ensure!(!times.is_empty(), "no request was answered with {policy}");
    let millis = |time: Duration| format!("{:.1}", time.as_secs_f64() * 1e3);
    let [p50, p99] = [50, 99].map(|percent| millis(times[times.len() * percent / 100]));
    cluster.all_run()?;
    // At other levels, the outage is as long as an operator takes.
    let mut outage = String::new();
    if policy.write_ack == WriteAck::Quorum {
        clients.move_after_errors();
        fail(&mut cluster, &mut testbed, condition).await?;
        outage = millis(await_service(&clients, condition.failure).await);
    }
    Ok([format!("{rate:.1}"), p50, p99, outage])
}

/// Starts a cluster in which member 1 leads. Returns it with the database that has the policy.
async fn start(
    server: &Path,
    dir: &Path,
    policy: Policy,
    condition: &Condition,
) -> Result<(Cluster, &'static str)> {
    let voters = (condition.members() - condition.learners) as u16;
    // Only a cluster that manages itself promotes a backup, and its first log needs consensus.
    let is_managed = !policy.protocol.is_consensus() && condition.learners == 0;
    let first_log = if is_managed {
        Policy::default()
    } else {
        policy
    };
    let layout = Layout {
        has_namespaces: true,
        ..Layout::new(server, dir, voters, voters, first_log)?
    };
    let mut cluster = Cluster::bound(layout);
    if !is_managed {
        cluster.start_led_by_first(condition).await?;
        return Ok((cluster, "0"));
    }
    cluster = cluster.managed().with_flags("--cluster-name lab");
    cluster.start_led_by_first(condition).await?;
    let hosts: Vec<_> = cluster.ids().iter().map(u16::to_string).collect();
    let order = format!("DATABASE 1 CREATE {policy} HOSTS {}", hosts.join(" "));
    let words: Vec<_> = order.split(' ').collect();
    // The order is refused until the leader has heard that all hosts are up.
    let operator = cluster.operator();
    retry(PATIENCE, || operator.order_unless(&words, |_| false)).await?;
    for address in cluster.addresses() {
        let first_leads = || async {
            let all = shards::shards(&address).await?;
            let shard = all.iter().find(|shard| shard.policy == policy.to_string());
            let led = shard.filter(|shard| shard.leader == Some(1));
            led.map(drop).context("host 1 has not become the primary")
        };
        retry(PATIENCE, first_leads).await?;
    }
    Ok((cluster, "1"))
}

/// Causes the failure of a condition.
async fn fail(cluster: &mut Cluster, testbed: &mut Testbed, condition: &Condition) -> Result<()> {
    let mut cut = |links: &[[usize; 2]]| {
        let ids = links.iter().map(|link| link.map(|index| index as u16 + 1));
        testbed.cut(&ids.collect::<Vec<_>>())
    };
    match condition.failure {
        Failure::Leader => cluster.kill(1),
        Failure::Follower => cluster.kill(condition.members() as u16),
        Failure::CutOff => cut(&condition.failed_links()),
        Failure::Partition => {
            let links = condition.failed_links();
            cut(&links[..1])?;
            sleep(FALLING_BEHIND).await;
            cut(&links[1..])
        }
    }
}

/// Waits until clients are served again. Returns the outage, up to [`OUTAGE_MAX`].
async fn await_service(clients: &Clients, failure: Failure) -> Duration {
    let start = Instant::now();
    let mut answers = clients.take_answers();
    while answers
        .last()
        .is_none_or(|last| last.sent < start + failure.shows_within())
    {
        if start.elapsed() >= OUTAGE_MAX {
            return OUTAGE_MAX;
        }
        sleep(POLL).await;
        answers.extend(clients.take_answers());
    }
    longest_gap(start, &answers)
}

#[test]
fn every_usual_condition_begins_with_the_default_policy_and_repeats_none() {
    for condition in usual_conditions() {
        let policies = usual_policies(&condition);
        let defaults = policies
            .iter()
            .filter(|policy| **policy == Policy::default());
        assert_eq!((policies[0], defaults.count()), (Policy::default(), 1));
    }
}
