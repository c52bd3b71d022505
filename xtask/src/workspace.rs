//! The root of the workspace, and cargo.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the directory of the workspace's `Cargo.toml`.
pub(crate) fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = package.parent();
    root.expect("xtask lies one directory below the root")
        .to_path_buf()
}

/// Returns a command for the cargo that runs this program, or for the one on the path.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root());
    command
}

/// Returns the directory into which cargo has built this program, and builds everything else.
///
/// # Errors
/// If the system does not say where this program is.
#[cfg(unix)]
pub(crate) fn target() -> anyhow::Result<PathBuf> {
    use anyhow::Context;

    let program = std::env::current_exe().context("this program has no path")?;
    let target = program.ancestors().nth(2);
    Ok(target
        .context("this program lies in no target directory")?
        .to_path_buf())
}
