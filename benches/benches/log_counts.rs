//! Turns, messages, allocations and instructions of a cluster with 200 logs, in virtual time.
//! `cargo xtask counts` runs it.
//!
//! Three real hosts run in a simulation, and all three are counted, with their simulated disks and
//! links. The program starts itself again under valgrind. It fails if a count is a tenth above the
//! figure that is recorded below, for Rust 1.100 on x86-64.

use std::alloc::System;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;
use std::{env, fs};

use quorate::simulation::{Simulation, simulate};
use quorate::{Cluster, LogSpec};
use quorate_core::Rng;
use quorate_fixtures::tenant::{Command as TenantCommand, Tenant};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::task::JoinSet;
use tokio::time::sleep;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Recorded counts of one write to a random log.
const WRITE: Counts = Counts([8.6, 5.6, 94.4, 255_195.0]);
/// Recorded counts of one second without any call, beyond those of a cluster without logs.
const IDLE_SECOND: Counts = Counts([329.6, 266.5, 4876.1, 15_376_942.0]);

const HOSTS: [u64; 3] = [1, 2, 3];
const LOGS: u64 = 200;
/// Time of a packet, of a sync, and between two writes through one host.
const STEP: Duration = Duration::from_millis(1);
/// Number of writes through each host.
const WRITES: u64 = 1000;
/// It has whole periods of all timers of an idle host.
const IDLE: Duration = Duration::from_secs(30);
/// Variable that names valgrind's output, once the program runs under it.
const OUTPUT: &str = "QUORATE_CALLGRIND_OUTPUT";

type Machine = Tenant<false>;

#[derive(Clone, Copy)]
struct Counts([f64; 4]);

impl Counts {
    const NAMES: [&str; 4] = ["turns", "messages", "allocations", "instructions"];

    fn minus(self, other: Self) -> Self {
        Self(std::array::from_fn(|place| self.0[place] - other.0[place]))
    }

    fn divided_by(self, number: u64) -> Self {
        Self(self.0.map(|count| count / number as f64))
    }

    /// Prints the counts. Returns `false` if one is too high.
    fn compare(self, scene: &str, recorded: Self) -> bool {
        println!("{scene}");
        let mut is_within = true;
        for ((name, count), recorded) in Self::NAMES.iter().zip(self.0).zip(recorded.0) {
            let is_too_high = count > recorded * 1.1;
            let verdict = if is_too_high { "  TOO HIGH" } else { "" };
            println!("  {name:<13}{count:>13.1}  (recorded: {recorded:.1}){verdict}");
            is_within &= !is_too_high;
        }
        is_within
    }
}

/// Counter of scenes. Valgrind writes a numbered file after each.
struct Meter {
    output: PathBuf,
    scenes: u32,
}

impl Meter {
    fn count(&mut self, world: &mut Simulation, time: Duration) -> Counts {
        let read = |world: &Simulation| {
            let (turns, messages) = world.turns_and_messages();
            let memory = ALLOCATOR.stats();
            let allocations = memory.allocations + memory.reallocations;
            Counts([turns as f64, messages as f64, allocations as f64, 0.0])
        };
        let before = read(world);
        counted_scene(world, time);
        let mut counts = read(world).minus(before);
        self.scenes += 1;
        let file = format!("{}.{}", self.output.display(), self.scenes);
        counts.0[3] = instructions(Path::new(&file)).expect("valgrind has written its counts");
        counts
    }
}

/// Valgrind finds this function by its name.
#[inline(never)]
fn counted_scene(world: &mut Simulation, time: Duration) {
    world.wait(time);
    // Otherwise the call above could become a jump.
    std::hint::black_box(world);
}

fn instructions(file: &Path) -> Option<f64> {
    let text = fs::read_to_string(file).ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("totals: "));
    total?.trim().parse().ok()
}

fn start(world: &mut Simulation) {
    world.use_usual_sizes();
    world.start(HOSTS.len() as u64, async |host| {
        host.start(|config| config.machine("tenant", Machine::default))
            .await?;
        Ok(())
    });
    for host in HOSTS {
        world.set_latency(host, host % 3 + 1, STEP);
        world.slow_disk(host, STEP);
    }
}

fn create_logs(world: &mut Simulation) {
    world.on(1, async |cluster| {
        let mut creations = JoinSet::new();
        for number in 0..LOGS {
            let (cluster, name) = (cluster.clone(), number.to_string());
            let spec = LogSpec::default();
            creations.spawn(async move { cluster.create::<Machine>(&name, spec).await.map(drop) });
        }
        Ok(creations
            .join_all()
            .await
            .into_iter()
            .try_for_each(|it| it)?)
    });
    world.settle();
}

/// Begins a write to the next of `logs` each [`STEP`], without waiting for the last one.
async fn write_to(cluster: Cluster, logs: impl Iterator<Item = u64>) {
    for number in logs {
        let cluster = cluster.clone();
        tokio::spawn(async move {
            let log = cluster.log::<Machine>(&number.to_string()).await;
            let command = TenantCommand::Write("x".repeat(256));
            let written = log.expect("it exists").execute(&command).await;
            written.expect("no host fails");
        });
        sleep(STEP).await;
    }
}

/// Starts writes through all hosts, which go on for longer than the scene.
fn begin_writes(world: &mut Simulation) {
    for host in HOSTS {
        world.on(host, async move |cluster| {
            let mut rng = Rng::new(host);
            let random = (0..2 * WRITES).map(move |_| rng.below(LOGS));
            // The first round opens the sessions.
            tokio::spawn(write_to(cluster, (0..LOGS).chain(random)));
            Ok(())
        });
    }
    world.wait(STEP * (LOGS + WRITES / 2) as u32);
}

fn count(output: PathBuf) -> bool {
    let (mut meter, mut is_within) = (Meter { output, scenes: 0 }, false);
    simulate([0], |world| {
        start(world);
        world.wait(IDLE / 3);
        let without_logs = meter.count(world, IDLE);
        create_logs(world);
        world.wait(IDLE / 2);
        let idle = meter.count(world, IDLE).minus(without_logs);
        begin_writes(world);
        let writes = meter.count(world, STEP * WRITES as u32);
        let write = writes.divided_by(WRITES * HOSTS.len() as u64);
        let idle_second = idle.divided_by(IDLE.as_secs());
        is_within = write.compare("a write to a random one of 200 logs", WRITE)
            & idle_second.compare("an idle second of 200 logs", IDLE_SECOND);
    });
    is_within
}

/// Runs this program under valgrind, which counts only within [`counted_scene`].
fn run_under_valgrind() -> Result<bool, Box<dyn Error>> {
    let program = env::current_exe()?;
    let output = program.with_file_name("log-counts.callgrind");
    let status = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--collect-atstart=no"])
        .arg("--toggle-collect=log_counts::counted_scene")
        .arg("--dump-after=log_counts::counted_scene")
        .arg(format!("--callgrind-out-file={}", output.display()))
        .arg(program)
        .env(OUTPUT, &output)
        .status()
        .map_err(|error| format!("cannot start valgrind: {error}"))?;
    println!(
        "callgrind_annotate reads the profiles {}.*",
        output.display()
    );
    Ok(status.success())
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let is_within = match env::var_os(OUTPUT) {
        Some(output) => count(output.into()),
        None => run_under_valgrind()?,
    };
    Ok(ExitCode::from(u8::from(!is_within)))
}
