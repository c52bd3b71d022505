//! Crashes and failures at every single disk call (W1, W5 and W6 in `crates/sim/SCENARIOS.md`).

use crate::common::{History, Step, config, entry, identity, marks, open, payload, script};
use proptest::prelude::*;
use quorate_core::{Incarnation, Mark, Rng};
use quorate_journal::{
    DiskFault, Durability, Identity, Journal, JournalError, MemDisk, SpareSegment,
};

/// Runs the script on a disk whose `n`th call fails. Returns `None` if the script makes fewer calls.
fn run_until(n: u64, fault: DiskFault, durability: Durability) -> Option<(MemDisk, History)> {
    let disk = MemDisk::new();
    let mut history = History::default();
    disk.fail_call(n, fault);
    match history.run(&disk, durability, &script()) {
        Ok(()) if disk.calls() < n => None,
        _ => Some((disk, history)),
    }
}

/// Returns combinations of unsynced changes that survive: all of them if there are few, otherwise the extremes and some
/// random ones.
pub fn fates(pieces: usize, seed: u64) -> Vec<Vec<bool>> {
    if pieces <= 4 {
        return (0..1u32 << pieces)
            .map(|mask| (0..pieces).map(|piece| mask >> piece & 1 == 1).collect())
            .collect();
    }
    let mut rng = Rng::new(seed);
    let mut random = |one_in: u64| (0..pieces).map(|_| rng.below(one_in) == 0).collect();
    let half = (0..pieces).map(|piece| piece < pieces / 2).collect();
    let other = (0..pieces).map(|piece| piece >= pieces / 2).collect();
    vec![
        vec![false; pieces],
        vec![true; pieces],
        half,
        other,
        random(2),
        random(2),
        random(8),
    ]
}

pub fn lose_power(disk: &MemDisk, fate: &[bool]) {
    let mut fate = fate.iter().copied();
    // A lost directory change hides the following ones, so not every value is used.
    disk.power_loss(|| fate.next().unwrap_or(false));
}

#[test]
fn w1_after_power_is_lost_at_any_call_all_acknowledged_records_are_there() {
    for n in 1.. {
        let Some((disk, history)) = run_until(n, DiskFault::Crash, Durability::Fsync) else {
            assert!(n > 60, "the script makes more calls than {n}");
            break;
        };
        for fate in fates(disk.unsynced(), n) {
            let disk = disk.fork();
            lose_power(&disk, &fate);
            let (_, recovery) = open(&disk).unwrap_or_else(|e| panic!("call {n}, {fate:?}: {e}"));
            history.check(&recovery);
        }
    }
}

/// Returns every combination in which only the first changes survive.
fn prefixes(pieces: usize) -> impl Iterator<Item = Vec<bool>> {
    (0..=pieces).map(move |kept| (0..pieces).map(|piece| piece < kept).collect())
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn w1_a_segment_that_a_killed_process_left_is_durable_before_records_in_it_are_acknowledged() {
    for n in 1.. {
        let Some((killed, history)) = run_until(n, DiskFault::Crash, Durability::Fsync) else {
            assert!(n > 60, "the script makes more calls than {n}");
            break;
        };
        // The host stays up, so the next process finds all names, synced or not.
        killed.thaw();
        // One or two large records end in the segment that the killed process was making, and need no further one.
        for records in 1..=2 {
            let (disk, mut history) = (killed.fork(), history.clone());
            let mut steps = vec![Step::Append(38_000); records];
            steps.push(Step::Sync);
            history.run(&disk, Durability::Fsync, &steps).unwrap();
            disk.power_loss(|| false);
            let (_, recovery) = open(&disk).unwrap_or_else(|e| panic!("call {n}: {e}"));
            history.check(&recovery);
        }
    }
}

#[test]
fn w1_a_beginning_that_a_killed_process_left_unsynced_removes_no_segments() {
    let steps = [Step::Append(38_000), Step::Append(38_000), Step::Sync];
    let full = MemDisk::new();
    let mut history = History::default();
    history.run(&full, Durability::Fsync, &steps).unwrap();
    let reclaim = [Step::Sync, Step::Reclaim(0)];
    for n in 1.. {
        let killed = full.fork();
        killed.fail_call(n, DiskFault::Crash);
        let mut history = history.clone();
        if history.run(&killed, Durability::Fsync, &reclaim).is_ok() {
            assert!(n > 20, "opening and reclaiming make more calls than {n}");
            break;
        }
        killed.thaw();
        for m in 1.. {
            let disk = killed.fork();
            disk.fail_call(m, DiskFault::Crash);
            if open(&disk).is_ok() {
                break;
            }
            for fate in prefixes(disk.unsynced().min(4)) {
                let disk = disk.fork();
                lose_power(&disk, &fate);
                let (_, recovery) = open(&disk).unwrap_or_else(|e| panic!("{n}, {m}: {e}"));
                history.check(&recovery);
            }
        }
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn w1_what_was_cut_never_comes_back_under_what_replaced_it() {
    for n in (1..).step_by(3) {
        let Some((disk, mut history)) = run_until(n, DiskFault::Crash, Durability::Fsync) else {
            break;
        };
        for (round, fate) in fates(disk.unsynced(), n).into_iter().enumerate() {
            let disk = disk.fork();
            lose_power(&disk, &fate);
            let steps = [Step::Append(300 * round), Step::Append(20), Step::Sync];
            history.run(&disk, Durability::Fsync, &steps).unwrap();
            let acknowledged = history.acknowledged;
            disk.power_loss(|| false);
            let (_, recovery) = open(&disk).unwrap();
            history.check(&recovery);
            assert_eq!(recovery.last.0, acknowledged);
            let Some((_, before)) = run_until(n, DiskFault::Crash, Durability::Fsync) else {
                unreachable!("it did a moment ago");
            };
            history = before;
        }
    }
}

#[test]
fn w1_buffered_records_survive_the_process_and_never_mislead_after_power_loss() {
    for n in 1.. {
        let Some((disk, history)) = run_until(n, DiskFault::Crash, Durability::Buffered) else {
            break;
        };
        let killed = disk.fork();
        let (_, recovery) =
            Journal::open(killed, identity(), config(Durability::Buffered)).unwrap();
        history.check(&recovery);
        for fate in fates(disk.unsynced(), n) {
            let disk = disk.fork();
            lose_power(&disk, &fate);
            let (_, recovery) = open(&disk).unwrap_or_else(|e| panic!("call {n}, {fate:?}: {e}"));
            let kept = History {
                acknowledged: 0,
                ..history.clone()
            };
            kept.check(&recovery);
        }
    }
}

#[test]
fn w5_whatever_call_fails_nothing_is_acknowledged_after_it_and_the_error_stays() {
    for n in 1.. {
        let disk = MemDisk::new();
        disk.fail_call(n, DiskFault::Io);
        let Ok((mut journal, _)) = open(&disk) else {
            disk.power_loss(|| true);
            open(&disk).unwrap();
            continue;
        };
        let mut failed = None;
        for mark in 1..=8 {
            let appended = journal.append(&entry(mark, 1, 20_000));
            let synced = appended.and_then(|()| journal.sync());
            match (synced, &failed) {
                (Ok(durable), None) => assert_eq!(durable, Mark(mark)),
                (Ok(durable), Some(_)) => {
                    panic!("call {n}: {durable} acknowledged after a failure")
                }
                (Err(error), None) => {
                    assert!(error.is_fatal(), "{error}");
                    assert_eq!(error.exit_code(), 74);
                    failed = Some((mark, error.to_string()));
                }
                (Err(error), Some((_, first))) => assert_eq!(&error.to_string(), first),
            }
        }
        let Some((mark, _)) = failed else {
            assert!(disk.calls() < n, "call {n} failed and nobody noticed");
            break;
        };
        let calls = disk.calls();
        assert!(journal.reclaim(Mark(3)).is_err() && journal.make_room().is_err());
        assert!(journal.write().is_err() && journal.close().is_err());
        assert_eq!(
            disk.calls(),
            calls,
            "a journal that failed touches the disk no more"
        );
        for survives in [false, true] {
            let disk = disk.fork();
            disk.power_loss(|| survives);
            let (_, recovery) = open(&disk).unwrap();
            assert!(recovery.last >= Mark(mark - 1));
        }
        // Without a power failure, the page cache holds data that the failed sync never wrote to the medium.
        let (_, recovery) = open(&disk).unwrap();
        let last = recovery.last;
        assert!(last >= Mark(mark - 1));
        disk.power_loss(|| false);
        let (_, recovery) = open(&disk).unwrap();
        assert_eq!(recovery.last, last, "call {n}: recovered, and then lost");
    }
}

#[test]
fn w5_the_script_acknowledges_only_what_is_found_again_whichever_call_fails() {
    for n in 1.. {
        let Some((disk, history)) = run_until(n, DiskFault::Io, Durability::Fsync) else {
            break;
        };
        for survives in [false, true] {
            let disk = disk.fork();
            disk.power_loss(|| survives);
            history.check(&open(&disk).unwrap().1);
        }
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn w6_recovery_that_crashes_at_any_call_leaves_what_recovery_needs() {
    for crash in (1..).step_by(4) {
        let Some((disk, history)) = run_until(crash, DiskFault::Crash, Durability::Fsync) else {
            break;
        };
        let fate = fates(disk.unsynced(), crash).pop().unwrap();
        lose_power(&disk, &fate);
        let expected = marks(&open(&disk.fork()).unwrap().1);
        for n in 1.. {
            let disk = disk.fork();
            disk.fail_call(n, DiskFault::Crash);
            if open(&disk).is_ok() {
                break;
            }
            for fate in fates(disk.unsynced(), n).into_iter().take(5) {
                let disk = disk.fork();
                lose_power(&disk, &fate);
                let (_, recovery) = open(&disk).unwrap_or_else(|e| panic!("{crash}, {n}: {e}"));
                history.check(&recovery);
                assert_eq!(marks(&recovery), expected, "crash at {crash}, then at {n}");
            }
        }
    }
}

/// Starts a member on a directory that may be new. `incarnation` is the disk id for a new one.
fn start(disk: &MemDisk, incarnation: u64) -> Result<(Incarnation, bool), JournalError> {
    let who = Identity {
        fresh: Some(Incarnation(incarnation)),
        ..identity()
    };
    let (_, recovery) = Journal::open(disk.clone(), who, config(Durability::Fsync))?;
    Ok((recovery.incarnation, recovery.is_new))
}

#[test]
fn w6_first_starts_that_crash_again_and_again_are_followed_by_one_that_does_not() {
    for n in (1..).step_by(2) {
        let first = MemDisk::new();
        first.fail_call(n, DiskFault::Crash);
        if start(&first, 1).is_ok() {
            assert!(n > 10);
            break;
        }
        lose_power(&first, &vec![true; first.unsynced()]);
        for m in 1.. {
            let second = first.fork();
            second.fail_call(m, DiskFault::Crash);
            if start(&second, 2).is_ok() {
                break;
            }
            for survives in [false, true] {
                let disk = second.fork();
                disk.power_loss(|| survives);
                let third = start(&disk, 3);
                let (incarnation, is_new) = third.unwrap_or_else(|e| panic!("{n}, {m}: {e}"));
                assert_eq!(is_new, incarnation == Incarnation(3), "{n}, {m}");
                disk.power_loss(|| false);
                assert_eq!(start(&disk, 4).unwrap(), (incarnation, false));
            }
        }
    }
}

#[test]
fn e3_a_full_disk_stops_large_records_keeps_room_for_small_ones_and_recovers() {
    let disk = MemDisk::new();
    disk.set_capacity(Some(2 * crate::common::SEGMENT + 20_000));
    let (mut journal, _) = open(&disk).unwrap();
    let mut mark = 0;
    let error = loop {
        while journal.make_room().unwrap() == SpareSegment::Making {}
        match journal.append(&entry(mark + 1, 1, 6000)) {
            Ok(()) => mark = journal.sync().unwrap().0,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, JournalError::NoRoom { .. }), "{error}");
    assert!(!error.is_fatal());
    assert_eq!(journal.room(), SpareSegment::Full);
    let large = mark;
    while journal.append(&entry(mark + 1, 1, 100)).is_ok() {
        mark = journal.sync().unwrap().0;
    }
    assert!(
        mark - large >= 8192 / 256,
        "only {} small records fit",
        mark - large
    );
    drop(journal);

    let (mut journal, recovery) = open(&disk).unwrap();
    assert_eq!(
        (recovery.last.0, journal.room()),
        (mark, SpareSegment::Full),
        "no crash loop"
    );
    journal.reclaim(Mark(large)).unwrap();
    while journal.make_room().unwrap() == SpareSegment::Making {}
    assert_eq!(journal.room(), SpareSegment::Ready);
    journal.append(&entry(mark + 1, 1, 6000)).unwrap();
    assert_eq!(journal.sync().unwrap(), Mark(mark + 1));
}

#[test]
fn e3_a_journal_that_cannot_even_overwrite_keeps_all_and_goes_on_when_there_is_room() {
    let disk = MemDisk::new();
    disk.set_copy_on_write(true);
    let (mut journal, _) = open(&disk).unwrap();
    for mark in 1..=3 {
        journal.append(&entry(mark, 1, 38_000)).unwrap();
        journal.sync().unwrap();
    }
    disk.set_capacity(Some(0));
    journal.append(&entry(4, 1, 10)).unwrap();
    for _ in 0..2 {
        let errors = [
            journal.sync().unwrap_err(),
            journal.append(&entry(5, 1, 10)).unwrap_err(),
            journal.reclaim(Mark(3)).unwrap_err(),
        ];
        for error in errors {
            assert!(matches!(error, JournalError::NoRoom { .. }), "{error}");
        }
        assert_eq!(journal.room(), SpareSegment::Full);
    }
    disk.set_capacity(None);
    assert_eq!(journal.sync().unwrap(), Mark(4));
    assert_eq!(journal.reclaim(Mark(3)).unwrap(), Mark(3));
    journal.append(&entry(5, 1, 10)).unwrap();
    assert_eq!(journal.sync().unwrap(), Mark(5));
    disk.power_loss(|| false);
    assert_eq!(marks(&open(&disk).unwrap().1), [3, 4, 5]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn w1_any_script_any_crash_any_survivors(
        sizes in prop::collection::vec((0..30_000usize, 0..6u8), 1..25),
        crash in 15..150u64,
        seed: u64,
    ) {
        let steps: Vec<Step> = sizes.iter().flat_map(|&(size, kind)| match kind {
            0 => vec![Step::Append(size), Step::Append(size / 100), Step::Sync],
            1 => vec![Step::MakeRoom, Step::Append(size / 10)],
            2 => vec![Step::Sync, Step::Reclaim(3)],
            _ => vec![Step::Append(size / 4), Step::Append(size % 512), Step::Append(7), Step::Sync],
        }).collect();
        let disk = MemDisk::new();
        disk.set_short_reads(seed % 2 == 0);
        disk.fail_call(crash, DiskFault::Crash);
        let mut history = History::default();
        drop(history.run(&disk, Durability::Fsync, &steps));
        let mut rng = Rng::new(seed);
        disk.power_loss(|| rng.below(3) > 0);
        let (mut journal, recovery) = open(&disk).unwrap();
        history.check(&recovery);
        let next = entry(recovery.last.0 + 1, 0, 50);
        journal.append(&next).unwrap();
        journal.sync().unwrap();
        disk.power_loss(|| false);
        let last = open(&disk).unwrap().1.records().last().unwrap().unwrap();
        prop_assert_eq!((last.0, last.1.to_vec()), (next.mark, payload(&next)));
    }
}
