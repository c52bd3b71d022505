//! The method behind every comparison: alternating rounds, and a ratio with a confidence interval.
//!
//! The speed of a host drifts, so figures of different times cannot be compared. In a *round*, each
//! contender runs once, and the drift cancels in the ratio of two figures of that round.
//!
//! [`Ratio`] is the trimmed mean of the logarithms of these ratios, with Student's interval for a
//! trimmed mean. Logarithms make twice and half as fast equally far from equal. Trimming keeps a
//! few rounds in which the host has stalled from widening the interval.

use std::fmt;

/// Largest ratio of two figures that count as equal.
const TOLERANCE: f64 = 1.05;
/// Ratio beyond which a difference is named although its interval reaches into the tolerance.
const DISTINCT: f64 = 1.1;
/// Fewest rounds that are trimmed. With fewer, the interval would miss more often than it claims.
const TRIMMED_FROM: usize = 10;

/// Explanation of ratios and verdicts, to print below a table.
pub const LEGEND: &str = "\
Ratios are taken within each round, and followed by their 95 % confidence interval.
\"Equal within 5 %\": the whole interval is that close to 1. A difference: all of it is further away,
or it excludes 1 and the ratio is over 10 % away. \"Unclear\": the rounds show neither.";

/// Runs each contender once in each of `rounds` rounds. Returns the figures of each contender.
///
/// A first round warms up and does not count. The order changes from round to round, because a
/// contender may leave work behind that slows down the next one.
pub fn alternate<C, T>(
    rounds: usize,
    contenders: &mut [C],
    mut run: impl FnMut(&mut C) -> T,
) -> Vec<Vec<T>> {
    for contender in contenders.iter_mut() {
        run(contender);
    }
    let mut figures: Vec<_> = contenders.iter().map(|_| Vec::new()).collect();
    let mut order: Vec<_> = (0..contenders.len()).collect();
    let mut rng = fastrand::Rng::with_seed(1);
    for _ in 0..rounds {
        rng.shuffle(&mut order);
        for &index in &order {
            figures[index].push(run(&mut contenders[index]));
        }
    }
    figures
}

/// Returns the median, which tables show as a contender's own figure. It is NaN without figures.
pub fn median(figures: &[f64]) -> f64 {
    let mut sorted = figures.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        count => f64::midpoint(sorted[(count - 1) / 2], sorted[count / 2]),
    }
}

/// A contender's figure as a multiple of another's. It prints as `1.23 (1.10 to 1.38)`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ratio {
    value: f64,
    interval: Option<(f64, f64)>,
}

impl Ratio {
    /// Compares `figures` with those of the `baseline` in the same rounds.
    ///
    /// # Panics
    /// If the numbers of rounds differ.
    pub fn of(figures: &[f64], baseline: &[f64]) -> Self {
        assert_eq!(figures.len(), baseline.len(), "both ran in every round");
        let pairs = figures.iter().zip(baseline);
        let mut logs: Vec<_> = pairs.map(|(a, b)| divide(*a, *b).ln()).collect();
        logs.sort_by(f64::total_cmp);
        let count = logs.len();
        let cut = if count < TRIMMED_FROM { 0 } else { count / 5 };
        let kept = &logs[cut..count - cut];
        let centre = mean(kept);
        let (value, interval) = (centre.exp(), None);
        if kept.len() < 2 || !centre.is_finite() {
            return Self { value, interval };
        }
        // The error of a trimmed mean follows from the winsorised sample, in which each trimmed
        // round counts as the nearest one that is kept.
        let (least, most) = (kept[0], kept[kept.len() - 1]);
        let winsorised: Vec<_> = logs.iter().map(|log| log.clamp(least, most)).collect();
        let middle = mean(&winsorised);
        let squares: f64 = winsorised.iter().map(|log| (log - middle).powi(2)).sum();
        let error = (squares / (kept.len() * (kept.len() - 1)) as f64).sqrt();
        let margin = student(kept.len() - 1) * error;
        let interval = Some(((centre - margin).exp(), (centre + margin).exp()));
        Self { value, interval }
    }

    /// Compares two figures that involve no chance, such as counts.
    pub fn exact(figure: f64, baseline: f64) -> Self {
        let value = divide(figure, baseline);
        let interval = Some((value, value));
        Self { value, interval }
    }

    /// Returns the estimate.
    pub const fn value(&self) -> f64 {
        self.value
    }

    /// Returns the ends of the 95 % confidence interval. There is none for a single round, or if a
    /// contender has too many figures of zero.
    pub const fn interval(&self) -> Option<(f64, f64)> {
        self.interval
    }

    /// Returns the conclusion that the interval allows.
    pub fn verdict(&self) -> Verdict {
        let equal = 1.0 / TOLERANCE..=TOLERANCE;
        // The gap between this and equality keeps a ratio near 1.05 from being called equal in one
        // run, and different in the next.
        let exceeds = |value: f64, low: f64| low > TOLERANCE || low > 1.0 && value > DISTINCT;
        match self.interval {
            Some((low, high)) if equal.contains(&low) && equal.contains(&high) => Verdict::Equal,
            Some((low, _)) if exceeds(self.value, low) => Verdict::Higher,
            Some((_, high)) if exceeds(1.0 / self.value, 1.0 / high) => Verdict::Lower,
            _ => Verdict::Unclear,
        }
    }

    /// Returns a ratio of rates with its verdict, as in `1.23 (1.10 to 1.38), faster`.
    pub fn describe_rates(&self) -> String {
        self.describe("faster", "slower")
    }

    /// Returns the ratio with its verdict, given the words for a difference.
    pub fn describe(&self, higher: &'static str, lower: &'static str) -> String {
        format!("{self}, {}", self.verdict().words(higher, lower))
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value;
        f.pad(&match self.interval {
            Some((low, high)) => format!("{value:.2} ({low:.2} to {high:.2})"),
            None => format!("{value:.2} (no interval)"),
        })
    }
}

/// Conclusion from a [`Ratio`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The interval is above 1.05, or it is above 1 and the ratio above 1.1.
    Higher,
    /// The same holds for the inverse of the ratio.
    Lower,
    /// The whole interval is within 5 % of 1.
    Equal,
    /// The rounds show neither a difference nor equality.
    Unclear,
}

impl Verdict {
    /// Returns the verdict in words, given those for a difference, such as "faster" and "slower".
    pub const fn words(self, higher: &'static str, lower: &'static str) -> &'static str {
        match self {
            Self::Higher => higher,
            Self::Lower => lower,
            Self::Equal => "equal within 5 %",
            Self::Unclear => "unclear",
        }
    }
}

/// Divides two figures. Two zeros are equal, and so are two times that never end.
fn divide(figure: f64, baseline: f64) -> f64 {
    if figure.total_cmp(&baseline).is_eq() {
        1.0
    } else {
        figure / baseline
    }
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// Returns the 97.5 % quantile of Student's t distribution with these degrees of freedom.
fn student(degrees: usize) -> f64 {
    // Fisher's expansion in powers of 1 / degrees. From three on, it is off by at most 0.1 %.
    const TERMS: [f64; 5] = [1.959_964, 2.372_272, 2.822_499, 2.555_850, 1.589_534];
    match degrees {
        1 => 12.706,
        2 => 4.303,
        _ => TERMS
            .iter()
            .rfold(0.0, |sum, term| sum / degrees as f64 + term),
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;

    const TRIALS: usize = 2000;

    /// Made-up host, whose speed changes by up to four times from round to round.
    struct Host {
        rng: Rng,
        /// Standard deviation of the logarithm of a figure within a round.
        noise: f64,
        /// Share of the figures that a stall makes up to ten times lower.
        stalls: f64,
    }

    impl Host {
        fn new(noise: f64, stalls: f64) -> Self {
            let rng = Rng::with_seed(65);
            Self { rng, noise, stalls }
        }

        fn figure(&mut self, rate: f64) -> f64 {
            let normal = (0..12).map(|_| self.rng.f64()).sum::<f64>() - 6.0;
            let stalled = self.rng.f64() < self.stalls;
            let stall = if stalled { 9.0 * self.rng.f64() } else { 0.0 };
            rate * (self.noise * normal).exp() / (1.0 + stall)
        }

        /// Returns the share of trials in which the measured ratio satisfies `holds`.
        fn share(&mut self, truth: f64, rounds: usize, holds: impl Fn(Ratio) -> bool) -> f64 {
            let trial = |_: &usize| {
                let round = |_| {
                    let speed = 1.0 + 3.0 * self.rng.f64();
                    (self.figure(speed * truth), self.figure(speed))
                };
                let (figures, baseline): (Vec<_>, Vec<_>) = (0..rounds).map(round).unzip();
                holds(Ratio::of(&figures, &baseline))
            };
            (0..TRIALS).filter(trial).count() as f64 / TRIALS as f64
        }
    }

    #[test]
    fn interval_covers_a_known_ratio_as_often_as_it_claims() {
        let covers = |ratio: Ratio| ratio.interval().is_some_and(|(a, b)| a <= 1.3 && 1.3 <= b);
        for rounds in [2, 3, 5, 9, 10, 15, 60] {
            let calm = Host::new(0.1, 0.0).share(1.3, rounds, covers);
            assert!((0.935..0.965).contains(&calm), "{rounds} rounds: {calm}");
            // A stall that is not trimmed makes the interval wider than it needs to be.
            let stalling = Host::new(0.1, 0.1).share(1.3, rounds, covers);
            let most = if rounds < TRIMMED_FROM { 1.0 } else { 0.975 };
            assert!((0.935..most).contains(&stalling), "{rounds}: {stalling}");
        }
    }

    #[test]
    fn contender_against_itself_is_not_called_different() {
        let differs = |ratio: Ratio| matches!(ratio.verdict(), Verdict::Higher | Verdict::Lower);
        // Even rounds that say almost nothing mislead no more often than the interval admits.
        for rounds in [3, 5, 15] {
            assert!(Host::new(0.5, 0.1).share(1.0, rounds, differs) < 0.06);
        }
        let mut host = Host::new(0.05, 0.05);
        assert!(host.share(1.0, 60, differs) < 1.0 / TRIALS as f64);
        assert!(host.share(1.0, 60, |ratio| ratio.verdict() == Verdict::Equal) > 0.95);
    }

    #[test]
    fn difference_is_found_although_the_host_varies_more() {
        let mut host = Host::new(0.1, 0.1);
        assert!(host.share(1.2, 60, |ratio| ratio.verdict() == Verdict::Higher) > 0.99);
        assert!(host.share(0.1, 7, |ratio| ratio.verdict() == Verdict::Lower) > 0.97);
    }

    #[test]
    fn two_runs_near_the_tolerance_rarely_contradict_each_other() {
        for truth in [1.03, 1.05, 1.07] {
            let mut host = Host::new(0.05, 0.05);
            let mut share = |verdict| host.share(truth, 60, |ratio| ratio.verdict() == verdict);
            assert!(2.0 * share(Verdict::Equal) * share(Verdict::Higher) < 0.005);
        }
    }

    #[test]
    fn ratios_print_with_interval_and_verdict() {
        let text = |figures: &[f64]| Ratio::of(figures, &vec![1.0; figures.len()]).describe_rates();
        assert_eq!(text(&[1.9, 2.0, 2.1]), "2.00 (1.76 to 2.26), faster");
        assert_eq!(text(&[0.5, 0.5]), "0.50 (0.50 to 0.50), slower");
        assert_eq!(text(&[1.03; 3]), "1.03 (1.03 to 1.03), equal within 5 %");
        assert_eq!(text(&[1.03, 1.04, 1.05]), "1.04 (1.02 to 1.07), unclear");
        assert_eq!(text(&[2.0]), "2.00 (no interval), unclear");
        assert_eq!(text(&[0.0, 1.0]), "0.00 (no interval), unclear");
        assert_eq!(Ratio::of(&[], &[]).verdict(), Verdict::Unclear);
        assert_eq!(Ratio::exact(0.0, 0.0).verdict(), Verdict::Equal);
        assert_eq!(Ratio::exact(1.0, 0.0).verdict(), Verdict::Higher);
    }

    #[test]
    fn median_of_an_even_number_lies_between() {
        assert_eq!(median(&[4.0, 1.0, 3.0, 2.0]).to_string(), "2.5");
        assert_eq!(median(&[3.0, 1.0, 2.0]).to_string(), "2");
        assert!(median(&[]).is_nan());
    }

    #[test]
    fn contenders_run_once_a_round_in_changing_order_after_a_warm_up() {
        let mut runs = 0..;
        let turns = alternate(20, &mut [(); 3], |()| runs.next().expect("it is endless"));
        for turns in turns {
            assert!(turns.iter().map(|turn| turn / 3).eq(1..=20));
            assert!((0..3).all(|place| turns.iter().any(|turn| turn % 3 == place)));
        }
    }
}
