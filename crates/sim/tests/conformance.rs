//! Conformance tests for every protocol, the built-in state machine and the disks of the journal.

use bytes::Bytes;
use quorate_core::Rng;
use quorate_journal::{FileDisk, MemDisk};
use quorate_sim::protocols::{ALL, AnyProtocol, CLUSTER, HOSTS, PAXOS_MIXED};
use quorate_sim::{
    Ledger, LedgerMachine, Options, Workload, disk_conformance, log_conformance,
    machine_conformance,
};

fn commands() -> Vec<Bytes> {
    let ledger = Ledger {
        reads: 0,
        ..Ledger::default()
    };
    let mut rng = Rng::new(7);
    (1..200)
        .filter_map(|number| ledger.command(&ledger.draw(&mut rng, number)))
        .collect()
}

/// Opens a disk in a new directory. The system removes the directory, because the disk does not own it.
fn directory() -> FileDisk {
    let path = tempfile::tempdir().expect("a directory").keep();
    FileDisk::open(&path).expect("a disk in it")
}

// Few seeds, because this build is slow. `cargo xtask ci` runs hundreds in an optimised one, and other modes of replication.
each_log!(log_conformance, 0..8);
log_conformance!(paxos_mixed, PAXOS_MIXED, 0..4);
machine_conformance!(ledger, LedgerMachine::default, commands);
disk_conformance!(in_memory, MemDisk::new);
disk_conformance!(in_files, directory);

#[test]
fn each_simulated_log_passes_its_first_seeds() {
    let several_logs: [&dyn AnyProtocol; 2] = [&HOSTS, &CLUSTER];
    for log in ALL.into_iter().chain(several_logs) {
        for seed in 0..3 {
            let report = log.run(&log.draw(seed, &Options::default()), false);
            assert_eq!(report.violation, None, "{}, seed {seed}", log.name());
        }
    }
}
