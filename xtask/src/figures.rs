//! `cargo xtask figures`: measures the figures of the manual at one commit, and writes their tables.
//!
//! Each benchmark leaves its tables in the directory that `FIGURES_DIR` names. The page has a
//! comment with the name of each table above it. It changes only once all benchmarks have ended.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::ci::needs::{self, Need};
use crate::process;
use crate::workspace::{cargo, command, root, target};

const PAGE: &str = "docs/performance.md";
/// Folder with the page of `compare`, its picture and its data.
const RESULTS: &str = "docs/results";

/// The runs of real servers on emulated networks, from which a page is printed.
const REAL_SERVERS: &str = "benches/netsim/src/real-servers.csv";

const NEEDS: [Need; 4] = [
    Need::new("tc", "tc -V"),
    Need::new("etcd", "etcd --version"),
    Need::new("valkey-server", "valkey-server --version"),
    Need::new("valkey-benchmark", "valkey-benchmark --version"),
];

const COMPARE: &str = "compare --quick --rounds 5 --seconds 2 --clients 1,64,256 --members 3 \
    --payload 256 --fault kill,one-way,wipe --policy raft --policy paxos --policy primary-backup \
    --parts leader,keys --keys 2000000 --redis valkey-server";

/// The journals of `compare --networks` lie beside its results. The model gives each host a disk of
/// its own, so they must not share one.
const IN_MEMORY: &str = "/dev/shm/quorate-networks";

/// A program that publishes tables, with its arguments.
#[derive(Clone, Copy)]
enum Measurement {
    Compare,
    Networks,
    Bench(&'static str),
    Example(&'static str),
    Peers(&'static str),
}

/// All measurements with their names. Tables with one name are joined in this order.
const ALL: [(&str, Measurement); 18] = [
    ("overload", Measurement::Bench("overload")),
    ("library", Measurement::Bench("protocols -- library")),
    ("typed-1000", Measurement::Bench("tenants -- 1000 typed")),
    ("typed-4000", Measurement::Bench("tenants -- 4000 typed")),
    ("sqlite-1000", Measurement::Bench("tenants -- 1000 sqlite")),
    ("objects", Measurement::Bench("objects")),
    ("costs", Measurement::Bench("costs")),
    ("checks", Measurement::Bench("checks -- ratios-only")),
    ("secret", Measurement::Bench("secret -- ratios-only")),
    ("neighbours", Measurement::Bench("neighbours")),
    ("archive", Measurement::Bench("archive")),
    ("archived-tenants", Measurement::Bench("archived_tenants")),
    ("latency", Measurement::Example("latency")),
    ("servers", Measurement::Compare),
    ("networks", Measurement::Networks),
    ("cores", Measurement::Peers("cores")),
    ("cluster", Measurement::Peers("cluster --clients 1,64,1024")),
    ("sqlite", Measurement::Peers("sqlite")),
];

impl Measurement {
    /// Returns the command that leaves its results in `dir`.
    fn command(self, dir: &Path) -> Result<Command> {
        // With the same features, the programs of a package share one build of the library.
        const BENCHES: &str = "--package quorate-benches --features archive,sqlite,tls";
        const PEERS: &str = "--manifest-path benches/peers/Cargo.toml --features sqlite";
        let (mut program, line) = match self {
            Self::Compare => (xtask()?, COMPARE.to_owned()),
            Self::Networks => (xtask()?, format!("compare --networks --out {IN_MEMORY}")),
            Self::Bench(line) => (cargo(), format!("bench {BENCHES} --bench {line}")),
            Self::Example(name) => (cargo(), format!("run --release {BENCHES} --example {name}")),
            Self::Peers(line) => (cargo(), format!("run --release {PEERS} -- {line}")),
        };
        program.args(line.split_whitespace());
        if matches!(self, Self::Compare) {
            program.arg("--out").arg(dir.join("page"));
        }
        program.env("FIGURES_DIR", dir);
        program.env("CARGO_TARGET_DIR", target()?);
        Ok(program)
    }
}

/// Runs the measurements that this commit still lacks, and writes the page.
pub(crate) fn run() -> Result<()> {
    for need in NEEDS.iter().chain(&[needs::COMMIT]) {
        ensure!(need.probe().is_some(), "this needs {}", need.name);
    }
    let changes = Need::new("git", "git status --porcelain -- :!*.md :!docs").probe();
    ensure!(
        changes.is_some_and(|changes| changes.is_empty()),
        "the figures name their commit, so commit your changes first"
    );
    let commit = needs::COMMIT.probe().unwrap_or_default();
    let kept = target()?.join("figures").join(commit.trim());
    let mut tables = BTreeMap::new();
    for (name, measurement) in ALL {
        let dir = kept.join(name);
        if !dir.exists() {
            println!("\n== {name}");
            measure(measurement, &dir).with_context(|| {
                format!("the measurement {name} has failed; the next run goes on with it")
            })?;
        }
        collect(&dir, &mut tables)?;
    }
    let page = root().join(PAGE);
    fs::write(&page, filled(&fs::read_to_string(&page)?, tables)?)?;
    for file in files(&root().join(RESULTS))? {
        let name = file.file_name().unwrap_or_default();
        let new = kept.join("servers/page").join(name);
        if new.exists() {
            fs::copy(new, file)?;
        }
    }
    write_networks(&kept.join("networks"))?;
    println!("\nWrote {PAGE} and {RESULTS}. Check their text and the README against the tables.");
    Ok(())
}

fn xtask() -> Result<Command> {
    Ok(command(std::env::current_exe()?))
}

/// Prints the page on networks anew, with the runs of real servers in `dir`.
fn write_networks(dir: &Path) -> Result<()> {
    fs::copy(dir.join("networks.csv"), root().join(REAL_SERVERS))?;
    let (results, page) = (root().join(RESULTS), dir.join("page"));
    let mut networks = xtask()?;
    networks.args(["networks", "--chart"]);
    networks.arg(results.join("growth.svg"));
    networks.stdout(fs::File::create(&page)?);
    let status = process::run(networks)?;
    ensure!(status.success(), "`cargo xtask networks`: {status}");
    fs::copy(page, results.join("networks.md"))?;
    Ok(())
}

/// Runs a measurement. Its directory appears only if it has succeeded.
fn measure(measurement: Measurement, dir: &Path) -> Result<()> {
    let running = dir.with_extension("running");
    if running.exists() {
        fs::remove_dir_all(&running)?;
    }
    fs::create_dir_all(&running)?;
    let status = process::run(measurement.command(&running)?)?;
    ensure!(status.success(), "{status}");
    if matches!(measurement, Measurement::Networks) {
        let runs = Path::new(IN_MEMORY).join("networks.csv");
        fs::copy(runs, running.join("networks.csv"))?;
        fs::remove_dir_all(IN_MEMORY)?;
    }
    Ok(fs::rename(running, dir)?)
}

fn files(dir: &Path) -> Result<Vec<PathBuf>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}

/// Adds the tables in `dir`. One whose name is known adds only its rows.
fn collect(dir: &Path, tables: &mut BTreeMap<String, Vec<String>>) -> Result<()> {
    for file in files(dir)? {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        if let Some(name) = name.strip_suffix(".md") {
            let lines = tables.entry(name.to_owned()).or_default();
            let head = if lines.is_empty() { 0 } else { 2 };
            let text = fs::read_to_string(&file)?;
            lines.extend(text.lines().skip(head).map(str::to_owned));
        }
    }
    Ok(())
}

/// Returns the page with these tables in the place of its former ones.
fn filled(page: &str, mut tables: BTreeMap<String, Vec<String>>) -> Result<String> {
    let mut filled = Vec::new();
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        filled.push(line.to_owned());
        let comment = line.strip_prefix("<!-- figures: ");
        if let Some(name) = comment.and_then(|rest| rest.strip_suffix(" -->")) {
            let table = tables.remove(name);
            filled.extend(table.with_context(|| format!("nothing has measured the table {name}"))?);
            while lines.next_if(|line| line.starts_with('|')).is_some() {}
        }
    }
    let left = tables.into_keys().collect::<Vec<_>>().join(", ");
    ensure!(left.is_empty(), "{PAGE} has no place for: {left}");
    Ok(filled.join("\n") + "\n")
}

#[test]
fn tables_with_one_name_are_joined_and_replace_only_the_marked_one() -> Result<()> {
    let mut tables = BTreeMap::new();
    for row in ["| 1 |", "| 2 |"] {
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("logs.md"), format!("| a |\n|---|\n{row}"))?;
        collect(dir.path(), &mut tables)?;
    }
    let page = "<!-- figures: logs -->\n| old |\n\n| other |\n";
    let expected = "<!-- figures: logs -->\n| a |\n|---|\n| 1 |\n| 2 |\n\n| other |\n";
    assert_eq!(filled(page, tables.clone())?, expected);
    assert!(filled(page, BTreeMap::new()).is_err());
    assert!(filled("Text.\n", tables).is_err());
    Ok(())
}
