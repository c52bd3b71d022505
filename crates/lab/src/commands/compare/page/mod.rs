//! The page: one file that needs no other.

mod bars;
mod figures;
mod lines;
mod look;
mod parts;

use maud::{Markup, html};
use quorate_load::raw::Limits;
use quorate_load::rounds::{LEGEND, median};
use quorate_load::table::Table;

use self::figures::Source;
use self::look::{Look, looks};
use super::plan::COST_CLIENTS;
use super::results::{Event, Load, Results, Trial};
use super::summary::{self, CPU, DISK, MESSAGES, SENT, cells, trials};
use super::tables;
use super::trial::OPERATOR;
use crate::report::numbers::{digits, time};
use crate::report::page::timeline::{self, Band, Common, Course};
use crate::report::page::{self, document, figure, picture};

/// Draws it.
pub(crate) fn draw(results: &Results) -> String {
    let (cells, looks) = (cells(results), looks(results));
    let source = Source {
        results,
        cells: &cells,
        looks: &looks,
    };
    let body = html! {
        (head(results))
        (throughput(&source))
        (beside(&source))
        @if results.contenders.iter().any(|one| one.policy().is_none()) {
            h2 { "Where a peer is better" }
            p { "Every such figure is listed, however small the difference. Costs are those of one request. Parts name theirs below their tables." }
            (table(&tables::better_peers(results, &cells)))
        }
        (percentiles(&source))
        @if !results.trials.is_empty() { (faults(results, &looks)) }
        @if !source.loads(|load| *load == Load::Closed(COST_CLIENTS)).is_empty() {
            (costs(&source))
        }
        @if !results.parts.is_empty() { (parts::draw(&results.parts)) }
        h2 { "All rows" }
        (table(&tables::rows(results, &cells)))
    };
    document("Quorate compared", &body)
}

/// Draws the throughput at the usual load as a picture that can stand alone.
pub(crate) fn throughput_chart(results: &Results) -> String {
    let (cells, looks) = (cells(results), looks(results));
    let source = Source {
        results,
        cells: &cells,
        looks: &looks,
    };
    picture(source.rates(Load::Closed(COST_CLIENTS)))
}

fn table(table: &Table) -> Markup {
    page::table(table, &tables::ALARMS)
}

fn head(results: &Results) -> Markup {
    let about = &results.about;
    html! {
        h1 { "Replicated logs, compared" }
        p {
            (about.members) " server processes on one host, clients in one thread, values of " (about.payload)
            " bytes, all over TCP on loopback. Every contender gets the same requests, drawn from seed " (about.seed)
            ", which go to its leader. "
            @if about.share == 1 { "Each client has its own connection. " } @else { "Up to " (about.share) " clients share a connection. " }
            "The contenders take turns, " (about.rounds) " rounds of " (digits(about.seconds))
            " s for each measurement, so that a host that changes its speed affects all alike. Figures are medians of the rounds."
            " The run took " (digits(about.minutes)) " min."
        }
        (about.origin)
        @for line in &results.skipped { p { (line) } }
        (table(&tables::contenders(results)))
        p class="faint" {
            "Compare only ratios within this page: absolute figures depend on this host, on which servers and clients share the cores."
        }
    }
}

fn throughput(source: &Source) -> Markup {
    let closed = source.loads(|load| matches!(load, Load::Closed(_)));
    html! {
        h2 { "Throughput" }
        p { "Closed loop: each client waits for the answer before it sends the next request." }
        div class="panels" {
            @for load in &closed { (source.rates(*load)) }
        }
        p class="faint" { "Bars are medians. A whisker is the interval of the ratio to the first contender, times the first bar. " (LEGEND) }
        (table(&tables::rates(source.results, source.cells)))
        h3 { "Throughput against latency" }
        (figure(&source.throughput(0.5, "p50"), &html! {
            "Each line goes through the numbers of clients, fewest at the left. Lower and further right is better. "
            "The colour is the protocol, line and mark are the replication mode."
        }))
        (figure(&source.throughput(0.99, "p99"), &html! { "The same with the latency that 1 % of the requests exceeded." }))
        (limits(source))
    }
}

/// Returns the rates with shared connections and with reads.
fn beside(source: &Source) -> Markup {
    let shared = source.loads(|load| matches!(load, Load::Shared(_)));
    let reads = source.loads(|load| load.reads());
    html! {
        @if !shared.is_empty() {
            h2 { "Shared connections" }
            p { "Writes of clients that share connections, as with a library that multiplexes. Requests made at the same time are sent together." }
            div class="panels" { @for load in shared { (source.rates(load)) } }
        }
        @if !reads.is_empty() {
            h2 { "Reads" }
            p {
                "A linearizable read includes every acknowledged write, so the leader first hears from a majority. Redis has no such read. "
                "A local read is answered from the leader's own state, which is stale if another member has taken over. etcd calls it serializable."
            }
            div class="panels" { @for load in reads { (source.rates(load)) } }
        }
    }
}

/// Returns the latency of one client beside the limits of the host.
fn limits(source: &Source) -> Markup {
    let Some(Limits { sync, round_trip }) = summary::limits(source.results) else {
        return html! {};
    };
    let sum = sync.quickest_us + round_trip.quickest_us;
    html! {
        h3 { "One client, compared with the limits of the host" }
        p {
            "In the same rounds, the host alone took " (time(sync.quickest_us)) " at best (median " (time(sync.median_us)) ", p99 " (time(sync.p99_us))
            ") to write a value to a file that was written before and " code { "fdatasync" } " it, and " (time(round_trip.quickest_us))
            " (median " (time(round_trip.median_us)) ") for a value to another thread and back over loopback. A commit of one client takes at least about "
            (time(sum)) ". If a median is much longer, other processes used the host, and slowed down the servers as well."
        }
        (table(&tables::alone(source.results, source.cells)))
    }
}

fn percentiles(source: &Source) -> Markup {
    let open = source.loads(|load| matches!(load, Load::Open(_)));
    let closed = source.loads(|load| *load == Load::Closed(COST_CLIENTS));
    html! {
        @if !(closed.is_empty() && open.is_empty()) {
            h2 { "Latency" }
        }
        @for load in closed.iter().chain(&open) {
            h3 {
                @match load.rate() {
                    None => { "Closed loop, " (load.words()) }
                    Some(rate) => { "Open loop, " (rate) " requests a second" }
                }
            }
            (figure(&source.percentiles(*load), &if load.rate().is_some() {
                html! {
                    "Counted from the planned start of a request, whether or not earlier ones were answered, so waiting in a queue counts. "
                    "A contender that cannot keep up has latencies as long as its queue. A request that was refused or timed out counts with one minute."
                }
            } else {
                html! { "Counted from the time at which a request was sent. A server that stalls gets fewer requests meanwhile." }
            }))
        }
    }
}

fn faults(results: &Results, looks: &[Look]) -> Markup {
    let slots = results.trials.iter().flat_map(|trial| &trial.slots);
    // Behind an outage answers come all at once: what matters is the rate that was asked for.
    let rates = results
        .trials
        .iter()
        .map(|trial| 2.0 * f64::from(trial.rate));
    let common = Common::new(slots, rates.fold(0.0, f64::max), 40.0);
    let first = &results.trials[0];
    html! {
        h2 { "Faults" }
        p {
            "Each policy gets the same faults at the same times, under an open loop of " (first.rate)
            " requests a second on all members, a fifth of them reads. Rejected requests are repeated, and their latency includes all attempts. "
            "Where members do not elect a leader (primary-backup), an operator promotes another " (OPERATOR.as_millis())
            " ms after the fault, so the outage depends on the operator."
        }
        (table(&tables::outages(results)))
        p class="faint" {
            "Outage: the longest time without any answer, until the next fault. Recovery: the time until the median latency of "
            "five consecutive slots is at most four times the usual one (or 20 ms) and no request fails; \"never\": not before the next fault. "
            "Each fault lasted " (lasted(&first.events)) ". Figures are medians of all runs."
        }
        (table(&tables::losses(results)))
        p class="faint" {
            "At the end, every acknowledged write is looked for on every member. A read looks for a write that was acknowledged before. "
            "If it is missing, the read is stale by the time since then. Rejected: not applied in any attempt within 2 s. "
            "Unknown: it may have been applied."
        }
        h3 { "Timelines" }
        p class="faint" {
            "Above: latency of the requests planned in each " (first.slot_ms) " ms, p50 strong and p99 faint, on a logarithmic scale. "
            "Below: answers a second, and failures in red. Bands are faults. The first run of each is drawn."
        }
        @for (place, look) in looks.iter().enumerate() {
            @if let Some(trial) = trials(results, place).next() {
                h3 class=(look.colour) { (look.name) }
                figure { (timeline::draw(&common, &course(look, trial))) }
            }
        }
    }
}

fn lasted(events: &[Event]) -> String {
    let lasted: Vec<_> = events.iter().map(|it| it.to_ms - it.from_ms).collect();
    time(median(&lasted) * 1e3)
}

/// Returns the timeline of a fault run.
fn course<'a>(look: &'a Look, trial: &'a Trial) -> Course<'a> {
    let bands = trial.events.iter().map(|event| Band {
        from_ms: event.from_ms,
        to_ms: event.to_ms,
        name: event.fault.words().heading.to_owned(),
    });
    Course {
        title: &look.name,
        colour: look.colour,
        slot_ms: trial.slot_ms,
        slots: &trial.slots,
        bands: bands.collect(),
    }
}

fn costs(source: &Source) -> Markup {
    let usual = &source.results.about;
    let (members, payload) = (usual.members, usual.payload);
    html! {
        h2 { "Cost" }
        p {
            "Cost of an acknowledged write for all members together, at " (COST_CLIENTS)
            " clients: the resources used during the whole load, divided by the number of acknowledged writes."
        }
        div class="panels" {
            (source.costs("processor time", "µs a write", CPU))
            (source.costs("sent between members", "bytes a write", SENT))
            (source.costs("messages between members", "messages a write", MESSAGES))
            (source.costs("written to disks", "bytes a write", DISK))
        }
        p class="faint" {
            "Each server counts the bytes that it sends: Quorate with headers and heartbeats, etcd those to its peers, Redis its replication stream. "
            "Bytes written are those of the whole disk, including other writes of the host."
        }
        @if source.varies(|cell| f64::from(cell.members)) {
            h3 { "Processor time against members" }
            (figure(&source.scaling("members", |cell| f64::from(cell.members), |cell| cell.payload == payload), &html! {
                "All members together, at " (COST_CLIENTS) " clients and " (payload) " B."
            }))
        }
        @if source.varies(|cell| cell.payload as f64) {
            h3 { "Processor time against the size of values" }
            (figure(&source.scaling("bytes of a value", |cell| cell.payload as f64, |cell| cell.members == members), &html! {
                "At " (COST_CLIENTS) " clients and " (members) " members."
            }))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use std::collections::BTreeSet;

    use super::*;
    use crate::commands::compare::sample;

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
        let table = tables::better_peers(&results, &cells(&results)).csv();
        let expected = [
            r#"etcd 3.4.23,"1 client, 256 B",writes a second,1300,900,"1.44 (1.44 to 1.45), more""#,
            r#"etcd 3.4.23,"1 client, 256 B","CPU, µs",120,130,"0.92 (0.92 to 0.92), less""#,
        ];
        assert_eq!(table.lines().skip(1).collect::<Vec<_>>(), expected);
        assert!(draw(&results).contains("<h2>Where a peer is better</h2>"));
    }

    #[test]
    fn every_drawing_is_sound_and_no_figure_lies_outside() {
        let page = draw(&sample::results());
        let drawings = drawings(&page);
        // Four rates, two throughputs, two percentiles, four timelines, four costs, two growths, one part.
        assert_eq!(drawings.len(), 19);
        for drawing in &drawings {
            let view = drawing.root_element().attribute("viewBox").unwrap();
            let view: Vec<f64> = view.split(' ').map(|side| side.parse().unwrap()).collect();
            for node in drawing.descendants() {
                for (name, most) in [
                    ("x", view[2]),
                    ("y", view[3]),
                    ("cx", view[2]),
                    ("cy", view[3]),
                ] {
                    if let Some(value) = node.attribute(name) {
                        let value: f64 = value.parse().unwrap();
                        assert!(
                            (-0.1..=most + 0.1).contains(&value),
                            "{name}={value} in {view:?}"
                        );
                    }
                }
            }
            assert!(!page.contains("NaN") && !page.contains(">inf"));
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
                let expected = results
                    .contenders
                    .iter()
                    .map(super::super::contender::Contender::name);
                assert_eq!(names, expected.collect());
            }
        }
        let looks = looks(&results);
        for (place, look) in looks.iter().enumerate() {
            let alike = |other: &Look| (other.colour, other.mark) == (look.colour, look.mark);
            assert!(!looks[..place].iter().any(alike), "{look:?}");
        }
    }

    #[test]
    fn what_others_named_is_text_and_each_row_names_what_it_is_about() {
        let page = draw(&sample::results());
        assert!(page.contains("&lt;7&gt; &amp; &quot;8&quot;") && !page.contains("<7>"));
        assert!(page.contains("not simulated"));
        assert!(page.contains("<code>0123456789ab</code>"));
        assert!(!page.contains("http:") && !page.contains("https:"));
    }
}
