//! Objects: a bank under drawn faults and restores, and single hazards.

mod bank;
mod customers;
mod hazards;
#[path = "../../../../../objects/tests/all/wallets.rs"]
mod wallets;

use std::time::Duration;

use quorate::simulation::Simulation;

const SECOND: Duration = Duration::from_secs(1);

/// Waits until the health of host 1 has this text, for at most a minute.
fn until_health_says(world: &mut Simulation, text: &str) {
    let until = world.elapsed() + 60 * SECOND;
    loop {
        let health = world.on(1, async |cluster| Ok(cluster.health().await.to_string()));
        if health.contains(text) {
            return;
        }
        assert!(world.elapsed() < until, "{text:?} is not in: {health}");
        world.wait(SECOND);
    }
}
