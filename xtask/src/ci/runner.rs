//! Runs steps in their lanes, and judges each.

use std::fs::{self, File};
use std::io::{self, IsTerminal};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, bail};

use super::failures::OpenFailures;
use super::progress::{self, Progress};
use super::step::{Lane, Program, Step};
use crate::process;

/// The settings and the files that all steps of a run share.
pub(super) struct Runner {
    pub(super) progress: Progress,
    pub(super) open_failures: OpenFailures,
    /// `true` if the first failure ends the run.
    pub(super) stops_early: bool,
}

/// The end of a step.
pub(super) struct Outcome {
    pub(super) name: String,
    pub(super) lane: Lane,
    pub(super) seconds: f64,
    pub(super) verdict: Result<()>,
    /// Its output, unless that was printed as it came.
    output: String,
}

impl Runner {
    /// Runs the steps, and returns the outcomes of those that have ended.
    pub(super) fn run(self: &Arc<Self>, mut steps: Vec<Step>) -> Vec<Outcome> {
        let (sender, ended) = mpsc::channel();
        for lane in [Lane::Simulations, Lane::Serial] {
            let own: Vec<_> = steps.extract_if(.., |step| step.lane == lane).collect();
            let runner = Arc::clone(self);
            let sender = sender.clone();
            thread::spawn(move || {
                let mut outcomes = runner.run_lane(&own);
                outcomes.try_for_each(|outcome| sender.send(outcome).ok())
            });
        }
        drop(sender);
        // Only this thread prints, and only between its own steps, so that no output is mixed.
        let with_others = |outcome| [outcome].into_iter().chain(ended.try_iter());
        let all = self.run_lane(&steps).flat_map(with_others).chain(&ended);
        let mut outcomes = Vec::new();
        for outcome in all {
            outcome.print();
            let is_last = self.stops_early && outcome.verdict.is_err();
            outcomes.push(outcome);
            if is_last {
                break;
            }
        }
        outcomes
    }

    /// Runs each step when its outcome is asked for.
    fn run_lane(&self, steps: &[Step]) -> impl Iterator<Item = Outcome> {
        let mut failed = Vec::new();
        steps.iter().map(move |step| {
            let began = Instant::now();
            let mut output = String::new();
            let verdict = match step.build {
                // An older program may still lie there.
                Some(build) if failed.contains(&build) => {
                    Err(anyhow::anyhow!("{build} has failed"))
                }
                _ => self.run_step(step, &mut output),
            };
            let verdict = verdict.and_then(|()| self.progress.note_step(step));
            failed.extend(verdict.is_err().then_some(&*step.name));
            Outcome {
                name: step.name.clone(),
                lane: step.lane,
                seconds: began.elapsed().as_secs_f64(),
                verdict,
                output,
            }
        })
    }

    fn run_step(&self, step: &Step, output: &mut String) -> Result<()> {
        let title = heading(&format!("\n== {step}"));
        if step.lane == Lane::Main {
            println!("{title}");
        } else {
            *output = title + "\n";
        }
        if let Program::Function(check) = step.program {
            return check();
        }
        let mut command = step.command()?;
        let is_kept = step.lane != Lane::Main || step.seeds.is_some();
        let path = progress::directory()?.join(format!("{}.txt", step.name));
        if is_kept {
            let file = File::create(&path).with_context(|| path.display().to_string())?;
            command.stdout(file.try_clone()?).stderr(file);
        }
        let status = match step.lane {
            Lane::Main => process::run(command),
            lane => process::run_beside(lane as usize, command),
        };
        let status = status.with_context(|| format!("cannot start {step}"))?;
        if is_kept {
            *output += &String::from_utf8_lossy(&fs::read(&path)?);
        }
        match (status.code(), step.seeds) {
            (Some(0), _) => Ok(()),
            // With any other code, the simulator has not got to its end.
            (Some(1), Some(seeds)) => self.open_failures.judge(seeds, output),
            _ => bail!("{status}"),
        }
    }
}

impl Outcome {
    fn print(&self) {
        print!("{}", self.output);
        if let Err(error) = &self.verdict {
            let Self { name, seconds, .. } = self;
            let failure = format!("{name} failed after {seconds:.1} s: {error:#}");
            println!("{}", heading(&failure));
        }
    }
}

/// Returns `text`, bold on a terminal.
pub(super) fn heading(text: &str) -> String {
    if io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none() {
        format!("\x1b[1m{text}\x1b[0m")
    } else {
        text.to_owned()
    }
}

#[test]
fn a_failure_ends_the_run_at_once_or_fails_only_the_steps_that_need_its_programs() -> Result<()> {
    for (stops_early, expected) in [(true, &[false][..]), (false, &[false, false, true])] {
        let source = tempfile::tempdir()?;
        let kept = source.path().join("target");
        let runner = Arc::new(Runner {
            progress: Progress::open_in(source.path().to_owned(), &kept, None)?,
            open_failures: OpenFailures::new("", 0),
            stops_early,
        });
        let passing = Program::Function(|| Ok(()));
        let outcomes = runner.run(vec![
            Step::new("build", Program::Function(|| bail!("it is wrong")), ""),
            Step::new("user", passing, "").after("build"),
            Step::new("other", passing, ""),
        ]);
        let passed: Vec<_> = outcomes.iter().map(|one| one.verdict.is_ok()).collect();
        assert_eq!(passed, expected);
    }
    Ok(())
}
