//! Tests that a member catches up with a large state while the clients write.

use quorate_sim::protocols::AnyProtocol;
use quorate_sim::{ExtendedPlan, ExtraFaultKind, Ledger, Options};

/// Returns the first plan in which a member returns to a large state.
fn plan(protocol: &dyn AnyProtocol) -> ExtendedPlan {
    let is_large = |plan: &ExtendedPlan| {
        let mut kinds = plan.extra.iter().map(|fault| &fault.kind);
        kinds.any(|kind| matches!(kind, ExtraFaultKind::LargeState { .. }))
    };
    let mut plans = (0..).map(|seed| protocol.draw(seed, &Options::default()));
    plans.find(is_large).expect("some seeds draw one")
}

/// Runs that plan with commands of up to `filling` bytes. Returns `true` if writes were slowed.
fn is_slowed(protocol: &dyn AnyProtocol, filling: u32) -> bool {
    let ledger = Ledger {
        keys: 3,
        reads: 10,
        filling,
    };
    let report = protocol.run_ledger(&plan(protocol), &ledger, false);
    assert_eq!(report.violation, None);
    let marks = report.marks;
    assert!(marks.contains("fetched entries were applied to the state"));
    marks.contains("a leader slowed the writes for a member")
}

macro_rules! catching_up {
    ($name:ident, $protocol:expr) => {
        mod $name {
            use super::*;

            #[test]
            #[ignore = "long: `cargo xtask ci` runs it optimised"]
            fn writes_are_slowed_only_if_they_outrun_the_snapshots() {
                assert!(!is_slowed(&$protocol, 0));
                assert!(is_slowed(&$protocol, 1000));
            }
        }
    };
}

each_log!(catching_up);

/// The operator of the first seed would force promotions sooner than a fetch ends. That of the second
/// has forced one that the backups refuse to follow, and that of the third one that no further
/// promotion undoes.
#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn members_catch_up_after_forced_promotions() {
    let protocol = quorate_sim::protocols::PRIMARY_BACKUP_LEVELS;
    for (seed, state) in [
        (
            3_647_860_150,
            "no promotion was forced while members caught up",
        ),
        (
            3_647_860_286,
            "a promotion was forced to undo another while members caught up",
        ),
        (
            1_531_602_870,
            "a forced leader had no quorum while members caught up",
        ),
    ] {
        let plan = protocol.draw(seed, &Options::default());
        crate::assert_reaches(&protocol, &plan, state);
    }
}
