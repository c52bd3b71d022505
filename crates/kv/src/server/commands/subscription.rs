//! `SUBSCRIBE`, `PSUBSCRIBE`, `UNSUBSCRIBE` and `PUNSUBSCRIBE`: parsing and confirmation.

use bytes::Bytes;

use super::answer::Answer;
use crate::server::events::{KEYEVENT, KEYSPACE};

/// One of these commands.
#[derive(Debug)]
pub(crate) struct Subscription {
    name: &'static str,
    pub(crate) channels: Vec<Bytes>,
}

/// Answer to `PUBLISH`.
pub(crate) const NO_PUBLISH: &str = "PUBLISH is not offered: members pass on no messages. Clients learn of changes to keys, \
                                     see SUBSCRIBE __keyspace@0__:KEY";

impl Subscription {
    pub(crate) fn new(name: &'static str, channels: &[Bytes]) -> Self {
        let channels = channels.iter();
        Self {
            name,
            channels: channels.map(|it| Bytes::copy_from_slice(it)).collect(),
        }
    }

    /// Returns `true` if the words are patterns.
    pub(crate) fn is_pattern(&self) -> bool {
        self.name.starts_with('p')
    }

    /// Returns `true` if this ends subscriptions.
    pub(crate) fn ends(&self) -> bool {
        self.name.ends_with("unsubscribe")
    }

    /// Returns a channel that will never have events.
    pub(crate) fn silent(&self) -> Option<&Bytes> {
        let speaks = |channel: &&Bytes| {
            // Clients of `SENTINEL` subscribe to its events, which begin with `+`.
            let begins = |with: &str| channel.starts_with(with.as_bytes());
            self.is_pattern() || begins(KEYSPACE) || begins(KEYEVENT) || begins("+")
        };
        self.channels.iter().find(|channel| !speaks(channel))
    }

    pub(crate) fn confirm(&self, channel: Option<Bytes>, count: usize) -> Answer {
        Answer::Push(vec![
            Answer::text(self.name),
            channel.map_or(Answer::Nil, Answer::Bulk),
            Answer::count(count as u64),
        ])
    }
}
