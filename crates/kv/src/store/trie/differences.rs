//! Differences between a map and an earlier clone. What both share is not read.

use std::cmp::Ordering;

use triomphe::Arc;

use super::{Branch, Entry, Iter, Node, SLOTS, Trie};

/// Receiver of the former and the present entry of a key. At least one is there.
type Found<'a> = dyn FnMut(Option<&Entry>, Option<&Entry>) + 'a;

impl Trie {
    /// Reports each key that was written since `former` was cloned.
    pub(crate) fn differences(&self, former: &Self, found: &mut Found<'_>) {
        of_branches(&former.root, &self.root, found);
    }
}

fn of_branches(former: &Arc<Branch>, present: &Arc<Branch>, found: &mut Found<'_>) {
    if Arc::ptr_eq(former, present) {
        return;
    }
    let begins = |branch: &Branch, slot: usize| branch.begins[slot / 64] >> (slot % 64) & 1 == 1;
    let common = (1..SLOTS).filter(|slot| begins(former, *slot) && begins(present, *slot));
    let ends = common.map(|slot| (former.index(slot), present.index(slot)));
    let mut from = (0, 0);
    for to in ends.chain([(former.children.len(), present.children.len())]) {
        match (
            &former.children[from.0..to.0],
            &present.children[from.1..to.1],
        ) {
            ([Node::Branch(one)], [Node::Branch(other)]) => of_branches(one, other, found),
            ([Node::Leaf(one)], [Node::Leaf(other)]) if Arc::ptr_eq(one, other) => {}
            (one, other) => of_entries(Iter::over(one), Iter::over(other), found),
        }
        from = to;
    }
}

fn of_entries(former: Iter<'_>, present: Iter<'_>, found: &mut Found<'_>) {
    let (mut former, mut present) = (former.peekable(), present.peekable());
    loop {
        let order = match (former.peek(), present.peek()) {
            (None, None) => return,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(one), Some(other)) => (one.0, one.1).cmp(&(other.0, other.1)),
        };
        let one = former.next_if(|_| order.is_le()).map(|it| it.2);
        let other = present.next_if(|_| order.is_ge()).map(|it| it.2);
        if !one
            .zip(other)
            .is_some_and(|(one, other)| one.is_same(other))
        {
            found(one, other);
        }
    }
}
