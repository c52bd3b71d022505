//! Conformance tests for every protocol, the built-in state machine and the disks of the journal.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Rng;
use quorate_journal::{FileDisk, MemDisk};
use quorate_sim::conformance::replicated_log;
use quorate_sim::protocols::{
    ALL, AnyProtocol, CLUSTER, HOSTS, PAXOS_MIXED, PRIMARY_BACKUP, PRIMARY_BACKUP_LINKED,
    PaxosProtocol, RaftProtocol, SWITCHES,
};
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

// One seed shows that the macro works. The tests below run more.
log_conformance!(raft, RaftProtocol, 1..2);
machine_conformance!(ledger, LedgerMachine::default, commands);
disk_conformance!(in_memory, MemDisk::new);
disk_conformance!(in_files, directory);

fn assert_each_log_passes(seeds: Range<u64>, options: &Options) {
    let several_logs: [&dyn AnyProtocol; 3] = [&HOSTS, &CLUSTER, &SWITCHES];
    for log in ALL.into_iter().chain(several_logs) {
        for seed in seeds.clone() {
            let report = log.run(&log.draw(seed, options), false);
            assert_eq!(report.violation, None, "{}, seed {seed}", log.name());
        }
    }
}

#[test]
fn each_simulated_log_passes_a_short_run() {
    let options = Options {
        lasts: Some(Duration::from_secs(2)),
        ..Options::default()
    };
    assert_each_log_passes(0..1, &options);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn each_simulated_log_passes_its_first_seeds() {
    assert_each_log_passes(0..3, &Options::default());
}

#[test]
fn the_operator_turns_from_a_member_that_knows_only_former_voters() {
    let plan = PRIMARY_BACKUP_LINKED.draw(2_410_295_017, &Options::default());
    assert_eq!(PRIMARY_BACKUP_LINKED.run(&plan, false).violation, None);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn each_protocol_conforms_also_if_too_many_disks_decay() {
    for unsafe_disks in [false, true] {
        let options = Options {
            unsafe_disks,
            ..Options::default()
        };
        replicated_log(&RaftProtocol, 0..8, &options);
        replicated_log(&PaxosProtocol, 0..8, &options);
        replicated_log(&PRIMARY_BACKUP, 0..8, &options);
        replicated_log(&PAXOS_MIXED, 0..4, &options);
    }
}
