//! `SUBSCRIBE`, `PSUBSCRIBE`, `UNSUBSCRIBE` and `PUNSUBSCRIBE`: channels, parsing and confirmation.

use bytes::Bytes;

use super::answer::Answer;
use super::arguments::Arguments;
use super::{Alone, Parsed, Request};
use crate::store::{parse_integer, slot_of};

/// Channels with the events of one key.
pub(crate) const KEYSPACE: &str = "__keyspace@";
/// Channels with the keys of one event.
pub(crate) const KEYEVENT: &str = "__keyevent@";
/// Text between the number of the database and the key or the event.
pub(crate) const AFTER_DATABASE: &str = "__:";

/// Kind of the name in a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    Channel,
    Pattern,
}

/// Returns the database whose events of keys are told on this channel.
pub(crate) fn database_of(channel: &[u8]) -> Option<u16> {
    let mut headers = [KEYSPACE, KEYEVENT].into_iter();
    let rest = headers.find_map(|header| channel.strip_prefix(header.as_bytes()))?;
    let (number, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'_')?);
    let number = u16::try_from(parse_integer(number)?).ok();
    number.filter(|_| rest.starts_with(AFTER_DATABASE.as_bytes()))
}

/// Returns the slot of all keys whose events a channel or a pattern gets, if they have only one.
pub(crate) fn slot_of_events(topic: Topic, name: &[u8]) -> Option<u16> {
    database_of(name)?;
    let rest = name.strip_prefix(KEYSPACE.as_bytes())?;
    let key = &rest[rest.iter().position(|byte| *byte == b':')? + 1..];
    let special = key.iter().position(|byte| b"*?[\\".contains(byte));
    let Some(end) = special.filter(|_| topic == Topic::Pattern) else {
        return Some(slot_of(key));
    };
    // A hash tag in the plain beginning of a pattern decides the slot.
    let tag = &key[key[..end].iter().position(|byte| *byte == b'{')? + 1..end];
    let length = tag.iter().position(|byte| *byte == b'}')?;
    (length > 0).then(|| slot_of(&key[..end]))
}

/// One of these commands.
#[derive(Debug)]
pub(crate) struct Subscription {
    name: &'static str,
    pub(crate) topic: Topic,
    /// `true` if this ends subscriptions.
    pub(crate) ends: bool,
    pub(crate) channels: Vec<Bytes>,
}

/// Answer to `PUBLISH`.
pub(crate) const NO_PUBLISH: &str = "PUBLISH is not offered: members pass on no messages. Clients learn of changes to keys, \
                                     see SUBSCRIBE __keyspace@0__:KEY";

pub(super) fn subscribe(a: &Arguments<'_>, topic: Topic) -> Parsed {
    // Clients of `SENTINEL` subscribe to its events, which begin with `+` or `-`.
    let is_silent =
        |name: &&Bytes| database_of(name).is_none() && !matches!(name.first(), Some(b'+' | b'-'));
    if let (Topic::Channel, Some(name)) = (topic, a.iter().find(is_silent)) {
        let name = name[..name.len().min(64)].escape_ascii();
        return Ok(Request::Unfit(Answer::err(format_args!(
            "nothing is ever said on '{name}': there are only __keyspace@0__:KEY and __keyevent@0__:EVENT"
        ))));
    }
    Subscription::parse(a, topic, false)
}

pub(super) fn unsubscribe(a: &Arguments<'_>, topic: Topic) -> Parsed {
    Subscription::parse(a, topic, true)
}

impl Subscription {
    #[allow(clippy::unnecessary_wraps, reason = "the result of a parser")]
    fn parse(a: &Arguments<'_>, topic: Topic, ends: bool) -> Parsed {
        Ok(Request::Alone(Alone::Subscribe(Self {
            name: a.spec.name,
            topic,
            ends,
            channels: a.iter().map(|it| Bytes::copy_from_slice(it)).collect(),
        })))
    }

    pub(crate) fn confirm(&self, channel: Option<Bytes>, count: usize) -> Answer {
        Answer::Push(vec![
            Answer::text(self.name),
            channel.map_or(Answer::Nil, Answer::Bulk),
            Answer::count(count as u64),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_or_a_hash_tag_fixes_the_slot_of_a_subscription() {
        for (topic, name, key) in [
            (Topic::Channel, "__keyspace@1__:a:*", Some("a:*")),
            (Topic::Channel, "__keyevent@1__:del", None),
            (Topic::Pattern, "__keyspace@1__:a", Some("a")),
            (Topic::Pattern, "__keyspace@1__:a*", None),
            (Topic::Pattern, "__keyspace@1__:x{a}*", Some("a")),
            (Topic::Pattern, "__keyspace@1__:*{a}", None),
            (Topic::Pattern, "__keyspace@1__:{a*}", None),
            (Topic::Pattern, "__keyspace@1__:{}{a}*", None),
        ] {
            let slot = key.map(|key| slot_of(key.as_bytes()));
            assert_eq!(slot_of_events(topic, name.as_bytes()), slot, "{name}");
        }
    }
}
