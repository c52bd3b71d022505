//! Parts of the simulation that only Quorate's own tests need.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_journal::MemDisk;
pub use quorate_node::runtime::simulated::Failure;
use quorate_node::runtime::simulated::{Process, Record, name, stand_still};
use quorate_transport::Firewall;

use super::Simulation;
pub use super::phases::phase_of;
use super::seeds::EXPECTED_PANIC;
pub use super::seeds::run_seed;
use crate::{Cluster, Health};

/// All that [`phase_of`] returns.
pub const PHASES: [&str; 8] = [
    "founding",
    "import",
    "filling of a restored log",
    "start of a move",
    "move",
    "end of a move",
    "preparation of a seal",
    "seal",
];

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

/// Lets this run go on after each panic whose message contains `text`.
pub fn expect_panic(text: &'static str) {
    EXPECTED_PANIC.set(Some(text));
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

/// Runs `work`, apart from the times in which its process is paused.
///
/// # Cancel safety
/// As that of `work`.
pub async fn pausable<T>(work: impl Future<Output = T>) -> T {
    quorate_node::runtime::simulated::pausable(work).await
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

/// Returns `true` if a host obeys drops or moves that its catalog lacks.
pub fn has_older_catalog(host: &Cluster) -> bool {
    host.has_older_catalog()
}

/// Shuts a host down so that its next start has to read snapshots.
///
/// # Cancel safety
/// Not safe to cancel: the host may go on or stop.
pub async fn shut_down_with_snapshots(host: &Cluster) {
    host.shut_down_with_snapshots().await;
}

impl Simulation {
    /// Loses all packets in one direction, until [`Self::pass_packets`]. None is sent again, so a
    /// connection that has lost a packet stays silent.
    pub fn drop_packets(&mut self, from: u64, to: u64) {
        self.note(from, &format!("no longer reaches {}", name(to)));
        self.network.partition_oneway(name(from), name(to));
    }

    /// Ends the fault of [`Self::drop_packets`].
    pub fn pass_packets(&mut self, from: u64, to: u64) {
        self.note(from, &format!("reaches {} again", name(to)));
        self.network.repair_oneway(name(from), name(to));
    }

    /// Ends the cuts between a host and all others.
    pub fn mend_links(&mut self, id: u64) {
        self.note(id, "has its links again");
        for other in self.machines.keys() {
            self.network.release(name(id), name(*other));
        }
        let own = self.network.lookup(name(id));
        Firewall::open(|from, to| from == own || to == own);
    }

    /// Gives the disk and the processor of a host their usual speed.
    pub fn mend_machine(&mut self, id: u64) {
        self.note(id, "has its usual speed again");
        let machine = self.machine(id).0;
        machine.set_disk_speed(None);
        machine.set_lateness(Duration::ZERO);
    }

    /// Returns the health of a host after its last turn. `None` if it runs no cluster.
    pub fn health(&mut self, id: u64) -> Option<Arc<Health>> {
        Some(self.machine(id).0.cluster()?.last_health())
    }

    /// Gives the hosts that are added from now on segments and snapshots of the sizes that users get.
    pub fn use_usual_sizes(&mut self) {
        self.record.has_usual_sizes.set(true);
    }

    /// Lets the seed lower some sizes and limits, so that little data meets them. Call it before
    /// the first host starts. Commands then have at most 36 KiB.
    pub fn draw_limits(&mut self) {
        self.record.knob_seed.set(Some(self.rng.next()));
    }

    /// Lets [`Self::draw_limits`] give the least values to the limits with these names.
    pub fn lower_limits(&mut self, names: &'static [&'static str]) {
        self.record.least_knobs.set(names);
    }

    /// Lets drawn faults also fill disks for a while.
    pub const fn allow_full_disks(&mut self) {
        self.may_fill_disks = true;
    }

    /// Lets drawn faults wipe no disk.
    pub const fn keep_disks(&mut self) {
        self.may_wipe_disks = false;
    }

    /// Returns a line for each repair of a copy so far.
    pub fn repairs(&self) -> Vec<String> {
        self.record.repairs.borrow().clone()
    }

    /// Returns the rare states that the run has [reached](reach).
    pub fn reached(&self) -> BTreeSet<String> {
        self.record.reached.borrow().clone()
    }

    /// Returns the number of the turns of all logs so far, and of the messages between their members.
    pub fn turns_and_messages(&self) -> (u64, u64) {
        (self.record.turns.get(), self.record.messages.get())
    }

    /// Sets the time that each packet takes between two machines.
    pub fn set_latency(&mut self, one: u64, other: u64, time: Duration) {
        self.note(one, &format!("is {time:?} away from {}", name(other)));
        self.network.set_link_latency(name(one), name(other), time);
    }
}
