//! `SUBSCRIBE`, `PSUBSCRIBE`, `UNSUBSCRIBE` and `PUNSUBSCRIBE`: parsing and confirmation.

use bytes::Bytes;

use super::answer::Answer;
use super::arguments::Arguments;
use super::{Alone, Parsed, Request};
use crate::server::events::{Topic, database_of};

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
