//! Criterion benchmarks of several contenders that end in one table.
//!
//! The filter `ratios-only` measures only the table. `QUORATE_BENCH_ITERATIONS` fixes the number of
//! iterations in a turn.

use std::env;
use std::num::NonZero;
use std::time::Duration;

use criterion::{Bencher, BenchmarkId, Criterion, SamplingMode, Throughput};
use quorate_benches::comparison::{Comparison, Row, Unit};
use quorate_benches::workloads::Workload;
use quorate_load::rounds::alternate;

/// Usual length of a turn. The shorter it is, the less the host changes between two contenders.
const TURN: Duration = Duration::from_millis(15);
const ROUNDS_MIN: u128 = 10;
/// The unit of workloads that count bytes.
pub(crate) const BYTES: Unit = Unit::Rate("B/s");

pub(crate) struct Suite {
    pub(crate) criterion: Criterion,
    pub(crate) table: Comparison,
    pub(crate) unit: Unit,
    /// Time of all rounds behind a row of the table.
    pub(crate) row_time: Duration,
    /// Time of a contender before the next one runs.
    pub(crate) turn: Duration,
    /// Turns of each contender in a round. With several, a turn can be short, and work that comes
    /// only now and then still counts in every round instead of being trimmed.
    pub(crate) turns: usize,
    /// Fewest iterations in a turn. With too few, clients would send a burst and not a steady load.
    pub(crate) iterations_min: u128,
}

impl Suite {
    /// Creates a suite in which criterion measures each workload for `time`, unless its flags say
    /// otherwise.
    pub(crate) fn new(time: Duration) -> Self {
        let criterion = Criterion::default()
            .sample_size(10)
            .nresamples(5000)
            .warm_up_time(time / 4)
            .measurement_time(time)
            .configure_from_args();
        Self {
            criterion,
            table: Comparison::default(),
            unit: Unit::Rate("commits/s"),
            row_time: Duration::from_millis(1500),
            turn: TURN,
            turns: 1,
            iterations_min: 16,
        }
    }

    /// Measures the workloads that criterion's filter selects, and adds them to the table.
    pub(crate) fn compare(&mut self, group: &str, parameter: &str, workloads: Vec<Workload<'_>>) {
        self.compare_anew(group, parameter, workloads, None);
    }

    /// Does the same, with a call of `renew` between rounds. One start of a cluster can be a few percent faster than the next for
    /// all its life, which an interval over the rounds of a single start would not cover.
    pub(crate) fn compare_anew(
        &mut self,
        group: &str,
        parameter: &str,
        workloads: Vec<Workload<'_>>,
        renew: Option<&dyn Fn()>,
    ) {
        let mut benchmarks = self.criterion.benchmark_group(group);
        benchmarks.sampling_mode(SamplingMode::Flat);
        let (mut selected, mut iteration_nanos) = (Vec::new(), 0);
        for mut workload in workloads {
            let (mut iterations, mut time) = (0, Duration::ZERO);
            benchmarks.throughput(match self.unit {
                BYTES => Throughput::Bytes(workload.commits),
                _ => Throughput::Elements(workload.commits),
            });
            let sample = |bencher: &mut Bencher<'_>| {
                if iterations == 0 {
                    // Clusters start at their first use, which must not pass for the warm-up.
                    (workload.run)(0);
                }
                bencher.iter_custom(|count| {
                    let took = (workload.run)(count);
                    (iterations, time) = (iterations + count, time + took);
                    took
                });
            };
            match parameter {
                "" => benchmarks.bench_function(&workload.name, sample),
                _ => benchmarks.bench_function(BenchmarkId::new(&workload.name, parameter), sample),
            };
            // Criterion has measured nothing then, so the time of an iteration is still unknown.
            while time < self.turn && env::args().any(|word| word == "ratios-only") {
                iterations = (2 * iterations).max(1);
                time = (workload.run)(iterations);
            }
            if iterations > 0 {
                iteration_nanos += time.as_nanos() / u128::from(iterations);
                selected.push(workload);
            }
        }
        benchmarks.finish();
        if let Some(nanos) = iteration_nanos.checked_div(selected.len() as u128) {
            let rows = self.take_turns(selected, nanos.max(1), renew);
            let setting = format!("{group}, {parameter}");
            self.table
                .push(setting.trim_end_matches(", "), self.unit, rows);
        }
    }

    /// Measures workloads whose iterations take `nanos` on average, in alternating rounds.
    ///
    /// Criterion measures one workload after the other, so a host that slows down meanwhile looks
    /// like a slower protocol.
    fn take_turns(
        &self,
        mut workloads: Vec<Workload<'_>>,
        nanos: u128,
        renew: Option<&dyn Fn()>,
    ) -> Vec<Row> {
        // All do the same work in a turn, so that its start and its end weigh the same for all.
        let fixed = env::var("QUORATE_BENCH_ITERATIONS").ok();
        let fixed = fixed.map(|text| text.parse::<NonZero<u128>>().expect("a positive number"));
        let usual = (self.turn.as_nanos() / nanos).max(self.iterations_min);
        let iterations = fixed.map_or(usual, NonZero::get);
        let round_nanos = iterations * nanos * self.turns as u128;
        let rounds = (self.row_time.as_nanos() / round_nanos).max(ROUNDS_MIN) as usize;
        let iterations = iterations as u64;
        let (starts, rounds) = if renew.is_some() {
            (rounds, 1)
        } else {
            (1, rounds)
        };
        let mut times = vec![Vec::new(); workloads.len()];
        for start in 0..starts {
            renew.filter(|_| start > 0).inspect(|renew| renew());
            let run = |it: &mut Workload<'_>| (it.run)(iterations);
            let more = alternate(rounds * self.turns, &mut workloads, run);
            times
                .iter_mut()
                .zip(more)
                .for_each(|(all, more)| all.extend(more));
        }
        let row = |(workload, times): (Workload<'_>, Vec<Duration>)| {
            let commits = (workload.commits * iterations) as f64 * self.turns as f64;
            let rate = |round: &[Duration]| commits / round.iter().sum::<Duration>().as_secs_f64();
            Row::new(workload.name, times.chunks(self.turns).map(rate).collect())
        };
        workloads.into_iter().zip(times).map(row).collect()
    }

    /// Prints the table, and returns it.
    pub(crate) fn finish(self) -> Comparison {
        self.criterion.final_summary();
        print!("{}", self.table);
        self.table
    }
}
