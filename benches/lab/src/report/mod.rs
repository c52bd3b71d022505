//! Reports: text on the terminal, and pages.

#[cfg(feature = "compare")]
pub(crate) mod chart;
pub(crate) mod console;
pub(crate) mod numbers;
#[cfg(feature = "compare")]
pub(crate) mod page;
pub(crate) mod plot;
pub(crate) mod samples;
pub(crate) mod scale;
