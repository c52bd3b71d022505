//! A table that compares contenders, and marks the differences that may be noise.

use std::fmt;

use crate::rounds::Rate;

/// Rates of several contenders in several settings.
#[derive(Debug, Default)]
pub struct Comparison(Vec<(String, Vec<(String, Rate)>)>);

impl Comparison {
    /// Adds the commits a second of each contender in `setting`. The first is the baseline.
    pub fn add(&mut self, setting: String, rates: Vec<(String, Rate)>) {
        if !rates.is_empty() {
            self.0.push((setting, rates));
        }
    }
}

/// Returns `true` if the medians are closer than the fastest and the slowest round of either.
fn within_spread(one: Rate, other: Rate) -> bool {
    let range = (one.most - one.least).max(other.most - other.least);
    (one.median - other.median).abs() < range
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        writeln!(f, "{:>38}{:>9}{:>8}", "commits/s", "spread", "ratio")?;
        for (setting, rates) in &self.0 {
            writeln!(f, "{setting}")?;
            let baseline = rates[0].1;
            for (row, (name, rate)) in rates.iter().enumerate() {
                let (median, spread) = (rate.median, rate.spread() * 100.0);
                let ratio = median / baseline.median;
                let noise = row > 0 && within_spread(*rate, baseline);
                let mark = if noise { " ~" } else { "" };
                writeln!(
                    f,
                    "  {name:<24}{median:>12.0}{spread:>7.0} %{ratio:>8.2}{mark}"
                )?;
            }
        }
        f.write_str(LEGEND)
    }
}

const LEGEND: &str = "
commits/s  median of rounds in which the contenders take turns
spread     fastest minus slowest round, as a share of the median
ratio      compared with the first row of the group
~          the difference is smaller than the spread of one of the two, so it may be noise
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_difference_below_the_spread_is_marked() {
        let mut comparison = Comparison::default();
        comparison.add("nothing measured".to_owned(), Vec::new());
        assert_eq!(comparison.to_string(), "");
        let rates = [
            ("baseline", [95.0, 100.0, 105.0]),
            ("slower", [49.0, 50.0, 51.0]),
            ("close", [104.0, 105.0, 106.0]),
            ("noisy", [90.0, 150.0, 180.0]),
        ];
        let rates = rates.map(|(name, rounds)| (name.to_owned(), Rate::of(rounds.to_vec())));
        comparison.add("16 B".to_owned(), rates.to_vec());
        let table = comparison.to_string();
        let rows = table.lines().skip(1).take(5);
        let rows: Vec<_> = rows
            .map(|row| row.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        let expected = [
            "16 B",
            "baseline 100 10 % 1.00",
            "slower 50 4 % 0.50",
            "close 105 2 % 1.05 ~",
            "noisy 150 60 % 1.50 ~",
        ];
        assert_eq!(rows, expected);
    }
}
