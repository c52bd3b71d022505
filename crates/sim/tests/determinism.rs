//! Tests that a seed gives the same run in every process and every build.

use std::collections::BTreeSet;
use std::path::PathBuf;

use quorate_sim::Options;
use quorate_sim::protocols::AnyProtocol;

const SEEDS: std::ops::Range<u64> = 0..20;

/// Returns the output of `--hashes`.
fn hashes(protocol: &dyn AnyProtocol) -> Vec<String> {
    let hash = |seed| {
        let plan = protocol.draw(seed, &Options::default());
        // Recording a readable trace must not change the run.
        let report = protocol.run(&plan, seed % 2 == 0);
        format!("{seed} {:016x} {}", report.hash, report.events)
    };
    SEEDS.map(hash).collect()
}

/// Returns the committed hashes. An optimised build must print the same with `--hashes --seeds 20`.
fn committed(name: &str, hashes: &[String]) -> String {
    let path: PathBuf = [env!("CARGO_MANIFEST_DIR"), "tests", "hashes", name]
        .iter()
        .collect();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, hashes.join("\n") + "\n").expect("a file of this crate");
    }
    std::fs::read_to_string(&path).expect("a file of this crate")
}

macro_rules! determinism {
    ($name:ident, $protocol:expr) => {
        mod $name {
            use super::*;

            /// The committed hashes come from another process and another build. After intended changes of the log, the plans
            /// or the simulator, renew them as `docs/internals/contributing.md` says.
            #[test]
            #[ignore = "long: `cargo xtask ci` runs it optimised"]
            fn every_build_gives_the_hashes_that_are_committed() {
                let here = hashes(&$protocol);
                let committed = committed(concat!(stringify!($name), ".txt"), &here);
                assert_eq!(here, committed.lines().collect::<Vec<_>>());
                let traces = here.iter().map(|line| line.split(' ').nth(1));
                let distinct: BTreeSet<_> = traces.collect();
                assert_eq!(
                    distinct.len(),
                    here.len(),
                    "each seed has a trace of its own"
                );
            }
        }
    };
}

each_log!(determinism);
