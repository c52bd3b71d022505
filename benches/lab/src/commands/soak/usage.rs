//! Memory and disk of the members, and checks that they do not grow.

use quorate_load::rounds::median;
use quorate_load::table::Table;

use crate::check::Check;

/// Percentage of the run that does not count: caches and allocators fill.
const WARM_UP: usize = 20;
/// Largest ratio between the medians of the last third and the first. Single samples depend on snapshots in progress.
const GROWTH_MAX: f64 = 1.25;
/// Further growth that is allowed, in MiB: journal files are allocated as a whole, and allocators keep free memory.
const SLACK_MIB: f64 = 8.0;

/// The series of a sample.
const SERIES: [&str; 4] = [
    "memory of the oldest member",
    "disk of the oldest member",
    "memory of the largest member",
    "disk of the largest member",
];

/// Memory and disk at one time: a figure in MiB for each of [`SERIES`].
pub(crate) type Sample = [f64; 4];

/// Returns the course of each series over samples at equal intervals, and checks that none grows.
pub(crate) fn level(samples: &[Sample]) -> (Table, Vec<Check>) {
    let mut table = Table::new(["median, MiB", "first third", "last third", "highest"]);
    let mut checks = Vec::new();
    for (place, name) in SERIES.into_iter().enumerate() {
        let all: Vec<_> = samples.iter().map(|sample| sample[place]).collect();
        let counted = &all[all.len() * WARM_UP / 100..];
        let third = counted.len().div_ceil(3);
        let (first, last) = (
            median(&counted[..third]),
            median(&counted[counted.len() - third..]),
        );
        let figures = [first, last, all.iter().copied().fold(0.0, f64::max)];
        table.row(
            [name.to_owned()]
                .into_iter()
                .chain(figures.map(|mib| format!("{mib:.1}"))),
        );
        let most = first * GROWTH_MAX + SLACK_MIB;
        // Without samples, the medians are not numbers, and this fails.
        let holds = last <= most && first > 0.0;
        checks.push(Check::unless(
            format!(
                "{name} does not grow: {first:.1} MiB in the first third, {last:.1} in the last"
            ),
            [(
                !holds,
                format!("allowed is {GROWTH_MAX} × that and {SLACK_MIB} more: {most:.1} MiB"),
            )],
        ));
    }
    (table, checks)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(of: impl Fn(u32) -> f64) -> bool {
        let sample = |second: u32| [of(second), 10.0, 100.0, 10.0];
        let samples: Vec<_> = (0..100).map(sample).collect();
        level(&samples).1.iter().all(|check| check.holds)
    }

    #[test]
    fn what_grows_all_the_time_is_not_level_and_what_fills_at_first_is() {
        assert!(holds(|_| 50.0));
        assert!(holds(|second| f64::from(second.min(20)) * 5.0));
        assert!(holds(|second| 50.0 + f64::from(second % 10)));
        assert!(!holds(|second| 50.0 + f64::from(second)));
        assert!(!holds(|_| 0.0), "nothing was seen");
    }
}
