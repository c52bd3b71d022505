//! The timeline of a demo as text: throughput, latency, and the faults below.

use std::time::Duration;

use quorate_load::timeline::{Slot, Timeline};

use super::faults::{InjectedFault, words};
use super::growth::Growth;
use crate::report::console::{Console, Tone};
use crate::report::plot::{SCALE, bars, columns_most, dots, painted, seconds};

/// Draws `timeline` with the times of `faults` and of the `growth` marked below.
pub(super) fn draw(
    timeline: &Timeline,
    faults: &[InjectedFault],
    growth: Option<&Growth>,
    console: Console,
) -> String {
    let most = columns_most(console);
    let (each, columns) = timeline.in_columns(most);
    let outages = marks(faults, each, columns.len());
    let mut lines = Vec::new();
    lines.push(console.paint(
        Tone::Strong,
        &format!("answered per second (one column = {} ms)", each.as_millis()),
    ));
    let served = columns.iter().map(Slot::served);
    let rates: Vec<_> = served
        .map(|served| served as f64 / each.as_secs_f64())
        .collect();
    lines.extend(bars(&rates, &outages, console));
    lines.push(console.paint(Tone::Strong, "latency: • p99, · p50"));
    let latencies = columns
        .iter()
        .map(|column| Some((column.latency_us(0.5)?, column.latency_us(0.99)?)));
    lines.extend(dots(&latencies.collect::<Vec<_>>(), &outages, console));
    lines.push(console.paint(
        Tone::Strong,
        "outages: K killed, P paused, C cut off, D damaged",
    ));
    lines.push(format!(
        "{:SCALE$} {}",
        "",
        painted(&outages, &outages, console)
    ));
    if let Some(growth) = growth {
        let legend = "changes: A hosts added, S splits, R rebalance, P policy; ✓ done, ✗ undone";
        let marks = change_marks(growth, each, columns.len());
        lines.push(console.paint(Tone::Strong, legend));
        lines.push(format!("{:SCALE$} {}", "", marks.trim_end()));
    }
    lines.push(seconds(each, columns.len()));
    lines.join("\n")
}

/// Returns the mark of each column: a letter where a fault begins, a line while it lasts.
fn marks(faults: &[InjectedFault], each: Duration, columns: usize) -> Vec<char> {
    let mut marks = vec![' '; columns];
    let column = |time: Duration| (time.as_nanos() / each.as_nanos()) as usize;
    for fault in faults {
        let first = column(fault.from).min(columns - 1);
        let last = column(fault.to).min(columns - 1);
        marks[first..=last].fill('━');
        marks[first] = words(fault.kind).2;
    }
    marks
}

/// Returns a letter where a stage begins, a line while it lasts, and a sign where a change ends.
fn change_marks(growth: &Growth, each: Duration, columns: usize) -> String {
    let mut marks = vec![' '; columns];
    let column = |time: Duration| ((time.as_nanos() / each.as_nanos()) as usize).min(columns - 1);
    let steps = growth.steps.iter();
    let steps = steps.filter_map(|step| Some((step, step.stage.mark()?)));
    for (step, _) in steps.clone() {
        marks[column(step.from)..=column(step.to)].fill('─');
    }
    for ended in &growth.changes {
        let mark = &mut marks[column(ended.at)];
        let is_undone = ended.change.is_undone() || *mark == '✗';
        *mark = if is_undone { '✗' } else { '✓' };
    }
    // A stage that is shorter than a column keeps its letter.
    let mut free = 0;
    for (step, mark) in steps {
        let at = column(step.from).max(free).min(columns - 1);
        (marks[at], free) = (mark, at + 1);
    }
    marks.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::super::growth::{Stage, Step};
    use super::*;
    use crate::fault::Fault;
    use quorate_load::timeline::Recorder;

    fn fault(from: u64, to: u64) -> InjectedFault {
        let [from, to] = [from, to].map(Duration::from_millis);
        InjectedFault {
            kind: Fault::Kill,
            member: 1,
            led: true,
            from,
            to,
            restart: None,
        }
    }

    #[test]
    fn an_outage_is_marked_from_its_first_column_to_its_last() {
        let marks = marks(
            &[fault(200, 450), fault(900, 5000)],
            Duration::from_millis(100),
            10,
        );
        assert_eq!(marks.into_iter().collect::<String>(), "  K━━    K");
    }

    #[test]
    fn a_stage_shorter_than_a_column_keeps_its_letter() {
        let step = |stage, from, to| Step {
            stage,
            from: Duration::from_millis(from),
            to: Duration::from_millis(to),
            longest_write: Duration::ZERO,
        };
        let mut growth = Growth::default();
        growth.steps = vec![step(Stage::Add, 110, 150), step(Stage::Split, 150, 450)];
        assert_eq!(
            change_marks(&growth, Duration::from_millis(100), 6),
            " AS── "
        );
    }

    #[test]
    fn a_plot_without_any_answer_says_so() {
        let timeline = Recorder::new(Duration::from_secs(1)).finish();
        let text = draw(&timeline, &[], None, Console::plain());
        assert!(text.contains("nothing was answered"), "{text}");
    }
}
