//! Requests of operators: membership changes, leadership transfers and snapshots.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{
    AutoPromotion, Change, ChangeError, Configuration, Epoch, LeadershipError, Member, NodeId,
    Position, Rejection, Rng, RoleKind, Ticket, VotingRole,
};

use super::phases::Phase;
use super::{Happening, World};
use crate::checker::{Verdict, Violation};
use crate::{Act, Cluster, MEMBERS_MAX, Protocol, Workload};

/// Rare state.
pub(super) const WISH_GRANTED: &str = "a learner was promoted by its wish";

/// Time for which an answer counts: a second on the slowest clock.
const HEARD: Duration = Duration::from_millis(1200);

/// First request id of this module.
const FIRST: u64 = 1 << 40;

#[derive(Debug, Default)]
pub(super) struct Orders {
    given: u64,
    open: BTreeMap<Ticket, Order>,
}

#[derive(Clone, Copy, Debug)]
enum Order {
    Change,
    /// Transfer, requested from a member that considered itself the leader (`led`) or from another one, which forwards it.
    Transfer {
        led: bool,
    },
}

impl Orders {
    fn give(&mut self, order: Order) -> Ticket {
        self.given += 1;
        let ticket = Ticket(FIRST + self.given);
        self.open.insert(ticket, order);
        ticket
    }
}

/// Returns `true` if the request id belongs to this module.
pub(super) const fn is_order(ticket: Ticket) -> bool {
    ticket.0 >= FIRST
}

impl<P: Protocol, W: Workload> World<'_, P, W> {
    /// Returns the member that leads in the latest epoch.
    pub(super) fn newest_leader(&self) -> Option<usize> {
        self.leaders().max().map(|(_, host)| host)
    }

    pub(super) fn leaders(&self) -> impl Iterator<Item = (Epoch, usize)> {
        let hosts = self.hosts.iter().enumerate();
        // A primary that needs no quorum also leads while it is cut off for good.
        let is_ending = self.checkers.is_lossy() && self.phase != Phase::Faults;
        hosts.filter_map(move |(host, machine)| {
            let status = machine.process.as_ref()?.replica.status();
            let counts = !is_ending || self.is_core(host);
            (counts && status.role == RoleKind::Leader).then_some((status.epoch, host))
        })
    }

    pub(super) fn configuration_of(&self, host: usize) -> Option<&Configuration> {
        let process = self.hosts[host].process.as_ref()?;
        Some(process.replica.configuration())
    }

    /// Returns the member to ask: usually the latest leader, but sometimes an older one or any member.
    fn addressee(&self, dice: &mut Rng) -> Option<usize> {
        if dice.one_in(12) {
            let all = self.hosts.len() as u64;
            let host = dice.below(all) as usize;
            return self.hosts[host].process.is_some().then_some(host);
        }
        if dice.one_in(4) {
            return self.leaders().min().map(|(_, host)| host);
        }
        self.newest_leader()
    }

    /// Requests a membership change.
    pub(super) fn order_change(&mut self, act: Act, dice: u64) -> Verdict {
        let mut dice = Rng::new(dice);
        let Some(host) = self.addressee(&mut dice) else {
            return Ok(());
        };
        let Some(present) = self.configuration_of(host).cloned() else {
            return Ok(());
        };
        match self.change(act, host, &present, &mut dice) {
            Some(change) => self.ask_for(host, change, &present),
            None => Ok(()),
        }
    }

    /// Requests new voters, none of which is a voter now.
    pub(super) fn replace_voters(&mut self) -> Verdict {
        let Some(host) = self.newest_leader() else {
            return Ok(());
        };
        let Some(present) = self.configuration_of(host).cloned() else {
            return Ok(());
        };
        let voters = present.learners().into_iter().take(MEMBERS_MAX);
        let voters: Vec<_> = voters.map(|id| Member::voter(id, "")).collect();
        if voters.is_empty() {
            return Ok(());
        }
        self.trace.mark("all voters were to be replaced at once");
        self.ask_for(host, Change::Set(voters), &present)
    }

    fn ask_for(&mut self, host: usize, change: Change, present: &Configuration) -> Verdict {
        // Impossible changes are requested, too, and must be rejected.
        if present
            .changed(&change)
            .is_ok_and(|target| !self.is_survivable(&target))
        {
            return Ok(());
        }
        self.found(&change, present);
        let ticket = self.orders.give(Order::Change);
        self.trace.hash([self.now.0, host as u64, ticket.0]);
        self.trace.line(self.now, Some(host), || {
            format!("order {ticket}: {change:?}, members: {present}")
        });
        let leads = self.leaders().any(|(_, leader)| leader == host);
        let voters = present.changed(&change).map(|target| target.voters());
        self.turn(host, |process, clock, out| {
            process.replica.reconfigure(clock, ticket, change, out);
        })?;
        let is_begun = leads && self.orders.open.contains_key(&ticket);
        match voters {
            Ok(voters) if is_begun && voters != present.voters() => self.judge_heard(host, &voters),
            _ => Ok(()),
        }
    }

    /// Checks that a leader which has begun a change can have heard a majority of the new voters.
    fn judge_heard(&self, leader: usize, voters: &[NodeId]) -> Verdict {
        let may_be_heard = |host: &usize| {
            // Messages for a paused process wait until it continues.
            let last = self.network.silent_from(*host, leader);
            *host == leader || last.max(self.hosts[leader].paused).after(HEARD) >= self.now
        };
        let hosts = voters.iter().map(|id| id.0 as usize - 1);
        if self.checkers.is_lossy() || 2 * hosts.filter(may_be_heard).count() > voters.len() {
            return Ok(());
        }
        let what = format!("member {} changes the voters to {voters:?}", leader + 1);
        Err(Violation::new(
            "a change begins only if a majority answers",
            what,
        ))
    }

    /// Returns `true` if enough of its voters have intact disks to continue without the others.
    fn is_survivable(&self, target: &Configuration) -> bool {
        let voters = target.voters();
        let lost = |id: &&NodeId| self.plan.lost >> (id.0 - 1) & 1 == 1;
        let lost = voters.iter().filter(lost).count();
        voters.len() <= MEMBERS_MAX && 2 * (voters.len() - lost) > voters.len()
    }

    /// Starts new hosts before they become members. Their configs name the present voters.
    fn found(&mut self, change: &Change, present: &Configuration) {
        let coming = match change {
            Change::Add(member) => vec![member.id],
            Change::Set(all) => all.iter().map(|member| member.id).collect(),
            _ => Vec::new(),
        };
        for id in coming {
            let host = id.0 as usize - 1;
            if self.clusters[host].is_some() {
                continue;
            }
            let learners = vec![id];
            self.checkers.on_founded(host, &present.voters());
            self.clusters[host] = Some(Cluster {
                members: present.voters(),
                learners,
                ..self.plan.cluster()
            });
            self.crowd.reach |= 1 << host;
            self.agenda.put(self.now, Happening::Start { host });
        }
    }

    fn change(
        &self,
        act: Act,
        leader: usize,
        present: &Configuration,
        dice: &mut Rng,
    ) -> Option<Change> {
        let id = |host: usize| NodeId(host as u64 + 1);
        let lost = |id: &NodeId| self.plan.lost >> (id.0 - 1) & 1 == 1;
        let strangers = (0..self.hosts.len()).map(id);
        let strangers: Vec<_> = strangers
            .filter(|id| !present.contains(*id) && !lost(id))
            .collect();
        let members: Vec<_> = present.members().iter().map(|member| member.id).collect();
        let refused = |id: &NodeId| self.hosts[id.0 as usize - 1].refused;
        let gone: Vec<_> = members.iter().copied().filter(refused).collect();
        let leaving = if gone.is_empty() { &members } else { &gone };
        let one = |of: &[NodeId], dice: &mut Rng| {
            let nth = dice.below(of.len().max(1) as u64) as usize;
            of.get(nth).copied()
        };
        let come = |dice: &mut Rng| Some(Member::learner(one(&strangers, dice)?, ""));
        Some(match act {
            Act::Add => Change::Add(come(dice)?),
            Act::AddForVote => Change::Add(come(dice)?.with_auto_promotion(AutoPromotion::Vote)),
            Act::AddInPlace => Change::Add(
                come(dice)?.with_auto_promotion(AutoPromotion::Replace(one(leaving, dice)?)),
            ),
            Act::Promote => Change::Promote(one(&present.learners(), dice)?),
            Act::Demote => Change::Demote(one(&present.voters(), dice)?),
            Act::Remove => Change::Remove(one(leaving, dice)?),
            Act::RemoveLeader => Change::Remove(id(leader)),
            Act::Replace => Change::Replace {
                old: one(leaving, dice)?,
                new: one(&present.learners(), dice)?,
            },
            Act::Prefer => Change::Prefer(one(&members, dice)?, dice.below(4) as u8),
            Act::Set => {
                let sound = (0..self.hosts.len()).map(id).filter(|id| !lost(id));
                let chosen = sound.filter(|_| dice.one_in(2));
                Change::Set(
                    chosen
                        .take(MEMBERS_MAX)
                        .map(|id| Member::voter(id, ""))
                        .collect(),
                )
            }
        })
    }

    /// Requests a leadership transfer.
    pub(super) fn order_transfer(&mut self, to: Option<usize>, dice: u64) -> Verdict {
        let Some(host) = self.addressee(&mut Rng::new(dice)) else {
            return Ok(());
        };
        let to = to.map(|to| NodeId(to as u64 + 1));
        let own = NodeId(host as u64 + 1);
        let process = self.hosts[host].process.as_ref();
        let led = process.is_some_and(|process| process.replica.status().leader == Some(own));
        let ticket = self.orders.give(Order::Transfer { led });
        self.trace.hash([self.now.0, host as u64, ticket.0]);
        self.trace.line(self.now, Some(host), || {
            format!("order {ticket}: hand over to {to:?}")
        });
        self.turn(host, |process, clock, out| {
            process.replica.transfer(clock, ticket, to, out);
        })
    }

    /// Requests a snapshot of a member's present state.
    pub(super) fn order_snapshot(&mut self, host: usize) -> Verdict {
        self.trace.hash([self.now.0, host as u64, u64::MAX]);
        self.trace
            .line(self.now, Some(host), || "is to take a snapshot".to_owned());
        self.turn(host, |process, _, _| {
            let promised = process.replica.request_snapshot().unwrap_or_default();
            process.ordered = promised.max(process.ordered);
        })
    }

    /// Checks that a member has taken all snapshots that were requested since its start.
    pub(super) fn has_what_was_ordered(&self, host: usize) -> Verdict {
        let Some(process) = &self.hosts[host].process else {
            return Ok(());
        };
        let newest = process.replica.snapshot();
        let newest = newest.map_or(Position::ZERO, |newest| newest.position);
        if newest >= process.ordered {
            return Ok(());
        }
        let what = format!(
            "member {} has one of {newest}, and promised one of {}",
            host + 1,
            process.ordered
        );
        Err(Violation::new("a snapshot that is ordered is taken", what))
    }

    pub(super) fn on_declined(&mut self, ticket: Ticket, why: &Rejection) {
        let order = self.orders.open.remove(&ticket);
        self.trace.mark(match (order, why) {
            (Some(Order::Transfer { .. }), Rejection::Unfit(LeadershipError::Silent(_))) => {
                "a hand-over was given up"
            }
            (Some(Order::Transfer { .. }), _) => "a hand-over was refused",
            (_, Rejection::Change(ChangeError::UnderWay)) => {
                "a change of members was refused: another is under way"
            }
            (_, Rejection::Change(ChangeError::TooEarly)) => {
                "a change of members was refused: the leader is too new"
            }
            (_, Rejection::Change(_)) => "a change of members was refused: it cannot be",
            _ => "a change of members was refused: no leader",
        });
    }

    pub(super) fn on_undecided(&mut self, ticket: Ticket) {
        self.orders.open.remove(&ticket);
        self.trace.mark("a change of members was left undecided");
    }

    pub(super) fn on_reconfigured(&mut self, host: usize, ticket: Ticket, at: Position) -> Verdict {
        self.orders.open.remove(&ticket);
        self.trace.mark("members were changed");
        let leaves = self
            .configuration_of(host)
            .is_some_and(|now| !now.contains(NodeId(host as u64 + 1)));
        if leaves {
            self.trace.mark("a leader removed itself");
        }
        self.checkers.on_reconfigured(host, at)
    }

    pub(super) fn on_transferred(
        &mut self,
        host: usize,
        ticket: Ticket,
        (to, epoch): (NodeId, Epoch),
    ) -> Verdict {
        let order = self.orders.open.remove(&ticket);
        self.trace.mark("leadership was handed over");
        let leads = self.checkers.leads(to, epoch);
        // A member that led itself cannot be its own successor. One that forwarded the request can.
        let led = !matches!(order, Some(Order::Transfer { led: false }));
        if leads && !(led && to == NodeId(host as u64 + 1)) {
            // The report of a forwarded order comes from a member that has transferred nothing.
            return if led {
                self.checkers.on_transferred(host, to, epoch)
            } else {
                Ok(())
            };
        }
        let what = format!("member {} says that {to} leads {epoch}", host + 1);
        Err(Violation::new("who is said to have taken over leads", what))
    }

    /// Reduces the healed members to a random minimal set that is a quorum of every possible configuration.
    ///
    /// This is skipped while a membership change is pending, because it may need any of the members.
    pub(super) fn shrink_core(&mut self) {
        let mut open = self.orders.open.values();
        if open.any(|order| matches!(order, Order::Change)) {
            return;
        }
        let mut order: Vec<usize> = (0..self.hosts.len()).collect();
        for index in (1..order.len()).rev() {
            order.swap(index, self.rng.below(index as u64 + 1) as usize);
        }
        let hosts = self.hosts.iter().enumerate();
        let running = hosts.filter(|(_, machine)| machine.process.is_some());
        let running = running.fold(0, |running, (host, _)| running | 1 << host);
        for host in order {
            let without = self.core & !(1 << host);
            if self.checkers.can_decide(without, running) {
                self.core = without;
            }
        }
    }

    /// Returns the number of learners that wait for a promotion.
    pub(super) fn waiting_for_votes(&self) -> u32 {
        let configuration = self
            .newest_leader()
            .and_then(|host| self.configuration_of(host));
        let members = configuration.iter().flat_map(|present| present.members());
        members.filter(|member| member.wish.is_some()).count() as u32
    }

    /// Checks that no membership change is unfinished and no healed learner waits for a promotion.
    pub(super) fn settled_members(&self) -> Verdict {
        let Some(host) = self.newest_leader().filter(|_| self.plan.changes) else {
            return Ok(());
        };
        let Some(present) = self.configuration_of(host) else {
            return Ok(());
        };
        let waits = |member: &&Member| {
            let healed = self.is_core(member.id.0 as usize - 1);
            member.standing == VotingRole::Learner && member.wish.is_some() && healed
        };
        let waiting = present.members().iter().find(waits);
        if !present.is_joint() && waiting.is_none() {
            return Ok(());
        }
        let what = format!("member {} leads {present}, {waiting:?} waits", host + 1);
        Err(Violation::new("no change is left under way (L4)", what))
    }
}
