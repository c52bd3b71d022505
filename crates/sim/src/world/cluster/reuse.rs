//! An operator who starts a removed host again under its id: on its old disk, then on an empty one.

use std::time::Duration;

use quorate_placement::{Catalog, HostState, Order, Settings};

use crate::checker::{Verdict, Violation};
use crate::world::{World, id, index};

/// Progress of that operator with one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reuse {
    #[default]
    NotTried,
    OldDisk,
    /// It has started with the setting, and without a catalog.
    EmptyDisk,
}

impl Reuse {
    /// Notes a start of the host, and completes its settings.
    pub(super) fn on_start(&mut self, is_empty: bool, settings: &mut Settings) {
        if *self == Self::NotTried {
            return;
        } else if is_empty {
            *self = Self::EmptyDisk;
        }
        settings.reuses_id = true;
        // It may be the only seed, and cut off from its cluster.
        settings.awaits_init = true;
    }
}

/// Takes the next step for a host that was told to end.
pub(super) fn on_end(world: &mut World<'_>, member: usize) {
    let cluster = world.cluster();
    let is_removed = cluster.truth.state_of(id(member)) == HostState::Removed;
    // Scenes rely on the hosts that they have found.
    if !is_removed || cluster.lacks_name(member) || cluster.script.is_in_scene() {
        return;
    }
    let reuse = cluster.places[member].reuse;
    match reuse {
        Reuse::NotTried if !world.rng.one_in(3) => {
            world.cluster_mut().places[member].reuse = Reuse::OldDisk;
            world.mount(world.places[member]);
        }
        Reuse::OldDisk => world.lose_disk(member, Duration::ZERO),
        Reuse::NotTried | Reuse::EmptyDisk => {}
    }
}

/// Checks an order of a keeper.
pub(super) fn check_order(world: &World<'_>, order: &Order) -> Verdict {
    match order {
        Order::Add(host, _) if world.cluster().places[index(*host)].reuse != Reuse::EmptyDisk => {
            let invariant = "only an empty disk that asks gets a removed id (G7)";
            Err(Violation::new(invariant, format!("host {host}")))
        }
        _ => Ok(()),
    }
}

/// Notes the hosts that have got their ids back since the `former` catalog.
pub(super) fn note_returns(world: &mut World<'_>, former: &Catalog) {
    let cluster = world.cluster();
    let has_returned = cluster.truth.active().any(|host| {
        former.state_of(host) == HostState::Removed
            && cluster.places[index(host)].reuse == Reuse::EmptyDisk
    });
    if has_returned {
        world.trace.mark("an empty disk joined under a removed id");
    }
}
