//! The root of the workspace, the programs that were built with this one, and directories for data.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use crate::cluster::layout;

/// The cargo profile of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Profile {
    /// Quick to build, and slower: for trying things out.
    Quick,
    /// Optimised: for figures.
    Release,
}

impl Profile {
    /// Returns the profile that the flag `--release` asks for.
    pub(crate) const fn of(release: bool) -> Self {
        if release { Self::Release } else { Self::Quick }
    }

    /// Returns the name that cargo knows, which is also that of its directory.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Quick => "quick",
            Self::Release => "release",
        }
    }
}

/// Returns the directory of the workspace's `Cargo.toml`.
pub(crate) fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = package.ancestors().nth(2);
    root.expect("this package lies in `benches`").to_path_buf()
}

/// Returns the server program: the `given` one, or that which `cargo xtask` has built with this one.
pub(crate) fn server(given: Option<&Path>, profile: Profile) -> Result<PathBuf> {
    if let Some(given) = given {
        // A name that is no file here is looked for on the path.
        return Ok(given.canonicalize().unwrap_or_else(|_| given.to_owned()));
    }
    let program = std::env::current_exe().context("this program has no path")?;
    let server = program.with_file_name("quorate-kv");
    let built = program.parent().and_then(Path::file_name);
    if built.is_none_or(|built| built != profile.name()) || !server.is_file() {
        bail!(
            "there is no {} build of the server; start this program with `cargo xtask`",
            profile.name()
        );
    }
    Ok(server)
}

/// Builds the load on etcd, which lies in a workspace of its own, and returns its path.
#[cfg(feature = "compare")]
pub(crate) async fn build_etcd_load() -> Result<PathBuf> {
    let arguments = "build --release --bin quorate-peers --manifest-path benches/peers/Cargo.toml \
                     --no-default-features --features etcd";
    cargo(arguments, |command| command).await?;
    Ok(target()?.join("release").join("quorate-peers"))
}

/// Runs cargo with a build beside this program, also of another workspace. `adjust` may add to its command.
#[cfg(feature = "compare")]
pub(crate) async fn cargo(
    arguments: &str,
    adjust: impl FnOnce(&mut std::process::Command) -> &mut std::process::Command,
) -> Result<()> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = std::process::Command::new(cargo);
    command.args(arguments.split(' ')).current_dir(root());
    adjust(command.env("CARGO_TARGET_DIR", target()?));
    let process = crate::cluster::process::Process::spawn(command);
    let ended = process.context("cannot start cargo")?.succeeds().await;
    ended.with_context(|| format!("cargo {arguments} failed"))
}

#[cfg(feature = "compare")]
fn target() -> Result<PathBuf> {
    let program = std::env::current_exe().context("this program has no path")?;
    let target = program.ancestors().nth(2).map(Path::to_path_buf);
    target.context("this program is not in a target directory; start it with `cargo xtask`")
}

/// Directory for the data and logs of members. A temporary one is removed when this is dropped.
pub(crate) struct DataDir {
    pub(crate) path: PathBuf,
    temporary: Option<TempDir>,
}

impl DataDir {
    /// Returns `dir`, which has to be empty, or a temporary directory. With `keep`, that stays.
    pub(crate) fn new(dir: Option<&Path>, keep: bool) -> Result<Self> {
        let Some(dir) = dir else {
            return Self::temporary(&std::env::temp_dir(), "quorate-", keep);
        };
        if layout::is_occupied(dir) {
            let dir = dir.display();
            bail!("{dir} is not empty; choose another directory with --dir");
        }
        let (path, temporary) = (create(dir)?, None);
        Ok(Self { path, temporary })
    }

    /// Returns a temporary directory beside the results, so that it is on a disk and not in memory.
    pub(crate) fn beside(results: &Path) -> Result<Self> {
        Self::temporary(results, "data-", false)
    }

    fn temporary(parent: &Path, prefix: &str, keep: bool) -> Result<Self> {
        let dir = TempDir::with_prefix_in(prefix, parent);
        let mut dir = dir.context("cannot create a temporary directory")?;
        dir.disable_cleanup(keep);
        let (path, temporary) = (dir.path().to_owned(), (!keep).then_some(dir));
        Ok(Self { path, temporary })
    }

    /// Removes a temporary directory if the run has passed. Otherwise says where it is.
    pub(crate) fn finish(self, passed: bool) {
        if let Some(dir) = self.temporary.filter(|_| !passed) {
            println!("data and logs are kept in {}", dir.keep().display());
        }
    }
}

/// Creates a directory, and returns its whole path.
pub(crate) fn create(dir: &Path) -> Result<PathBuf> {
    let created = fs::create_dir_all(dir).and_then(|()| dir.canonicalize());
    created.with_context(|| format!("cannot create {}", dir.display()))
}

pub(crate) fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Origin of results: the command, the sources and the host.
#[cfg(feature = "compare")]
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Origin {
    /// The command line as it was typed, without the paths of this host.
    pub(crate) command: String,
    /// The commit of the sources, with a `+` if they were changed since.
    pub(crate) commit: String,
    pub(crate) date: String,
    pub(crate) machine: quorate_load::raw::Machine,
}

#[cfg(feature = "compare")]
impl Origin {
    /// Describes this run, whose data is in `dir`.
    pub(crate) fn now(dir: &Path) -> Self {
        use quorate_load::raw::{Machine, commit, date};

        Self {
            command: without_paths(std::env::args().skip(1)),
            commit: commit(&root()),
            date: date(),
            machine: Machine::look(dir),
        }
    }

    /// Notes the load of the host at the end of the run.
    pub(crate) fn ended(mut self) -> Self {
        self.machine.load.1 = quorate_load::raw::load_average();
        self
    }
}

#[cfg(feature = "compare")]
fn without_paths(arguments: impl Iterator<Item = String>) -> String {
    let mut words = vec!["cargo xtask".to_owned()];
    let mut arguments = arguments.peekable();
    while let Some(word) = arguments.next() {
        match word.split('=').next() {
            Some("--out" | "--server" | "--etcd" | "--redis") if word.contains('=') => {}
            Some("--out" | "--server" | "--etcd" | "--redis") => drop(arguments.next()),
            _ => words.push(word),
        }
    }
    words.join(" ")
}

#[cfg(all(test, feature = "compare"))]
mod tests {
    use super::*;

    #[test]
    fn a_command_line_is_kept_without_places_of_this_machine() {
        let words = [
            "compare",
            "--out",
            "/a",
            "--quick",
            "--server=/b",
            "--seed",
            "3",
            "--etcd",
            "/c",
        ];
        let line = without_paths(words.into_iter().map(str::to_owned));
        assert_eq!(line, "cargo xtask compare --quick --seed 3");
    }
}
