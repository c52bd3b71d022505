//! A database that keeps older rules of SQL under faults, and then switches to the latest.
//!
//! One host stands for an older release. It has an older version of the kind, and no copy.

use std::cell::Cell;
use std::rc::Rc;

use quorate::simulation::{Outcome, SimulatedHost, Simulation};
use quorate::{LogSpec, NodeId};
use quorate_node::runtime::simulated::{reach, root};
use tokio::time::sleep;

use super::SECOND;
use crate::bank::{BANK, Bank};
use crate::dice::Dice;
use crate::leases::Leases;
use crate::scene::{SQLITE, machines};

const HOSTS: u64 = 4;
const OLDER_HOST: u64 = 1;

pub(super) fn run(world: &mut Simulation, dice: &Rc<Dice>) {
    let rules = 1 + dice.below(3) as u16;
    let spec = LogSpec::new(dice.policy()).hosts((2..=HOSTS).map(NodeId));
    let bank = Bank::new(dice, spec);
    bank.has_first_rules.set(rules == 1);
    let is_updated = Rc::new(Cell::new(false));
    let (of_hosts, has_update) = (Rc::clone(&bank), Rc::clone(&is_updated));
    let program = async move |host: SimulatedHost| {
        if host.id() == OLDER_HOST && !has_update.get() {
            return match rules {
                1 => run_older::<1>(&host).await,
                2 => run_older::<2>(&host).await,
                _ => run_older::<3>(&host).await,
            };
        }
        let cluster = host.start(machines).await?;
        Rc::clone(&of_hosts).on_host(cluster).await;
        Ok(())
    };
    // The older host founds the cluster, and so has its rules in force before any other joins.
    world.start(1, program.clone());
    world.start(HOSTS - 1, program);
    world.settle();
    world.wait(SECOND * 3);
    world.random_faults(SECOND * 15);

    let of_check = Rc::clone(&bank);
    world.on(HOSTS, async move |cluster| {
        let health = cluster.health().await;
        let version = health.log(BANK).and_then(|log| log.version);
        assert!(
            version == Some(rules),
            "a switch waits for all hosts: the bank has {version:?}, and one host {rules}"
        );
        if of_check.has_transfers() {
            reach("older rules of SQL meet faults");
        }
        Ok(())
    });
    is_updated.set(true);
    world.restart(OLDER_HOST);
    world.strike_for(SECOND * 3);
    dice.is_calm.set(true);
    world.settle();
    world.on(HOSTS, async move |cluster| {
        bank.check_with_backup(&cluster, &root().join(BANK)).await
    });
}

/// Runs a host that puts these rules in force, and keeps later ones out of it.
async fn run_older<const RULES: u16>(host: &SimulatedHost) -> Outcome {
    let cluster = host.start(|config| config.machine(SQLITE, Leases::<RULES>::default));
    let cluster = cluster.await?;
    while !cluster.switch_version::<Leases<RULES>>().await? {
        sleep(SECOND / 10).await;
    }
    Ok(())
}
