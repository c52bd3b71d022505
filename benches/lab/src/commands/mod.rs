//! The commands.

pub(crate) mod cluster;
#[cfg(feature = "compare")]
pub(crate) mod compare;
pub(crate) mod demo;
#[cfg(all(feature = "compare", target_os = "linux"))]
pub(crate) mod overload;
#[cfg(feature = "soak")]
pub(crate) mod soak;
