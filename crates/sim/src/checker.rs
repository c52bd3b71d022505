//! Invariants that must hold after every event.
//!
//! The checkers see disks, messages, commits, applied commands and reported states. They share only basic types such as ids
//! and batches with the code under test.

mod applied;
mod choices;
mod durable;
mod feed;
mod freshness;
mod generations;
mod levels;
mod log_times;
mod losses;
mod members;
mod opinions;
mod states;
mod value;
mod verdict;

use std::collections::BTreeSet;

use quorate_core::{Committed, Configuration, Epoch, Mark, NodeId, Position, RoleKind, Status};

use crate::{Claim, Guarantee, Remembered, Rules};
use applied::Applied;
use durable::{Said, having};
use generations::{GenerationView, Views};
use losses::Losses;
use members::Camp;
use opinions::Opinions;
use states::States;

pub(crate) use freshness::Freshness;
pub(crate) use log_times::LogTimes;
pub(crate) use states::Shown;
pub(crate) use value::{fingerprint, stir};
pub(crate) use verdict::Verdict;
pub use verdict::Violation;

/// All checkers of a run.
pub(crate) struct Checkers {
    views: Views,
    applied: Applied,
    states: States,
    opinions: Opinions,
    /// Checker for protocols that may lose committed entries. Most others do not apply to them.
    losses: Option<Losses>,
}

impl Checkers {
    /// Creates the checkers for `hosts` hosts, each with a member of its own. `founders` has a bit
    /// for each member that votes at the start.
    pub(crate) fn new(hosts: usize, founders: u64, rules: Rules, guarantee: Guarantee) -> Self {
        let members: Vec<_> = (0..hosts).collect();
        let losses = Losses::new(hosts, guarantee);
        Self {
            views: Views::new(GenerationView::new(
                &members,
                founders,
                rules,
                losses.is_some(),
            )),
            applied: Applied::default(),
            states: States::new(hosts),
            opinions: Opinions::new(hosts),
            losses,
        }
    }

    /// Adds a further host for `member`, whose disk is empty. Quorums count each member once.
    pub(crate) fn add_host(&mut self, member: usize) {
        self.views.add_host(member);
        self.states.add_host();
        self.opinions.add_host();
    }

    /// Checks a record that was passed to the journal. `payload` is its hash.
    pub(crate) fn on_persist(
        &mut self,
        host: usize,
        mark: Mark,
        payload: u64,
        said: Vec<Remembered>,
    ) -> Verdict {
        let said: Vec<Said> = said.into_iter().map(Said::from).collect();
        for said in &said {
            match said {
                Said::Accepted {
                    first,
                    values,
                    configured,
                    ..
                } => {
                    for (at, epoch, all) in configured {
                        self.views[host]
                            .choices
                            .on_configured(*at, *epoch, Camp::of(all));
                    }
                    self.views[host].choices.on_proposed(*first, values)?;
                    if let Some(losses) = &mut self.losses {
                        losses.has_changed |= !configured.is_empty();
                        losses.on_written(host, *first, values)?;
                    }
                }
                Said::Chosen { upto } => self.is_chosen(host, *upto)?,
                Said::Learned { first, values } => {
                    self.views[host].choices.on_learned(host, *first, values)?;
                }
                Said::Promise { .. } | Said::Base { .. } => {}
            }
            // If commits can be lost, a leader can only rely on its own.
            let last = self.losses.as_ref().map(|losses| losses.last_commit(host));
            let GenerationView {
                choices, members, ..
            } = &mut self.views[host];
            let own = |epoch| match last {
                Some(last) => last.is_some_and(|(_, value)| value.epoch == epoch),
                None => choices.has_chosen_in(epoch),
            };
            let committed = last.flatten().map_or(choices.committed(), |(at, _)| at);
            members.on_persist(host, said, own, committed)?;
        }
        self.views[host].disks[host].on_persist(mark, payload, said)
    }

    /// Records that all records up to `upto` are durable.
    pub(crate) fn on_synced(&mut self, host: usize, upto: Mark) -> Verdict {
        let view = &mut self.views[host];
        view.disks[host].on_synced(upto, &mut view.choices)
    }

    /// Records that a disk has lost data which its member had confirmed.
    pub(crate) fn on_loss(&mut self, host: usize) {
        self.states.on_loss(host);
        self.opinions.on_loss(host);
        for view in &mut self.views.all {
            view.disks[host].on_loss();
        }
    }

    /// Records that a member knows of its data loss and is excluded.
    pub(crate) fn on_excluded(&mut self, host: usize) {
        self.views[host].disks[host].on_excluded();
    }

    /// Records that a member is readmitted.
    pub(crate) fn on_readmitted(&mut self, host: usize, has_taken_back: bool) -> Verdict {
        if has_taken_back {
            self.views[host].disks[host].judge_taken_back()?;
        }
        let view = &mut self.views[host];
        view.disks[host].on_readmitted(&mut view.choices)
    }

    /// Records that the journal may delete the records below `below`.
    pub(crate) fn on_reclaimed(&mut self, host: usize, below: Mark) {
        self.views[host].disks[host].on_reclaimed(below);
    }

    /// Records a snapshot that is durable and has been read back.
    pub(crate) fn on_snapshot(&mut self, host: usize, upto: Position) {
        self.views[host].disks[host].on_snapshot(upto);
        self.views[host].members.on_snapshot(host, upto);
        self.views[host].note_snapshot(host, upto);
    }

    /// Records that a member has stored the snapshot of another one.
    pub(crate) fn on_fetched(&mut self, host: usize, upto: Position) {
        self.opinions.on_fetched(host, upto);
    }

    /// Checks the snapshot and the records with which a member starts again.
    pub(crate) fn on_recovered(
        &mut self,
        host: usize,
        snapshot: Position,
        records: Vec<(Mark, u64, Vec<Remembered>)>,
    ) -> Verdict {
        self.states.on_restart(host);
        self.opinions.on_restart(host);
        if let Some(losses) = &mut self.losses {
            losses.on_restart(host);
        }
        let records = records.into_iter().map(|(mark, payload, said)| {
            (mark, payload, said.into_iter().map(Said::from).collect())
        });
        let records: Vec<(Mark, u64, Vec<Said>)> = records.collect();
        let said = records.iter().flat_map(|(_, _, said)| said);
        let view = &mut self.views[host];
        view.note_snapshot(host, snapshot);
        view.members.on_recovered(host, snapshot, said);
        view.disks[host].on_recovered(snapshot, records, &mut view.choices)
    }

    /// Checks the claims of a message when it is sent.
    pub(crate) fn on_claims(&mut self, host: usize, claims: &[Claim]) -> Verdict {
        for claim in claims {
            self.views[host].disks[host].judge(claim)?;
            match claim {
                Claim::Leads(epoch) => self.on_leader(host, *epoch)?,
                Claim::Seeks(epoch) => self.states.on_candidate(host, *epoch)?,
                Claim::Chosen { upto } => self.is_chosen(host, *upto)?,
                Claim::Teaches { first, runs } => {
                    let values: Vec<_> = value::held(runs).collect();
                    self.views[host].choices.on_learned(host, *first, &values)?;
                }
                Claim::Proposes { first, runs } => {
                    let values: Vec<_> = value::held(runs).collect();
                    self.views[host].choices.on_proposed(*first, &values)?;
                }
                Claim::Vote { .. } if !self.may_lead(host) => {
                    return Err(no_vote(host, "gives a vote"));
                }
                Claim::Epoch(_)
                | Claim::Vote { .. }
                | Claim::Holds { .. }
                | Claim::Accepted { .. }
                | Claim::Tells { .. }
                | Claim::Covers { .. } => {}
            }
        }
        Ok(())
    }

    fn may_lead(&self, host: usize) -> bool {
        self.views[host]
            .members
            .may_lead(host, self.views[host].disks[host].member)
    }

    /// Checks that everything which a member reports as chosen is chosen.
    fn is_chosen(&self, host: usize, upto: Position) -> Verdict {
        let lossy = self.losses.as_ref().map(Losses::last);
        if upto <= lossy.unwrap_or(self.views[host].choices.committed()) {
            return Ok(());
        }
        let what = format!(
            "member {} says that all up to {upto} is chosen, known is {}",
            host + 1,
            self.views[host].choices.committed()
        );
        Err(Violation::new(
            "what is said to be chosen is (D3, R8, P8)",
            what,
        ))
    }

    /// Checks that a leader was elected by durable votes of a quorum. In a chained log, it must also have all chosen
    /// entries.
    pub(crate) fn on_leader(&mut self, host: usize, epoch: Epoch) -> Verdict {
        if !self.states.on_leader(host, epoch)? {
            return Ok(());
        }
        if !self.may_lead(host) {
            return Err(no_vote(host, "leads"));
        }
        if self.is_lossy() {
            return self.judge_appointment(host, epoch);
        }
        let member = self.views[host].disks[host].member;
        let votes = having(&self.views[host].disks, |disk| disk.voted(epoch, member));
        let camp = self.views[host]
            .members
            .in_force(host)
            .sized(self.views[host].rules.electing);
        if !camp.decides(votes) {
            let what = format!(
                "member {} leads {epoch} by the votes {votes:#b} on disk, of {camp:?}",
                host + 1
            );
            return Err(Violation::new("a quorum elects (R1, B6, P4)", what));
        }
        if !self.views[host].rules.chained {
            return Ok(());
        }
        match self.views[host].choices.last_before(epoch) {
            Some((at, value)) if !self.views[host].disks[host].will_have(at, value) => {
                let what = format!(
                    "member {} leads {epoch} without what is chosen at {at}",
                    host + 1
                );
                Err(Violation::new("a leader has all that is chosen (R4)", what))
            }
            _ => Ok(()),
        }
    }

    /// Checks entries that a member in epoch `now` reports as committed.
    pub(crate) fn on_commit(&mut self, host: usize, now: Epoch, run: &Committed) -> Verdict {
        if self.is_lossy() {
            if let Some(configuration) = run.batch.configured() {
                self.views[host]
                    .members
                    .on_chosen(run.first, &configuration);
            }
            return self.judge_level(host, now, run);
        }
        let view = &mut self.views[host];
        let camp = view.members.in_force(host).sized(view.rules.choosing);
        view.choices
            .on_commit(host, run, now, (&view.disks, camp))?;
        if run.batch.is_seal() {
            view.seal.get_or_insert(run.first);
        }
        if let Some(configuration) = run.batch.configured() {
            self.views[host]
                .members
                .on_chosen(run.first, &configuration);
            if !self.views[host].rules.chained {
                return self.views[host].disks[host].judge_entry(run.first);
            }
        }
        Ok(())
    }

    /// Checks the last position that a follower takes for chosen beyond a gap.
    ///
    /// Only a leader that has committed everything up to there can have told it. A former leader must forget the votes that
    /// it counted itself, because a configuration may precede them.
    pub(crate) fn on_ahead(&self, host: usize, upto: Position) -> Verdict {
        let committed = self.views[host].choices.committed();
        if upto <= committed {
            return Ok(());
        }
        let what = format!(
            "member {} takes {upto} for chosen, where all up to {committed} is known to be",
            host + 1
        );
        Err(Violation::new(
            "who stops to lead forgets what it counted behind a hole (P17)",
            what,
        ))
    }

    /// Records a new host and the voters that its config names.
    pub(crate) fn on_founded(&mut self, host: usize, voters: &[NodeId]) {
        self.views[host].members.on_founded(host, voters);
    }

    /// Checks the configuration that a member uses.
    pub(crate) fn on_configured(
        &mut self,
        host: usize,
        at: Position,
        configuration: &Configuration,
    ) -> Verdict {
        self.views[host]
            .members
            .on_configured(host, at, configuration)
    }

    /// Checks a completed membership change.
    pub(crate) fn on_reconfigured(&self, host: usize, at: Position) -> Verdict {
        self.views[host].members.on_reconfigured(host, at)
    }

    /// Returns `true` if the hosts in `with` form a quorum of every configuration that can be in force. `running` are those
    /// that run.
    pub(crate) fn can_decide(&self, with: u64, running: u64) -> bool {
        self.views.latest().members.can_decide(with, running)
    }

    /// Returns `true` if this member is known to have led this epoch.
    pub(crate) fn leads(&self, member: NodeId, epoch: Epoch) -> bool {
        let mut hosts = self.views.latest().disks.iter().enumerate();
        hosts.any(|(host, disk)| {
            disk.member as u64 + 1 == member.0 && self.states.leads(host, epoch)
        })
    }

    pub(crate) fn on_applied(&mut self, host: usize, at: Position, command: u64) -> Verdict {
        if self.is_lossy() {
            return Ok(());
        }
        let chosen = self.views.latest().committed();
        self.applied.on_applied(host, (at, command), chosen)
    }

    /// Returns all applied commands with their positions, as fingerprints.
    pub(crate) fn applied(&self) -> Vec<(Position, u64)> {
        self.applied.sequence()
    }

    /// Returns the fingerprint of the command that was applied at `at`.
    pub(crate) fn applied_at(&self, at: Position) -> Option<u64> {
        self.applied.at(at)
    }

    /// Records the reply to a client's command at `at`.
    pub(crate) fn on_reply(&mut self, host: usize, at: Position) {
        self.states.on_reply(host, at);
    }

    /// Checks a read of any level from the state up to `at`.
    pub(crate) fn on_read(&self, host: usize, at: Position) -> Verdict {
        if self.is_lossy() {
            return Ok(());
        }
        self.states.on_read(host, at)
    }

    /// Handles a state that is rebuilt because it was damaged.
    pub(crate) fn on_rebuild(&mut self, host: usize) {
        self.states.on_rebuild(host);
    }

    /// Checks the state that a member reports after a step. `committed` is `true` if it committed something in that step.
    pub(crate) fn on_state(&mut self, host: usize, shown: &Shown, committed: bool) -> Verdict {
        let Status {
            role,
            epoch,
            committed: upto,
            ..
        } = shown.status;
        if self.is_void(host, shown.applied) {
            let what = format!("member {} has applied {}", host + 1, shown.applied);
            return Err(Violation::new(
                "a generation applies nothing behind its seal (V7)",
                what,
            ));
        }
        self.opinions.on_state(host, shown)?;
        if role == RoleKind::Leader {
            self.on_leader(host, epoch)?;
        }
        if let Some(losses) = &mut self.losses {
            return losses.on_state(host, shown);
        }
        if role == RoleKind::Leader {
            let own = self.views[host].choices.epoch_at(upto) == Some(epoch);
            if committed && self.views[host].rules.chained && !own {
                let what = format!("member {} leads {epoch} and commits {upto}", host + 1);
                return Err(Violation::new(
                    "counting commits only what is of this term (R6, B8)",
                    what,
                ));
            }
        }
        self.states.on_state(host, shown)
    }

    /// Returns `true` if this member has computed its state itself, and has the right one.
    pub(crate) fn is_witness(&self, host: usize) -> bool {
        self.opinions.is_witness(host)
    }

    /// Returns the number of committed positions.
    pub(crate) fn committed(&self) -> u64 {
        let losses = self.losses.as_ref();
        losses
            .map_or(self.views.latest().committed(), Losses::last)
            .0
    }

    /// Returns the last chosen position, even if no member has reported it.
    pub(crate) fn chosen(&self) -> Position {
        self.views.latest().choices.chosen()
    }

    /// Returns the rare states that were reached.
    pub(crate) fn marks(&self) -> BTreeSet<&'static str> {
        let all = self.views.all.iter().flat_map(|view| {
            let disks = view.disks.iter().flat_map(|disk| &disk.marks);
            disks.chain(&view.choices.marks).chain(&view.members.marks)
        });
        all.copied().collect()
    }
}

/// Creates the violation for a learner that acts like a voter.
fn no_vote(host: usize, what: &str) -> Violation {
    let what = format!("member {} has no vote and {what}", host + 1);
    Violation::new("learners have no vote (R23)", what)
}

#[cfg(test)]
mod tests;
