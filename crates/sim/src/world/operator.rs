//! Operator of protocols with appointed leaders.
//!
//! It regularly checks if there is a leader. If there has been none for a while, it promotes running members until one
//! leads. It forces promotions only if the protocol's [`Guarantee`] defines what that may lose.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{
    Configuration, Epoch, LeadershipError, NodeId, Rejection, Report, Rng, RoleKind, Status, Ticket,
};
use quorate_engine::Request;

use super::cluster::is_keepers;
use super::engine::Input;
use super::orders::is_order;
use super::phases::Phase;
use super::{At, Event, World, index};
use crate::campaign::PROMOTIONS;
use crate::checker::Verdict;
use crate::rare::OLD_PRIMARY;
use crate::trace::Trace;
use crate::{ExtraFaultKind, Guarantee, Moment};

/// Operator of one history. It knows members by their indices.
pub(super) struct Operator {
    rng: Rng,
    /// Interval of the checks.
    every: Duration,
    /// Time without a leader after which it promotes a member.
    pub(super) patience: Duration,
    /// Time that it waits for an answer.
    waits: Duration,
    /// Time of the next promotion if there is still no leader. `None` if there is one.
    due: Option<Moment>,
    /// Member that was reported to have more entries than the last promoted one.
    named: Option<usize>,
    /// Member whose last promotion found no quorum. It may know only former voters.
    unanswered: Option<usize>,
    /// Number of promotions.
    orders: u64,
    guarantee: Guarantee,
    /// `true` if it forces some promotions.
    forces: bool,
    /// Request ids of forced promotions.
    forced: Vec<Ticket>,
    /// Promotions without an answer: the host, and the number of its run.
    open: BTreeMap<Ticket, (usize, u64)>,
    /// `true` once members start with [`Protocol::weaken`].
    pub(super) has_weakened: bool,
    /// Members that cannot lead because their states contain lost entries, one bit each.
    diverged: u16,
    /// Members that were refused because they know of no vote of theirs, one bit each.
    unaware: u16,
    /// Members that were refused because another has more entries, and that one.
    behind: Vec<(usize, usize)>,
    /// Time at which all of them were restarted.
    pub(super) restarted: Option<Moment>,
    /// Primary that has restarted on an older disk, until that is refused or the log has a leader.
    /// It looks like a crash, so the operator promotes nobody.
    pub(super) old_primary: Option<usize>,
}

impl Operator {
    pub(super) fn new(seed: u64, timeout: Duration, guarantee: Guarantee) -> Self {
        // With separate random numbers, runs of other protocols do not depend on the operator.
        let mut rng = Rng::new(seed ^ 0x6f70_6572_6174_6f72);
        // With long links, the timeout is longer, and so is the time to notice a new leader.
        let patience = rng.duration(timeout, 3 * timeout);
        let forces = match guarantee {
            Guarantee::Kept => false,
            // Without force, the members must recover at their own level.
            Guarantee::LostByForceInChange => rng.one_in(2),
            _ => true,
        };
        Self {
            guarantee,
            open: BTreeMap::new(),
            has_weakened: false,
            every: rng.duration(timeout / 8, timeout / 2),
            patience,
            waits: timeout + patience,
            due: None,
            named: None,
            unanswered: None,
            orders: 0,
            forces,
            forced: Vec::new(),
            diverged: 0,
            unaware: 0,
            behind: Vec::new(),
            restarted: None,
            old_primary: None,
            rng,
        }
    }

    /// Returns `true` if it has forced a promotion at the level `quorum`.
    pub(super) fn has_forced_at_quorum(&self) -> bool {
        self.guarantee == Guarantee::LostByForce && !self.forced.is_empty()
    }

    /// Returns the members that cannot lead because they have diverged, or because one of those has more entries.
    fn barred(&self) -> u16 {
        let behind = self.behind.iter();
        let behind = behind.filter(|(_, named)| self.diverged >> named & 1 == 1);
        behind.fold(self.diverged, |all, (host, _)| all | 1 << host)
    }

    /// Returns the member to promote, if it is time: a voter, or the member that was reported to have more entries.
    ///
    /// After the faults, it always prefers the latter. Before, it does so only sometimes.
    fn decide(
        &mut self,
        now: Moment,
        in_need: bool,
        (voting, sight): (&[usize], &[usize]),
    ) -> Option<usize> {
        let patience = now.after(self.patience);
        if *self.due.get_or_insert(patience) > now || voting.is_empty() {
            return None;
        }
        self.due = Some(now.after(self.waits));
        // After the faults, it does not ask the same members again and again.
        let barred = if in_need { self.barred() } else { 0 };
        let able = voting.iter().filter(|host| barred >> **host & 1 == 0);
        let mut able: Vec<usize> = able.copied().collect();
        if let Some(last) = self.unanswered.take().filter(|_| in_need && able.len() > 1) {
            able.retain(|host| *host != last);
        }
        let any = *able.get(self.rng.below(able.len().max(1) as u64) as usize)?;
        let named = self.named.take().filter(|named| sight.contains(named));
        Some(
            named
                .filter(|_| in_need || self.rng.one_in(2))
                .unwrap_or(any),
        )
    }
}

/// State of a member as the operator sees it.
struct Sight<'a> {
    at: At,
    member: usize,
    status: Status,
    members: &'a Configuration,
}

impl Sight<'_> {
    const fn id(&self) -> NodeId {
        super::id(self.member)
    }
}

/// Returns the voters of the last configuration in a log of the latest epoch, including those that are leaving.
fn voting(shown: &[Sight<'_>]) -> Vec<usize> {
    let newest = shown
        .iter()
        .max_by_key(|one| (one.status.epoch, one.status.configured));
    let votes = |one: &&Sight<'_>| newest.is_some_and(|newest| newest.members.votes(one.id()));
    let voting = shown.iter().filter(votes);
    voting.map(|one| one.member).collect()
}

/// Returns the members that have a vote as far as they know themselves.
fn voting_by_themselves(shown: &[Sight<'_>]) -> Vec<usize> {
    let voting = shown.iter().filter(|one| one.members.votes(one.id()));
    voting.map(|one| one.member).collect()
}

/// Returns `true` if a quorum follows a leader.
fn is_led(shown: &[Sight<'_>]) -> bool {
    let mut leaders = shown
        .iter()
        .filter(|one| one.status.role == RoleKind::Leader);
    leaders.any(|leader| {
        let known = |one: &Sight<'_>| (one.status.epoch, one.status.leader);
        let follows = |id| {
            shown
                .iter()
                .any(|one| one.id() == id && known(one) == known(leader))
        };
        let quorum = leader.members.quorum();
        quorum.is_ok_and(|quorum| quorum.reached(follows))
    })
}

/// Returns `true` if a leader lacks entries that another member has committed.
fn has_lacking_leader(shown: &[Sight<'_>]) -> bool {
    let committed = shown.iter().map(|one| one.status.committed).max();
    let lacks = |one: &Sight<'_>| Some(one.status.last) < committed;
    shown
        .iter()
        .any(|one| one.status.role == RoleKind::Leader && lacks(one))
}

/// Returns `true` if a promotion may be forced while members are given their time to catch up.
///
/// It can void every fetch, so it is a fault. None comes then, unless it may undo an earlier one.
fn allows_force(may_undo: bool, trace: &mut Trace) -> bool {
    trace.mark(if may_undo {
        "a promotion was forced to undo another while members caught up"
    } else {
        "no promotion was forced while members caught up"
    });
    may_undo
}

impl World<'_> {
    pub(super) fn order_promotion(&mut self, at: At, force: bool) {
        self.after(Duration::ZERO, Event::Promote { at, force });
    }

    /// Returns the members that the operator takes for voters.
    ///
    /// A member may have agreed to the latest epoch, and yet know only former voters. If it is the
    /// only one of those in sight after the faults, and has found no quorum, the others are asked.
    fn candidates(&self, history: usize, shown: &[Sight<'_>]) -> Vec<usize> {
        let (voting, operator) = (voting(shown), self.histories[history].operator.as_ref());
        let unanswered = operator.and_then(|operator| operator.unanswered);
        if self.phase != Phase::Faults && unanswered.is_some_and(|member| voting == [member]) {
            voting_by_themselves(shown)
        } else {
            voting
        }
    }

    /// Checks if a history has a leader.
    pub(super) fn on_operate(&mut self, history: usize) {
        let shown = self.in_sight(history);
        let led = is_led(&shown) || !self.needs_promotions(self.histories[history].log);
        let voting = self.candidates(history, &shown);
        let is_catching_up = self.large_state.is_some_and(|large| large.is_awaited());
        let may_undo = is_catching_up && has_lacking_leader(&shown);
        let (sight, places): (Vec<usize>, Vec<At>) =
            shown.iter().map(|one| (one.member, one.at)).unzip();
        let (in_need, one) = (self.phase != Phase::Faults, &mut self.histories[history]);
        let operator = one.operator.as_mut().expect("it has scheduled this");
        self.agenda
            .put(self.now.after(operator.every), Event::Operate(history));
        // Forces a promotion from time to time, even if there is a leader.
        let targets = if one.checkers.is_lossy() {
            &sight
        } else {
            &voting
        };
        let force = operator.forces && !in_need && operator.rng.one_in(50) && !targets.is_empty();
        // The restart that lowers the level would not get past damaged snapshots.
        let mut kinds = self.extra.iter().map(|fault| &fault.kind);
        let damages = kinds.any(|kind| *kind == ExtraFaultKind::DamageSnapshots);
        let force = force && !(damages && operator.guarantee == Guarantee::LostByForce);
        let force = force && (!is_catching_up || allows_force(may_undo, &mut self.trace));
        let forced = force.then(|| targets[operator.rng.below(targets.len() as u64) as usize]);
        let voters = voting.iter().fold(0, |all, member| all | 1 << member);
        let dead_end = !led && in_need && voters & !operator.barred() == 0;
        if let Some(host) = operator.old_primary.take_if(|_| led) {
            self.hosts[host].losses.is_outdated = false;
            self.trace.mark(OLD_PRIMARY);
        }
        let chosen = if led || dead_end || operator.old_primary.is_some() {
            (operator.due, operator.named, operator.diverged) = (None, None, 0);
            operator.unaware = 0;
            operator.behind.clear();
            None
        } else {
            operator.decide(self.now, in_need, (&voting, &sight))
        };
        // The change that made them voters has reached none of them (docs/internals/primary-backup.md).
        let needs_force = in_need && voters & !operator.unaware == 0;
        // Of two processes with one id, it asks the newer one.
        let place = |member| {
            places[sight
                .iter()
                .rposition(|it| *it == member)
                .expect("it is in sight")]
        };
        if dead_end {
            // All voters restart, so that the diverged ones go back to snapshots from before the
            // loss. If the snapshots contain lost entries, too, only a new cluster helps
            // (docs/internals/primary-backup.md).
            let was_restarted = operator.restarted.replace(self.now).is_some();
            self.is_stranded |= was_restarted;
            for at in voting.iter().copied().map(place).filter(|_| !was_restarted) {
                self.kill(at.host);
                self.after(Duration::ZERO, Event::Start(at.host));
            }
        }
        if let Some(member) = forced {
            self.order_promotion(place(member), true);
        }
        if let Some(member) = chosen {
            self.order_promotion(place(member), needs_force);
        }
    }

    /// Restarts all members at a lower level if too few of them may be able to acknowledge
    /// (docs/internals/primary-backup.md). The caller starts them again.
    pub(super) fn weaken_if_needed(&mut self) {
        let is_whole = (0..self.hosts.len()).all(|host| self.is_core(host));
        let Some(operator) = &mut self.histories[0].operator else {
            return;
        };
        let has_forced = !operator.forced.is_empty();
        operator.has_weakened = match operator.guarantee {
            Guarantee::LostByForce => has_forced,
            Guarantee::LostByForceInChange => has_forced || !is_whole,
            _ => false,
        };
        if operator.has_weakened {
            self.trace.mark("the operator lowered the level");
            (0..self.hosts.len()).for_each(|host| self.kill(host));
            self.histories[0].checkers.on_weakened();
        }
    }

    /// Checks that a member has answered every promotion since its start.
    pub(super) fn check_promotions_answered(&self, at: At) -> Verdict {
        let operator = self.history(at).and_then(|it| it.operator.as_ref());
        let mut open = operator.iter().flat_map(|operator| &operator.open);
        let open = open.find(|(_, of)| **of == (at.host, self[at].run));
        self.ensure(open.is_none(), at, "every promotion is answered", || {
            format!("{open:?}")
        })
    }

    /// Returns the states of all members of a history that run and can be reached.
    fn in_sight(&self, history: usize) -> Vec<Sight<'_>> {
        let shown = self.all_of(self.histories[history].log).filter(|at| {
            let is_away = self.phase != Phase::Faults && !self.is_core(at.host);
            self.is_active(*at) && self[*at].facts.history == Some(history) && !is_away
        });
        let shown = shown.map(|at| Sight {
            at,
            member: self.hosts[at.host].member,
            status: self.running(at).state.status,
            members: self.running(at).engine.configuration(),
        });
        shown.collect()
    }

    fn operator(&mut self, at: At) -> Option<&mut Operator> {
        self.history_mut(at)?.operator.as_mut()
    }

    /// Promotes a member if it runs.
    pub(super) fn on_promote(&mut self, at: At, mut force: bool) -> Verdict {
        let (kind, slot) = (&self.logs[at.log].kind, &self.hosts[at.host].slots[at.log]);
        let Some(running) = slot.running.as_ref().filter(|_| kind.is_appointed()) else {
            return Ok(());
        };
        // A member without a history has no operator that waits for the answer.
        let (mut ticket, mut round) = (Ticket(0), None);
        if let Some(history) = slot.facts.history.map(|it| &mut self.histories[it])
            && let Some(operator) = &mut history.operator
        {
            operator.orders += 1;
            ticket = Ticket(operator.orders);
            operator.open.insert(ticket, (at.host, slot.run));
            // A paused member may get the order when it is too late to lower the level.
            force &= self.phase == Phase::Faults || history.checkers.may_have_lost();
            if force {
                operator.forced.push(ticket);
                history.checkers.on_force_ordered(at.host);
            }
            // The round may be over, or be sought by another member, too.
            if operator.forces && self.phase == Phase::Faults && operator.rng.one_in(3) {
                round = Some(kind.appointment(running.state.status.epoch) + operator.rng.below(3));
            }
        }
        self.hash(at, ticket.0);
        let how = if force { " by force" } else { "" };
        self.line(at, |_| format!("is to be promoted{how}, order {ticket}"));
        self.give(
            at,
            Input::Request(Request::Promote {
                ticket,
                round,
                force,
            }),
        )
    }

    /// Handles a report of a member.
    pub(super) fn on_report(&mut self, at: At, report: &Report) -> Verdict {
        self.line(at, |_| format!("{report:?}"));
        if let Report::Promoted { ticket, .. }
        | Report::Declined { ticket, .. }
        | Report::Undecided { ticket }
        | Report::Reconfigured { ticket, .. }
        | Report::Transferred { ticket, .. } = report
            && is_keepers(*ticket)
        {
            self.on_keeper_answer(at.host, *ticket, Ok(None));
            if !matches!(report, Report::Promoted { .. }) {
                return Ok(());
            }
        }
        if self[at].facts.is_unchecked {
            return Ok(());
        }
        if let Some(operator) = self.operator(at)
            && let Report::Promoted { ticket, .. }
            | Report::Declined { ticket, .. }
            | Report::Undecided { ticket } = report
        {
            operator.open.remove(ticket);
        }
        match report {
            Report::Promoted { ticket, epoch, .. } => self.on_promoted(at, *ticket, *epoch),
            Report::Declined { ticket, why } if is_order(*ticket) => self.on_declined(*ticket, why),
            Report::Declined { why, .. } => self.on_refusal(at, why),
            Report::Reconfigured {
                ticket,
                at: position,
            } => return self.on_reconfigured(at, *ticket, *position),
            Report::Transferred { ticket, to, epoch } => {
                return self.on_transferred(at, *ticket, *to, *epoch);
            }
            Report::Undecided { ticket } => self.on_undecided(*ticket),
            Report::Cut { .. } => {}
            Report::Lost { last, .. } => {
                let history = self.history_mut(at);
                let may_be_lost = history.is_some_and(|it| it.checkers.on_lost(at.host, *last));
                self.ensure(may_be_lost, at, "what is chosen is never lost (A1)", || {
                    format!("{report:?}")
                })?;
                self.trace
                    .mark("a member reported that committed entries are lost");
            }
        }
        Ok(())
    }

    fn on_promoted(&mut self, at: At, ticket: Ticket, epoch: Epoch) {
        self.trace.mark(PROMOTIONS[0]);
        if self.managed.is_some() && !is_keepers(ticket) {
            self.trace
                .mark("an operator promoted a backup in a cluster");
        }
        let is_forced = self
            .operator(at)
            .is_some_and(|it| it.forced.contains(&ticket));
        if let Some(history) = self.history_mut(at) {
            history.checkers.on_promoted(epoch, is_forced);
        }
        if is_forced {
            self.trace.mark("a member was promoted by force");
            if !self
                .running(at)
                .engine
                .configuration()
                .votes(self.id_of(at))
            {
                self.trace
                    .mark("a member without a vote was promoted by force");
            }
        }
    }

    fn on_refusal(&mut self, at: At, why: &Rejection) {
        let mut named = None;
        if let Rejection::Unfit(unfit) = why {
            self.trace.mark(match unfit {
                LeadershipError::Behind { .. } => PROMOTIONS[1],
                LeadershipError::Busy => PROMOTIONS[2],
                LeadershipError::Stale { .. } => PROMOTIONS[3],
                LeadershipError::NoQuorum => PROMOTIONS[4],
                LeadershipError::Diverged => "a promotion was refused: its state is void",
                LeadershipError::NoVote(_) | LeadershipError::Silent(_) => {
                    "a promotion was refused: no vote"
                }
            });
            if let LeadershipError::Behind { member, .. } = unfit {
                named = Some(index(*member));
            }
        }
        let (now, member, in_need) = (
            self.now,
            self.hosts[at.host].member,
            self.phase != Phase::Faults,
        );
        let Some(operator) = self.operator(at) else {
            return;
        };
        operator.behind.extend(named.map(|named| (member, named)));
        operator.named = named.or(operator.named);
        operator.unanswered =
            (*why == Rejection::Unfit(LeadershipError::NoQuorum)).then_some(member);
        operator.due = operator.due.map(|due| due.min(now));
        operator.diverged |=
            u16::from(*why == Rejection::Unfit(LeadershipError::Diverged)) << member;
        // If the voters have diverged, a member without a vote may be all that is left.
        let has_no_vote = matches!(why, Rejection::Unfit(LeadershipError::NoVote(_)));
        operator.unaware |= u16::from(has_no_vote) << member;
        if has_no_vote && operator.diverged != 0 && in_need {
            self.order_promotion(at, true);
        }
    }
}
