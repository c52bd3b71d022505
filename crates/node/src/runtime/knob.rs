//! Sizes and limits that a simulation may lower, so that little data meets them.

/// A size or a limit. Any value from `least` on has to be safe, and to let the cluster make progress.
#[derive(Clone, Copy)]
#[cfg_attr(
    not(feature = "simulation"),
    allow(dead_code, reason = "for simulations")
)]
pub struct Knob {
    /// Names it in the report of a failure. Knobs with one name have one value.
    pub(crate) name: &'static str,
    /// The value that users get.
    pub usual: usize,
    pub(crate) least: usize,
}

impl Knob {
    /// Creates a limit that has the value `usual`, and that a simulation may lower to `least`.
    pub const fn new(name: &'static str, usual: usize, least: usize) -> Self {
        Self { name, usual, least }
    }

    /// Returns its value, which stays the same within a process and within a simulated run.
    #[inline]
    pub fn get(self) -> usize {
        #[cfg(feature = "simulation")]
        if let Some(record) = super::simulated::Record::current() {
            return record.value_of(self);
        }
        self.usual
    }

    /// Returns the same value as [`Self::get`].
    #[inline]
    pub fn get_u64(self) -> u64 {
        self.get() as u64
    }
}
