//! The tables of a comparison, on the terminal and on the page.

use quorate_load::rounds::{LEGEND, Ratio, median};
use quorate_load::table::{Columns, Table};

use super::contender::Contender;
use super::parts::Printed;
use super::results::{Event, Load, Results, Trial};
use super::summary::{CPU, Cell, DISK, Figure, MESSAGES, RATE, SENT};
use super::summary::{cells, limits, over_trials, trials};
use crate::report::console::{Console, Tone};
use crate::report::numbers::{digits, time};

/// Columns in which anything but zero is a failure.
pub(crate) const ALARMS: [&str; 4] = [
    "lost",
    "rejected, but applied",
    "broken guarantees",
    "failed",
];

/// Prints all tables.
pub(crate) fn print(results: &Results, console: Console) {
    let (about, origin) = (&results.about, &results.about.origin);
    let (members, payload) = (about.members, about.payload);
    println!("\n{}", origin.machine.words());
    println!(
        "commit {}, {}, {:.1} minutes, {}",
        origin.commit, origin.date, about.minutes, origin.command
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
    println!("{}\n{LEGEND}", rates(results, &cells(results)));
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
            "faults, at {} requests a second",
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

/// Returns the effect of each fault on each policy: medians of all runs.
#[rustfmt::skip] // One column a line.
pub(crate) fn outages(results: &Results) -> Table {
    let events = &results.trials[0].events;
    let outages = |event, place| over_trials(results, place, event, |event| Some(event.outage_ms));
    let ms = |figure: fn(&Event) -> Option<f64>| move |&(event, place): &(usize, usize)| {
        let runs = over_trials(results, place, event, figure);
        runs.map_or("never".to_owned(), |runs| format!("{:.0}", median(&runs)))
    };
    let ratio = |&(event, place): &(usize, usize)| match (outages(event, place), outages(event, 0)) {
        (Some(own), Some(first)) if place > 0 => Ratio::of(&own, &first).describe("longer", "shorter"),
        _ => String::new(),
    };
    Columns::new()
        .add("fault", |&(event, _): &(usize, usize)| events[event].fault.words().heading)
        .add("contender", |&(_, place)| results.contenders[place].name())
        .add("outage, ms", ms(|event| Some(event.outage_ms)))
        .add("against the first", ratio)
        .add("recovery, ms", ms(|event| event.recovered_ms))
        .table((0..events.len()).flat_map(|event| faulted(results).map(move |(place, _)| (event, place))))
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
    Columns::new()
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
        .table(faulted(results))
}

fn faulted(results: &Results) -> impl Iterator<Item = (usize, &Contender)> {
    let all = results.contenders.iter().enumerate();
    all.filter(|(place, _)| trials(results, *place).next().is_some())
}

/// Returns the latency of one client beside the limit of the host in the same rounds.
#[rustfmt::skip] // One column a line.
pub(crate) fn alone(results: &Results, cells: &[Cell]) -> Table {
    let ratio = |cell: &&Cell| {
        let pairs = cell.rounds.iter().filter_map(|round| {
            let limits = results.limits.get(round.round as usize)?;
            Some((round.measured.latency.at(0.5)? as f64, limits.sync.quickest_us + limits.round_trip.quickest_us))
        });
        let (own, limit): (Vec<_>, Vec<_>) = pairs.unzip();
        Ratio::of(&own, &limit)
    };
    let alone = |cell: &&Cell| cell.load == Load::Closed(1) && is_usual(results, cell);
    Columns::new()
        .add("contender", |cell: &&Cell| results.contenders[cell.contender].name())
        .add("p50, ms", latency(0.5))
        .add("p99, ms", latency(0.99))
        .add("p50 / limit", ratio)
        .table(cells.iter().filter(alone))
}

/// Returns the measurements in which another server beats the first policy, with both figures.
#[rustfmt::skip] // One figure a line.
pub(crate) fn better_peers(results: &Results, cells: &[Cell]) -> Table {
    let who = &results.contenders;
    let mut table = Table::new(["peer", "load", "better in", "the peer", &who[0].name(), "ratio"]);
    for peer in cells.iter().filter(|cell| who[cell.contender].policy().is_none()) {
        // Less is better in all but the rate, which an open loop prescribes.
        let figures: [(&str, Figure, bool); 6] = [
            (if peer.load.reads() { "reads a second" } else { "writes a second" }, RATE, true),
            ("p50, µs", |round| round.measured.latency.at(0.5).map(|us| us as f64), false),
            ("p99, µs", |round| round.measured.latency.at(0.99).map(|us| us as f64), false),
            ("CPU, µs", CPU, false),
            ("sent, B", SENT, false),
            ("to disks, B", DISK, false),
        ];
        for (what, figure, more) in figures.into_iter().skip(peer.load.rate().is_some().into()) {
            let (Some(theirs), Some(ours)) = (peer.median(figure), peer.median_of_first(figure)) else { continue };
            if if more { theirs.round() > ours.round() } else { theirs.round() < ours.round() } {
                let ratio = peer.ratio(figure).map(|ratio| ratio.describe("more", "less")).unwrap_or_default();
                let load = format!("{}, {} B", peer.load.words(), peer.payload);
                table.row([&who[peer.contender].name(), &load, what, &format!("{theirs:.0}"), &format!("{ours:.0}"), &ratio]);
            }
        }
    }
    table
}

/// Returns the rates of all contenders in closed loops, load by load.
#[rustfmt::skip] // One column a line.
pub(crate) fn rates(results: &Results, cells: &[Cell]) -> Table {
    let usual = || cells.iter().filter(|cell| is_usual(results, cell) && cell.load.rate().is_none());
    let loads = usual().filter(|cell| cell.contender == 0).map(|cell| cell.load);
    Columns::new()
        .add("load", |cell: &&Cell| cell.load.words())
        .add("contender", |cell| results.contenders[cell.contender].name())
        .add("a second", whole(RATE))
        .add("against the first", |cell| cell.ratio(RATE).map(|ratio| ratio.describe_rates()).unwrap_or_default())
        .table(loads.flat_map(|load| usual().filter(move |cell| cell.load == load)))
}

/// Returns all cells.
#[rustfmt::skip] // One column a line.
pub(crate) fn rows(results: &Results, cells: &[Cell]) -> Table {
    let who = |cell: &&Cell| &results.contenders[cell.contender];
    Columns::new()
        .add("contender", move |cell| who(cell).name())
        .add("durability", move |cell| who(cell).durability())
        .add("mode", move |cell| who(cell).strategy())
        .add("members", |cell| cell.members)
        .add("value, B", |cell| cell.payload)
        .add("load", |cell| cell.load.words())
        .add("a second", whole(RATE))
        .add("against the first", |cell| cell.ratio(RATE).map(|ratio| ratio.to_string()).unwrap_or_default())
        .add("p50, ms", latency(0.5))
        .add("p99", latency(0.99))
        .add("p99.9", latency(0.999))
        .add("max", latency(1.0))
        .add("failed", |cell| cell.rounds.iter().map(|round| round.measured.tally.failed()).sum::<u64>())
        .add("CPU, µs", whole(CPU))
        .add("sent, B", whole(SENT))
        .add("messages", |cell| cell.median(MESSAGES).map(digits).unwrap_or_default())
        .add("to disks, B", whole(DISK))
        .table(cells)
}

/// Returns a function that returns the median of a figure as a whole number.
fn whole(figure: Figure) -> impl Fn(&&Cell) -> String {
    move |cell| {
        cell.median(figure)
            .map_or_else(String::new, |it| format!("{it:.0}"))
    }
}

/// Returns a function that returns a latency in milliseconds.
fn latency(quantile: f64) -> impl Fn(&&Cell) -> String {
    move |cell| cell.latency.at(quantile).map(millis).unwrap_or_default()
}
