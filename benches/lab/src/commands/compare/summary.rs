//! The rounds of a comparison, by case and by contender.

use quorate_load::Latency;
use quorate_load::comparison::{Row, Setting, Unit};
use quorate_load::rounds::median;

use super::contender::Contender;
use super::results::{Load, Results, Steady};

/// A figure of each round, if the contender reports it.
#[derive(Clone, Copy)]
pub(crate) struct Figure(pub(crate) Unit, fn(&Steady) -> Option<f64>);

pub(crate) const RATE: Figure = Figure(Unit::Rate("requests/s"), |it| Some(it.measured.rate()));
pub(crate) const LATENCIES: [Figure; 2] = [
    Figure(Unit::Time("p50, µs"), |it| latency(it, 0.5)),
    Figure(Unit::Slowest("p99, µs"), |it| latency(it, 0.99)),
];
pub(crate) const CPU: Figure = Figure(Unit::Cost("CPU, µs"), |it| Some(it.cost.cpu_us));
/// The costs of a request, for all members together.
pub(crate) const COSTS: [Figure; 4] = [
    CPU,
    Figure(Unit::Cost("sent, B"), |it| it.cost.sent_bytes),
    Figure(Unit::Cost("messages"), |it| it.cost.messages),
    Figure(Unit::Cost("to disks, B"), |it| it.cost.disk_bytes),
];

fn latency(round: &Steady, quantile: f64) -> Option<f64> {
    Some(round.measured.latency.at(quantile)? as f64)
}

/// A load on clusters of one size.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Case {
    pub(crate) members: u16,
    /// Bytes of a value.
    pub(crate) payload: usize,
    pub(crate) load: Load,
}

/// All rounds of one contender in one case.
pub(crate) struct Cell<'a> {
    pub(crate) contender: &'a Contender,
    pub(crate) case: Case,
    pub(crate) rounds: Vec<&'a Steady>,
}

impl Cell<'_> {
    /// Returns a figure of each round, or `None` if a round lacks it.
    pub(crate) fn each(&self, figure: Figure) -> Option<Vec<f64>> {
        self.rounds.iter().copied().map(figure.1).collect()
    }

    pub(crate) fn median(&self, figure: Figure) -> Option<f64> {
        Some(median(&self.each(figure)?))
    }

    /// Returns a quantile of the latencies of all rounds together, in microseconds.
    pub(crate) fn latency(&self, quantile: f64) -> Option<f64> {
        let mut all = Latency::default();
        for round in &self.rounds {
            all.add(&round.measured.latency);
        }
        Some(all.at(quantile)? as f64)
    }
}

impl Steady {
    fn case(&self) -> Case {
        Case {
            members: self.members,
            payload: self.payload,
            load: self.load,
        }
    }
}

impl Results {
    /// Returns the case with the usual number of members and bytes.
    pub(crate) fn usual(&self, load: Load) -> Case {
        Case {
            members: self.about.members,
            payload: self.about.payload,
            load,
        }
    }

    /// Returns the cases that were measured, each once.
    pub(crate) fn cases(&self) -> Vec<Case> {
        let mut cases = Vec::new();
        for case in self.steady.iter().map(Steady::case) {
            if !cases.contains(&case) {
                cases.push(case);
            }
        }
        cases
    }

    /// Returns a cell for each contender that was measured in a case.
    pub(crate) fn cells(&self, case: Case) -> impl Iterator<Item = Cell<'_>> {
        let contenders = self.contenders.iter().enumerate();
        let cells = contenders.map(move |(place, contender)| {
            let rounds = self.steady.iter();
            let rounds = rounds.filter(|it| it.contender == place && it.case() == case);
            Cell {
                contender,
                case,
                rounds: rounds.collect(),
            }
        });
        cells.filter(|cell| !cell.rounds.is_empty())
    }

    /// Returns a figure of all contenders in a case. Its name has the size, unless that is the usual one.
    pub(crate) fn setting(&self, case: Case, figure: Figure) -> Setting {
        let row = |cell: Cell| {
            let pauses = cell.rounds.iter().map(|round| round.pauses).sum();
            Some(Row::new(cell.contender.name(), cell.each(figure)?).with_pauses(pauses))
        };
        let mut name = case.load.words();
        if case != self.usual(case.load) {
            name = format!("{name}, {} members, {} B", case.members, case.payload);
        }
        let (unit, rows) = (figure.0, self.cells(case).filter_map(row).collect());
        Setting { name, unit, rows }
    }
}
