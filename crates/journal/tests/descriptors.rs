//! File descriptors are exhausted for a while. No data is lost.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::{entry, spawn};
use quorate_core::{ClusterId, Epoch, Incarnation, Mark, NodeId, Position};
use quorate_journal::{Disk, JournalEvent, MemDisk, MemFile, PeerDisks, SnapshotStore};

/// Disk on which no file can be opened while `exhausted` is set.
#[derive(Clone)]
struct Exhaustible {
    disk: MemDisk,
    exhausted: Arc<AtomicBool>,
}

impl Exhaustible {
    fn new() -> Self {
        Self {
            disk: MemDisk::new(),
            exhausted: Arc::default(),
        }
    }

    fn set(&self, exhausted: bool) {
        self.exhausted.store(exhausted, Ordering::SeqCst);
    }

    fn descriptor(&self) -> io::Result<()> {
        if self.exhausted.load(Ordering::SeqCst) {
            // ERROR_TOO_MANY_OPEN_FILES, or EMFILE.
            return Err(io::Error::from_raw_os_error(if cfg!(windows) {
                4
            } else {
                24
            }));
        }
        Ok(())
    }
}

impl Disk for Exhaustible {
    type File = MemFile;

    fn create(&self, name: &str, bytes: u64) -> io::Result<MemFile> {
        self.descriptor()?;
        self.disk.create(name, bytes)
    }

    fn open(&self, name: &str) -> io::Result<MemFile> {
        self.descriptor()?;
        self.disk.open(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.descriptor()?;
        self.disk.list()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }
}

/// Waits until all records up to `upto` are durable.
fn wait_durable(events: &std::sync::mpsc::Receiver<JournalEvent>, upto: u64) {
    loop {
        match events.recv_timeout(Duration::from_secs(30)).unwrap() {
            JournalEvent::Durable(mark) if mark >= Mark(upto) => return,
            JournalEvent::Durable(_) | JournalEvent::Room(_) => {}
            JournalEvent::Failed(error) => panic!("{error}"),
        }
    }
}

#[test]
fn a_journal_without_descriptors_waits_for_its_next_segment() {
    let disk = Exhaustible::new();
    disk.set(false);
    let (thread, events) = spawn(&disk);
    disk.set(true);
    // More than the current segment and a spare one hold.
    thread
        .append((1..=10).map(|mark| entry(mark, 1, 20_000)))
        .unwrap();
    wait_durable(&events, 2);
    disk.set(false);
    wait_durable(&events, 10);
    assert_eq!(thread.stop().unwrap(), Mark(10));
}

#[test]
fn snapshots_and_peers_without_descriptors_are_tried_again() {
    let disk = Exhaustible::new();
    let (store, _) = SnapshotStore::open(disk.clone(), ClusterId(1), 512).unwrap();
    let epoch = Epoch::default();
    let mut writer = store.write(Position(1), epoch).unwrap();
    writer.write(b"state").unwrap();
    let snapshot = writer.finish().unwrap();
    let mut book = PeerDisks::open(disk.clone(), ClusterId(1), NodeId(1), Incarnation(1)).unwrap();

    disk.set(true);
    let errors = [
        store.write(Position(2), epoch).err().unwrap(),
        store.read_chunk(&snapshot, 0, 5).unwrap_err(),
    ];
    for error in errors {
        assert!(!error.is_fatal(), "{error}");
    }
    assert!(!book.replace(NodeId(2), Incarnation(2)).unwrap());

    disk.set(false);
    assert_eq!(&store.read_chunk(&snapshot, 0, 5).unwrap()[..], b"state");
    assert!(book.replace(NodeId(2), Incarnation(2)).unwrap());
}
