//! The commands.

pub(crate) mod cluster;
#[cfg(feature = "compare")]
pub(crate) mod compare;
pub(crate) mod demo;
#[cfg(feature = "soak")]
pub(crate) mod soak;
