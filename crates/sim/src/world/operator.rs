//! Operator of protocols with appointed leaders.
//!
//! It regularly checks if there is a leader. If there has been none for a while, it promotes running members until one
//! leads. It forces promotions only if the protocol's [`Guarantee`] defines what that may lose.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{
    Configuration, Epoch, LeadershipError, NodeId, Rejection, Report, Rng, RoleKind, Status, Ticket,
};

use super::orders::is_order;
use super::phases::Phase;
use super::{Happening, World};
use crate::campaign::PROMOTIONS;
use crate::checker::{Verdict, Violation};
use crate::{ExtraFaultKind, Guarantee, Moment, Plan, Protocol, Workload};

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
    /// Promotions without an answer: the member, and the number of its start.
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
}

impl Operator {
    pub(super) fn new(plan: &Plan, guarantee: Guarantee) -> Self {
        // With separate random numbers, runs of other protocols do not depend on the operator.
        let mut rng = Rng::new(plan.seed ^ 0x6f70_6572_6174_6f72);
        // With long links, it takes longer to notice a new leader.
        let timeout = plan.patience();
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
            rng,
        }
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
    host: usize,
    status: Status,
    members: &'a Configuration,
}

impl Sight<'_> {
    const fn id(&self) -> NodeId {
        NodeId(self.host as u64 + 1)
    }
}

/// Returns the voters of the last configuration in a log of the latest epoch, including those that are leaving.
fn voting(shown: &[Sight<'_>]) -> Vec<usize> {
    let newest = shown
        .iter()
        .max_by_key(|one| (one.status.epoch, one.status.configured));
    let votes = |one: &&Sight<'_>| newest.is_some_and(|newest| newest.members.votes(one.id()));
    let voting = shown.iter().filter(votes);
    voting.map(|one| one.host).collect()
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

impl<P: Protocol, W: Workload> World<'_, P, W> {
    pub(super) fn order_promotion(&mut self, host: usize, force: bool) {
        let order = Happening::Promote { host, force };
        self.agenda.put(self.now, order);
    }

    /// Checks if there is a leader.
    pub(super) fn on_look(&mut self) {
        let shown = self.in_sight();
        let (led, voting) = (is_led(&shown), voting(&shown));
        let sight: Vec<usize> = shown.iter().map(|one| one.host).collect();
        let in_need = self.phase != Phase::Faults;
        let Some(operator) = &mut self.operator else {
            return;
        };
        let next = self.now.after(operator.every);
        // Forces a promotion from time to time, even if there is a leader.
        let lossy = self.checkers.is_lossy();
        let targets = if lossy { &sight } else { &voting };
        let force = operator.forces && !in_need && operator.rng.one_in(50) && !targets.is_empty();
        // The restart that lowers the level would not get past damaged snapshots.
        let mut kinds = self.extra.iter().map(|fault| &fault.kind);
        let damages = kinds.any(|kind| *kind == ExtraFaultKind::DamageSnapshots);
        let force = force && !(damages && operator.guarantee == Guarantee::LostByForce);
        let forced = force.then(|| targets[operator.rng.below(targets.len() as u64) as usize]);
        let voters = voting.iter().fold(0, |all, host| all | 1 << host);
        let dead_end = !led && in_need && voters & !operator.barred() == 0;
        let chosen = if led || dead_end {
            (operator.due, operator.named, operator.diverged) = (None, None, 0);
            operator.unaware = 0;
            operator.behind.clear();
            None
        } else {
            operator.decide(self.now, in_need, (&voting, &sight))
        };
        // The change that made them voters has reached none of them (docs/primary-backup.md).
        let needs_force = in_need && voters & !operator.unaware == 0;
        self.agenda.put(next, Happening::Look);
        if dead_end {
            self.leave_dead_end(&voting);
        }
        if let Some(host) = forced {
            self.order_promotion(host, true);
        }
        if let Some(host) = chosen {
            self.order_promotion(host, needs_force);
        }
    }

    /// Restarts all voters if none can lead because of diverged ones, so that these go back to snapshots from before the loss. If
    /// the snapshots contain lost entries, too, only a new cluster helps (docs/primary-backup.md).
    fn leave_dead_end(&mut self, voting: &[usize]) {
        let Some(operator) = &mut self.operator else {
            return;
        };
        if operator.restarted.replace(self.now).is_some() {
            self.stranded = true;
            return;
        }
        for host in voting {
            self.hosts[*host].kill();
            self.agenda.put(self.now, Happening::Start { host: *host });
        }
    }

    /// Restarts all members at a lower level if too few of them may be able to acknowledge
    /// (docs/primary-backup.md). The caller starts them again.
    pub(super) fn weaken_if_needed(&mut self) {
        let is_whole = (0..self.hosts.len()).all(|host| self.is_core(host));
        let Some(operator) = &mut self.operator else {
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
            for host in &mut self.hosts {
                host.kill();
            }
            self.checkers.on_weakened();
        }
    }

    /// Checks that a member has answered every promotion since its start.
    pub(super) fn has_answered(&self, host: usize) -> Verdict {
        let mut open = self.operator.iter().flat_map(|operator| &operator.open);
        let Some((ticket, _)) = open.find(|(_, of)| **of == (host, self.hosts[host].run)) else {
            return Ok(());
        };
        let what = format!("member {}: order {ticket}", host + 1);
        Err(Violation::new("every promotion is answered", what))
    }

    /// Returns the states of all members that run and can be reached.
    fn in_sight(&self) -> Vec<Sight<'_>> {
        let hosts = self.hosts.iter().enumerate();
        let shown = hosts.filter_map(|(host, machine)| {
            let away = self.phase != Phase::Faults && !self.is_core(host);
            let process = machine.process.as_ref()?;
            (machine.paused <= self.now && !away).then(|| Sight {
                host,
                status: process.replica.status(),
                members: process.replica.configuration(),
            })
        });
        shown.collect()
    }

    /// Promotes a member if it runs.
    pub(super) fn on_promote(&mut self, host: usize, force: bool) -> Verdict {
        let Some(operator) = &mut self.operator else {
            return Ok(());
        };
        operator.orders += 1;
        let ticket = Ticket(operator.orders);
        // A paused member may get the order when it is too late to lower the level.
        let force = force && (self.phase == Phase::Faults || self.checkers.may_have_lost());
        let mut round = None;
        if let Some(process) = &self.hosts[host].process {
            operator.open.insert(ticket, (host, self.hosts[host].run));
            if force {
                operator.forced.push(ticket);
                self.checkers.on_force_ordered(host);
            }
            // The round may be over, or be sought by another member, too.
            if operator.forces && self.phase == Phase::Faults && operator.rng.one_in(3) {
                let known = self.protocol.appointment(process.replica.status().epoch);
                round = Some(known + operator.rng.below(3));
            }
        }
        self.trace.hash([self.now.0, host as u64, ticket.0]);
        self.trace.line(self.now, Some(host), || {
            let how = if force { " by force" } else { "" };
            format!("is to be promoted{how}, order {ticket}")
        });
        self.turn(host, |process, clock, out| {
            process.replica.promote(clock, ticket, (round, force), out);
        })
    }

    /// Handles a report of a member.
    pub(super) fn on_report(&mut self, host: usize, report: &Report) -> Verdict {
        self.trace
            .line(self.now, Some(host), || format!("{report:?}"));
        if let Some(operator) = &mut self.operator
            && let Report::Promoted { ticket, .. }
            | Report::Declined { ticket, .. }
            | Report::Undecided { ticket } = report
        {
            operator.open.remove(ticket);
        }
        match report {
            Report::Promoted { ticket, epoch, .. } => self.on_promoted(host, *ticket, *epoch),
            Report::Declined { ticket, why } if is_order(*ticket) => {
                self.on_declined(*ticket, why);
            }
            Report::Declined { why, .. } => self.on_refusal(host, why),
            Report::Reconfigured { ticket, at } => return self.on_reconfigured(host, *ticket, *at),
            Report::Transferred { ticket, to, epoch } => {
                return self.on_transferred(host, *ticket, (*to, *epoch));
            }
            Report::Undecided { ticket } => self.on_undecided(*ticket),
            Report::Cut { .. } => {}
            Report::Lost { last, .. } if self.checkers.on_lost(host, *last) => {
                self.trace
                    .mark("a member reported that committed entries are lost");
            }
            Report::Lost { .. } => {
                let what = format!("member {}: {report:?}", host + 1);
                return Err(Violation::new("what is chosen is never lost (A1)", what));
            }
        }
        Ok(())
    }

    fn on_promoted(&mut self, host: usize, ticket: Ticket, epoch: Epoch) {
        self.trace.mark(PROMOTIONS[0]);
        let operator = self.operator.as_ref();
        let forced = operator.is_some_and(|operator| operator.forced.contains(&ticket));
        self.checkers.on_promoted(epoch, forced);
        if forced {
            self.trace.mark("a member was promoted by force");
            let members = self.configuration_of(host);
            if members.is_some_and(|members| !members.votes(NodeId(host as u64 + 1))) {
                self.trace
                    .mark("a member without a vote was promoted by force");
            }
        }
    }

    fn on_refusal(&mut self, host: usize, why: &Rejection) {
        let diverged = *why == Rejection::Unfit(LeadershipError::Diverged);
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
                named = Some(*member);
            }
        }
        let named = named.map(|NodeId(id)| id as usize - 1);
        if let Some(operator) = &mut self.operator {
            operator.behind.extend(named.map(|named| (host, named)));
            operator.named = named.or(operator.named);
            operator.unanswered =
                (*why == Rejection::Unfit(LeadershipError::NoQuorum)).then_some(host);
            operator.due = operator.due.map(|due| due.min(self.now));
            operator.diverged |= u16::from(diverged) << host;
            // If the voters have diverged, a member without a vote may be all that is left.
            let has_no_vote = matches!(why, Rejection::Unfit(LeadershipError::NoVote(_)));
            operator.unaware |= u16::from(has_no_vote) << host;
            if has_no_vote && operator.diverged != 0 && self.phase != Phase::Faults {
                self.order_promotion(host, true);
            }
        }
    }
}
