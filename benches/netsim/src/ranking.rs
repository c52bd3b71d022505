//! The best of many policies, and the columns that the commands print.
#![cfg_attr(
    not(feature = "program"),
    allow(dead_code, reason = "`play` needs only the table")
)]

use std::time::Duration;

use quorate_core::{Policy, Protocol, ReadLevel, WriteAck};
use quorate_load::rounds::{Ratio, median};
use quorate_load::table::{Columns, Table};
use quorate_netsim::{Figures, OUTAGE_MAX, Row, short_name};

/// Seeds for each policy under each condition, as the page says.
pub(crate) const SEEDS: usize = 5;

/// Returns the policy that acknowledges a write as soon as the primary has it.
pub(crate) fn lossy_policy() -> Policy {
    Policy {
        protocol: Protocol::PrimaryBackup,
        write_ack: WriteAck::One,
        read_level: ReadLevel::Local,
        ..Policy::default()
    }
}

/// Returns the median of the requests a second.
pub(crate) fn rate(row: &Row) -> f64 {
    median(&row.each(|run| run.rate))
}

/// Returns the rate of `row` as a multiple of that of `other`.
pub(crate) fn speed(row: &Row, other: &Row) -> Ratio {
    Ratio::of(&row.each(|run| run.rate), &other.each(|run| run.rate))
}

/// Returns `true` if `row` reaches 95 % of the rate of `best`, so that simplicity may decide.
pub(crate) fn is_nearly_as_fast(row: &Row, best: &Row) -> bool {
    // Few seeds leave even large differences unclear, so a choice has to follow the estimate.
    speed(row, best).value() >= 0.95
}

/// Returns the row with the highest rate.
pub(crate) fn fastest<'a>(rows: impl IntoIterator<Item = &'a Row>) -> Option<&'a Row> {
    rows.into_iter().max_by(|a, b| rate(a).total_cmp(&rate(b)))
}

/// Returns the median of a time in milliseconds, with a decimal if there are less than ten.
pub(crate) fn millis(row: &Row, time: fn(&Figures) -> Duration) -> String {
    let millis = median(&row.each(|run| time(run).as_secs_f64() * 1e3));
    format!("{millis:.*}", usize::from(millis < 10.0))
}

/// Returns the median of the time without service, in milliseconds.
pub(crate) fn outage(row: &Row) -> String {
    let is_lasting = median(&row.outages()) >= OUTAGE_MAX.as_secs_f64() * 1e3;
    let millis = millis(row, |run| run.outage.unwrap_or(OUTAGE_MAX));
    format!("{}{millis}", if is_lasting { "over " } else { "" })
}

/// Adds the rate, its ratio to that of the `baseline`, and the latency of each `row`.
pub(crate) fn with_speed<'a, R: 'a>(
    columns: Columns<'a, R>,
    row: fn(&R) -> &Row,
    baseline: &'a Row,
) -> Columns<'a, R> {
    let ratio = move |it: &R| {
        if std::ptr::eq(row(it), baseline) {
            return "baseline".to_owned();
        }
        speed(row(it), baseline).describe_rates()
    };
    columns
        .add("requests/s", move |it| format!("{:.0}", rate(row(it))))
        .add("ratio", ratio)
        .add("p50, ms", move |it| millis(row(it), |run| run.p50))
        .add("p99, ms", move |it| millis(row(it), |run| run.p99))
}

/// Returns the figures of all policies under one condition.
pub(crate) fn table(rows: &[Row]) -> Table {
    type Count = fn(&Figures) -> u64;
    let middle = |count: Count| {
        move |row: &&Row| format!("{:.0}", median(&row.each(|run| count(run) as f64)))
    };
    let worst = |count: Count| move |row: &&Row| row.runs.iter().map(count).max().unwrap_or(0);
    let name = |row: &&Row| {
        let deposed = row.runs.iter().any(|run| run.deposed);
        let remark = if deposed { " (the leader changed)" } else { "" };
        format!("`{}`{remark}", short_name(row.policy))
    };
    with_speed(Columns::new().add("policy", name), |row| row, &rows[0])
        .add("leader's bytes", middle(|run| run.leader_bytes))
        .add("lag", middle(|run| run.lag))
        .add("rejected", middle(|run| run.rejected))
        .add("unknown", worst(|run| run.unknown))
        .add("outage, ms", |row| outage(row))
        .add("lost", worst(|run| run.lost as u64))
        .table(rows)
}
