//! Timelines as text: rates as bars, latency on a logarithmic scale.

#![allow(
    clippy::cast_sign_loss,
    clippy::cast_possible_wrap,
    reason = "columns, rows and rates are never negative"
)]

use std::fmt::Write;
use std::time::Duration;

use quorate_load::recovery::{SLOT, Slot};
use quorate_load::timeline::Timeline;

use super::console::{Console, Tone};
use super::numbers::{count, time};

/// Width of the scale, left of the columns.
const SCALE: usize = 10;
const MOST_COLUMNS: usize = 90;
const RATE_ROWS: usize = 6;
const LATENCY_ROWS: usize = 6;
const BARS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// A load over time, in as many columns as the console has room for.
pub(crate) struct Plot {
    console: Console,
    /// Length of a column.
    each: Duration,
    columns: Vec<Slot>,
}

impl Plot {
    /// Returns the plot of the answers to clients.
    pub(crate) fn of_timeline(timeline: &Timeline, console: Console) -> Self {
        let (each, columns) = timeline.in_columns(columns_most(console));
        let columns = columns.iter().map(|column| Slot {
            served: column.served(),
            failed: 0,
            p50_us: column.latency_us(0.5),
            p99_us: column.latency_us(0.99),
        });
        let columns = columns.collect();
        Self {
            console,
            each,
            columns,
        }
    }

    /// Returns the plot of an open loop. A column shows the worst latency of its slots.
    pub(crate) fn of_slots(slots: &[Slot], console: Console) -> Self {
        let chunk = slots.len().div_ceil(columns_most(console)).max(1);
        let columns = slots.chunks(chunk).map(|slots| Slot {
            served: slots.iter().map(|slot| slot.served).sum(),
            failed: slots.iter().map(|slot| slot.failed).sum(),
            p50_us: slots.iter().filter_map(|slot| slot.p50_us).max(),
            p99_us: slots.iter().filter_map(|slot| slot.p99_us).max(),
        });
        let (each, columns) = (SLOT * chunk as u32, columns.collect());
        Self {
            console,
            each,
            columns,
        }
    }

    /// Returns the column of a time.
    pub(crate) fn column(&self, time: Duration) -> usize {
        ((time.as_nanos() / self.each.as_nanos()) as usize).min(self.columns.len() - 1)
    }

    /// Returns a mark for each column: the letter of a span where it begins, a line while it lasts.
    pub(crate) fn marks(
        &self,
        spans: impl IntoIterator<Item = (char, Duration, Duration)>,
    ) -> Vec<char> {
        let mut marks = vec![' '; self.columns.len()];
        for (letter, from, to) in spans {
            marks[self.column(from)..=self.column(to)].fill('━');
            marks[self.column(from)] = letter;
        }
        marks
    }

    /// Draws rates and latency, and rows of marks with their legends below. The columns above the
    /// marks of the first row are coloured.
    pub(crate) fn draw(&self, rows: &[(&str, Vec<char>)]) -> String {
        let (console, marks) = (self.console, &rows[0].1);
        let heading = |text: &str| console.paint(Tone::Strong, text);
        let rates = |count: fn(&Slot) -> u64| {
            let rate = |column| count(column) as f64 / self.each.as_secs_f64();
            bars(
                &self.columns.iter().map(rate).collect::<Vec<_>>(),
                marks,
                console,
            )
        };
        let each = self.each.as_millis();
        let mut lines = vec![heading(&format!(
            "answered per second (one column = {each} ms)"
        ))];
        lines.extend(rates(|slot| slot.served));
        if self.columns.iter().any(|slot| slot.failed > 0) {
            lines.push(heading("rejected per second"));
            lines.extend(rates(|slot| slot.failed));
        }
        lines.push(heading("latency: • p99, · p50"));
        let latencies = self.columns.iter().map(|slot| slot.p50_us.zip(slot.p99_us));
        lines.extend(dots(&latencies.collect::<Vec<_>>(), marks, console));
        for (legend, row) in rows {
            lines.push(heading(legend));
            lines.push(format!("{:SCALE$} {}", "", painted(row, marks, console)));
        }
        lines.push(seconds(self.each, self.columns.len()));
        lines.join("\n")
    }
}

/// Returns the number of columns that there is room for.
fn columns_most(console: Console) -> usize {
    usize::from(console.width())
        .saturating_sub(SCALE + 3)
        .clamp(20, MOST_COLUMNS)
}

/// Draws a bar for each rate, in colour above a mark.
fn bars(rates: &[f64], marks: &[char], console: Console) -> Vec<String> {
    let top = round_up(rates.iter().copied().fold(1.0, f64::max));
    let mut lines = Vec::new();
    for row in (0..RATE_ROWS).rev() {
        let cells: Vec<char> = rates
            .iter()
            .map(|rate| {
                let eighths = (rate / top * (RATE_ROWS * 8) as f64).round() as usize;
                // A column in which anything was answered is never drawn as if nothing had been.
                let eighths = if *rate > 0.0 { eighths.max(1) } else { 0 };
                BARS[eighths.saturating_sub(row * 8).min(8)]
            })
            .collect();
        let label = match row {
            0 => "0".to_owned(),
            _ if row == RATE_ROWS - 1 => count(top),
            _ => String::new(),
        };
        lines.push(format!(
            "{label:>SCALE$}│{}",
            painted(&cells, marks, console)
        ));
    }
    lines
}

/// Draws two dots for each pair of a lower and a higher latency in microseconds, in colour above a mark.
fn dots(latencies: &[Option<(u64, u64)>], marks: &[char], console: Console) -> Vec<String> {
    let known = latencies.iter().flatten();
    let Some(low) = known.clone().map(|latency| latency.0).min() else {
        return vec![format!("{:SCALE$}│ nothing was answered", "")];
    };
    let high = known.map(|latency| latency.1).max().unwrap_or(low);
    let scale = LogScale::new(low, high);
    let mut lines = Vec::new();
    for row in (0..LATENCY_ROWS).rev() {
        let cells: Vec<char> = latencies
            .iter()
            .map(|latency| match latency {
                Some((_, high)) if scale.row(*high) == row => '•',
                Some((low, _)) if scale.row(*low) == row => '·',
                _ => ' ',
            })
            .collect();
        let label = time(scale.value(row));
        lines.push(format!(
            "{label:>SCALE$}│{}",
            painted(&cells, marks, console)
        ));
    }
    lines
}

/// Rows at equal ratios from the lowest value to the highest.
struct LogScale {
    low: f64,
    ratio: f64,
}

impl LogScale {
    fn new(low: u64, high: u64) -> Self {
        let low = low.max(1) as f64;
        let steps = (LATENCY_ROWS - 1) as f64;
        // At least a third more a row, so that noise does not fill the picture.
        Self {
            low,
            ratio: (high as f64 / low).powf(1.0 / steps).max(4.0 / 3.0),
        }
    }

    fn row(&self, us: u64) -> usize {
        let row = ((us.max(1) as f64 / self.low).ln() / self.ratio.ln()).round();
        row.clamp(0.0, (LATENCY_ROWS - 1) as f64) as usize
    }

    fn value(&self, row: usize) -> f64 {
        self.low * self.ratio.powi(row as i32)
    }
}

/// Returns the cells as text, in colour above a mark.
fn painted(cells: &[char], marks: &[char], console: Console) -> String {
    let cells: Vec<(char, bool)> = cells
        .iter()
        .zip(marks)
        .map(|(&cell, &mark)| (cell, mark != ' '))
        .collect();
    let mut text = String::new();
    for run in cells.chunk_by(|left, right| left.1 == right.1) {
        let part: String = run.iter().map(|(cell, _)| cell).collect();
        text += &if run[0].1 {
            console.paint(Tone::Bad, &part)
        } else {
            part
        };
    }
    text.trim_end().to_owned()
}

/// Draws the time axis, with labels at full seconds.
fn seconds(each: Duration, columns: usize) -> String {
    let total = each.as_secs_f64() * columns as f64;
    let step = [1.0, 2.0, 5.0, 10.0, 20.0, 60.0, 120.0, 300.0, 600.0, 1800.0]
        .into_iter()
        .find(|step| total / step <= 10.0)
        .unwrap_or(3600.0);
    let mut line = String::new();
    let mut time = 0.0;
    while time < total {
        let column = (time / each.as_secs_f64()).round() as usize;
        while line.chars().count() < column {
            line.push(' ');
        }
        write!(line, "{time:.0}").expect("a string takes everything");
        time += step;
    }
    format!("{:>SCALE$} {line} s", "")
}

fn round_up(rate: f64) -> f64 {
    let power = 10f64.powf(rate.log10().floor());
    let steps = [1.0, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0];
    steps
        .iter()
        .map(|step| step * power)
        .find(|&top| top >= rate)
        .unwrap_or(rate)
}

#[cfg(test)]
mod tests {
    use quorate_load::timeline::Recorder;

    use super::*;

    #[test]
    fn an_outage_is_marked_from_its_first_column_to_its_last() {
        let plot = Plot::of_slots(&[Slot::default(); 10], Console::plain());
        let at = Duration::from_millis;
        let marks = plot.marks([('K', at(200), at(450)), ('K', at(900), at(5000))]);
        assert_eq!(marks.into_iter().collect::<String>(), "  K━━    K");
    }

    #[test]
    fn a_plot_without_any_answer_says_so() {
        let timeline = Recorder::new(Duration::from_secs(1)).finish();
        let plot = Plot::of_timeline(&timeline, Console::plain());
        let text = plot.draw(&[("", plot.marks([]))]);
        assert!(text.contains("nothing was answered"), "{text}");
    }

    #[test]
    fn full_seconds_stand_below_their_columns() {
        let line = seconds(Duration::from_millis(500), 20);
        assert_eq!(line.trim_start(), "0 1 2 3 4 5 6 7 8 9 s");
    }

    #[test]
    fn the_scale_reaches_from_the_lowest_to_the_highest_latency() {
        let scale = LogScale::new(100, 1_000_000);
        assert_eq!(scale.row(100), 0);
        assert_eq!(scale.row(1_000_000), LATENCY_ROWS - 1);
        assert_eq!(scale.row(10_000), 3);
    }
}
