//! Loses a host of a cluster under load, adds one, restarts all and cuts a zone off. Nobody gives an
//! order. The program checks the outcome, and prints what the cluster did.
//!
//! `cargo xtask demo --heal`

mod host;
mod load;
mod ports;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate::{ChangeState, ClusterClient, NodeId};
use tokio::task::JoinSet;

use crate::host::{Host, Sight};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const LOGS: usize = 64;
const ZONES: [&str; 3] = ["a", "b", "c"];
/// Time after which the copies of a silent host are replaced. The default is five minutes.
const REPLACE_AFTER: Duration = Duration::from_secs(10);
/// Time after the loss of a host within which all logs have to be whole again.
const HEALED_WITHIN: Duration = Duration::from_secs(REPLACE_AFTER.as_secs() + 15);
/// Duration of the cut. It is long enough for a replacement, which must not happen.
const CUT: Duration = Duration::from_secs(REPLACE_AFTER.as_secs() + 5);
/// Time for which all goals have to be met before the cluster counts as at rest.
const REST: Duration = Duration::from_secs(3);
/// Longest wait for any step.
const STEP_MAX: Duration = Duration::from_secs(120);
/// The host that is lost. It is a seed, and a voter of the catalog.
const LOST: u64 = 3;

struct Demo {
    hosts: BTreeMap<u64, Host>,
    seeds: Vec<String>,
    dir: tempfile::TempDir,
    began: Instant,
    /// Last sight, up to which the timeline is printed.
    told: Sight,
}

fn main() -> ExitCode {
    host::main(run)
}

fn run() -> Result<()> {
    let (mut demo, runtime) = (Demo::start()?, tokio::runtime::Runtime::new()?);
    let client = runtime.block_on(ClusterClient::connect(&demo.hosts[&LOST].client_address))?;
    let (stop, mut clients) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    for name in (0..LOGS).map(load::name) {
        clients.spawn_on(
            load::run(client.clone(), name, Arc::clone(&stop)),
            runtime.handle(),
        );
    }
    demo.act("a writer and a reader begin on each log");
    demo.until_at_rest()?;
    let healed_in = demo.replace_a_host()?;
    let moves = demo.told.catalog.last_change;
    demo.restart_all()?;
    demo.cut_a_zone_off()?;
    stop.store(true, Ordering::Relaxed);
    let (mut writes, mut longest) = (0, Duration::ZERO);
    for outcome in runtime.block_on(clients.join_all()) {
        let (written, waited) = outcome?;
        (writes, longest) = (writes + written, longest.max(waited));
    }
    let further = demo.told.catalog.last_change - moves;
    if healed_in > HEALED_WITHIN {
        return Err(format!("healing took {healed_in:.1?}, more than {HEALED_WITHIN:?}").into());
    } else if further > 0 {
        return Err(format!("the restarts and the cut have begun {further} moves").into());
    }
    println!(
        "\nok  all logs had three copies in three zones after {healed_in:.1?}, of {HEALED_WITHIN:?} allowed"
    );
    println!("ok  the restarts and the cut moved no copy");
    println!("ok  none of {writes} writes was lost or doubled; the longest waited {longest:.1?}");
    println!("ok  none of {writes} reads was stale");
    Ok(())
}

impl Demo {
    fn start() -> Result<Self> {
        let hosts = (1..=6).zip(ZONES.into_iter().cycle());
        let hosts: BTreeMap<_, _> = hosts.map(|(id, zone)| (id, Host::new(id, zone))).collect();
        let mut this = Self {
            seeds: hosts
                .values()
                .take(3)
                .map(|it| it.address.clone())
                .collect(),
            hosts,
            dir: tempfile::tempdir()?,
            began: Instant::now(),
            told: Sight::default(),
        };
        if cfg!(feature = "metrics") {
            println!("Watch the cluster at http://{}/", this.host(1).http_address);
        }
        println!("Lines with > are what this demo does. All others are what the cluster does.\n");
        this.act(&format!(
            "start six empty hosts, which replace a host after {REPLACE_AFTER:?} of silence"
        ));
        (1..=6).try_for_each(|id| this.start_host(id))?;
        this.until(1, |it| it.is_settled && it.catalog.hosts.len() == 6)?;
        this.act(&format!(
            "create {LOGS} logs with Raft, Multi-Paxos and primary-backup"
        ));
        let names: Vec<_> = (0..LOGS).map(load::name).collect();
        this.host(1).ask(&format!("create {}", names.join("\t")))?;
        this.until(1, |it| it.whole == LOGS)?;
        Ok(this)
    }

    /// Returns the time until all logs are whole again.
    fn replace_a_host(&mut self) -> Result<Duration> {
        let (zone, began) = (self.host(LOST).zone, Instant::now());
        self.act(&format!(
            "kill host {LOST} for good, and start the empty host 7 in its zone"
        ));
        self.hosts.remove(&LOST);
        self.hosts.insert(7, Host::new(7, zone));
        self.start_host(7)?;
        self.until(1, |it| {
            let mut logs = it.catalog.all_logs();
            it.whole == LOGS && logs.all(|(_, log)| !log.hosts.contains(&NodeId(LOST)))
        })?;
        let healed_in = began.elapsed();
        self.until_at_rest()?;
        Ok(healed_in)
    }

    fn restart_all(&mut self) -> Result<()> {
        for id in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.act(&format!("kill host {id}, and start it again"));
            self.host(id).kill();
            self.start_host(id)?;
            // The others may not have noticed its absence yet, so only its own word counts.
            let began = Instant::now();
            while !self.host(id).ask("look")?.is_settled && began.elapsed() < STEP_MAX {
                self.watch(if id == 1 { 2 } else { 1 })?;
            }
            self.until(id, |it| it.is_settled)?;
        }
        self.until_at_rest()
    }

    fn cut_a_zone_off(&mut self) -> Result<()> {
        self.act(&format!(
            "cut zone b off from the others for {CUT:?}, but not from the clients"
        ));
        for id in [2, 5] {
            self.host(id).ask("cut 1 4 6 7")?;
        }
        let began = Instant::now();
        self.until(1, |it| began.elapsed() >= CUT && it.serving == LOGS)?;
        self.act("mend the links");
        for id in [2, 5] {
            self.host(id).ask("mend")?;
        }
        self.until_at_rest()
    }

    fn host(&mut self, id: u64) -> &mut Host {
        self.hosts
            .get_mut(&id)
            .expect("the demo names only its hosts")
    }

    fn start_host(&mut self, id: u64) -> Result<()> {
        let (dir, seeds) = (self.dir.path().to_owned(), self.seeds.clone());
        self.host(id).start(&dir, &seeds)
    }

    /// Follows the cluster through the host `eye`, until that sees what `holds` asks for.
    fn until(&mut self, eye: u64, mut holds: impl FnMut(&Sight) -> bool) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < STEP_MAX {
            self.watch(eye)?;
            if holds(&self.told) {
                return Ok(());
            }
        }
        Err(format!("the cluster is stuck:\n{}", self.told.health).into())
    }

    fn until_at_rest(&mut self) -> Result<()> {
        let (mut since, mut moves) = (Instant::now(), 0);
        self.until(1, |it| {
            if !it.is_settled || it.whole < LOGS || it.catalog.last_change != moves {
                (since, moves) = (Instant::now(), it.catalog.last_change);
            }
            since.elapsed() >= REST
        })?;
        let logs = self.told.catalog.all_logs();
        let count = |id: &u64| {
            logs.clone()
                .filter(|(_, log)| log.hosts.contains(&NodeId(*id)))
                .count()
        };
        let copies: Vec<_> = self
            .hosts
            .keys()
            .map(|id| format!("{id}: {}", count(id)))
            .collect();
        self.say(
            ' ',
            &format!("nothing moves. Copies on host {}", copies.join(", ")),
        );
        Ok(())
    }

    /// Waits a moment, and prints what has changed.
    fn watch(&mut self, eye: u64) -> Result<()> {
        sleep(Duration::from_millis(500));
        let sight = self.host(eye).ask("look")?;
        for line in news(&self.told, &sight) {
            self.say(' ', &line);
        }
        self.told = sight;
        Ok(())
    }

    fn act(&self, text: &str) {
        self.say('>', text);
    }

    fn say(&self, mark: char, text: &str) {
        println!("{:6.1} s {mark} {text}", self.began.elapsed().as_secs_f64());
    }
}

/// Returns the lines of the timeline between two sights.
fn news(before: &Sight, now: &Sight) -> Vec<String> {
    let mut lines = Vec::new();
    for (id, host) in now.catalog.members() {
        if !before.catalog.hosts.contains_key(&id) {
            lines.push(format!("admits host {id} in zone {}", host.record.zone));
        }
        match (before.silent.contains(&id), now.silent.contains(&id)) {
            (false, true) => lines.push(format!("finds host {id} silent")),
            (true, false) => lines.push(format!("hears host {id} again")),
            _ => {}
        }
    }
    let mut moves = BTreeMap::<_, usize>::new();
    for (number, change) in &now.catalog.changes {
        if before
            .catalog
            .changes
            .get(number)
            .is_none_or(|it| it.is_open())
        {
            let outcome = match &change.state {
                ChangeState::Done => ("has moved", &change.why),
                ChangeState::Undone(why) => ("has given up moving", why),
                _ => continue,
            };
            *moves.entry(outcome).or_default() += 1;
        }
    }
    lines.extend(
        moves
            .iter()
            .map(|((verb, why), count)| format!("{verb} {count} of the logs: {why}")),
    );
    if (before.serving, before.whole) != (now.serving, now.whole) {
        let Sight { serving, whole, .. } = now;
        lines.push(format!(
            "{serving} logs serve, {whole} have three live copies in three zones"
        ));
    }
    lines
}
