//! Tests of clusters that the fixed seeds do not draw.

use quorate_sim::protocols::{AnyProtocol, CLUSTER, SWITCHES};
use quorate_sim::{ClusterFault, ExtendedPlan, ExtraFaultKind};

/// Draws the plan of a seed without overlapping scenes, and without delays.
fn single_scene(seed: u64) -> ExtendedPlan {
    let mut plan = CLUSTER.draw(seed, &quorate_sim::Options::default());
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
    let plan = CLUSTER.draw(3, &quorate_sim::Options::default());
    let [silent, traced] = [false, true].map(|readable| CLUSTER.run(&plan, readable));
    assert_eq!((silent.hash, silent.events), (traced.hash, traced.events));
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_report_in_flight_from_a_dead_host_approves_no_stop() {
    let report = CLUSTER.run(&single_scene(7_202_260), false);
    assert_eq!(report.violation, None);
    assert!(report.marks.contains("a stop was refused"));
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_backup_that_alone_knows_of_its_removal_is_promoted() {
    let plan = single_scene(7_305_050);
    let report = CLUSTER.run(&plan, false);
    assert_eq!(report.violation, None);
    assert!(report.marks.contains("a keeper promoted a backup"));
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_command_that_hangs_on_all_copies_counts_against_no_host() {
    let report = CLUSTER.run(&CLUSTER.draw(428, &quorate_sim::Options::default()), false);
    assert_eq!(report.violation, None);
    assert!(report.marks.contains("the copies of a log hung"));
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_lost_log_in_memory_begins_anew_although_a_copy_has_missed_that_a_move_was_chosen() {
    let plan = single_scene(9_418_254);
    assert_eq!(CLUSTER.run(&plan, false).violation, None);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn the_health_names_the_dead_host_that_has_the_backup_of_a_restore() {
    let plan = single_scene(9_419_587);
    assert_eq!(CLUSTER.run(&plan, false).violation, None);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_plan_with_a_drop_and_a_seal_passes() {
    let plan = CLUSTER.draw(5_371, &quorate_sim::Options::default());
    let report = CLUSTER.run(&plan, false);
    assert_eq!(report.violation, None);
}

#[track_caller]
fn assert_cluster_passes(seed: u64) {
    let plan = CLUSTER.draw(seed, &quorate_sim::Options::default());
    assert_eq!(CLUSTER.run(&plan, false).violation, None);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_log_whose_only_host_dies_while_it_grows_ends_its_move() {
    assert_cluster_passes(78_000_037);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_preferred_host_of_an_older_release_leads_again_after_a_cut() {
    assert_cluster_passes(78_001_521);
    assert_cluster_passes(78_003_635);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_restarted_follower_learns_the_commit_index_although_it_keeps_reading() {
    assert_cluster_passes(78_003_026);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn the_health_says_why_a_silent_read_copy_is_not_replaced() {
    assert_cluster_passes(78_001_499);
    assert_cluster_passes(78_001_675);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_new_log_in_memory_begins_again_if_two_of_its_founders_restart() {
    assert_cluster_passes(80_002_822);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_dead_host_is_replaced_after_the_brake_has_ended_by_itself() {
    assert_cluster_passes(81_003_136);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_restore_ends_although_its_release_has_long_waited_for_a_quorum() {
    assert_cluster_passes(80_005_441);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_restore_waits_if_the_catalog_loses_its_quorum_before_the_release() {
    assert_cluster_passes(80_010_861);
}

#[track_caller]
fn assert_switches_pass(seed: u64) {
    let plan = SWITCHES.draw(seed, &quorate_sim::Options::default());
    assert_eq!(SWITCHES.run(&plan, false).violation, None);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_backup_without_a_primary_brings_a_voter_that_has_missed_the_seal_into_its_generation() {
    assert_switches_pass(8_403_596);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_restore_whose_primary_has_lost_its_quorum_is_given_up() {
    assert_switches_pass(8_410_885);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn the_health_says_why_a_log_keeps_a_copy_too_many() {
    assert_switches_pass(8_411_375);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn deleted_copies_do_not_make_their_host_count_as_down() {
    assert_switches_pass(8_411_597);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_new_log_gets_a_primary_although_a_founder_has_missed_its_birth() {
    assert_cluster_passes(93_006_584);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn the_health_says_why_the_backups_of_a_lone_primary_are_not_replaced() {
    assert_cluster_passes(93_004_349);
}
