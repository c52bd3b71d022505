//! Seeded workloads for whole servers, and their results.
//!
//! - [`Workload`]: reads and writes drawn from a seed, so that every server gets the same.
//! - [`Target`]: the interface to a server. [`Resp`] is a server with the Redis protocol.
//! - [`closed`]: each client waits for an answer before it sends the next request.
//! - [`open`]: requests have planned start times, no matter if earlier ones were answered. Latency counts from the planned
//!   start, so a server that stops answering cannot hide the number of delayed requests.
//! - [`Connection`]: sends any command. [`Way`] connects a client to another member if its own does not accept connections.
//! - [`timeline`], [`recovery`]: outcomes over time.
//! - [`raw`]: limits of the host without a server.
//! - [`pauses`]: pauses of the host, after which the slowest requests get no verdict.
//! - [`rounds`]: the method by which all tables compare contenders. [`comparison`] is their table.
//!
//! A load runs in one thread, so it takes at most one core from the servers under test.

mod answer;
mod closed;
pub mod comparison;
mod connection;
mod line;
mod load_client;
#[doc(hidden)]
pub mod manual;
mod measured;
mod open;
#[cfg_attr(not(target_os = "linux"), path = "coarse_pacer.rs")]
mod pacer;
pub mod pauses;
#[cfg(unix)]
pub mod raw;
pub mod recovery;
mod resp;
pub mod rounds;
pub mod table;
mod target;
pub mod testing;
pub mod timeline;
mod way;
mod workload;

pub use self::answer::Answer;
pub use self::closed::{Closed, closed};
pub use self::connection::Connection;
pub use self::measured::{Latency, Measured, Tally};
pub use self::open::{End, Ending, Open, Opened, RatePhase, open};
pub use self::resp::{Resp, RespSession, Shared};
pub use self::target::{RequestOutcome, Session, Target};
pub use self::way::Way;
pub use self::workload::{InvalidWorkload, Keys, Op, Script, Workload, name_key};

use tokio::runtime::Builder;
use tokio::task::LocalSet;

/// Runs `load` to its end in a new runtime on this thread.
///
/// # Errors
/// Returns an error if the system provides no runtime.
pub fn in_this_thread<F: Future>(load: F) -> std::io::Result<F::Output> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    Ok(LocalSet::new().block_on(&runtime, load))
}
