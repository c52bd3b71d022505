//! A member that has lost data takes part again once the others have committed a no-op of it.

use quorate_core::{Event, Mark, Participation, Retention};

use crate::order::Order;
use crate::support::Bench;

#[test]
fn an_old_value_at_the_index_of_the_proof_does_not_readmit() {
    let mut bench = Bench::new();
    bench.replica.retain(bench.clock.now, Retention::Repaired);
    let (_, _, proof) = bench.order(Order::Follow(1, 2)).handed().pop().unwrap();
    bench
        .order(Order::Store(1))
        .order(Order::Write)
        .order(Order::Commit(proof));
    assert_eq!(bench.replica.participation(), Participation::Excluded);
    bench.event(Event::Durable { upto: Mark(1) });
    assert_eq!(bench.replica.participation(), Participation::Full);
}
