//! The places of figures on an axis, and its labels.

/// The scale of an axis.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Scale {
    /// The beginning. It is above zero on a logarithmic scale, and zero on a linear one.
    least: f64,
    most: f64,
}

impl Scale {
    /// Returns a linear scale from zero to `most`.
    pub(crate) const fn up_to(most: f64) -> Self {
        Self { least: 0.0, most }
    }

    /// Returns a linear scale from zero to a round figure above all of `figures`.
    pub(crate) fn linear(figures: impl IntoIterator<Item = f64>) -> Self {
        let most = figures.into_iter().fold(0.0, f64::max);
        let step = step(most.max(1e-9) / 5.0);
        Self::up_to((most / step).ceil().max(1.0) * step)
    }

    /// Returns a logarithmic scale around all of `figures` that are above zero.
    pub(crate) fn log(figures: impl IntoIterator<Item = f64>) -> Self {
        let figures: Vec<_> = figures.into_iter().filter(|figure| *figure > 0.0).collect();
        let least = figures.iter().copied().reduce(f64::min).unwrap_or(1.0);
        // It spans at least a factor of three, so that noise does not fill the picture.
        let most = figures.into_iter().fold(least * 2.0, f64::max) * 1.25;
        let least = least / 1.25;
        Self { least, most }
    }

    /// Returns the place of a figure, from 0 to 1. Figures beyond the scale are at its ends.
    pub(crate) fn place(self, figure: f64) -> f64 {
        let Self { least, most } = self;
        if least > 0.0 {
            (figure.clamp(least, most) / least).log(most / least)
        } else {
            (figure / most).clamp(0.0, 1.0)
        }
    }

    /// Returns the figure at a place.
    pub(crate) fn figure(self, place: f64) -> f64 {
        if self.least > 0.0 {
            self.least * (self.most / self.least).powf(place)
        } else {
            self.most * place
        }
    }

    /// Returns the figures that label the axis. On a logarithmic scale, those are the powers of
    /// ten, and as many figures between them as there is room for.
    pub(crate) fn ticks(self) -> Vec<f64> {
        let Self { least, most } = self;
        if least <= 0.0 {
            let step = step(most.max(1e-9) / 5.0);
            let ticks = (0..).map(|at| f64::from(at) * step);
            return ticks.take_while(|at| *at <= most * 1.000_001).collect();
        }
        let within: &[f64] = match (most / least).log10() {
            ..1.5 => &[1.0, 2.0, 3.0, 5.0],
            ..3.0 => &[1.0, 3.0],
            _ => &[1.0],
        };
        let powers = (least.log10().floor() as i32..=most.log10() as i32).map(|it| 10f64.powi(it));
        let ticks = powers.flat_map(|power| within.iter().map(move |digit| digit * power));
        ticks.filter(|tick| (least..=most).contains(tick)).collect()
    }
}

/// Returns the next round figure above.
fn step(rough: f64) -> f64 {
    let power = 10f64.powf(rough.log10().floor());
    let digits = [1.0, 2.0, 2.5, 5.0, 10.0];
    let fits = digits
        .into_iter()
        .find(|digit| digit * power >= rough * 0.999);
    fits.unwrap_or(10.0) * power
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linear_axis_ends_at_a_round_figure_above_all() {
        let scale = Scale::linear([3.0, 870.0, 12.0]);
        assert_eq!(scale.ticks(), [0.0, 200.0, 400.0, 600.0, 800.0, 1000.0]);
        assert!((scale.place(500.0) - 0.5).abs() < 1e-9);
        assert_eq!(Scale::linear([]).ticks().first(), Some(&0.0));
    }

    #[test]
    fn a_log_axis_has_figures_within_it_and_equal_ratios_take_equal_room() {
        for (least, most) in [(150.0, 900.0), (90.0, 40_000.0), (3.0, 5e6)] {
            let scale = Scale::log([least, most]);
            let ticks = scale.ticks();
            assert!(ticks.len() >= 3, "{ticks:?}");
            for tick in ticks {
                assert!((scale.figure(scale.place(tick)) / tick - 1.0).abs() < 1e-9);
            }
        }
        let scale = Scale::log([10.0, 1000.0]);
        let room = |from, to| scale.place(to) - scale.place(from);
        assert!((room(10.0, 100.0) - room(100.0, 1000.0)).abs() < 1e-9);
        assert!(!Scale::log([0.0]).ticks().is_empty());
    }
}
