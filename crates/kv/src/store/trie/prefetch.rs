//! Reading of many entries at once.

use smallvec::SmallVec;
use triomphe::Arc;

use super::{Branch, Leaf, Node, SLOTS, Trie, slot};
use crate::store::entry::Entry;
use crate::store::read_ahead::read_ahead;

impl Trie {
    /// Reads the entries of some hashes, and what is on the way to them, into the processor's caches.
    ///
    /// All are read at the same time. Looked up one after the other, each would wait for the memory of its own.
    pub(crate) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        let mut ways: SmallVec<(u64, &Branch), 16> =
            hashes.map(|hash| (hash, &*self.root)).collect();
        let mut leaves = SmallVec::<(u64, &Arc<Leaf>), 16>::new();
        let mut depth = 0;
        while !ways.is_empty() {
            for (hash, branch) in &ways {
                read_ahead(branch.child(slot(*hash, depth)));
            }
            ways.retain_mut(|(hash, branch)| match branch.child(slot(*hash, depth)) {
                Node::Branch(inner) => {
                    read_ahead(&inner.begins[SLOTS / 64 - 1]);
                    read_ahead(&inner.children);
                    *branch = inner;
                    true
                }
                Node::Leaf(leaf) => {
                    read_ahead(&leaf.hashes);
                    read_ahead(&leaf.items);
                    leaves.push((*hash, leaf));
                    false
                }
            });
            depth += 1;
        }
        for (_, leaf) in &leaves {
            // The others are in the lines that are on the way.
            leaf.hashes.iter().skip(6).step_by(8).for_each(read_ahead);
            leaf.items.iter().skip(6).step_by(8).for_each(read_ahead);
        }
        let mut entries = SmallVec::<_, 16>::new();
        for (hash, leaf) in leaves {
            if !leaf.is_unique() {
                // A snapshot shares the leaf, so a write copies it and counts a reference in each entry.
                leaf.items.iter().for_each(Entry::read_ahead);
            }
            if let Ok(at) = leaf.hashes.binary_search(&hash) {
                leaf.items[at].read_ahead();
                entries.push(&leaf.items[at]);
            }
        }
        // A write takes the former value out of the digest.
        for entry in entries {
            entry.read_content_ahead();
        }
    }
}
