//! Rest of a log whose hosts vouch for its members.
//!
//! Each control message says whether its sender leads the receiver, follows it, or does neither
//! ([`Relation`]). That word stands for [`VALID`], as long as the same run of the sender's host is
//! heard. Meanwhile each sign of that host counts as a sign of the member, and its silence counts
//! towards the timeouts of the log. So a log needs ticks only while it has work, and a write starts
//! no heartbeats.
//!
//! Hosts move only timers. Votes, commits, reads and leases need real messages as always.
//!
//! A member whose word no longer holds says so. If that message or a wake-up gets lost, or if the
//! member hangs, its word runs out. A member in trouble gives no word, because the others need its
//! facts more often. Its log then takes the [timed rest](super::timed).

use core::time::Duration;

use quorate_core::parts::{MemberMap, mix};
use quorate_core::{
    Epoch, Input, Instant, Life, NodeId, Participation, Position, Relation, ReplicatedLog,
    SenderInfo, Serial, StateMachine, Status,
};

use super::leader::Lag;
use super::{Rest, SILENCE};
use crate::event::{Effect, Effects};
use crate::view::LogView;
use crate::{Replica, ReplicaMessage};

/// Time without messages after which a leader sends a heartbeat.
pub(super) const PERIOD: Duration = Duration::from_secs(3);
/// Time for which the word of a member stands.
const VALID: Duration = Duration::from_secs(4);
/// Number of heartbeat intervals in which work usually ends, also on a busy host. Heartbeats only
/// follow after that, to find out what was lost.
const PATIENCE: u32 = 5;
/// Time for which a log ticks after an order or a read from its lease.
const AWAKE: Duration = Duration::from_secs(2);
/// Silence of a host that an idle log sits out, and the span over which such logs wake after that.
/// So busy logs elect first, and a short stall starts no thousand elections.
const GRACE: Duration = Duration::from_millis(500);
const SPREAD_MILLIS: u64 = 1000;
/// Time below which neither a rest nor the gap between two signs of a host counts.
const GRAIN: Duration = Duration::from_millis(5);

/// Contact of this host with another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostContact {
    /// Arrival of the first message from the present run of that host.
    pub since: Instant,
    /// Arrival of its last message.
    pub arrived: Instant,
    /// Beginning of its silence, which is later if this host was late itself.
    pub heard: Instant,
    /// `true` if it has missed several heartbeats.
    pub is_silent: bool,
    /// Time by which this host has recently been late itself.
    pub lateness: Duration,
}

/// Part of one member in such a rest.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Vouched {
    /// `true` if the driver tells of hosts.
    has_host: bool,
    /// Interval of the log's heartbeats. `None` while this member gives no word.
    interval: Option<Duration>,
    /// `true` if it leads by this rule, or follows a leader that does.
    pub(super) is_in_force: bool,
    /// Epoch and leader at the last look.
    led: (Epoch, Option<NodeId>),
    pub(super) peers: MemberMap<Word>,
    /// End of the present rest.
    pub(super) until: Option<Instant>,
    awake_until: Instant,
    /// `true` if the next heartbeat may be later than usual.
    is_put_off: bool,
    /// [`HostContact::lateness`] as of this turn.
    pub(super) lateness: Duration,
    /// Beginning of the last rest.
    rested_at: Instant,
    /// Last log index when work has last ended a rest, unless that was very short.
    woken_by: Option<Position>,
    /// `true` if the followers withhold their votes for a lease.
    has_leases: bool,
    /// `true` until a leader has sent a heartbeat, or a follower has asked for one.
    pub(super) owes_message: bool,
    /// Time at which it has last done so.
    pub(super) sent_at: Instant,
    /// Arrival of the last message from the log of a leader. An answer to a read is none.
    pub(super) led_at: Instant,
    /// Time at which a follower asks next.
    pub(super) ask_at: Option<Instant>,
    /// Lag of the followers of a leader, and the time since which it is the same.
    pub(super) lag: Option<(Lag, Instant)>,
}

impl Vouched {
    /// Returns the time at which a word runs out.
    pub(super) fn end_of(&self, word: &Word) -> Instant {
        word.arrived + VALID + self.lateness
    }

    fn tell_peers<L: ReplicatedLog, S: StateMachine>(&self, out: &mut Effects<L, S>) {
        let peers = self.peers.iter();
        let relying = peers.filter(|(_, word)| word.relation.is_some());
        out.extend(relying.map(|(peer, _)| facts_for(*peer)));
    }

    /// Keeps the log ticking after an input that may start timers without adding an entry.
    pub(super) fn stay_awake_for<M>(&mut self, now: Instant, input: &Input<M>) {
        use Input::{Direct, Promote, Transfer};
        if matches!(input, Direct { .. } | Promote { .. } | Transfer { .. }) {
            self.awake_until = now + AWAKE;
        }
    }
}

/// Last word of a peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Word {
    /// `None` if the peer gives none, and needs the timed rest.
    pub(super) relation: Option<Relation>,
    life: Option<Life>,
    pub(super) arrived: Instant,
    /// Last sign of the peer or its host.
    pub(super) heard: Instant,
    /// Last such sign that the log was told of.
    counted: Instant,
    pub(super) is_silent: bool,
}

/// Need of a log for its ticks.
#[derive(Clone, Copy)]
pub(super) enum Need {
    /// It has none before this time.
    Rest(Instant),
    /// It has work, which may be done before the next heartbeat is due.
    Work,
    /// It has to tick as soon as that is due.
    Tick,
}

impl<M> Rest<M> {
    /// Returns `true` if the driver tells of hosts.
    pub(crate) const fn relies_on_hosts(&self) -> bool {
        self.vouched.has_host
    }

    /// Returns the word for a message to `to`.
    pub(crate) fn relation_to<L: ReplicatedLog>(
        &self,
        view: &LogView<'_, L>,
        to: NodeId,
    ) -> Option<Relation> {
        let vouched = &self.vouched;
        vouched.interval?;
        if !vouched.has_host {
            Some(Relation::Neither)
        } else if view.leads() {
            vouched.is_in_force.then_some(Relation::Leads)
        } else if vouched.is_in_force && view.status().leader == Some(to) {
            Some(Relation::Follows)
        } else {
            Some(Relation::Neither)
        }
    }

    /// Keeps the heartbeats going that renew a lease, because a read has asked for it.
    pub(crate) fn keep_lease(&mut self, now: Instant) {
        if self.vouched.has_leases {
            self.vouched.awake_until = now + AWAKE;
        }
    }

    /// Lets the others hear the facts of this member soon, although the log may rest.
    pub(crate) const fn spread_facts(&mut self) {
        if self.vouched.is_in_force {
            self.vouched.owes_message = true;
            self.vouched.ask_at = Some(Instant::ZERO);
        }
    }

    /// Takes the word of this member back, because it ends.
    pub(crate) fn take_leave<L: ReplicatedLog, S: StateMachine>(
        &mut self,
        out: &mut Effects<L, S>,
    ) {
        self.vouched.has_host = false;
        self.vouched.tell_peers(out);
    }

    /// Returns the time at which this member has something to tell.
    pub(crate) const fn vouching_deadline(&self) -> Option<Instant> {
        self.vouched.ask_at
    }

    /// Tells the peers if this member has stepped down, or has left its leader.
    fn follow_leadership<L: ReplicatedLog, S: StateMachine>(
        &mut self,
        status: &Status,
        out: &mut Effects<L, S>,
    ) {
        let led = (status.epoch, status.leader);
        if core::mem::replace(&mut self.vouched.led, led) != led {
            self.vouched.awake_until = Instant::ZERO;
            if self.vouched.is_in_force {
                self.vouched.tell_peers(out);
            }
        }
    }

    /// Returns the need of a log whose leader or quorum has been silent since it was `heard`.
    pub(super) fn need_in_silence(
        &self,
        own: NodeId,
        now: Instant,
        has_work: bool,
        heard: Instant,
    ) -> Need {
        if has_work || !self.is_idle(now) {
            return Need::Tick;
        }
        // The logs of a host differ in the time of their last use.
        let place = mix(own.get(), self.active_at.as_nanos()) % SPREAD_MILLIS;
        Need::Rest(heard + GRACE + Duration::from_millis(place))
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Lets hosts vouch for the members of a log that [may rest](Self::rest_after).
    ///
    /// The driver then begins each iteration with [`Self::hear_hosts`], and has its host send
    /// heartbeats as [`Self::vouching_interval`] says.
    pub const fn rely_on_hosts(&mut self) {
        self.rest.vouched.has_host = self.rest.after.is_some();
    }

    /// Returns the interval at which the receiver of these facts has to hear this host from now on.
    pub fn vouching_interval(&self, info: &SenderInfo) -> Option<Duration> {
        let stands = matches!(info.relation, Some(Relation::Leads | Relation::Follows));
        self.rest.vouched.interval.filter(|_| stands)
    }

    /// Returns `true` while hosts vouch for the members, whether the log rests or works.
    pub const fn is_vouched_for(&self) -> bool {
        self.rest.vouched.is_in_force
    }

    /// Returns `true` while the host is so late that the log should leave out what can wait.
    pub fn is_host_overloaded(&self) -> bool {
        let vouched = &self.rest.vouched;
        vouched.is_in_force
            && vouched
                .interval
                .is_some_and(|interval| vouched.lateness > interval)
    }

    /// Returns `true` if this member has just applied a write that came alone. Another flush then
    /// ends its work, for which it would otherwise need a timer.
    pub fn has_applied_lone_write(&self) -> bool {
        let vouched = &self.rest.vouched;
        vouched.woken_by.is_some()
            && vouched.is_in_force
            && vouched.until.is_none()
            && self.is_settled()
            && !self.has_requests()
    }

    /// Returns `true` if no further entry is likely to carry the commit index of this leader soon.
    #[inline]
    fn expects_no_write(&self) -> bool {
        let status = &self.leading.status;
        self.rest.vouched.woken_by == Some(status.last)
            && self.is_vouched_for()
            && self.leads()
            && status.committed == status.last
    }

    /// Lets the log hear each peer whose word stands, as of the last `contact` with its host.
    pub fn hear_hosts(
        &mut self,
        now: Instant,
        contact: &mut dyn FnMut(NodeId) -> Option<HostContact>,
    ) {
        let leads = self.leads();
        let vouched = &mut self.rest.vouched;
        vouched.peers.retain(|&peer, word| {
            let Some(relation) = word.relation else {
                return now.since(word.arrived) < SILENCE;
            };
            let host = contact(peer).filter(|host| host.since <= word.arrived);
            word.is_silent = host.is_none_or(|host| host.is_silent);
            vouched.lateness = host.map_or(vouched.lateness, |host| host.lateness);
            if word.arrived + VALID <= now && vouched.sent_at <= word.arrived && !word.is_silent {
                // This member was too busy to ask for a new word, so the peer gets time to answer.
                word.arrived = Instant::ZERO + now.since(Instant::ZERO + PERIOD);
                vouched.owes_message = true;
            }
            let end = word.arrived + VALID + vouched.lateness;
            let heard = host.map_or(word.heard, |host| host.heard.min(now).min(end));
            let is_news = heard >= word.counted + GRAIN;
            word.heard = word.heard.max(heard);
            if is_news && leads == (relation == Relation::Follows) {
                word.counted = word.heard;
                self.log.on_host_heard(peer, word.heard);
                // The peer would have told of a change in these.
                self.disks.on_host_heard(peer, word.heard);
                self.time.on_host_heard(peer, word.heard);
            }
            // Perhaps only its last answer got lost.
            vouched.owes_message |= leads && end <= now && !word.is_silent;
            if let Some(host) = host.filter(|host| leads && host.arrived < word.counted) {
                // Lateness puts off an election, but a change of members needs a real sign.
                self.rest.assumed.insert(peer, (word.counted, host.arrived));
            }
            now < end
        });
    }

    /// Notes that `peer`, whose start number is `life`, may have missed messages or fallen silent.
    pub fn on_contact_changed(&mut self, peer: NodeId, life: Life, out: &mut Effects<L, S>) {
        if !self.rest.vouched.has_host {
            return;
        }
        let peers = &mut self.rest.vouched.peers;
        peers.retain(|id, word| *id != peer || word.life >= Some(life));
        let has_word = peers.contains_key(&peer);
        if self.leads() {
            self.rest.vouched.owes_message |= !has_word;
        } else if self.leading.status.leader.is_none() {
            out.push(facts_for(peer));
        }
    }

    /// Notes the word that comes with a message.
    pub(crate) fn on_relation(
        &mut self,
        now: Instant,
        (from, info): (NodeId, &SenderInfo),
        parcel: &ReplicaMessage<L::Message>,
    ) {
        if !self.rest.vouched.has_host || parcel.is_bulk() {
            return;
        }
        let is_member = self.log.configuration().contains(from);
        let is_question = matches!(parcel, ReplicaMessage::ReadFrom { .. });
        let is_apart = info.relation == Some(Relation::Neither);
        self.rest.vouched.owes_message |= self.leads() && is_member && (is_question || is_apart);
        let vouched = &mut self.rest.vouched;
        // A new member may not know the others yet.
        if is_apart || !(is_member || info.relation == Some(Relation::Leads)) {
            vouched.peers.remove(&from);
        } else {
            let word = Word {
                relation: info.relation,
                life: info.life,
                arrived: now,
                heard: now,
                counted: vouched
                    .peers
                    .get(&from)
                    .map_or(Instant::ZERO, |word| word.counted),
                is_silent: false,
            };
            vouched.peers.insert(from, word);
            vouched.has_leases |= info.vote_hold.is_some();
        }
        let is_of_log = matches!(parcel, ReplicaMessage::Log(_));
        if is_of_log && info.relation == Some(Relation::Leads) {
            vouched.led_at = now;
        }
        if is_of_log && !self.leads() && self.leading.status.leader != Some(from) {
            // The sender may need this member for an election.
            self.rest.active_at = now;
        }
    }

    /// Decides whether the log rests.
    #[inline]
    pub(crate) fn follow_hosts(&mut self, now: Instant, out: &mut Effects<L, S>) {
        if self.rest.vouched.has_host {
            self.decide_on_rest(now, out);
        }
    }

    fn decide_on_rest(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let Some(interval) = self.log.heartbeat_interval() else {
            return;
        };
        self.rest.follow_leadership(&self.leading.status, out);
        if self.expects_no_write() {
            let committed = self.leading.status.committed;
            self.notices.release_short(|to, message| {
                if self.early_commits.told(to) < committed {
                    let parcel = ReplicaMessage::Log(message);
                    out.push(Effect::Send { to, parcel });
                }
            });
        }
        let given = self.is_fit().then_some(interval);
        let has_changed = core::mem::replace(&mut self.rest.vouched.interval, given) != given;
        let is_in_force = if self.leads() {
            let mut peers = self.rest.vouched.peers.values();
            given.is_some() && peers.all(|word| word.relation.is_some())
        } else {
            let leader = self.leading.status.leader;
            self.rest.vouched.word_of_leader(leader).is_some()
        };
        if core::mem::replace(&mut self.rest.vouched.is_in_force, is_in_force) != is_in_force {
            self.rest.timed.forget_peers();
            self.rest.vouched.owes_message = self.leads();
        }
        self.rest.vouched.owes_message |= has_changed;
        self.rest.vouched.ask_at = None;
        // Work takes several turns, one after the other.
        let patience = (interval + self.rest.vouched.lateness * 2) * PATIENCE;
        let is_awake = now < self.rest.vouched.awake_until;
        let has_work = self.has_requests() || is_awake;
        let need = match is_in_force {
            true if self.leads() => self.need_of_leader(now, has_work),
            true => self.need_of_follower(now, has_work, patience, out),
            false => Need::Tick,
        };
        self.follow_need(now, need, (!is_awake).then_some(patience));
    }

    /// Begins or ends the rest. With `patience`, the heartbeats wait that long for the end of work.
    fn follow_need(&mut self, now: Instant, need: Need, patience: Option<Duration>) {
        let has_rested = self.rest.vouched.until.take().is_some();
        match (need, patience) {
            (Need::Rest(until), _) if until > now => {
                self.rest.vouched.until = Some(until);
                if !has_rested {
                    self.rest.vouched.rested_at = now;
                }
            }
            (Need::Work, Some(patience)) => {
                if has_rested {
                    let is_lone = now.since(self.rest.vouched.rested_at) >= GRAIN;
                    self.rest.vouched.woken_by = is_lone.then_some(self.leading.status.last);
                }
                if has_rested || (self.rest.vouched.sent_at == now && self.is_host_overloaded()) {
                    self.rest.vouched.is_put_off = true;
                    self.log.set_next_heartbeat(now + patience.min(PERIOD));
                }
            }
            _ => {
                if core::mem::take(&mut self.rest.vouched.is_put_off) {
                    self.log.set_next_heartbeat(now);
                }
            }
        }
    }

    /// Returns `true` unless this member is in trouble.
    fn is_fit(&self) -> bool {
        self.leading.room
            && !self.disks.lacks_own_space()
            && self.participation() == Participation::Full
            && !self.condition.is_wrong()
            && self.log.is_sound()
            && !self.is_unconfirmed()
            && !self.is_catching_up()
            && !self.is_between_generations()
            && self.failed_command().is_none()
    }
}

/// Returns a message that only carries facts. Messages never change their format, so it is an
/// answer to no question. A leader answers it with a heartbeat.
pub(super) fn facts_for<L: ReplicatedLog, S: StateMachine>(to: NodeId) -> Effect<L, S> {
    let parcel = ReplicaMessage::ReadFrom {
        round: Serial::default(),
        leased: false,
        answer: Ok(Position::ZERO),
    };
    Effect::Send { to, parcel }
}
