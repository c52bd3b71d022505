//! Log output that never blocks the server.
//!
//! A thread writes the lines to standard error. If nobody reads that, they wait in a bounded queue,
//! and further ones are dropped and counted.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::io::{self, IsTerminal, Write, stderr};
use std::panic::{self, PanicHookInfo};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread;
use std::time::Duration;

use quorate_kv::config::with_flags;
use quorate_node::runtime::log_filter::log_directives;
use tracing_subscriber::EnvFilter;

use crate::End;

/// Number of lines that wait for the output.
const LINES_MAX: usize = 4096;
/// Time for which an exit waits for the queued lines, and again for the last line.
const EXIT_WAIT: Duration = Duration::from_secs(1);

static DROPPED: AtomicUsize = AtomicUsize::new(0);

/// Running log output. Dropping it writes the lines that wait.
pub(crate) struct Logging {
    queue: Queue,
    thread: Option<thread::JoinHandle<()>>,
}

/// Events on their way to the thread. `None` ends it.
#[derive(Clone)]
struct Queue(SyncSender<Option<Vec<u8>>>);

impl Logging {
    /// Sends the events that pass `filter` to standard error, and so the messages of panics.
    pub(crate) fn start(filter: &str) -> Result<Self, End> {
        let invalid = |why: &dyn Display| End::new(78, format_args!("--log {filter}: {why}"));
        let directives = log_directives(filter).map_err(|forms| invalid(&forms))?;
        let filter = EnvFilter::try_new(directives).map_err(|error| invalid(&error))?;
        let (queue, events) = mpsc::sync_channel(LINES_MAX);
        let queue = Queue(queue);
        let thread = thread::Builder::new().name("kv-log".to_owned());
        let thread = thread.spawn(move || print_events(&events)).map_err(|_| {
            End::new(
                71,
                "cannot start a thread for the log: raise the limit on threads",
            )
        })?;
        let for_events = queue.clone();
        let for_panics = queue.clone();
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(move || for_events.clone())
            .with_ansi(stderr().is_terminal())
            .init();
        panic::set_hook(Box::new(move |panic| {
            let _ = for_panics.clone().write_all(describe(panic).as_bytes());
        }));
        Ok(Self {
            queue,
            thread: Some(thread),
        })
    }
}

impl Drop for Logging {
    fn drop(&mut self) {
        let queue = self.queue.clone();
        let thread = self.thread.take();
        let _ = within_exit_wait(move || {
            let _ = queue.0.send(None);
            thread.map(thread::JoinHandle::join);
        });
    }
}

/// Prints the last line of the process, unless the output stays full.
pub(crate) fn print_last_line(line: String) {
    let print = move || drop(writeln!(stderr(), "{line}"));
    if within_exit_wait(print.clone()).is_err() {
        print();
    }
}

/// Waits a limited time for `work`. Fails if the system refuses a thread for it.
fn within_exit_wait(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let (done, finished) = mpsc::sync_channel(1);
    thread::Builder::new().spawn(move || {
        work();
        let _ = done.send(());
    })?;
    let _ = finished.recv_timeout(EXIT_WAIT);
    Ok(())
}

fn describe(panic: &PanicHookInfo<'_>) -> String {
    let thread = thread::current();
    let name = thread.name().unwrap_or("<unnamed>");
    let backtrace = Backtrace::capture();
    match backtrace.status() {
        BacktraceStatus::Captured => format!("thread '{name}' {panic}\n{backtrace}\n"),
        _ => format!("thread '{name}' {panic}\n"),
    }
}

pub(crate) fn dropped_lines() -> usize {
    DROPPED.load(Ordering::Relaxed)
}

impl Write for Queue {
    /// Queues one whole event, or drops it.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        if self.0.try_send(Some(event.to_vec())).is_err() {
            DROPPED.fetch_add(1, Ordering::Relaxed);
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes events to standard error, with the server's flags in place of the library's settings. If
/// that is closed, there is nobody to tell.
fn print_events(events: &Receiver<Option<Vec<u8>>>) {
    let mut reported = 0;
    let mut mark_gap = || {
        let count = dropped_lines() - reported;
        if count > 0 {
            reported += count;
            let _ = writeln!(
                stderr(),
                "quorate-kv: {count} log lines were dropped: read this output faster, or lower --log"
            );
        }
    };
    while let Ok(Some(event)) = events.try_recv().or_else(|_| {
        mark_gap();
        events.recv()
    }) {
        let _ = stderr().write_all(with_flags(&String::from_utf8_lossy(&event)).as_bytes());
    }
    mark_gap();
}
