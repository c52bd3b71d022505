//! Checks of who founds a history, who holds an id, and who may talk to whom.

use std::time::Duration;

use quorate_core::{Life, NodeId, Participation, Position, SessionId, Status};
use quorate_engine::{HistoryId, HistoryStatus, Standing};

use super::Facts;
use crate::checker::Verdict;
use crate::world::messages::Message;
use crate::world::{At, Family, World};

/// Longest time for which a member relies on the answer of another one, with the handshake.
const ANSWER_AGE: Duration = Duration::from_secs(6);
/// Longest time for which a member relies on the greeting of another one, with its delay.
const GREETING_AGE: Duration = Duration::from_secs(8);

impl World<'_> {
    /// Returns the other directories with the id and the history of this one.
    fn rivals(&self, at: At) -> Vec<At> {
        let key = |one: At| (self.hosts[one.host].member, self[one].facts.history);
        let others = self.all_of(at.log).filter(|one| *one != at);
        others.filter(|one| key(*one) == key(at)).collect()
    }

    /// Changes the facts of all rivals, also of those that are exported and wait for their import.
    fn change_rivals(&mut self, at: At, change: impl Fn(&mut Facts)) {
        let (member, history) = (self.hosts[at.host].member, self[at].facts.history);
        for one in self.all_of(at.log).collect::<Vec<_>>() {
            if one != at && self.hosts[one.host].member == member {
                let slot = &mut self[one];
                let all = [Some(&mut slot.facts), slot.task.exported()];
                all.into_iter()
                    .flatten()
                    .filter(|it| it.history == history)
                    .for_each(&change);
            }
        }
    }

    fn any_rival(&self, at: At, holds: impl Fn(&Facts) -> bool) -> bool {
        self.rivals(at)
            .iter()
            .any(|rival| holds(&self[*rival].facts))
    }

    /// Notes that a member has accepted this start of a peer.
    pub(in crate::world) fn note_accepted(&mut self, at: At, peer: At, life: Life) {
        let id = self.id_of(peer);
        self[peer].facts.is_accepted = true;
        let is_again = self[at]
            .facts
            .met
            .insert(id, life)
            .is_some_and(|it| it != life);
        self[at].facts.met_twice |= u64::from(is_again) << self.hosts[peer.host].member;
        self[at].facts.has_met_joiner |= !self.logs[at.log].cluster.members.contains(&id);
    }

    /// Checks the status of an admission. With `has_founded`, it has just become one of the founders.
    pub(in crate::world) fn check_status(
        &mut self,
        at: At,
        status: &HistoryStatus,
        has_founded: bool,
    ) -> Verdict {
        if self[at].facts.is_unchecked {
            return Ok(());
        }
        match (self.history(at).and_then(|it| it.id), status.id) {
            (None, None) => self[at].facts.last_empty = Some(self.now),
            (None, Some(id)) => self.join_history(at, id)?,
            (Some(known), id) => {
                let what = || format!("it went from history {known} to {status:?}");
                self.ensure(
                    id.is_none_or(|id| id == known),
                    at,
                    "histories never mix (H1)",
                    what,
                )?;
            }
        }
        self.check_drawing(at, status)?;
        let (now, is_admitted) = (self.now, status.standing == Standing::Admitted);
        let facts = &mut self[at].facts;
        if !is_admitted {
            (facts.last_waiting, facts.waited_in) = (Some(now), facts.life);
        }
        if std::mem::replace(&mut facts.is_admitted, is_admitted) || !is_admitted {
            return Ok(());
        }
        (facts.is_contested, facts.claimed, facts.is_accepted) = (false, now, false);
        facts.admitted_in = facts.life;
        // A crash can end the process that has stored its admission before it reports that.
        let stored = facts.last_waiting.filter(|_| facts.last_start == now);
        let is_overtaken = |rival: &Facts| {
            (rival.is_admitted || rival.has_voted) && stored.is_some_and(|at| rival.claimed > at)
        };
        if !has_founded && !self.any_rival(at, is_overtaken) {
            return self.check_claim(at);
        }
        // However late a founder completes the founding, it is the first disk of its id.
        let has_successor = self.any_rival(at, |rival| rival.has_voted);
        self[at].facts.is_contested =
            has_successor || self.any_rival(at, |rival| rival.is_admitted);
        self[at].facts.retired = has_successor.then(Vec::new);
        Ok(())
    }

    /// Checks that a directory draws the ids of sessions for good, and in a cluster from the start.
    fn check_drawing(&mut self, at: At, status: &HistoryStatus) -> Verdict {
        let has_drawn =
            std::mem::replace(&mut self[at].facts.draws_sessions, status.draws_sessions);
        if status.draws_sessions && !has_drawn {
            self.trace.mark("a member began to draw session ids");
        }
        // A repair can lose the decision, but only together with the id of the history.
        let is_due = status.id.is_some() && (has_drawn || self.managed.is_some());
        let holds = status.draws_sessions || !is_due;
        self.ensure(holds, at, "a member keeps drawing session ids (S8)", || {
            format!("{status:?}")
        })
    }

    /// Checks that a directory takes its id only from one that its peers no longer hear.
    fn check_claim(&mut self, at: At) -> Verdict {
        for rival in self.rivals(at) {
            let answers = self.is_active(rival) && self.is_heard_since(rival.host, ANSWER_AGE);
            let holds = !(answers && self[rival].facts.is_whole());
            let what = || format!("it takes its id from directory {}", rival.host);
            self.ensure(holds, at, "a member that answers keeps its id (H3)", what)?;
        }
        self.change_rivals(at, |rival| rival.is_contested = true);
        Ok(())
    }

    fn join_history(&mut self, at: At, id: HistoryId) -> Verdict {
        let mut all = self.histories.iter();
        let known = all.position(|one| (one.log, one.id) == (at.log, Some(id)));
        if known.is_none() {
            self.check_founding(at, id)?;
        }
        let history = known.unwrap_or_else(|| self.add_history(at.log, Some(id)));
        let facts = &mut self[at].facts;
        (facts.history, facts.is_founded) = (Some(history), true);
        // The host may have had another directory in this history.
        self.histories[history].checkers.on_loss(at.host);
        self.check_recovered(at)
    }

    fn check_founding(&mut self, at: At, new: HistoryId) -> Verdict {
        let earlier = self.histories.iter().filter(|one| one.log == at.log);
        let earlier: Vec<_> = earlier.filter_map(|one| one.id).collect();
        // No session of an earlier history, also of an older program, may name an index of this one.
        let index = SessionId(7);
        let given = earlier.iter().map(|old| old.session_for_clients(index));
        let is_taken = |id: &SessionId| new.session_in_log(*id).is_some_and(|at| at.0 < 1 << 20);
        let taken = given.chain([index]).find(is_taken);
        let what = || format!("history {new} would take session {taken:?}");
        self.ensure(
            taken.is_none(),
            at,
            "a session belongs to one history (H7)",
            what,
        )?;

        let (log, is_first) = (&self.logs[at.log], earlier.is_empty());
        let (age, has_lost, is_ordered) = if self.family == Family::Hosts {
            (GREETING_AGE, log.has_lost, log.is_ordered)
        } else {
            let has_lost = self.hosts.len() > self.places.len();
            (ANSWER_AGE, has_lost, log.is_ordered && is_first)
        };
        if !is_first {
            self.trace.mark(match self.family {
                Family::Hosts => "a log was founded again",
                Family::Faults | Family::Histories => "a second cluster was founded",
            });
        }
        let began = self[at].facts.first_start;
        let was_empty = |id: &&NodeId| {
            let mut own = self.all_of(at.log).filter(|one| self.id_of(*one) == **id);
            own.any(|one| {
                self[one]
                    .facts
                    .last_empty
                    .is_some_and(|last| last.after(age) >= began)
            })
        };
        let why = match log.cluster.members.iter().find(|id| !was_empty(id)) {
            _ if !is_first && at.log == 0 && self.managed.is_some() => {
                "beside its cluster".to_owned()
            }
            _ if !is_first && !has_lost => "although no disk was lost".to_owned(),
            Some(id) if self.allows_repairs() && !is_ordered => {
                format!("without an empty directory of member {id}")
            }
            _ => return Ok(()),
        };
        let what = format!("it has founded history {new} {why}");
        Err(self.violation(at, "only all empty founders found anew (H2)", &what))
    }

    /// Checks a message that the engine of a log is about to get.
    pub(in crate::world) fn check_delivery(&mut self, at: At, message: &Message) -> Verdict {
        let (running, origin, from) = (self.running(at), message.origin, message.from);
        if let Some(shared) = &running.shared {
            let accepted = shared.accepted.get(&self.id_of(from));
            let what = || {
                format!(
                    "a message of {origin:?} for {:?}, after {accepted:?}",
                    message.meant_for
                )
            };
            let is_own = from.log == at.log && message.meant_for == Some(running.life);
            self.ensure(
                is_own,
                at,
                "a message reaches only the run that it is for (M2)",
                what,
            )?;
            let follows =
                accepted.is_some_and(|one| one.life == origin.life && one.serial >= origin.serial);
            self.ensure(follows, at, "a message follows its credentials (M2)", what)?;
        }
        let what = || format!("it takes a message of directory {}", from.host);
        self.ensure(
            origin.history == self[at].facts.history || self[at].facts.is_unchecked,
            at,
            "histories never mix (H1)",
            what,
        )?;
        let (id, committed, log) = (
            self.id_of(at),
            running.state.committed(),
            &self.logs[at.log],
        );
        let most = if log.may_have_changed {
            usize::MAX
        } else if log.rules.chained {
            log.cluster.members.len() / 2
        } else {
            log.rules.electing - 1
        };
        let facts = &mut self[from].facts;
        let Some(takers) = facts.retired.as_mut().filter(|_| message.is_retired) else {
            return Ok(());
        };
        if !takers.contains(&id) {
            takers.push(id);
        }
        // A member with the no-op of the readmission could lead, and count the retired disk.
        let holds = takers.len() < most && facts.retired_at.is_none_or(|at| committed < at);
        let what = || {
            format!(
                "it takes messages of retired directory {}, as {:?} do",
                from.host, self[from].facts.retired
            )
        };
        self.ensure(holds, at, "an id has one voting disk (H3)", what)
    }

    /// Notes if a directory votes, and checks that it has caught up if it is a new one.
    pub(super) fn check_voting(&mut self, at: At, history: usize) -> Verdict {
        let (running, host) = (self.running(at), &self.hosts[at.host]);
        let status = Status {
            committed: running.state.committed(),
            ..running.state.status
        };
        let has_taken_back = running.state.has_taken_back;
        let is_excluded = running.state.participation == Participation::Excluded;
        // Such a log can lose what a repair has set aside while its readmission is not durable.
        let is_unsure = running.shared.is_some()
            && (host.is_journal_damaged || running.admission.is_repaired());
        let facts = &mut self[at].facts;
        let is_voting = facts.is_admitted && !is_excluded;
        let begins = !std::mem::replace(&mut facts.is_voting, is_voting) && is_voting;
        facts.is_intact = is_voting && !facts.is_damaged && !facts.is_hit && !is_unsure;
        if begins && !has_taken_back && self.has_highest_claim(at) {
            self[at].facts.is_contested = false;
        }
        if begins && !has_taken_back && !self.is_superseded(at) {
            self.retire_rivals(at, status.committed);
        }
        let facts = &self[at].facts;
        if !is_voting || facts.is_contested || facts.retired.is_some() {
            return Ok(());
        }
        let (own, member) = (facts.disk, self.hosts[at.host].member);
        let voters = &mut self.histories[history].voters;
        let (disk, committed) = voters.entry(member).or_insert((own, Position::ZERO));
        let (is_new, needed) = (std::mem::replace(disk, own) != own, *committed);
        *committed = status.committed.max(needed);
        if is_new {
            self.trace.mark(if has_taken_back {
                "a log took back its records after a repair"
            } else {
                "a log was readmitted on a new directory"
            });
        }
        let holds = !is_new || has_taken_back || status.committed >= needed;
        let what = || format!("it lacks {needed}: {status:?}");
        self.ensure(
            holds,
            at,
            "a new directory votes only once it has caught up (M2)",
            what,
        )
    }

    /// Checks that a later start of a member in memory votes for nobody before it has caught up.
    pub(super) fn check_memory(&mut self, at: At) -> Verdict {
        let running = self.is_in_memory(at.log).then(|| self.running(at));
        let Some((running, history)) = running.and_then(|it| Some((it, it.admission.status().id?)))
        else {
            return Ok(());
        };
        let (life, status) = (running.life, running.state.status);
        let is_full = running.state.participation == Participation::Full;
        let is_follower = status.leader.is_some_and(|it| it != self.id_of(at));
        let member = self.hosts[at.host].member;
        let first = *self.logs[at.log]
            .first_starts
            .entry((history, member))
            .or_insert(life);
        let holds = first == life || !is_full || !is_follower || status.committed > Position::ZERO;
        let invariant = "a member that has lost its memory is readmitted (H3)";
        self.ensure(holds, at, invariant, || format!("{status:?}"))
    }

    /// Notes that a directory has begun to vote, when it had `committed` this much.
    fn retire_rivals(&mut self, at: At, committed: Position) {
        let facts = &mut self[at].facts;
        (facts.retired, facts.retired_at, facts.copied_after) = (None, None, None);
        if std::mem::replace(&mut facts.has_voted, true) {
            self.trace
                .mark("a retired or damaged directory was readmitted");
        }
        let rules = &self.logs[at.log].rules;
        if rules.electing != rules.choosing && !rules.chained && !self.rivals(at).is_empty() {
            self.trace.mark(crate::rare::UNEQUAL_READMISSION);
        }
        self.line(at, |_| "votes".to_owned());
        self.change_rivals(at, |rival| {
            if rival.retired.is_none() {
                rival.retired = Some(Vec::new());
                rival.retired_at = Some(committed).filter(|at| *at > Position::ZERO);
            }
        });
    }

    /// Returns `true` if peers have accepted a claim of this directory with a higher start number
    /// than those of all rivals. It wins however late they hear of it, once its rival is silent.
    fn has_highest_claim(&self, at: At) -> bool {
        let facts = &self[at].facts;
        facts.is_accepted
            && self.any_rival(at, |rival| rival.has_voted)
            && !self.any_rival(at, |rival| rival.admitted_in >= facts.waited_in)
    }

    /// Returns `true` if the id has gone to another directory. Peers that still hear this one refuse
    /// a later claim, which then counts for nothing.
    fn is_superseded(&self, at: At) -> bool {
        let (facts, rivals) = (&self[at].facts, self.rivals(at));
        let rivals = rivals.iter().map(|rival| &self[*rival].facts);
        let later = rivals.filter(|rival| rival.claimed > facts.claimed);
        // Of two claims at once, the higher start number wins, and the other directory is retired.
        let counts = |rival: &Facts| rival.is_accepted && (rival.is_admitted || rival.has_voted);
        facts.is_contested && later.map(counts).max().unwrap_or(true)
    }
}
