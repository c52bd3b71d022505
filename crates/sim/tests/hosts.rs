//! Runs of hosts with several logs that the fixed seeds do not reach.

use quorate_sim::Options;
use quorate_sim::protocols::{AnyProtocol, HOSTS};

#[track_caller]
fn assert_passes(seed: u64) {
    let plan = HOSTS.draw(seed, &Options::default());
    assert_eq!(HOSTS.run(&plan, false).violation, None);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_new_directory_does_not_rely_on_an_older_copy_of_its_peer() {
    assert_passes(77_002_095);
    assert_passes(77_002_948);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_follower_may_rest_between_two_ballots_of_one_election() {
    assert_passes(77_005_451);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_damaged_journal_stays_for_a_sole_founder_whose_starts_have_all_failed() {
    let plan = HOSTS.draw(93_003_184, &Options::default());
    let report = HOSTS.run(&plan, true);
    assert_eq!(report.violation, None);
    let mut lines = report.lines.iter().map(ToString::to_string);
    assert!(lines.any(|line| line.contains("this host is the only voter of log ab")));
}
