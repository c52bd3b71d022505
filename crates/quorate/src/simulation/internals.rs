//! Parts of the simulation that only Quorate's own tests need.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_node::runtime::simulated::name;
use quorate_transport::Firewall;

use super::Simulation;
pub use super::phases::phase_of;
pub use super::seeds::run_seed;
use crate::Health;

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

    /// Lets the run go on if replies or states differ, to test what the cluster does then.
    pub fn expect_differences(&mut self) {
        self.record.expects_differences.set(true);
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

    /// Returns the rare states that the run has reached.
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
