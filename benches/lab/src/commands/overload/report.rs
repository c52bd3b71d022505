//! The report of an overload.

use std::time::Duration;

use quorate_load::table::{Columns, Table};

use super::results::{About, Phase, Results};
use crate::report::chart::{Band, Chart, Look};
use crate::report::console::Console;
use crate::report::numbers::{count, time};
use crate::report::page::Page;
use crate::report::plot::{Plot, latencies};
use crate::report::scale::Scale;

pub(super) fn page(results: &Results, console: Console) -> Page {
    let (about, title) = (
        &results.about,
        "A cluster under three times its sustainable load",
    );
    let About {
        members,
        policy,
        payload,
        beside,
        sustainable,
        ..
    } = about;
    let mut page = Page::new(title, &about.origin, console);
    page.text(format!(
        "{members} server processes on one host, {policy}, values of {payload} bytes with {beside} small ones beside each.\n\
         They sustain {sustainable} requests a second. For a while they get three times as many, each once, in open loop:\n\
         latency counts from the planned start, and is that of accepted requests."
    ));
    if about.apart {
        page.text("The load has its own processor.");
    }
    let (plot, overload) = (Plot::of_slots(&results.slots, console), &results.phases[1]);
    let at = |ms: f64| Duration::from_secs_f64(ms / 1e3);
    let marks = plot.marks([('━', at(overload.from_ms), at(overload.to_ms - 1.0))]);
    page.plot(plot.draw(&[("overload", marks)]), &timeline(results));
    page.table(&table(&results.phases));
    page.text(match results.recovered_ms {
        Some(after) => format!("recovered     {after:.0} ms after the overload"),
        None => "recovered     never".to_owned(),
    });
    page.checks(&results.checks);
    page
}

pub(super) fn timeline(results: &Results) -> [Chart; 2] {
    let (overload, slots) = (&results.phases[1], &results.slots);
    let band = Band {
        from_ms: overload.from_ms,
        to_ms: overload.to_ms,
        name: format!("{} requests a second", count(overload.asked)),
    };
    let look = Look {
        name: "overload".to_owned(),
        class: "c0".to_owned(),
        mark: None,
    };
    let rates = slots
        .iter()
        .map(|it| (it.served.max(it.failed) * 1000 / results.slot_ms) as f64);
    let scales = [latencies(slots), Scale::linear(rates)];
    Chart::timeline(&look, slots, results.slot_ms, &[band], scales)
}

/// Returns the figures of all phases.
#[rustfmt::skip] // One figure a line.
fn table(phases: &[Phase; 3]) -> Table {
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
