//! The report of an overload on the terminal.

use std::time::Duration;

use quorate_load::table::{Columns, Table};

use super::results::{Phase, Results};
use crate::check;
use crate::report::console::Console;
use crate::report::numbers::time;
use crate::report::plot::Plot;

/// Prints the report. Returns `true` if every check holds.
pub(crate) fn print(results: &Results, console: Console) -> bool {
    let (plot, overload) = (Plot::of_slots(&results.slots, console), &results.phases[1]);
    let at = |ms: f64| Duration::from_secs_f64(ms / 1e3);
    let marks = plot.marks([('━', at(overload.from_ms), at(overload.to_ms - 1.0))]);
    let plot = plot.draw(&[("overload", marks)]);
    println!("\n{plot}\n\n{}\n", table(&results.phases));
    match results.recovered_ms {
        Some(after) => println!("recovered     {after:.0} ms after the overload"),
        None => println!("recovered     never"),
    }
    check::print(&results.checks, console)
}

/// Returns the figures of all phases.
#[rustfmt::skip] // One figure a line.
pub(crate) fn table(phases: &[Phase; 3]) -> Table {
    let known = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let us = |us: u64| time(us as f64);
    let latency = |at: usize| move |phase: &&Phase| known(phase.latency_us.map(|all| us(all[at])));
    let table = Columns::new()
        .add("", |phase: &&Phase| phase.name)
        .add("sent a second", |phase| format!("{:.0}", phase.asked))
        .add("acknowledged a second", |phase| format!("{:.0}", phase.admitted))
        .add("rejected a second", |phase| format!("{:.0}", phase.refused))
        .add("delay named in rejections", |phase| known(phase.retry_after_ms.map(|(middle, most)| format!("{middle:.0} to {most:.0} ms"))))
        .add("unknown outcome", |phase| phase.unknown)
        .add("latency p50", latency(0))
        .add("latency p99", latency(1))
        .add("latency p99.9", latency(2))
        .add("latency, longest", latency(3))
        .add("of that since it was sent, p50 and p99", |phase| known(phase.sent_us.map(|both| both.map(us).join(", "))))
        .add("delay by the load itself", |phase| format!("{:.1} ms", phase.late_ms))
        .add("longest time for QUORATE STATUS", |phase| format!("{:.0} ms", phase.status_ms))
        .add("longest silence of a member", |phase| format!("{:.0} ms", phase.silence_ms))
        .table(phases);
    table.transposed()
}
