//! The tables of a comparison that stand in the manual.

use quorate_load::comparison::Setting;
use quorate_load::manual::{publish, side_by_side};
use quorate_load::table::Table;

use super::contender::Contender;
use super::keys;
use super::plan::COST_CLIENTS;
use super::results::{Load, Results};
use super::summary::{COSTS, Figure, LATENCIES, RATE};

/// Publishes the origin of the results, and the first policy beside the other servers.
pub(crate) fn publish_all(results: &Results) {
    let origin = &results.about.origin;
    let mut table = Table::new(["commit", "date", "machine"]);
    let commit = format!("`{}`", origin.commit);
    table.row([commit, origin.date.clone(), origin.machine.words()]);
    publish("origin", &table);

    let cases = results.cases().into_iter();
    // An open loop prescribes the rate.
    let closed = cases.filter(|case| case.load.rate().is_none());
    let rates = closed.map(|case| (case.load, RATE));
    publish("servers", &beside_peers(results, rates));

    let [cpu, sent, _, to_disks] = COSTS;
    let busy = LATENCIES.into_iter().chain([cpu, sent, to_disks]);
    let mut costs: Vec<_> = busy.map(|it| (Load::Closed(COST_CLIENTS), it)).collect();
    if let Some(open) = results.cases().iter().find(|it| it.load.rate().is_some()) {
        costs.extend([(open.load, cpu), (open.load, sent)]);
    }
    costs.push((Load::Reads(COST_CLIENTS), sent));
    publish("costs", &beside_peers(results, costs));

    for part in &results.parts {
        let all = keys::comparison(&part.keys);
        let settings: Vec<_> = all.settings().iter().collect();
        if let Some(first) = settings.first() {
            let names: Vec<_> = first.rows.iter().map(|row| &*row.name).collect();
            publish("keys", &side_by_side(&settings, &names[..1], &names[1..]));
        }
    }
}

fn beside_peers(results: &Results, rows: impl IntoIterator<Item = (Load, Figure)>) -> Table {
    let setting = |(load, figure)| results.setting(results.usual(load), figure);
    let settings: Vec<Setting> = rows.into_iter().map(setting).collect();
    let peers = results.contenders.iter().filter(|it| it.policy().is_none());
    let peers: Vec<_> = peers.map(Contender::name).collect();
    side_by_side(
        &settings.iter().collect::<Vec<_>>(),
        &[&results.contenders[0].name()],
        &peers.iter().map(String::as_str).collect::<Vec<_>>(),
    )
}
