//! Reading of all entries, for a snapshot.

use std::vec;

use triomphe::Arc;

use super::{Leaf, Node, Trie};
use crate::store::entry::Entry;
use crate::store::read_ahead::read_ahead;

/// Reader of a map that frees what it has read, if nobody else uses it.
///
/// Entries are scattered over the memory. So it asks for each level of the next leaves one leaf before it needs it.
pub(crate) struct Consumer {
    above: Vec<vec::IntoIter<Node>>,
    /// The present leaf and the next ones. `None` before the first and behind the last.
    leaves: [Option<Arc<Leaf>>; 4],
    /// Index of the next entry in the present leaf.
    at: usize,
}

impl Consumer {
    pub(crate) fn new(trie: Trie) -> Self {
        let root = Arc::unwrap_or_clone(trie.root);
        let mut this = Self {
            above: vec![root.children.into_iter()],
            leaves: Default::default(),
            at: 0,
        };
        for _ in 0..this.leaves.len() {
            this.shift();
        }
        this
    }

    /// Returns the next key and its entry.
    pub(crate) fn peek(&mut self) -> Option<(&[u8], &Entry)> {
        while self.at == self.leaves[0].as_ref()?.items.len() {
            self.shift();
        }
        let item = &self.leaves[0].as_ref()?.items[self.at];
        Some((item.key(), item))
    }

    /// Goes on behind the entry that [`peek`](Self::peek) has returned.
    pub(crate) const fn advance(&mut self) {
        self.at += 1;
    }

    /// Makes the next leaf the present one.
    fn shift(&mut self) {
        (self.leaves[0], self.at) = (self.next_leaf(), 0);
        self.leaves.rotate_left(1);
        let [_, first, second, third] = &self.leaves;
        if let Some(leaf) = first {
            leaf.items.iter().for_each(Entry::read_content_ahead);
        }
        if let Some(leaf) = second {
            leaf.items.iter().for_each(Entry::read_ahead);
        }
        if let Some(leaf) = third {
            read_ahead(&leaf.hashes);
            read_ahead(&leaf.items);
        }
    }

    fn next_leaf(&mut self) -> Option<Arc<Leaf>> {
        loop {
            match self.above.last_mut()?.next() {
                Some(Node::Leaf(leaf)) => return Some(leaf),
                Some(Node::Branch(inner)) => {
                    let inner = Arc::unwrap_or_clone(inner);
                    self.above.push(inner.children.into_iter());
                }
                None => drop(self.above.pop()),
            }
        }
    }
}
