//! Groups in virtual time: the production engine on the networks on which policies differ.
//!
//! A round is one seed, which all policies get. So the figures are the same on every host, and the
//! intervals only say how much depends on timeouts, losses and the shares of a link.

use std::hint::black_box;
use std::time::Duration;

use criterion::{Bencher, SamplingMode, Throughput};
use quorate_benches::comparison::{Row, Unit};
use quorate_core::Policy;
use quorate_load::rounds::median;
use quorate_netsim::{Condition, Figures, measure_all, safe_policies, short_name};

use crate::suite::Suite;

const RATE: Unit = Unit::Rate("commits/s");
const OUTAGE: Unit = Unit::Time("outage, ms");

/// Measures the policies that criterion's filter selects, and adds them to the table.
pub(crate) fn compare(suite: &mut Suite) {
    let named = |name| Condition::named(name).expect("a named condition");
    let one_client = Condition {
        clients: 1,
        ..Condition::new("", 3, Duration::from_millis(20))
    };
    // Losses and elections depend more on chance, so they get more seeds.
    for (name, condition, unit, seeds) in [
        ("full link", named("narrow5"), RATE, 10),
        ("lost packets", named("far-packet-loss"), RATE, 15),
        ("far follower", named("far-follower"), RATE, 10),
        ("leader failure", one_client, OUTAGE, 20),
        (
            "partial partition, up to 10 s",
            named("partition"),
            OUTAGE,
            10,
        ),
    ] {
        let name = format!("simulated {name}");
        let mut group = suite.criterion.benchmark_group(&name);
        group
            .sampling_mode(SamplingMode::Flat)
            .sample_size(seeds)
            .warm_up_time(Duration::from_millis(1))
            .measurement_time(Duration::from_millis(10));
        if unit == RATE {
            group.throughput(Throughput::Elements(1));
        }
        let mut rows = Vec::new();
        for policy in safe_policies() {
            let (mut row, mut calls) = (None, 0..);
            group.bench_function(short_name(policy), |bencher| {
                let row = row.get_or_insert_with(|| simulate(policy, &condition, unit, seeds));
                let seed = calls.next().expect("it is endless") % seeds;
                report(bencher, unit, row.rounds[seed], seed);
            });
            rows.extend(row);
        }
        group.finish();
        suite.table.push(name, unit, rows);
    }
}

fn simulate(policy: Policy, condition: &Condition, unit: Unit, seeds: usize) -> Row {
    let measured = measure_all(&[policy], condition, seeds).pop();
    let measured = measured.expect("the first member becomes the leader");
    let rounds = match unit {
        RATE => measured.each(|run| run.rate),
        _ => measured.outages(),
    };
    let counts: [fn(&Figures) -> f64; 3] = [|run| run.messages, |run| run.bytes, |run| run.syncs];
    let mut row = Row::new(short_name(policy), rounds);
    row.counts = Some(counts.map(|count| median(&measured.each(count))));
    row
}

/// Gives criterion the figure of one seed as a sample: the virtual time of a commit or an outage.
fn report(bencher: &mut Bencher<'_>, unit: Unit, figure: f64, seed: usize) {
    let seconds = match unit {
        RATE => 1.0 / figure,
        _ => figure / 1e3,
    };
    // Criterion cannot analyse samples that are all equal.
    let time = Duration::from_secs_f64(seconds) + Duration::from_nanos(seed as u64);
    // It also doubles the iterations until real time has passed, so each must take some.
    bencher.iter_custom(|count| (0..count).map(|_| black_box(time)).sum());
}
