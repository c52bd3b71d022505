//! Each of these bugs in a program is found, with a message that leads to it.

use std::cell::Cell;
use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::internals::run_seed;
use quorate::simulation::{Outcome, SimulatedHost, Simulation};
use quorate::{ApplyContext, Client, Cluster, LogSpec, Position, Queryable, TypedStateMachine};
use quorate_node::runtime::simulated::root;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

macro_rules! machine {
    ($name:ident $fields:tt, $apply:expr) => {
        #[derive(Clone, Default, Serialize, Deserialize)]
        struct $name $fields

        impl TypedStateMachine for $name {
            type Command = u64;
            type Reply = u64;

            fn apply(&mut self, _: ApplyContext, number: u64) -> u64 {
                let apply: fn(&mut Self, u64) -> u64 = $apply;
                apply(self, number)
            }
        }

        impl Queryable for $name {
            type Query = ();
            type Answer = ();

            fn query(&self, (): ()) {}
        }
    };
}

machine!(Set { all: BTreeSet<u64> }, |set, number| set.all.insert(number).into());
machine!(LongerSet { all: BTreeSet<u64>, name: String }, |set, number| set.all.insert(number).into());
machine!(Unordered { all: HashSet<u64> }, |set, number| {
    set.all.insert(number);
    set.all.iter().next().copied().unwrap_or_default()
});
machine!(
    Forgetful {
        #[serde(skip)]
        count: u64
    },
    |state, _| {
        state.count += 1;
        state.count
    }
);

/// Its replies are equal on all copies, and one field of its state is not.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Shop {
    orders: Vec<Order>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    number: u64,
    taken_in: String,
}

impl TypedStateMachine for Shop {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, number: u64) {
        let place = root().file_name().unwrap().display().to_string();
        let taken_in = if self.orders.len() < 2 {
            String::new()
        } else {
            place
        };
        self.orders.push(Order { number, taken_in });
    }
}

impl Queryable for Shop {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

async fn open<S: Queryable + Default>(host: &SimulatedHost) -> Outcome<(Cluster, Client<S>)> {
    let cluster = host
        .start(|config| config.machine("numbers", S::default))
        .await?;
    let log = cluster.create::<S>("log", LogSpec::default()).await?;
    Ok((cluster, log))
}

async fn write<S: Queryable<Command = u64> + Default>(host: SimulatedHost) -> Outcome {
    let (_, log) = open::<S>(&host).await?;
    loop {
        log.execute(&host.random(u64::MAX)).await?;
        sleep(SECOND / 5).await;
    }
}

/// Returns the first seed that fails, whose message has to contain `hint`.
#[track_caller]
fn find(hint: &str, mut test: impl FnMut(&mut Simulation)) -> u64 {
    let found = (0..100).find_map(|seed| Some((seed, run_seed(seed, &mut test).err()?)));
    let (seed, failure) = found.expect("a seed finds the bug");
    println!("{}", failure.summary);
    assert!(failure.summary.contains(hint));
    seed
}

/// Finds the bug of a test that takes `true` for having it. That seed has to pass without the bug.
#[track_caller]
fn find_and_mend(hint: &str, test: impl Fn(&mut Simulation, bool)) {
    let seed = find(hint, |world| test(world, true));
    run_seed(seed, &mut |world| test(world, false)).expect("it passes without the bug");
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_reply_that_depends_on_the_order_of_a_hash_set() {
    find("`HashSet`", |world| world.start(3, write::<Unordered>));
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_field_that_differs_between_copies() {
    find("`state.orders[2].taken_in` is \"host-", |world| {
        world.start(3, write::<Shop>);
        world.wait(SECOND * 10);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_field_that_is_missing_in_snapshots() {
    find("A snapshot has to hold each field", |world| {
        world.start(3, write::<Forgetful>);
        world.random_faults(SECOND * 20);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_second_version_that_cannot_read_the_first() {
    find_and_mend("snapshot", |world, has_bug| {
        world.start(3, write::<Set>);
        if has_bug {
            world.update(1, write::<LongerSet>);
        } else {
            world.update(1, write::<Set>);
        }
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_command_that_is_sent_again_after_an_unknown_outcome() {
    find_and_mend("has counted twice", |world, has_bug| {
        world.start(3, async move |host| {
            let (_, log) = open::<Set>(&host).await?;
            loop {
                let payment = host.random(u64::MAX);
                let mut outcome = log.execute(&payment).await;
                while outcome
                    .as_ref()
                    .is_err_and(|error| has_bug || !error.may_have_applied())
                {
                    outcome = log.execute(&payment).await;
                }
                assert!(outcome?.reply == 1, "payment {payment} has counted twice");
                sleep(SECOND / 10).await;
            }
        });
        world.random_faults(SECOND * 20);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn work_on_the_leader_without_its_fence() {
    find_and_mend("two leaders", |world, has_bug| {
        // Another system: a counter, and the highest fence that it has seen.
        let store = Rc::new((Cell::new(0), Cell::new(Position::ZERO)));
        world.start(3, async move |host| {
            let (cluster, _) = open::<Set>(&host).await?;
            let (counter, highest) = &*store;
            let mut leadership = cluster.leadership("log").await?;
            loop {
                let fence = leadership
                    .wait_for(Option::is_some)
                    .await?
                    .ok_or("no fence")?;
                highest.set(highest.get().max(fence));
                let read = counter.get();
                sleep(SECOND).await;
                if has_bug || fence == highest.get() {
                    assert!(
                        counter.replace(read + 1) == read,
                        "two leaders have counted at once"
                    );
                }
            }
        });
        world.random_faults(SECOND * 20);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_loop_that_lets_no_time_pass() {
    find("has to sleep", |world| {
        world.start(1, async |host| {
            let (_, log) = open::<Set>(&host).await?;
            loop {
                log.query(&()).await?;
            }
        });
    });
}
