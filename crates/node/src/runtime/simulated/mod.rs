//! Stand-ins for the system in a simulation.

mod checks;
mod difference;
mod directory;
mod probes;
mod process;
mod record;
mod standstill;

pub use self::checks::{check_copy, check_reply, note_repair};
pub use self::difference::note_state;
pub(super) use self::directory::Directory;
pub use self::probes::{
    abort, begin_phase, disk, hang, own_id, reach, root, set_clock_ahead, wall_time,
};
pub use self::process::{DiskSpeed, Process, pausable};
pub use self::record::{Failure, Record};
pub use self::standstill::{allow_standstill, pass_standstill, stand_still};

/// Number of the first client. Hosts have lower ones.
pub const FIRST_CLIENT: u64 = 101;

/// Returns the name of a machine in messages and in the network.
pub fn name(id: u64) -> String {
    let kind = if id < FIRST_CLIENT { "host" } else { "client" };
    format!("{kind}-{id}")
}
