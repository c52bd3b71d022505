//! `cargo xtask ci`: the checks of the workspace, in three tiers or by name.
//!
//! The first tier ends at its first failure. The others take long, so they go on after one. A step
//! whose program is missing is skipped, unless `CI` is `true` or the step was named.

mod failures;
pub(crate) mod needs;
mod progress;
mod runner;
mod seeds;
mod step;
mod steps;

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, bail, ensure};

use self::failures::OpenFailures;
use self::progress::Progress;
use self::runner::{Outcome, Runner, heading};
pub(crate) use self::seeds::fixed_seeds;
use self::step::{Lane, Step, Tier};
use crate::process;

const HELP: &str = "\
Run the checks that each change needs, or those of a further tier

A run goes on where the last one was cut off or has failed, as long as the source is the same.

Usage: cargo xtask ci [--all | --release | --list | <STEP>...]

Arguments:
  <STEP>...  Run only the steps with these names

Options:
      --all      Also long tests, fresh seeds, rustdoc, Redis clients, demos, counts, and the upgrade
      --release  Also all that a release needs; takes hours
      --list     Print the names of all steps, with their tiers and commands
  -h, --help     Print help";

/// Carries out the command, and returns the exit code.
///
/// # Errors
/// Names the steps that failed.
pub(crate) fn run(words: &[&str]) -> Result<u8> {
    // Without a commit, the steps that need one are skipped, and property tests use seed 0.
    let hash = needs::COMMIT.probe().unwrap_or_default();
    let commit = hash.get(..8).unwrap_or("unknown");
    let seed = u32::from_str_radix(commit, 16).unwrap_or(0);
    let tier = match words {
        [] => Some(Tier::Change),
        ["--all"] => Some(Tier::All),
        ["--release"] => Some(Tier::Release),
        _ => None,
    };
    let steps = steps::all(seed)?;
    let is_step = |word: &&&str| steps.iter().any(|step| step.name == **word);
    match (words, words.iter().find(|word| !is_step(word))) {
        (["--help" | "-h"], _) => println!("{HELP}"),
        (["--list"], _) => {
            for step in &steps {
                println!("{:<14}{step}", step.tier.command());
            }
        }
        (_, Some(word)) if tier.is_none() => {
            let error = format!("unexpected argument '{word}' found; --list names the steps");
            return Ok(crate::refuse(&error, "ci"));
        }
        _ => check(steps, tier, words, commit).inspect_err(|_| process::kill_all())?,
    }
    Ok(0)
}

fn is_ci() -> bool {
    std::env::var_os("CI").is_some_and(|ci| ci == "true")
}

/// Runs the steps of a `tier`, or else those with these `names`.
fn check(mut steps: Vec<Step>, tier: Option<Tier>, names: &[&str], commit: &str) -> Result<()> {
    let began = Instant::now();
    let seeds = steps.iter().filter_map(|step| step.seeds);
    let fresh_seeds = seeds
        .filter(|seeds| seeds.are_fresh)
        .map(|seeds| seeds.count);
    let runner = Arc::new(Runner {
        progress: Progress::open(tier)?,
        open_failures: OpenFailures::new(commit, fresh_seeds.sum()),
        stops_early: tier == Some(Tier::Change),
    });
    let mut passed = 0;
    if let Some(tier) = tier {
        steps.retain(|step| step.tier <= tier);
        let has_passed = |step: &Step| runner.progress.has_passed(step);
        passed = steps.iter().filter(|step| has_passed(step)).count();
        retain_with_builds(&mut steps, |step| !has_passed(step));
    } else {
        retain_with_builds(&mut steps, |step| names.contains(&&*step.name));
        for step in &mut steps {
            step.lane = Lane::Main;
        }
    }
    let mut notes = remove_unavailable(&mut steps);
    let is_complete = notes.is_empty();
    ensure!(
        is_complete || (tier.is_some() && !is_ci()),
        "these steps may not be skipped; .ci/run installs what they need:\n{}",
        notes.join("\n")
    );
    if passed > 0 {
        notes.push(format!(
            "an earlier run of this source has passed {passed} steps"
        ));
    }
    let notes: String = notes.into_iter().map(|note| note + "\n").collect();
    print!("{notes}");

    let count = steps.len();
    let outcomes = runner.run(steps);
    print_times(&outcomes);
    println!("{:>7.1} s  in all", began.elapsed().as_secs_f64());
    print!("{notes}");
    for row in runner.open_failures.rows()? {
        println!("open in {}: {row}", failures::LIST);
    }
    let failed = outcomes.iter().filter(|outcome| outcome.verdict.is_err());
    let failed: Vec<_> = failed.map(|outcome| &*outcome.name).collect();
    if !failed.is_empty() {
        bail!("these steps failed: cargo xtask ci {}", failed.join(" "));
    }
    ensure!(
        outcomes.len() == count,
        "a lane has ended before its last step"
    );
    if let Some(tier) = tier {
        runner.progress.note_tier(tier)?;
    }
    let which = if is_complete { "" } else { " that ran" };
    println!("{}", heading(&format!("all steps{which} passed")));
    Ok(())
}

/// Keeps the wanted steps, and those that build their programs.
fn retain_with_builds(steps: &mut Vec<Step>, is_wanted: impl Fn(&Step) -> bool) {
    let wanted = steps.iter().filter(|step| is_wanted(step));
    let builds: Vec<_> = wanted.filter_map(|step| step.build).collect();
    steps.retain(|step| is_wanted(step) || builds.contains(&&*step.name));
}

/// Removes the steps that need a missing program. Returns a line for each that says why.
fn remove_unavailable(steps: &mut Vec<Step>) -> Vec<String> {
    let mut lines = Vec::new();
    steps.retain(|step| {
        let missing = step.needs.iter().filter(|need| need.probe().is_none());
        let missing: Vec<_> = missing.map(|need| need.name).collect();
        if !missing.is_empty() {
            lines.push(format!(
                "skipped {}: needs {}",
                step.name,
                missing.join(", ")
            ));
        }
        missing.is_empty()
    });
    lines
}

fn print_times(outcomes: &[Outcome]) {
    let (main, beside): (Vec<_>, _) = outcomes.iter().partition(|one| one.lane == Lane::Main);
    for (title, table) in [("", main), ("beside them:", beside)] {
        if !table.is_empty() {
            println!("{title}");
        }
        for Outcome { name, seconds, .. } in table {
            println!("{seconds:>7.1} s  {name}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::needs::Need;
    use super::step::Program;
    use super::*;

    fn step(name: &str) -> Step {
        Step::new(name, Program::Cargo, "")
    }

    fn names(steps: &[Step]) -> Vec<&str> {
        steps.iter().map(|step| &*step.name).collect()
    }

    #[test]
    fn a_step_is_skipped_with_the_names_of_its_missing_programs() {
        const PRESENT: Need = Need::new("cargo", "cargo --version");
        const ABSENT: Need = Need::new("absent", "./no-such-program");
        const FAILING: Need = Need::new("failing", "cargo --no-such-flag");
        let mut steps = vec![
            step("plain"),
            step("lacking").needs(&[ABSENT, PRESENT, FAILING]),
            step("complete").needs(&[PRESENT]),
        ];
        let skipped = remove_unavailable(&mut steps);
        assert_eq!(skipped, ["skipped lacking: needs absent, failing"]);
        assert_eq!(names(&steps), ["plain", "complete"]);
    }

    #[test]
    fn a_step_brings_the_build_of_its_programs_along() {
        let mut steps = vec![step("build"), step("other"), step("user").after("build")];
        retain_with_builds(&mut steps, |step| step.name == "user");
        assert_eq!(names(&steps), ["build", "user"]);
    }
}
