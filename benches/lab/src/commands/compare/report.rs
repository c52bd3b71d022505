//! The report of a comparison.

use quorate_load::comparison::Comparison;
use quorate_load::raw::{Limits, Waited};
use quorate_load::rounds::{LEGEND, median};
use quorate_load::table::digits;

use super::plan::COST_CLIENTS;
use super::results::{About, Load, Results};
use super::summary::{COSTS, Case, RATE};
use super::trial::OPERATOR;
use super::{charts, keys, tables};
use crate::report::chart;
use crate::report::console::Console;
use crate::report::numbers::time;
use crate::report::page::Page;

const BARS: &str = "Bars are medians. A whisker is the interval of the ratio to the first contender, times the first bar.";

pub(super) fn page(results: &Results, console: Console) -> Page {
    let mut page = Page::new("Replicated logs, compared", &results.about.origin, console);
    method(&mut page, results);
    throughput(&mut page, results);
    if results.contenders.iter().any(|one| one.policy().is_none()) {
        page.heading("Where a peer is better");
        page.text("Every such figure is listed, however small the difference. Costs are those of one request.");
        page.table(&tables::better_peers(results).table());
    }
    latency(&mut page, results);
    if !results.trials.is_empty() {
        faults(&mut page, results);
    }
    costs(&mut page, results);
    for printed in &results.parts {
        page.heading(printed.part.title());
        bars(&mut page, results, &keys::comparison(&printed.keys));
        page.verbatim(&printed.text);
    }
    page.heading("All rows");
    page.table(&tables::rows(results));
    page
}

/// Draws the throughput at the usual load as a picture that can stand alone.
pub(super) fn picture(results: &Results) -> String {
    let setting = results.setting(results.usual(Load::Closed(COST_CLIENTS)), RATE);
    chart::draw(&[charts::bars(results, &setting)], true).into_string()
}

fn bars(page: &mut Page, results: &Results, comparison: &Comparison) {
    let settings = comparison.settings();
    if !settings.is_empty() {
        page.panels(settings.iter().map(|it| charts::bars(results, it)), BARS);
    }
}

/// Returns the cases of the usual size whose load is of this `kind`.
fn cases(results: &Results, kind: fn(Load) -> bool) -> Vec<Case> {
    let mut cases = results.cases();
    cases.retain(|case| kind(case.load) && *case == results.usual(case.load));
    cases
}

fn method(page: &mut Page, results: &Results) {
    let About {
        members,
        payload,
        seed,
        rounds,
        ..
    } = results.about;
    let [seconds, minutes] = [results.about.seconds, results.about.minutes].map(digits);
    let connections = match results.about.share {
        1 => "Each client has its own connection".to_owned(),
        share => format!("Up to {share} clients share a connection"),
    };
    page.text(format!(
        "{members} server processes on one host, clients in one thread, values of {payload} bytes, all over TCP on loopback.\n\
         Every contender gets the same requests, drawn from seed {seed}, which go to its leader. {connections}.\n\
         The contenders take turns, {rounds} rounds of {seconds} s for each measurement, so that a host that changes its speed\n\
         affects all alike. Figures are medians of the rounds. The run took {minutes} min."
    ));
    for line in &results.skipped {
        page.text(line);
    }
    page.table(&tables::contenders(results));
    page.note("Compare only ratios within this report: absolute figures depend on this host, on which servers and clients share the cores.");
    page.note(LEGEND);
}

fn throughput(page: &mut Page, results: &Results) {
    let mut section = |heading, kind, text| {
        let cases = cases(results, kind).into_iter();
        let rates: Comparison = cases.map(|case| results.setting(case, RATE)).collect();
        if !rates.settings().is_empty() {
            page.heading(heading);
            page.text(text);
            bars(page, results, &rates);
            page.table(&rates.table());
        }
    };
    section(
        "Throughput",
        |load| matches!(load, Load::Closed(_)),
        "Writes in closed loop: each client waits for the answer before it sends the next request.",
    );
    section(
        "Shared connections",
        |load| matches!(load, Load::Shared(_)),
        "Writes of clients that share connections, as with a library that multiplexes. Requests made at the same time are sent together.",
    );
    section(
        "Reads",
        Load::reads,
        "A linearizable read includes every acknowledged write, so the leader first hears from a majority. Redis has no such read.\n\
         A local read is answered from the leader's own state, which is stale if another member has taken over. etcd calls it serializable.",
    );
}

fn latency(page: &mut Page, results: &Results) {
    page.heading("Latency");
    page.text(
        "In closed loop, latency counts from the time at which a request was sent. A server that stalls gets fewer requests meanwhile.\n\
         In open loop, it counts from the planned start, so a contender that cannot keep up has latencies as long as its queue.\n\
         A request that was refused or timed out counts with one minute there.",
    );
    page.figure(
        &[0.5, 0.99].map(|quantile| charts::throughput(results, quantile)),
        "Each line goes through the numbers of clients, fewest at the left. Lower and further right is better. \
         The colour is the protocol, line and mark are the replication mode.",
    );
    for case in cases(results, |it| {
        matches!(it, Load::Closed(COST_CLIENTS) | Load::Open(_))
    }) {
        page.figure(&[charts::percentiles(results, case)], "");
    }
    page.heading("One client, compared with the limits of the host");
    let host = |of: fn(&Limits) -> Waited| {
        let rounds = results.limits.iter().map(of);
        let us = |us: fn(Waited) -> f64| time(median(&rounds.clone().map(us).collect::<Vec<_>>()));
        let (best, usual) = (us(|it| it.quickest_us), us(|it| it.median_us));
        format!(
            "{best} at best (median {usual}, p99 {})",
            us(|it| it.p99_us)
        )
    };
    let (sync, trip) = (host(|it| it.sync), host(|it| it.round_trip));
    page.text(format!(
        "In the same rounds, the host alone took {sync} to write a value to a file that was written before\n\
         and fdatasync it, and {trip} for a value to another thread and back over loopback. The limit is\n\
         the sum of the best times. If a median is much longer, other processes used the host, and slowed down the servers as well."
    ));
    page.table(&tables::alone(results).table());
}

fn faults(page: &mut Page, results: &Results) {
    let first = &results.trials[0];
    let lasted: Vec<_> = first
        .events
        .iter()
        .map(|it| it.to_ms - it.from_ms)
        .collect();
    let (rate, lasted) = (first.rate, time(median(&lasted) * 1e3));
    page.heading("Faults");
    page.text(format!(
        "Each policy gets the same faults at the same times, each for {lasted}, under an open loop of {rate} requests a second on all members,\n\
         a fifth of them reads. Rejected requests are repeated, and their latency includes all attempts. Where members do not elect a leader\n\
         (primary-backup), an operator promotes another {OPERATOR:?} after the fault, so the outage depends on the operator."
    ));
    page.table(&tables::outages(results).table());
    page.note(
        "Outage: the longest time without any answer, until the next fault. Recovery: the time until the median latency of five consecutive\n\
         slots is at most four times the usual one (or 20 ms) and no request fails; \"inf\": not before the next fault.",
    );
    page.table(&tables::losses(results));
    page.note(
        "At the end, every acknowledged write is looked for on every member. A read looks for a write that was acknowledged before. If it is\n\
         missing, the read is stale by the time since then. Rejected: not applied in any attempt within 2 s. Unknown: it may have been applied.",
    );
    let caption = format!(
        "The first run, with the latency of the requests planned in each {} ms. Bands are faults.",
        first.slot_ms
    );
    for trial in results.trials.iter().filter(|trial| trial.number == 0) {
        page.figure(&charts::timeline(results, trial), &caption);
    }
}

fn costs(page: &mut Page, results: &Results) {
    let usual = results.usual(Load::Closed(COST_CLIENTS));
    let costs = Comparison::from_iter(COSTS.map(|cost| results.setting(usual, cost)));
    if costs.settings().is_empty() {
        return;
    }
    page.heading("Cost");
    page.text("The resources that all members used during the whole load, divided by the number of acknowledged writes.");
    bars(page, results, &costs);
    page.table(&costs.table());
    page.note(
        "Each server counts the bytes that it sends: Quorate with headers and heartbeats, etcd those to its peers, Redis its replication stream.\n\
         Bytes to disks are those of the whole disk, including other writes of the host.",
    );
    let by_members = charts::scaling(results, "members", |case| case.members.into());
    let by_bytes = charts::scaling(results, "bytes of a value", |case| case.payload as f64);
    for chart in [by_members, by_bytes].into_iter().flatten() {
        page.figure(
            &[chart],
            &format!("All members together, at {COST_CLIENTS} clients."),
        );
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use std::collections::BTreeSet;

    use super::*;
    use crate::commands::compare::contender::Contender;
    use crate::commands::compare::sample;

    fn draw(results: &Results) -> String {
        page(results, Console::plain()).html()
    }

    /// Every drawing of a page, parsed.
    fn drawings(page: &str) -> Vec<roxmltree::Document<'_>> {
        let starts: Vec<_> = page.match_indices("<svg").map(|(start, _)| start).collect();
        let drawing = |&start: &usize| {
            let end = start + page[start..].find("</svg>").unwrap() + "</svg>".len();
            roxmltree::Document::parse(&page[start..end]).unwrap()
        };
        starts.iter().map(drawing).collect()
    }

    #[test]
    fn what_was_not_measured_has_no_heading() {
        let mut results = sample::results();
        assert!(draw(&results).contains("<h2>Cost</h2>"));
        let usual = Load::Closed(COST_CLIENTS);
        results.steady.retain(|steady| steady.load != usual);
        assert!(!draw(&results).contains("<h2>Cost</h2>"));
    }

    #[test]
    fn a_peer_is_listed_only_with_the_figures_in_which_it_is_better() {
        let mut results = sample::results();
        results
            .steady
            .retain(|it| it.contender < 5 && it.load.clients() != 64);
        for first in results.steady.iter_mut().filter(|it| it.contender == 0) {
            first.cost.cpu_us += 10.0 * f64::from(first.load == Load::Closed(1));
        }
        let table = tables::better_peers(&results).table().csv();
        let expected = [
            "1 client,requests/s,raft/push,900,baseline",
            r#",,etcd 3.4.23,1300,"1.44 (1.44 to 1.45), faster""#,
            r#"1 client,"CPU, µs",raft/push,130,baseline"#,
            r#",,etcd 3.4.23,120,"0.92 (0.92 to 0.92), less""#,
        ];
        assert_eq!(table.lines().skip(1).collect::<Vec<_>>(), expected);
        assert!(draw(&results).contains("<h2>Where a peer is better</h2>"));
    }

    #[test]
    fn every_drawing_is_sound_and_no_figure_lies_outside() {
        let page = draw(&sample::results());
        let drawings = drawings(&page);
        // Four rates, throughputs, two percentiles, four timelines, four costs, two growths, one part.
        assert_eq!(drawings.len(), 18);
        for drawing in &drawings {
            let view = drawing.root_element().attribute("viewBox").unwrap();
            let view: Vec<f64> = view.split(' ').map(|side| side.parse().unwrap()).collect();
            for node in drawing.descendants() {
                for (name, most) in [("x", view[2]), ("y", view[3])] {
                    if let Some(value) = node.attribute(name) {
                        let value: f64 = value.parse().unwrap();
                        assert!(
                            (-0.1..=most + 0.1).contains(&value),
                            "{name}={value} in {view:?}"
                        );
                    }
                }
            }
            assert!(!page.contains("NaN") && !page.contains("Linf"));
        }
    }

    #[test]
    fn every_contender_is_named_by_its_lines_and_no_two_look_alike() {
        let results = sample::results();
        let page = draw(&results);
        for drawing in drawings(&page) {
            let title = drawing.root_element().attribute("aria-label").unwrap();
            if title.starts_with("throughput against") {
                let names: BTreeSet<_> = drawing
                    .descendants()
                    .filter(|node| node.attribute("class") == Some("label"))
                    .filter_map(|node| node.text().map(str::to_owned))
                    .collect();
                let expected = results.contenders.iter().map(Contender::name);
                assert_eq!(names, expected.collect());
            }
        }
        let classes = charts::looks(&results).into_iter().map(|look| look.class);
        assert_eq!(
            classes.collect::<BTreeSet<_>>().len(),
            results.contenders.len()
        );
    }

    #[test]
    fn what_others_named_is_text_and_each_row_names_what_it_is_about() {
        let page = draw(&sample::results());
        assert!(page.contains("&lt;7&gt; &amp; &quot;8&quot;") && !page.contains("<7>"));
        assert!(page.contains("not simulated"));
        assert!(page.contains("commit 0123456789ab"));
        assert!(!page.contains("http:") && !page.contains("https:"));
    }
}
