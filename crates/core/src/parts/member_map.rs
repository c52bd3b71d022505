//! Map with one value for each of a few members.

use alloc::vec::Vec;
use core::fmt::{self, Debug};

use crate::NodeId;

/// Values by the ids of members, in the order of these ids.
///
/// A `BTreeMap` is compiled to about 10 kB for each type of value, and is slower with so few keys.
#[derive(Clone, PartialEq, Eq)]
pub struct MemberMap<V>(Vec<(NodeId, V)>);

impl<V> MemberMap<V> {
    /// Creates an empty map.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Returns the index of a member, or the one that it would get.
    fn find(&self, id: NodeId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&id, |(id, _)| *id)
    }

    /// Returns the value of a member.
    pub fn get(&self, id: &NodeId) -> Option<&V> {
        self.find(*id).ok().map(|at| &self.0[at].1)
    }

    /// Returns the value of a member, for a change.
    pub fn get_mut(&mut self, id: &NodeId) -> Option<&mut V> {
        self.find(*id).ok().map(|at| &mut self.0[at].1)
    }

    /// Returns `true` if a member has a value.
    pub fn contains_key(&self, id: &NodeId) -> bool {
        self.find(*id).is_ok()
    }

    /// Returns the value of a member, which gets a `new` one if it has none.
    pub fn get_or_insert_with(&mut self, id: NodeId, new: impl FnOnce() -> V) -> &mut V {
        let at = self.find(id).unwrap_or_else(|at| {
            self.0.insert(at, (id, new()));
            at
        });
        &mut self.0[at].1
    }

    /// Does the same with the default as the new value.
    pub fn get_or_default(&mut self, id: NodeId) -> &mut V
    where
        V: Default,
    {
        self.get_or_insert_with(id, V::default)
    }

    /// Sets the value of a member, and returns its former one.
    pub fn insert(&mut self, id: NodeId, value: V) -> Option<V> {
        match self.find(id) {
            Ok(at) => Some(core::mem::replace(&mut self.0[at].1, value)),
            Err(at) => {
                self.0.insert(at, (id, value));
                None
            }
        }
    }

    /// Removes and returns the value of a member.
    pub fn remove(&mut self, id: &NodeId) -> Option<V> {
        self.find(*id).ok().map(|at| self.0.remove(at).1)
    }

    /// Removes the members for which `keep` returns `false`.
    pub fn retain(&mut self, mut keep: impl FnMut(&NodeId, &mut V) -> bool) {
        self.0.retain_mut(|(id, value)| keep(id, value));
    }

    /// Removes all members.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns the number of members.
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns `true` if there is no member.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the members with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, &V)> + Clone {
        self.0.iter().map(|(id, value)| (id, value))
    }

    /// Returns the members with their values, for changes.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&NodeId, &mut V)> {
        self.0.iter_mut().map(|(id, value)| (&*id, value))
    }

    /// Returns the members.
    pub fn keys(&self) -> impl Iterator<Item = &NodeId> + Clone {
        self.0.iter().map(|(id, _)| id)
    }

    /// Returns the values.
    pub fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.0.iter().map(|(_, value)| value)
    }

    /// Returns the values, for changes.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }
}

impl<V> Default for MemberMap<V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<V> IntoIterator for MemberMap<V> {
    type Item = (NodeId, V);
    type IntoIter = alloc::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<V: Debug> Debug for MemberMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[test]
fn it_behaves_as_a_tree_does() {
    let mut map = MemberMap::new();
    let mut tree = alloc::collections::BTreeMap::new();
    let mut rng = crate::Rng::new(1);
    for value in 0..2000 {
        let id = NodeId(rng.below(12));
        match rng.below(3) {
            0 => assert_eq!(map.insert(id, value), tree.insert(id, value)),
            1 => assert_eq!(map.remove(&id), tree.remove(&id)),
            _ => assert_eq!(map.get_or_default(id), tree.entry(id).or_default()),
        }
        assert_eq!(map.get(&id), tree.get(&id));
        assert!(map.iter().eq(&tree));
    }
}
