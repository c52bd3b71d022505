//! Commands that start clusters of real processes: the program `quorate-lab`, whose source is in `benches/lab`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;

use anyhow::{Context, Result, bail};

use crate::process;
use crate::workspace::{cargo, command, target};

/// The programs that a command line needs.
#[derive(Debug, PartialEq, Eq)]
struct Build {
    profile: &'static str,
    /// `true` if the server is needed, too.
    server: bool,
    features: &'static str,
}

impl Build {
    fn of(words: &[OsString]) -> Self {
        let has = |flag: &str| {
            let mut words = words.iter().filter_map(|word| word.to_str());
            words.any(|word| word.split('=').next() == Some(flag))
        };
        // Load generators share the processors with the servers that they measure.
        let (features, measures) = match words[0].to_str() {
            Some("compare") => ("quorate-kv/default,quorate-lab/compare", true),
            Some("soak") => ("quorate-kv/server,quorate-lab/soak", false),
            // A first run should start soon, and needs no scripts or certificates.
            Some("demo") => ("quorate-kv/server", false),
            _ => ("quorate-kv/default", false),
        };
        let helps = has("--help") || has("-h");
        let starts = words[0] != "cluster" || words.get(1).is_some_and(|word| word == "up");
        let server = starts && !helps && !has("--server");
        // Growth without faults is there to show the longest wait of a write.
        let is_calm = has("--grow")
            && words
                .iter()
                .any(|word| word == "none" || word == "--fault=none");
        let release = !helps && (measures || server && (has("--release") || is_calm));
        Self {
            profile: if release { "release" } else { "quick" },
            server,
            features,
        }
    }
}

/// Builds the programs that the command line needs, and replaces this process by `quorate-lab`.
pub(crate) fn go_on(words: &[OsString]) -> Result<()> {
    let target = target()?;
    let Build {
        profile,
        server,
        features,
    } = Build::of(words);
    // One build for both: two would compile the crates that they share twice, with different features.
    let mut build = cargo();
    build
        .args([
            "build",
            "--profile",
            profile,
            "--package",
            "quorate-lab",
            "--package",
            "quorate-kv",
        ])
        .args([
            "--no-default-features",
            "--features",
            features,
            "--bin",
            "quorate-lab",
        ])
        .args(
            server
                .then_some(["--bin", "quorate-kv"])
                .into_iter()
                .flatten(),
        )
        .arg("--target-dir")
        .arg(&target);
    let status = process::run(build).context("cannot start cargo")?;
    if !status.success() {
        bail!("the build failed ({status})");
    }
    let lab = target.join(profile).join("quorate-lab");
    let error = command(&lab).args(words).exec();
    Err(error).with_context(|| format!("cannot start {}", lab.display()))
}

#[test]
fn figures_come_from_optimised_builds_and_help_from_the_quickest() {
    for (line, profile, server) in [
        ("demo", "quick", true),
        ("demo --release --seconds 5", "release", true),
        ("demo --grow", "quick", true),
        ("demo --grow --fault none", "release", true),
        ("demo --server x --release", "quick", false),
        ("demo --server=x", "quick", false),
        ("cluster up --release", "release", true),
        ("cluster kill 1", "quick", false),
        ("compare --quick", "release", true),
        ("compare --server x", "release", false),
        ("compare --help", "quick", false),
    ] {
        let words: Vec<_> = line.split(' ').map(OsString::from).collect();
        let build = Build::of(&words);
        assert_eq!((build.profile, build.server), (profile, server), "{line}");
    }
}
