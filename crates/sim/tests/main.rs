//! Tests of the simulator with the protocols of this workspace.

use quorate_sim::ExtendedPlan;
use quorate_sim::protocols::AnyProtocol;

/// Expands `$each!(name, protocol)` for each protocol.
macro_rules! each_log {
    ($each:ident) => {
        $each!(raft, quorate_sim::protocols::RaftProtocol);
        $each!(paxos, quorate_sim::protocols::PaxosProtocol);
        $each!(primary_backup, quorate_sim::protocols::PRIMARY_BACKUP);
    };
}

mod catching_up;
mod cluster;
mod conformance;
mod determinism;
mod differential;
mod directories;
mod explore;
mod health;
mod hosts;
mod own_machine;
mod replay;
mod rest;
mod upgrade;
mod vouching;

/// Checks that the run of a drawn plan passes, and that it reaches the state that its test is about.
/// Any change of the code can give a seed another run, which would pass without testing anything.
#[track_caller]
fn assert_reaches(protocol: &dyn AnyProtocol, plan: &ExtendedPlan, state: &str) {
    let report = protocol.run(plan, false);
    assert_eq!(report.violation, None);
    assert!(
        report.marks.contains(state),
        "seed {} no longer reaches the state \"{state}\": find one that does, or script the test",
        report.seed
    );
}
