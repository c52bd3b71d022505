//! A single host, on which no other copy hides a lost write.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::{Outcome, simulate};
use quorate::{Client, LogSpec};
use tokio::time::sleep;

use crate::hosts::put;
use crate::queue::{Command, Queue};

async fn write(log: &Client<Queue>, acknowledged: &Cell<Option<u64>>, millis: u64) -> Outcome {
    loop {
        let job = log.execute(&Command::Put).await?.reply;
        acknowledged.set(acknowledged.get().max(job));
        sleep(Duration::from_millis(millis)).await;
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn busy_and_quiet_logs_keep_their_writes_in_each_power_loss() {
    simulate(0..6, |world| {
        let last = Rc::new(Cell::new(None));
        world.start(1, async move |host| {
            let cluster = host
                .start(|config| config.machine("queue", Queue::default))
                .await?;
            cluster.create::<Queue>("a", LogSpec::default()).await?;
            let busy = cluster.create::<Queue>("busy", LogSpec::default()).await?;
            if let Some(job) = last.take() {
                assert_eq!(busy.execute(&Command::Done(job)).await?.reply, Some(job));
            }
            // The records of one log arrive while those of the other are synced.
            let rival = cluster.create::<Queue>("rival", LogSpec::default()).await?;
            let unchecked = Cell::default();
            tokio::try_join!(write(&busy, &last, 1), write(&rival, &unchecked, 2)).map(drop)
        });
        for count in 1..=8 {
            assert_eq!(put(world, 1), count);
            world.lose_power(1);
            world.heal();
            world.settle();
        }
    });
}
