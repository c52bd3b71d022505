//! Charts in SVG. Lines, bars and areas are all paths over two axes, with a label at their end.

use maud::{Markup, PreEscaped, html};
use quorate_load::comparison::Setting;
use quorate_load::recovery::Slot;
use quorate_load::rounds::median;
use quorate_load::table::digits;

use super::numbers::{count, time};
use super::scale::Scale;

/// The style of every chart and page.
pub(super) const STYLE: &str = include_str!("style.css");
/// Room above and below the axes, in pixels, as are all lengths here.
const TOP: f64 = 26.0;
const BOTTOM: f64 = 44.0;
/// Least distance between two labels, and the distance between two bars.
const LABEL: f64 = 14.0;
const BAR: f64 = 21.0;

/// Series over two axes.
pub(crate) struct Chart {
    title: String,
    x: Axis,
    y: Axis,
    series: Vec<Series>,
    bands: Vec<Band>,
    /// Room for the ticks of the y axis, the length of the x axis, and room for the labels.
    widths: [f64; 3],
    /// Length of the y axis.
    height: f64,
}

pub(crate) struct Axis {
    /// Its name, with the unit.
    label: String,
    scale: Scale,
    /// The figures that label it, with their texts.
    ticks: Vec<(f64, String)>,
    text: fn(f64) -> String,
}

/// Name and style of a series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Look {
    pub(crate) name: String,
    /// The classes of its colour and its line.
    pub(crate) class: String,
    /// The sign at each point.
    pub(crate) mark: Option<char>,
}

pub(crate) struct Series {
    pub(crate) look: Look,
    /// The points as `(x, y)`. The path breaks where `y` is not a number.
    pub(crate) points: Vec<(f64, f64)>,
    /// Further words about each point, for its tooltip.
    pub(crate) notes: Vec<String>,
}

/// A time in which something was different, in milliseconds.
#[derive(Clone)]
pub(crate) struct Band {
    pub(crate) from_ms: f64,
    pub(crate) to_ms: f64,
    pub(crate) name: String,
}

impl Axis {
    /// Returns an axis that is labelled by its scale.
    pub(crate) fn new(label: &str, scale: Scale, text: fn(f64) -> String) -> Self {
        let axis = Self {
            label: label.to_owned(),
            scale,
            ticks: Vec::new(),
            text,
        };
        axis.with_ticks(scale.ticks())
    }

    pub(crate) fn with_ticks(self, ticks: impl IntoIterator<Item = f64>) -> Self {
        let ticks = ticks.into_iter().map(|at| (at, (self.text)(at))).collect();
        Self { ticks, ..self }
    }
}

impl Series {
    /// Returns a series without marks.
    fn plain(name: &str, class: String, points: Vec<(f64, f64)>) -> Self {
        let (name, mark, notes) = (name.to_owned(), None, Vec::new());
        let look = Look { name, class, mark };
        Self {
            look,
            points,
            notes,
        }
    }
}

impl Chart {
    /// Returns a chart as wide as the page.
    pub(crate) fn new(title: String, x: Axis, y: Axis, series: Vec<Series>) -> Self {
        Self {
            title,
            x,
            y,
            series,
            bands: Vec::new(),
            widths: [66.0, 498.0, 196.0],
            height: 310.0,
        }
    }

    /// Returns a small chart with a bar for each median of a setting, and a whisker for the
    /// interval of its ratio. `class` returns the classes for the name of a row.
    pub(crate) fn bars(setting: &Setting, class: impl Fn(&str) -> String) -> Self {
        let medians: Vec<_> = setting.rows.iter().map(|row| median(&row.rounds)).collect();
        let (mut series, mut names) = (Vec::new(), Vec::new());
        for (place, (row, &figure)) in setting.rows.iter().zip(&medians).enumerate() {
            let y = (medians.len() - place) as f64 - 0.5;
            let bar = format!("bar {}", class(&row.name));
            series.push(Series::plain(
                &count(figure),
                bar,
                vec![(0.0, y), (figure, y)],
            ));
            if let Some((low, high)) = setting.ratio(row).interval() {
                let ends = vec![(low * medians[0], y), (high * medians[0], y)];
                series.push(Series::plain("", "whisker".to_owned(), ends));
            }
            names.push((y, row.name.clone()));
        }
        // An interval of few rounds can be far longer than all bars, so whiskers end with the scale.
        let scale = Scale::linear(medians.iter().map(|figure| figure * 1.1));
        // Every other tick, so that none lies over the next.
        let ticks = scale.ticks().into_iter().step_by(2);
        let x = Axis::new(setting.unit.name(), scale, count).with_ticks(ticks);
        let rows = medians.len().max(1) as f64;
        let mut y = Axis::new("", Scale::up_to(rows), digits);
        y.ticks = names;
        Self {
            widths: [146.0, 166.0, 58.0],
            height: BAR * rows,
            ..Self::new(setting.name.clone(), x, y, series)
        }
    }

    /// Returns the latency and the rates of a load over time, in slots of `slot_ms`. Loads that
    /// are to be compared get the same scales for latencies and for rates.
    pub(crate) fn timeline(
        look: &Look,
        slots: &[Slot],
        slot_ms: u64,
        bands: &[Band],
        [latencies, rates]: [Scale; 2],
    ) -> [Self; 2] {
        let each = slot_ms as f64 / 1e3;
        let curve = |name, shape, figure: &dyn Fn(&Slot) -> Option<f64>| {
            let point = |(slot, at)| {
                (
                    (f64::from(at) + 0.5) * each,
                    figure(slot).unwrap_or(f64::NAN),
                )
            };
            let points = slots.iter().zip(0u32..).map(point).collect();
            Series::plain(name, format!("{shape} {}", look.class), points)
        };
        let chart = |title: &str, y, series| {
            let x = Axis::new("time, s", Scale::up_to(slots.len() as f64 * each), digits);
            Self {
                bands: bands.to_vec(),
                widths: [66.0, 614.0, 80.0],
                height: 90.0,
                ..Self::new(format!("{}: {title}", look.name), x, y, series)
            }
        };
        let latency = vec![
            curve("p99", "thin", &|slot| Some(slot.p99_us? as f64)),
            curve("p50", "", &|slot| Some(slot.p50_us? as f64)),
        ];
        let rate = vec![
            curve("answered", "", &|slot| Some(slot.served as f64 / each)),
            curve("failed", "bad", &|slot| Some(slot.failed as f64 / each)),
        ];
        [
            chart("latency (log)", Axis::new("", latencies, time), latency),
            chart("requests a second", Axis::new("", rates, count), rate),
        ]
    }

    fn across(&self, x: f64) -> f64 {
        round(self.widths[0] + self.x.scale.place(x) * self.widths[1])
    }

    fn up(&self, y: f64) -> f64 {
        round(TOP + (1.0 - self.y.scale.place(y)) * self.height)
    }

    fn draw(&self) -> Markup {
        let (left, right, bottom) = (
            self.widths[0],
            self.widths[0] + self.widths[1],
            TOP + self.height,
        );
        let ends = self.series.iter().filter(|it| !it.look.name.is_empty());
        let ends =
            ends.filter_map(|it| Some((&it.look, it.points.iter().rfind(|at| !at.1.is_nan())?)));
        let heights = spread(ends.clone().map(|(_, at)| self.up(at.1)).collect(), bottom);
        html! {
            text class="title" y="14" { (self.title) }
            @for band in &self.bands {
                @let (from, to) = (self.across(band.from_ms / 1e3), self.across(band.to_ms / 1e3));
                rect class="band" x=(from) y=(TOP) width=(round(to - from)) height=(self.height) {}
                text x=(from) y=(TOP - 2.0) { (band.name) }
            }
            @for (tick, text) in &self.y.ticks {
                path class="grid" d={ "M" (left) " " (self.up(*tick)) "H" (right) } {}
                text x=(left - 8.0) y=(self.up(*tick)) dy="4" text-anchor="end" { (text) }
            }
            @for (tick, text) in &self.x.ticks {
                path class="grid" d={ "M" (self.across(*tick)) " " (TOP) "V" (bottom) } {}
                text x=(self.across(*tick)) y=(bottom + 16.0) text-anchor="middle" { (text) }
            }
            text x=(f64::midpoint(left, right)) y=(bottom + 34.0) text-anchor="middle" { (self.x.label) }
            text transform={ "translate(12 " (f64::midpoint(TOP, bottom)) ") rotate(-90)" } text-anchor="middle" { (self.y.label) }
            @for series in &self.series { (self.path(series)) }
            @for ((look, (x, y)), height) in ends.zip(heights) {
                g class=(look.class) {
                    path class="leader" d={ "M" (self.across(*x)) " " (self.up(*y)) "L" (right + 12.0) " " (height) } {}
                    text class="label" x=(right + 16.0) y=(height) dy="4" { (look.name) }
                }
            }
        }
    }

    fn path(&self, series: &Series) -> Markup {
        let (look, points) = (&series.look, &series.points);
        html! {
            g class=(look.class) {
                path class="line" d={ @for part in points.split(|at| at.1.is_nan()) {
                    @for (number, (x, y)) in part.iter().enumerate() {
                        (if number == 0 { "M" } else { "L" }) (self.across(*x)) " " (self.up(*y))
                    }
                } } {}
                @if let Some(mark) = look.mark {
                    @for ((x, y), note) in points.iter().zip(&series.notes) {
                        text class="mark" x=(self.across(*x)) y=(self.up(*y)) dy="3.5" {
                            title { (look.name) ", " (note) ": " ((self.x.text)(*x)) ", " ((self.y.text)(*y)) }
                            (mark)
                        }
                    }
                }
            }
        }
    }
}

/// Draws charts one below the other, as part of a page or as a file that stands `alone`.
pub(crate) fn draw(charts: &[Chart], alone: bool) -> Markup {
    let top = |place: usize| {
        charts[..place]
            .iter()
            .fold(0.0, |sum, it| sum + TOP + it.height + BOTTOM)
    };
    let width: f64 = charts[0].widths.iter().sum();
    html! {
        svg xmlns=[alone.then_some("http://www.w3.org/2000/svg")] viewBox={ "0 0 " (width) " " (top(charts.len())) }
            role="img" aria-label=(charts[0].title) {
            @if alone { style { (PreEscaped(STYLE)) } }
            @for (place, chart) in charts.iter().enumerate() {
                g transform={ "translate(0 " (top(place)) ")" } { (chart.draw()) }
            }
        }
    }
}

/// Rounds a coordinate to a tenth of a pixel.
fn round(coordinate: f64) -> f64 {
    (coordinate * 10.0).round() / 10.0
}

/// Moves overlapping labels apart, as little as possible, and keeps them above `bottom`.
fn spread(heights: Vec<f64>, bottom: f64) -> Vec<f64> {
    let mut order: Vec<_> = (0..heights.len()).collect();
    order.sort_by(|&one, &other| heights[one].total_cmp(&heights[other]));
    let mut placed = heights;
    let mut least = TOP;
    for &label in &order {
        placed[label] = placed[label].max(least);
        least = placed[label] + LABEL;
    }
    let mut most = bottom;
    for &label in order.iter().rev() {
        placed[label] = placed[label].min(most);
        most = placed[label] - LABEL;
    }
    placed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_never_lie_over_each_other() {
        let heights = vec![100.0, 101.0, 20.0, 100.5, 400.0, 401.0];
        let placed = spread(heights, 330.0);
        let mut sorted = placed.clone();
        sorted.sort_by(f64::total_cmp);
        assert!(
            sorted
                .windows(2)
                .all(|pair| pair[1] - pair[0] >= LABEL - 1e-9),
            "{placed:?}"
        );
        assert!(
            placed.iter().all(|&height| (TOP..=330.0).contains(&height)),
            "{placed:?}"
        );
        // In the order in which the lines end.
        assert!(placed[2] < placed[0] && placed[0] < placed[3] && placed[3] < placed[1]);
    }
}
