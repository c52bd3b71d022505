//! Builds and runs mutants.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Mutant;

/// Builds and runs mutants in a copy of the workspace.
///
/// The build directory is kept between mutants and between runs. So only the crates that a patch touches and their
/// dependents are compiled again.
#[derive(Clone, Debug)]
pub struct Workshop {
    /// Workspace to copy.
    pub source: PathBuf,
    /// Directory of the copy. Its build goes into `target` there.
    pub scratch: PathBuf,
    /// Number of seeds after which a mutant counts as not found.
    pub seeds: u64,
}

/// Result of a mutant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// A seed failed.
    Killed {
        /// Seed.
        seed: u64,
        /// Number of seeds run, this one included.
        after: u64,
        /// Violated invariant.
        invariant: String,
    },
    /// No seed failed.
    Survived,
    /// This seed fails without the mutant, too.
    FailsAnyway(u64),
    /// The patch does not match the code.
    DoesNotApply(String),
    /// The patched code does not build.
    DoesNotBuild(String),
}

/// Files and directories to copy.
const COPIED: [&str; 5] = ["Cargo.toml", "Cargo.lock", "crates", "benches", "xtask"];

/// Names to skip in all directories.
const LEFT_OUT: [&str; 2] = ["target", ".git"];

/// Log that has a simulator of its own, because that needs `quorate-kv`.
const SHARDS: &str = "shards";
/// Package and program of that simulator.
const SHARD_SIM: &str = "quorate-shard-sim";

/// Program that runs the first seeds of the protocol `PROTOCOL` until one fails, and reports it as the simulator does.
///
/// The simulator itself contains all protocols, so it takes several times as long to build.
const SEARCH: &str = r#"
use quorate_sim::protocols::{AnyProtocol, PROTOCOL};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    std::panic::set_hook(Box::new(|_| {}));
    let seeds = std::env::args().nth(1).and_then(|seeds| seeds.parse().ok());
    for seed in 0..seeds.expect("a number of seeds") {
        let report = PROTOCOL.run(&PROTOCOL.draw(seed, &Default::default()), false);
        if let Some(violation) = report.violation {
            return println!("FAILED seed {seed} after {} s: {violation}", report.simulated.as_secs());
        }
    }
}
"#;

impl Workshop {
    /// Updates the copy. Equal files are not touched, so cargo does not build them again.
    pub fn set_up(&self) -> io::Result<()> {
        fs::create_dir_all(&self.scratch)?;
        for name in COPIED {
            renew(&self.source.join(name), &self.scratch.join(name))?;
        }
        Ok(())
    }

    /// Checks that the patch still applies, without changing anything.
    pub fn fits(&self, mutant: &Mutant) -> io::Result<Result<(), String>> {
        self.patch(mutant, &["--dry-run"])
    }

    /// Builds the unpatched simulator of a log and keeps the program. A seed that finds a mutant must pass with it.
    ///
    /// # Errors
    /// If the code does not build, or the program cannot be copied.
    pub fn keep_original(&self, log: &str) -> io::Result<()> {
        let program = self.build(simulator(log))?.map_err(io::Error::other)?;
        fs::copy(program, self.original(log)).map(drop)
    }

    /// Applies the patch, runs seeds until one fails, and reverts the patch.
    ///
    /// [`keep_original`](Self::keep_original) must be called first, for the log of the mutant.
    pub fn judge(&self, mutant: &Mutant) -> io::Result<Fate> {
        if let Err(why) = self.patch(mutant, &[])? {
            return Ok(Fate::DoesNotApply(why));
        }
        let fate = self.build_and_run(mutant);
        let fate = fate.and_then(|fate| self.unless_it_fails_anyway(mutant, fate));
        if let Err(why) = self.patch(mutant, &["--reverse"])? {
            return Err(io::Error::other(format!(
                "{} cannot be taken back: {why}",
                mutant.name
            )));
        }
        fate
    }

    fn patch(&self, mutant: &Mutant, more: &[&str]) -> io::Result<Result<(), String>> {
        let mut patch = Command::new("patch");
        patch.args([
            "--strip=1",
            "--silent",
            "--force",
            "--reject-file=-",
            "--no-backup-if-mismatch",
        ]);
        patch
            .args(more)
            .arg("--directory")
            .arg(&self.scratch)
            .arg("--input")
            .arg(&mutant.patch);
        let done = patch.output()?;
        let why = String::from_utf8_lossy(&done.stdout).trim().to_owned();
        Ok(if done.status.success() {
            Ok(())
        } else {
            Err(why)
        })
    }

    fn build_and_run(&self, mutant: &Mutant) -> io::Result<Fate> {
        let (name, flags) = if mutant.log == SHARDS {
            (SHARD_SIM.to_owned(), &["--failures", "1", "--seeds"][..])
        } else {
            (self.write_search(mutant)?, &[][..])
        };
        match self.build(&name)? {
            Ok(program) => simulate(
                Command::new(program)
                    .args(flags)
                    .arg(self.seeds.to_string()),
            ),
            Err(why) => Ok(Fate::DoesNotBuild(why)),
        }
    }

    /// Writes the example that runs the protocol of a mutant, and returns its name.
    fn write_search(&self, mutant: &Mutant) -> io::Result<String> {
        let protocol = match &*mutant.log {
            "raft" => "RaftProtocol".to_owned(),
            "paxos" => "PaxosProtocol".to_owned(),
            other => other.to_uppercase().replace('-', "_"),
        };
        let name = format!("search-{}", mutant.log);
        let source = self.scratch.join(format!("crates/sim/examples/{name}.rs"));
        fs::write(source, SEARCH.replace("PROTOCOL", &protocol))?;
        Ok(name)
    }

    fn unless_it_fails_anyway(&self, mutant: &Mutant, fate: Fate) -> io::Result<Fate> {
        let Fate::Killed { seed, .. } = fate else {
            return Ok(fate);
        };
        let original = simulate(
            Command::new(self.original(&mutant.log))
                .args(["--log", &mutant.log, "--seeds", "1"])
                .args(["--from", &seed.to_string()]),
        )?;
        Ok(if original == Fate::Survived {
            fate
        } else {
            Fate::FailsAnyway(seed)
        })
    }

    fn target(&self) -> PathBuf {
        self.scratch.join("target")
    }

    fn original(&self, log: &str) -> PathBuf {
        self.target().join(format!("original-{}", simulator(log)))
    }

    /// Builds the simulator of shards or an example of this crate. Returns its path, or the first error line.
    fn build(&self, name: &str) -> io::Result<Result<PathBuf, String>> {
        let (selection, directory) = match name {
            SHARD_SIM => (["-p", name, "--bin", name], "release"),
            _ => (["-p", "quorate-sim", "--example", name], "release/examples"),
        };
        let built = Command::new("cargo")
            .current_dir(&self.scratch)
            .args(["build", "--release", "--quiet"])
            .args(selection)
            .env("CARGO_TARGET_DIR", self.target())
            // With small compilation units, a patch takes seconds to build instead of minutes. Seeds take half as long
            // again, which costs less in total.
            .envs([
                ("CARGO_INCREMENTAL", "1"),
                ("CARGO_PROFILE_RELEASE_LTO", "off"),
                ("CARGO_PROFILE_RELEASE_DEBUG", "0"),
                ("CARGO_PROFILE_RELEASE_OPT_LEVEL", "3"),
                ("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "256"),
            ])
            .output()?;
        if built.status.success() {
            return Ok(Ok(self.target().join(directory).join(name)));
        }
        let why = String::from_utf8_lossy(&built.stderr);
        let mut lines = why.lines();
        let line = lines.find(|line| line.starts_with("error"));
        Ok(Err(line.unwrap_or_default().to_owned()))
    }
}

/// Returns the name of the program that simulates a log.
fn simulator(log: &str) -> &'static str {
    if log == SHARDS { SHARD_SIM } else { "sim" }
}

/// Runs seeds until one fails.
fn simulate(simulator: &mut Command) -> io::Result<Fate> {
    let run = simulator.output()?;
    Ok(fate(&String::from_utf8_lossy(&run.stdout)))
}

/// Parses the output of the simulator.
fn fate(printed: &str) -> Fate {
    let failed = printed.lines().find_map(|line| {
        let (seed, rest) = line.strip_prefix("FAILED seed ")?.split_once(" after ")?;
        let (_, violation) = rest.split_once(" s: ")?;
        let invariant = violation.split(": ").next()?;
        Some((seed.parse::<u64>().ok()?, invariant.to_owned()))
    });
    match failed {
        Some((seed, invariant)) => Fate::Killed {
            seed,
            after: seed + 1,
            invariant,
        },
        None => Fate::Survived,
    }
}

/// Copies `from` to `to` and leaves equal files untouched.
fn renew(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        let same = fs::read(to).is_ok_and(|old| fs::read(from).is_ok_and(|new| new == old));
        return if same {
            Ok(())
        } else {
            fs::copy(from, to).map(drop)
        };
    }
    fs::create_dir_all(to)?;
    let wanted = names(from)?;
    for gone in names(to)?.difference(&wanted) {
        let gone = to.join(gone);
        if gone.is_dir() {
            fs::remove_dir_all(gone)?;
        } else {
            fs::remove_file(gone)?;
        }
    }
    for name in &wanted {
        renew(&from.join(name), &to.join(name))?;
    }
    Ok(())
}

fn names(directory: &Path) -> io::Result<BTreeSet<OsString>> {
    let entries = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name()));
    let all: io::Result<BTreeSet<OsString>> = entries.collect();
    let is_copied = |name: &OsString| LEFT_OUT.iter().all(|left_out| name != left_out);
    Ok(all?.into_iter().filter(is_copied).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_read_back_from_what_the_simulator_prints() {
        let printed =
            "12 seeds, …\n  3 seeds: x\nFAILED seed 11 after 4.2 s: logs match (R3): two entries\n";
        let killed = Fate::Killed {
            seed: 11,
            after: 12,
            invariant: "logs match (R3)".to_owned(),
        };
        assert_eq!(fate(printed), killed);
        assert_eq!(fate("5000 seeds\n"), Fate::Survived);
    }

    #[test]
    fn a_copy_is_renewed_where_it_differs_and_left_alone_where_not() {
        let place = tempfile::tempdir().expect("a directory");
        let (from, to) = (place.path().join("from"), place.path().join("to"));
        let write = |path: PathBuf, text: &str| {
            fs::create_dir_all(path.parent().expect("it lies in one")).expect("a directory");
            fs::write(path, text).expect("a file");
        };
        for (name, text) in [("same", "1"), ("inner/other", "2"), ("target/built", "3")] {
            write(from.join(name), text);
        }
        for (name, text) in [("same", "1"), ("inner/other", "4"), ("gone/file", "5")] {
            write(to.join(name), text);
        }
        write(to.join("target/built"), "kept");
        let written = |name: &str| fs::metadata(to.join(name)).and_then(|file| file.modified());
        let before = written("same").expect("it is there");
        renew(&from, &to).expect("a copy");
        assert_eq!(written("same").expect("it is there"), before);
        let read = |name: &str| fs::read_to_string(to.join(name)).expect("it is there");
        assert_eq!(
            (&*read("inner/other"), &*read("target/built")),
            ("2", "kept")
        );
        assert!(!to.join("gone").exists());
    }
}
