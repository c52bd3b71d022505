//! Callers that poll none of their calls, while a fault begins that outlasts their pause.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::Simulation;
use quorate::{Client, ClusterClient, LogSpec, SessionConfig};
use quorate_node::runtime::simulated::{own_id, reach};
use quorate_runtime_sim::list::List;
use tokio::time::sleep;

use super::SECOND;
use crate::book::Book;
use crate::clients::Callers;
use crate::dice::Dice;
use crate::scene::{MAIN, catch_up, machines};

const PAUSES: usize = 3;
const LOOK_EVERY: Duration = Duration::from_millis(20);

struct Shared {
    dice: Rc<Dice>,
    book: Rc<Book>,
    timeouts: SessionConfig,
    /// The machine whose callers pause.
    paused: Cell<Option<u64>>,
}

pub(super) fn run(world: &mut Simulation, dice: &Rc<Dice>) {
    let hosts = 3 + dice.below(2);
    let shared = Rc::new(Shared {
        dice: Rc::clone(dice),
        book: Book::new(Rc::default()),
        timeouts: dice.timeouts(),
        paused: Cell::default(),
    });
    let spec = LogSpec::new(dice.policy());
    let has_leases = dice.one_in(2);
    let of_hosts = Rc::clone(&shared);
    world.start(hosts, async move |host| {
        let cluster = host.start(|config| {
            let config = machines(config).timeouts(of_hosts.timeouts);
            if has_leases {
                config.leases(1000)
            } else {
                config
            }
        });
        let cluster = cluster.await?;
        // The founding outlasts a short deadline.
        cluster.until_settled().await?;
        of_hosts
            .call(cluster.create(MAIN, spec.clone()).await?)
            .await;
        Ok(())
    });
    world.wait_until("no client hangs", || shared.book.latest().length > 0);
    let of_client = Rc::clone(&shared);
    let client = world.client(async move |mut config| {
        config.timeouts = of_client.timeouts;
        let cluster = ClusterClient::connect_with(config).await?;
        of_client.call(cluster.log(MAIN).await?).await;
        Ok(())
    });

    for _ in 0..PAUSES {
        world.wait(dice.millis(3000));
        let host = dice.below(hosts + 1);
        shared.pause(world, if host == 0 { client } else { host }, hosts);
    }

    dice.is_calm.set(true);
    let book = Rc::clone(&shared.book);
    catch_up(world, &book, book.latest().length + 1);
    book.is_closed.set(true);
    world.on(1, async move |cluster| {
        book.read_state(&cluster.log(MAIN).await?).await?;
        Ok(())
    });
}

impl Shared {
    /// Runs the callers of this machine, apart from their pauses.
    async fn call(&self, client: Client<List>) {
        let callers = Callers {
            name: format!("machine {}", own_id()),
            client,
            book: Rc::clone(&self.book),
            size_bits: 8,
            timeouts: self.timeouts,
            dice: Rc::clone(&self.dice),
        };
        let mut calls = Box::pin(callers.run());
        loop {
            tokio::select! {
                biased;
                () = self.until_paused(true) => self.until_paused(false).await,
                () = &mut calls => return,
            }
        }
    }

    async fn until_paused(&self, is_paused: bool) {
        while (self.paused.get() == Some(own_id())) != is_paused {
            sleep(LOOK_EVERY).await;
        }
    }

    fn pause(&self, world: &mut Simulation, machine: u64, hosts: u64) {
        self.paused.set(Some(machine));
        // Answers that arrive now are out of date when the callers take them.
        world.wait(self.dice.millis(1500));
        let others = (1..=hosts).filter(|other| *other != machine);
        match self.dice.below(6) {
            0 if machine <= hosts => world.hang_disk(machine),
            1 if machine <= hosts => others.for_each(|other| world.cut_one_way(other, machine)),
            2 => others.for_each(|other| world.cut_one_way(machine, other)),
            _ => world.isolate(machine),
        }
        let before = self.book.latest().length;
        world.wait(SECOND * 2 + self.dice.millis(14_000));

        // The member itself may be behind by half the patience, and waits as long before it answers.
        let age_max = self.timeouts.patience * 2 + SECOND;
        let fresh_from = self.book.latest_since(age_max).length;
        if fresh_from > before {
            world.on(1, async |_| {
                reach("a caller has missed writes in its pause");
                Ok(())
            });
        }
        self.book.fresh_from.set(fresh_from);
        self.paused.take();
        world.wait(self.dice.millis(6000));
        self.book.fresh_from.take();
        world.heal();
    }
}
