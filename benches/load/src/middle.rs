//! Medians of rounds, for programs that were written before [`rounds`](crate::rounds).
#![allow(deprecated, reason = "these are the deprecated items")]

use crate::comparison::{Comparison, Row, Unit};

/// The median of some figures, and their spread.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[deprecated(note = "use `rounds::median` and `rounds::Ratio`")]
pub struct Middle {
    /// Median.
    pub median: f64,
    /// Lowest figure.
    pub least: f64,
    /// Highest figure.
    pub most: f64,
}

impl Middle {
    /// Returns the median. `None` if there are no figures.
    pub fn of(figures: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut figures: Vec<_> = figures.into_iter().collect();
        figures.sort_by(f64::total_cmp);
        let (least, most) = (*figures.first()?, *figures.last()?);
        let median = crate::rounds::median(&figures);
        Some(Self {
            median,
            least,
            most,
        })
    }

    /// Returns the distance from the least to the most, as a share of the median.
    pub fn spread(&self) -> f64 {
        if self.median > 0.0 {
            (self.most - self.least) / self.median
        } else {
            0.0
        }
    }
}

/// Median and extremes of several rounds, in units per second.
#[derive(Clone, Copy, Debug, PartialEq)]
#[deprecated(note = "use `rounds::median` and `rounds::Ratio`")]
pub struct Rate {
    /// Median.
    pub median: f64,
    /// Slowest round.
    pub least: f64,
    /// Fastest round.
    pub most: f64,
}

impl Rate {
    /// Summarises rounds. Panics if there are none.
    pub fn of(rounds: Vec<f64>) -> Self {
        let middle = Middle::of(rounds).expect("there is a round");
        Self {
            median: middle.median,
            least: middle.least,
            most: middle.most,
        }
    }

    /// Returns the difference between the fastest and the slowest round, relative to the median.
    pub fn spread(&self) -> f64 {
        (self.most - self.least) / self.median
    }
}

impl Comparison {
    /// Adds a setting of which only the medians are known, so its ratios have no intervals.
    #[deprecated(note = "use `push`")]
    pub fn add(&mut self, setting: String, rates: Vec<(String, Rate)>) {
        let row = |(name, rate): (String, Rate)| Row::new(name, vec![rate.median]);
        let rows = rates.into_iter().map(row).collect();
        self.push(setting, Unit::Rate("commits/s"), rows);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_middle_of_an_even_number_lies_between() {
        let middle = Middle::of([4.0, 1.0, 3.0, 2.0]).expect("there are some");
        let expected = Middle {
            median: 2.5,
            least: 1.0,
            most: 4.0,
        };
        assert_eq!(middle, expected);
        assert!((middle.spread() - 1.2).abs() < 1e-9);
        assert_eq!(Middle::of([]), None);
    }
}
