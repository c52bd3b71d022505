//! The steps that the present source has passed, so that a run goes on where the last one ended.

use std::fs::{self, OpenOptions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::step::{Step, Tier};
use super::{failures, needs};
use crate::workspace::{root, target};

/// Folders that hold no source.
const GENERATED: [&str; 4] = [".git", "target", "node_modules", "__pycache__"];
/// Files into which steps write their results.
const RESULTS: [&str; 2] = [failures::LIST, "crates/sim/mutants/README.md"];

/// Returns the directory for all that a run keeps. It is emptied when the source has changed.
pub(super) fn directory() -> Result<PathBuf> {
    Ok(target()?.join("ci"))
}

/// A file with a line for the source, and one for each step and each tier that it has passed.
pub(super) struct Progress {
    source: PathBuf,
    file: PathBuf,
    fingerprint: String,
    earlier: Vec<String>,
}

impl Progress {
    /// Reads what earlier runs have passed. A `tier` that has passed as a whole begins anew.
    pub(super) fn open(tier: Option<Tier>) -> Result<Self> {
        Self::open_in(root(), &directory()?, tier)
    }

    pub(super) fn open_in(source: PathBuf, directory: &Path, tier: Option<Tier>) -> Result<Self> {
        let file = directory.join("passed");
        let text = fs::read_to_string(&file).unwrap_or_default();
        let mut this = Self {
            fingerprint: fingerprint(&source)?,
            earlier: text.lines().map(str::to_owned).collect(),
            source,
            file,
        };
        let is_repeated = tier.is_some_and(|tier| this.has_line(tier.command()));
        if is_repeated || this.earlier.first() != Some(&this.fingerprint) {
            this.earlier.clear();
            if directory.exists() {
                fs::remove_dir_all(directory)?;
            }
            fs::create_dir_all(directory)?;
            fs::write(&this.file, format!("{}\n", this.fingerprint))?;
        }
        Ok(this)
    }

    /// Returns `true` if an earlier run has passed this step, with the same arguments.
    pub(super) fn has_passed(&self, step: &Step) -> bool {
        self.has_line(&step.to_string())
    }

    pub(super) fn note_step(&self, step: &Step) -> Result<()> {
        self.add_line(&step.to_string())
    }

    /// Notes that a tier has passed, and so have those that it includes.
    pub(super) fn note_tier(&self, tier: Tier) -> Result<()> {
        let all = [Tier::Change, Tier::All, Tier::Release].into_iter();
        all.filter(|included| *included <= tier)
            .try_for_each(|included| self.add_line(included.command()))
    }

    fn has_line(&self, line: &str) -> bool {
        self.earlier.iter().any(|earlier| earlier == line)
    }

    fn add_line(&self, line: &str) -> Result<()> {
        // After an edit during the run, the step may have checked another source.
        if fingerprint(&self.source).is_ok_and(|now| now == self.fingerprint) {
            let mut file = OpenOptions::new().append(true).open(&self.file)?;
            // One write, because the lanes share the file.
            file.write_all(format!("{line}\n").as_bytes())?;
        }
        Ok(())
    }
}

/// Returns a hash of the compiler's version, and of the names and contents of all source files.
fn fingerprint(source: &Path) -> Result<String> {
    let mut hasher = DefaultHasher::new();
    needs::RUSTC.probe().hash(&mut hasher);
    for file in source_files(source)? {
        let name = file.strip_prefix(source)?;
        if !RESULTS.iter().any(|result| name == Path::new(result)) {
            (name, fs::read(&file)?).hash(&mut hasher);
        }
    }
    Ok(format!("source {:016x}", hasher.finish()))
}

/// Returns the files below a folder, in the order of their names.
pub(super) fn source_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        // Cargo tags its directory, whatever that is called.
        let is_generated = GENERATED.iter().any(|name| entry.file_name() == *name)
            || path.join("CACHEDIR.TAG").exists();
        if is_generated {
            continue;
        }
        if entry.file_type()?.is_dir() {
            files.extend(source_files(&path)?);
        } else if path.is_file() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ci::step::Program;

    fn step(line: &str) -> Step {
        Step::new("step", Program::Cargo, line)
    }

    fn open(source: &Path, tier: Tier) -> Result<Progress> {
        Progress::open_in(source.to_owned(), &source.join("target/ci"), Some(tier))
    }

    #[test]
    fn a_step_stays_passed_while_the_source_and_its_arguments_are_the_same() -> Result<()> {
        let source = tempfile::tempdir()?;
        let file = source.path().join("lib.rs");
        fs::write(&file, "one")?;
        let first = open(source.path(), Tier::Change)?;
        first.note_step(&step("a"))?;
        fs::write(&file, "two")?;
        first.note_step(&step("b"))?;
        fs::write(&file, "one")?;

        let second = open(source.path(), Tier::Change)?;
        assert!(second.has_passed(&step("a")));
        assert!(!second.has_passed(&step("b")), "it has checked an edit");
        fs::write(&file, "two")?;
        assert!(!open(source.path(), Tier::Change)?.has_passed(&step("a")));
        Ok(())
    }

    #[test]
    fn a_tier_that_has_passed_counts_for_the_next_and_is_itself_run_again() -> Result<()> {
        let source = tempfile::tempdir()?;
        let first = open(source.path(), Tier::Change)?;
        first.note_step(&step("a"))?;
        first.note_tier(Tier::Change)?;
        assert!(open(source.path(), Tier::All)?.has_passed(&step("a")));
        assert!(!open(source.path(), Tier::Change)?.has_passed(&step("a")));
        Ok(())
    }
}
