//! Exchange of measurements and automatic leadership transfers.

use core::cmp::Reverse;

use super::{Health, TransferCooldown, TransferProgress, TransferReason, Watch};
use crate::replica::event::{Effect, Effects};
use crate::replica::member::promotions::Promotions;
use crate::replica::{Replica, ReplicaMessage};
use crate::{
    Epoch, Input, Instant, Mark, NodeId, Rejection, ReplicatedLog, Serial, StateMachine, Ticket,
};

/// Number of writes in one interval beside which the twelve messages of an exchange do not matter.
const MANY_WRITES: u32 = 32;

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
        if self.health.next.is_none() && (!self.is_vouched_for() || self.is_worth_exchange(now)) {
            self.health.next = Some(now + every);
        }
    }

    /// Counts a write. Returns `false` if the log has few, and its leader cannot be too slow.
    fn is_worth_exchange(&mut self, now: Instant) -> bool {
        let health = &mut self.health;
        if health.writes.1 <= now {
            health.writes = (0, now + health.config.every);
        }
        health.writes.0 += 1;
        let writes = health.writes.0;
        writes >= MANY_WRITES
            || now < health.asked_until
            || (writes == 1 && self.leads() && !self.is_host_overloaded() && self.may_be_slow(now))
    }

    fn may_be_slow(&self, now: Instant) -> bool {
        let health = &self.health;
        let mut members = self.log.configuration().members().iter();
        health.disk.value(now, health.patience()) > Some(health.config.disk_floor)
            || members.any(|member| health.echoes.trip(member.id) > health.config.link_floor)
    }

    /// Sends the measurements to the other voters at regular intervals, and checks if another member should lead.
    pub(crate) fn tend_health(&mut self, now: Instant, out: &mut Effects<L, S>) {
        self.note_leadership(now);
        let every = self.health.config.every;
        // The preferred member may return with a program for which no host vouches.
        if self.relies_on_hosts()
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
        let voters = self.log.configuration().voters();
        if !voters.contains(&self.config.id) {
            return;
        }
        self.tell_health(now, &voters, out);
        let preferring = self.may_prefer();
        if self.health.disk.is_waiting() || self.health.watch.amiss.is_some() || preferring {
            self.health.next = Some(now + self.health.config.every);
        }
        if self.leads() && self.log.elects() {
            self.watch_itself(now, out);
        }
    }

    /// Starts a cooldown when this member becomes the leader.
    fn note_leadership(&mut self, now: Instant) {
        let health = &mut self.health;
        let led = (self.leading.status.role == crate::RoleKind::Leader)
            .then_some(self.leading.status.epoch);
        if health.config.every.is_zero() || health.watch.epoch == led {
            return;
        }
        (health.watch.epoch, health.watch.amiss) = (led, None);
        if led.is_some() {
            // A pending transfer of an earlier epoch will not be answered.
            health.watch.ordered = None;
            health.cooldown.on_leader(now, &health.config);
            health.next.get_or_insert(now + health.config.every);
        }
    }

    pub(crate) fn tell_health(&mut self, now: Instant, voters: &[NodeId], out: &mut Effects<L, S>) {
        let own = self.health(now);
        let health = &mut self.health;
        health.links.retain(voters);
        health.told.retain(|id, _| voters.contains(id));
        let patience = health.patience();
        for to in voters.iter().filter(|id| **id != self.config.id) {
            let parcel = ReplicaMessage::Health {
                round: health.links.ask(now, *to, patience),
                health: own,
                rest: health.cooldown.told(now),
            };
            out.push(Effect::Send { to: *to, parcel });
        }
    }

    pub(crate) fn on_health(
        &mut self,
        now: Instant,
        (from, round): (NodeId, Serial),
        (health, rest): (Health, TransferCooldown),
        out: &mut Effects<L, S>,
    ) {
        self.hear_health(now, from, health, rest);
        if self.leading.status.leader == Some(from) {
            self.health.asked_until = now + self.health.patience();
        }
        // An idle member asks nothing, so a question that got lost would make it look slow for ever.
        let is_preferred = self.priority(self.config.id) > self.priority(from);
        if is_preferred && self.health.links.is_overdue(now, self.health.patience()) {
            self.health.next.get_or_insert(now);
        }
        let mut rest = self.health.cooldown.told(now);
        if is_preferred && self.is_replaying(now) {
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

    /// Returns `true` if this member has not yet applied what was committed one exchange ago.
    fn is_replaying(&mut self, now: Instant) -> bool {
        let health = &mut self.health;
        health
            .unapplied
            .take_if(|(index, _)| *index <= self.state.applied);
        let (_, since) = health
            .unapplied
            .get_or_insert((self.leading.status.committed, now));
        now.since(*since) >= health.config.every
            && self.state.applied < self.leading.status.committed
    }

    pub(crate) fn on_health_seen(
        &mut self,
        now: Instant,
        (from, round): (NodeId, Serial),
        (health, rest): (Health, TransferCooldown),
    ) {
        self.health.links.on_answer(now, from, round);
        self.hear_health(now, from, health, rest);
    }

    fn hear_health(&mut self, now: Instant, from: NodeId, health: Health, rest: TransferCooldown) {
        if self.log.configuration().votes(from) {
            self.health.told.insert(from, (health, now));
            let config = self.health.config;
            self.health.cooldown.hear(now, rest, &config);
        }
    }

    /// Returns `true` if this member is the elected leader, and a voter that may be running has a higher priority.
    fn may_prefer(&self) -> bool {
        if !self.leads() || !self.log.elects() {
            return false;
        }
        let own = self.priority(self.config.id);
        let configuration = self.log.configuration();
        configuration.members().iter().any(|member| {
            member.priority > own
                && configuration.votes(member.id)
                && (!self.is_vouched_for() || self.hears_follower(member.id))
        })
    }

    fn priority(&self, id: NodeId) -> u8 {
        let member = self.log.configuration().member(id);
        member.map_or(0, |member| member.priority)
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
        let priority = self.priority(self.config.id);
        let voters = self.log.configuration().voters();
        let candidates = self.peers_as_heard().into_iter().filter_map(|peer| {
            let (health, at) = *self.health.told.get(&peer.id)?;
            let lag = committed.0.saturating_sub(peer.matched.0);
            let near = lag <= Promotions::LAG_MAX && self.health.is_new(now, peer.heard);
            let fit = near && self.health.is_new(now, at) && voters.contains(&peer.id);
            let preferred = self.priority(peer.id) > priority;
            let why = self.health.against(own, health, preferred && fit)?;
            fit.then_some((why, peer, health))
        });
        let best = candidates.max_by_key(|(why, peer, health)| {
            let slow = *why != TransferReason::Priority;
            let quick = (Reverse(health.disk), Reverse(health.link));
            (slow, self.priority(peer.id), quick, Reverse(peer.id))
        });
        best.map(|(why, peer, _)| (why, peer.id))
    }

    /// Handles the answer to an automatic transfer. Returns `false` if `ticket` belongs to another request.
    pub(crate) fn on_hand_over_answer(
        &mut self,
        ticket: Ticket,
        answer: Result<(NodeId, Epoch), Rejection>,
        out: &mut Effects<L, S>,
    ) -> bool {
        let Watch { ordered, .. } = &mut self.health.watch;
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
