//! The page of an overload: one file that needs no other.

use maud::{Markup, html};

use super::report::table;
use super::results::Results;
use crate::report::numbers::count;
use crate::report::page;
use crate::report::page::timeline::{Band, Common, Course, draw as draw_course};

/// Returns the timeline as a file of its own.
pub(crate) fn picture(results: &Results) -> String {
    page::picture(timeline(results))
}

/// Draws the page.
pub(crate) fn draw(results: &Results) -> String {
    let about = &results.about;
    let body = html! {
        h1 { "A cluster under three times its sustainable load" }
        p {
            (about.members) " server processes on one host, " (about.policy.to_string()) ", values of " (about.payload)
            " bytes with " (about.beside) " small ones beside each. They sustain " (count(about.sustainable.into()))
            " requests a second. For a while they get three times as many, each once, in open loop: latency counts from the planned start. "
            @if about.apart { "The load has its own processor." }
        }
        (about.origin)
        (page::figure(&timeline(results), &html! {
            "Above: latency of accepted requests, p50 strong and p99 faint, on a logarithmic scale. "
            "Below: acknowledged requests a second in blue, rejected ones in red."
        }))
        (page::table(&table(&results.phases), &[]))
        ul {
            @for check in &results.checks {
                li class=(if check.holds { "good" } else { "bad" }) {
                    (check.claim) @for detail in &check.details { "; " (detail) }
                }
            }
        }
    };
    page::document("Quorate overloaded", &body)
}

fn timeline(results: &Results) -> Markup {
    let overload = &results.phases[1];
    let per_second = 1000 / results.slot_ms;
    let ended = results
        .slots
        .iter()
        .map(|slot| slot.served.max(slot.failed));
    let most = ended.max().unwrap_or_default() * per_second;
    let band = Band {
        from_ms: overload.from_ms,
        to_ms: overload.to_ms,
        name: format!("{} requests a second", count(overload.asked)),
    };
    let course = Course {
        title: "an overload",
        colour: "c0",
        slot_ms: results.slot_ms,
        slots: &results.slots,
        bands: vec![band],
    };
    let common = Common::new(results.slots.iter(), most as f64, 110.0);
    draw_course(&common, &course)
}
