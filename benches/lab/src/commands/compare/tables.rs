//! The tables of a comparison, on the terminal and on the page.

use quorate_load::comparison::{Comparison, Row, Setting, Unit};
use quorate_load::pauses::Pauses;
use quorate_load::raw::Limits;
use quorate_load::table::{Columns, Table, digits};

use super::contender::Contender;
use super::results::{Event, Load, Results, Trial};
use super::summary::{COSTS, Cell, Figure, LATENCIES, RATE};
use crate::report::numbers::time;

/// A contender and its fault runs.
type Faulted<'a> = (&'a Contender, Vec<&'a Trial>);

/// Returns the contenders and their promises.
#[rustfmt::skip] // One column a line.
pub(crate) fn contenders(results: &Results) -> Table {
    Columns::new()
        .add("contender", |contender: &&Contender| contender.name())
        .add("durability", |contender| contender.durability())
        .add("mode", |contender| contender.strategy())
        .add("a write is acknowledged when on", |contender| contender.acknowledgement())
        .add("simulator", |contender| contender.standing().words())
        .table(&results.contenders)
}

/// Returns the effect of each fault on each policy. A run is a round.
pub(crate) fn outages(results: &Results) -> Comparison {
    let mut table = Comparison::default();
    for (place, event) in results.trials[0].events.iter().enumerate() {
        let mut push = |unit, figure: fn(&Event) -> f64| {
            let row = |(contender, runs): Faulted| {
                let runs = runs.iter().map(|run| Some(figure(run.events.get(place)?)));
                Some(Row::new(contender.name(), runs.collect::<Option<_>>()?))
            };
            let rows = faulted(results).filter_map(row).collect();
            table.push(event.fault.words().heading, Unit::Time(unit), rows);
        };
        push("outage, ms", |it| it.outage_ms);
        push("recovery, ms", |it| {
            it.recovered_ms.unwrap_or(f64::INFINITY)
        });
    }
    table
}

/// Returns the lost writes and stale reads.
#[rustfmt::skip] // One column a line.
pub(crate) fn losses(results: &Results) -> Table {
    let sum = |figure: fn(&Trial) -> u64| move |(_, runs): &Faulted| runs.iter().copied().map(figure).sum::<u64>();
    let worst = |(_, runs): &Faulted| {
        let worst = runs.iter().map(|trial| trial.stale_ms).fold(0.0, f64::max);
        if worst > 0.0 { time(worst * 1e3) } else { "-".to_owned() }
    };
    let broken = |(_, runs): &Faulted| {
        let broken = runs.iter().flat_map(|trial| trial.broken.clone());
        broken.collect::<Vec<_>>().join("; ")
    };
    Columns::new()
        .add("in the fault runs", |(contender, _): &Faulted| contender.name())
        .add("writes acknowledged", sum(|trial| trial.written))
        .add("lost", sum(|trial| trial.lost))
        .add("rejected, but applied", sum(|trial| trial.extra))
        .add("rejected", sum(|trial| trial.tally.refused))
        .add("unknown", sum(|trial| trial.tally.unknown))
        .add("reads", sum(|trial| trial.read))
        .add("stale", sum(|trial| trial.stale))
        .add("worst staleness", worst)
        .add("broken guarantees", broken)
        .table(faulted(results))
}

fn faulted(results: &Results) -> impl Iterator<Item = Faulted<'_>> {
    let all = results
        .contenders
        .iter()
        .enumerate()
        .map(|(place, contender)| {
            let runs = results.trials.iter().filter(|it| it.contender == place);
            (contender, runs.collect::<Vec<_>>())
        });
    all.filter(|(_, runs)| !runs.is_empty())
}

/// Returns the latency of one client beside the limit of the host in the same rounds.
pub(crate) fn alone(results: &Results) -> Comparison {
    let limit = |it: &Limits| it.sync.quickest_us + it.round_trip.quickest_us;
    let limit = Row::new("the limit", results.limits.iter().map(limit).collect());
    let mut setting = results.setting(results.usual(Load::Closed(1)), LATENCIES[0]);
    setting.rows.insert(0, limit);
    Comparison::from_iter([setting])
}

/// Returns the figures in which another server beats the first policy, beside those of that policy.
pub(crate) fn better_peers(results: &Results) -> Comparison {
    let peers = results.contenders.iter().filter(|it| it.policy().is_none());
    let peers: Vec<_> = peers.map(Contender::name).collect();
    let settings = results.cases().into_iter().flat_map(|case| {
        // An open loop prescribes the rate.
        let rate = case.load.rate().is_none().then_some(RATE);
        let figures = rate.into_iter().chain(LATENCIES).chain(COSTS);
        figures.map(move |figure| results.setting(case, figure))
    });
    let only_better = |mut setting: Setting| {
        if setting.distorted_by().is_some() {
            return None;
        }
        let first = setting
            .rows
            .first()
            .filter(|it| !peers.contains(&it.name))?;
        let is_better =
            |row: &Row| peers.contains(&row.name) && setting.speed(row, first).value() > 1.0;
        let better: Vec<_> = setting.rows.iter().map(is_better).collect();
        let mut kept = [true].into_iter().chain(better.into_iter().skip(1));
        setting.rows.retain(|_| kept.next() == Some(true));
        (setting.rows.len() > 1).then_some(setting)
    };
    settings.filter_map(only_better).collect()
}

/// Returns all cells.
#[rustfmt::skip] // One column a line.
pub(crate) fn rows(results: &Results) -> Table {
    let median = |figure: Figure| move |cell: &Cell| cell.median(figure).map_or_default(digits);
    let latency = |quantile| move |cell: &Cell| cell.latency(quantile).map_or_default(|us| digits(us / 1e3));
    let columns = Columns::new()
        .add("load", |cell: &Cell| cell.case.load.words())
        .add("members", |cell| cell.case.members)
        .add("value, B", |cell| cell.case.payload)
        .add("contender", |cell| cell.contender.name())
        .add("a second", median(RATE))
        .add("p50, ms", latency(0.5))
        .add("p99", latency(0.99))
        .add("p99.9", latency(0.999))
        .add("max", latency(1.0))
        .add("pauses", |cell| {
            let pauses: Pauses = cell.rounds.iter().map(|round| round.pauses).sum();
            if pauses.is_empty() { String::new() } else { pauses.to_string() }
        })
        .add("failed", |cell| cell.rounds.iter().map(|round| round.measured.tally.failed()).sum::<u64>());
    let columns = COSTS.into_iter().fold(columns, |all, cost| all.add(cost.0.name(), median(cost)));
    columns.table(results.cases().into_iter().flat_map(|case| results.cells(case)))
}
