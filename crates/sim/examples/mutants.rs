//! Reintroduces known bugs and counts the seeds that the simulator needs to find each.
//!
//! ```text
//! cargo xtask mutants --only paxos --write
//! ```

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Instant;

use clap::Parser;
use quorate_sim::mutants::{Fate, Mutant, Workshop, renewed_at_commit};

/// Runs the mutants of this crate.
#[derive(Parser)]
struct Arguments {
    /// Directory for a copy and a build of the workspace. The next run is faster if it still exists.
    #[arg(long)]
    scratch: PathBuf,
    /// Number of seeds after which a mutant counts as not found.
    #[arg(long, default_value_t = 5000)]
    seeds: u64,
    /// Run only mutants whose names contain one of these.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Without effect: the seeds of each mutant use all cores.
    #[arg(long, hide = true)]
    jobs: Option<usize>,
    /// Numbers of the fixed seeds of CI, as in `raft=800`. `cargo xtask` passes them.
    #[arg(long, hide = true, value_delimiter = ',')]
    ci: Vec<String>,
    /// Write each result to the table in crates/sim/mutants/README.md. Other rows stay.
    #[arg(long)]
    write: bool,
    /// File with the names of the mutants that were found so far, which are not run again.
    #[arg(long, hide = true)]
    resume: Option<PathBuf>,
    /// Only check that every patch applies.
    #[arg(long)]
    check: bool,
}

fn main() -> io::Result<ExitCode> {
    let arguments = Arguments::parse();
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let all = Mutant::all(&here.join("mutants"))?;
    let is_wanted = |mutant: &&Mutant| {
        let only = &arguments.only;
        only.is_empty() || only.iter().any(|part| mutant.name.contains(part))
    };
    // Cargo runs in another directory, where a relative path would be wrong.
    let scratch = std::path::absolute(&arguments.scratch)?;
    let workshop = Workshop {
        source: here.join("../.."),
        scratch: scratch.join("0"),
        seeds: arguments.seeds,
    };
    let mut wanted: Vec<&Mutant> = all.iter().filter(is_wanted).collect();
    if arguments.check {
        return check(&workshop, &wanted);
    }
    let earlier = arguments.resume.as_ref().map(fs::read_to_string);
    let earlier = earlier.and_then(Result::ok).unwrap_or_default();
    wanted.retain(|mutant| !earlier.lines().any(|name| name == mutant.name));
    let commit = commit(&workshop.source);
    let ci = arguments.ci.iter().filter_map(|it| it.split_once('='));
    let ci = ci.filter_map(|(log, seeds)| Some((log.to_owned(), seeds.parse().ok()?)));
    let (ci, document, mut fates) = (
        ci.collect(),
        here.join("mutants/README.md"),
        BTreeMap::new(),
    );
    workshop.insert(&wanted)?;
    // One that needs a build of its own takes the others out of the copy.
    wanted.sort_by_cached_key(|mutant| workshop.number_of(mutant).is_none());
    for (done, mutant) in (1..).zip(&wanted) {
        let (began, name) = (Instant::now(), &mutant.name);
        let (fate, seconds) = (workshop.judge(mutant)?, began.elapsed().as_secs());
        println!(
            "{done:>3}/{} {seconds:>4} s  {name:<52} {fate:?}",
            wanted.len()
        );
        let is_found = matches!(fate, Fate::Killed { .. });
        fates.insert(name.clone(), fate);
        if arguments.write {
            let text = fs::read_to_string(&document)?;
            let text = renewed_at_commit(&text, &all, &fates, &ci, &commit);
            let why = "crates/sim/mutants/README.md has no marks of a scoreboard";
            fs::write(&document, text.ok_or_else(|| io::Error::other(why))?)?;
        }
        if let Some(path) = arguments.resume.as_ref().filter(|_| is_found) {
            let mut file = OpenOptions::new().create(true).append(true).open(path)?;
            writeln!(file, "{name}")?;
        }
    }
    let found = fates
        .values()
        .filter(|it| matches!(it, Fate::Killed { .. }))
        .count();
    println!("{found} of {} found", wanted.len());
    Ok(ExitCode::from(u8::from(found < wanted.len())))
}

/// Returns the commit of the source, with a `+` if that has further changes. Empty without git.
fn commit(source: &Path) -> String {
    let git = |line: &str| {
        let mut command = Command::new("git");
        let output = command.args(line.split(' ')).current_dir(source).output();
        let printed = output.map_or_default(|output| output.stdout);
        String::from_utf8_lossy(&printed).trim().to_owned()
    };
    let has_changes = !git("status --porcelain -- . :!*.md").is_empty();
    git("rev-parse --short=8 HEAD") + if has_changes { "+" } else { "" }
}

fn check(workshop: &Workshop, mutants: &[&Mutant]) -> io::Result<ExitCode> {
    workshop.set_up()?;
    let mut code = ExitCode::SUCCESS;
    for mutant in mutants {
        if let Err(why) = workshop.fits(mutant)? {
            println!("{} does not apply any more: {why}", mutant.name);
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}
