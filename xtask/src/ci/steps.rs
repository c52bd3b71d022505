//! The steps of all tiers, apart from those that run [seeds].

use std::fs;

use anyhow::{Context, Result, bail};

use super::step::Program::{Built, Cargo, Checked, CheckedCargo, Function, Script, Xtask};
use super::step::Tier::{All, Release};
use super::step::{Lane, Step};
use super::{failures, is_ci, needs, progress, seeds};
use crate::checked;
use crate::workspace::{cargo, root, target};

/// Name of the step that builds the programs of the tests' build.
const PROGRAMS: &str = "programs";
/// Name of the step that builds the simulators and their tests.
pub(super) const CHECKED_BUILD: &str = "checked-build";

/// The version of clippy under which the code has no warning.
const LINTED_WITH: &str = "clippy 0.1.100 ";

/// Returns all steps in their order. `seed` is the first of the fresh seeds.
pub(super) fn all(seed: u32) -> Result<Vec<Step>> {
    let mut steps =
        vec![Step::new("open-failures", Function(failures::check_none), "").tier(Release)];
    steps.extend(code(seed));
    steps.extend(processes()?);
    steps.extend(stored_data());
    steps.extend(demos());
    steps.extend(pages()?);
    let simulations = simulated_tests().into_iter().chain(seeds::steps(seed));
    let simulations = simulations.chain(mutants()?);
    steps.extend(simulations.map(|step| step.lane(Lane::Simulations)));
    steps.extend(serial().into_iter().map(|step| step.lane(Lane::Serial)));
    Ok(steps)
}

/// Lints, and the tests that need no optimisation.
fn code(seed: u32) -> Vec<Step> {
    // With an example, these have the features of the tests, so they share that build. Clippy checks
    // the other examples, and `counter` runs as a doctest.
    const BUILD: &str = "build --workspace --example embed --example undo --example mutants \
        --example tidy --bin quorate-lab --bin quorate-kv --bin jobq";
    // In the workspace, other packages turn its features on.
    const NODE: &str = "check --package quorate-node";
    const PS: &str = "test --workspace --bins ps_follows -- --ignored";
    // With an example, the dependencies have the features of the tests, so clippy has checked them already.
    const DOCS: &str = "doc --workspace --no-deps --lib --bin xtask --bin *-lab --example counter";
    // `--all-targets` would leave out the benchmarks that run only by name.
    const CLIPPY: &str = "clippy --workspace --lib --bins --tests --examples --bench * \
        -F quorate-benches/archive,quorate-benches/sqlite,quorate-benches/tls,quorate-benches/counts,quorate-netsim/program --";
    // Each version of Rust has lints of its own. A user with another one only sees them.
    let linted = needs::CLIPPY
        .probe()
        .is_some_and(|version| version.starts_with(LINTED_WITH));
    let deny = if linted || is_ci() { "-D warnings" } else { "" };
    let patches = "--check --scratch target";
    vec![
        Step::new("format", Cargo, "fmt --all --check").needs(&[needs::RUSTFMT]),
        Step::new("clippy", Cargo, &format!("{CLIPPY} {deny}")).needs(&[needs::CLIPPY]),
        Step::new("python", Script("xtask/python.sh"), "").needs(&[needs::VENV]),
        Step::new("tests", Cargo, "test --no-fail-fast"),
        Step::new("fresh-tests", Cargo, "test --tests --no-fail-fast")
            .env("PROPTEST_RNG_SEED", &seed.to_string())
            .tier(All),
        Step::new("long-tests", Xtask, "long-tests").tier(All),
        Step::new("node-without-features", Cargo, NODE).tier(All),
        Step::new("processes-as-on-macos", Cargo, PS).needs(&[needs::PS]),
        Step::new(PROGRAMS, Cargo, BUILD),
        Step::new("tidy", Built("examples/tidy"), "").after(PROGRAMS),
        Step::new("example-embed", Built("examples/embed"), "").after(PROGRAMS),
        Step::new("mutants-apply", Built("examples/mutants"), patches)
            .after(PROGRAMS)
            .needs(&[needs::PATCH]),
        Step::new("documentation", Cargo, DOCS)
            .env("RUSTDOCFLAGS", deny)
            .tier(All),
    ]
}

/// Real processes under load and faults, unmodified clients, upgrades and the deployment files.
fn processes() -> Result<Vec<Step>> {
    const DEMO: &str = "demo --seconds 9 --fault kill,corrupt-state,pause --clients 16 --server";
    const CLIENTS: &[needs::Need] = &[needs::VENV, needs::NODE, needs::NPM, needs::REDIS_CLI];
    const DEPLOYMENT: &[needs::Need] = &[
        needs::VENV,
        needs::SYSTEMD,
        needs::PROMETHEUS,
        needs::PROMTOOL,
    ];
    let server = target()?.join("debug/quorate-kv");
    let with_server =
        |name, program, line| Step::new(name, program, line).arg(&server).after(PROGRAMS);
    let lab = Built("quorate-lab");
    let clients = Script("crates/kv/tests/clients/run.sh");
    Ok(vec![
        with_server("demo", lab, DEMO),
        with_server("redis-clients", clients, "--all")
            .needs(CLIENTS)
            .tier(All),
        with_server("demo-grow", lab, "demo --grow --server").tier(All),
        with_server("soak", lab, "soak --minutes 1 --server")
            .needs(&[needs::PROC])
            .tier(All),
        Step::new("upgrade", Cargo, crate::run::UPGRADE)
            .needs(&[needs::LAST_RELEASE])
            .tier(All),
        with_server("deployment", Script("deploy/check.sh"), "")
            .needs(DEPLOYMENT)
            .tier(Release),
        Step::new("packages", Script("crates/quorate/tests/packages.sh"), "").tier(Release),
        Step::new("s3", Script("crates/dev/s3-test/run.sh"), "")
            .needs(&[needs::SEAWEED, needs::NAMESPACES])
            .tier(Release),
    ])
}

/// The directories, archives and backups that earlier releases of the library have stored.
fn stored_data() -> [Step; 2] {
    const BUILD: &str = "stored-data-program";
    // With an example, the library has the features of the tests, so it is built already.
    const LINE: &str = "build --workspace --example embed --bin quorate-stored-data";
    let steps = [
        Step::new(BUILD, Cargo, LINE),
        Step::new("stored-data", Built("quorate-stored-data"), "").after(BUILD),
    ];
    steps.map(|step| step.needs(&[needs::NAMESPACES]).tier(All))
}

/// The demos whose hosts are programs on the library.
fn demos() -> [Step; 4] {
    const BUILD: &str = "demo-programs";
    // Without optimisation, the hosts of these two would overload a small machine.
    let steps = [
        Step::new(
            BUILD,
            CheckedCargo("build"),
            "--example heal --example switch",
        ),
        Step::new("demo-heal", Checked("examples/heal"), "").after(BUILD),
        Step::new("demo-switch", Checked("examples/switch"), "").after(BUILD),
        Step::new("demo-undo", Built("examples/undo"), "").after(PROGRAMS),
    ];
    steps.map(|step| step.tier(All))
}

/// The pages of `cargo xtask play`, of a cluster and of the service to copy, in a browser.
fn pages() -> Result<[Step; 4]> {
    const NEEDS: &[needs::Need] = &[needs::CHROMIUM, needs::NODE, needs::NPM];
    const BUILD: &str = "page-programs";
    let page = |name, script, program| {
        let step = Step::new(name, Script(script), "").after(BUILD);
        anyhow::Ok(step.arg(checked::program(program)?))
    };
    let programs = "--bin quorate-netsim --example heal";
    let steps = [
        Step::new(BUILD, CheckedCargo("build"), programs),
        page(
            "page-play",
            "benches/netsim/tests/browser/run.sh",
            "quorate-netsim",
        )?,
        page(
            "page-cluster",
            "crates/quorate/tests/browser/run.sh",
            "examples/heal",
        )?,
        Step::new("page-jobs", Script("crates/jobs/tests/browser/run.sh"), "")
            .arg(target()?.join("debug/jobq"))
            .after(PROGRAMS),
    ];
    Ok(steps.map(|step| step.needs(NEEDS).tier(Release)))
}

/// The checked build, and the tests that run in it.
fn simulated_tests() -> [Step; 7] {
    const BUILD: &str = "--example sim --bin quorate-runtime-sim --bin quorate-shard-sim \
        --test all --test programs";
    const LONG: &str = "--no-fail-fast --test all -- --ignored";
    const BANK: &str = "--test programs objects::bank -- --ignored";
    const NETWORKS: &str = "--bin quorate-netsim";
    let test = |name, line: &str| Step::new(name, CheckedCargo("test"), line);
    [
        Step::new(CHECKED_BUILD, CheckedCargo("build"), BUILD),
        test("simulated-tests", &format!("{LONG} --skip forty_five")),
        test("simulated-programs", "--test programs"),
        test("simulated-bank", BANK).tier(All),
        test("modelled-networks", NETWORKS).tier(All),
        test("simulated-growth", &format!("{LONG} forty_five")).tier(All),
        test("scenes-of-play", &format!("{NETWORKS} -- --ignored")).tier(All),
    ]
}

/// All mutants. They take hours, so a run that is cut off keeps what it has found.
fn mutants() -> Result<[Step; 1]> {
    let found = progress::directory()?.join("found-mutants");
    let step = Step::new("mutants", Xtask, "mutants --write --resume").arg(found);
    Ok([step.needs(&[needs::PATCH]).tier(Release)])
}

/// Checks that use one processor.
fn serial() -> Vec<Step> {
    const EXPLORER: &str = "explorer";
    const RULES: [&str; 5] = [
        "early-commit",
        "follower-reads",
        "readmission",
        "members",
        "unequal-quorums",
    ];
    // The ballots of the three bids share a round.
    const BIDS: &str = "--log paxos --bids 1,2,3 --proposals 1 --crashes 0 --no-refusals";
    let explore = |name: &str, line: &str| {
        let name = format!("explore-{name}");
        Step::new(&name, Checked("examples/explore"), line).after(EXPLORER)
    };
    let mut of_release = vec![
        // One job, so that it takes little from the simulators.
        Step::new("cross", Script("xtask/cross.sh"), "")
            .needs(&[needs::TARGETS])
            .env("CARGO_BUILD_JOBS", "1"),
        Step::new("loom", Xtask, "loom"),
        Step::new("traces", Function(compare_traces), ""),
        Step::new(EXPLORER, CheckedCargo("build"), "--example explore"),
        explore("three-bids", BIDS),
    ];
    of_release.extend(RULES.map(|rule| explore(rule, &format!("--rule {rule}"))));
    let counts = Step::new("counts", Xtask, "counts").needs(&[needs::VALGRIND, needs::GUNGRAUN]);
    let of_release = of_release.into_iter().map(|step| step.tier(Release));
    [counts.tier(All)].into_iter().chain(of_release).collect()
}

/// Checks that a release build, which lacks the assertions of the checked one, has the same traces.
fn compare_traces() -> Result<()> {
    for log in ["raft", "paxos", "primary-backup"] {
        let file = format!("crates/sim/tests/hashes/{}.txt", log.replace('-', "_"));
        let committed = fs::read_to_string(root().join(&file)).context(file)?;
        let seeds = committed.lines().count().to_string();
        let output = cargo()
            .args("run --release --quiet --package quorate-sim --example sim --".split(' '))
            .args(["--log", log, "--hashes", "--seeds", &seeds])
            .output()
            .context("cannot start cargo")?;
        let printed = String::from_utf8_lossy(&output.stdout);
        if !printed.lines().eq(committed.lines()) {
            let errors = String::from_utf8_lossy(&output.stderr);
            bail!(
                "{log}: the tests expect\n{committed}and a release build printed\n{printed}{errors}"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ci::step::Tier;

    #[test]
    fn the_first_tier_is_the_same_for_each_commit() -> Result<()> {
        let lines = |seed| {
            let steps = all(seed)?.into_iter();
            let first = steps.filter(|step| step.tier == Tier::Change);
            anyhow::Ok(first.map(|step| step.to_string()).collect::<Vec<_>>())
        };
        assert_eq!(lines(1)?, lines(2)?);
        Ok(())
    }

    #[test]
    fn each_step_has_a_name_of_its_own_and_follows_its_build_in_one_lane() -> Result<()> {
        let steps = all(1)?;
        for (place, step) in steps.iter().enumerate() {
            let mut earlier = steps[..place].iter();
            assert!(earlier.clone().all(|other| other.name != step.name));
            let Some(name) = step.build else { continue };
            let build = earlier.find(|other| other.name == name);
            let is_in_time = |build: &Step| build.lane == step.lane && build.tier <= step.tier;
            assert!(build.is_some_and(is_in_time), "{step}");
        }
        Ok(())
    }
}
