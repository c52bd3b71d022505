//! A load over time: latency above, answers and failures a second below, and faults as bands behind both.

use std::fmt::Write;

use maud::{Markup, html};
use quorate_load::recovery::Slot;

use super::place;
use super::scale::Scale;
use crate::report::numbers::{count, time};

const WIDTH: f64 = 760.0;
const LEFT: f64 = 66.0;
const RIGHT: f64 = 12.0;
const NAMES: f64 = 20.0;
const LATENCY: f64 = 84.0;
const GAP: f64 = 10.0;
const BOTTOM: f64 = 34.0;
const TAKES: &str = "a string takes all";

/// Axes that several timelines share, so that they can be compared.
pub(crate) struct Common {
    latency: Scale,
    served: Scale,
    /// Height of the lower part.
    below: f64,
}

/// A load.
pub(crate) struct Course<'a> {
    pub(crate) title: &'a str,
    /// The class that colours it.
    pub(crate) colour: &'a str,
    pub(crate) slot_ms: u64,
    pub(crate) slots: &'a [Slot],
    pub(crate) bands: Vec<Band>,
}

/// A time in which something was different, in milliseconds.
pub(crate) struct Band {
    pub(crate) from_ms: f64,
    pub(crate) to_ms: f64,
    /// The text above it.
    pub(crate) name: String,
}

impl Common {
    /// Returns axes for these slots. Up to `rate` requests end in a second, drawn `below` pixels high.
    pub(crate) fn new<'a>(slots: impl Iterator<Item = &'a Slot>, rate: f64, below: f64) -> Self {
        let latencies = slots.flat_map(|slot| [slot.p50_us, slot.p99_us]).flatten();
        Self {
            latency: Scale::log(latencies.map(|us| us as f64)),
            served: Scale::linear([rate]),
            below,
        }
    }
}

/// Draws a load.
pub(crate) fn draw(common: &Common, course: &Course<'_>) -> Markup {
    let length = course.slots.len() as f64 * course.slot_ms as f64;
    let across = |ms: f64| LEFT + ms / length * (WIDTH - LEFT - RIGHT);
    let (top, below) = (NAMES, NAMES + LATENCY + GAP);
    let height = below + common.below + BOTTOM;
    let upper = |us: f64| top + (1.0 - common.latency.place(us).clamp(0.0, 1.0)) * LATENCY;
    let lower =
        |rate: f64| below + (1.0 - common.served.place(rate).clamp(0.0, 1.0)) * common.below;
    html! {
        svg viewBox=(format!("0 0 {WIDTH} {height}")) role="img" aria-label=(format!("{}: latency and answers a second over time", course.title)) {
            @for band in &course.bands {
                @let (from, to) = (across(band.from_ms), across(band.to_ms));
                rect class="band" x=(place(from)) width=(place(to - from)) y=(place(top)) height=(place(below + common.below - top)) {}
                text class="fault" x=(place(from)) y=(place(top - 6.0)) { (band.name) }
            }
            (frame(common, &upper, &lower, height))
            @for second in (0..=course.slots.len() as u64 * course.slot_ms / 1000).step_by(2) {
                text class="tick" x=(place(across(second as f64 * 1000.0))) y=(place(height - 18.0)) text-anchor="middle" { (second) }
            }
            text class="name" x=(place(f64::midpoint(LEFT, WIDTH - RIGHT))) y=(place(height - 3.0)) text-anchor="middle" { "time, s" }
            g class=(course.colour) {
                (curve("line faint", course, &across, |slot| slot.p99_us.map(|us| upper(us as f64))))
                (curve("line", course, &across, |slot| slot.p50_us.map(|us| upper(us as f64))))
                path class="area" d=(area(course, &across, &lower, |slot| slot.served)) {}
            }
            @if course.slots.iter().any(|slot| slot.failed > 0) {
                path class="area bad" d=(area(course, &across, &lower, |slot| slot.failed)) {}
            }
        }
    }
}

fn frame(
    common: &Common,
    upper: &dyn Fn(f64) -> f64,
    lower: &dyn Fn(f64) -> f64,
    height: f64,
) -> Markup {
    let ticks = common
        .latency
        .ticks()
        .into_iter()
        .filter(|tick| is_power_of_ten(*tick));
    let lines = ticks.map(|tick| (upper(tick), time(tick)));
    let most = common.served.ticks().last().copied().unwrap_or_default();
    let below = [(lower(0.0), "0".to_owned()), (lower(most), count(most))];
    html! {
        g class="axes" {
            @for (y, text) in lines.chain(below) {
                line class="grid" x1=(place(LEFT)) x2=(place(WIDTH - RIGHT)) y1=(place(y)) y2=(place(y)) {}
                text x=(place(LEFT - 8.0)) y=(place(y + 4.0)) text-anchor="end" { (text) }
            }
            text class="name" transform=(format!("translate(12 {}) rotate(-90)", place(NAMES + LATENCY / 2.0))) text-anchor="middle" { "latency" }
            text class="name" transform=(format!("translate(12 {}) rotate(-90)", place(height - BOTTOM - common.below / 2.0))) text-anchor="middle" { "per s" }
        }
    }
}

fn is_power_of_ten(figure: f64) -> bool {
    (figure.log10() - figure.log10().round()).abs() < 1e-6
}

/// Draws a curve through the middles of the slots. It breaks where a slot has no figure.
fn curve(
    class: &str,
    course: &Course<'_>,
    across: &dyn Fn(f64) -> f64,
    y: impl Fn(&Slot) -> Option<f64>,
) -> Markup {
    let mut path = String::new();
    let mut down = false;
    for (slot, number) in course.slots.iter().zip(0u32..) {
        let middle = (f64::from(number) + 0.5) * course.slot_ms as f64;
        let Some(y) = y(slot) else {
            down = false;
            continue;
        };
        let to = if down { 'L' } else { 'M' };
        write!(path, "{to}{} {}", place(across(middle)), place(y)).expect(TAKES);
        down = true;
    }
    html! { path class=(class) d=(path) {} }
}

/// Returns an area from below, as high as the number a second.
fn area(
    course: &Course<'_>,
    across: &dyn Fn(f64) -> f64,
    lower: &dyn Fn(f64) -> f64,
    count: fn(&Slot) -> u64,
) -> String {
    let mut path = format!("M{} {}", place(across(0.0)), place(lower(0.0)));
    for (slot, number) in course.slots.iter().zip(0u32..) {
        let ms = course.slot_ms as f64;
        let (from, to) = (f64::from(number) * ms, f64::from(number + 1) * ms);
        let y = place(lower(count(slot) as f64 * 1000.0 / ms));
        write!(
            path,
            "L{} {y}L{} {y}",
            place(across(from)),
            place(across(to))
        )
        .expect(TAKES);
    }
    let end = course.slots.len() as f64 * course.slot_ms as f64;
    path + &format!("L{} {}Z", place(across(end)), place(lower(0.0)))
}
