//! Measures a server with more and more keys: how fast they are loaded, how long a write takes meanwhile, the memory for each key,
//! the time until the server writes again after it was killed, and the time in which a new member of its cluster gets all keys. Also
//! the time of its first start, and the space that it takes then.
//!
//! ```text
//! cargo run --release -p quorate-benches --example keys -- target/release/quorate-kv [other servers …] [keys …]
//! ```
//! Other servers with the Redis protocol can be measured beside it, if their names contain `redis` or `valkey`. They take turns.
//! So do the numbers of keys, because the speed of a host drifts. Figures are medians of five rounds.

use std::error::Error;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate_benches::journal::directory;
use quorate_load::{Latency, Middle};

const PORT: u16 = 17_093;
const VALUE_BYTES: usize = 100;
/// Connections that load keys, and the commands that each sends at once.
const LOADERS: u64 = 8;
const BATCH: u64 = 128;
/// Pause between two writes whose latency is measured.
const PROBE_EVERY: Duration = Duration::from_millis(2);
const ROUNDS: u64 = 5;
/// Time that a new server gets for its files.
const REST: Duration = Duration::from_secs(1);
/// A disk is quiet if no sync was slow for some time. After the longest wait, the next server is measured anyway.
const SLOW_SYNC: Duration = Duration::from_millis(30);
const QUIET: Duration = Duration::from_secs(3);
const QUIET_WAIT_MAX: Duration = Duration::from_secs(60);

/// Server process. It is killed when this is dropped.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // Both fail only if it has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let (mut servers, mut counts) = (Vec::new(), Vec::new());
    for argument in std::env::args().skip(1) {
        match argument.parse::<u64>() {
            Ok(count) => counts.push(count),
            Err(_) => servers.push(argument),
        }
    }
    if counts.is_empty() {
        counts = vec![200_000, 2_000_000, 20_000_000];
    }
    let mut rows = Vec::new();
    for count in counts {
        rows.extend(servers.iter().map(|server| (server, count, Vec::new())));
    }
    for _ in 0..ROUNDS {
        for (server, count, rounds) in &mut rows {
            await_quiet_disk()?;
            let figures = measure(server, *count)?;
            eprintln!("{}, {count} keys: {figures:.2?}", name(server));
            rounds.push(figures);
        }
    }
    print(&rows);
    Ok(())
}

/// Waits until the disk has freed the files of the last server. That delays syncs for seconds, which would count against the next.
fn await_quiet_disk() -> io::Result<()> {
    rustix::fs::sync();
    let dir = directory();
    let mut file = std::fs::File::create(dir.path().join("probe"))?;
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

/// Columns of the table behind the number of keys, with their decimal places. Less is better in all but the first.
const COLUMNS: [(&str, usize); 9] = [
    ("keys a second", 0),
    ("write p50, ms", 1),
    ("write p99, ms", 1),
    ("longest write, ms", 1),
    ("memory a key, B", 0),
    ("restart, s", 2),
    ("new member, s", 2),
    ("first start, s", 2),
    ("its files, MiB", 0),
];

/// One figure for each column. Not a number if not measured.
type Figures = [f64; COLUMNS.len()];

fn medians(rounds: &[Figures]) -> Figures {
    std::array::from_fn(|column| {
        let middle = Middle::of(rounds.iter().map(|figures| figures[column]));
        middle.map_or(f64::NAN, |middle| middle.median)
    })
}

/// Prints the table, and where another server is better than the first.
fn print(rows: &[(&String, u64, Vec<Figures>)]) {
    println!(
        "| server | keys | {} |",
        COLUMNS.map(|(name, _)| name).join(" | ")
    );
    println!("|---|---:|{}", "---:|".repeat(COLUMNS.len()));
    for (server, count, rounds) in rows {
        print!("| {} | {count} |", name(server));
        for (figure, (_, digits)) in medians(rounds).into_iter().zip(COLUMNS) {
            if figure.is_nan() {
                print!(" - |");
            } else {
                print!(" {figure:.digits$} |");
            }
        }
        println!();
    }
    println!();
    for rows in rows.chunk_by(|one, next| one.1 == next.1) {
        let ours = medians(&rows[0].2);
        for (server, count, rounds) in &rows[1..] {
            let theirs = medians(rounds);
            let better = (0..COLUMNS.len()).filter(|column| match *column {
                0 => theirs[0] > ours[0],
                column => theirs[column] < ours[column],
            });
            let better: Vec<_> = better.map(|column| COLUMNS[column].0).collect();
            if !better.is_empty() {
                let (name, better) = (name(server), better.join("; "));
                println!("With {count} keys, {name} is better in: {better}.");
            }
        }
    }
}

fn measure(server: &str, count: u64) -> Result<Figures, Box<dyn Error>> {
    let dir = directory();
    let (running, first_start) = start(server, dir.path())?;
    // It prepares further files.
    thread::sleep(REST);
    let files = space(dir.path())?;
    let empty = resident(&running)?;
    let (took, latency) = load(count)?;
    let bytes = resident(&running)?.saturating_sub(empty) as f64 / count as f64;
    drop(running);
    let (_running, restart) = start(server, dir.path())?;
    let join = if is_redis(server) {
        f64::NAN
    } else {
        join(server)?.as_secs_f64()
    };
    let rate = count as f64 / took.as_secs_f64();
    let [half, most, longest] =
        [0.5, 0.99, 1.0].map(|share| latency.at(share).unwrap_or_default() as f64 / 1e3);
    let [restart, first_start] = [restart, first_start].map(|time| time.as_secs_f64());
    Ok([
        rate,
        half,
        most,
        longest,
        bytes,
        restart,
        join,
        first_start,
        files,
    ])
}

/// Starts the server, and waits until it has acknowledged a write.
fn start(server: &str, dir: &Path) -> Result<(Server, Duration), Box<dyn Error>> {
    let began = Instant::now();
    let mut command = Command::new(server);
    let port = PORT.to_string();
    if is_redis(server) {
        command
            .args(["--port", &port, "--save", "", "--appendonly", "yes"])
            .args(["--appendfsync", "always", "--dir"])
            .arg(dir);
    } else {
        command
            .args(["--id", "1", "--client-addr", &address(0)])
            .args(["--peer-addr", &address(1), "--metrics-addr", "off"])
            .arg("--data")
            .arg(dir);
    }
    // It is no setting of the server, which would refuse it.
    command.env_remove("QUORATE_BENCH_DIR");
    let mut running = Server(command.stdout(Stdio::null()).spawn()?);
    loop {
        if let Some(status) = running.0.try_wait()? {
            return Err(format!("{server} ended: {status}").into());
        }
        if write_once().unwrap_or(false) {
            return Ok((running, began.elapsed()));
        }
        thread::sleep(Duration::from_millis(10));
    }
}

/// Returns the name of a program without its folders.
fn name(server: &str) -> &str {
    server.rsplit('/').next().unwrap_or(server)
}

fn is_redis(server: &str) -> bool {
    let name = name(server);
    name.contains("redis") || name.contains("valkey")
}

fn address(offset: u16) -> String {
    format!("127.0.0.1:{}", PORT + offset)
}

/// Adds a member to the cluster of the running server. Returns the time until it answers a read, for which it needs all keys.
fn join(server: &str) -> Result<Duration, Box<dyn Error>> {
    let (dir, began) = (directory(), Instant::now());
    let mut command = Command::new(server);
    command
        .args(["--id", "2", "--client-addr", &address(2)])
        .args(["--peer-addr", &address(3), "--metrics-addr", "off"])
        .args(["--join", &format!("1={}", address(1)), "--data"])
        .arg(dir.path())
        .env_remove("QUORATE_BENCH_DIR");
    let mut joining = Server(command.stdout(Stdio::null()).spawn()?);
    let add = format!("QUORATE ADD 2 {}\r\n", address(3));
    let read = format!("EXISTS {:020}\r\n", u64::MAX);
    for (port, command, expected) in [(PORT, add, "*"), (PORT + 2, read, ":1")] {
        while !answers(port, &command, expected).unwrap_or(false) {
            if let Some(status) = joining.0.try_wait()? {
                return Err(format!("the new member ended: {status}").into());
            }
            thread::sleep(Duration::from_millis(10));
        }
    }
    Ok(began.elapsed())
}

/// Returns `true` if the answer to `command` begins with `expected`.
fn answers(port: u16, command: &str, expected: &str) -> io::Result<bool> {
    let mut connection = TcpStream::connect(("127.0.0.1", port))?;
    connection.write_all(command.as_bytes())?;
    let mut buffer = [0; 256];
    let count = connection.read(&mut buffer)?;
    Ok(buffer[..count].starts_with(expected.as_bytes()))
}

fn write_once() -> io::Result<bool> {
    let mut connection = connect()?;
    let answer = ask(&mut connection, &set(u64::MAX), 1)?;
    Ok(answer)
}

fn connect() -> io::Result<TcpStream> {
    let connection = TcpStream::connect(("127.0.0.1", PORT))?;
    connection.set_nodelay(true)?;
    Ok(connection)
}

fn set(key: u64) -> Vec<u8> {
    let mut command = Vec::new();
    push_set(&mut command, key);
    command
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
fn ask(connection: &mut TcpStream, commands: &[u8], answers: usize) -> io::Result<bool> {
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
fn load(count: u64) -> Result<(Duration, Latency), Box<dyn Error>> {
    let next = AtomicU64::new(0);
    let done = AtomicBool::new(false);
    let began = Instant::now();
    thread::scope(|scope| {
        let loaders: Vec<_> = (0..LOADERS)
            .map(|_| scope.spawn(|| load_some(&next, count)))
            .collect();
        let probe = scope.spawn(|| probe(&done));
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

fn load_some(next: &AtomicU64, count: u64) -> io::Result<()> {
    let mut connection = connect()?;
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
        while !ask(&mut connection, &commands, (end - first) as usize)? {
            thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Writes one key again and again, also while earlier writes wait. Latencies count from the planned start.
fn probe(done: &AtomicBool) -> io::Result<Latency> {
    let mut connection = connect()?;
    let mut answers = connection.try_clone()?;
    let command = set(u64::MAX - 1);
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

/// Returns the space of all files in `dir`, in MiB.
fn space(dir: &Path) -> io::Result<f64> {
    let mut blocks = 0;
    for entry in std::fs::read_dir(dir)? {
        blocks += entry?.metadata()?.blocks();
    }
    Ok((blocks * 512) as f64 / f64::from(1 << 20))
}

/// Returns the resident memory of a process in bytes.
fn resident(server: &Server) -> Result<u64, Box<dyn Error>> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.0.id()))?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().nth(1));
    Ok(kib.ok_or("no VmRSS")?.parse::<u64>()? << 10)
}
