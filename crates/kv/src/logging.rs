//! Log output that never blocks the server.
//!
//! A thread writes the lines to standard error. If nobody reads that, they wait in a bounded queue,
//! and further ones are dropped and counted.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal, Write, stderr};
use std::panic::{self, PanicHookInfo};
use std::sync::{OnceLock, mpsc};
use std::thread;
use std::time::Duration;

use quorate_kv::config::with_flags;
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::EnvFilter;

use crate::End;

/// Number of lines that wait for the output.
const LINES_MAX: usize = 4096;
/// Time for which an exit waits for the queued lines, and again for the last line.
const EXIT_WAIT: Duration = Duration::from_secs(1);

static DROPPED: OnceLock<ErrorCounter> = OnceLock::new();

/// Running log output. Dropping it writes the lines that wait.
pub(crate) struct Logging(Option<WorkerGuard>);

impl Logging {
    /// Sends the events that pass `filter` to standard error, and so the messages of panics.
    pub(crate) fn start(filter: &str) -> Result<Self, End> {
        let filter = EnvFilter::try_new(filter)
            .map_err(|error| End::new(78, format_args!("--log {filter}: {error}")))?;
        let builder = NonBlockingBuilder::default()
            .buffered_lines_limit(LINES_MAX)
            .thread_name("kv-log");
        // The library panics if the system refuses its thread.
        let (queue, guard) =
            panic::catch_unwind(|| builder.finish(Output::default())).map_err(|_| {
                End::new(
                    71,
                    "cannot start a thread for the log: raise the limit on threads",
                )
            })?;
        DROPPED.get_or_init(|| queue.error_counter());
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(queue.clone())
            .with_ansi(stderr().is_terminal())
            .init();
        panic::set_hook(Box::new(move |panic| {
            let _ = queue.clone().write_all(describe(panic).as_bytes());
        }));
        Ok(Self(Some(guard)))
    }
}

impl Drop for Logging {
    fn drop(&mut self) {
        // With a full queue, the guard prints to standard output, which may be the same full pipe.
        let guard = self.0.take();
        let _ = within_exit_wait(move || drop(guard));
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

fn dropped_lines() -> usize {
    DROPPED.get().map_or(0, ErrorCounter::dropped_lines)
}

/// Returns the number of dropped lines in the text format of Prometheus.
#[cfg(feature = "metrics")]
pub(crate) fn metrics() -> String {
    let name = "quorate_output_lines_dropped_total";
    let count = dropped_lines();
    format!(
        "# HELP {name} Log lines that were dropped, because standard error was not read\n\
         # TYPE {name} counter\n\
         {name} {count}\n"
    )
}

/// Standard error, with the server's flags in place of the library's settings.
#[derive(Default)]
struct Output {
    /// Number of the dropped lines that the log has mentioned.
    reported: usize,
}

impl Write for Output {
    /// Writes one whole event. If the output is closed, there is nobody to tell.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let _ = stderr().write_all(with_flags(&String::from_utf8_lossy(event)).as_bytes());
        Ok(event.len())
    }

    /// Marks a gap in the log. The thread calls this whenever it has emptied the queue.
    fn flush(&mut self) -> io::Result<()> {
        let count = dropped_lines() - self.reported;
        if count > 0 {
            self.reported += count;
            let _ = writeln!(
                stderr(),
                "quorate-kv: {count} log lines were dropped: read this output faster, or lower --log"
            );
        }
        Ok(())
    }
}
