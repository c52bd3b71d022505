//! Operations that aim at one log and its hosts, so that they meet each other.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::Rng;
use quorate_placement::{Catalog, HostState, Log, LogId, Order, ReadCopies};

use super::driver::KIND;
use super::operator::{one_of, some_of};
use super::overlap::{Act, try_order};
use super::restores::Restores;
use super::script::Cue;
use super::switches::draw_policy;
use crate::checker::Verdict;
use crate::world::World;

/// Kind of an operator's order. Its details are drawn when it begins.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Move,
    Copies,
    ReadCopies,
    Lead,
    Policy,
    /// Takes back the open move or change of the policy.
    Cancel,
    Restore,
    Drop,
    Drain,
    Removal,
    /// Takes back a drain or a removal.
    Activate,
    Voters,
}

impl Operation {
    /// Draws the cues of an operation, and of the operation that takes it back if there is one.
    pub(super) fn draw_scene(rng: &mut Rng) -> Vec<Cue> {
        let first = match rng.below(24) {
            0..=4 => Self::Move,
            5 | 6 => Self::Copies,
            7 | 8 => Self::ReadCopies,
            9 => Self::Lead,
            10..=14 => Self::Policy,
            15..=17 => Self::Restore,
            18 | 19 => Self::Drop,
            20 | 21 => Self::Drain,
            22 => Self::Removal,
            _ => Self::Voters,
        };
        let (second, seconds) = match first {
            Self::Move | Self::Policy if rng.one_in(3) => (Self::Cancel, 1),
            Self::Drain | Self::Removal if !rng.one_in(4) => (Self::Activate, 4),
            _ => return vec![first.cue()],
        };
        let pause = rng.duration(Duration::ZERO, Duration::from_secs(seconds));
        vec![first.cue(), Cue::Wait(pause), second.cue()]
    }

    const fn cue(self) -> Cue {
        Cue::Act(Act::Operation(self))
    }

    /// Gives the order for the log `name`, or creates that log again after a drop.
    pub(super) fn begin(self, world: &mut World<'_>, name: &str) -> Verdict {
        let rng = &mut world.rng.fork();
        let truth = Arc::clone(&world.cluster().truth);
        let replacement = truth.find(&Log::name_of_replacement(name));
        let Some((id, log)) = replacement.filter(|_| rng.one_in(3)).or(truth.find(name)) else {
            let Order::Create { spec, .. } = world.draw_log(rng) else {
                unreachable!("it draws a new log");
            };
            return try_order(world, Order::create(name, KIND, spec));
        };
        if matches!(self, Self::Restore)
            && let Some(host) = world.any_confirmed()
        {
            return Restores::begin(world, host, rng, Some((id, log)));
        }
        let order = self.draw_order(rng, &truth, id, log);
        order.map_or(Ok(()), |order| try_order(world, order))
    }

    fn draw_order(self, rng: &mut Rng, truth: &Catalog, id: LogId, log: &Log) -> Option<Order> {
        let involved = [
            &log.hosts,
            truth.next_hosts(log),
            &log.wanted_hosts,
            &log.readers,
        ];
        let host = one_of(rng, &involved.concat());
        let copies = one_of(rng, &[1, 2, 3, 3, 3, 4])?;
        Some(match self {
            Self::Move => Order::Move(id, some_of(rng, truth.active().collect(), copies)),
            Self::Copies => Order::Copies(id, copies as u64),
            Self::ReadCopies => Order::ReadCopies {
                log: id,
                wanted: ReadCopies::default().anywhere(rng.below(2) as usize),
                is_first: false,
            },
            Self::Lead => Order::Lead(id, host?),
            Self::Policy => Order::SetPolicy(id, draw_policy(rng)),
            Self::Cancel if log.wanted_policy.is_some() && rng.one_in(2) => {
                Order::SetPolicy(id, log.policy)
            }
            Self::Cancel => Order::Undo(log.change?, "cancelled".to_owned()),
            Self::Restore => return None,
            Self::Drop => Order::Drop(id),
            Self::Drain => Order::Host(host?, HostState::Draining),
            Self::Removal => Order::Host(host?, HostState::Leaving),
            Self::Activate => {
                let inactive = truth
                    .members()
                    .filter(|(_, host)| host.state != HostState::Active);
                let (host, _) = one_of(rng, &inactive.collect::<Vec<_>>())?;
                Order::Host(host, HostState::Active)
            }
            Self::Voters => Order::Voters(one_of(rng, &[1, 3, 3, 5])?),
        })
    }
}
