//! Takes one busy log through all six changes between the three protocols and through the modes,
//! and kills hosts meanwhile. The program checks that its clients notice nothing but a pause.
//!
//! `cargo xtask demo --switch`

#[path = "../heal/host.rs"]
mod host;
mod load;
#[path = "../heal/ports.rs"]
mod ports;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate::{CatalogLog, ChangeState, ClusterClient, Policy};
use tokio::task::JoinSet;

use crate::host::{Host, Sight};
use crate::load::Load;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const LOG: &str = "orders";
const WRITERS: u8 = 16;

/// The default: no host of this demo stays down.
const REPLACE_AFTER: Duration = Duration::from_secs(300);

/// Time for which each policy is measured.
const MEASURED: Duration = Duration::from_secs(2);

/// Time for which a killed host stays down.
const DOWN: Duration = Duration::from_secs(2);

/// Longest wait for any step, and the time between two looks.
const STEP_MAX: Duration = Duration::from_secs(120);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Host that is killed while the log is sealed.
#[derive(Clone, Copy)]
enum Victim {
    Leader,
    Follower,
}

/// Policies after the first, which is `raft/push`.
const STEPS: [(&str, Option<Victim>); 9] = [
    ("raft/pull", None),
    ("paxos/pull", None),
    ("paxos/mixed", None),
    ("primary-backup/mixed/quorum", Some(Victim::Follower)),
    ("raft/auto", None),
    ("primary-backup/auto/quorum", None),
    ("primary-backup/push/quorum", None),
    ("paxos/push", Some(Victim::Follower)),
    ("raft/push", Some(Victim::Leader)),
];

struct Demo {
    hosts: Vec<Host>,
    dir: tempfile::TempDir,
    began: Instant,
    load: Arc<Load>,
}

fn main() -> ExitCode {
    host::main(run)
}

fn run() -> Result<()> {
    let mut demo = Demo::start()?;
    let runtime = tokio::runtime::Runtime::new()?;
    let client = runtime.block_on(ClusterClient::connect(&demo.hosts[0].client_address))?;
    let feed = runtime.spawn(Arc::clone(&demo.load).follow_feed(client.clone()));
    let mut clients = JoinSet::new();
    for writer in 0..WRITERS {
        clients.spawn_on(
            Arc::clone(&demo.load).write(client.clone(), writer),
            runtime.handle(),
        );
    }
    demo.say(
        '>',
        &format!("{WRITERS} writers, as many readers, and one feed begin"),
    );
    demo.measure("raft/push");
    for (policy, victim) in STEPS {
        demo.change(policy, victim)?;
        demo.measure(policy);
    }

    demo.load.is_over.store(true, Ordering::Relaxed);
    let writes = runtime
        .block_on(clients.join_all())
        .into_iter()
        .sum::<Result<u64>>()?;
    let load = Arc::clone(&demo.load);
    demo.until(0, |_| {
        feed.is_finished() || load.fed.load(Ordering::Relaxed) == writes
    })?;
    if feed.is_finished() {
        return runtime.block_on(feed)?;
    }
    println!("\nok  no client saw an error");
    println!("ok  none of {writes} writes was lost or doubled");
    println!("ok  none of {writes} reads was stale");
    println!("ok  one feed saw each of {writes} commands once");
    Ok(())
}

fn log_in(sight: &Sight) -> &CatalogLog {
    sight.catalog.find(LOG).expect("the demo has created it").1
}

impl Demo {
    fn start() -> Result<Self> {
        let mut this = Self {
            hosts: (1..)
                .zip(["a", "b", "c"])
                .map(|(id, zone)| Host::new(id, zone))
                .collect(),
            dir: tempfile::tempdir()?,
            began: Instant::now(),
            load: Arc::default(),
        };
        if cfg!(feature = "metrics") {
            println!(
                "Watch the cluster at http://{}/",
                this.hosts[0].http_address
            );
        }
        println!("Lines with > are what this demo does.\n");
        this.say('>', "start three hosts, and create a log with Raft");
        (0..3).try_for_each(|host| this.start_host(host))?;
        this.until(0, |sight| {
            sight.is_settled && sight.catalog.hosts.len() == 3
        })?;
        this.hosts[0].ask(&format!("create {LOG}"))?;
        this.until(0, |sight| sight.whole == 1)?;
        Ok(this)
    }

    fn start_host(&mut self, host: usize) -> Result<()> {
        let seeds: Vec<_> = self.hosts.iter().map(|seed| seed.address.clone()).collect();
        self.hosts[host].start(self.dir.path(), &seeds)
    }

    /// Gives the log a policy, and waits until all hosts run with it.
    fn change(&mut self, text: &str, victim: Option<Victim>) -> Result<()> {
        let policy: Policy = text.parse()?;
        let sight = self.until(0, |sight| !sight.leaders.is_empty())?;
        let leader = sight.leaders[0].get() as usize - 1;
        let eye = (leader + 1) % 3;
        self.say('>', &format!("set_policy({text})"));
        self.hosts[eye].ask(&format!("policy {LOG} {text}"))?;
        if let Some(victim) = victim {
            self.until(eye, |sight| {
                let change = sight.catalog.change_of(log_in(sight));
                log_in(sight).policy == policy
                    || change.is_some_and(|(_, change)| change.state != ChangeState::Waiting)
            })?;
            let (host, role) = match victim {
                Victim::Leader => (leader, "the leader"),
                Victim::Follower => ((leader + 2) % 3, "a follower"),
            };
            self.hosts[host].kill();
            self.say(
                '>',
                &format!(
                    "kill host {}, {role}, and start it after {DOWN:?}",
                    host + 1
                ),
            );
            sleep(DOWN);
            self.start_host(host)?;
        }
        for host in 0..3 {
            self.until(host, |sight| {
                sight.is_settled && sight.whole == 1 && log_in(sight).policy == policy
            })?;
        }
        let all = self.load.take_latencies().into_iter();
        let longest = all
            .map(|latency| latency.write.max(latency.read))
            .max()
            .unwrap_or_default();
        self.say(
            ' ',
            &format!("done: the slowest request took {longest:.0?}"),
        );
        Ok(())
    }

    /// Prints the throughput and the latency under the present policy.
    fn measure(&self, policy: &str) {
        sleep(MEASURED);
        let all = self.load.take_latencies();
        let rate = all.len() as u64 / MEASURED.as_secs();
        let [median, slow] = [50, 99].map(|percent| {
            all.get(all.len() * percent / 100)
                .map_or(Duration::ZERO, |latency| latency.write)
        });
        self.say(
            ' ',
            &format!("{policy:<28} {rate:>6} writes/s   median {median:.1?}   p99 {slow:.1?}"),
        );
    }

    /// Waits until the host `eye` sees what `holds` asks for.
    fn until(&mut self, eye: usize, holds: impl Fn(&Sight) -> bool) -> Result<Sight> {
        let began = Instant::now();
        loop {
            let sight = self.hosts[eye].ask("look")?;
            if holds(&sight) {
                return Ok(sight);
            } else if began.elapsed() > STEP_MAX {
                return Err(format!("the demo is stuck. The health is:\n{}", sight.health).into());
            }
            sleep(LOOK_EVERY);
        }
    }

    fn say(&self, mark: char, text: &str) {
        println!("{:6.1} s {mark} {text}", self.began.elapsed().as_secs_f64());
    }
}
