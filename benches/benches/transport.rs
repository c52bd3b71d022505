//! Transport, compared with plain TCP over loopback: one-way streams and round trips.
//!
//! Each end has its own thread and runtime, as two members have. It first prints the ratio of both, from alternating rounds,
//! and then criterion's results.

use std::time::Duration;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use quorate_benches::pair::Pair;
use quorate_benches::raw::RawTcp;
use quorate_load::rounds::{Ratio, alternate, median};

const SIZES: [usize; 2] = [64, 4096];
/// Frames of a stream in an alternating round.
const FRAMES: u64 = 50_000;
/// Round trips in an alternating round.
const ASKED: u64 = 1_000;

/// Subject of the measurement.
enum Kind {
    Tcp(RawTcp),
    Transport(Pair),
}

impl Kind {
    const fn name(&self) -> &'static str {
        match self {
            Self::Tcp(_) => "tcp",
            Self::Transport(_) => "transport",
        }
    }

    fn both(size: usize, echo: bool) -> [Self; 2] {
        let tcp = if echo {
            RawTcp::ping_pong(size)
        } else {
            RawTcp::stream(size)
        };
        let tcp = tcp.expect("loopback works");
        [Self::Tcp(tcp), Self::Transport(Pair::new(size, echo))]
    }

    fn pour(&mut self, frames: u64) -> Duration {
        match self {
            Self::Tcp(tcp) => tcp.pour(frames).expect("loopback works"),
            Self::Transport(pair) => pair.pour(frames),
        }
    }

    fn ask(&mut self, rounds: u64) -> Duration {
        match self {
            Self::Tcp(tcp) => tcp.ask(rounds).expect("loopback works"),
            Self::Transport(pair) => pair.ask(rounds),
        }
    }
}

fn measure(
    criterion: &mut Criterion,
    what: &str,
    echo: bool,
    units: u64,
    work: fn(&mut Kind, u64) -> Duration,
) {
    for size in SIZES {
        let mut kinds = Kind::both(size, echo);
        let rates = alternate(30, &mut kinds, |kind| {
            units as f64 / work(kind, units).as_secs_f64()
        });
        let [tcp, own] = [median(&rates[0]), median(&rates[1])];
        let ratio = Ratio::of(&rates[1], &rates[0]).describe_rates();
        println!("transport / tcp, {what} {size} B: {own:.0} / {tcp:.0} a second, {ratio}");
        let mut group = criterion.benchmark_group(format!("transport {what}"));
        group.throughput(Throughput::Elements(1));
        for kind in &mut kinds {
            let id = BenchmarkId::new(kind.name(), format!("{size} B"));
            group.bench_function(id, |bencher| bencher.iter_custom(|count| work(kind, count)));
        }
    }
}

fn links(criterion: &mut Criterion) {
    measure(criterion, "stream", false, FRAMES, Kind::pour);
    measure(criterion, "round trip", true, ASKED, Kind::ask);
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .sample_size(10)
        .warm_up_time(Duration::from_millis(300))
        .measurement_time(Duration::from_secs(1));
    targets = links
}
criterion_main!(benches);
