//! Exchange of measurements and automatic leadership transfers.

use core::cmp::Reverse;

use quorate_core::{
    Configuration, Epoch, Input, Instant, Mark, NodeId, Position, Rejection, ReplicatedLog,
    RoleKind, Serial, StateMachine, Status, Ticket,
};

use super::{Health, Healths, TransferCooldown, TransferProgress, TransferReason, Watch};
use crate::event::{Effect, Effects};
use crate::member::promotions::Promotions;
use crate::{Replica, ReplicaMessage};

/// Number of writes in one interval beside which the twelve messages of an exchange do not matter.
const MANY_WRITES: u32 = 32;

fn priority(configuration: &Configuration, id: NodeId) -> u8 {
    configuration.member(id).map_or(0, |member| member.priority)
}

impl Healths {
    /// Counts a write. Returns `false` if the log has few, and its leader cannot be too slow. Only a leader that may give
    /// way passes its `configuration`.
    fn is_worth_exchange(&mut self, now: Instant, configuration: Option<&Configuration>) -> bool {
        if self.writes.1 <= now {
            self.writes = (0, now + self.config.every);
        }
        self.writes.0 += 1;
        let writes = self.writes.0;
        writes >= MANY_WRITES
            || now < self.asked_until
            || (writes == 1 && configuration.is_some_and(|it| self.may_be_slow(now, it)))
    }

    fn may_be_slow(&self, now: Instant, configuration: &Configuration) -> bool {
        let mut members = configuration.members().iter();
        self.disk.value(now, self.patience()) > Some(self.config.disk_floor)
            || members.any(|member| self.echoes.trip(member.id) > self.config.link_floor)
    }

    /// Starts a cooldown when this member becomes the leader.
    fn note_leadership(&mut self, now: Instant, status: &Status) {
        let led = (status.role == RoleKind::Leader).then_some(status.epoch);
        if self.watch.epoch == led || self.config.every.is_zero() {
            return;
        }
        (self.watch.epoch, self.watch.amiss) = (led, None);
        if led.is_some() {
            // A pending transfer of an earlier epoch will not be answered.
            self.watch.ordered = None;
            self.cooldown.on_leader(now, &self.config);
            self.next.get_or_insert(now + self.config.every);
        }
    }

    /// Sends the measurements of the member `own` to the other voters.
    pub(crate) fn tell<L: ReplicatedLog, S: StateMachine>(
        &mut self,
        now: Instant,
        own: NodeId,
        configuration: &Configuration,
        out: &mut Effects<L, S>,
    ) {
        let (health, voters) = (self.own(now, configuration), configuration.voters());
        self.links.retain(&voters);
        self.told.retain(|id, _| voters.contains(id));
        let patience = self.patience();
        for to in voters.into_iter().filter(|id| *id != own) {
            let parcel = ReplicaMessage::Health {
                round: self.links.ask(now, to, patience),
                health,
                rest: self.cooldown.told(now),
            };
            out.push(Effect::Send { to, parcel });
        }
    }

    /// Notes the answer of a voter, with its measurements.
    pub(crate) fn on_answer(
        &mut self,
        now: Instant,
        configuration: &Configuration,
        (from, round): (NodeId, Serial),
        told: (Health, TransferCooldown),
    ) {
        self.links.on_answer(now, from, round);
        self.hear(now, configuration, from, told);
    }

    fn hear(
        &mut self,
        now: Instant,
        configuration: &Configuration,
        from: NodeId,
        (health, rest): (Health, TransferCooldown),
    ) {
        if configuration.votes(from) {
            self.told.insert(from, (health, now));
            self.cooldown.hear(now, rest, &self.config);
        }
    }

    /// Returns `true` if this member has not yet applied what was committed one exchange ago.
    fn is_replaying(&mut self, now: Instant, applied: Position, committed: Position) -> bool {
        self.unapplied.take_if(|(index, _)| *index <= applied);
        let (_, since) = self.unapplied.get_or_insert((committed, now));
        now.since(*since) >= self.config.every && applied < committed
    }

    /// Handles the answer to an automatic transfer. Returns `false` if `ticket` belongs to another request.
    pub(crate) fn on_transfer_answer<L: ReplicatedLog, S: StateMachine>(
        &mut self,
        ticket: Ticket,
        answer: Result<(NodeId, Epoch), Rejection>,
        out: &mut Effects<L, S>,
    ) -> bool {
        let Watch { ordered, .. } = &mut self.watch;
        let Some((_, to, why)) = ordered.take_if(|(ordered, ..)| *ordered == ticket) else {
            return false;
        };
        let (to, answer) = match answer {
            Ok((leader, epoch)) => (leader, TransferProgress::Done(epoch)),
            Err(rejection) => (to, TransferProgress::Refused(rejection)),
        };
        out.push(Effect::HandOver { to, why, answer });
        true
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the current measurements of this member.
    pub fn health(&self, now: Instant) -> Health {
        self.health.own(now, self.log.configuration())
    }

    /// Begins to measure a write, and plans the next exchange.
    pub(crate) fn measure_write(&mut self, now: Instant, mark: Mark) {
        let every = self.health.config.every;
        if every.is_zero() {
            return;
        }
        self.health.disk.on_persist(now, mark);
        if self.health.next.is_some() {
            return;
        }
        let may_yield = self.leads() && !self.is_host_overloaded();
        let configuration = may_yield.then(|| self.log.configuration());
        if !self.is_vouched_for() || self.health.is_worth_exchange(now, configuration) {
            self.health.next = Some(now + every);
        }
    }

    /// Sends the measurements to the other voters at regular intervals, and checks if another member should lead.
    pub(crate) fn tend_health(&mut self, now: Instant, out: &mut Effects<L, S>) {
        self.health.note_leadership(now, &self.leading.status);
        let every = self.health.config.every;
        // The preferred member may return without a host that vouches for it.
        if self.rest.relies_on_hosts()
            && self.health.next.is_none()
            && !every.is_zero()
            && self.may_prefer()
        {
            self.health.next = Some(now + every);
        }
        if self.health.next.is_none_or(|next| next > now) {
            return;
        }
        self.health.next = None;
        if !self.log.configuration().voters().contains(&self.config.id) {
            return;
        }
        self.health
            .tell(now, self.config.id, self.log.configuration(), out);
        let preferring = self.may_prefer();
        if self.health.disk.is_waiting() || self.health.watch.amiss.is_some() || preferring {
            self.health.next = Some(now + self.health.config.every);
        }
        if self.leads() && self.log.elects() {
            self.watch_itself(now, out);
        }
    }

    pub(crate) fn on_health(
        &mut self,
        now: Instant,
        (from, round): (NodeId, Serial),
        (health, rest): (Health, TransferCooldown),
        out: &mut Effects<L, S>,
    ) {
        let configuration = self.log.configuration();
        self.health.hear(now, configuration, from, (health, rest));
        if self.leading.status.leader == Some(from) {
            self.health.asked_until = now + self.health.patience();
        }
        // An idle member asks nothing, so a question that got lost would make it look slow for ever.
        let is_preferred = priority(configuration, self.config.id) > priority(configuration, from);
        if is_preferred && self.health.links.is_overdue(now, self.health.patience()) {
            self.health.next.get_or_insert(now);
        }
        let mut rest = self.health.cooldown.told(now);
        let (applied, committed) = (self.state.applied, self.leading.status.committed);
        if is_preferred && self.health.is_replaying(now, applied, committed) {
            // The leader sees only what this member has stored. Clients would wait for its replay.
            rest.left = rest.left.max(self.health.patience());
        }
        let parcel = ReplicaMessage::HealthSeen {
            round,
            health: self.health(now),
            rest,
        };
        out.push(Effect::Send { to: from, parcel });
    }

    /// Returns `true` if this member is the elected leader, and a voter that may be running has a higher priority.
    fn may_prefer(&self) -> bool {
        if !self.leads() || !self.log.elects() {
            return false;
        }
        let configuration = self.log.configuration();
        let own = priority(configuration, self.config.id);
        configuration.members().iter().any(|member| {
            member.priority > own
                && configuration.votes(member.id)
                && (!self.is_vouched_for() || self.rest.hears_follower(member.id))
        })
    }

    /// Transfers leadership if the same reason has applied for long enough and there is no cooldown.
    fn watch_itself(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let found = self.successor(now);
        let since = match (self.health.watch.amiss, found) {
            (Some((before, since)), Some((reason, _))) if before == reason => since,
            _ => now,
        };
        self.health.watch.amiss = found.map(|(reason, _)| (reason, since));
        let Some((why, to)) = found else { return };
        let health = &mut self.health;
        let early = now.since(since) < health.config.sustained || health.cooldown.rests(now);
        let orders = health.watch.ordered.is_some() || self.log.configuration().is_joint();
        if early || orders {
            return;
        }
        health.cooldown.on_hand_over(now, &health.config);
        health.watch.amiss = None;
        self.transfer_to(now, to, why, out);
    }

    /// Transfers leadership without an order of an operator.
    pub(crate) fn transfer_to(
        &mut self,
        now: Instant,
        to: NodeId,
        why: TransferReason,
        out: &mut Effects<L, S>,
    ) {
        let ticket = self.next_ticket();
        self.health.watch.ordered = Some((ticket, to, why));
        let answer = TransferProgress::Ordered;
        out.push(Effect::HandOver { to, why, answer });
        let to = Some(to);
        self.step_log(now, Input::Transfer { ticket, to }, out);
    }

    /// Returns the member that should lead instead, and the reason.
    ///
    /// It must be a healthy voter that has answered recently and is nearly caught up. Slowness counts more than priority.
    fn successor(&self, now: Instant) -> Option<(TransferReason, NodeId)> {
        let own = self.health(now);
        let committed = self.leading.status.committed;
        let priority_of = |id| priority(self.log.configuration(), id);
        let voters = self.log.configuration().voters();
        let candidates = self
            .rest
            .peers_as_heard(&self.log)
            .into_iter()
            .filter_map(|peer| {
                let (health, at) = *self.health.told.get(&peer.id)?;
                let lag = committed.0.saturating_sub(peer.matched.0);
                let near = lag <= Promotions::LAG_MAX && self.health.is_new(now, peer.heard);
                let fit = near && self.health.is_new(now, at) && voters.contains(&peer.id);
                let preferred = priority_of(peer.id) > priority_of(self.config.id);
                let why = self.health.against(own, health, preferred && fit)?;
                fit.then_some((why, peer, health))
            });
        let best = candidates.max_by_key(|(why, peer, health)| {
            let slow = *why != TransferReason::Priority;
            let quick = (Reverse(health.disk), Reverse(health.link));
            (slow, priority_of(peer.id), quick, Reverse(peer.id))
        });
        best.map(|(why, peer, _)| (why, peer.id))
    }
}
