//! Runs with lost directories that the fixed seeds do not reach.

use quorate_sim::Options;
use quorate_sim::protocols::{AnyProtocol, PAXOS_LINKED, PRIMARY_BACKUP, RAFT_LINKED};

/// A new directory has to start again with a higher number, and then loses the file `history`.
#[test]
fn a_waiting_directory_does_not_pass_for_one_of_an_older_release() {
    let plan = RAFT_LINKED.draw(1_317_422_140, &Options::default());
    // The faults of a start without peers would strike the same member.
    let plan = plan.keeping(&[1, 3, 8, 9, 12, 13, 14, 15]);
    let report = RAFT_LINKED.run(&plan, false);
    assert!(report.violation.is_none(), "{:?}", report.violation);
    // If the drawing of faults changes, this test needs another seed.
    assert!(
        report
            .marks
            .contains("a member restarted with a higher start number")
    );
    assert!(
        report
            .marks
            .contains("an outdated or damaged directory was repaired")
    );
}

/// An operator orders a founding while three of five members run, and a leader needs four votes.
#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_founding_waits_for_the_largest_quorum() {
    let plan = PAXOS_LINKED.draw(771_231_257, &Options::default());
    assert_eq!(PAXOS_LINKED.run(&plan, false).violation, None);
}

/// An empty backup fetches two snapshots with the same end, and each outlasts its primary.
#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_backup_installs_the_later_of_two_spare_snapshots() {
    let plan = PRIMARY_BACKUP.draw(9_400_350, &Options::default());
    assert_eq!(PRIMARY_BACKUP.run(&plan, false).violation, None);
}
