//! Reintroduces known bugs and counts the seeds that the simulator needs to find each.
//!
//! ```text
//! cargo xtask mutants --only paxos --write
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use clap::Parser;
use quorate_sim::mutants::{Fate, Mutant, Workshop, renewed};

/// Runs the mutants of this crate.
#[derive(Parser)]
struct Arguments {
    /// Directory for a copy and a build of the workspace for each job. The next run is faster if it still exists.
    #[arg(long)]
    scratch: PathBuf,
    /// Number of seeds after which a mutant counts as not found.
    #[arg(long, default_value_t = 5000)]
    seeds: u64,
    /// Run only mutants whose names contain one of these.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Number of mutants to run in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Write each result to the table in crates/sim/mutants/README.md. Other rows stay.
    #[arg(long)]
    write: bool,
    /// Only check that every patch applies.
    #[arg(long)]
    check: bool,
}

/// State that all jobs share.
struct Board<'a> {
    all: &'a [Mutant],
    /// Mutants that no job has started, the next one last.
    waiting: Vec<&'a Mutant>,
    wanted: usize,
    fates: BTreeMap<String, Fate>,
    /// File with the table of results, if they are written.
    document: Option<PathBuf>,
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
    let workshop = |job: usize| Workshop {
        source: here.join("../.."),
        scratch: scratch.join(job.to_string()),
        seeds: arguments.seeds,
    };
    let waiting: Vec<&Mutant> = all.iter().rev().filter(is_wanted).collect();
    if arguments.check {
        return check(&workshop(0), &waiting);
    }
    let document = here.join("mutants/README.md");
    let board = Mutex::new(Board {
        all: &all,
        wanted: waiting.len(),
        waiting,
        fates: BTreeMap::new(),
        document: arguments.write.then_some(document),
    });
    thread::scope(|scope| {
        let jobs = (0..arguments.jobs.max(1)).map(workshop);
        let jobs = jobs.map(|workshop| {
            scope.spawn({
                let board = &board;
                move || work(&workshop, board)
            })
        });
        let jobs: Vec<_> = jobs.collect();
        jobs.into_iter()
            .try_for_each(|job| job.join().expect("a job that panics has said why"))
    })?;
    let board = board.into_inner().expect("no job has panicked");
    let killed = |fate: &Fate| matches!(fate, Fate::Killed { .. });
    let found = board.fates.values().filter(|fate| killed(fate)).count();
    println!("{found} of {} found", board.wanted);
    Ok(ExitCode::from(u8::from(found < board.wanted)))
}

/// Runs mutants until none is left.
fn work(workshop: &Workshop, board: &Mutex<Board<'_>>) -> io::Result<()> {
    workshop.set_up()?;
    let mut logs = BTreeSet::new();
    let lock = || board.lock().expect("no job has panicked");
    loop {
        let Some(mutant) = lock().waiting.pop() else {
            return Ok(());
        };
        if logs.insert(&mutant.log) {
            workshop.keep_original(&mutant.log)?;
        }
        let began = Instant::now();
        let fate = workshop.judge(mutant)?;
        lock().put(mutant, fate, began)?;
    }
}

impl Board<'_> {
    fn put(&mut self, mutant: &Mutant, fate: Fate, began: Instant) -> io::Result<()> {
        let (done, wanted) = (self.fates.len() + 1, self.wanted);
        let seconds = began.elapsed().as_secs();
        println!(
            "{done:>3}/{wanted} {seconds:>4} s  {:<52} {fate:?}",
            mutant.name
        );
        self.fates.insert(mutant.name.clone(), fate);
        let Some(document) = &self.document else {
            return Ok(());
        };
        let text = std::fs::read_to_string(document)?;
        let text = renewed(&text, self.all, &self.fates).ok_or_else(|| {
            io::Error::other("crates/sim/mutants/README.md has no marks of a scoreboard")
        })?;
        std::fs::write(document, text)
    }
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
