//! Reports: text on the terminal, and pages.

pub(crate) mod console;
pub(crate) mod numbers;
#[cfg(feature = "compare")]
pub(crate) mod page;
pub(crate) mod plot;
pub(crate) mod samples;
