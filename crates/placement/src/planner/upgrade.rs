//! The steps to later versions of the catalog and of state machines.

use quorate_core::Configuration;

use crate::catalog::Order;
use crate::view::View;

/// Puts the latest version of the catalog in force once all hosts are heard. `members` are those of
/// the catalog's log, which has its founders before the catalog lists them.
pub(super) fn switch_catalog(view: &View<'_>, members: &Configuration, orders: &mut Vec<Order>) {
    let logged = members.members().iter().map(|member| member.id);
    let hosts = view.catalog.members().map(|(id, _)| id).chain(logged);
    // A host whose release cannot read version 3 is refused, and so looks silent.
    let known = hosts.map(|host| Some(view.heard.report(host)?.details.catalog_version));
    let Some(known_to_all) = known.min().flatten() else {
        return;
    };
    if !view.catalog.is_upgraded {
        orders.push(Order::Upgrade);
    }
    // A program that embeds the catalog has formats of its own, and finds no log by its policy.
    if view.settings.is_embedded {
        return;
    }
    if !view.catalog.remembers_policies {
        orders.push(Order::RememberPolicies);
    }
    if !view.catalog.is_fourth && known_to_all >= 4 {
        orders.push(Order::UpgradeToFourth);
    }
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
