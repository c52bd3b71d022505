//! Coverage of the catalog's rules on two operations at once.
//!
//! A refused order leaves no trace in the catalog. So each committed order is applied once more, to
//! a copy of the catalog that it has met.

use quorate_core::{Committed, NodeId, Timestamp, decode_command};
use quorate_placement::{Catalog, HostState, Log, LogId, Order};

use crate::world::World;

/// Marks the races among the orders that the log of the catalog has just committed.
pub(super) fn mark(world: &mut World<'_>, run: &Committed) {
    let cluster = world.cluster();
    if run.first != cluster.truth_at.next() {
        return;
    }
    let mut catalog = Catalog::clone(&cluster.truth);
    let commands = run.batch.commands();
    let orders = commands.filter_map(|(_, command)| decode_command::<Vec<Order>>(command));
    for order in orders.flatten() {
        let if_taken = race_of_taken(&catalog, &order);
        let if_refused = race_of_refused(&catalog, &order);
        let is_accepted = catalog.apply(Timestamp::ZERO, order).is_ok();
        if let Some(race) = if is_accepted { if_taken } else { if_refused } {
            world.trace.mark(race);
        }
    }
}

/// Operation that is under way in a log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Activity {
    Restore,
    Move,
    /// A change of the policy that can still be undone.
    PlannedSeal,
    Seal,
}

fn activity(catalog: &Catalog, id: LogId) -> Option<Activity> {
    let log = catalog.logs.get(&id)?;
    if log.is_restoring {
        Some(Activity::Restore)
    } else if catalog.is_sealing(log) {
        Some(Activity::Seal)
    } else if catalog.switch_of(log).is_some() {
        Some(Activity::PlannedSeal)
    } else {
        log.change.map(|_| Activity::Move)
    }
}

fn is_being_replaced(catalog: &Catalog, id: LogId) -> bool {
    catalog.all_logs().any(|(_, log)| log.replaces == Some(id))
}

/// Names the race that `catalog` decides if it takes this order.
fn race_of_taken(catalog: &Catalog, order: &Order) -> Option<&'static str> {
    Some(match order {
        Order::SetPolicy(id, _) => match activity(catalog, *id)? {
            Activity::Restore => "race: a policy met a restore",
            Activity::Move => "race: a policy met a move",
            Activity::PlannedSeal => "race: a policy met a planned seal",
            Activity::Seal => "race: a policy met a seal",
        },
        Order::Move(id, _) | Order::Copies(id, _) => match activity(catalog, *id)? {
            Activity::Restore => "race: a move met a restore",
            Activity::Move => "race: a move met a move",
            Activity::PlannedSeal => "race: a move met a planned seal",
            Activity::Seal => "race: a move met a seal",
        },
        Order::Drop(id) if is_being_replaced(catalog, *id) => {
            "race: a log was dropped with its replacement"
        }
        Order::Drop(id) => match activity(catalog, *id)? {
            Activity::Restore => "race: a drop met a restore",
            Activity::Move => "race: a drop met a move",
            Activity::PlannedSeal | Activity::Seal => "race: a drop met a change of the policy",
        },
        Order::Release(id) => match activity(catalog, catalog.logs.get(id)?.replaces?)? {
            Activity::Restore => return None,
            Activity::Move => "race: a restore ended a move",
            Activity::PlannedSeal | Activity::Seal => {
                "race: a restore ended a change of the policy"
            }
        },
        Order::Undo(number, _) if catalog.changes.get(number)?.policy.is_some() => {
            "race: a planned seal gave way"
        }
        Order::Change { log, hosts, .. } => {
            let readers = &catalog.logs.get(log)?.readers;
            let promotes = hosts.iter().any(|host| readers.contains(host));
            promotes.then_some("race: a move took a read copy")?
        }
        Order::Host(host, HostState::Active) => {
            let is_leaving = catalog.state_of(*host) == HostState::Leaving;
            is_leaving.then_some("race: a removal was taken back")?
        }
        Order::Host(host, _) => {
            let mut logs = catalog.all_logs();
            logs.find_map(|(_, log)| race_of_drain(catalog, log, *host))?
        }
        _ => return None,
    })
}

fn race_of_drain(catalog: &Catalog, log: &Log, host: NodeId) -> Option<&'static str> {
    if log.restorer() == Some(host) {
        Some("race: a drain met a restore")
    } else if log.hosts.contains(&host) {
        let switch = catalog.switch_of(log);
        switch.map(|_| "race: a drain met a change of the policy")
    } else {
        let is_next = catalog.next_hosts(log).contains(&host);
        is_next.then_some("race: a drain ended a move")
    }
}

/// Names the race that `catalog` decides if it refuses this order.
fn race_of_refused(catalog: &Catalog, order: &Order) -> Option<&'static str> {
    Some(match order {
        Order::CreateReplacement { former, .. } if is_being_replaced(catalog, *former) => {
            "race: a second restore was refused"
        }
        Order::Undo(number, _) if catalog.changes.get(number)?.is_sealing() => {
            "race: a seal could not be undone"
        }
        Order::Change { .. } => "race: a move was planned too late",
        Order::Finish(..) => "race: a move was finished too late",
        Order::Settle { .. } => "race: a log was settled too late",
        Order::Seal { .. } => "race: a seal was ordered too late",
        Order::Readers { .. } => "race: read copies were placed too late",
        Order::Release(_) => "race: a restore was released too late",
        Order::Remove(_) => "race: a host was removed too late",
        _ => return None,
    })
}
