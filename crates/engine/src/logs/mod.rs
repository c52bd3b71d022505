//! Many logs on one host. `docs/library/hosts.md` describes them.
//!
//! Each log is a member like any other: it has a disk id, a history, snapshots and an
//! [`Admission`](crate::Admission) of its own. So the rules for who may vote are the same. What it
//! would own alone otherwise is shared:
//!
//! | file | shares |
//! |---|---|
//! | `disk.rs`, `directory.rs` | one directory |
//! | `journal.rs`, `envelope.rs` | one journal |
//! | `peers.rs`, `frame.rs` | the connections to each other host |
//! | `heartbeats.rs` | the proof that the host lives |
//! | `limits.rs` | the memory budget and the timers |
//!
//! `salvage.rs` decides which logs a damaged journal has hit. `removal.rs` deletes a log, and keeps the mark of one
//! that may live on elsewhere. `moving.rs` converts between such a log and the directory of a single member. `stopped.rs` reads the logs
//! of a host that does not run.

mod directory;
mod disk;
mod envelope;
mod frame;
mod heartbeats;
mod journal;
mod limits;
mod moving;
mod name;
mod peers;
mod removal;
mod salvage;
mod stopped;
#[cfg(test)]
mod tests;

pub use self::directory::{LogDirectory, OpenedLogs};
pub use self::disk::LogDisk;
pub use self::frame::{FrameHeader, Greeting, LogFrame};
pub use self::heartbeats::{HostHeartbeats, HostTick};
pub use self::journal::SharedJournal;
pub use self::limits::{Pressure, on_grid};
pub use self::name::{InvalidName, LogName};
pub use self::peers::LogPeers;
pub(crate) use self::removal::note_changed_members;
pub use self::stopped::StoppedDirectory;
