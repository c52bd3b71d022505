//! Medians and ratios over the rounds.

use quorate_load::Latency;
use quorate_load::raw::{Limits, Waited};
use quorate_load::rounds::{Ratio, median};

use super::results::{Load, Results, Steady, Trial};

/// A figure of one round, if the contender reports it.
pub(crate) type Figure = fn(&Steady) -> Option<f64>;

/// Acknowledged requests a second.
pub(crate) const RATE: Figure = |round| Some(round.measured.rate());
pub(crate) const CPU: Figure = |round| Some(round.cost.cpu_us);
pub(crate) const SENT: Figure = |round| round.cost.sent_bytes;
pub(crate) const MESSAGES: Figure = |round| round.cost.messages;
pub(crate) const DISK: Figure = |round| round.cost.disk_bytes;

/// All rounds of one cell.
pub(crate) struct Cell<'a> {
    /// The index of the contender.
    pub(crate) contender: usize,
    pub(crate) members: u16,
    /// Bytes of a value.
    pub(crate) payload: usize,
    pub(crate) load: Load,
    /// All latencies of all rounds together.
    pub(crate) latency: Latency,
    pub(crate) rounds: Vec<&'a Steady>,
    /// The rounds of the first contender under the same load.
    first: Vec<&'a Steady>,
}

impl Cell<'_> {
    pub(crate) fn median(&self, figure: Figure) -> Option<f64> {
        Some(median(&figures(&self.rounds, figure)?))
    }

    /// Returns the median of the first contender.
    pub(crate) fn median_of_first(&self, figure: Figure) -> Option<f64> {
        Some(median(&figures(&self.first, figure)?))
    }

    /// Returns the figure as a multiple of the first contender's, unless this is the first.
    pub(crate) fn ratio(&self, figure: Figure) -> Option<Ratio> {
        let (own, first) = (
            figures(&self.rounds, figure)?,
            figures(&self.first, figure)?,
        );
        (self.contender > 0 && own.len() == first.len()).then(|| Ratio::of(&own, &first))
    }
}

/// Returns a figure of the rounds that have it, or `None` if none has.
fn figures(rounds: &[&Steady], figure: Figure) -> Option<Vec<f64>> {
    let known: Vec<_> = rounds.iter().filter_map(|round| figure(round)).collect();
    (!known.is_empty()).then_some(known)
}

/// Returns all cells, in the order of the contenders and then of the measurements.
pub(crate) fn cells<'a>(results: &'a Results) -> Vec<Cell<'a>> {
    let key = |one: &Steady| (one.members, one.payload, one.load);
    let cell = |one: &Steady| {
        let of = |contender| -> Vec<&'a Steady> {
            let same = results.steady.iter().filter(|it| key(it) == key(one));
            same.filter(|it| it.contender == contender).collect()
        };
        let (rounds, mut latency) = (of(one.contender), Latency::default());
        for round in &rounds {
            latency.add(&round.measured.latency);
        }
        Cell {
            contender: one.contender,
            members: one.members,
            payload: one.payload,
            load: one.load,
            latency,
            rounds,
            first: of(0),
        }
    };
    let first_round = results.steady.iter().filter(|one| one.round == 0);
    let mut cells: Vec<_> = first_round.map(cell).collect();
    cells.sort_by_key(|cell| cell.contender);
    cells
}

/// Returns the limits of the host: medians over the rounds.
pub(crate) fn limits(results: &Results) -> Option<Limits> {
    let waited = |of: fn(&Limits) -> Waited| {
        let rounds = results.limits.iter().map(of);
        let median = |us: fn(Waited) -> f64| median(&rounds.clone().map(us).collect::<Vec<_>>());
        Waited {
            quickest_us: median(|waited| waited.quickest_us),
            median_us: median(|waited| waited.median_us),
            p99_us: median(|waited| waited.p99_us),
        }
    };
    (!results.limits.is_empty()).then(|| Limits {
        sync: waited(|limits| limits.sync),
        round_trip: waited(|limits| limits.round_trip),
    })
}

/// Returns the fault runs of a contender.
pub(crate) fn trials(results: &Results, contender: usize) -> impl Iterator<Item = &Trial> {
    let trials = results.trials.iter();
    trials.filter(move |trial| trial.contender == contender)
}

/// Returns one figure of the fault with this index over all runs of a contender, or `None` if a run lacks it.
pub(crate) fn over_trials(
    results: &Results,
    contender: usize,
    event: usize,
    figure: impl Fn(&super::results::Event) -> Option<f64>,
) -> Option<Vec<f64>> {
    let events = trials(results, contender).map(|trial| trial.events.get(event));
    events.map(|event| figure(event?)).collect()
}
