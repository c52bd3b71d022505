//! The report of a run with clients: its events, its totals and its checks.

use std::time::Duration;

use quorate_load::table::{Columns, Table};
use quorate_load::timeline::{Timeline, Totals};

use super::numbers::{duration, seconds, time};
use crate::scenario::Event;

/// Returns the table of faults and changes. `outage` is the heading of that column.
#[rustfmt::skip] // One column a line.
pub(crate) fn events(events: &[Event], outage: &'static str) -> Table {
    Columns::new()
        .add("event", |event: &&Event| event.what.clone())
        .add("at", |event| seconds(event.from))
        .add("lasted", |event| seconds(event.to.saturating_sub(event.from)))
        .add(outage, |event| gap(event.outage))
        .add("ready again", |event| event.restart.map_or("-".to_owned(), duration))
        .table(events)
}

/// Returns a time without service. Short ones are not recorded.
pub(crate) fn gap(gap: Duration) -> String {
    if gap.is_zero() {
        "< 10 ms".to_owned()
    } else {
        duration(gap)
    }
}

/// Prints the outcomes of all requests of a `run`, and their latency.
pub(crate) fn print_totals(run: &str, timeline: &Timeline) {
    let whole = timeline.whole();
    let Totals {
        writes,
        reads,
        refused,
        unknown,
        unanswered,
    } = whole.totals;
    let rate = whole.served() as f64 / timeline.length.as_secs_f64();
    let quantile =
        |(name, share)| Some(format!("{name} {}", time(whole.latency_us(share)? as f64)));
    let quantiles = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];
    let quantiles: Vec<_> = quantiles.into_iter().filter_map(quantile).collect();
    println!("run           {run}, {}", seconds(timeline.length));
    println!("acknowledged  {writes} writes and {reads} reads, {rate:.0}/s");
    println!("latency       {}", quantiles.join(", "));
    println!("rejected      {refused} (not applied)");
    println!(
        "unknown       {unknown} writes (may have been applied), {unanswered} reads unanswered"
    );
}
