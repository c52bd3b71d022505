//! Reintroduces known bugs and counts the seeds that the simulator needs to find each.
//!
//! ```text
//! cargo xtask mutants --only paxos --write
//! ```

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use quorate_sim::mutants::{Fate, Mutant, Workshop, renewed_with_ci};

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
        fates.insert(name.clone(), fate);
        if arguments.write {
            let text = renewed_with_ci(&std::fs::read_to_string(&document)?, &all, &fates, &ci);
            let why = "crates/sim/mutants/README.md has no marks of a scoreboard";
            std::fs::write(&document, text.ok_or_else(|| io::Error::other(why))?)?;
        }
    }
    let found = fates
        .values()
        .filter(|it| matches!(it, Fate::Killed { .. }))
        .count();
    println!("{found} of {} found", wanted.len());
    Ok(ExitCode::from(u8::from(found < wanted.len())))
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
