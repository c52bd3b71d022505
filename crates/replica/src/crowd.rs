//! Fewer messages and turns while other logs are busy on the same host.
//!
//! With hundreds of busy logs, a commit takes about as long as the interval of heartbeats, which would then be a quarter of
//! all messages. So confirmed entries stand for most of them. To the log, that is a network that loses messages.
//!
//! A log that [saves turns](Replica::save_turns) also gives up what only shortens a commit by a moment:
//!
//! | saved | while | cost |
//! |---|---|---|
//! | the notice of a commit, which the next entries carry | the follower has had no reader for a while | its state is about 300 ms older until it has asked |
//! | the early commit | all members are near | a forwarded command takes one short round trip longer |
//! | the turn for the leader's own sync, which commits nothing before a follower has answered | the same | its disk seems to take as long as that answer |

use core::time::Duration;

use quorate_core::{CommitInfo, Instant, Message, Position, ReplicatedLog, StateMachine};

use super::Replica;

/// Number of heartbeats in a row that may be left out. Only heartbeats renew a lease, and carry the facts of the leader.
const OMITTED_MAX: u8 = 2;
/// Time after a read or a watch for which a follower wants to learn of each commit at once.
const READERS_STAY: Duration = Duration::from_secs(10);
/// Longest round trip to a member that is near.
const NEAR: Duration = Duration::from_millis(5);

/// State of a log among busy ones.
#[derive(Debug, Default)]
pub(super) struct Crowd {
    is_there: bool,
    /// Time at which the last heartbeat was due, and the last log index then.
    last: Option<(Instant, Position)>,
    /// Shortest time between two of them so far, which is the interval of the log.
    interval: Option<Duration>,
    omitted: u8,
    may_save_turns: bool,
    /// Time until which this member counts as having readers.
    read_until: Instant,
    /// `true` from a proposal to a log without open entries until the next message.
    pub(super) awaits_first_answer: bool,
}

/// Returns `true` for the heartbeat of a leader.
pub(super) fn is_heartbeat(message: &impl Message) -> bool {
    message.heartbeat_kind().is_some() && message.news() == CommitInfo::Also && !message.is_bulk()
}

impl Crowd {
    const fn saves_turns(&self) -> bool {
        self.may_save_turns && self.is_there
    }

    /// Returns `true` if nobody on this member waits for the commits of others.
    pub(super) fn can_wait(&self, now: Instant) -> bool {
        self.saves_turns() && self.read_until <= now
    }

    /// Returns `true` if the heartbeats that are due need not be sent.
    ///
    /// That is so if each peer has confirmed an entry that was appended since the last ones were due. Both sides have then
    /// heard each other within that time. So a slow disk or a full link only brings the heartbeats back.
    pub(super) fn omits_heartbeats(&mut self, now: Instant, log: &impl ReplicatedLog) -> bool {
        let Some((since, before)) = self.last.replace((now, log.status().last)) else {
            return false;
        };
        let (gap, interval) = (now.since(since), self.interval);
        self.interval = Some(interval.map_or(gap, |interval| interval.min(gap)));
        // After a pause, the entries may be old news. An election timeout lasts three intervals.
        let is_on_time = interval.is_some_and(|interval| gap <= interval * 3 / 2);

        let omits = self.is_there
            && self.omitted < OMITTED_MAX
            && is_on_time
            && log.peers().iter().all(|peer| peer.matched > before);
        self.omitted = if omits { self.omitted + 1 } else { 0 };
        omits
    }

    /// Returns `true` if the last heartbeat that was due has been left out.
    pub(super) const fn has_omitted_heartbeat(&self) -> bool {
        self.omitted > 0
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Tells whether other logs are busy on the same host. A leader then leaves out the heartbeats that its entries make needless.
    pub const fn set_crowded(&mut self, is_crowded: bool) {
        self.crowd.is_there = is_crowded;
    }

    /// Lets a [crowded](Self::set_crowded) log save turns. The driver has to [tell](Self::note_reader) of all who look at its
    /// state other than by a read.
    pub const fn save_turns(&mut self) {
        self.crowd.may_save_turns = true;
    }

    /// Notes that somebody reads or watches the state. A follower asks for the commit that its leader may hold back.
    pub fn note_reader(&mut self, now: Instant) {
        if !self.crowd.may_save_turns {
            return;
        }
        let was_read = now < core::mem::replace(&mut self.crowd.read_until, now + READERS_STAY);
        let status = &self.leading.status;
        if !was_read && !self.leads() && status.committed < status.last {
            self.rest.spread_facts();
        }
    }

    /// Returns `true` if the end of a sync can wait for the next input, because that comes before any commit.
    pub fn defers_sync(&self) -> bool {
        self.crowd.awaits_first_answer && self.leads()
    }

    /// Returns `true` if this leader saves turns, and cannot commit without another voter. All of those are near.
    pub(super) fn leads_near_voters(&self) -> bool {
        if !self.crowd.saves_turns() || !self.is_vouched_for() {
            return false;
        }
        let configuration = self.log.configuration();
        let members = configuration.members().iter().map(|member| member.id);
        let voters = members.filter(|id| *id != self.config.id && configuration.votes(*id));
        let mut trips = voters.map(|id| self.health.echoes.shortest(id)).peekable();
        self.log.elects()
            && trips.peek().is_some()
            && trips.all(|trip| trip.is_some_and(|trip| trip <= NEAR))
    }
}
