//! Runs of hosts with several logs that the fixed seeds do not reach.

use quorate_sim::Options;
use quorate_sim::protocols::{AnyProtocol, HOSTS};

use crate::assert_reaches;

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_follower_may_rest_between_two_ballots_of_one_election() {
    let plan = HOSTS.draw(186, &Options::default());
    assert_reaches(
        &HOSTS,
        &plan,
        "a log rested between two ballots of one election",
    );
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
