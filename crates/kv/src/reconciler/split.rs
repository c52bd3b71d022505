//! Choice of the slot at which a shard is split.
//!
//! Only the hosts of a shard know its data. They report their choice, and the leader of the catalog
//! orders one split at a time.

use crate::store::Slots;

/// Last slots of a shard, which a split should copy. They are none if no split helps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Split {
    /// First slot of the new shard.
    pub start: u16,
    /// End of the shard's slots when they were measured. Each split lowers it.
    pub end: u16,
}

impl Split {
    /// Returns how many sixteenths of a shard of `bytes` a split should copy: eight, if they fit into
    /// this `room` in memory, and half as many after each of its `failures`.
    ///
    /// A smaller part fits where a half does not, and makes room once it has moved.
    pub fn sixteenths(bytes: u64, room: u64, failures: usize) -> u64 {
        // The new shard has each key in its log and in its store, and some in its queues.
        let fitting = room / 5 * 2 / (bytes / 16).max(1);
        fitting.clamp(1, 8 >> failures.min(3))
    }

    /// Chooses the split that comes closest to so many `sixteenths` of the bytes, given the `sizes`
    /// of the `slots`. `bytes_max` is the limit for a shard.
    pub fn choose(slots: Slots, sizes: &[u64], sixteenths: u64, bytes_max: u64) -> Self {
        let total: u64 = sizes.iter().sum();
        let wanted = total * sixteenths / 16;
        // Shards are never merged, so neither side may be nearly empty.
        let least = (wanted / 4).min(bytes_max / 2).max(1);
        let mut cuts = Vec::new();
        let mut above = total;
        for (slot, size) in (slots.start()..).zip(sizes) {
            if above.min(total - above) >= least {
                cuts.push((above.abs_diff(wanted), slot));
            }
            above -= size;
        }
        let best = cuts.iter().map(|(distance, _)| *distance).min();
        cuts.retain(|(distance, _)| Some(*distance) == best);
        // Both sides get half of the empty slots between them.
        let end = slots.end();
        let start = cuts.get(cuts.len() / 2).map_or(end, |(_, slot)| *slot);
        Self { start, end }
    }

    /// Returns `true` unless one slot has nearly all the data.
    pub const fn helps(self) -> bool {
        self.start < self.end
    }

    /// Returns the form in which it travels between hosts.
    pub fn to_hint(self) -> u32 {
        (u32::from(self.start) << 16) | u32::from(self.end)
    }

    /// Reads a hint. Returns `None` unless it was made for a shard with these slots.
    pub(super) fn from_hint(hint: u32, slots: Slots) -> Option<Self> {
        let start = (hint >> 16) as u16;
        let end = hint as u16;
        (slots.start() < start && end == slots.end()).then_some(Self { start, end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of the slots that stay, if the shard is split.
    fn kept(sizes: &[u64], failures: usize) -> Option<u16> {
        let slots = Slots::new(100, 100 + sizes.len() as u16);
        let sixteenths = Split::sixteenths(sizes.iter().sum(), u64::MAX, failures);
        let split = Split::choose(slots, sizes, sixteenths, 100);
        split.helps().then_some(split.start - 100)
    }

    #[test]
    fn a_split_halves_the_bytes_and_not_the_slots() {
        assert_eq!(kept(&[70, 10, 10, 10, 10, 10, 10, 10], 0), Some(1));
        assert_eq!(kept(&[0, 0, 0, 0, 0, 0, 70, 70], 0), Some(7));
        assert_eq!(kept(&[70, 0, 0, 0, 0, 0, 0, 70], 0), Some(4));
    }

    #[test]
    fn a_large_slot_is_parted_only_from_data_that_is_worth_a_shard() {
        for sizes in [&[0, 400, 0][..], &[9, 400, 9], &[400], &[0, 0]] {
            assert_eq!(kept(sizes, 0), None, "{sizes:?}");
        }
        assert_eq!(kept(&[9, 40_000, 30, 30], 0), Some(2));
    }

    #[test]
    fn each_failure_halves_the_part_down_to_a_sixteenth() {
        let all = [0, 1, 2, 3, 4].map(|failures| kept(&[10; 32], failures));
        assert_eq!(all, [16, 24, 28, 30, 30].map(Some));
    }

    #[test]
    fn the_part_fits_into_the_memory_that_is_left() {
        let all = [0, 800, 2000, 9000].map(|room| Split::sixteenths(1600, room, 0));
        assert_eq!(all, [1, 3, 8, 8]);
    }

    #[test]
    fn a_hint_from_before_a_split_does_not_count() {
        let split = Split { start: 3, end: 8 };
        assert_eq!(split.to_hint(), 0x0003_0008);
        assert_eq!(
            Split::from_hint(split.to_hint(), Slots::new(0, 8)),
            Some(split)
        );
        assert_eq!(Split::from_hint(split.to_hint(), Slots::new(0, 4)), None);
    }
}
