//! Medians and spreads over the rounds.

use quorate_load::raw::{Cost, Limits, Waited};
use quorate_load::{Latency, Middle};

use super::results::{Load, Results, Steady, Trial};

/// All rounds of one cell.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Cell {
    /// The index of the contender.
    pub(crate) contender: usize,
    pub(crate) members: u16,
    /// Bytes of a value.
    pub(crate) payload: usize,
    pub(crate) load: Load,
    /// Acknowledged requests a second.
    pub(crate) rate: Middle,
    /// All latencies of all rounds together.
    pub(crate) latency: Latency,
    /// Requests that were not acknowledged, of all rounds together.
    pub(crate) failed: u64,
    /// Medians of the costs.
    pub(crate) cost: Cost,
}

/// Returns all cells, in the order of the contenders and then of the measurements.
pub(crate) fn cells(results: &Results) -> Vec<Cell> {
    let mut cells = Vec::new();
    for contender in 0..results.contenders.len() {
        let mut seen = Vec::new();
        for one in results
            .steady
            .iter()
            .filter(|one| one.contender == contender)
        {
            let key = (one.members, one.payload, one.load);
            if !seen.contains(&key) {
                seen.push(key);
                let rounds = results.steady.iter().filter(|other| {
                    other.contender == contender
                        && (other.members, other.payload, other.load) == key
                });
                cells.push(cell(&rounds.collect::<Vec<_>>()));
            }
        }
    }
    cells
}

fn cell(rounds: &[&Steady]) -> Cell {
    let mut latency = Latency::default();
    for round in rounds {
        latency.add(&round.measured.latency);
    }
    let first = rounds[0];
    let rates = rounds.iter().map(|round| round.measured.rate());
    Cell {
        contender: first.contender,
        members: first.members,
        payload: first.payload,
        load: first.load,
        rate: Middle::of(rates).expect("a cell has a round"),
        latency,
        failed: rounds
            .iter()
            .map(|round| round.measured.tally.failed())
            .sum(),
        cost: cost(rounds),
    }
}

fn cost(rounds: &[&Steady]) -> Cost {
    let median = |figure: fn(&Cost) -> Option<f64>| {
        let known = rounds.iter().filter_map(|round| figure(&round.cost));
        Middle::of(known).map(|middle| middle.median)
    };
    Cost {
        cpu_us: median(|cost| Some(cost.cpu_us)).unwrap_or_default(),
        disk_bytes: median(|cost| cost.disk_bytes),
        sent_bytes: median(|cost| cost.sent_bytes),
        messages: median(|cost| cost.messages),
    }
}

/// Returns the limits of the host: medians over the rounds.
pub(crate) fn limits(results: &Results) -> Option<Limits> {
    let median = |figure: fn(&Limits) -> f64| {
        let figures = results.limits.iter().map(figure);
        Middle::of(figures).map(|middle| middle.median)
    };
    Some(Limits {
        sync: Waited {
            quickest_us: median(|limits| limits.sync.quickest_us)?,
            median_us: median(|limits| limits.sync.median_us)?,
            p99_us: median(|limits| limits.sync.p99_us)?,
        },
        round_trip: Waited {
            quickest_us: median(|limits| limits.round_trip.quickest_us)?,
            median_us: median(|limits| limits.round_trip.median_us)?,
            p99_us: median(|limits| limits.round_trip.p99_us)?,
        },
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
) -> Option<Middle> {
    let figures: Option<Vec<_>> = trials(results, contender)
        .map(|trial| trial.events.get(event).and_then(&figure))
        .collect();
    Middle::of(figures?)
}
