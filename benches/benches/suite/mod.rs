//! Criterion benchmarks of several protocols that end in one table.

use std::time::Duration;

use criterion::{BenchmarkId, Criterion, SamplingMode, Throughput};
use quorate_benches::comparison::Comparison;
use quorate_benches::rounds::alternate;
use quorate_benches::workloads::Workload;

/// Length of a round behind a row of the table.
const ROUND: Duration = Duration::from_millis(200);

pub(crate) struct Suite {
    criterion: Criterion,
    table: Comparison,
    /// Number of rounds behind a row of the table.
    pub(crate) rounds: usize,
}

impl Suite {
    /// Creates a suite in which criterion measures each workload for `time`, unless its flags say
    /// otherwise.
    pub(crate) fn new(time: Duration) -> Self {
        let criterion = Criterion::default()
            .sample_size(10)
            .warm_up_time(time / 4)
            .measurement_time(time)
            .configure_from_args();
        let table = Comparison::default();
        Self {
            criterion,
            table,
            rounds: 7,
        }
    }

    /// Measures the workloads that criterion's filter selects, and adds them to the table.
    pub(crate) fn compare(&mut self, group: &str, parameter: &str, workloads: Vec<Workload<'_>>) {
        let mut benchmarks = self.criterion.benchmark_group(group);
        benchmarks.sampling_mode(SamplingMode::Flat);
        let mut selected = Vec::new();
        for mut workload in workloads {
            let (mut iterations, mut time) = (0, Duration::ZERO);
            benchmarks.throughput(Throughput::Elements(workload.commits));
            benchmarks.bench_function(BenchmarkId::new(&workload.name, parameter), |bencher| {
                bencher.iter_custom(|count| {
                    let took = (workload.run)(count);
                    (iterations, time) = (iterations + count, time + took);
                    took
                });
            });
            if iterations > 0 {
                let per_round = ROUND.as_nanos() * u128::from(iterations) / time.as_nanos().max(1);
                selected.push((workload, per_round.max(1) as u64));
            }
        }
        benchmarks.finish();

        // Criterion measures one workload after the other, so a host that slows down meanwhile
        // looks like a slower protocol. For the table, they take turns.
        let rates = alternate(self.rounds, &mut selected, |(workload, iterations)| {
            (workload.commits * *iterations) as f64 / (workload.run)(*iterations).as_secs_f64()
        });
        let names = selected.into_iter().map(|(workload, _)| workload.name);
        let setting = format!("{group}, {parameter}");
        self.table.add(setting, names.zip(rates).collect());
    }

    /// Prints the table.
    pub(crate) fn finish(self) {
        self.criterion.final_summary();
        print!("{}", self.table);
    }
}
