//! Tests of clusters that the fixed seeds do not draw.

use std::time::Duration;

use quorate_sim::protocols::{AnyProtocol, CLUSTER};
use quorate_sim::{ClusterFault, ExtendedPlan, ExtraFaultKind, Fault, Moment, Options, Planned};

use crate::assert_reaches;

/// Draws the plan of a seed without overlapping scenes, and without delays.
fn single_scene(seed: u64) -> ExtendedPlan {
    let mut plan = CLUSTER.draw(seed, &Options::default());
    plan.extra.retain(|fault| {
        !matches!(
            fault.kind,
            ExtraFaultKind::Cluster(ClusterFault::Overlap | ClusterFault::Delays(_))
        )
    });
    plan
}

#[test]
#[ignore = "takes minutes, so only `cargo xtask ci --all` runs it"]
fn forty_five_new_hosts_get_their_share_with_few_moves() {
    let report = CLUSTER.run(&ExtendedPlan::of_growth(1, 48, 64), false);
    assert_eq!(report.violation, None);
    assert!(report.marks.contains("new hosts got their share"));
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_seed_gives_the_same_run_with_and_without_a_trace() {
    let plan = CLUSTER.draw(3, &Options::default());
    let [silent, traced] = [false, true].map(|readable| CLUSTER.run(&plan, readable));
    assert_eq!((silent.hash, silent.events), (traced.hash, traced.events));
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_report_in_flight_from_a_dead_host_approves_no_stop() {
    let plan = single_scene(7_202_260);
    assert_reaches(&CLUSTER, &plan, "a stop was refused");
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_backup_that_alone_knows_of_its_removal_is_promoted() {
    let plan = single_scene(10);
    assert_reaches(&CLUSTER, &plan, "a keeper promoted a backup");
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_command_that_hangs_on_all_copies_counts_against_no_host() {
    let plan = single_scene(85);
    assert_reaches(&CLUSTER, &plan, "the copies of a log hung");
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_dead_host_is_replaced_after_the_brake_has_ended_by_itself() {
    let plan = CLUSTER.draw(81_003_136, &Options::default());
    assert_reaches(&CLUSTER, &plan, "the brake ended by itself");
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_restore_ends_although_its_release_has_long_waited_for_a_quorum() {
    let mut plan = CLUSTER.draw(12, &Options::default());
    // The trace of this seed proposes a release just before this time.
    let (at, lasts) = (Moment(12_907_000_000), Duration::from_secs(14));
    let fault = Fault::Cut(std::array::from_fn(|_| u16::MAX));
    plan.plan.faults.push(Planned { at, lasts, fault });
    plan.plan.heals = Moment(at.0 + lasts.as_nanos() as u64);
    assert_reaches(&CLUSTER, &plan, "a release waited long for a quorum");
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_restore_waits_if_the_catalog_loses_its_quorum_before_the_release() {
    let plan = CLUSTER.draw(80_010_861, &Options::default());
    assert_reaches(
        &CLUSTER,
        &plan,
        "the catalog lost its quorum during a restore",
    );
}
