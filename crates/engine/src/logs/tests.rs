//! The directory of the logs on a disk that is damaged, fills up, or fails in any call.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{ClusterId, Mark, NodeId};
use quorate_journal::{
    Disk, DiskFault, Journal, JournalConfig, JournalError, JournalRecord, MemDisk, SegmentItem,
    SpareSegment, StreamId, create_marker, inspect, scrub,
};

use super::{LogDirectory, LogDisk, LogName, OpenedLogs, note_changed_members};
use crate::{Environment, Settings};

const SEGMENT: u64 = 64 << 10;

fn settings() -> Settings {
    let journal = JournalConfig {
        segment_bytes: SEGMENT,
        record_bytes_max: SEGMENT / 2,
        reserve_bytes: 4096,
        ..JournalConfig::default()
    };
    let mut settings = Settings::new(ClusterId(1), NodeId(1), journal);
    settings.repairs = true;
    settings
}

fn name(text: &str) -> LogName {
    text.parse().expect("a valid name")
}

fn payload(mark: Mark, bytes: usize) -> Bytes {
    vec![mark.get() as u8; bytes].into()
}

struct Host {
    disk: MemDisk,
    directory: LogDirectory<MemDisk>,
    journal: Journal<LogDisk<MemDisk>>,
    /// Stream and last record of each log that was opened.
    logs: BTreeMap<&'static str, (StreamId, Mark)>,
}

impl Host {
    fn try_start(disk: &MemDisk) -> Result<Self, JournalError> {
        let environment = Environment::new(1, None, disk.calls());
        let OpenedLogs { directory, journal } =
            LogDirectory::open(disk.clone(), &settings(), environment)?;
        Ok(Self {
            disk: disk.clone(),
            directory,
            journal,
            logs: BTreeMap::new(),
        })
    }

    fn start(disk: &MemDisk) -> Self {
        Self::try_start(disk).expect("the host starts")
    }

    fn environment(&self) -> Environment {
        Environment::new(1, None, self.disk.calls())
    }

    /// Returns the numbers of the records of a log, or `None` if it needs a repair.
    fn open(&mut self, log: &'static str) -> Option<Vec<u64>> {
        let opened = self
            .directory
            .open_log(&name(log), &settings(), self.environment(), |disk| disk);
        let store = opened
            .inspect_err(|error| assert!(error.keep().is_some(), "{error}"))
            .ok()?;
        let records = store.shared_records();
        assert!(
            records
                .iter()
                .all(|(mark, it)| *it == payload(*mark, it.len()))
        );
        let last = records.last().map_or(Mark::ZERO, |(mark, _)| *mark);
        self.logs.insert(log, (store.stream()?, last));
        Some(records.iter().map(|(mark, _)| mark.get()).collect())
    }

    /// Queues the next record of a log.
    fn record(&mut self, log: &'static str, bytes: usize) -> JournalRecord {
        if !self.logs.contains_key(log) {
            self.open(log).expect("it is whole");
        }
        let (stream, last) = self.logs.get_mut(log).expect("it is open");
        *last = last.next();
        let record = JournalRecord {
            mark: *last,
            head: payload(*last, bytes),
            ..JournalRecord::default()
        };
        self.directory
            .journal()
            .append((&name(log), *stream), record)
    }

    /// Returns `false` if the record has to wait for room.
    fn store(&mut self, record: &JournalRecord) -> bool {
        while self.journal.make_room().expect("the disk works") == SpareSegment::Making {}
        let is_stored = self.journal.append(record).is_ok();
        let durable = self.journal.sync().expect("the disk works");
        self.directory.journal().on_durable(durable, |_, _| {});
        is_stored
    }

    fn write(&mut self, log: &'static str, bytes: usize) -> Mark {
        let record = self.record(log, bytes);
        assert!(self.store(&record));
        record.mark
    }

    /// Copies one record to the end, as if it were the only needed one in the oldest segment.
    fn copy(&mut self, place: Mark) {
        let mut records = self.directory.read_segment(place).expect("the disk works");
        records.retain(|(mark, _)| *mark == place);
        let copies = self.directory.journal().copy(&records, false);
        assert!(self.store(&copies[0]));
    }

    fn compact(&mut self) -> Result<(), JournalError> {
        let needed = self.directory.journal().needed_records();
        while self.journal.compact(&needed)? {}
        Ok(())
    }

    fn stop_and_damage(self, victim: Mark) -> MemDisk {
        let mut rows = inspect(self.directory.journal_disk()).expect("it is whole");
        let row =
            rows.find(|row| matches!(row.what, SegmentItem::Record { mark, .. } if mark == victim));
        let row = row.expect("the record is there");
        self.disk
            .flip(&format!("_shared.{}", row.file), (row.offset + 52) * 8);
        self.disk
    }
}

/// Cuts `work` off in each of its disk calls, by a kill and by a loss of power, and checks a copy of the disk.
fn cut_off_anywhere(
    mut work: impl FnMut(&dyn Fn(&MemDisk)) -> (MemDisk, bool),
    check: impl Fn(&MemDisk),
) {
    for call in 1.. {
        let (disk, is_done) = work(&|disk| disk.fail_call(call, DiskFault::Crash));
        check(&disk.fork());
        let lost = disk.fork();
        lost.power_loss(|| false);
        check(&lost);
        if is_done {
            return assert!(call > 5, "it has only {call} calls");
        }
    }
}

#[test]
fn damage_costs_each_log_that_cannot_prove_that_it_was_not_hit() {
    let mut host = Host::start(&MemDisk::new());
    let logs = ["kept", "quiet", "owner"];
    for log in logs {
        host.write(log, 10);
    }
    let victim = host.write("owner", 10);
    for log in ["kept", "owner", "later"] {
        host.write(log, 10);
    }
    // Without another file, a log that has lost its records would count as never begun.
    for log in logs {
        note_changed_members(&host.directory.disk(&name(log))).expect("the disk works");
    }
    let damaged = host.stop_and_damage(victim);
    let start = |plan: &dyn Fn(&MemDisk)| {
        let disk = damaged.fork();
        plan(&disk);
        let is_done = Host::try_start(&disk).is_ok();
        (disk, is_done)
    };
    cut_off_anywhere(start, |disk| {
        let mut host = Host::start(disk);
        let found = ["kept", "later", "quiet", "owner"].map(|log| host.open(log));
        assert_eq!(found, [Some(vec![1, 2]), Some(vec![1]), None, None]);
    });
}

#[test]
fn a_copy_behind_the_damage_counts_only_if_it_is_of_the_newest_record() {
    let mut host = Host::start(&MemDisk::new());
    let copied = ["voter", "idle"].map(|log| host.write(log, 10));
    let last_vote = host.write("voter", 10);
    for place in copied {
        host.copy(place);
    }
    note_changed_members(&host.directory.disk(&name("voter"))).expect("the disk works");
    let mut host = Host::start(&host.stop_and_damage(last_vote));
    assert_eq!(
        [host.open("voter"), host.open("idle")],
        [None, Some(vec![1])]
    );
}

#[test]
fn a_log_is_kept_if_it_no_longer_needs_its_damaged_record_but_not_if_it_is_its_first() {
    for (needs_from, expected) in [(1, None), (2, Some(vec![2, 3]))] {
        let mut host = Host::start(&MemDisk::new());
        let victim = host.write("a", 10);
        host.write("a", 10);
        host.directory
            .journal()
            .reclaim(host.logs["a"].0, Mark(needs_from));
        host.write("a", 10);
        note_changed_members(&host.directory.disk(&name("a"))).expect("the disk works");
        assert_eq!(
            Host::start(&host.stop_and_damage(victim)).open("a"),
            expected
        );
    }
}

/// Returns a host whose disk has no free byte, and a record that waits for room. A third of each segment is needed.
fn full_host() -> (Host, JournalRecord) {
    let mut host = Host::start(&MemDisk::new());
    for _ in 0..30 {
        host.write("small", 2000);
        host.write("large", 5000);
    }
    host.disk.set_capacity(Some(0));
    let waiting = loop {
        let record = host.record("large", 5000);
        if !host.store(&record) {
            break record;
        }
    };
    host.directory
        .remove(&name("large"))
        .expect("the disk works");
    let names = host.disk.list().expect("the disk works");
    let used = names.iter().filter_map(|name| host.disk.contents(name));
    host.disk
        .set_capacity(Some(used.map(|file| file.len() as u64).sum()));
    (host, waiting)
}

#[test]
fn a_removal_frees_a_full_disk_although_each_segment_has_records_of_another_log() {
    let (mut host, waiting) = full_host();
    assert!(!host.store(&waiting));
    host.compact().expect("the disk works");
    assert!(host.store(&waiting));
    assert_eq!(host.journal.room(), SpareSegment::Ready);
    host.write("small", 10);
    let damaged = scrub(&host.directory.journal_disk(), |_| true);
    assert_eq!(damaged.expect("the disk works"), Some(Vec::new()));
    let all: Vec<_> = (1..=31).collect();
    assert_eq!(host.open("small").as_ref(), Some(&all));
    assert_eq!(
        Host::start(&host.disk.fork()).open("small").as_ref(),
        Some(&all)
    );
    // Gaps are no damage.
    host.disk.set_capacity(None);
    assert_eq!(
        Host::start(&host.stop_and_damage(waiting.mark)).open("small"),
        Some(all)
    );
}

#[test]
fn a_compaction_that_is_cut_off_loses_nothing() {
    let (full, _) = full_host();
    let compact = |plan: &dyn Fn(&MemDisk)| {
        let mut host = Host::start(&full.disk.fork());
        plan(&host.disk);
        let is_done = host.compact().is_ok() && host.disk.list().is_ok();
        (host.disk, is_done)
    };
    cut_off_anywhere(compact, |disk| {
        assert_eq!(Host::start(disk).open("small"), Some((1..=30).collect()));
    });
}

#[test]
fn a_removal_frees_the_only_segment_of_a_full_disk() {
    let disk = MemDisk::new();
    disk.set_capacity(Some(2 * SEGMENT - 4096));
    let mut host = Host::start(&disk);
    host.write("small", 10);
    while host.journal.has_reserve() {
        host.write("large", 5000);
    }
    host.compact().expect("the disk works");
    assert_eq!(host.journal.spare_bytes(), None);
    host.directory
        .remove(&name("large"))
        .expect("the disk works");
    host.compact().expect("the disk works");
    assert!(host.journal.spare_bytes().is_some());
}

#[test]
fn a_start_keeps_no_records_in_memory() {
    let mut host = Host::start(&MemDisk::new());
    let victim = host.write("a", 10);
    let started = Host::start(&host.disk);
    let mut started = Host {
        disk: host.stop_and_damage(victim),
        ..started
    };
    assert_eq!(started.open("a"), None);
}

#[test]
fn a_removal_that_is_cut_off_leaves_the_log_or_its_mark() {
    let (mut host, log) = (Host::start(&MemDisk::new()), name("a"));
    host.write("a", 10);
    note_changed_members(&host.directory.disk(&log)).expect("the disk works");
    let remove = |plan: &dyn Fn(&MemDisk)| {
        let host = Host::start(&host.disk.fork());
        plan(&host.disk);
        let is_done = host.directory.remove(&log).is_ok();
        (host.disk, is_done)
    };
    cut_off_anywhere(remove, |disk| {
        let mut host = Host::start(disk);
        if host.directory.has(&log).expect("the disk works") {
            return assert_eq!(host.open("a"), Some(vec![1]));
        }
        assert!(
            host.directory
                .refuses_founding(&log)
                .expect("the disk works")
        );
        host.directory.clear_mark(&log).expect("the disk works");
        disk.power_loss(|| false);
        let refuses = Host::start(disk).directory.refuses_founding(&log);
        assert!(!refuses.expect("the disk works"));
    });
}

#[test]
fn a_start_that_cannot_finish_a_removal_loses_no_mark_and_needs_no_room_for_it() {
    let (mut host, log) = (Host::start(&MemDisk::new()), name("a"));
    host.write("a", 10);
    note_changed_members(&host.directory.disk(&log)).expect("the disk works");
    create_marker(&host.directory.disk(&log), "gone").expect("the disk works");
    for fault in [DiskFault::Full, DiskFault::Io] {
        let mut is_postponed = false;
        for call in 1.. {
            let disk = host.disk.fork();
            let planned = disk.calls() + call;
            disk.fail_call(call, fault);
            let started = Host::try_start(&disk);
            if disk.calls() < planned {
                break;
            }
            is_postponed |= started.is_ok() && disk.contents("a.gone").is_some();
            let started = started.unwrap_or_else(|_| Host::start(&disk));
            let refuses = started.directory.refuses_founding(&log);
            assert!(refuses.expect("the disk works"), "{fault:?} in call {call}");
        }
        assert_eq!(is_postponed, fault == DiskFault::Full);
    }
}

#[test]
fn an_export_that_is_cut_off_is_refused_or_whole() {
    let (mut host, log) = (Host::start(&MemDisk::new()), name("a"));
    for _ in 0..20 {
        host.write("a", 5000);
    }
    create_marker(&host.directory.disk(&log), "changed").expect("the disk works");
    let start = (&settings(), host.environment());
    let export = |plan: &dyn Fn(&MemDisk)| {
        let copy = MemDisk::new();
        plan(&copy);
        let is_done = host.directory.export(&log, &copy, start).is_ok();
        (copy, is_done)
    };
    let imports = std::cell::Cell::new(0);
    cut_off_anywhere(export, |copy| {
        let (other, mut count) = (Host::start(&MemDisk::new()).directory, 0);
        let mut store = |_, records: Vec<_>| {
            count += records.len();
            Ok(())
        };
        match other.import(&log, copy, start, &mut store) {
            Ok(()) => {
                let files = other.disk(&log).list().expect("the disk works");
                assert_eq!((count, files), (20, vec!["changed".into(), "head".into()]));
                imports.set(imports.get() + 1);
            }
            Err(error) => assert!(error.to_string().contains("was cut off"), "{error}"),
        }
    });
    assert!(imports.get() >= 2);
}

#[test]
fn a_damaged_history_or_head_proves_neither_other_voters_nor_a_whole_log() {
    let mut host = Host::start(&MemDisk::new());
    let victim = host.write("hit", 10);
    host.write("whole", 10);
    note_changed_members(&host.directory.disk(&name("whole"))).expect("the disk works");
    let damaged = host.stop_and_damage(victim);

    let disk = damaged.fork();
    disk.set_contents("hit.history", vec![7; 8192]);
    assert!(matches!(
        Host::try_start(&disk),
        Err(JournalError::Config(_))
    ));

    let head = damaged.contents("whole.head").expect("it is there");
    damaged.set_contents("whole.head", vec![7; head.len()]);
    assert_eq!(Host::start(&damaged).open("whole"), None);
}

#[test]
fn a_record_of_a_later_version_stops_the_host() {
    let mut host = Host::start(&MemDisk::new());
    let mut record = host.record("a", 10);
    record.head = Bytes::from_static(&[255; 40]);
    assert!(host.store(&record));
    assert!(matches!(
        Host::try_start(&host.disk),
        Err(JournalError::Config(_))
    ));
}

#[test]
fn a_removal_with_a_mark_works_without_files_and_on_a_full_disk() {
    let mut host = Host::start(&MemDisk::new());
    host.write("a", 10);
    for log in ["a", "absent"].map(name) {
        host.disk.fail_call(1, DiskFault::Full);
        host.directory
            .remove_and_mark(&log)
            .expect("the disk works");
        assert!(
            host.directory
                .refuses_founding(&log)
                .expect("the disk works")
        );
    }
}

#[test]
fn a_removal_leaves_the_mark_although_only_its_reason_was_left() {
    let (host, log) = (Host::start(&MemDisk::new()), name("a"));
    note_changed_members(&host.directory.disk(&log)).expect("the disk works");
    host.directory.remove(&log).expect("the disk works");
    assert!(
        host.directory
            .refuses_founding(&log)
            .expect("the disk works")
    );
}

#[test]
fn a_log_with_a_damaged_history_can_be_removed() {
    let (mut host, log) = (Host::start(&MemDisk::new()), name("a"));
    host.write("a", 10);
    host.disk.set_contents("a.history", vec![7; 8192]);
    Host::start(&host.disk)
        .directory
        .remove(&log)
        .expect("the disk works");
    assert_eq!(host.disk.contents("a.history"), None);
}

#[test]
fn neither_an_import_nor_an_export_overwrites_anything() {
    let (mut host, log, copy) = (Host::start(&MemDisk::new()), name("a"), MemDisk::new());
    host.write("a", 10);
    let start = (&settings(), host.environment());
    host.directory
        .export(&log, &copy, start)
        .expect("it is empty");
    let exported = host.directory.export(&log, &copy, start);
    assert!(matches!(exported, Err(JournalError::Config(_))));
    let imported = host
        .directory
        .import(&log, &copy, start, &mut |_, _| Ok(()));
    assert!(matches!(imported, Err(JournalError::Config(_))));
    assert_eq!(host.open("a"), Some(vec![1]));
}

/// Loses power, and returns `true` if log `a` is still there. It must have its one record then.
fn survives_whole(disk: &MemDisk, call: u64) -> bool {
    // Only the oldest change is lost.
    disk.set_unordered_names(true);
    disk.power_loss_with(|_, changes| changes.iter_mut().skip(1).for_each(|it| *it = true));
    let mut host = Host::start(disk);
    let is_there = host.directory.has(&name("a")).expect("the disk works");
    if is_there {
        assert_eq!(host.open("a"), Some(vec![1]), "call {call}");
    }
    is_there
}

#[test]
fn a_removal_that_loses_power_leaves_the_log_whole_or_absent() {
    for call in 1.. {
        let (mut host, log) = (Host::start(&MemDisk::new()), name("a"));
        host.write("a", 10);
        note_changed_members(&host.directory.disk(&log)).expect("the disk works");
        host.disk.fail_call(call, DiskFault::Crash);
        let removed = host.directory.remove(&log);
        let is_there = survives_whole(&host.disk, call);
        if removed.is_ok() {
            return assert!(!is_there && call > 5, "{call}");
        }
    }
}

#[test]
fn an_import_that_loses_power_leaves_the_log_whole_or_absent() {
    let (mut source, log, copy) = (Host::start(&MemDisk::new()), name("a"), MemDisk::new());
    source.write("a", 10);
    note_changed_members(&source.directory.disk(&log)).expect("the disk works");
    let start = (&settings(), source.environment());
    let exported = source.directory.export(&log, &copy, start);
    exported.expect("it is empty");
    for call in 1.. {
        let mut host = Host::start(&MemDisk::new());
        host.disk.sync_dir().expect("the disk works");
        host.disk.fail_call(call, DiskFault::Crash);
        let (directory, journal) = (&host.directory, &mut host.journal);
        let imported = directory.import(&log, &copy.fork(), start, &mut |stream, records| {
            for record in records {
                journal.append(&directory.journal().append((&log, stream), record))?;
            }
            journal.sync().map(drop)
        });
        let is_there = survives_whole(&host.disk, call);

        if imported.is_ok() {
            return assert!(is_there && call > 5, "{call}");
        }
    }
}

#[test]
fn the_records_of_a_log_are_read_while_it_writes_another() {
    let mut host = Host::start(&MemDisk::new());
    host.write("a", 10);
    host.record("a", 10);
    let records = host.directory.records(&name("a")).expect("it is whole");
    assert_eq!(records, [(Mark(1), payload(Mark(1), 10))]);
}

#[test]
fn a_damaged_journal_is_deleted_only_once_no_log_needs_a_repair() {
    let mut host = Host::start(&MemDisk::new());
    let victim = host.write("hit", 10);
    host.write("kept", 10);
    note_changed_members(&host.directory.disk(&name("hit"))).expect("the disk works");
    let host = Host::start(&host.stop_and_damage(victim));
    let has_damaged_files = || {
        let files = host.disk.list().expect("the disk works");
        files.iter().any(|file| super::disk::is_set_aside(file))
    };
    let delete = || {
        host.directory
            .delete_set_aside(None)
            .expect("the disk works")
    };
    assert!(!delete() && has_damaged_files());
    host.directory.remove(&name("hit")).expect("the disk works");
    assert!(delete() && !has_damaged_files());
    assert_eq!(Host::start(&host.disk).open("kept"), Some(vec![1]));
}
