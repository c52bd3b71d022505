//! A log that has grown from one voter.

use quorate::simulation::simulate;
use quorate::{Cluster, LogSpec, Position};

use crate::hosts::{idle, put};
use crate::queue::Queue;

/// It may catch up in one record, which does not say that the later configurations are chosen.
#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_repaired_founder_keeps_its_copy_after_a_restart() {
    simulate(0..8, |world| {
        world.start(3, idle);
        let file = std::env::temp_dir().join(format!("quorate-founder-{}", std::process::id()));
        world.on(3, async move |cluster| {
            Cluster::backup_machine_at(&Queue::default(), "queue", Position(85), &file)?;
            let spec = LogSpec::new("paxos".parse()?);
            cluster.restore::<Queue>("a", spec, &file).await?;
            Ok(std::fs::remove_file(file)?)
        });
        world.settle();
        assert_eq!(put(world, 1), 1);
        world.wipe(3);
        world.heal();
        world.settle();

        world.crash(3);
        world.wipe(2);
        world.heal();
        assert_eq!(put(world, 1), 2);
    });
}
