//! Sorting and collecting for cold code, with little machine code for each use.
//!
//! The sorts of the standard library are compiled to about 9 kB for each type and closure. `collect`
//! contains one, too, if it makes a `BTreeMap` or a `BTreeSet`.

use alloc::vec::Vec;
use core::cmp::Ordering;

/// Stable sorts that share one body for all types.
pub trait SharedSort<T> {
    /// Sorts as `sort_by` does.
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts as `sort_by_key` does.
    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|one, other| key(one).cmp(&key(other)));
    }

    /// Sorts as `sort` does.
    fn order(&mut self)
    where
        T: Ord,
    {
        self.order_by(T::cmp);
    }
}

impl<T> SharedSort<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = sorting_swaps(self.len(), &mut |one, other| {
            compare(&self[one], &self[other])
        });
        for (one, other) in swaps {
            self.swap(one, other);
        }
    }
}

/// Returns the swaps that sort `count` items, given the comparison of two by their indexes.
fn sorting_swaps(
    count: usize,
    compare: &mut dyn FnMut(usize, usize) -> Ordering,
) -> Vec<(usize, usize)> {
    let mut swaps = Vec::new();
    if (1..count).all(|at| compare(at - 1, at).is_le()) {
        return swaps;
    }
    let mut sources: Vec<_> = (0..count).collect();
    sources.sort_by(|one, other| compare(*one, *other));
    for start in 0..count {
        // The item at `start` travels along its cycle, and each swap puts another in its place.
        let mut at = start;
        loop {
            let source = core::mem::replace(&mut sources[at], at);
            if source == start {
                break;
            }
            swaps.push((at, source));
            at = source;
        }
    }
    swaps
}

/// Collecting without a sort.
pub trait CollectTree: Iterator + Sized {
    /// Makes a `BTreeMap` or a `BTreeSet` by inserting the items one by one.
    fn collect_tree<C: Default + Extend<Self::Item>>(self) -> C {
        let mut tree = C::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}

#[test]
fn the_order_is_that_of_a_stable_sort() {
    let mut rng = crate::Rng::new(1);
    for count in (0..40).cycle().take(400) {
        let mut ordered: Vec<_> = (0..count).map(|at| (rng.below(9), at)).collect();
        let mut sorted = ordered.clone();
        ordered.order_by_key(|(key, _)| *key);
        sorted.sort_by_key(|(key, _)| *key);
        assert_eq!(ordered, sorted);
    }
}
