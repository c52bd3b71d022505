//! The workspace as `cargo metadata` and git see it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde::Deserialize;

/// The packages of the workspace, their dependencies, and the files of the repository.
pub(crate) struct Workspace {
    /// The packages that belong to the workspace.
    pub(crate) members: Vec<Package>,
    /// The packages that they depend on, directly or not.
    pub(crate) foreign: Vec<Package>,
    /// All files that git tracks or would track, relative to the root.
    pub(crate) files: Vec<PathBuf>,
    root: PathBuf,
}

/// A package.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Package {
    /// Its name.
    pub(crate) name: String,
    /// Its version.
    pub(crate) version: String,
    /// Its licence, as an SPDX expression.
    pub(crate) license: Option<String>,
    /// The oldest Rust that builds it, if it says so.
    pub(crate) rust_version: Option<String>,
    /// The packages that it asks for.
    pub(crate) dependencies: Vec<Dependency>,
    manifest_path: PathBuf,
    id: String,
}

/// A direct dependency.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Dependency {
    /// The name of the package.
    pub(crate) name: String,
    /// `dev`, `build`, or `None` for the package itself.
    pub(crate) kind: Option<String>,
    #[serde(default)]
    pub(crate) optional: bool,
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
    workspace_members: BTreeSet<String>,
}

impl Workspace {
    /// Reads the metadata and lists the files. Cargo downloads the dependencies of all systems.
    pub(crate) fn load() -> Result<Self> {
        Self::load_with(&[])
    }

    /// Does the same without a network, and leaves `foreign` empty.
    #[cfg(test)]
    pub(crate) fn load_members() -> Result<Self> {
        Self::load_with(&["--no-deps", "--offline"])
    }

    fn load_with(flags: &[&str]) -> Result<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let output = Command::new(cargo)
            .current_dir(&root)
            .args(["metadata", "--format-version", "1", "--locked"])
            .args(flags)
            .output()
            .context("cannot start cargo metadata")?;
        if !output.status.success() {
            bail!(
                "cargo metadata: {}",
                String::from_utf8_lossy(&output.stderr)
            );
        }
        let metadata: Metadata = serde_json::from_slice(&output.stdout)
            .context("cargo metadata has another shape than expected")?;
        let inside = |package: &Package| metadata.workspace_members.contains(&package.id);
        let (members, foreign) = metadata.packages.into_iter().partition(inside);
        Ok(Self {
            members,
            foreign,
            files: files(&root)?,
            root,
        })
    }

    /// Returns the text of a file.
    pub(crate) fn read(&self, file: impl AsRef<Path>) -> Result<String> {
        let file = file.as_ref();
        fs::read_to_string(self.root.join(file))
            .with_context(|| format!("cannot read {}", file.display()))
    }

    /// Returns `true` if there is such a file or directory.
    pub(crate) fn has(&self, path: &Path) -> bool {
        self.root.join(path).exists()
    }

    /// Returns all files whose name ends so.
    pub(crate) fn files_with(&self, extension: &str) -> impl Iterator<Item = &Path> {
        let files = self.files.iter().map(PathBuf::as_path);
        files.filter(move |file| file.extension().is_some_and(|found| found == extension))
    }
}

impl Package {
    /// Returns the text of the root file, which is empty if the package is no library.
    pub(crate) fn front(&self) -> String {
        fs::read_to_string(self.manifest_path.with_file_name("src/lib.rs")).unwrap_or_default()
    }
}

/// Lists the files that git tracks or would track. Without git, these are all but builds.
fn files(root: &Path) -> Result<Vec<PathBuf>> {
    let git = "git -c core.quotePath=off ls-files --cached --others --exclude-standard";
    let find = "find * .[!.]* -path target -prune -o -path .git -prune -o -type f -print";
    let mut list = Command::new("sh");
    list.current_dir(root)
        .args(["-c", &format!("{git} 2>/dev/null || {find}")]);
    let names = String::from_utf8(list.output()?.stdout)?;
    let files = names.lines().map(PathBuf::from);
    Ok(files.filter(|file| root.join(file).is_file()).collect())
}
