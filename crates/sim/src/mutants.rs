//! Mutation tests: known bugs, reintroduced to measure how quickly the simulator finds them.
//!
//! Each mutant is a patch whose head has lines like `Name: value`: the number of the bug, the system that had it, and the
//! invariant that should catch it. [`Workshop`] puts all patches into a copy of the workspace, builds the simulator, and runs it
//! with one after the other until a seed fails. [`renewed`] writes the results to a document.

mod scoreboard;
mod switch;
mod workshop;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

#[doc(hidden)]
pub use scoreboard::renewed_at_commit;
pub use scoreboard::{renewed, renewed_with_ci};
pub use workshop::{Fate, Workshop};

/// One bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mutant {
    /// File name without its extension.
    pub name: String,
    /// Number of the bug, or `own` if it was invented for these tests.
    pub bug: String,
    /// System that had the bug.
    pub reference: String,
    /// Invariant that should catch it.
    pub caught_by: String,
    /// Protocol to run, as named by the simulator's `--log`, with further flags. Or `explore` or `test`, with their arguments.
    pub log: String,
    /// Path of the patch.
    pub patch: PathBuf,
}

impl Mutant {
    /// Reads all mutants of a directory, sorted by name.
    pub fn all(directory: &Path) -> io::Result<Vec<Self>> {
        let mut all = Vec::new();
        for entry in fs::read_dir(directory)? {
            let patch = entry?.path();
            if patch.extension().is_some_and(|ending| ending == "patch") {
                all.push(Self::read(patch)?);
            }
        }
        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(all)
    }

    fn read(patch: PathBuf) -> io::Result<Self> {
        let text = fs::read_to_string(&patch)?;
        let field = |name: &str| {
            let mut head = text.lines().take_while(|line| !line.starts_with("---"));
            let value = head.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
            value.map(str::to_owned).ok_or_else(|| {
                io::Error::other(format!(
                    "{}: no line `{name}: …` in its head",
                    patch.display()
                ))
            })
        };
        let name = patch
            .file_stem()
            .map(|stem| stem.to_string_lossy().into_owned());
        Ok(Self {
            name: name.unwrap_or_default(),
            bug: field("Bug")?,
            reference: field("Reference")?,
            caught_by: field("Caught by")?,
            log: field("Log")?,
            patch,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn every_mutant_says_what_it_is_and_what_should_catch_it() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("mutants");
        let all = Mutant::all(&directory).expect("the mutants of this crate");
        assert!(all.len() >= 20, "{}", all.len());
        assert!(all.iter().filter(|mutant| mutant.bug == "own").count() >= 10);
        let mut logs = BTreeMap::new();
        for mutant in &all {
            *logs.entry(&mutant.log).or_insert(0) += 1;
        }
        let enough = logs.values().filter(|mutants| **mutants >= 10);
        assert!(enough.count() >= 2, "{logs:?}");
    }
}
