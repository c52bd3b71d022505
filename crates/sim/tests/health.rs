//! Tests automatic leadership transfer with every protocol that elects leaders, and the recovery from overload.
//!
//! A leader that becomes slow without failing must transfer leadership once. An overloaded member must reject some requests,
//! and serve as before once the overload ends.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_sim::protocols::{AnyProtocol, PRIMARY_BACKUP, PaxosProtocol, RaftProtocol};
use quorate_sim::{
    Clients, ExtendedPlan, Fault, Ledger, Moment, NetworkMix, Options, Plan, Planned, Report,
};

const SEED: u64 = 8;
/// Start of the fault.
const FROM: Duration = Duration::from_secs(10);
/// Duration of the fault.
const LASTS: Duration = Duration::from_secs(15);

/// Creates a plan with three members, fast disks, short links and busy clients.
pub(crate) fn plan(faults: impl IntoIterator<Item = Fault>) -> Plan {
    // With this seed, Multi-Paxos uses majorities for both quorums.
    let mut plan = Plan::draw(SEED, &Options::default());
    (plan.members, plan.learners, plan.core) = (3, 0, 0b111);
    plan.limits.election_timeout = Duration::from_millis(500);
    plan.limits.heartbeat_interval = Duration::from_millis(100);
    plan.limits.window_bytes = 1 << 20;
    plan.limits.window_messages = 64;
    plan.limits.uncommitted_bytes = 1 << 20;
    plan.limits.log_bytes = 64 << 20;
    plan.around.pending_max = 1024;
    plan.around.pending_bytes = 1 << 20;
    plan.around.backlog_bytes = 1 << 20;
    plan.around.batch_bytes = 16 << 10;
    plan.around.snapshot_every = 1 << 20;
    plan.around.sync = (Duration::from_millis(1), Duration::from_millis(2));
    plan.around.told_late = Duration::from_micros(10);
    plan.around.timer_grain = Duration::from_nanos(1);
    plan.around.in_step = false;
    plan.network = NetworkMix {
        delay: (Duration::from_micros(200), Duration::from_micros(400)),
        ordered: true,
    };
    plan.clients = Clients {
        count: 4,
        think: Duration::from_millis(20),
        patience: Duration::from_secs(5),
        retries: 3,
        sessions: None,
    };
    let planned = |fault| Planned {
        at: Moment::START.after(FROM),
        lasts: LASTS,
        fault,
    };
    plan.faults = faults.into_iter().map(planned).collect();
    plan.heals = Moment::START.after(FROM + LASTS);
    plan
}

fn slow_disk(member: usize) -> Fault {
    let by = Duration::from_millis(50);
    Fault::SlowDisk { member, by }
}

/// Delays all messages from this member.
fn slow_links(from: usize) -> Vec<Fault> {
    let by = Duration::from_millis(100);
    let others = (0..3).filter(|to| *to != from);
    others.map(|to| Fault::SlowLink { from, to, by }).collect()
}

pub(crate) fn sound(protocol: &dyn AnyProtocol, plan: &Plan) -> Report {
    let ledger = Ledger {
        keys: 3,
        reads: 10,
        filling: 64,
    };
    let plan = ExtendedPlan::from(plan.clone());
    let report = protocol.run_ledger(&plan, &ledger, true);
    assert_eq!(report.violation, None);
    report
}

/// Returns the times and reasons of completed transfers.
fn hand_overs(report: &Report) -> Vec<(Moment, String)> {
    let lines = report.lines.iter();
    let done =
        lines.filter(|line| line.text.starts_with("gives way") && line.text.contains("Done"));
    done.map(|line| (line.at, line.text.clone())).collect()
}

/// Returns the median latency of the writes that arrived in this part of the run.
fn median(report: &Report, (from, until): (Moment, Moment)) -> Duration {
    let mut asked = BTreeMap::new();
    let mut took = Vec::new();
    for line in &report.lines {
        let mut words = line.text.split(' ');
        match (words.next(), words.next()) {
            (Some("asked"), Some(number)) if line.at >= from && line.at < until => {
                asked.insert(number, line.at);
            }
            (Some("reply"), Some(number)) => {
                took.extend(asked.remove(number).map(|at| line.at.0 - at.0));
            }
            _ => {}
        }
    }
    took.sort_unstable();
    assert!(took.len() > 50, "{} replies", took.len());
    Duration::from_nanos(took[took.len() / 2])
}

fn after(duration: Duration) -> Moment {
    Moment::START.after(duration)
}

/// Checks that only the leader at the start of the fault transfers leadership, and only once.
fn one_of_three(
    protocol: &dyn AnyProtocol,
    faults: impl Fn(usize) -> Vec<Fault>,
    why: &str,
) -> (Report, Moment) {
    let mut found = Vec::new();
    for member in 0..3 {
        let report = sound(protocol, &plan(faults(member)));
        let moved = hand_overs(&report);
        assert!(moved.len() < 2, "{moved:?}");
        for (at, text) in moved {
            assert!(text.contains(why), "{text}");
            found.push((report.clone(), at));
        }
    }
    assert_eq!(found.len(), 1, "one of the three led");
    found.remove(0)
}

fn a_slow_disk_gives_way(protocol: &dyn AnyProtocol) {
    let (_, at) = one_of_three(protocol, |member| vec![slow_disk(member)], "slow disk");
    assert!(
        at < after(FROM + Duration::from_secs(10)),
        "{at} is late: three election timeouts make it sure"
    );
}

fn slow_links_give_way(protocol: &dyn AnyProtocol) {
    let (report, at) = one_of_three(protocol, slow_links, "slow links");
    let second = Duration::from_secs(1);
    let before = median(&report, (after(second * 5), after(FROM)));
    let during = median(&report, (after(FROM), at));
    let afterwards = median(&report, (at.after(second), after(FROM + LASTS)));
    assert!(during > 10 * before, "{before:?}, then {during:?}");
    assert!(
        afterwards < 3 * before,
        "{before:?}, {during:?}, then {afterwards:?}"
    );
}

fn leadership_rests(protocol: &dyn AnyProtocol) {
    let report = sound(protocol, &plan((0..3).map(slow_disk)));
    let moved = hand_overs(&report);
    assert!(moved.is_empty(), "all are as slow: {moved:?}");
}

/// Sends thirty times as many requests as allowed to each member at the same time.
fn a_burst_is_soon_over(protocol: &dyn AnyProtocol) {
    let count = 30 * 32;
    let mut plan = plan((0..3).map(|member| Fault::Burst { count, member }));
    (plan.around.pending_max, plan.clients.retries) = (32, 0);
    let report = sound(protocol, &plan);
    assert!(report.marks.contains("a client was refused: overloaded"));
    let before = median(&report, (after(Duration::from_secs(5)), after(FROM)));
    let over = FROM + Duration::from_millis(100);
    let afterwards = (after(over), after(over + Duration::from_secs(2)));
    let afterwards = median(&report, afterwards);
    assert!(
        afterwards < before * 3 / 2,
        "{before:?}, then {afterwards:?}"
    );
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_leader_whose_disk_turns_slow_gives_way() {
    a_slow_disk_gives_way(&RaftProtocol);
    a_slow_disk_gives_way(&PaxosProtocol);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_leader_whose_links_turn_slow_gives_way_and_writes_are_quick_again() {
    slow_links_give_way(&RaftProtocol);
    slow_links_give_way(&PaxosProtocol);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn where_all_disks_are_slow_leadership_stays_where_it_is() {
    leadership_rests(&RaftProtocol);
    leadership_rests(&PaxosProtocol);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_primary_that_was_appointed_stays_however_slow_it_is() {
    for member in 0..3 {
        let mut faults = slow_links(member);
        faults.push(slow_disk(member));
        let report = sound(&PRIMARY_BACKUP, &plan(faults));
        assert!(hand_overs(&report).is_empty());
    }
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn service_is_as_before_at_once_when_a_burst_is_over() {
    a_burst_is_soon_over(&RaftProtocol);
    a_burst_is_soon_over(&PaxosProtocol);
    a_burst_is_soon_over(&PRIMARY_BACKUP);
}

/// The first follower needs the vote of the second, whose round trips to the leader take 13 election timeouts.
#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_slow_link_to_a_leader_that_is_gone_does_not_delay_the_election() {
    let by = Duration::from_millis(1300);
    let mut plan = plan([(0, 2), (2, 0)].map(|(from, to)| Fault::SlowLink { from, to, by }));
    plan.limits.election_timeout = Duration::from_millis(200);
    plan.limits.heartbeat_interval = Duration::from_millis(40);
    let (to, dice) = (Some(0), 0);
    let last = Duration::from_millis(1);
    for (at, fault) in [
        (FROM / 2, Fault::Transfer { to, dice }),
        ((FROM + LASTS).saturating_sub(last), Fault::Kill(0)),
    ] {
        let (at, lasts) = (Moment::START.after(at), LASTS);
        plan.faults.push(Planned { at, lasts, fault });
    }
    plan.core = 0b110;
    sound(&RaftProtocol, &plan);
    sound(&PaxosProtocol, &plan);
}
