//! Files that a faulty disk has changed.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use quorate::{ClusterMachine, DiskMachine, LogContext, SnapshotSource, StateMachine};
use quorate_sqlite::{Output, SqlError, Sqlite, Statement};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use crate::copies::{at, command, load, open};

fn write(machine: &mut Sqlite, sql: &str) -> Result<Vec<Output>, SqlError> {
    machine.apply(at(1), &command(&[sql]))
}

fn query(machine: &Sqlite, sql: &str) -> Result<Output, SqlError> {
    machine.answer_query(Statement::new(sql, Vec::new()))
}

/// Returns a database with an index, and with rows of up to 6 kB.
fn filled(folder: &Path, rows: u32) -> Sqlite {
    let mut machine = open(folder);
    write(
        &mut machine,
        "CREATE TABLE t (id INTEGER PRIMARY KEY, code UNIQUE, body NOT NULL)",
    )
    .unwrap();
    let fill = format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) \
         INSERT INTO t SELECT i, random(), zeroblob(i % 20 * 300) FROM n"
    );
    write(&mut machine, &fill).unwrap();
    machine
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder)
        .unwrap()
        .map(|file| file.unwrap().path());
    let mut files: Vec<_> = files
        .filter(|file| file.metadata().unwrap().len() > 0)
        .collect();
    files.sort();
    files
}

fn flip(file: &Path, bit: u64) {
    let file = File::options().read(true).write(true).open(file).unwrap();
    let before = file.metadata().unwrap();
    let offset = bit / 8 % before.len();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << (bit % 8))], offset)
        .unwrap();
    file.set_modified(before.modified().unwrap()).unwrap();
}

fn bytes_of(mut snapshot: impl SnapshotSource) -> Option<Vec<u8>> {
    snapshot.prepare().ok()?;
    Some(
        std::iter::from_fn(|| snapshot.next_chunk(10_000))
            .collect::<Vec<_>>()
            .concat(),
    )
}

/// Runs a faulty copy beside a sound one. Returns `None` once it has noticed its damage.
fn run_with_flips(origin: &Sqlite, mut seed: u64) -> Option<()> {
    let mut draw = || {
        seed = xxh3_64(&seed.to_le_bytes());
        seed
    };
    let folders = [(); 2].map(|()| TempDir::new().unwrap());
    let [mut sound, mut faulty] = [0, 1].map(|copy| load(origin.snapshot(), folders[copy].path()));
    let folder = folders[1].path();
    let harm = |number: u64| {
        let files = files_in(folder);
        flip(&files[number as usize % files.len()], number >> 8);
    };
    for _ in 0..20 {
        let id = draw() % 20;
        match draw() % 10 {
            0 | 1 => harm(draw()),
            2 => {
                faulty.close().ok()?;
                if id < 10 {
                    harm(draw());
                }
                faulty = Sqlite::open(&LogContext::new("test"), folder).ok()?;
            }
            3 => {
                let bytes = bytes_of(faulty.snapshot());
                assert_eq!(bytes.is_none(), faulty.halted().is_some());
                assert!(Some(bytes?) == bytes_of(sound.snapshot()));
            }
            4..=6 => {
                let sql = format!("SELECT * FROM t WHERE id >= {id} ORDER BY code");
                let answer = query(&faulty, &sql);
                assert_eq!(answer.is_err(), faulty.halted().is_some());
                assert!(Ok(answer.ok()?) == query(&sound, &sql));
            }
            _ => {
                let sql = format!("UPDATE t SET code = code / 2 WHERE id > {id} RETURNING *");
                let reply = write(&mut faulty, &sql);
                assert_eq!(reply.is_err(), faulty.halted().is_some());
                assert!(Ok(reply.ok()?) == write(&mut sound, &sql));
            }
        }
    }
    Some(())
}

#[test]
fn flipped_bits_reach_no_reply_answer_or_snapshot() {
    let folder = TempDir::new().unwrap();
    let origin = filled(folder.path(), 20);
    let seeds = (0..100).inspect(|seed| println!("seed {seed}"));
    let noticed = seeds.filter(|seed| run_with_flips(&origin, *seed).is_none());
    assert!(noticed.count() > 50);
}

#[test]
fn a_snapshot_that_is_damaged_while_it_waits_does_not_end() {
    let folder = TempDir::new().unwrap();
    let mut snapshot = filled(folder.path(), 20).snapshot();
    snapshot.prepare().unwrap();
    let mut files = files_in(folder.path()).into_iter();
    let copy = files.find(|file| file.to_string_lossy().contains("/snapshot-"));
    flip(&copy.unwrap(), 100_000);
    assert!(catch_unwind(AssertUnwindSafe(|| bytes_of(snapshot))).is_err());
}

#[test]
fn lost_writes_and_a_lost_end_are_damage() {
    for kept_bytes in [0, 8192, usize::MAX] {
        let folder = TempDir::new().unwrap();
        let file = folder.path().join("database.sqlite");
        filled(folder.path(), 20).close().unwrap();
        let mut older = fs::read(&file).unwrap();
        let mut machine = open(folder.path());
        write(&mut machine, "UPDATE t SET code = id").unwrap();
        machine.close().unwrap();
        let machine = open(folder.path());
        older.truncate(kept_bytes);
        fs::write(&file, older).unwrap();
        assert!(query(&machine, "SELECT * FROM t").is_err() && machine.halted().is_some());
    }
}

#[test]
fn a_clean_start_does_not_read_the_rows() {
    let folder = TempDir::new().unwrap();
    filled(folder.path(), 20).close().unwrap();
    flip(&folder.path().join("database.sqlite"), 8 * 30_000);
    // Reading that page would have either found the damage, or taken it for right.
    let machine = open(folder.path());
    assert_eq!(machine.halted(), None);
    assert!(query(&machine, "SELECT * FROM t").is_err());
}

#[test]
fn a_folder_without_checksums_gets_them_in_place() {
    let folders = [(); 2].map(|()| TempDir::new().unwrap());
    let origin = filled(folders[0].path(), 20);
    // As version 0.1.3 leaves it if a query still runs: the rows are in the write-ahead log.
    let folder = folders[1].path();
    for file in files_in(folders[0].path()) {
        fs::copy(&file, folder.join(file.file_name().unwrap())).unwrap();
    }
    fs::write(folder.join("digest"), origin.digest().to_le_bytes()).unwrap();
    let machine = open(folder);
    assert!(bytes_of(machine.snapshot()) == bytes_of(origin.snapshot()));
    flip(&folder.join("database.sqlite-wal"), 8 * 50_000);
    assert!(bytes_of(machine.snapshot()).is_none());
}

#[test]
fn stored_checksums_have_the_documented_format() {
    let folder = TempDir::new().unwrap();
    open(folder.path()).close().unwrap();
    // The page names the version of SQLite.
    let page = fs::read(folder.path().join("database.sqlite")).unwrap();
    let sum = postcard::to_vec(&(xxh3_64(&page) as u32)).unwrap();
    let mut golden = [
        &[0; 8][..],
        b"\x01\x00\x80\x20\x80\x20\x01",
        &sum,
        b"\x01\x80\x20\0\0",
        &[0; 5],
    ]
    .concat();
    golden.extend(xxh3_64(&golden).to_le_bytes());
    assert_eq!(fs::read(folder.path().join("digest")).unwrap(), golden);
}

#[test]
fn temporary_files_are_in_the_folder_of_the_database() {
    let folder = TempDir::new().unwrap();
    let mut machine = filled(folder.path(), 1500);
    let directory = File::open(folder.path()).unwrap();
    // They lose their names at once, which shows only in the time of the directory.
    let has_changed = || {
        let changed = directory.metadata().unwrap().modified().unwrap();
        directory.set_modified(std::time::UNIX_EPOCH).unwrap();
        changed != std::time::UNIX_EPOCH
    };
    let sorted = "SELECT * FROM t ORDER BY -id";
    has_changed();
    let before = query(&machine, sorted).unwrap();
    assert!(has_changed(), "by sorting");
    let failed = write(&mut machine, "UPDATE t SET body = nullif(id, 1500)");
    assert!(matches!(failed, Err(SqlError::Constraint(_))));
    assert!(has_changed(), "by the journal of a statement");
    assert!(query(&machine, sorted) == Ok(before));
}

#[test]
fn a_query_that_outlasts_a_clean_stop_changes_no_file() {
    let folder = TempDir::new().unwrap();
    let machine = filled(folder.path(), 20);
    let count = Statement::new("SELECT count(body) FROM t", Vec::new());
    let view = machine.view_for(&count).unwrap();
    machine.close().unwrap();
    let before = view(count.clone()).unwrap();
    assert_eq!(open(folder.path()).answer_query(count), Ok(before));
}

#[test]
#[cfg(target_os = "linux")]
fn a_sector_that_cannot_be_read_is_damage() {
    use std::os::fd::AsRawFd;

    let halt_after = |fault: fn(&Path)| {
        let folder = TempDir::new().unwrap();
        filled(folder.path(), 20).close().unwrap();
        let mut machine = open(folder.path());
        fault(&folder.path().join("database.sqlite"));
        write(&mut machine, "UPDATE t SET body = body || 'x'").unwrap_err();
        machine.halted().unwrap().to_owned()
    };
    let fail_reads = |file: &Path| {
        let write_only = File::options().write(true).open(file).unwrap();
        let file = file.canonicalize().unwrap();
        for entry in fs::read_dir("/proc/self/fd").unwrap().flatten() {
            if fs::read_link(entry.path()).is_ok_and(|target| target == file) {
                let number = entry.file_name().to_str().unwrap().parse().unwrap();
                // SAFETY: Only this thread uses the file, and the descriptor stays open.
                let replaced = unsafe { libc::dup2(write_only.as_raw_fd(), number) };
                assert_eq!(replaced, number);
            }
        }
    };
    let flip_a_bit = |file: &Path| flip(file, 8 * 30_000);
    assert_eq!(halt_after(fail_reads), halt_after(flip_a_bit));
}

#[test]
fn a_snapshot_that_outlasts_a_clean_stop_is_whole_and_changes_no_file() {
    let folder = TempDir::new().unwrap();
    let machine = filled(folder.path(), 20);
    let count = "SELECT count(body) FROM t";
    let before = query(&machine, count).unwrap();
    let mut snapshot = machine.snapshot();
    snapshot.prepare().unwrap();
    machine.close().unwrap();
    let at_the_stop = files_in(folder.path());

    let mut chunks = std::iter::from_fn(move || snapshot.next_chunk(4096));
    let other = TempDir::new().unwrap();
    let loaded = Sqlite::load(&LogContext::new("test"), other.path(), &mut chunks).unwrap();
    drop(chunks);
    assert_eq!(query(&loaded, count).as_ref(), Ok(&before));
    assert_eq!(files_in(folder.path()), at_the_stop);
    assert_eq!(query(&open(folder.path()), count), Ok(before));
}
