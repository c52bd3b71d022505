//! One check: its command, its tier, and what it needs.

use std::fmt;
use std::process::Command;

use anyhow::Result;

use super::needs::Need;
use crate::checked;
use crate::workspace::{cargo, command, root, target};

/// A set of steps. Each tier includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    /// The checks that each change needs. They give the same verdict for the same source.
    Change,
    All,
    Release,
}

impl Tier {
    pub(super) const fn command(self) -> &'static str {
        match self {
            Self::Change => "ci",
            Self::All => "ci --all",
            Self::Release => "ci --release",
        }
    }
}

/// A sequence of steps. The lanes run side by side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// Has the usual priority, because its tests run in real time.
    Main,
    /// The checked build and the simulators, which use the time in which the main lane waits.
    Simulations,
    /// Checks that use one processor. After the simulations, they would leave the others idle.
    Serial,
}

#[derive(Clone, Copy)]
pub(super) enum Program {
    Cargo,
    /// Cargo with this verb in the checked build.
    CheckedCargo(&'static str),
    Xtask,
    /// A program of the tests' build, by its path in `target/debug`.
    Built(&'static str),
    /// A program of the checked build, by its path there.
    Checked(&'static str),
    /// A script, by its path in the workspace.
    Script(&'static str),
    /// A check that this program does itself.
    Function(fn() -> Result<()>),
}

/// Seeds of a simulator, whose failures are judged by the [rule](super::failures) for seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seeds {
    pub(super) count: u64,
    /// `true` if they are drawn from the commit.
    pub(super) are_fresh: bool,
}

/// A command that has to succeed.
pub(super) struct Step {
    pub(super) name: String,
    pub(super) program: Program,
    pub(super) arguments: Vec<String>,
    environment: Vec<(&'static str, String)>,
    pub(super) needs: &'static [Need],
    pub(super) tier: Tier,
    pub(super) lane: Lane,
    /// Name of the step that builds its programs.
    pub(super) build: Option<&'static str>,
    pub(super) seeds: Option<Seeds>,
}

impl Step {
    /// Creates a step of the first tier, in the main lane.
    pub(super) fn new(name: &str, program: Program, line: &str) -> Self {
        Self {
            name: name.to_owned(),
            program,
            arguments: line.split_whitespace().map(str::to_owned).collect(),
            environment: Vec::new(),
            needs: &[],
            tier: Tier::Change,
            lane: Lane::Main,
            build: None,
            seeds: None,
        }
    }

    pub(super) fn needs(self, needs: &'static [Need]) -> Self {
        Self { needs, ..self }
    }

    pub(super) fn tier(self, tier: Tier) -> Self {
        Self { tier, ..self }
    }

    pub(super) fn lane(self, lane: Lane) -> Self {
        Self { lane, ..self }
    }

    pub(super) fn after(self, build: &'static str) -> Self {
        let build = Some(build);
        Self { build, ..self }
    }

    pub(super) fn arg(mut self, argument: impl AsRef<std::path::Path>) -> Self {
        let text = argument.as_ref().to_string_lossy();
        self.arguments.push(text.into_owned());
        self
    }

    pub(super) fn env(mut self, name: &'static str, value: &str) -> Self {
        self.environment.push((name, value.to_owned()));
        self
    }

    pub(super) fn command(&self) -> Result<Command> {
        let mut command = match self.program {
            Program::Cargo => cargo(),
            Program::CheckedCargo(verb) => checked::cargo(verb),
            Program::Xtask => command(std::env::current_exe()?),
            Program::Built(path) => command(target()?.join("debug").join(path)),
            Program::Checked(path) => command(checked::program(path)?),
            Program::Script(path) => command(root().join(path)),
            Program::Function(_) => anyhow::bail!("{} starts no program", self.name),
        };
        command
            .current_dir(root())
            .args(&self.arguments)
            .envs(self.environment.iter().cloned());
        Ok(command)
    }
}

/// Shows the name and all that decides the verdict, apart from the source.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.name)?;
        for (name, value) in &self.environment {
            write!(f, " {name}='{value}'")?;
        }
        match self.program {
            Program::Cargo => write!(f, " cargo")?,
            Program::CheckedCargo(verb) => write!(f, " in the checked build, cargo {verb}")?,
            Program::Xtask => write!(f, " cargo xtask")?,
            Program::Built(path) | Program::Script(path) => write!(f, " {path}")?,
            Program::Checked(path) => write!(f, " in the checked build, {path}")?,
            Program::Function(_) => write!(f, " part of xtask")?,
        }
        self.arguments
            .iter()
            .try_for_each(|word| write!(f, " {word}"))
    }
}
