//! Builds and runs mutants.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Mutant, switch};

/// Builds and runs mutants in a copy of the workspace.
///
/// The copy gets all mutants at once, each behind a switch, so it is built only once. The build directory is kept between runs.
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
    /// A seed failed, or else a search or a test, which count as seed 0.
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

/// File in the copy of `crates` with the names of the mutants that are behind the switch, in the order of their numbers.
const INSERTED: &str = "crates/inserted-mutants";
/// Root of the crate that gets the switch.
const CORE: &str = "crates/core/src/lib.rs";
/// Module through which the crates that know only `quorate` reach the switch.
const CORE_OF_LIBRARY: &str = "crates/quorate/src/core.rs";

/// File that a patch changes, by its path in the workspace, with its text before and after.
type Edit = (String, [String; 2]);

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

    /// Renews the copy, and puts these mutants behind the switch. Leaves out those that do not apply, or that change more than
    /// bodies of functions: [`judge`](Self::judge) needs builds of their own for them.
    pub fn insert(&self, mutants: &[&Mutant]) -> io::Result<()> {
        self.set_up()?;
        let (mut files, mut names) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for mutant in mutants {
            let is_switchable = |(_, [old, new]): &Edit| switch::is_switchable(old, new);
            if let Some(edits) = self
                .edits(mutant)?
                .filter(|it| it.iter().all(is_switchable))
            {
                for (file, [_, new]) in edits {
                    files.entry(file).or_default().push((names.len(), new));
                }
                names.push(&*mutant.name);
            }
        }
        for (file, versions) in files {
            let core = match file.split('/').nth(1) {
                Some("core") => "crate",
                Some("sqlite" | "console" | "objects") => "quorate::core",
                _ => "quorate_core",
            };
            let path = self.scratch.join(file);
            fs::write(
                &path,
                switch::combine(&fs::read_to_string(&path)?, &versions, core),
            )?;
        }
        let core = self.scratch.join(CORE);
        fs::write(&core, fs::read_to_string(&core)? + switch::FUNCTION)?;
        let module = self.scratch.join(CORE_OF_LIBRARY);
        fs::write(&module, fs::read_to_string(&module)? + switch::EXPORT)?;
        fs::write(self.scratch.join(INSERTED), names.join("\n"))
    }

    /// Returns the number of a mutant that is behind the switch.
    pub fn number_of(&self, mutant: &Mutant) -> Option<usize> {
        let names = fs::read_to_string(self.scratch.join(INSERTED)).ok()?;
        names.lines().position(|name| name == mutant.name)
    }

    /// Runs seeds with a mutant until one fails, which has to pass without it. Renews the copy for one that is not
    /// [inserted](Self::insert).
    pub fn judge(&self, mutant: &Mutant) -> io::Result<Fate> {
        let number = self.number_of(mutant);
        if number.is_none() {
            self.set_up()?;
            if let Err(why) = self.patch(mutant, &[])? {
                return Ok(Fate::DoesNotApply(why));
            }
        }
        let fate = self.run(&mutant.log, number, 0, self.seeds)?;
        if number.is_none() {
            self.set_up()?;
        }
        Ok(match fate {
            Fate::Killed { seed, .. }
                if self.run(&mutant.log, None, seed, 1)? != Fate::Survived =>
            {
                Fate::FailsAnyway(seed)
            }
            fate => fate,
        })
    }

    /// Returns the changes of a mutant, or `None` if it does not apply. Leaves the copy as it was.
    fn edits(&self, mutant: &Mutant) -> io::Result<Option<Vec<Edit>>> {
        if self.fits(mutant)?.is_err() {
            return Ok(None);
        }
        let patch = fs::read_to_string(&mutant.patch)?;
        let files = patch
            .lines()
            .filter_map(|line| line.strip_prefix("+++ b/")?.split_whitespace().next());
        self.patch(mutant, &[])?.map_err(io::Error::other)?;
        let edit = |file: &str| {
            let (old, copy) = (
                fs::read_to_string(self.source.join(file))?,
                self.scratch.join(file),
            );
            let new = fs::read_to_string(&copy)?;
            fs::write(copy, &old)?;
            Ok((file.to_owned(), [old, new]))
        };
        let edits: io::Result<_> = files
            .collect::<BTreeSet<_>>()
            .into_iter()
            .map(edit)
            .collect();
        edits.map(Some)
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

    /// Runs what the line `Log` of a mutant names, with the mutant of this number.
    fn run(&self, log: &str, number: Option<usize>, from: u64, seeds: u64) -> io::Result<Fate> {
        let mut command = match self.build(log)? {
            Ok(command) => command,
            Err(why) => return Ok(Fate::DoesNotBuild(why)),
        };
        let active = number.map_or_default(|it| it.to_string());
        fs::write(self.scratch.join(switch::ACTIVE), active)?;
        if let Some(("explore" | "test", _)) = log.split_once(' ') {
            let (seed, after, invariant) = (0, 1, format!("`{log}`"));
            let has_passed = command.output()?.status.success();
            return Ok(if has_passed {
                Fate::Survived
            } else {
                Fate::Killed {
                    seed,
                    after,
                    invariant,
                }
            });
        }
        command.args([
            "--failures=1".to_owned(),
            format!("--from={from}"),
            format!("--seeds={seeds}"),
        ]);
        Ok(fate(&String::from_utf8_lossy(&command.output()?.stdout)))
    }

    /// Builds the program for a line `Log`. Returns the command that runs it, or the first line of an error.
    fn build(&self, log: &str) -> io::Result<Result<Command, String>> {
        let (compile, run) = match log.split_once(' ').unwrap_or((log, "")) {
            ("test", rest) => (format!("test --no-run {rest}"), log.to_owned()),
            (first, rest) => {
                let (program, arguments) = match first {
                    "explore" => ("quorate-sim --example explore", rest.to_owned()),
                    // It has a program of its own, because it needs `quorate-kv`.
                    "shards" => ("quorate-shard-sim", rest.to_owned()),
                    "runtime" => ("quorate-runtime-sim", rest.to_owned()),
                    _ => ("quorate-sim --example sim", format!("--log {log}")),
                };
                let selection = format!("--profile checked -p {program}");
                (
                    format!("build {selection}"),
                    format!("run {selection} -- {arguments}"),
                )
            }
        };
        let built = self.cargo(&compile).output()?;
        if built.status.success() {
            return Ok(Ok(self.cargo(&run)));
        }
        let why = String::from_utf8_lossy(&built.stderr);
        let line = why.lines().find(|line| line.starts_with("error"));
        Ok(Err(line.unwrap_or_default().to_owned()))
    }

    fn cargo(&self, line: &str) -> Command {
        let mut command = Command::new("cargo");
        command
            .current_dir(&self.scratch)
            .args(line.split_whitespace());
        command.env("CARGO_TARGET_DIR", self.scratch.join("target"));
        // As in the checked build of `cargo xtask ci`. Only then does tokio take a seed.
        command.env("RUSTFLAGS", "--cfg tokio_unstable");
        command
    }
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
