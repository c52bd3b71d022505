//! Requests of operators: membership changes, leadership transfers and snapshots.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{
    AutoPromotion, Change, ChangeError, Configuration, Epoch, LeadershipError, Member, NodeId,
    Position, Rejection, Rng, RoleKind, Ticket, VotingRole,
};
use quorate_engine::Request;

use super::directory::Task;
use super::engine::Input;
use super::phases::Phase;
use super::{At, Event, Family, World, id, index};
use crate::checker::Verdict;
use crate::{Act, Cluster, MEMBERS_MAX};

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

impl World<'_> {
    /// Returns the member that leads a log in the latest epoch.
    pub(super) fn newest_leader(&self, log: usize) -> Option<At> {
        self.leaders(log).max().map(|(_, host)| At { host, log })
    }

    /// Returns the epochs and hosts of all members that take themselves for leaders of a log.
    pub(super) fn leaders(&self, log: usize) -> impl Iterator<Item = (Epoch, usize)> {
        self.all_of(log).filter_map(move |at| {
            let status = self[at].running.as_ref()?.state.status;
            // A primary that needs no quorum also leads while it is cut off for good.
            let is_ending = self.history(at)?.checkers.is_lossy() && self.phase != Phase::Faults;
            let counts = !is_ending || self.is_core(at.host);
            (counts && status.role == RoleKind::Leader).then_some((status.epoch, at.host))
        })
    }

    pub(super) fn configuration_of(&self, at: At) -> Option<&Configuration> {
        Some(self[at].running.as_ref()?.engine.configuration())
    }

    /// Returns the member to ask: usually the latest leader, but sometimes an older one or any member.
    fn addressee(&self, log: usize, rng: &mut Rng) -> Option<At> {
        if rng.one_in(12) {
            let at = self.place(rng.below(self.places.len() as u64) as usize, log);
            return self[at].running.is_some().then_some(at);
        }
        if rng.one_in(4) {
            return self.leaders(log).min().map(|(_, host)| At { host, log });
        }
        self.newest_leader(log)
    }

    /// Requests a membership change.
    pub(super) fn order_change(&mut self, log: usize, act: Act, seed: u64) -> Verdict {
        let mut rng = Rng::new(seed);
        let Some(at) = self.addressee(log, &mut rng) else {
            return Ok(());
        };
        self.change(act, at, &mut rng)
            .map_or(Ok(()), |change| self.ask_for(at, change))
    }

    /// Requests new voters, none of which is a voter now.
    pub(super) fn replace_voters(&mut self) -> Verdict {
        let Some(at) = self.newest_leader(0) else {
            return Ok(());
        };
        let learners = self.running(at).engine.configuration().learners();
        let voters = learners.into_iter().take(MEMBERS_MAX);
        let voters: Vec<_> = voters.map(|id| Member::voter(id, "")).collect();
        if voters.is_empty() {
            return Ok(());
        }
        self.trace.mark("all voters were to be replaced at once");
        self.ask_for(at, Change::Set(voters))
    }

    pub(super) fn ask_for(&mut self, at: At, change: Change) -> Verdict {
        let present = self.running(at).engine.configuration().clone();
        // Impossible changes are requested, too, and must be rejected.
        let target = present.changed(&change).ok();
        if target
            .as_ref()
            .is_some_and(|target| !self.is_survivable(target))
        {
            return Ok(());
        }
        self.start_newcomers(at.log, &change, &present);
        self.logs[at.log].may_have_changed = true;
        let ticket = self.orders.give(Order::Change);
        self.hash(at, ticket.0);
        self.line(at, |_| {
            format!("order {ticket}: {change:?}, members: {present}")
        });
        let leads = self.leaders(at.log).any(|(_, leader)| leader == at.host);
        self.give(at, Input::Request(Request::Reconfigure(ticket, change)))?;
        let is_taken = self[at]
            .running
            .as_ref()
            .is_some_and(|it| !it.state.has_waiting_requests);
        let is_begun = leads && is_taken && self.orders.open.contains_key(&ticket);
        match target.map(|target| target.voters()) {
            Some(voters) if is_begun && voters != present.voters() => self.check_heard(at, &voters),
            _ => Ok(()),
        }
    }

    /// Checks that a leader which has begun a change can have heard a majority of the new voters.
    fn check_heard(&self, at: At, voters: &[NodeId]) -> Verdict {
        let leader = &self.hosts[at.host];
        let may_be_heard = |member: &usize| {
            // Messages for a paused process wait until it continues.
            let last = self.network.silent_from(*member, leader.member);
            *member == leader.member || last.max(leader.paused_until).after(HEARD) >= self.now
        };
        let heard = voters.iter().copied().map(index).filter(may_be_heard);
        let is_lossy = self.history(at).is_some_and(|it| it.checkers.is_lossy());
        let holds = is_lossy || 2 * heard.count() > voters.len();
        let what = || format!("it changes the voters to {voters:?}");
        self.ensure(
            holds,
            at,
            "a change begins only if a majority answers",
            what,
        )
    }

    /// Returns `true` if enough of its voters have intact disks to continue without the others.
    fn is_survivable(&self, target: &Configuration) -> bool {
        let voters = target.voters();
        let lost = |id: &&NodeId| self.plan.lost >> (id.0 - 1) & 1 == 1;
        let lost = voters.iter().filter(lost).count();
        voters.len() <= MEMBERS_MAX && 2 * (voters.len() - lost) > voters.len()
    }

    /// Starts a log on new members before they are added.
    fn start_newcomers(&mut self, log: usize, change: &Change, present: &Configuration) {
        let coming = match change {
            Change::Add(member) => vec![member.id],
            Change::Set(all) => all.iter().map(|member| member.id).collect(),
            _ => Vec::new(),
        };
        for id in coming {
            let at = self.place(index(id), log);
            if !matches!(self[at].task, Task::Nothing) {
                continue;
            }
            self[at].task = Task::Run;
            self.logs[log].crowd.reach |= 1 << index(id);
            if self.family == Family::Hosts {
                self.within(500, Event::Tend(at));
                continue;
            }
            // Its config names the present voters.
            self.histories[0]
                .checkers
                .on_founded(at.host, &present.voters());
            self[at].cluster = Some(Cluster {
                members: present.voters(),
                learners: vec![id],
                ..self.plan.cluster()
            });
            self.after(Duration::ZERO, Event::Start(at.host));
        }
    }

    fn change(&self, act: Act, leader: At, dice: &mut Rng) -> Option<Change> {
        let present = self.configuration_of(leader)?;
        let lost = |id: &NodeId| self.plan.lost >> index(*id) & 1 == 1;
        let strangers = (0..self.places.len()).map(id);
        let strangers: Vec<_> = strangers
            .filter(|id| !present.contains(*id) && !lost(id))
            .collect();
        let members: Vec<_> = present.members().iter().map(|member| member.id).collect();
        let refused = |id: &NodeId| self.hosts[index(*id)].losses.is_refused;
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
            Act::RemoveLeader => Change::Remove(self.id_of(leader)),
            Act::Replace => Change::Replace {
                old: one(leaving, dice)?,
                new: one(&present.learners(), dice)?,
            },
            Act::Prefer => Change::Prefer(one(&members, dice)?, dice.below(4) as u8),
            Act::Set => {
                let sound = (0..self.places.len()).map(id).filter(|id| !lost(id));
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
    pub(super) fn order_transfer(&mut self, log: usize, to: Option<usize>, seed: u64) -> Verdict {
        let Some(at) = self.addressee(log, &mut Rng::new(seed)) else {
            return Ok(());
        };
        let (to, led) = (
            to.map(id),
            self.running(at).state.status.leader == Some(self.id_of(at)),
        );
        let ticket = self.orders.give(Order::Transfer { led });
        self.hash(at, ticket.0);
        self.line(at, |_| format!("order {ticket}: hand over to {to:?}"));
        self.give(at, Input::Request(Request::Transfer(ticket, to)))
    }

    /// Requests a snapshot of a member's present state.
    pub(super) fn order_snapshot(&mut self, at: At) -> Verdict {
        let Some(running) = &mut self[at].running else {
            return Ok(());
        };
        let promised = running.engine.request_snapshot().unwrap_or_default();
        running.ordered = promised.max(running.ordered);
        self.hash(at, u64::MAX);
        self.line(at, |_| "is to take a snapshot".to_owned());
        self.attempt(at, |this| this.turn(at))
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

    pub(super) fn on_reconfigured(
        &mut self,
        at: At,
        ticket: Ticket,
        position: Position,
    ) -> Verdict {
        self.orders.open.remove(&ticket);
        self.trace.mark("members were changed");
        if !self
            .running(at)
            .engine
            .configuration()
            .contains(self.id_of(at))
        {
            self.trace.mark("a leader removed itself");
        }
        let history = self.history(at).expect("it has committed the change");
        history.checkers.on_reconfigured(at.host, position)
    }

    pub(super) fn on_transferred(
        &mut self,
        at: At,
        ticket: Ticket,
        to: NodeId,
        epoch: Epoch,
    ) -> Verdict {
        let order = self.orders.open.remove(&ticket);
        self.trace.mark("leadership was handed over");
        // A member that led itself cannot be its own successor. One that forwarded the request can.
        let led = !matches!(order, Some(Order::Transfer { led: false }));
        let checkers = self.history(at).map(|history| &history.checkers);
        match checkers.filter(|it| it.leads(to, epoch) && !(led && to == self.id_of(at))) {
            Some(checkers) if led => checkers.on_transferred(at.host, to, epoch),
            // The report of a forwarded order comes from a member that has transferred nothing.
            Some(_) => Ok(()),
            None => {
                let what = format!("it says that {to} leads {epoch}");
                Err(self.violation(at, "who is said to have taken over leads", &what))
            }
        }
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
            if self.histories[0]
                .checkers
                .can_decide(without.into(), running)
            {
                self.core = without;
            }
        }
    }

    /// Returns the number of learners that wait for a promotion.
    pub(super) fn waiting_for_votes(&self) -> u32 {
        let configuration = self
            .newest_leader(0)
            .and_then(|at| self.configuration_of(at));
        let members = configuration.iter().flat_map(|present| present.members());
        members.filter(|member| member.wish.is_some()).count() as u32
    }

    /// Checks that no membership change is unfinished and no healed learner waits for a promotion.
    pub(super) fn check_settled_members(&self) -> Verdict {
        let Some(at) = self.newest_leader(0).filter(|_| self.plan.changes) else {
            return Ok(());
        };
        let present = self.running(at).engine.configuration();
        let waits = |member: &&Member| {
            member.standing == VotingRole::Learner
                && member.wish.is_some()
                && self.is_core(index(member.id))
        };
        let waiting = present.members().iter().find(waits);
        let (holds, what) = (!present.is_joint() && waiting.is_none(), || {
            format!("it leads {present}, {waiting:?} waits")
        });
        self.ensure(holds, at, "no change is left under way (L4)", what)
    }
}
