//! The steps to version 2 of the catalog, and to later versions of state machines.

use quorate_core::Configuration;

use crate::catalog::Order;
use crate::view::View;

/// Returns `true` if the catalog has version 1, and all hosts know version 2. `members` are those of
/// the catalog's log, which has its founders before the catalog lists them.
pub(super) fn is_due(view: &View<'_>, members: &Configuration) -> bool {
    let logged = members.members().iter().map(|member| member.id);
    let mut hosts = view.catalog.members().map(|(id, _)| id).chain(logged);
    // A silent host may be on its way back to an older program.
    let is_current = |id| view.heard.report(id).is_some() && view.heard.is_current(id);
    !view.catalog.is_upgraded && hosts.all(is_current)
}

/// Puts the wanted versions in force that all hosts have.
pub(super) fn switch_machines(view: &View<'_>, orders: &mut Vec<Order>) {
    for (kind, versions) in &view.catalog.versions {
        let wanted = versions.wanted;
        if wanted > versions.in_force && view.hosts_without(kind, wanted).is_empty() {
            orders.push(Order::SwitchVersion(kind.clone(), wanted));
        }
    }
}
