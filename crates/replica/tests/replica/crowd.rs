//! Heartbeats of a leader among other busy logs.

use crate::order::{Order, Said};
use crate::support::Bench;

/// Returns which heartbeats leave. Before each, so many milliseconds pass, and the log and its peer get to these indexes.
fn sent(is_crowded: bool, steps: &[(u64, u64, u64)]) -> Vec<bool> {
    let mut bench = Bench::new();
    bench.replica.set_crowded(is_crowded);
    bench.order(Order::Lead(1)).order(Order::Beat);
    // These show the interval.
    bench.after(50).after(50).seen();
    let step = |&(millis, last, matched): &(u64, u64, u64)| {
        bench
            .order(Order::Last(last))
            .order(Order::Matched(matched));
        let leaves = |bench: &mut Bench| bench.seen().iter().any(|it| it.contains("Heartbeat"));
        assert!(
            leaves(bench.order(Order::Say(3, Said::Heartbeat))),
            "that of a read"
        );
        leaves(bench.after(millis))
    };
    steps.iter().map(step).collect()
}

#[test]
fn confirmed_entries_stand_for_two_of_three_heartbeats() {
    let steps: Vec<_> = (1..=6).map(|index| (50, index, index)).collect();
    assert_eq!(sent(true, &steps), [false, false, true].repeat(2));
    assert_eq!(sent(false, &steps), [true; 6]);
}

#[test]
fn a_heartbeat_leaves_unless_a_recent_entry_is_confirmed() {
    let (slow_peer, no_entry, pause) = ((50, 9, 5), (50, 5, 5), (76, 9, 9));
    for step in [slow_peer, no_entry, pause] {
        assert_eq!(sent(true, &[(50, 5, 1), step]), [false, true], "{step:?}");
    }
}
