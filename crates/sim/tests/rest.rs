//! Tests logs that rest, with clients that are quieter than those of random plans.

use std::time::Duration;

use quorate_sim::protocols::{AnyProtocol, PaxosProtocol, RaftProtocol};
use quorate_sim::{Blow, ExtendedPlan, Fault, Ledger, Moment, Plan, Planned};

use crate::health::{self, sound};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Creates a plan without faults, and with the default timeouts.
fn plan() -> Plan {
    let mut plan = health::plan([]);
    // With this seed, logs rest.
    plan.seed = 13;
    (plan.limits.election_timeout, plan.limits.heartbeat_interval) = (ms(300), ms(50));
    plan
}

/// The gap in the answers of a follower reaches the leader when its own rest is over.
#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_rest_costs_no_leader_although_round_trips_exceed_the_election_timeout() {
    let mut plan = plan();
    plan.network.delay = (ms(200), ms(220));
    (plan.clients.count, plan.clients.think) = (1, ms(4000));
    for protocol in [&RaftProtocol as &dyn AnyProtocol, &PaxosProtocol] {
        let report = sound(protocol, &plan);
        assert!(report.marks.contains("a log rested"));
        let settled = Moment::START.after(ms(10_000));
        let mut later = report.lines.iter().filter(|line| line.at > settled);
        let election = later.find(|line| line.text.contains("vote for"));
        assert!(election.is_none(), "{election:?}");
    }
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn no_lease_outlasts_a_rest_in_which_the_leader_is_paused_and_replaced() {
    const PAUSES: u64 = 120;
    let mut plan = plan();
    plan.lease = Some(1000);
    (plan.clients.count, plan.clients.think) = (12, ms(5000));
    let pause = |number: u64| Planned {
        at: Moment::START.after(ms(5000 * number)),
        lasts: ms(3500),
        fault: Fault::Leader(Blow::Pause),
    };
    plan.faults = (1..PAUSES).map(pause).collect();
    plan.heals = Moment::START.after(ms(5000 * PAUSES));
    let ledger = Ledger {
        keys: 1,
        reads: 70,
        filling: 0,
    };
    let report = RaftProtocol.run_ledger(&ExtendedPlan::from(plan), &ledger, false);
    assert_eq!(report.violation, None);
    assert!(report.marks.contains("a log rested"));
}
