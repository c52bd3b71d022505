//! Persistent map from keys to entries, in the order of the keys' hashes.
//!
//! A clone takes constant time and shares everything. Whoever writes first copies only the leaf and the branches above it.
//!
//! A branch divides its range of hashes into 256 slots. Each child covers one or more neighbouring slots. It is a leaf, or, for a
//! single slot, another branch. A full leaf is divided in halves. Hashes are as good as random, so the tree is flat: with a hundred
//! million keys, a search reads three branches and a leaf.

pub(super) mod consumer;
mod differences;
mod prefetch;

use std::fmt;
use std::slice;

use smallvec::SmallVec;
use triomphe::Arc;

use super::entry::Entry;

/// Number of entries from which on a leaf is divided. A leaf then takes 320 bytes, which allocators waste little of.
const LEAF_MAX: usize = 18;
/// Bits of the hash that choose a slot.
const SLOT_BITS: u32 = 8;
const SLOTS: usize = 1 << SLOT_BITS;
/// Depth of the branches that use the last bits of the hash. Leaves there are never divided.
const DEPTH_MAX: u32 = u64::BITS / SLOT_BITS - 1;

/// Persistent map of entries.
#[derive(Clone, Default)]
pub(crate) struct Trie {
    root: Arc<Branch>,
    len: usize,
}

#[derive(Clone)]
enum Node {
    Leaf(Arc<Leaf>),
    Branch(Arc<Branch>),
}

/// Inner node. Never empty.
#[derive(Clone)]
struct Branch {
    /// Bit for each slot at which a child begins. The first is always set.
    begins: [u64; SLOTS / 64],
    children: Vec<Node>,
}

/// Entries in the order of their hashes, and of their keys if the hashes are equal.
#[derive(Clone, Default)]
struct Leaf {
    hashes: SmallVec<u64, LEAF_MAX>,
    items: SmallVec<Entry, LEAF_MAX>,
}

/// Child of a branch: its index, and the slots that it covers.
#[derive(Clone, Copy)]
struct Place {
    index: usize,
    from: usize,
    to: usize,
}

/// Returns the slot of a hash in a branch at this depth.
const fn slot(hash: u64, depth: u32) -> usize {
    (hash >> (u64::BITS - SLOT_BITS * (depth + 1))) as usize % SLOTS
}

impl Default for Branch {
    fn default() -> Self {
        Self::over(Node::Leaf(Arc::default()))
    }
}

impl Branch {
    /// Creates a branch with one child, which covers all slots.
    fn over(child: Node) -> Self {
        let mut begins = [0; SLOTS / 64];
        begins[0] = 1;
        Self {
            begins,
            children: vec![child],
        }
    }

    /// Returns the index of the child that covers a slot.
    fn index(&self, slot: usize) -> usize {
        // Upper branches are full.
        if self.children.len() == SLOTS {
            return slot;
        }
        let upto = self.begins[slot / 64] & (u64::MAX >> (63 - slot % 64));
        let before = self.begins[..slot / 64].iter();
        let before: u32 = before.map(|word| word.count_ones()).sum();
        (before + upto.count_ones()) as usize - 1
    }

    /// Returns the child that covers a slot.
    fn child(&self, slot: usize) -> &Node {
        &self.children[self.index(slot)]
    }

    /// Finds the child that covers a slot.
    fn place(&self, slot: usize) -> Place {
        let (word, bit) = (slot / 64, slot % 64);
        let upto = self.begins[word] & (u64::MAX >> (63 - bit));
        let index = self.index(slot);
        let from = if upto == 0 {
            let last = self.begins[..word].iter().rposition(|word| *word != 0);
            let last = last.expect("the first slot begins a child");
            last * 64 + 63 - self.begins[last].leading_zeros() as usize
        } else {
            word * 64 + 63 - upto.leading_zeros() as usize
        };
        let to = if bit == 63 {
            0
        } else {
            self.begins[word] & (u64::MAX << (bit + 1))
        };
        let next = if to == 0 {
            let next = self.begins[word + 1..].iter().position(|word| *word != 0);
            next.map(|next| {
                let next = word + 1 + next;
                next * 64 + self.begins[next].trailing_zeros() as usize
            })
        } else {
            Some(word * 64 + to.trailing_zeros() as usize)
        };
        Place {
            index,
            from,
            to: next.unwrap_or(SLOTS),
        }
    }

    /// Returns `true` if the leaf at `index` has no room for a key that it does not hold yet.
    fn is_full(&self, index: usize, (hash, key): (u64, &[u8])) -> bool {
        match &self.children[index] {
            Node::Leaf(leaf) => leaf.items.len() >= LEAF_MAX && leaf.find(hash, key).is_err(),
            Node::Branch(_) => false,
        }
    }

    /// Divides the full leaf at `place`: in halves, or by the next bits of the hash.
    fn divide(&mut self, place: Place, depth: u32) {
        let Place { index, from, to } = place;
        if to - from == 1 {
            let leaf = self.children[index].clone();
            self.children[index] = Node::Branch(Arc::new(Self::over(leaf)));
            return;
        }
        let Node::Leaf(leaf) = &mut self.children[index] else {
            unreachable!("only leaves are divided");
        };
        let middle = usize::midpoint(from, to);
        let leaf = Arc::make_mut(leaf);
        let at = leaf
            .hashes
            .partition_point(|hash| slot(*hash, depth) < middle);
        let upper = Leaf {
            hashes: leaf.hashes.drain(at..).collect(),
            items: leaf.items.drain(at..).collect(),
        };
        self.begins[middle / 64] |= 1 << (middle % 64);
        self.children.insert(index + 1, Node::Leaf(Arc::new(upper)));
    }

    /// Joins the leaf at `place` with its other half, as long as both together are at most half full.
    fn join(&mut self, mut place: Place) {
        loop {
            let size = place.to - place.from;
            if size == SLOTS {
                return;
            }
            let other = self.place(place.from ^ size);
            let (lower, upper) = if other.from < place.from {
                (other, place)
            } else {
                (place, other)
            };
            let (Node::Leaf(first), Node::Leaf(second)) =
                (&self.children[lower.index], &self.children[upper.index])
            else {
                return;
            };
            let len = first.items.len() + second.items.len();
            if other.to - other.from != size || len > LEAF_MAX / 2 {
                return;
            }
            let Node::Leaf(second) = self.children.remove(upper.index) else {
                unreachable!("both are leaves");
            };
            let Node::Leaf(first) = &mut self.children[lower.index] else {
                unreachable!("both are leaves");
            };
            let (first, second) = (Arc::make_mut(first), Arc::unwrap_or_clone(second));
            first.hashes.extend(second.hashes);
            first.items.extend(second.items);
            self.begins[upper.from / 64] &= !(1 << (upper.from % 64));
            place = Place {
                index: lower.index,
                from: lower.from,
                to: upper.to,
            };
        }
    }
}

impl Leaf {
    /// Returns the index of a key, or that at which to insert it.
    fn find(&self, hash: u64, key: &[u8]) -> Result<usize, usize> {
        let from = self.hashes.partition_point(|other| *other < hash);
        let equal = self.hashes[from..].partition_point(|other| *other == hash);
        let found = self.items[from..from + equal].binary_search_by(|item| item.key().cmp(key));
        found.map(|at| from + at).map_err(|at| from + at)
    }

    /// Sets the entry of a key and returns the former one.
    fn insert(&mut self, hash: u64, entry: Entry) -> Option<Entry> {
        match self.find(hash, entry.key()) {
            Ok(at) => Some(std::mem::replace(&mut self.items[at], entry)),
            Err(at) => {
                self.hashes.insert(at, hash);
                self.items.insert(at, entry);
                None
            }
        }
    }
}

impl Trie {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, hash: u64, key: &[u8]) -> Option<&Entry> {
        let (mut branch, mut depth) = (&self.root, 0);
        loop {
            match branch.child(slot(hash, depth)) {
                Node::Branch(inner) => (branch, depth) = (inner, depth + 1),
                Node::Leaf(leaf) => {
                    let at = leaf.find(hash, key).ok()?;
                    return Some(&leaf.items[at]);
                }
            }
        }
    }

    /// Sets the entry of a key and returns the former one.
    pub(crate) fn insert(&mut self, hash: u64, entry: Entry) -> Option<Entry> {
        let (mut branch, mut depth) = (&mut self.root, 0);
        loop {
            let inner = Arc::make_mut(branch);
            let slot = slot(hash, depth);
            let mut index = inner.index(slot);
            while depth < DEPTH_MAX && inner.is_full(index, (hash, entry.key())) {
                inner.divide(inner.place(slot), depth);
                index = inner.index(slot);
            }
            match &mut inner.children[index] {
                Node::Branch(next) => (branch, depth) = (next, depth + 1),
                Node::Leaf(leaf) => {
                    let former = Arc::make_mut(leaf).insert(hash, entry);
                    self.len += usize::from(former.is_none());
                    return former;
                }
            }
        }
    }

    /// Changes the entry of a key. Returns `None` if there is none.
    pub(crate) fn change<R>(
        &mut self,
        hash: u64,
        key: &[u8],
        with: impl FnOnce(&mut Entry) -> R,
    ) -> Option<R> {
        // An absent key must not cost a copy of what is shared.
        self.get(hash, key)?;
        let (mut branch, mut depth) = (&mut self.root, 0);
        loop {
            let inner = Arc::make_mut(branch);
            let place = inner.place(slot(hash, depth));
            match &mut inner.children[place.index] {
                Node::Branch(next) => (branch, depth) = (next, depth + 1),
                Node::Leaf(leaf) => {
                    let at = leaf.find(hash, key).ok()?;
                    return Some(with(&mut Arc::make_mut(leaf).items[at]));
                }
            }
        }
    }

    /// Removes a key and returns its entry.
    pub(crate) fn remove(&mut self, hash: u64, key: &[u8]) -> Option<Entry> {
        self.get(hash, key)?;
        let entry = remove(Arc::make_mut(&mut self.root), 0, (hash, key))?;
        self.len -= 1;
        Some(entry)
    }

    /// Returns the entries with their hashes and keys, from `hash` on.
    pub(crate) fn iter_from(&self, hash: u64) -> Iter<'_> {
        let mut iter = Iter::over(&[]);
        let (mut branch, mut depth) = (&self.root, 0);
        loop {
            let place = branch.place(slot(hash, depth));
            iter.above.push(branch.children[place.index + 1..].iter());
            match &branch.children[place.index] {
                Node::Branch(inner) => (branch, depth) = (inner, depth + 1),
                Node::Leaf(leaf) => {
                    let at = leaf.hashes.partition_point(|other| *other < hash);
                    iter.leaf = leaf.hashes[at..].iter().zip(leaf.items[at..].iter());
                    return iter;
                }
            }
        }
    }

    /// Returns all entries with their hashes and keys.
    pub(crate) fn iter(&self) -> Iter<'_> {
        self.iter_from(0)
    }
}

/// Removes a key below `branch`.
fn remove(branch: &mut Branch, depth: u32, (hash, key): (u64, &[u8])) -> Option<Entry> {
    let place = branch.place(slot(hash, depth));
    match &mut branch.children[place.index] {
        Node::Leaf(leaf) => {
            let at = leaf.find(hash, key).ok()?;
            let leaf = Arc::make_mut(leaf);
            leaf.hashes.remove(at);
            let item = leaf.items.remove(at);
            branch.join(place);
            Some(item)
        }
        Node::Branch(inner) => {
            let inner = Arc::make_mut(inner);
            let item = remove(inner, depth + 1, (hash, key));
            if let [Node::Leaf(last)] = &inner.children[..]
                && last.items.len() <= LEAF_MAX / 2
            {
                branch.children[place.index] = Node::Leaf(last.clone());
                branch.join(place);
            }
            item
        }
    }
}

impl fmt::Debug for Trie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Trie({} keys)", self.len)
    }
}

/// Iterator over entries with their hashes and keys.
pub(crate) struct Iter<'a> {
    /// Remaining children of the branches above, the root first.
    above: SmallVec<slice::Iter<'a, Node>, 4>,
    leaf: std::iter::Zip<slice::Iter<'a, u64>, slice::Iter<'a, Entry>>,
}

impl<'a> Iter<'a> {
    /// Returns the entries below these nodes.
    fn over(nodes: &'a [Node]) -> Self {
        Self {
            above: [nodes.iter()].into_iter().collect(),
            leaf: [].iter().zip([].iter()),
        }
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = (u64, &'a [u8], &'a Entry);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((hash, item)) = self.leaf.next() {
                return Some((*hash, item.key(), item));
            }
            match self.above.last_mut()?.next() {
                Some(Node::Leaf(leaf)) => self.leaf = leaf.hashes.iter().zip(leaf.items.iter()),
                Some(Node::Branch(inner)) => self.above.push(inner.children.iter()),
                None => drop(self.above.pop()),
            }
        }
    }
}

#[cfg(test)]
mod tests;
