//! Orders for read copies and for other modes, and the checks that the cluster follows them.

use quorate_core::{NodeId, Policy, ReplicationMode, Rng};
use quorate_placement::{Catalog, Log, Order, ReadCopies};

use super::operator::one_of;

/// Draws such an order for one of the logs.
pub(super) fn draw_order(rng: &mut Rng, truth: &Catalog) -> Option<Order> {
    use ReplicationMode::{Auto, Mixed, Pull, Push};

    let (id, log) = one_of(rng, &truth.all_logs().collect::<Vec<_>>())?;
    if rng.one_in(3) {
        let strategy = one_of(rng, &[Push, Pull, Mixed, Auto])?;
        return Some(Order::SetPolicy(
            id,
            Policy {
                strategy,
                ..log.policy
            },
        ));
    }
    let zone = truth.zone_of(one_of(rng, &truth.active().collect::<Vec<_>>())?);
    let wanted = ReadCopies::default()
        .anywhere(rng.below(2) as usize)
        .in_zone(zone, rng.below(2) as usize);
    Some(Order::ReadCopies {
        log: id,
        wanted,
        is_first: false,
    })
}

/// Returns `true` if each wanted read copy of a log can have another one of these `hosts`.
pub(super) fn suffice(
    truth: &Catalog,
    log: &Log,
    mut hosts: Vec<NodeId>,
    usable: &[NodeId],
) -> bool {
    hosts.retain(|host| !log.hosts.contains(host));
    log.read_copies
        .iter()
        .flat_map(ReadCopies::zones)
        .all(|zone| {
            let fits = |host: &NodeId| zone.is_none_or(|zone| zone == truth.zone_of(*host));
            let has_only_voters = zone.is_some()
                && log.hosts.iter().any(fits)
                && usable
                    .iter()
                    .all(|host| !fits(host) || log.hosts.contains(host));
            let host = hosts.iter().position(fits).map(|place| hosts.remove(place));
            log.copies > 1 && (host.is_some() || has_only_voters)
        })
}

/// Checks that a log has its read copies, and no more.
pub(super) fn check_goal(truth: &Catalog, log: &Log, usable: &[NodeId]) -> Result<(), String> {
    let wanted = log.read_copies.iter().flat_map(ReadCopies::zones).count();
    if log.readers.len() > wanted || !suffice(truth, log, log.readers.clone(), usable) {
        return Err("does not have the wanted read copies".to_owned());
    }
    Ok(())
}
