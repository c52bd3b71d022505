//! The seeds that the simulators run.
//!
//! The fixed seeds reach every rare state. The fresh ones are drawn from the commit, and take
//! over half an hour on two cores, most of that for clusters and the runtime.

use super::step::{Program, Seeds, Step, Tier};
use super::steps::CHECKED_BUILD;
use super::{failures, needs};

/// A kind of run.
struct Kind {
    name: &'static str,
    /// The simulator's `--log`, and further flags.
    log: &'static str,
    /// Numbers of the seeds for each of its logs.
    fixed: u64,
    fresh: u64,
}

const fn kind(name: &'static str, log: &'static str, fixed: u64, fresh: u64) -> Kind {
    Kind {
        name,
        log,
        fixed,
        fresh,
    }
}

const fn log(name: &'static str, fixed: u64, fresh: u64) -> Kind {
    kind(name, name, fixed, fresh)
}

/// Runs of one log, bare and behind links. The linked logs draw all modes.
const SINGLE: [Kind; 7] = [
    log("raft", 800, 1500),
    log("paxos", 750, 1500),
    log("primary-backup", 500, 1000),
    log("primary-backup-levels", 250, 500),
    log("raft-linked", 500, 700),
    log("paxos-linked", 500, 700),
    log("primary-backup-linked", 500, 700),
];
/// Runs of hosts with several logs.
const HOSTS: [Kind; 3] = [
    log("hosts", 350, 1500),
    log("cluster", 360, 1000),
    log("switches", 200, 700),
];
/// Runs of the real `Cluster` and its clients.
const RUNTIME: [Kind; 3] = [
    log("runtime", 100, 400),
    kind("archive", "runtime --archive", 80, 200),
    kind("promises", "runtime --promises", 120, 120),
];
const SHARDS: Kind = log("shards", 150, 200);

/// Logs that few seeds are enough for, because the linked logs run the same code.
const MODES: &str = "raft-push,raft-pull,raft-mixed,paxos-push,paxos-pull,paxos-mixed,\
    primary-backup-push,primary-backup-pull,primary-backup-mixed";
/// Logs that also run with short lists.
const SHORT_LISTS: [&str; 5] = ["raft", "paxos", "primary-backup", "hosts", "cluster"];
const SHORT_LIST_SEEDS: u64 = 50;
/// First of the seeds that all lose directories.
const LOST_DIRECTORIES: u64 = 1_000_000_000_000;

const SIM: Program = Program::Checked("examples/sim");
const RUNTIME_SIM: Program = Program::Checked("quorate-runtime-sim");
const SHARD_SIM: Program = Program::Checked("quorate-shard-sim");

/// Returns the numbers of the fixed seeds, for the scoreboard of mutants.
pub(crate) fn fixed_seeds() -> String {
    let kinds = SINGLE.iter().chain(&HOSTS).chain(&RUNTIME).chain([&SHARDS]);
    let usual = kinds.map(|kind| format!("{}={}", kind.log, kind.fixed));
    let short = SHORT_LISTS.map(|log| format!("{log} --short-lists={SHORT_LIST_SEEDS}"));
    usual.chain(short).collect::<Vec<_>>().join(",")
}

/// Returns the steps that run seeds. `from` is the first of the fresh ones.
pub(super) fn steps(from: u32) -> Vec<Step> {
    let single = SINGLE.map(|kind| kind.log).join(",");
    let short_lists = format!("{} --short-lists", SHORT_LISTS.join(","));
    let mut steps = Vec::new();
    for kind in SINGLE.iter().chain(&HOSTS) {
        let log = format!("{} --coverage", kind.log);
        steps.push(fixed(kind.name, SIM, &log, kind.fixed));
    }
    for kind in &RUNTIME {
        let log = format!("{} --coverage", kind.log);
        steps.push(fixed(kind.name, RUNTIME_SIM, &log, kind.fixed));
    }
    steps.extend([
        fixed(SHARDS.name, SHARD_SIM, "shards --coverage", SHARDS.fixed),
        fixed("runtime-twice", RUNTIME_SIM, "runtime --twice", 8),
        fixed("archive-twice", RUNTIME_SIM, "runtime --archive --twice", 8),
        fixed("modes", SIM, MODES, 40),
        fixed("unsafe-disks", SIM, &format!("{single} --unsafe-disks"), 40),
        fixed("short-lists", SIM, &short_lists, SHORT_LIST_SEEDS),
        Step::new("differential", SIM, "--differential --seeds 40").after(CHECKED_BUILD),
    ]);

    let from = u64::from(from);
    for kind in &RUNTIME {
        steps.push(fresh(kind.name, RUNTIME_SIM, kind.log, from, kind.fresh));
    }
    for kind in HOSTS.iter().chain(&SINGLE) {
        steps.push(fresh(kind.name, SIM, kind.log, from, kind.fresh));
    }
    steps.push(fresh(
        SHARDS.name,
        SHARD_SIM,
        SHARDS.log,
        from,
        SHARDS.fresh,
    ));
    let losing = LOST_DIRECTORIES + from;
    steps.push(fresh("lost-directories", SIM, &single, losing, 100));
    steps
}

fn fixed(name: &str, program: Program, log: &str, each: u64) -> Step {
    run(&format!("seeds-{name}"), program, log, None, each)
}

fn fresh(name: &str, program: Program, log: &str, from: u64, each: u64) -> Step {
    let step = run(&format!("fresh-{name}"), program, log, Some(from), each);
    step.tier(Tier::All).needs(&[needs::COMMIT])
}

/// Returns a step that runs so many seeds for each of the logs in `log`.
fn run(name: &str, program: Program, log: &str, from: Option<u64>, each: u64) -> Step {
    let count = each * log.split(',').count() as u64;
    // The simulator stops early only once the step has failed in any case.
    let failures = failures::tolerated(count) + 1;
    let first = from.unwrap_or(0);
    let line = format!("--log {log} --from {first} --seeds {each} --failures {failures}");
    let mut step = Step::new(name, program, &line).after(CHECKED_BUILD);
    step.seeds = Some(Seeds {
        count,
        are_fresh: from.is_some(),
    });
    step
}

#[test]
fn all_fixed_seeds_are_in_the_first_tier_and_the_fresh_ones_follow_the_commit() {
    let mut fresh_seeds = 0;
    for step in steps(266) {
        let fresh = step.seeds.filter(|seeds| seeds.are_fresh);
        assert_eq!(step.tier == Tier::Change, fresh.is_none(), "{step}");
        assert_eq!(step.to_string().contains("266 --seeds"), fresh.is_some());
        fresh_seeds += fresh.map_or(0, |seeds| seeds.count);
    }
    assert!(fresh_seeds >= 1900);
}
