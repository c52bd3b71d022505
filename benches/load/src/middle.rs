//! Medians of rounds, for programs that were written before [`rounds`](crate::rounds).
#![allow(deprecated, reason = "this is the deprecated type")]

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
