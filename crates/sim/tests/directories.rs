//! Runs with lost directories that the fixed seeds do not reach.

use quorate_sim::Options;
use quorate_sim::protocols::{AnyProtocol, RAFT_LINKED};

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
