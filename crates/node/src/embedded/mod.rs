//! Parts of a host of a cluster that do not depend on its state machines.
//!
//! `quorate-cluster` makes all decisions. `driver.rs` carries them out on a [`Host`](crate::Host),
//! for any `program.rs`: `Cluster`, or the key-value server, which keeps the catalog within a state
//! of its own and need not compile the rest.
#![cfg_attr(not(feature = "policy"), allow(dead_code, reason = "for `Cluster`"))]

pub(crate) mod copy;
mod disk_check;
pub(crate) mod driver;
mod end;
pub(crate) mod files;
pub(crate) mod folders;
pub(crate) mod program;

pub use self::copy::{OpenCopy, open_copy, state_of};
pub use self::driver::{Asker, Driver};
pub use self::end::ClusterEnd;
pub use self::files::Format;
pub use self::program::Program;
