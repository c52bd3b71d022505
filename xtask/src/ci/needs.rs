//! Programs that some steps of `cargo xtask ci` need besides Rust and a C compiler.

use std::process::Command;

use crate::workspace::root;

/// A program that may be missing.
#[derive(Clone, Copy)]
pub(crate) struct Need {
    /// Its name for the user.
    pub(crate) name: &'static str,
    /// A command line that succeeds if the program works.
    probe: &'static str,
}

pub(crate) const RUSTC: Need = Need::new("rustc", "rustc --version");
pub(crate) const RUSTFMT: Need = Need::new("rustfmt", "cargo fmt --version");
pub(crate) const CLIPPY: Need = Need::new("clippy", "cargo clippy --version");
pub(crate) const COMMIT: Need = Need::new("git and a clone", "git rev-parse HEAD");
pub(crate) const LAST_RELEASE: Need =
    Need::new("a clone with its history", "git cat-file -e a0a60e87");
pub(crate) const PROC: Need = Need::new("Linux", "ls /proc/self/stat");
pub(crate) const PATCH: Need = Need::new("patch", "patch --version");
pub(crate) const PS: Need = Need::new("ps", "ps -A");
// Debian's Python has the module `venv`, but makes no environment without `ensurepip`.
pub(crate) const VENV: Need = Need::new("python3 with venv", "python3 -m ensurepip --version");
pub(crate) const NODE: Need = Need::new("Node.js 26", "node --version");
pub(crate) const NPM: Need = Need::new("npm", "npm --version");
pub(crate) const CHROMIUM: Need = Need::new("chromium", "chromium --version");
pub(crate) const REDIS_CLI: Need = Need::new("redis-cli", "redis-cli --version");
pub(crate) const SYSTEMD: Need = Need::new("systemd-analyze", "systemd-analyze --version");
pub(crate) const PROMETHEUS: Need = Need::new("prometheus", "prometheus --version");
pub(crate) const PROMTOOL: Need = Need::new("promtool", "promtool --version");
pub(crate) const SEAWEED: Need = Need::new("weed, of SeaweedFS", "weed help");
pub(crate) const NAMESPACES: Need = Need::new("unshare and ip", "unshare -rn ip link set lo up");
pub(crate) const VALGRIND: Need = Need::new("valgrind", "valgrind --version");
pub(crate) const GUNGRAUN: Need = Need::new("gungraun-runner", "gungraun-runner --version");
pub(crate) const TARGETS: Need = Need::new(
    "Rust's targets for other systems (docs/internals/testing.md)",
    "xtask/cross.sh --probe",
);

impl Need {
    pub(crate) const fn new(name: &'static str, probe: &'static str) -> Self {
        Self { name, probe }
    }

    /// Runs the probe and returns what it prints, or `None` if the program is missing.
    pub(crate) fn probe(self) -> Option<String> {
        let mut words = self.probe.split(' ');
        let mut command = Command::new(words.next()?);
        let output = command.args(words).current_dir(root()).output().ok()?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        output.status.success().then_some(printed)
    }
}
