//! Groups in virtual time: the production engine on the networks on which policies differ.
//!
//! A round is one seed, which all policies get. So the figures are the same on every host, and the
//! intervals only say how much depends on timeouts, losses and the shares of a link.

use std::hint::black_box;
use std::time::Duration;

use criterion::{Bencher, SamplingMode, Throughput};
use quorate_benches::comparison::{Counts, Row, Unit};
use quorate_core::Policy;
use quorate_load::rounds::median;
use quorate_netsim::{Condition, Figures, OUTAGE_MAX, measure, safe_policies};

use crate::suite::Suite;

/// Measures the policies that criterion's filter selects, and adds them to the table.
pub(crate) fn compare(suite: &mut Suite) {
    let named = |name| Condition::named(name).expect("a named condition");
    let one_client = Condition {
        clients: 1,
        ..Condition::new("", 3, Duration::from_millis(20))
    };
    // Losses and elections depend more on chance, so they get more seeds.
    for (name, condition, unit, seeds) in [
        ("full link", named("narrow5"), Unit::Rate, 10),
        ("lost messages", named("far-lossy"), Unit::Rate, 15),
        ("far follower", named("far-follower"), Unit::Rate, 10),
        ("leader failure", one_client, Unit::Outage, 20),
    ] {
        let name = format!("simulated {name}");
        let mut group = suite.criterion.benchmark_group(&name);
        group
            .sampling_mode(SamplingMode::Flat)
            .sample_size(seeds)
            .nresamples(5000)
            .warm_up_time(Duration::from_millis(1))
            .measurement_time(Duration::from_millis(10));
        if unit == Unit::Rate {
            group.throughput(Throughput::Elements(1));
        }
        let mut rows = Vec::new();
        for policy in safe_policies() {
            let (mut row, mut calls) = (None, 0..);
            group.bench_function(name_of(policy), |bencher| {
                let row = row.get_or_insert_with(|| simulate(policy, &condition, unit, seeds));
                let seed = calls.next().expect("it is endless") % seeds;
                report(bencher, unit, row.rounds[seed], seed);
            });
            rows.extend(row);
        }
        group.finish();
        suite.table.add(name, unit, rows);
    }
}

fn name_of(policy: Policy) -> String {
    format!("{}/{}", policy.protocol, policy.strategy)
}

fn simulate(policy: Policy, condition: &Condition, unit: Unit, seeds: usize) -> Row {
    let run = |seed| {
        let condition = Condition {
            seed,
            ..condition.clone()
        };
        measure(policy, &condition).expect("the first member becomes the leader")
    };
    let runs: Vec<_> = (0..seeds as u64).map(run).collect();
    let each = |figure: fn(&Figures) -> f64| runs.iter().map(figure).collect::<Vec<_>>();
    Row {
        name: name_of(policy),
        rounds: match unit {
            Unit::Rate => each(|run| run.rate),
            Unit::Outage => each(|run| run.outage.unwrap_or(OUTAGE_MAX).as_secs_f64() * 1e3),
        },
        counts: Some(Counts {
            messages: median(&each(|run| run.messages)),
            bytes: median(&each(|run| run.bytes)),
            syncs: median(&each(|run| run.syncs)),
        }),
    }
}

/// Gives criterion the figure of one seed as a sample: the virtual time of a commit or an outage.
fn report(bencher: &mut Bencher<'_>, unit: Unit, figure: f64, seed: usize) {
    let seconds = match unit {
        Unit::Rate => 1.0 / figure,
        Unit::Outage => figure / 1e3,
    };
    // Criterion cannot analyse samples that are all equal.
    let time = Duration::from_secs_f64(seconds) + Duration::from_nanos(seed as u64);
    // It also doubles the iterations until real time has passed, so each must take some.
    bencher.iter_custom(|count| (0..count).map(|_| black_box(time)).sum());
}
