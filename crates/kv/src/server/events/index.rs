//! Subscriptions, arranged so that an event is only compared with those that may concern it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;

use super::listener::Listener;
use crate::server::commands::subscription::{Topic, database_of};
use crate::store::Matcher;

/// Longest anchor, in bytes.
const ANCHOR_MAX: usize = 32;
/// Steps that a pattern may take for a channel, beyond those that its length allows.
const STEPS: u64 = 1 << 16;
/// Last message to a client with such a pattern.
const COSTLY: &str = "ERR a pattern takes too long to match, and the connection is closed";

/// Subscribers by their ids, each with the number of the first piece of changes that is for it.
type Subscribers = HashMap<u64, (Arc<Listener>, u64)>;

type Patterns = HashMap<Arc<[u8]>, Subscribers>;

/// All subscriptions of a server.
#[derive(Debug, Default)]
pub(super) struct Index {
    channels: HashMap<Bytes, Subscribers>,
    /// Patterns by their [`anchor`], and anchors by their length.
    patterns: BTreeMap<usize, HashMap<Vec<u8>, Patterns>>,
    /// Number of subscriptions that events of keys may concern.
    about_keys: usize,
}

/// Returns bytes that occur in every channel which matches `pattern`, and in as few others as
/// possible.
fn anchor(pattern: &[u8]) -> &[u8] {
    let mut plain = pattern.split(|byte| matches!(byte, b'[' | b'\\'));
    let literals = plain
        .next()
        .unwrap_or_default()
        .split(|byte| matches!(byte, b'*' | b'?'));
    // All channels of keys begin alike, which sets no pattern apart.
    let own = |literal: &&[u8]| {
        let shared = ["__keyspace@0__:", "__keyevent@0__:"]
            .into_iter()
            .flat_map(|header| {
                let rests = (0..header.len()).map(|from| &header.as_bytes()[from..]);
                rests.filter(|rest| literal.starts_with(rest) || rest.starts_with(literal))
            });
        literal
            .len()
            .saturating_sub(shared.map(<[u8]>::len).max().unwrap_or(0))
    };
    let best = literals.max_by_key(own).unwrap_or_default();
    &best[best.len().saturating_sub(ANCHOR_MAX)..]
}

impl Index {
    pub(super) const fn is_about_keys(&self) -> bool {
        self.about_keys > 0
    }

    /// Adds a subscription that the listener does not have yet.
    pub(super) fn add(&mut self, topic: Topic, name: &Bytes, listener: &Arc<Listener>, from: u64) {
        self.about_keys += usize::from(topic == Topic::Pattern || database_of(name).is_some());
        let subscribers = match topic {
            Topic::Channel => self.channels.entry(name.clone()).or_default(),
            Topic::Pattern => {
                let anchor = anchor(name);
                let anchors = self.patterns.entry(anchor.len()).or_default();
                let patterns = anchors.entry(anchor.to_vec()).or_default();
                patterns.entry(name[..].into()).or_default()
            }
        };
        subscribers.insert(listener.id, (Arc::clone(listener), from));
    }

    /// Removes a subscription that the listener has.
    pub(super) fn remove(&mut self, topic: Topic, name: &[u8], id: u64) -> Option<()> {
        self.about_keys -= usize::from(topic == Topic::Pattern || database_of(name).is_some());
        let leaves_none = |all: &mut Subscribers| all.remove(&id).filter(|_| all.is_empty());
        if topic == Topic::Channel {
            leaves_none(self.channels.get_mut(name)?)?;
            return self.channels.remove(name).map(drop);
        }
        let anchor = anchor(name);
        let anchors = self.patterns.get_mut(&anchor.len())?;
        let patterns = anchors.get_mut(anchor)?;
        leaves_none(patterns.get_mut(name)?)?;
        patterns.remove(name).filter(|_| patterns.is_empty())?;
        anchors.remove(anchor).filter(|_| anchors.is_empty())?;
        self.patterns.remove(&anchor.len()).map(drop)
    }

    /// Returns all subscribers, each once for each subscription, with its first piece.
    pub(super) fn all(&self) -> impl Iterator<Item = &(Arc<Listener>, u64)> {
        let patterns = self.patterns.values().flat_map(HashMap::values);
        let all = self
            .channels
            .values()
            .chain(patterns.flat_map(HashMap::values));
        all.flat_map(HashMap::values)
    }

    /// Returns the patterns that may match a channel.
    fn candidates(&self, channel: &[u8]) -> Vec<(&Arc<[u8]>, &Subscribers)> {
        let mut found = Vec::new();
        for (len, anchors) in self.patterns.range(..=channel.len()) {
            let starts = 0..=if *len == 0 { 0 } else { channel.len() - len };
            found.extend(starts.filter_map(|start| anchors.get(&channel[start..start + len])));
        }
        // An anchor may occur several times.
        found.sort_unstable_by_key(|patterns| std::ptr::from_ref(*patterns));
        found.dedup_by_key(|patterns| std::ptr::from_ref(*patterns));
        found.into_iter().flatten().collect()
    }

    /// Calls `tell` for each subscription to `channel` that began by this piece of changes, with
    /// its pattern if it has one.
    pub(super) fn find(
        &self,
        channel: &[u8],
        piece: u64,
        mut tell: impl FnMut(&Arc<Listener>, Option<&Arc<[u8]>>),
    ) {
        let mut tell_all = |subscribers: &Subscribers, pattern| {
            let subscribers = subscribers.values().filter(|(_, from)| *from <= piece);
            subscribers.for_each(|(listener, _)| tell(listener, pattern));
        };
        if let Some(subscribers) = self.channels.get(channel) {
            tell_all(subscribers, None);
        }
        for (pattern, subscribers) in self.candidates(channel) {
            let mut matcher = Matcher::new(STEPS);
            if matcher.matches(pattern, channel) {
                tell_all(subscribers, Some(pattern));
            } else if matcher.has_given_up() {
                for (listener, _) in subscribers.values() {
                    listener.end(COSTLY);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::events::Audience;

    #[test]
    fn an_event_is_compared_only_with_patterns_that_name_a_part_of_its_key() {
        let (mut index, listener) = (
            Index::default(),
            Arc::new(Listener::new(1, Audience::default(), Arc::default())),
        );
        let forms = [
            "__keyspace@0__:job:#:*",
            "__keyspace@*__:job:#:*",
            "__key*__:*:#:state",
            "*:job:#:[s]tate",
        ];
        let patterns = (0..500).flat_map(|n| forms.map(|form| form.replace('#', &n.to_string())));
        let patterns: Vec<_> = patterns.chain(["*".into()]).map(Bytes::from).collect();
        for pattern in &patterns {
            index.add(Topic::Pattern, pattern, &listener, 0);
        }
        assert_eq!(index.candidates(b"__keyspace@0__:other").len(), 1);
        let (channel, mut told) = (b"__keyspace@0__:job:77:state", 0);
        index.find(channel, 0, |_, _| told += 1);
        assert_eq!((index.candidates(channel).len(), told), (5, 5));
        for pattern in &patterns {
            index.remove(Topic::Pattern, pattern, 1);
        }
        assert!(index.patterns.is_empty() && !index.is_about_keys());
    }
}
