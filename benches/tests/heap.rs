//! The heap of a host stays within its budget, whatever the sizes of the commands are.

use peak_alloc::PeakAlloc;
use quorate::{LogSpec, TestCluster};
use quorate_core::ByteBudget;
use quorate_fixtures::tenant::{Command, Tenant};
use tokio::task::JoinSet;

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

const HOSTS: u64 = 3;
/// The amount that `docs/library/hosts.md` states for each log.
const LOG_BYTES: u64 = 256 << 10;

/// Gives each size a log. Each client writes to one log after the other, for so many rounds.
async fn check(sizes: &[usize], clients: usize, rounds: usize) {
    HEAP.reset_peak_usage();
    let cluster = TestCluster::start(HOSTS, |config| {
        config
            .machine("tenant", Tenant::<false>::default)
            .budget(ByteBudget::MIN)
    });
    let cluster = cluster.await.expect("it starts");
    let mut logs = Vec::new();
    for (number, size) in sizes.iter().enumerate() {
        let name = number.to_string();
        let log = cluster
            .host(1)
            .create::<Tenant<false>>(&name, LogSpec::default());
        logs.push((log.await.expect("it has room"), *size));
    }
    let mut tasks = JoinSet::new();
    for (first, logs) in vec![logs; clients].into_iter().enumerate() {
        tasks.spawn(async move {
            for (log, size) in logs.iter().cycle().skip(first).take(rounds * logs.len()) {
                log.execute(&Command::Write("x".repeat(*size)))
                    .await
                    .expect("it serves");
            }
        });
    }
    tasks.join_all().await;
    let peak = HEAP.peak_usage() as u64 / HOSTS;
    let share = peak as f64 / ByteBudget::MIN as f64;
    println!("{sizes:?} from {clients} clients: {share:.2} of the budget");
    assert!(peak <= ByteBudget::MIN / 4 * 5 + LOG_BYTES * sizes.len() as u64);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo test --release -p quorate-benches --test heap -- --ignored --nocapture`"]
async fn mixes_of_tiny_and_large_commands_stay_within_the_budget() {
    check(&[30_000, 1, 1, 1], 4, 1500).await;
    check(&[900_000, 40_000, 40_000, 1], 4, 150).await;
    check(&[500_000; 16], 32, 3).await;
    check(&[1; 16], 16, 1500).await;
}
