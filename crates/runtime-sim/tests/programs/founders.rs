//! A log that has grown from one voter.

use quorate::simulation::simulate;
use quorate::{LogSpec, NodeId};

use crate::hosts::{idle, put};
use crate::queue::Queue;

/// It catches up in one record, which does not say that the later configurations are chosen.
#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_repaired_founder_keeps_its_copy_after_a_restart() {
    simulate(0..4, |world| {
        world.start(3, idle);
        world.on(1, async |cluster| {
            let spec = LogSpec::new("paxos".parse()?).hosts([NodeId(3)]);
            cluster.create::<Queue>("a", spec).await?;
            Ok(cluster.move_to("a", &[1, 2, 3].map(NodeId)).await?)
        });
        world.settle();
        assert_eq!(put(world, 1), 1);
        world.wipe(3);
        world.heal();
        world.settle();

        world.crash(3);
        world.wipe(2);
        world.heal();
        world.settle();
        assert_eq!(put(world, 1), 2);
    });
}
