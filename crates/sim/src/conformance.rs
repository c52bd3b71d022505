//! Conformance tests for your own protocol, state machine or disk.
//!
//! Each suite is a function that panics with a description of the problem, and a macro that creates tests from it. Add
//! `quorate-sim` to `[dev-dependencies]`:
//!
//! | subject | test file | checks |
//! |---|---|---|
//! | [`StateMachine`](quorate_core::StateMachine) | `machine_conformance!(name, make, commands)` | determinism, snapshots, digests |
//! | [`Disk`](quorate_journal::Disk) | `disk_conformance!(name, make)` | the contract, and a journal on the disk |
//! | [`ReplicatedLog`](quorate_core::ReplicatedLog) | `log_conformance!(name, protocol, seeds)` | all invariants and liveness under all faults |
//!
//! For a log, `protocol` implements [`Protocol`], which describes the log's messages and records, as those in
//! [`protocols`](crate::protocols) do. [`replicated_machine`] runs a state machine on one of them, under faults.
//!
//! ```
//! use bytes::Bytes;
//! use quorate_journal::MemDisk;
//! use quorate_sim::{Ledger, LedgerMachine, Workload, disk_conformance, machine_conformance};
//!
//! /// Commands that reach every corner of the machine.
//! fn commands() -> Vec<Bytes> {
//!     let ledger = Ledger::default();
//!     let mut rng = quorate_core::Rng::new(1);
//!     (1..50).filter_map(|number| ledger.command(&ledger.draw(&mut rng, number))).collect()
//! }
//!
//! machine_conformance!(ledger, LedgerMachine::default, commands);
//! disk_conformance!(in_memory, MemDisk::new);
//! # quorate_sim::conformance::state_machine(LedgerMachine::default, &commands());
//! # quorate_sim::conformance::disk(MemDisk::new);
//! ```

mod disk;
mod machine;
mod replicated;

use std::ops::Range;

pub use disk::disk;
pub use machine::state_machine;
pub use replicated::replicated_machine;

use crate::{ExtendedPlan, Ledger, Options, Protocol};

/// Runs a log under faults with all checkers and the built-in workload, one run for each seed. Every eighth seed runs twice
/// and must give the same trace.
///
/// # Panics
/// At the first seed that fails. The message names the invariant and describes the violation.
pub fn replicated_log<P: Protocol>(protocol: &P, seeds: Range<u64>, options: &Options) {
    let options = options.of(protocol);
    for seed in seeds {
        let plan = ExtendedPlan::draw(seed, &options);
        let ledger = Ledger::drawn(seed);
        let report = plan.run(protocol, &ledger, false);
        let name = protocol.name();
        if let Some(violation) = &report.violation {
            panic!(
                "{name}, seed {seed}, after {:?}: {violation}",
                report.simulated
            );
        }
        if seed % 8 == 0 {
            let again = plan.run(protocol, &ledger, false);
            assert_eq!(
                again.hash, report.hash,
                "{name}, seed {seed}: two runs differ (law 1)"
            );
        }
    }
}

/// Creates tests for a [`Protocol`](crate::Protocol): `log_conformance!(name, protocol, seeds)`.
#[macro_export]
macro_rules! log_conformance {
    ($name:ident, $protocol:expr, $seeds:expr) => {
        mod $name {
            #[allow(unused_imports, reason = "what the expressions need")]
            use super::*;

            #[test]
            fn it_keeps_every_invariant_under_faults() {
                let options = $crate::Options::default();
                $crate::conformance::replicated_log(&$protocol, $seeds, &options);
            }

            #[test]
            fn it_may_stop_but_does_not_lie_when_too_many_disks_decay() {
                let options = $crate::Options {
                    unsafe_disks: true,
                    ..$crate::Options::default()
                };
                $crate::conformance::replicated_log(&$protocol, $seeds, &options);
            }
        }
    };
}

/// Creates tests for a [`StateMachine`](quorate_core::StateMachine): `machine_conformance!(name, make, commands)` with two
/// functions.
#[macro_export]
macro_rules! machine_conformance {
    ($name:ident, $make:expr, $commands:expr) => {
        mod $name {
            #[allow(unused_imports, reason = "what the expressions need")]
            use super::*;

            #[test]
            fn it_is_deterministic_and_its_snapshots_hold() {
                $crate::conformance::state_machine($make, &$commands());
            }
        }
    };
}

/// Creates tests for a [`Disk`](quorate_journal::Disk): `disk_conformance!(name, make)` with a function that creates an
/// empty one.
#[macro_export]
macro_rules! disk_conformance {
    ($name:ident, $make:expr) => {
        mod $name {
            #[allow(unused_imports, reason = "what the expression needs")]
            use super::*;

            #[test]
            fn it_keeps_the_contract_of_a_disk_and_carries_a_journal() {
                $crate::conformance::disk($make);
            }
        }
    };
}
