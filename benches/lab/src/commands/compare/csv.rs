//! The figures as tables for other programs.

use std::fmt::Display;

use quorate_load::raw::Limits;
use quorate_load::recovery::Slot;
use quorate_load::table::Columns;

use super::results::{Event, Load, Results, Steady, Trial};

/// Returns the names and texts of all files.
pub(crate) fn all(results: &Results) -> Vec<(&'static str, String)> {
    vec![
        ("steady.csv", steady(results)),
        ("faults.csv", faults(results)),
        ("timeline.csv", timeline(results)),
        ("limits.csv", limits(results)),
    ]
}

/// Returns a value as text, which is empty for `None`.
fn known<T: Display>(value: Option<T>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

/// Returns the first columns of a table whose rows belong to a `contender`.
#[rustfmt::skip] // One column a line.
fn named<'a, R: 'a>(results: &'a Results, contender: fn(&R) -> usize) -> Columns<'a, R> {
    let who = move |row: &R| &results.contenders[contender(row)];
    let machine = &results.about.origin.machine;
    Columns::new()
        .add("contender", move |row| who(row).name())
        .add("durability", move |row| who(row).durability())
        .add("strategy", move |row| who(row).strategy())
        .add("acknowledged", move |row| who(row).acknowledgement())
        .add("simulated", move |row| who(row).standing().words())
        .add("commit", |_| &results.about.origin.commit)
        .add("machine", |_| format!("{} × {}", machine.cores, machine.processor))
}

#[rustfmt::skip] // One column a line.
fn steady(results: &Results) -> String {
    let at = |quantile| move |one: &&Steady| known(one.measured.latency.at(quantile));
    let kind = |load| match load {
        Load::Closed(clients) => ("closed", Some(clients), None),
        Load::Open(rate) => ("open", None, Some(rate)),
        Load::Shared(clients) => ("shared", Some(clients), None),
        Load::Reads(clients) => ("reads", Some(clients), None),
        Load::LocalReads(clients) => ("local-reads", Some(clients), None),
    };
    let columns = named(results, |one: &&Steady| one.contender)
        .add("round", |one| one.round)
        .add("members", |one| one.members)
        .add("payload_bytes", |one| one.payload)
        .add("loop", |one| kind(one.load).0)
        .add("clients", |one| known(kind(one.load).1))
        .add("rate_asked", |one| known(kind(one.load).2))
        .add("rate", |one| format!("{:.1}", one.measured.rate()))
        .add("p50_us", at(0.5))
        .add("p90_us", at(0.9))
        .add("p99_us", at(0.99))
        .add("p999_us", at(0.999))
        .add("max_us", at(1.0))
        .add("refused", |one| one.measured.tally.refused)
        .add("unknown", |one| one.measured.tally.unknown)
        .add("cpu_us", |one| format!("{:.2}", one.cost.cpu_us))
        .add("sent_bytes", |one| known(one.cost.sent_bytes.map(|bytes| format!("{bytes:.1}"))))
        .add("messages", |one| known(one.cost.messages.map(|count| format!("{count:.3}"))))
        .add("disk_bytes", |one| known(one.cost.disk_bytes.map(|bytes| format!("{bytes:.0}"))));
    columns.table(&results.steady).csv()
}

#[rustfmt::skip] // One column a line.
fn faults(results: &Results) -> String {
    let ms = |time: f64| format!("{time:.1}");
    let columns = named(results, |(trial, _): &(&Trial, &Event)| trial.contender)
        .add("trial", |(trial, _)| trial.number)
        .add("fault", |(_, event)| event.fault.words().name)
        .add("from_ms", |(_, event)| ms(event.from_ms))
        .add("to_ms", |(_, event)| ms(event.to_ms))
        .add("outage_ms", |(_, event)| ms(event.outage_ms))
        .add("recovered_ms", |(_, event)| known(event.recovered_ms.map(ms)))
        .add("restart_ms", |(_, event)| known(event.restart_ms.map(ms)))
        .add("stale_ms", |(_, event)| ms(event.stale_ms))
        .add("lost_in_trial", |(trial, _)| trial.lost)
        .add("extra_in_trial", |(trial, _)| trial.extra)
        .add("refused_in_trial", |(trial, _)| trial.tally.refused)
        .add("unknown_in_trial", |(trial, _)| trial.tally.unknown)
        .add("written_in_trial", |(trial, _)| trial.written);
    let trials = results.trials.iter();
    let events = trials.flat_map(|trial| trial.events.iter().map(move |event| (trial, event)));
    columns.table(events).csv()
}

#[rustfmt::skip] // One column a line.
fn timeline(results: &Results) -> String {
    let columns = Columns::new()
        .add("contender", |(trial, ..): &(&Trial, u64, &Slot)| {
            results.contenders[trial.contender].name()
        })
        .add("trial", |(trial, ..)| trial.number)
        .add("at_ms", |(trial, place, _)| place * trial.slot_ms)
        .add("served", |(.., slot)| slot.served)
        .add("failed", |(.., slot)| slot.failed)
        .add("p50_us", |(.., slot)| known(slot.p50_us))
        .add("p99_us", |(.., slot)| known(slot.p99_us));
    let trials = results.trials.iter();
    let slots = trials.flat_map(|trial| (0..).zip(&trial.slots).map(move |(at, slot)| (trial, at, slot)));
    columns.table(slots).csv()
}

#[rustfmt::skip] // One column a line.
fn limits(results: &Results) -> String {
    let us = |time: f64| format!("{time:.1}");
    let columns = Columns::new()
        .add("round", |(round, _): &(u32, &Limits)| *round)
        .add("write_and_fdatasync_quickest_us", |(_, limits)| us(limits.sync.quickest_us))
        .add("write_and_fdatasync_median_us", |(_, limits)| us(limits.sync.median_us))
        .add("write_and_fdatasync_p99_us", |(_, limits)| us(limits.sync.p99_us))
        .add("loopback_round_trip_quickest_us", |(_, limits)| us(limits.round_trip.quickest_us))
        .add("loopback_round_trip_median_us", |(_, limits)| us(limits.round_trip.median_us));
    columns.table((0..).zip(&results.limits)).csv()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::compare::sample;

    #[test]
    fn every_figure_has_a_row_that_says_what_it_is() {
        let tables = all(&sample::results());
        let rows = tables
            .iter()
            .map(|(name, text)| (*name, text.lines().count() - 1));
        let expected = [
            ("steady.csv", 84),
            ("faults.csv", 8),
            ("timeline.csv", 160),
            ("limits.csv", 2),
        ];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
        let last = tables[0].1.lines().last().expect("there is a row");
        // Names with quotes and commas are quoted as RFC 4180 demands.
        let named = "\"redis <7> & \"\"8\"\" + WAIT 1\",fsync,push,\"own disk, then one replica's\",-,0123456789ab,\"2 × Some, \"\"fast\"\" <one>\"";
        assert!(last.starts_with(named), "{last}");
        assert!(last.contains(",1401.0,"), "{last}");
    }
}
