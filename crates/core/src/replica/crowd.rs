//! Fewer heartbeats while other logs are busy on the same host.
//!
//! With hundreds of busy logs, a commit takes about as long as the interval of heartbeats, which would then be a quarter of
//! all messages. So confirmed entries stand for most of them. To the log, that is a network that loses messages.

use core::time::Duration;

use super::Replica;
use crate::{CommitInfo, Instant, Message, Position, ReplicatedLog, StateMachine};

/// Number of heartbeats in a row that may be left out. Only heartbeats renew a lease, and carry the facts of the leader.
const OMITTED_MAX: u8 = 2;

/// State of a log among busy ones.
#[derive(Debug, Default)]
pub(super) struct Crowd {
    is_there: bool,
    /// Time at which the last heartbeat was due, and the last log index then.
    last: Option<(Instant, Position)>,
    /// Shortest time between two of them so far, which is the interval of the log.
    interval: Option<Duration>,

    omitted: u8,
}

/// Returns `true` for the heartbeat of a leader.
pub(super) fn is_heartbeat(message: &impl Message) -> bool {
    message.heartbeat_kind().is_some() && message.news() == CommitInfo::Also && !message.is_bulk()
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Tells whether other logs are busy on the same host. A leader then leaves out the heartbeats that its entries make needless.
    pub const fn set_crowded(&mut self, is_crowded: bool) {
        self.crowd.is_there = is_crowded;
    }

    /// Returns `true` if the last heartbeat that was due has been [left out](Self::set_crowded).
    pub const fn has_omitted_heartbeat(&self) -> bool {
        self.crowd.omitted > 0
    }

    /// Returns `true` if the heartbeats that are due need not be sent.
    ///
    /// That is so if each peer has confirmed an entry that was appended since the last ones were due. Both sides have then
    /// heard each other within that time. So a slow disk or a full link only brings the heartbeats back.
    pub(super) fn omits_heartbeats(&mut self, now: Instant) -> bool {
        let crowd = &mut self.crowd;
        let Some((since, before)) = crowd.last.replace((now, self.log.status().last)) else {
            return false;
        };
        let (gap, interval) = (now.since(since), crowd.interval);
        crowd.interval = Some(interval.map_or(gap, |interval| interval.min(gap)));
        // After a pause, the entries may be old news. An election timeout lasts three intervals.
        let is_on_time = interval.is_some_and(|interval| gap <= interval * 3 / 2);

        let omits = crowd.is_there
            && crowd.omitted < OMITTED_MAX
            && is_on_time
            && self.log.peers().iter().all(|peer| peer.matched > before);
        crowd.omitted = if omits { crowd.omitted + 1 } else { 0 };
        omits
    }
}
