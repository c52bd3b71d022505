//! Timelines as text: rates as bars, latency on a logarithmic scale.

#![allow(clippy::cast_sign_loss, reason = "columns and rows are never negative")]

use std::time::Duration;

use quorate_load::recovery::Slot;
use quorate_load::table::digits;
use quorate_load::timeline::Timeline;

use super::console::{Console, Tone};
use super::numbers::{count, time};
use super::scale::Scale;

/// Width of the scale, left of the columns.
const SCALE: usize = 10;
const MOST_COLUMNS: usize = 90;
/// Height of the rates, and of the latencies.
const ROWS: usize = 6;
const BARS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// The label of a row, and its cells.
type Line = (String, Vec<char>);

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

    /// Returns the plot of given slots. A column shows the worst latency of its slots.
    #[cfg(test)]
    pub(crate) fn of_slots(slots: &[Slot], console: Console) -> Self {
        let chunk = slots.len().div_ceil(columns_most(console)).max(1);
        let columns = slots.chunks(chunk).map(|slots| Slot {
            served: slots.iter().map(|slot| slot.served).sum(),
            failed: slots.iter().map(|slot| slot.failed).sum(),
            p50_us: slots.iter().filter_map(|slot| slot.p50_us).max(),
            p99_us: slots.iter().filter_map(|slot| slot.p99_us).max(),
        });
        let (each, columns) = (
            quorate_load::recovery::SLOT * chunk as u32,
            columns.collect(),
        );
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
        let each = self.each.as_millis();
        let answered = format!("answered per second (one column = {each} ms)");
        let mut panels = vec![(answered.as_str(), self.bars(|slot| slot.served))];
        if self.columns.iter().any(|slot| slot.failed > 0) {
            panels.push(("rejected per second", self.bars(|slot| slot.failed)));
        }
        panels.push(("latency: • p99, · p50", self.dots()));
        let unlabelled = |row: &Vec<char>| vec![(String::new(), row.clone())];
        panels.extend(rows.iter().map(|(legend, row)| (*legend, unlabelled(row))));
        let mut lines = Vec::new();
        for (heading, rows) in panels {
            lines.push(console.paint(Tone::Strong, heading));
            for (label, cells) in rows {
                lines.push(format!(
                    "{label:>SCALE$}│{}",
                    painted(&cells, marks, console)
                ));
            }
        }
        lines.push(format!("{:SCALE$} {} s", "", self.seconds()));
        lines.join("\n")
    }

    /// Draws a bar for each column, as high as its `number` a second.
    fn bars(&self, number: fn(&Slot) -> u64) -> Vec<Line> {
        let rate = |slot| number(slot) as f64 / self.each.as_secs_f64();
        let scale = Scale::linear(self.columns.iter().map(rate).chain([1.0]));
        let line = |row: usize| {
            let cells = self.columns.iter().map(|slot| {
                // A column in which anything was answered is never drawn as if nothing had been.
                let eighths = (scale.place(rate(slot)) * (ROWS * 8) as f64).ceil() as usize;
                BARS[eighths.saturating_sub(row * 8).min(8)]
            });
            let top = scale.figure((row + 1) as f64 / ROWS as f64);
            (count(top), cells.collect())
        };
        (0..ROWS).rev().map(line).collect()
    }

    /// Draws a dot for each of the two latencies of a column.
    fn dots(&self) -> Vec<Line> {
        if self.columns.iter().all(|slot| slot.p50_us.is_none()) {
            return vec![("no answer".to_owned(), Vec::new())];
        }
        let (scale, last) = (latencies(&self.columns), (ROWS - 1) as f64);
        let row_of = |us: Option<u64>| Some((scale.place(us? as f64) * last).round() as usize);
        let line = |row: usize| {
            let cells = self.columns.iter().map(|slot| match Some(row) {
                here if here == row_of(slot.p99_us) => '•',
                here if here == row_of(slot.p50_us) => '·',
                _ => ' ',
            });
            (time(scale.figure(row as f64 / last)), cells.collect())
        };
        (0..ROWS).rev().map(line).collect()
    }

    /// Returns the labels of the time axis, each below its column.
    fn seconds(&self) -> String {
        let each = self.each.as_secs_f64();
        let ticks = Scale::up_to(each * self.columns.len() as f64).ticks();
        ticks.into_iter().fold(String::new(), |line, tick| {
            let column = (tick / each).round() as usize;
            format!("{line:column$}{}", digits(tick))
        })
    }
}

/// Returns a scale for the latencies of all `slots`, in microseconds.
pub(crate) fn latencies<'a>(slots: impl IntoIterator<Item = &'a Slot>) -> Scale {
    let all = slots
        .into_iter()
        .flat_map(|slot| [slot.p50_us, slot.p99_us]);
    Scale::log(all.flatten().map(|us| us as f64))
}

/// Returns the number of columns that there is room for.
fn columns_most(console: Console) -> usize {
    usize::from(console.width())
        .saturating_sub(SCALE + 3)
        .clamp(20, MOST_COLUMNS)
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
        assert!(text.contains("no answer"), "{text}");
    }

    #[test]
    fn full_seconds_stand_below_their_columns() {
        let plot = Plot::of_slots(&[Slot::default(); 50], Console::plain());
        assert_eq!(
            plot.seconds(),
            ["0", "1", "2", "3", "4", "5"].join(&" ".repeat(9))
        );
    }

    #[test]
    fn the_scale_reaches_from_the_lowest_to_the_highest_latency() {
        let slots = [100, 15_000, 1_000_000].map(|us| Slot {
            p50_us: Some(us),
            ..Slot::default()
        });
        let rows = Plot::of_slots(&slots, Console::plain()).dots();
        let rows: Vec<_> = rows.iter().map(|row| String::from_iter(&row.1)).collect();
        assert_eq!(rows, ["  ·", "   ", " · ", "   ", "   ", "·  "]);
    }
}
