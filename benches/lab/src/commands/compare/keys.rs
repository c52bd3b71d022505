//! Measures a server with more and more keys: how fast they are loaded, how long a write takes
//! meanwhile, the memory for each key, the time until the server writes again after it was killed,
//! and the time in which a new member of its cluster gets all keys. Also the time of its first
//! start, and the space that it takes then.
//!
//! Redis is measured beside it. They take turns. So do the numbers of keys, because the speed of a
//! host drifts.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_core::Policy;
use quorate_load::comparison::{Comparison, Row, Unit};
use quorate_load::pauses::Pauses;
use quorate_load::raw::{disk, memory};
use quorate_load::{Answer, Latency};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::contender::Contender;
use super::plan::Plan;
use super::servers::Servers;
use crate::cluster::Cluster;
use crate::cluster::status::ask;

const VALUE_BYTES: usize = 100;
/// Connections that load keys, and the commands that each sends at once.
const LOADERS: u64 = 8;
const BATCH: u64 = 128;
/// Pause between two writes whose latency is measured.
const PROBE_EVERY: Duration = Duration::from_millis(2);
/// Time that a new server gets for its files.
const REST: Duration = Duration::from_secs(1);
/// A disk is quiet if no sync was slow for some time. After the longest wait, the next server is measured anyway.
const SLOW_SYNC: Duration = Duration::from_millis(30);
const QUIET: Duration = Duration::from_secs(3);
const QUIET_WAIT_MAX: Duration = Duration::from_secs(60);

/// The figures of a sample.
const FIGURES: [Unit; 9] = [
    Unit::Rate("keys a second"),
    Unit::Time("write p50, ms"),
    Unit::Slowest("write p99, ms"),
    Unit::Slowest("longest write, ms"),
    Unit::Cost("memory a key, B"),
    Unit::Time("restart, s"),
    Unit::Time("new member, s"),
    Unit::Time("first start, s"),
    Unit::Cost("its files, MiB"),
];

/// One server with one number of keys, in one round.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) server: String,
    pub(crate) keys: u64,
    /// Each of [`FIGURES`], if it was measured.
    pub(crate) figures: Vec<Option<f64>>,
    /// Pauses of the machine while the keys were loaded.
    #[serde(default)]
    pub(crate) pauses: Pauses,
}

/// Measures all rounds.
pub(crate) async fn measure(plan: &Plan, servers: &Servers) -> Result<Vec<Sample>> {
    let mut contenders = vec![(Contender::Quorate(Policy::default()), "quorate-kv")];
    for contender in &servers.contenders {
        if let Contender::Redis(version) = contender {
            contenders.push((contender.clone(), version));
        }
    }
    let mut samples = Vec::new();
    for &keys in (0..plan.rounds).flat_map(|_| &plan.keys) {
        for (contender, server) in &contenders {
            let dir = servers.dir.clone();
            spawn_blocking(move || await_quiet_disk(&dir)).await??;
            let mut cluster = servers.cluster(contender, 1, 2)?;
            let (figures, pauses) = round(&mut cluster, keys).await?;
            samples.push(Sample {
                server: (*server).to_owned(),
                keys,
                figures,
                pauses,
            });
            cluster.delete()?;
        }
    }
    Ok(samples)
}

/// Compares the servers in each figure, for each number of keys.
pub(crate) fn comparison(samples: &[Sample]) -> Comparison {
    let mut samples: Vec<_> = samples.iter().collect();
    samples.sort_by_key(|it| (it.keys, &it.server));
    let mut table = Comparison::default();
    for same in samples.chunk_by(|one, next| one.keys == next.keys) {
        for (place, unit) in FIGURES.into_iter().enumerate() {
            let row = |rounds: &[&Sample]| {
                let figures = rounds.iter().map(|it| *it.figures.get(place)?);
                let row = Row::new(&rounds[0].server, figures.collect::<Option<_>>()?);
                Some(row.with_pauses(rounds.iter().map(|round| round.pauses).sum()))
            };
            let rows = same.chunk_by(|one, next| one.server == next.server);
            let name = format!("{} keys", same[0].keys);
            table.push(name, unit, rows.filter_map(row).collect());
        }
    }
    table
}

/// Waits until the disk has freed the files of the last server. That delays syncs for seconds, which would count against the next.
fn await_quiet_disk(dir: &Path) -> io::Result<()> {
    rustix::fs::sync();
    let mut file = std::fs::File::create(dir.join("probe"))?;
    let began = Instant::now();
    let mut quiet_since = began;
    while quiet_since.elapsed() < QUIET && began.elapsed() < QUIET_WAIT_MAX {
        let asked = Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        if asked.elapsed() > SLOW_SYNC {
            quiet_since = Instant::now();
        }
        thread::sleep(PROBE_EVERY);
    }
    Ok(())
}

async fn round(cluster: &mut Cluster, keys: u64) -> Result<(Vec<Option<f64>>, Pauses)> {
    // Many keys take long to read again.
    (cluster.ready_within, cluster.layout.allow_faults) = (Some(Duration::from_secs(3600)), false);
    let first_start = start(cluster).await?;
    // It prepares further files.
    sleep(REST).await;
    let (files, pid) = (disk(&cluster.layout.data_dir(1)), cluster.process(1)?.pid());
    let (empty, address) = (memory(pid), cluster.layout.client_addr(1));
    let (loading, pauses) = spawn_blocking(move || Pauses::during(|| load(&address, keys))).await?;
    let (took, latency) = loading?;
    let bytes = (memory(pid) - empty).max(0.0) * f64::from(1 << 20) / keys as f64;
    cluster.kill(1)?;
    let restart = start(cluster).await?;
    let (began, mut join) = (Instant::now(), None);
    if cluster.foreign.is_none() {
        // To answer a read, a new member needs all keys.
        let new = cluster.join(&[]).await?;
        until(cluster, new, &["EXISTS", "started"], &Answer::Number(1)).await?;
        join = Some(began.elapsed().as_secs_f64());
    }
    let rate = keys as f64 / took.as_secs_f64();
    let [half, most, longest] = [0.5, 0.99, 1.0].map(|share| Some(latency.at(share)? as f64 / 1e3));
    let (loaded, restart) = (
        [Some(rate), half, most, longest, Some(bytes)],
        Some(restart),
    );
    let later = [restart, join, Some(first_start), Some(files)];
    Ok(([&loaded[..], &later].concat(), pauses))
}

/// Starts the server. Returns the seconds until it has acknowledged a write.
async fn start(cluster: &mut Cluster) -> Result<f64> {
    let began = Instant::now();
    cluster.start_missing().await?;
    until(
        cluster,
        1,
        &["SET", "started", "1"],
        &Answer::Text("OK".into()),
    )
    .await?;
    Ok(began.elapsed().as_secs_f64())
}

/// Repeats a command until member `id` gives this answer.
async fn until(cluster: &mut Cluster, id: u16, words: &[&str], expected: &Answer) -> Result<()> {
    let address = cluster.layout.client_addr(id);
    while !ask(&address, words).await.is_ok_and(|it| it == *expected) {
        cluster.all_run()?;
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let connection = TcpStream::connect(address)?;
    connection.set_nodelay(true)?;
    Ok(connection)
}

/// Appends a command without an allocation, because the clients share the processors with the server.
fn push_set(commands: &mut Vec<u8>, key: u64) {
    write!(
        commands,
        "*3\r\n$3\r\nSET\r\n$20\r\n{key:020}\r\n${VALUE_BYTES}\r\n"
    )
    .expect("a vector takes all");
    commands.extend_from_slice(&[b'v'; VALUE_BYTES]);
    commands.extend_from_slice(b"\r\n");
}

/// Returns the ends of lines in `answers`.
fn lines(answers: &[u8]) -> impl Iterator<Item = &u8> {
    answers.iter().filter(|byte| **byte == b'\n')
}

/// Sends `commands` and reads as many answers. Returns `false` if one is an error.
fn pipeline(connection: &mut TcpStream, commands: &[u8], answers: usize) -> io::Result<bool> {
    connection.write_all(commands)?;
    let (mut seen, mut fine) = (0, true);
    let mut buffer = [0; 4096];
    while seen < answers {
        let count = connection.read(&mut buffer)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        seen += lines(&buffer[..count]).count();
        fine &= !buffer[..count].contains(&b'-');
    }
    Ok(fine)
}

/// Writes `count` keys, and measures single writes meanwhile.
fn load(address: &str, count: u64) -> Result<(Duration, Latency)> {
    let next = AtomicU64::new(0);
    let done = AtomicBool::new(false);
    let began = Instant::now();
    thread::scope(|scope| {
        let loaders: Vec<_> = (0..LOADERS)
            .map(|_| scope.spawn(|| load_some(address, &next, count)))
            .collect();
        let probe = scope.spawn(|| probe(address, &done));
        let mut outcome = Ok(());
        for loader in loaders {
            outcome = outcome.and(loader.join().expect("a loader does not panic"));
        }
        let took = began.elapsed();
        done.store(true, Ordering::Relaxed);
        let latency = probe.join().expect("the probe does not panic")?;
        outcome?;
        Ok((took, latency))
    })
}

fn load_some(address: &str, next: &AtomicU64, count: u64) -> io::Result<()> {
    let mut connection = connect(address)?;
    let mut commands = Vec::new();
    loop {
        let first = next.fetch_add(BATCH, Ordering::Relaxed);
        let end = count.min(first + BATCH);
        if first >= end {
            return Ok(());
        }
        commands.clear();
        for key in first..end {
            // Scattered, as most keys are.
            push_set(&mut commands, key.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        }
        while !pipeline(&mut connection, &commands, (end - first) as usize)? {
            thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Writes one key again and again, also while earlier writes wait. Latencies count from the planned start.
fn probe(address: &str, done: &AtomicBool) -> io::Result<Latency> {
    let mut connection = connect(address)?;
    let mut answers = connection.try_clone()?;
    let mut command = Vec::new();
    push_set(&mut command, u64::MAX);
    let began = Instant::now();
    let sent = AtomicU64::new(0);
    thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut latency = Latency::default();
            let mut buffer = [0; 4096];
            let mut seen = 0;
            while !done.load(Ordering::Relaxed) || seen < sent.load(Ordering::Relaxed) {
                let count = answers.read(&mut buffer)?;
                if count == 0 || buffer[..count].contains(&b'-') {
                    return Err(io::Error::other("a write was refused"));
                }
                for _ in lines(&buffer[..count]) {
                    seen += 1;
                    let planned = began + PROBE_EVERY * seen as u32;
                    latency.record(planned.elapsed());
                }
            }
            Ok(latency)
        });
        for number in 1.. {
            let planned = began + PROBE_EVERY * number;
            thread::sleep(planned.saturating_duration_since(Instant::now()));
            let last = done.load(Ordering::Relaxed);
            sent.fetch_add(1, Ordering::Relaxed);
            connection.write_all(&command)?;
            if last {
                break;
            }
        }
        reader.join().expect("the reader does not panic")
    })
}
