//! Tests the commands that a start runs again: with another build, and if they are slow.

use std::ops::Range;
use std::time::Duration;

use quorate_core::Rng;
use quorate_sim::protocols::AnyProtocol;
use quorate_sim::{
    ExtendedPlan, ExtraFault, ExtraFaultKind, Fault, Ledger, Moment, Plan, Planned, Report,
};

use crate::health;

const SECOND: Duration = Duration::from_secs(1);
/// Second in which members get another build.
const UPDATE: u32 = 4;
const ALL: u16 = 0b111;

/// Returns the seeds of each test. `QUORATE_REPLAY_SEEDS` asks for more.
fn seeds() -> Range<u64> {
    let count = std::env::var("QUORATE_REPLAY_SEEDS");
    0..count.map_or(3, |count| count.parse().expect("a number"))
}

fn second(number: u32) -> Moment {
    Moment::START.after(SECOND * number)
}

/// Draws a plan with three members, and three kills or pauses behind [`UPDATE`].
fn draw(seed: u64, seconds: u32) -> Plan {
    let mut rng = Rng::new(seed);
    let mut plan = health::plan([]);
    plan.seed = seed;
    plan.heals = second(seconds);
    plan.clients.think = SECOND / 3;
    plan.clients.patience = SECOND;
    plan.around.snapshot_every = [1 << 20, 1 << 10][seed as usize % 2];
    for fault in [Fault::Kill, Fault::Pause, Fault::Kill] {
        plan.faults.push(Planned {
            at: Moment::START.after(rng.duration(SECOND * UPDATE, SECOND * seconds)),
            lasts: rng.duration(Duration::ZERO, SECOND * 2),
            fault: fault(rng.below(3) as usize),
        });
    }
    plan
}

fn run(protocol: &dyn AnyProtocol, plan: Plan, fault: ExtraFault) -> Report {
    let ledger = Ledger {
        keys: 3,
        reads: 20,
        filling: 0,
    };
    let mut plan = ExtendedPlan::from(plan);
    plan.extra.push(fault);
    let report = protocol.run_ledger(&plan, &ledger, false);
    assert_eq!(
        report.violation, None,
        "seed {}: {}",
        report.seed, plan.extra[0]
    );
    report
}

/// Gives `members` another build for six seconds. Returns `true` if that has rewritten the past.
fn update(protocol: &dyn AnyProtocol, plan: Plan, members: u16, rewrites: bool) -> bool {
    let kind = ExtraFaultKind::OtherBuild { members, rewrites };
    let report = run(
        protocol,
        plan,
        ExtraFault::new(second(UPDATE), SECOND * 6, kind),
    );
    report.marks.contains("another build rewrote the past")
}

/// Updates one, two or all members, depending on the seed.
fn update_each_number(protocol: &dyn AnyProtocol, rewrites: bool) {
    let mut has_rewritten = false;
    for seed in seeds() {
        let one = 1 << (seed / 3 % 3);
        let members = [one, ALL ^ one, ALL][seed as usize % 3];
        has_rewritten |= update(protocol, draw(seed, 11), members, rewrites);
    }
    assert_eq!(has_rewritten, rewrites);
}

/// Updates all members, of which the last has been cut off from the start.
fn update_with_empty_member(protocol: &dyn AnyProtocol) {
    let mut has_rewritten = false;
    for seed in seeds() {
        let mut plan = draw(seed, 11);
        plan.faults = vec![Planned {
            at: Moment::START,
            lasts: SECOND * UPDATE + Rng::new(seed).duration(SECOND, SECOND * 3),
            fault: Fault::Cut(std::array::from_fn(
                |from| if from == 2 { 0b011 } else { 0b100 },
            )),
        }];
        // Entries, which carry no digest, can then arrive before the first heartbeat.
        plan.faults.push(Planned {
            at: second(UPDATE),
            lasts: SECOND * 6,
            fault: Fault::Weather {
                lost: 0,
                doubled: 0,
                late: 400,
                late_by: SECOND / 3,
                slow: Duration::ZERO,
            },
        });
        // By then it has the old commands, and must remember that they are in doubt.
        plan.faults.push(Planned {
            at: second(UPDATE + 4),
            lasts: Duration::ZERO,
            fault: Fault::Kill(2),
        });
        plan.network.ordered = false;
        has_rewritten |= update(protocol, plan, ALL, true);
    }
    assert!(has_rewritten);
}

fn run_slow_commands(protocol: &dyn AnyProtocol) {
    for seed in seeds() {
        let kind = ExtraFaultKind::SlowCommands { each: SECOND / 20 };
        let fault = ExtraFault::new(Moment::START, SECOND * 28, kind);
        let report = run(protocol, draw(seed, 28), fault);
        assert!(
            report.committed > 180,
            "seed {seed} has too little work to reach the bound"
        );
    }
}

macro_rules! replay {
    ($name:ident, $protocol:expr) => {
        mod $name {
            use super::*;

            #[test]
            #[ignore = "long: `cargo xtask ci` runs it optimised"]
            fn a_build_with_equal_results_serves_again() {
                update_each_number(&$protocol, false);
            }

            #[test]
            #[ignore = "long: `cargo xtask ci` runs it optimised"]
            fn a_build_with_other_results_reaches_no_client_and_no_copy() {
                update_each_number(&$protocol, true);
            }

            #[test]
            fn an_empty_member_confirms_no_rewritten_past() {
                update_with_empty_member(&$protocol);
            }

            #[test]
            #[ignore = "long: `cargo xtask ci` runs it optimised"]
            fn slow_commands_leave_a_short_replay() {
                run_slow_commands(&$protocol);
            }
        }
    };
}

each_log!(replay);
