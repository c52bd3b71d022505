//! Means by which Quorate's own simulated programs look at their process, and break it.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use quorate_journal::MemDisk;

use super::{Process, Record, stand_still};

/// Returns the disk of the calling process.
pub fn disk() -> MemDisk {
    process().disk.clone()
}

/// Returns the directory whose files lie on [`disk`].
pub fn root() -> PathBuf {
    process().dir.clone()
}

/// Returns the number of the calling host or client.
pub fn own_id() -> u64 {
    process().id
}

/// Returns the wall clock of the calling process, since 1970.
pub fn wall_time() -> Duration {
    process().unix_time()
}

/// Lets that clock jump ahead, until the process ends.
pub fn set_clock_ahead(jump: Duration) {
    process().epoch.update(|epoch| epoch + jump);
}

fn process() -> Rc<Process> {
    Process::current().expect("the caller is a simulated program")
}

/// Lets the calling state machine loop for ever. Other tasks of its process go on.
pub fn hang() -> ! {
    stand_still()
}

/// Ends the calling process within its state machine, as an overflow of the stack does. It starts
/// again a second later.
pub fn abort() -> ! {
    process().abort();
    stand_still()
}

/// Tells the drawn faults that the calling host begins a phase at which they should aim.
pub fn begin_phase(phase: &'static str) {
    if let Some(process) = Process::current() {
        process.record.phase.set(Some((phase, process.id)));
    }
}

/// Notes that the run has reached a rare state.
pub fn reach(state: &str) {
    if let Some(record) = Record::current() {
        record.reached.borrow_mut().insert(state.to_owned());
    }
}
