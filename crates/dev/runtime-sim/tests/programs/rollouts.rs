//! Commands of the first updated host, whose edit no stored value shows.

use quorate::simulation::{Outcome, SimulatedHost, Simulation, simulate};
use quorate::{ClusterConfig, ErrorKind, LogSpec};
use quorate_fixtures::accounts::{Release, first, harmless, sorted_variants};

async fn program<R: Release>(host: SimulatedHost) -> Outcome {
    let configure = |config: ClusterConfig| config.machine("account", R::default);
    host.start(configure).await?;
    Ok(())
}

fn leader(world: &mut Simulation) -> Option<u64> {
    Some(world.health(1)?.log("a")?.leader?.get())
}

/// Starts three hosts with an empty log, and gives `R` to one of them. Returns that host.
fn update_one<R: Release>(world: &mut Simulation, policy: &'static str, leads: bool) -> u64 {
    world.start(3, program::<first::Account>);
    world.on(1, async move |cluster| {
        let spec = LogSpec::new(policy.parse()?);
        cluster.create::<first::Account>("a", spec).await?;
        Ok(())
    });
    world.settle();
    let first_leader = leader(world).unwrap();
    let host = if leads {
        first_leader
    } else {
        first_leader % 3 + 1
    };
    world.update(host, program::<R>);
    world.settle();
    while leader(world) != Some(first_leader) {
        assert!(world.elapsed().as_secs() < 300, "the lead does not return");
        world.wait(std::time::Duration::from_secs(1));
    }
    host
}

/// Returns the balance after a command, or the kind of an error that has had no effect.
fn execute<R: Release>(
    world: &mut Simulation,
    host: u64,
    command: R::Command,
) -> Result<i128, ErrorKind> {
    world.on(host, async move |cluster| {
        let executed = cluster.log::<R>("a").await?.execute(&command).await;
        let executed = executed.inspect_err(|error| assert!(!error.may_have_applied(), "{error}"));
        let balance = executed.map(|done| R::balance(&done.reply));
        Ok(balance.map_err(|error| error.kind()))
    })
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_edited_command_halts_no_other_host() {
    type Sorted = sorted_variants::Account;

    for (policy, leads) in [("raft", true), ("paxos", false)] {
        simulate([0], |world| {
            let host = update_one::<Sorted>(world, policy, leads);
            let refused = execute::<Sorted>(world, host, Sorted::pay_in(500));
            assert_eq!(refused, Err(ErrorKind::Encoding));
            world.update(host, program::<first::Account>);
            world.settle();
            let paid = execute::<first::Account>(world, host, first::Account::pay_in(7));
            assert_eq!(paid, Ok(7));
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_new_command_is_refused_while_the_majority_lacks_it() {
    type Longer = harmless::Account;

    simulate([0], |world| {
        let host = update_one::<Longer>(world, "raft", true);
        let fee = || harmless::Command::Fee(1);
        assert_eq!(execute::<Longer>(world, host, Longer::pay_in(7)), Ok(7));
        let refused = execute::<Longer>(world, host, fee());
        assert_eq!(refused, Err(ErrorKind::Encoding));
        for other in (1..=3).filter(|other| *other != host) {
            world.update(other, program::<Longer>);
            world.settle();
        }
        assert_eq!(execute::<Longer>(world, host, fee()), Ok(7));
    });
}
