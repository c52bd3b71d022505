//! The tables of a comparison, on the terminal and on the page.

use quorate_load::Middle;

use super::contender::Contender;
use super::faults::words;
use super::parts::Printed;
use super::results::{Load, Results, Trial};
use super::summary::{Cell, cells, limits, over_trials, trials};
use crate::report::console::{Console, Tone};
use crate::report::numbers::{digits, time};
use crate::report::table::{Columns, Table};

/// Prints all tables.
pub(crate) fn print(results: &Results, console: Console) {
    let about = &results.about;
    let (members, payload) = (about.members, about.payload);
    println!("\n{}", about.machine.words());
    println!(
        "commit {}, {}, {:.1} minutes, {}",
        about.commit, about.date, about.minutes, about.command
    );
    let heading = |text: &str| println!("\n{}", console.paint(Tone::Strong, text));
    println!("\n{}", contenders(results));
    heading(&format!(
        "all measurements: medians of {} rounds, with {members} members and {payload} B unless stated otherwise",
        about.rounds
    ));
    println!("{}", rows(results, &cells(results)));
    println!(
        "latency in open loop counts from the planned start of a request, and is one minute if it failed; costs are the sum of all members"
    );
    heading("writes, unless reads are named");
    println!("{}", rates(results, &cells(results)));
    if let Some(limits) = limits(results) {
        println!(
            "limits of the host, shortest (median): write and fdatasync {:.0} ({:.0}, p99 {:.0}) µs, a round trip over \
             loopback {:.0} ({:.0}) µs",
            limits.sync.quickest_us,
            limits.sync.median_us,
            limits.sync.p99_us,
            limits.round_trip.quickest_us,
            limits.round_trip.median_us
        );
    }
    if !results.trials.is_empty() {
        heading(&format!(
            "faults, at {} requests a second: longest outage / time to recovery, in milliseconds",
            results.trials[0].rate
        ));
        println!("{}", outages(results));
        heading("lost writes and stale reads in the fault runs");
        println!("{}", losses(results));
    }
    for Printed { part, text } in &results.parts {
        heading(part.title());
        println!("{text}");
    }
    for line in &results.skipped {
        println!("{line}");
    }
    for trial in &results.trials {
        let name = results.contenders[trial.contender].name();
        for broken in &trial.broken {
            println!("{} {name}: {broken}", console.paint(Tone::Bad, "✗"));
        }
    }
}

/// Returns `true` if a cell has the usual number of members and bytes.
pub(crate) fn is_usual(results: &Results, cell: &Cell) -> bool {
    cell.members == results.about.members && cell.payload == results.about.payload
}

/// Returns microseconds as milliseconds, with as many digits as matter.
pub(crate) fn millis(us: u64) -> String {
    match us {
        0..10_000 => format!("{:.2}", us as f64 / 1e3),
        10_000..100_000 => format!("{:.1}", us as f64 / 1e3),
        _ => format!("{:.0}", us as f64 / 1e3),
    }
}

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

/// Returns the effect of each fault on each policy: medians of all runs, and in brackets the least and the most.
pub(crate) fn outages(results: &Results) -> Table {
    let events = &results.trials[0].events;
    let names = events.iter().map(|event| words(event.fault));
    let first = "outage / recovery, ms";
    let mut table = Table::new([first].into_iter().chain(names));
    let text = |middle: Option<Middle>| match middle {
        None => "never".to_owned(),
        Some(Middle {
            median,
            least,
            most,
        }) if most - least > 1.0 => format!("{median:.0} ({least:.0}–{most:.0})"),
        Some(middle) => format!("{:.0}", middle.median),
    };
    for (place, contender) in faulted(results) {
        let outcome = |event| {
            let outage = over_trials(results, place, event, |event| Some(event.outage_ms));
            let recovered = over_trials(results, place, event, |event| event.recovered_ms);
            format!("{} / {}", text(outage), text(recovered))
        };
        table.row(
            [contender.name()]
                .into_iter()
                .chain((0..events.len()).map(outcome)),
        );
    }
    table
}

/// Returns the lost writes and stale reads.
#[rustfmt::skip] // One column a line.
pub(crate) fn losses(results: &Results) -> Table {
    type Faulted<'a> = (usize, &'a Contender);
    let sum = |figure: fn(&Trial) -> u64| {
        move |(place, _): &Faulted| trials(results, *place).map(figure).sum::<u64>()
    };
    let worst = |(place, _): &Faulted| {
        let worst = trials(results, *place).map(|trial| trial.stale_ms);
        let worst = worst.fold(0.0, f64::max);
        if worst > 0.0 { time(worst * 1e3) } else { "-".to_owned() }
    };
    let broken = |(place, _): &Faulted| {
        let broken = trials(results, *place).flat_map(|trial| trial.broken.clone());
        broken.collect::<Vec<_>>().join("; ")
    };
    let table = Columns::new()
        .add("in the fault runs", |(_, contender): &Faulted| contender.name())
        .add("writes acknowledged", sum(|trial| trial.written))
        .add("lost", sum(|trial| trial.lost))
        .add("rejected, but applied", sum(|trial| trial.extra))
        .add("rejected", sum(|trial| trial.tally.refused))
        .add("unknown", sum(|trial| trial.tally.unknown))
        .add("reads", sum(|trial| trial.read))
        .add("stale", sum(|trial| trial.stale))
        .add("worst staleness", worst)
        .add("broken guarantees", broken)
        .table(faulted(results));
    table.with_alarms(&[2, 3, 9])
}

fn faulted(results: &Results) -> impl Iterator<Item = (usize, &Contender)> {
    let all = results.contenders.iter().enumerate();
    all.filter(|(place, _)| trials(results, *place).next().is_some())
}

/// Returns the latency of one client beside the `limit` of the host, in microseconds.
#[rustfmt::skip] // One column a line.
pub(crate) fn alone(results: &Results, cells: &[Cell], limit: f64) -> Table {
    let ratio = |us| format!("{:.1}", us as f64 / limit);
    let alone = |cell: &&Cell| cell.load == Load::Closed(1) && is_usual(results, cell);
    Columns::new()
        .add("contender", |cell: &&Cell| results.contenders[cell.contender].name())
        .add("p50, ms", latency(0.5))
        .add("p99, ms", latency(0.99))
        .add("p50 / limit", |cell| cell.latency.at(0.5).map(ratio).unwrap_or_default())
        .table(cells.iter().filter(alone))
}

/// Returns the measurements in which another server beats the first policy, with both figures.
#[rustfmt::skip] // One figure a line.
pub(crate) fn better_peers(results: &Results, cells: &[Cell]) -> Table {
    // Less is better in all but the rate, which an open loop prescribes.
    let figures = |cell: &Cell| [
        (if cell.load.reads() { "reads a second" } else { "writes a second" }, cell.load.rate().is_none().then_some(-cell.rate.median)),
        ("p50, µs", cell.latency.at(0.5).map(|us| us as f64)),
        ("p99, µs", cell.latency.at(0.99).map(|us| us as f64)),
        ("CPU, µs", Some(cell.cost.cpu_us)),
        ("sent, B", cell.cost.sent_bytes),
        ("to disks, B", cell.cost.disk_bytes),
    ];
    let (who, key) = (&results.contenders, |cell: &Cell| (cell.members, cell.payload, cell.load));
    let mut table = Table::new(["peer", "load", "better in", "the peer", &who[0].name()]);
    for peer in cells.iter().filter(|cell| who[cell.contender].policy().is_none()) {
        let own = cells.iter().filter(|own| own.contender == 0 && key(own) == key(peer));
        for ((what, ours), (_, theirs)) in own.flat_map(figures).zip(figures(peer)) {
            if let (Some(theirs), Some(ours)) = (theirs, ours) && theirs.round() < ours.round() {
                let [theirs, ours] = [theirs, ours].map(|figure| format!("{:.0}", figure.abs()));
                let load = format!("{}, {} B", peer.load.words(), peer.payload);
                table.row([who[peer.contender].name(), load, what.to_owned(), theirs, ours]);
            }
        }
    }
    table
}

/// Returns the rates of all contenders in closed loops, and how many times as many requests the first one answers as each peer.
pub(crate) fn rates(results: &Results, cells: &[Cell]) -> Table {
    let who = || results.contenders.iter().enumerate();
    let peers = || who().filter(|(_, one)| one.policy().is_none());
    let names = who().map(|(_, one)| one.name());
    let ratios = peers().map(|(_, one)| format!("first / {}", one.name()));
    let mut table = Table::new(
        ["a second".to_owned()]
            .into_iter()
            .chain(names)
            .chain(ratios),
    );
    let usual = || {
        cells
            .iter()
            .filter(|cell| is_usual(results, cell) && cell.load.rate().is_none())
    };
    for first in usual().filter(|cell| cell.contender == 0) {
        let text = |place, show: &dyn Fn(f64) -> String| {
            let cell = usual().find(|cell| (cell.contender, cell.load) == (place, first.load));
            cell.map(|cell| show(cell.rate.median)).unwrap_or_default()
        };
        let rates = who().map(|(place, _)| text(place, &|rate| format!("{rate:.0}")));
        let ratios = peers()
            .map(|(place, _)| text(place, &|rate| format!("{:.2}", first.rate.median / rate)));
        table.row([first.load.words()].into_iter().chain(rates).chain(ratios));
    }
    table
}

/// Returns all cells.
#[rustfmt::skip] // One column a line.
pub(crate) fn rows(results: &Results, cells: &[Cell]) -> Table {
    let who = |cell: &&Cell| &results.contenders[cell.contender];
    let sent = |cell: &&Cell| cell.cost.sent_bytes.map(|bytes| format!("{bytes:.0}"));
    let written = |cell: &&Cell| cell.cost.disk_bytes.map(|bytes| format!("{bytes:.0}"));
    let table = Columns::new()
        .add("contender", move |cell| who(cell).name())
        .add("durability", move |cell| who(cell).durability())
        .add("mode", move |cell| who(cell).strategy())
        .add("members", |cell| cell.members)
        .add("value, B", |cell| cell.payload)
        .add("load", |cell| cell.load.words())
        .add("a second", |cell| format!("{:.0}", cell.rate.median))
        .add("spread", |cell| format!("{:.0} %", cell.rate.spread() * 100.0))
        .add("p50, ms", latency(0.5))
        .add("p99", latency(0.99))
        .add("p99.9", latency(0.999))
        .add("max", latency(1.0))
        .add("failed", |cell| cell.failed)
        .add("CPU, µs", |cell| format!("{:.0}", cell.cost.cpu_us))
        .add("sent, B", move |cell| sent(cell).unwrap_or_default())
        .add("messages", |cell| cell.cost.messages.map(digits).unwrap_or_default())
        .add("to disks, B", move |cell| written(cell).unwrap_or_default())
        .table(cells);
    table.with_alarms(&[12])
}

/// Returns a function that returns a latency in milliseconds.
fn latency(quantile: f64) -> impl Fn(&&Cell) -> String {
    move |cell| cell.latency.at(quantile).map(millis).unwrap_or_default()
}
