//! Each timer fires without a further command, also one that is overdue or repeats.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate::simulation::{Outcome, SimulatedHost, Simulation, simulate};
use quorate::{
    ApplyContext, ClusterConfig, Finding, LogSpec, Queryable, ReadLevel, Timestamp,
    TypedStateMachine,
};
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);

thread_local! {
    /// Number of the calls of `wakeup` on all hosts.
    static WAKEUPS: Cell<u32> = const { Cell::new(0) };
}

/// Timers by their names. Each call of `advance` fires those that are due, and each only once.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Timers {
    /// The time of each timer, and its period if it repeats.
    pending: BTreeMap<u64, (Timestamp, Option<u64>)>,
    fired: BTreeMap<u64, u64>,
    time: Timestamp,
}

#[derive(Serialize, Deserialize)]
struct Set {
    name: u64,
    /// In milliseconds, as the period is. It may be negative.
    delay: i64,
    period: Option<u64>,
}

impl TypedStateMachine for Timers {
    type Command = Set;
    type Reply = ();

    fn apply(&mut self, at: ApplyContext, set: Set) {
        let time = Timestamp(at.time.0.saturating_add_signed(set.delay));
        self.pending.insert(set.name, (time, set.period));
    }

    fn wakeup(&self) -> Option<Timestamp> {
        WAKEUPS.set(WAKEUPS.get() + 1);
        self.pending.values().map(|(time, _)| *time).min()
    }

    fn advance(&mut self, now: Timestamp) {
        self.time = now;
        self.pending.retain(|name, (time, period)| {
            if *time > now {
                return true;
            }
            *self.fired.entry(*name).or_default() += 1;
            *time = time.plus_millis(period.unwrap_or(0));
            period.is_some()
        });
    }
}

impl Queryable for Timers {
    type Query = ();
    type Answer = Self;

    fn query(&self, (): ()) -> Self {
        self.clone()
    }
}

async fn program(host: SimulatedHost) -> Outcome {
    host.start(|config: ClusterConfig| config.machine("timers", Timers::default))
        .await?;
    Ok(())
}

fn begin(world: &mut Simulation, hosts: u64, policy: &'static str) {
    world.start(hosts, program);
    world.on(1, async move |cluster| {
        let spec = LogSpec::new(policy.parse()?);
        Ok(cluster.create::<Timers>("a", spec).await?)
    });
    world.settle();
}

fn set(world: &mut Simulation, name: u64, delay: i64, period: Option<u64>) {
    world.on(1, async move |cluster| {
        let log = cluster.log::<Timers>("a").await?;
        Ok(log
            .execute(&Set {
                name,
                delay,
                period,
            })
            .await?)
    });
}

/// Reads the state of a copy. A linearizable read would advance log time by itself.
fn state(world: &mut Simulation) -> Timers {
    world.on(1, async |cluster| {
        let log = cluster.log::<Timers>("a").await?;
        Ok(log.read(ReadLevel::Local, &()).await?.reply)
    })
}

fn findings(world: &mut Simulation) -> Vec<&'static str> {
    let health = world.health(1).unwrap();
    health.findings.iter().map(Finding::name).collect()
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn each_timer_fires_whether_it_is_set_after_at_or_before_the_present() {
    let places = [
        (1, "raft"),
        (3, "raft"),
        (3, "paxos"),
        (3, "primary-backup"),
    ];
    for (hosts, policy) in places {
        simulate([0], |world| {
            begin(world, hosts, policy);
            for (round, delay) in (0..).zip([0, -1, -5_000, 1]) {
                set(world, 2 * round, 2_000, None);
                set(world, 2 * round + 1, delay, None);
                world.wait(SECOND);
                assert_eq!(state(world).pending.len(), 1, "a timer of {delay} ms fires");
                world.wait(SECOND * 2);
                assert_eq!(state(world).pending, [].into(), "a later timer fires");
            }
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_repeating_timer_makes_up_for_the_turns_of_an_outage() {
    simulate(0..2, |world| {
        begin(world, 3, "raft");
        set(world, 1, 0, Some(500));
        (1..=3).for_each(|host| world.lose_power(host));
        world.wait(SECOND * 60);
        world.heal();
        world.settle();
        world.wait(SECOND * 5);
        let state = state(world);
        let (next, _) = state.pending[&1];
        assert!(next.plus_millis(2_000) > state.time, "{state:?}");
        assert!(state.fired[&1] > 2 * 60, "{state:?}");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_wakeup_that_never_moves_is_named_costs_few_entries_and_stops_no_other_timer() {
    simulate([0], |world| {
        begin(world, 3, "raft");
        set(world, 1, 0, Some(0));
        world.wait(SECOND * 15);
        assert_eq!(findings(world), ["wakeup_stuck"]);

        let before = state(world).fired[&1];
        set(world, 2, 2_000, None);
        world.wait(SECOND * 5);
        let fired = state(world).fired;
        assert!(
            fired.contains_key(&2) && fired[&1] < before + 10,
            "{fired:?}"
        );

        set(world, 1, 0, None);
        world.wait(SECOND * 3);
        assert_eq!(findings(world), [""; 0]);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_write_asks_for_the_wakeup_once() {
    simulate([0], |world| {
        begin(world, 3, "raft");
        set(world, 0, 3_600_000, None);
        world.wait(SECOND);
        WAKEUPS.set(0);
        for name in 1..=20 {
            set(world, name, 3_600_000, None);
            world.wait(SECOND / 10);
        }
        assert_eq!(WAKEUPS.get(), 20);
    });
}
