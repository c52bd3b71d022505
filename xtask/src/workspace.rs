//! The root of the workspace, and cargo.

use std::ffi::OsStr;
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
    let mut command = command(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root());
    command
}

/// Returns a command for a program that may run cargo, without what `cargo run` has told this one
/// about its own package.
///
/// The build script of `ring` depends on those variables. With them, each change between
/// `cargo test` and `cargo xtask` would compile `ring` again, and all crates above it.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// Returns the directory into which cargo has built this program, and builds everything else.
///
/// # Errors
/// If the system does not say where this program is.
pub(crate) fn target() -> anyhow::Result<PathBuf> {
    use anyhow::Context;

    let program = std::env::current_exe().context("this program has no path")?;
    let target = program.ancestors().nth(2);
    Ok(target
        .context("this program lies in no target directory")?
        .to_path_buf())
}

#[test]
fn cargo_is_not_told_about_the_package_of_this_program() {
    let cargo = cargo();
    for name in ["CARGO_MANIFEST_DIR", "CARGO_PKG_NAME"] {
        assert!(cargo.get_envs().any(|set| set == (name.as_ref(), None)));
    }
}
