//! Limits of the host without Quorate, for comparison with its parts.

mod device;
mod disk;
mod limits;
mod machine;
mod relay;
mod tcp;
mod usage;

pub use self::device::{calm, written_below};
pub use self::disk::RawFile;
pub use self::limits::{LIMITS_TAKE, Limits, Waited};
pub use self::machine::{Machine, commit, date, load_average};
pub use self::relay::RawRelay;
pub use self::tcp::RawTcp;
pub use self::usage::{Cost, Usage, disk, memory};
