//! Measures reading a journal after a restart, compared with reading a plain file of the same size.
//!
//! Both are evicted from the page cache before each round, so the disk is measured. Rounds alternate.
//!
//! ```text
//! cargo run --release -p quorate-benches --example recovery -- [mebibytes] [bytes a record]
//! ```

use std::error::Error;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::time::Instant;

use quorate_benches::journal::{directory, fill, recover};
use quorate_load::comparison::{Comparison, Row, Unit};
use quorate_load::rounds::alternate;
use rustix::fs::{Advice, fadvise};

/// Size of a read from the plain file.
const PIECE: usize = 1 << 20;
const ROUNDS: usize = 5;

fn main() -> Result<(), Box<dyn Error>> {
    let mut words = std::env::args().skip(1);
    let mut number = |usual: u64| words.next().map_or(Ok(usual), |text| text.parse());
    let (mebibytes, record) = (number(1024)?, number(4096)?);
    let dir = directory();
    let (journal, plain) = (dir.path().join("journal"), dir.path().join("plain"));
    fill(&journal, mebibytes, record as usize);
    fs::write(&plain, vec![7; PIECE])?;
    let bytes = length_of(&journal)?;
    let file = File::options().append(true).open(&plain)?;
    for _ in 1..bytes / PIECE as u64 {
        std::io::Write::write_all(&mut &file, &vec![7; PIECE])?;
    }
    file.sync_all()?;
    let mut kinds = [false, true];
    let rates = alternate(ROUNDS, &mut kinds, |recovers| {
        forget(dir.path()).expect("files can be opened");
        let begun = Instant::now();
        let read = if *recovers {
            recover(&journal)
        } else {
            stream(&plain)
        };
        read as f64 / begun.elapsed().as_secs_f64() / f64::from(1 << 20)
    });
    let (mut table, rows) = (
        Comparison::default(),
        Row::each(&["file", "journal"], rates),
    );
    let setting = format!("{mebibytes} MiB in records of {record} B");
    table.push(setting, Unit::Rate("MiB/s"), rows);
    print!("{table}");
    Ok(())
}

/// Reads the plain file and returns its size in bytes.
fn stream(plain: &Path) -> u64 {
    let mut file = File::open(plain).expect("it is there");
    let (mut piece, mut bytes) = (vec![0; PIECE], 0);
    loop {
        match file.read(&mut piece).expect("the disk reads") {
            0 => return bytes,
            count => bytes += count as u64,
        }
    }
}

fn length_of(dir: &Path) -> std::io::Result<u64> {
    let lengths = fs::read_dir(dir)?.map(|entry| Ok(entry?.metadata()?.len()));
    lengths.sum()
}

/// Evicts all files from the page cache.
fn forget(dir: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            forget(&path)?;
        } else {
            let file = File::open(&path)?;
            file.sync_all()?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}
