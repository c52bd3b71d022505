//! A program whose one type behaves as two versions moves to a type for each.

use quorate::simulation::{Simulation, simulate};
use quorate::{ApplyContext, ClusterConfig, Encoding, Queryable, TypedStateMachine};
use serde::{Deserialize, Serialize};

use super::{create, install, roll_out, start, switch, wait_until_former_can_go};

/// Sum to which each command adds the version in force.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum<const VERSION: u16> {
    sum: u64,
    #[serde(default)]
    is_switched: bool,
}

impl<const VERSION: u16> TypedStateMachine for Sum<VERSION> {
    type Command = ();
    type Reply = u64;

    const VERSION: u16 = VERSION;
    const ENCODING: Encoding = Encoding::Cbor;

    fn apply(&mut self, _: ApplyContext, (): ()) -> u64 {
        self.sum += u64::from(VERSION);
        self.sum
    }
}

impl<const VERSION: u16> Queryable for Sum<VERSION> {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.sum
    }
}

/// Versions 1 and 2 of that sum.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Hooked {
    sum: u64,
    is_switched: bool,
}

impl TypedStateMachine for Hooked {
    type Command = ();
    type Reply = u64;

    const VERSION: u16 = 2;
    const ENCODING: Encoding = Encoding::Cbor;

    fn apply(&mut self, _: ApplyContext, (): ()) -> u64 {
        self.sum += u64::from(self.version_in_force());
        self.sum
    }

    fn version_in_force(&self) -> u16 {
        1 + u16::from(self.is_switched)
    }

    fn on_switch(&mut self, _: ApplyContext, _: u16) {
        self.is_switched = true;
    }
}

impl Queryable for Hooked {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.sum
    }
}

fn hooked(config: ClusterConfig) -> ClusterConfig {
    config.machine("sum", Hooked::default)
}

fn add<S: Queryable<Command = (), Reply = u64>>(world: &mut Simulation, host: u64) -> u64 {
    world.on(host, async |cluster| {
        Ok(create::<S>(&cluster, "a").await?.execute(&()).await?.reply)
    })
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_former_type_may_have_hooks_and_a_switch_of_its_own_ahead() {
    simulate(0..1, |world| {
        start(world, hooked);
        assert_eq!(add::<Hooked>(world, 1), 1);
        roll_out(world, |config| {
            config.machine("sum", Sum::<3>::default).after::<Hooked>()
        });
        assert_eq!(add::<Sum<3>>(world, 1), 2);
        switch::<Sum<3>>(world);
        assert_eq!(add::<Sum<3>>(world, 1), 5);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn hooks_can_go_after_their_switch_without_a_further_version() {
    fn split(config: ClusterConfig) -> ClusterConfig {
        let convert = |Sum { sum, .. }: Sum<1>| Sum::<2> {
            sum,
            is_switched: true,
        };
        let config = config.machine("sum", Sum::<2>::default);
        config.after::<Sum<1>>().converted_by(convert)
    }

    simulate(0..1, |world| {
        start(world, hooked);
        assert_eq!(add::<Hooked>(world, 1), 1);
        switch::<Hooked>(world);
        assert_eq!(add::<Hooked>(world, 1), 3);
        // Without a snapshot, it applies the commands on both sides of that switch again.
        world.crash(1);
        install(world, 1, split);
        world.settle();
        assert_eq!((add::<Sum<2>>(world, 1), add::<Hooked>(world, 2)), (5, 7));
        roll_out(world, split);
        switch::<Sum<2>>(world);
        wait_until_former_can_go(world);
        roll_out(world, |config| config.machine("sum", Sum::<2>::default));
        assert_eq!(add::<Sum<2>>(world, 3), 9);
    });
}
