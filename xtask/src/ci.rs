//! `cargo xtask ci`: the checks that each change needs, step by step; the first failure ends it.
//! They use fixed seeds, so that a commit always gets the same verdict. `--all` adds the slow checks,
//! and seeds that are drawn from the commit. That takes long, so it goes on after a failure.
//!
//! The simulator and the checks that use one processor run beside the other steps, at the lowest
//! priority: they use the time in which tests wait. A step whose program is missing is skipped,
//! unless `CI` is `true`.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use anyhow::{Context, Result, bail};

use crate::needs::{self, Need};
use crate::process;
use crate::run::{SEEDED_BUILD, SEEDED_FLAGS};
use crate::workspace::{cargo, command, root, target};

/// A command that has to succeed.
struct Step {
    name: String,
    program: Program,
    arguments: Vec<String>,
    environment: Vec<(&'static str, String)>,
    needs: &'static [Need],
    /// `true` if it runs only with `--all`.
    is_slow: bool,
    /// `true` if its failure ends the run at once.
    is_fatal: bool,
}

#[derive(Clone, Copy)]
enum Program {
    Cargo,
    /// A program of the tests' build, by its path in `target/debug`. Built alone, it would be compiled again.
    Built(&'static str),
    /// A script, by its path in the workspace.
    Script(&'static str),
}

/// A step from its name and cargo's command line.
fn step(name: &str, line: &str) -> Step {
    Step {
        name: name.to_owned(),
        program: Program::Cargo,
        arguments: line.split_whitespace().map(str::to_owned).collect(),
        environment: Vec::new(),
        needs: &[],
        is_slow: false,
        is_fatal: true,
    }
}

/// A step from a program of the tests' build and its arguments.
fn built(name: &str, path: &'static str, line: &str) -> Step {
    Step {
        program: Program::Built(path),
        ..step(name, line)
    }
}

/// A step from a script.
fn script(name: &str, path: &'static str) -> Step {
    Step {
        program: Program::Script(path),
        ..step(name, "")
    }
}

/// The logs that are simulated, bare and behind links, with how many seeds that stay, which reach every rare state, and how many
/// that are new. The former find all but the rarest mutants (`crates/sim/mutants/README.md`).
const SIMULATED: [(&str, u64, u64); 7] = [
    ("raft", 800, 350),
    ("paxos", 750, 350),
    ("primary-backup", 500, 200),
    ("primary-backup-levels", 250, 150),
    ("raft-linked", 500, 150),
    ("paxos-linked", 500, 150),
    ("primary-backup-linked", 500, 150),
];
/// Logs that few seeds are enough for, because the steps above run the same code.
const MODES: &str = "raft-push,raft-pull,raft-mixed,paxos-push,paxos-pull,paxos-mixed,primary-backup-push,primary-backup-pull,\
    primary-backup-mixed";
/// Hosts with several logs, on seeds that reach every rare state.
const HOSTS: u64 = 350;
/// New seeds of hosts.
const FRESH_HOSTS: u64 = 120;
/// Clusters, on seeds that reach every rare state.
const CLUSTERS: u64 = 360;
/// New seeds of clusters.
const FRESH_CLUSTERS: u64 = 50;
/// Clusters whose logs change their protocols, on seeds that reach every rare state.
const SWITCHES: u64 = 200;
/// New seeds of those.
const FRESH_SWITCHES: u64 = 100;
/// Shards, on seeds that reach every rare state.
const SHARD_SEEDS: u64 = 150;
/// Seeds of the real runtime: as many that stay, and that are new.
const RUNTIME_SEEDS: u64 = 60;
/// The same with an archive.
const ARCHIVE_SEEDS: u64 = 20;
/// Logs that also run with short lists, and the number of seeds for each.
const SHORT_LISTS: ([&str; 5], u64) = (["raft", "paxos", "primary-backup", "hosts", "cluster"], 50);
/// First of the seeds that all lose directories, and the number of new ones for each log.
const LOST_DIRECTORIES: (u64, u64) = (1_000_000_000_000, 40);
/// The logs whose traces are compared between builds.
const HASHED: [&str; 3] = ["raft", "paxos", "primary-backup"];

/// Selects the optimised build of the simulated tests. All its steps name the same packages, so that they share it. Without its
/// feature `program`, `cargo bench` need not build the server.
const SIMULATION: &str = "--profile simulation -p quorate-sim -p quorate-replication -p quorate-netsim \
    -F quorate-netsim/program";

/// The version of clippy under which the code has no warning.
const LINTED_WITH: &str = "clippy 0.1.95 ";

/// Returns the numbers of the fixed seeds, for the scoreboard of mutants.
pub(crate) fn fixed_seeds() -> String {
    let others = [
        ("hosts", HOSTS),
        ("cluster", CLUSTERS),
        ("switches", SWITCHES),
        ("shards", SHARD_SEEDS),
        ("runtime", RUNTIME_SEEDS),
    ];
    let usual = SIMULATED.iter().map(|it| (it.0, it.1)).chain(others);
    let usual = usual.map(|(log, seeds)| format!("{log}={seeds}"));
    let short = SHORT_LISTS
        .0
        .map(|log| format!("{log} --short-lists={}", SHORT_LISTS.1));
    usual.chain(short).collect::<Vec<_>>().join(",")
}

fn is_ci() -> bool {
    std::env::var_os("CI").is_some_and(|ci| ci == "true")
}

/// Checks of the code and all tests.
fn checks(seed: u32, all: bool) -> Vec<Step> {
    // Of the examples, those that run below. Clippy checks the others, and `counter` runs as a doctest.
    const EXAMPLES: &str = "build --workspace --example embed --example undo --example mutants \
        --example tidy --bin quorate-shard-sim";
    // From the tests' build, because an optimised one would take longer than these seeds.
    const SHARDS: &str = "quorate-shard-sim";
    const PS: &str = "test --workspace --bins ps_follows -- --ignored";
    const MUTANTS: &str = "examples/mutants";
    // With an example, the dependencies have the features of the tests, so clippy has checked them already.
    const DOCS: &str = "doc --workspace --no-deps --lib --bin xtask --bin *-lab --example counter";
    // `--all-targets` would leave out the benchmarks that run only by name.
    const CLIPPY: &str = "clippy --workspace --lib --bins --tests --examples --bench * \
        -F quorate-benches/archive,quorate-benches/sqlite,quorate-benches/kv,quorate-benches/counts,quorate-netsim/program --";
    // Each version of Rust has lints of its own. A user with another one only sees them.
    let linted = needs::CLIPPY
        .probe()
        .is_some_and(|version| version.starts_with(LINTED_WITH));
    let deny = if linted || is_ci() { "-D warnings" } else { "" };
    let netsim = format!("test {SIMULATION} --bin quorate-netsim");
    let ignored = format!("test {SIMULATION} --no-fail-fast --test all -- --ignored");
    let long = format!("{ignored} --skip forty_five");
    let growth = format!("{ignored} forty_five");
    let fixed = format!("--seeds {SHARD_SEEDS} --coverage");
    let fresh = format!("--from {seed} --seeds 20");
    let mut tests = step("tests", "test --no-fail-fast");
    if all {
        tests = tests.env("PROPTEST_RNG_SEED", &seed.to_string());
    }
    vec![
        step("format", "fmt --all --check").needs(&[needs::RUSTFMT]),
        step("clippy", &format!("{CLIPPY} {deny}")).needs(&[needs::CLIPPY]),
        tests,
        step("long tests", "xtask long-tests"),
        // In the workspace, other packages turn its features on.
        step("the node without features", "check --package quorate-node"),
        step("long simulated tests", &long),
        step("tests of the modelled networks", &netsim),
        step("processes as on macOS", PS).needs(&[needs::PS]),
        step("a simulated cluster grows", &growth).slow(),
        step("scenes of the page", &format!("{netsim} -- --ignored")).slow(),
        script("packages", "crates/quorate/tests/packages.sh")
            .needs(&[needs::PACKAGING])
            .slow(),
        step("examples", EXAMPLES),
        built("tidy", "examples/tidy", ""),
        built("example embed", "examples/embed", ""),
        built("simulation of shards", SHARDS, &fixed),
        built("simulation of shards, fresh", SHARDS, &fresh).fresh(),
        built("mutants apply", MUTANTS, "--check --scratch target").needs(&[needs::PATCH]),
        step("documentation", DOCS).env("RUSTDOCFLAGS", deny),
    ]
}

/// Runs of the simulator, which use all processors.
fn simulations(seed: u32) -> Vec<Step> {
    let steps = SIMULATED.iter().flat_map(|one| simulation(*one, seed));
    let all = SIMULATED.map(|(log, ..)| log).join(",");
    let modes = format!("xtask sim --log {MODES} --seeds 40");
    // The linked logs draw all modes.
    let damaged = format!("xtask sim --log {all} --seeds 40 --unsafe-disks");
    let (logs, seeds) = (SHORT_LISTS.0.join(","), SHORT_LISTS.1);
    let short = format!("xtask sim --log {logs} --seeds {seeds} --short-lists");
    let hosts = format!("xtask sim --log hosts --seeds {HOSTS} --coverage");
    let clusters = format!("xtask sim --log cluster --seeds {CLUSTERS} --coverage");
    let switches = format!("xtask sim --log switches --seeds {SWITCHES} --coverage");
    let others = [
        ("simulation of each mode", &*modes),
        ("simulation with too many damaged disks", &damaged),
        ("simulation with short lists", &short),
        ("simulation of hosts", &hosts),
        ("simulation of clusters", &clusters),
        ("simulation of switches", &switches),
        ("logs and a model", "xtask sim --differential --seeds 40"),
    ];
    let (first, count) = LOST_DIRECTORIES;
    let from = first + u64::from(seed);
    let lost = format!("xtask sim --log {all} --from {from} --seeds {count}");
    let hosts = format!("xtask sim --log hosts --from {seed} --seeds {FRESH_HOSTS}");
    let clusters = format!("xtask sim --log cluster --from {seed} --seeds {FRESH_CLUSTERS}");
    let switches = format!("xtask sim --log switches --from {seed} --seeds {FRESH_SWITCHES}");
    let fresh = [
        ("simulation of clusters, fresh", clusters),
        ("simulation of switches, fresh", switches),
        ("simulation of lost directories, fresh", lost),
        ("simulation of hosts, fresh", hosts),
    ];
    steps
        .chain(others.map(|(name, line)| step(name, line)))
        .chain(fresh.map(|(name, line)| step(name, &line).fresh()))
        .chain(runtime_simulations(seed))
        .collect()
}

/// The real `Cluster`, its clients and some programs, from seeds.
fn runtime_simulations(seed: u32) -> [Step; 6] {
    let archive = format!("xtask sim --log runtime --archive --seeds {ARCHIVE_SEEDS}");
    let fixed = format!("xtask sim --log runtime --seeds {RUNTIME_SEEDS}");
    let twice = "xtask sim --log runtime --seeds 8 --twice";
    [
        step("simulation of the runtime", &fixed),
        step("simulation of the runtime, twice", twice),
        step("simulation of the archive", &archive),
        step(
            "simulation of the archive, fresh",
            &format!("{archive} --from {seed}"),
        )
        .fresh(),
        step("simulated programs", &format!("test {SEEDED_BUILD}")).env("RUSTFLAGS", SEEDED_FLAGS),
        step(
            "simulation of the runtime, fresh",
            &format!("{fixed} --from {seed}"),
        )
        .fresh(),
    ]
}

/// Checks that use one processor. After the simulations, they would leave the others idle.
fn serial_checks() -> Vec<Step> {
    // The ballots of the three bids share a round.
    let bids = "xtask explore --log paxos --bids 1,2,3 --proposals 1 --crashes 0 --no-refusals";
    let mut steps = vec![
        step("loom", "xtask loom").slow(),
        step("counts of a commit", "xtask counts")
            .needs(&[needs::VALGRIND, needs::GUNGRAUN])
            .slow(),
        step("interface of the last release", "xtask semver")
            .needs(&[needs::SEMVER, needs::RELEASES])
            .slow(),
        step("every order of three bids", bids).slow(),
    ];
    for rule in [
        "early-commit",
        "follower-reads",
        "readmission",
        "members",
        "unequal-quorums",
    ] {
        let command = format!("xtask explore --rule {rule}");
        steps.push(step(&format!("every order of {rule}"), &command).slow());
    }
    steps
}

/// The simulator on seeds that stay, and on some from `from` on, which are new with each commit.
fn simulation((log, seeds, fresh_seeds): (&str, u64, u64), from: u32) -> [Step; 2] {
    let fixed = format!("xtask sim --log {log} --seeds {seeds} --coverage");
    let fresh = format!("xtask sim --log {log} --from {from} --seeds {fresh_seeds}");
    [
        step(&format!("simulation of {log}"), &fixed),
        step(&format!("simulation of {log}, fresh"), &fresh).fresh(),
    ]
}

/// Real processes under load and faults, unmodified clients, and the deployment files.
fn clusters(all: bool) -> Result<Vec<Step>> {
    const LAB: &str = "quorate-lab";
    let server = target()?.join("debug/quorate-kv");
    let demo = "demo --seconds 9 --fault kill,corrupt-state,pause --clients 16 --server";
    let mut clients = script("Redis clients", "crates/kv/tests/clients/run.sh");
    clients.arguments.extend(all.then(|| "--all".to_owned()));
    let mut steps = vec![
        built("demo", LAB, demo),
        clients.needs(&[needs::VENV, needs::NODE, needs::NPM, needs::REDIS_CLI]),
        script("deployment files", "deploy/check.sh")
            .needs(&[
                needs::VENV,
                needs::SYSTEMD,
                needs::PROMETHEUS,
                needs::PROMTOOL,
            ])
            .slow(),
        built("a cluster that grows", LAB, "demo --grow --server").slow(),
        built("soak", LAB, "soak --minutes 1 --server")
            .needs(&[needs::PROC])
            .slow(),
    ];
    for step in &mut steps {
        step.arguments.push(server.to_string_lossy().into_owned());
    }
    steps.push(step("a cluster that heals", "xtask demo --heal").slow());
    steps.push(step("a log that changes its protocol", "xtask demo --switch").slow());
    steps.push(built("a mistake that is undone", "examples/undo", "").slow());
    steps.push(
        script("an archive in S3", "crates/dev/s3-test/run.sh")
            .needs(&[needs::SEAWEED, needs::NAMESPACES])
            .slow(),
    );
    let upgrade = step("upgrade", "xtask upgrade").needs(&[needs::RELEASES]);
    steps.push(upgrade.slow());
    Ok(steps)
}

/// The pages of `cargo xtask play` and of a cluster, in a browser.
fn page() -> Result<[Step; 4]> {
    const NEEDS: &[Need] = &[needs::CHROMIUM, needs::NODE, needs::NPM];
    // With an example, the dependencies have the features of the tests, so they are built already.
    const HEAL: &str = "build --workspace --example heal -F quorate/metrics";
    let play = format!("build {SIMULATION} --bin quorate-netsim --example costs");
    let program = target()?.join("simulation/quorate-netsim");
    let mut test = script(
        "the page in a browser",
        "benches/netsim/tests/browser/run.sh",
    );
    test.arguments.push(program.to_string_lossy().into_owned());
    let host = target()?.join("debug/examples/heal");
    let mut cluster = script("the page of a cluster", "crates/node/tests/browser/run.sh");
    cluster.arguments.push(host.to_string_lossy().into_owned());
    let steps = [
        step("program of the page", &play),
        test,
        step("program of a cluster", HEAL),
        cluster,
    ];
    Ok(steps.map(|step| step.needs(NEEDS).slow()))
}

struct Outcome {
    name: String,
    seconds: f64,
    has_passed: bool,
}

type Table = Vec<Outcome>;

/// Runs the steps, and with `all` also the slow ones.
///
/// # Errors
/// Names the steps that failed.
pub(crate) fn run(all: bool) -> Result<()> {
    run_steps(all).inspect_err(|_| process::kill_all())
}

fn run_steps(all: bool) -> Result<()> {
    let began = Instant::now();
    let mut table = Table::new();
    // Without a commit, the steps that need one are skipped, and property tests use this seed.
    let seed = needs::COMMIT
        .probe()
        .and_then(|hash| seed_of(&hash))
        .unwrap_or(0);
    if all {
        println!(
            "fresh seeds begin at {seed}. Each step prints the command that repeats it, and a \
             seed that fails prints its own"
        );
    }
    let mut steps: Vec<_> = checks(seed, all)
        .into_iter()
        .chain(clusters(all)?)
        .collect();
    steps.extend(page()?);
    let mut simulations = simulations(seed);
    // One job, so that it takes little from the simulator, which ends last.
    let mut cross = vec![
        script("other systems", "xtask/cross.sh")
            .needs(&[needs::TARGETS])
            .env("CARGO_BUILD_JOBS", "1")
            .slow(),
    ];
    let mut serial = serial_checks();
    let mut skipped = Vec::new();
    for steps in [&mut steps, &mut simulations, &mut cross, &mut serial] {
        steps.retain(|step| all || !step.is_slow);
        for step in &mut *steps {
            step.is_fatal = !all;
        }
        skipped.extend(remove_unavailable(steps));
    }
    if !skipped.is_empty() && is_ci() {
        bail!(
            "with CI=true, no step may be skipped; .ci/run installs what they need:\n{}",
            skipped.join("\n")
        );
    }
    print_skipped(&skipped);
    let mut lanes = vec![
        Beside::start("simulations", |output| simulate(simulations, output))?,
        Beside::start("cross", |output| run_lane(2, cross, output))?,
        Beside::start("serial", |output| run_lane(3, serial, output))?,
    ];
    let mut table_beside = Table::new();
    for step in steps {
        table.push(step.run()?);
        // A failure there is told as soon as possible.
        for done in lanes.extract_if(.., |lane| lane.thread.is_finished()) {
            table_beside.extend(done.finish()?);
        }
    }
    for lane in lanes.into_iter().rev() {
        table_beside.extend(lane.finish()?);
    }
    println!();
    print(&table);
    println!("beside them:");
    print(&table_beside);
    println!("{:>7.1} s  in all", began.elapsed().as_secs_f64());
    print_skipped(&skipped);
    check_outcomes(table.iter().chain(&table_beside))?;
    let which = if skipped.is_empty() { "" } else { " that ran" };
    println!("{}", heading(&format!("all steps{which} passed")));
    Ok(())
}

fn check_outcomes<'a>(all: impl Iterator<Item = &'a Outcome>) -> Result<()> {
    let failed = all.filter(|outcome| !outcome.has_passed);
    let names: Vec<_> = failed.map(|outcome| outcome.name.as_str()).collect();
    if !names.is_empty() {
        bail!("these steps failed: {}", names.join("; "));
    }
    Ok(())
}

/// Returns the first new seed of the commit with this hash.
fn seed_of(hash: &str) -> Option<u32> {
    u32::from_str_radix(hash.get(..8)?, 16).ok()
}

/// Removes the steps that need a missing program. Returns a line for each that says why.
fn remove_unavailable(steps: &mut Vec<Step>) -> Vec<String> {
    let mut lines = Vec::new();
    steps.retain(|step| {
        let missing = step.needs.iter().filter(|need| need.probe().is_none());
        let missing: Vec<_> = missing.map(|need| need.name).collect();
        if !missing.is_empty() {
            lines.push(format!("{}: needs {}", step.name, missing.join(", ")));
        }
        missing.is_empty()
    });
    lines
}

fn print_skipped(lines: &[String]) {
    for line in lines {
        println!("skipped {line}");
    }
}

fn print(table: &Table) {
    for Outcome { name, seconds, .. } in table {
        println!("{seconds:>7.1} s  {name}");
    }
}

/// Steps on a thread of their own. What they print goes to a file until they are done.
struct Beside {
    thread: JoinHandle<Result<Table>>,
    output: PathBuf,
}

impl Beside {
    fn start(
        name: &str,
        run: impl FnOnce(&File) -> Result<Table> + Send + 'static,
    ) -> Result<Self> {
        let output = target()?.join(format!("{name}.txt"));
        let file = File::create(&output).with_context(|| output.display().to_string())?;
        let thread = thread::spawn(move || run(&file));
        Ok(Self { thread, output })
    }

    /// Waits for the steps and prints what they have said.
    fn finish(self) -> Result<Table> {
        let outcome = self.thread.join().expect("the thread does not panic");
        let mut output = File::open(&self.output).context("the output is gone")?;
        io::copy(&mut output, &mut io::stdout())?;
        outcome
    }
}

fn run_lane(lane: usize, steps: Vec<Step>, output: &File) -> Result<Table> {
    let run = |step: Step| step.run_beside(lane, output);
    steps.into_iter().map(run).collect()
}

fn simulate(steps: Vec<Step>, output: &File) -> Result<Table> {
    let mut table = run_lane(1, steps, output)?;
    let compared = Instant::now();
    for log in HASHED {
        compare_traces(log).context("simulations differ between builds")?;
    }
    let seconds = compared.elapsed().as_secs_f64();
    table.push(Outcome {
        name: "traces of two builds".to_owned(),
        seconds,
        has_passed: true,
    });
    Ok(table)
}

/// The release build goes through the same traces as that of the simulated tests, whose hashes are committed.
fn compare_traces(log: &str) -> Result<()> {
    let file = root()
        .join("crates/sim/tests/hashes")
        .join(format!("{}.txt", log.replace('-', "_")));
    let committed = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let seeds = committed.lines().count().to_string();
    let printed = Command::new(target()?.join("release/examples/sim"))
        .args(["--log", log, "--hashes", "--seeds", &seeds])
        .output()
        .context("cannot start the simulator")?;
    let printed = String::from_utf8_lossy(&printed.stdout);
    if !printed.lines().eq(committed.lines()) {
        bail!("{log}: the tests expect\n{committed}and the release build printed\n{printed}");
    }
    Ok(())
}

impl Step {
    fn needs(self, needs: &'static [Need]) -> Self {
        Self { needs, ..self }
    }

    /// Marks a step whose seeds are drawn from the commit.
    fn fresh(self) -> Self {
        self.needs(&[needs::COMMIT]).slow()
    }

    fn slow(mut self) -> Self {
        self.is_slow = true;
        self
    }

    fn env(mut self, name: &'static str, value: &str) -> Self {
        self.environment.push((name, value.to_owned()));
        self
    }

    fn run(self) -> Result<Outcome> {
        println!("{}", heading(&format!("\n== {self}")));
        let began = Instant::now();
        let status = process::run(self.command()?);
        self.judge(began, status)
    }

    fn run_beside(self, lane: usize, mut output: &File) -> Result<Outcome> {
        writeln!(output, "\n== {self}")?;
        let mut command = self.command()?;
        command
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?);
        let began = Instant::now();
        let status = process::run_beside(lane, command);
        self.judge(began, status)
    }

    fn command(&self) -> Result<Command> {
        let mut command = match self.program {
            Program::Cargo => cargo(),
            Program::Built(path) => command(target()?.join("debug").join(path)),
            Program::Script(path) => command(root().join(path)),
        };
        command
            .current_dir(root())
            .args(&self.arguments)
            .envs(self.environment.iter().cloned());
        Ok(command)
    }

    fn judge(self, began: Instant, status: io::Result<ExitStatus>) -> Result<Outcome> {
        let seconds = began.elapsed().as_secs_f64();
        let status = status.with_context(|| format!("cannot start {self}"))?;
        if !status.success() {
            let failure = format!("{} failed after {seconds:.1} s ({status})", self.name);
            if self.is_fatal {
                bail!(failure);
            }
            println!("{}", heading(&failure));
        }
        Ok(Outcome {
            name: self.name,
            seconds,
            has_passed: status.success(),
        })
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let program = match self.program {
            Program::Cargo => "cargo",
            Program::Built(path) | Program::Script(path) => path,
        };
        write!(f, "{}: ", self.name)?;
        for (name, value) in &self.environment {
            write!(f, "{name}='{value}' ")?;
        }
        write!(f, "{program} {}", self.arguments.join(" "))
    }
}

/// Returns `text`, bold on a terminal.
fn heading(text: &str) -> String {
    if io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none() {
        format!("\x1b[1m{text}\x1b[0m")
    } else {
        text.to_owned()
    }
}

#[test]
fn a_step_is_skipped_with_the_names_of_its_missing_programs() {
    const PRESENT: Need = Need::new("cargo", "cargo --version");
    const ABSENT: Need = Need::new("absent", "./no-such-program");
    const FAILING: Need = Need::new("failing", "cargo --no-such-flag");
    let mut steps = vec![
        step("plain", ""),
        step("lacking", "").needs(&[ABSENT, PRESENT, FAILING]),
        step("complete", "").needs(&[PRESENT]),
    ];
    let skipped = remove_unavailable(&mut steps);
    assert_eq!(skipped, ["lacking: needs absent, failing"]);
    assert!(
        steps
            .iter()
            .map(|step| &step.name)
            .eq(["plain", "complete"])
    );
}

#[test]
fn a_failed_step_fails_the_run_at_once_or_at_its_end() {
    let failing = || step("wrong", "--no-such-flag");
    assert!(failing().run().is_err());
    let later = Step {
        is_fatal: false,
        ..failing()
    };
    let outcome = later.run().expect("the run goes on");
    let error = check_outcomes([&outcome].into_iter()).expect_err("it has failed");
    assert_eq!(error.to_string(), "these steps failed: wrong");
}

#[test]
fn new_seeds_depend_on_the_commit_alone() {
    let seed = seed_of("0000010af0e1\n").expect("a hash");
    let [_, fresh] = simulation(("raft", 2000, 500), seed);
    let line = fresh.arguments.join(" ");
    assert_eq!(line, "xtask sim --log raft --from 266 --seeds 500");
}

#[test]
fn the_slow_checks_try_at_least_1900_new_seeds() {
    let fresh = simulations(7).into_iter();
    let fresh = fresh.filter(|step| step.name.ends_with("fresh"));
    let count = |step: Step| {
        let after = |flag| {
            let at = step.arguments.iter().position(|word| word == flag);
            &step.arguments[at.expect("each step has the flag") + 1]
        };
        let seeds: usize = after("--seeds").parse().expect("a number");
        seeds * after("--log").split(',').count()
    };
    assert!(fresh.map(count).sum::<usize>() >= 1900);
}

#[test]
fn the_usual_checks_are_the_same_for_each_commit() {
    let lines = |seed| {
        let steps = checks(seed, false).into_iter().chain(simulations(seed));
        let usual = steps.filter(|step| !step.is_slow);
        usual.map(|step| step.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(lines(1), lines(2));
}
