//! Rules for crates: the others that they may use, their root files, and their licences.

use anyhow::{Context, Result};

use super::workspace::{Package, Workspace};

type Names = &'static [&'static str];

const CORE: Names = &["quorate-core"];
const PROTOCOLS: Names = &["quorate-raft", "quorate-paxos", "quorate-primary-backup"];
#[rustfmt::skip]
const PROTOCOLS_AND_KIT: Names = &["quorate-raft", "quorate-paxos", "quorate-primary-backup", "quorate-test-kit"];
#[rustfmt::skip]
const LOGS: Names = &["quorate-raft", "quorate-paxos", "quorate-primary-backup", "quorate-replication", "quorate-switch"];
#[rustfmt::skip]
const SIMULATED: Names = &[
    "quorate-placement", "quorate-core", "quorate-engine", "quorate-journal", "quorate-raft", "quorate-paxos", "quorate-primary-backup",
    "quorate-replica", "quorate-replication", "quorate-switch",
];
#[rustfmt::skip]
const RUNTIME: Names = &[
    "quorate-core", "quorate-engine", "quorate-handoff", "quorate-journal", "quorate-paxos", "quorate-placement",
    "quorate-primary-backup", "quorate-raft", "quorate-replica", "quorate-switch", "quorate-transport",
];
#[rustfmt::skip]
const LIBRARY: Names = &[
    "quorate-core", "quorate-engine", "quorate-journal", "quorate-node", "quorate-placement",
    "quorate-raft", "quorate-replica", "quorate-switch", "quorate-transport",
];
#[rustfmt::skip]
const NODE_ON_RAFT: Names = &["quorate", "quorate-core", "quorate-node", "quorate-raft", "quorate-transport"];
#[rustfmt::skip]
const SIMULATED_RUNTIME: Names = &[
    "quorate", "quorate-core", "quorate-journal", "quorate-node", "quorate-placement", "quorate-sqlite", "quorate-transport",
];
#[rustfmt::skip]
const SWITCHED: Names = &[
    "quorate-core", "quorate-raft", "quorate-paxos", "quorate-primary-backup", "quorate-replication",
];
/// Crates that nobody embeds.
const TOOLS: Names = &[
    "quorate-benches",
    "quorate-fixtures",
    "quorate-jobs",
    "quorate-lab",
    "quorate-load",
    "quorate-netsim",
    "quorate-replica",
    "quorate-restate-bench",
    "quorate-runtime-sim",
    "quorate-s3-test",
    "quorate-shard-sim",
    "quorate-stored-data",
    "quorate-switch",
    "quorate-test-kit",
    "quorate-tutorial",
    "quorate-typed-queue",
    "xtask",
];

/// Returns the crates that `name` may use, and those that only its tests and optional features may use. `None` permits all.
fn allowed(name: &str) -> Option<(Names, Names)> {
    Some(match name {
        // It judges the records in which the engines describe their copies.
        "quorate-placement" => (&["quorate-core", "quorate-engine", "quorate-replica"], &[]),
        "quorate-replica" | "quorate-transport" | "quorate-journal" | "quorate-test-kit" => {
            (CORE, &[])
        }
        protocol if PROTOCOLS.contains(&protocol) => {
            (CORE, &["quorate-replica", "quorate-test-kit"])
        }
        // It knows the contract only, and is tested over real logs.
        "quorate-replication" => (CORE, PROTOCOLS_AND_KIT),
        "quorate-switch" => (SWITCHED, &["quorate-replica"]),
        // It decides for the node and for the simulator, so it knows no runtime. Its tests start real logs.
        "quorate-engine" => (
            &["quorate-core", "quorate-journal", "quorate-replica"],
            PROTOCOLS,
        ),
        "quorate-node" => (RUNTIME, &[]),
        "quorate" => (LIBRARY, &[]),
        // The simulated disk lies below the real journal, and all protocols can be run.
        "quorate-sim" => (SIMULATED, &[]),
        // Its program places shards with the planner of the server, and prints the usual tables.
        "quorate-netsim" => (SIMULATED, &["quorate-kv", "quorate-load"]),
        // It is apart from the simulator, which the tests of the server use.
        "quorate-shard-sim" => (
            &[
                "quorate-placement",
                "quorate-core",
                "quorate-kv",
                "quorate-replica",
                "quorate-sim",
            ],
            &[],
        ),
        // It meets members only as their clients and operators do.
        "quorate-lab" => (
            &[
                "quorate-core",
                "quorate-load",
                "quorate-netsim",
                "quorate-sim",
            ],
            &[],
        ),
        // They use only what any other program has.
        "quorate-sqlite" | "quorate-objects" => (&["quorate"], &[]),
        "quorate-restate-bench" => (&["quorate", "quorate-http", "quorate-objects"], &[]),
        "quorate-http" => (&["quorate", "quorate-objects"], &[]),
        "quorate-console" => (
            &["quorate", "quorate-http", "quorate-objects"],
            &["quorate-sqlite"],
        ),
        "quorate-stored-data" => (&["quorate", "quorate-console", "quorate-sqlite"], &[]),
        "quorate-jobs" => (&["quorate", "quorate-console", "quorate-objects"], &[]),
        "quorate-tutorial" | "quorate-typed-queue" | "quorate-s3-test" => {
            (&["quorate", "quorate-console"], &[])
        }
        "quorate-fixtures" => (&[], NODE_ON_RAFT),
        // Its operator reads the hidden next steps, and its tests also start single nodes.
        "quorate-runtime-sim" => (SIMULATED_RUNTIME, &["quorate-objects", "quorate-raft"]),
        "quorate-kv" | "quorate-benches" => return None,
        // Core, handoff, and every crate without a rule.
        _ => (&[], &[]),
    })
}

/// Returns every dependency within the workspace that is not allowed.
pub(crate) fn check_arrows(workspace: &Workspace) -> Result<Vec<String>> {
    let members = &workspace.members;
    let inside: Vec<_> = members
        .iter()
        .map(|package| package.name.as_str())
        .collect();
    let wrong = members
        .iter()
        .flat_map(|package| wrong_arrows(package, &inside));
    Ok(wrong.collect())
}

fn wrong_arrows(package: &Package, inside: &[&str]) -> Vec<String> {
    let Some((normal, dev)) = allowed(&package.name) else {
        return Vec::new();
    };
    let asked = package.dependencies.iter().filter(|asked| {
        let name = asked.name.as_str();
        let is_dev = asked.kind.as_deref() == Some("dev");
        let is_extra = asked.optional || is_dev;
        // A crate may ask for itself, to switch on its own features in tests.
        let permitted = name == package.name
            || normal.contains(&name)
            || is_extra && dev.contains(&name)
            || is_dev && name == "quorate-fixtures";
        inside.contains(&name) && !permitted
    });
    let wrong = asked.map(|asked| format!("{} must not depend on {}", package.name, asked.name));
    wrong.collect()
}

/// Returns every crate without I/O that the compiler does not keep so.
pub(crate) fn check_pure(workspace: &Workspace) -> Result<Vec<String>> {
    let mut broken = Vec::new();
    for package in &workspace.members {
        let name = package.name.as_str();
        let pure = ["quorate-core", "quorate-replica"].contains(&name) || LOGS.contains(&name);
        for attribute in ["#![no_std]", "#![forbid(unsafe_code)]"] {
            if pure && !package.front().lines().any(|line| line.trim() == attribute) {
                broken.push(format!("{name} does not say {attribute}"));
            }
        }
    }
    Ok(broken)
}

/// Returns every library whose documentation begins without an example.
pub(crate) fn check_examples(workspace: &Workspace) -> Result<Vec<String>> {
    let libraries = workspace.members.iter();
    let libraries = libraries.filter(|package| !TOOLS.contains(&package.name.as_str()));
    let silent = libraries.filter(|package| !shows_code(&package.front()));
    let broken = silent.map(|package| format!("{} shows no code on its front page", package.name));
    Ok(broken.collect())
}

/// Returns `true` if the documentation has an example that is compiled.
fn shows_code(front: &str) -> bool {
    let mut languages = front
        .lines()
        .filter_map(|line| line.strip_prefix("//! ```"));
    languages.any(|language| matches!(language.trim(), "" | "rust" | "no_run" | "rust,no_run"))
        // Pages in a file of their own are included.
        || front.contains("#![doc = include_str!")
}

/// Returns every package, ours or not, that needs a later Rust than the README promises.
pub(crate) fn check_rust_versions(workspace: &Workspace) -> Result<Vec<String>> {
    let readme = workspace.read("README.md")?;
    let promised = readme.split("Rust ").find_map(minor_of_rust_1);
    let promised = promised.context("README.md names no version of Rust")?;
    let packages = workspace.members.iter().chain(&workspace.foreign);
    let late = packages.filter_map(|package| {
        let needed = package.rust_version.as_deref()?;
        (minor_of_rust_1(needed)? > promised).then(|| format!("{} needs {needed}", package.name))
    });
    Ok(late.collect())
}

/// Returns 100 for a text that begins with `1.100`.
fn minor_of_rust_1(text: &str) -> Option<u32> {
    let mut digits = text
        .strip_prefix("1.")?
        .split(|c: char| !c.is_ascii_digit());
    digits.next()?.parse().ok()
}

/// Returns every dependency without a licence that `deny.toml` allows, and every exception there that nothing needs.
pub(crate) fn check_licences(workspace: &Workspace) -> Result<Vec<String>> {
    let deny = workspace.read("deny.toml")?;
    let strings = |text: &'_ str| -> Vec<String> {
        let strings = text.split('"').skip(1).step_by(2);
        strings.map(str::to_owned).collect()
    };
    let allowed = deny
        .split("allow = [")
        .nth(1)
        .and_then(|rest| rest.split(']').next());
    let allowed = strings(allowed.unwrap_or_default());
    let exceptions = deny.lines().filter(|line| line.contains("{ name = "));
    let exceptions: Vec<_> = exceptions.map(strings).collect();
    let mut broken = Vec::new();
    for package in &workspace.foreign {
        let (name, licence) = (
            &package.name,
            package.license.as_deref().unwrap_or("no licence"),
        );
        let excepted = [name.as_str(), licence.trim_end_matches('+')];
        if !exceptions.iter().any(|exception| *exception == excepted)
            && !permits(&allowed, &licence.replace('/', " OR "))
        {
            broken.push(format!("{name} {}: {licence}", package.version));
        }
    }
    for exception in exceptions {
        if !workspace
            .foreign
            .iter()
            .any(|package| package.name == exception[0])
        {
            broken.push(format!(
                "nothing depends on {}: its exception can go",
                exception[0]
            ));
        }
    }
    Ok(broken)
}

/// Returns `true` if an SPDX expression can be met with allowed licences only. `OR` binds weaker than `AND`.
fn permits(allowed: &[String], expression: &str) -> bool {
    let split = |operator: &str| {
        let mut places = expression.match_indices(operator).map(|(place, _)| place);
        let place = places.find(|place| {
            let before = &expression[..*place];
            before.matches('(').count() == before.matches(')').count()
        })?;
        Some((&expression[..place], &expression[place + operator.len()..]))
    };
    if let Some((one, other)) = split(" OR ") {
        return permits(allowed, one) || permits(allowed, other);
    }
    if let Some((one, other)) = split(" AND ") {
        return permits(allowed, one) && permits(allowed, other);
    }
    let name = expression.trim();
    match name
        .strip_prefix('(')
        .and_then(|rest| rest.strip_suffix(')'))
    {
        Some(inside) => permits(allowed, inside),
        None => allowed.iter().any(|licence| licence == name),
    }
}

#[test]
fn crates_meet_others_only_where_they_may() -> Result<()> {
    for (name, dependency, kind, wrong) in [
        ("quorate-raft", "quorate-core", None, false),
        ("quorate-raft", "serde", None, false),
        ("quorate-raft", "quorate-paxos", Some("dev"), true),
        ("quorate-engine", "quorate-raft", None, true),
        ("quorate-engine", "quorate-raft", Some("dev"), false),
        ("quorate-new", "quorate-core", None, true),
    ] {
        let package: Package = serde_json::from_value(serde_json::json!({
            "id": "x", "name": name, "version": "0.1.0", "license": null, "manifest_path": "x",
            "dependencies": [{"name": dependency, "kind": kind}],
        }))?;
        let found = wrong_arrows(&package, &["quorate-core", "quorate-raft", "quorate-paxos"]);
        assert_eq!(!found.is_empty(), wrong, "{name} → {dependency}");
    }
    Ok(())
}

#[test]
fn a_drawing_is_no_example() {
    assert!(shows_code("//! Text.\n//! ```\n//! let a = 1;\n//! ```\n"));
    assert!(!shows_code("//! ```text\n//! a -> b\n"));
}

#[test]
fn an_expression_is_met_as_spdx_says() {
    let allowed = ["MIT", "Unicode-3.0", "Apache-2.0 WITH LLVM-exception"].map(str::to_owned);
    for (expression, permitted) in [
        ("GPL-3.0 OR MIT", true),
        ("(MIT OR GPL-3.0) AND Unicode-3.0", true),
        ("Apache-2.0 WITH LLVM-exception OR GPL-3.0", true),
        ("GPL-3.0 OR MIT AND GPL-3.0", false),
        ("Apache-2.0 WITH something-else", false),
        ("(MIT", false),
        ("", false),
    ] {
        assert_eq!(permits(&allowed, expression), permitted, "{expression}");
    }
}
