//! Start and end of faults.

use std::time::Duration;

use quorate_core::NodeId;

use super::{Facts, Happening, Histories, HistoryFault};
use crate::checker::Verdict;
use crate::disk::CallFault;
use crate::{ExtraFaultKind, Protocol, Survival, Workload};

const HOUR_MILLIS: i64 = 3_600_000;

const fn id(member: usize) -> NodeId {
    NodeId(member as u64 + 1)
}

impl<P: Protocol, W: Workload> Histories<'_, P, W> {
    pub(super) fn on_begin(&mut self, index: usize) -> Verdict {
        let planned = &self.faults[index];
        let ExtraFaultKind::History(fault) = planned.kind else {
            return Ok(());
        };
        self.trace
            .line(self.now, None, || format!("{fault:?} begins"));
        let end = self.now.after(planned.lasts).min(self.plan.heals);
        self.agenda.put(end, Happening::End(index));
        match fault {
            HistoryFault::Down(member) | HistoryFault::Return(member) => self.unmount(member),
            HistoryFault::Lose(member) => self.lose(member),
            HistoryFault::LoseAll => (0..self.places.len()).for_each(|member| self.lose(member)),
            HistoryFault::CrashInCall(member, call) => {
                let how = [CallFault::Kill, CallFault::Crash][call as usize % 2];
                self.directories[self.places[member]]
                    .host
                    .disk
                    .plan(call, how);
            }
            HistoryFault::Cut(one, other) => {
                self.cuts.insert(index, (id(one), id(other)));
                self.close_cut();
            }
            HistoryFault::OlderCopy(member) => self.copy(index, member),
            HistoryFault::Freeze(member) | HistoryFault::Duplicate(member) => {
                let at = self.places[member];
                if self.running().contains(&at) && !self.has_outdated() {
                    if matches!(fault, HistoryFault::Freeze(_)) {
                        self.directories[at].host.paused = end;
                        self.hang_up(at, Duration::from_secs(3));
                    } else {
                        self.redial(at);
                    }
                    self.places[member] = self.add_directory(id(member));
                    self.mount(self.places[member]);
                }
            }
            HistoryFault::Damage(member, rot) => {
                self.unmount(member);
                let directory = &mut self.directories[self.places[member]];
                directory.host.disk.power_loss(Survival::Everything);
                let what = directory.host.disk.rot(rot, &mut self.rng);
                directory.facts.is_damaged |= what.is_some();
                self.line(self.places[member], || format!("{what:?}"));
            }
            HistoryFault::ClockAhead(member) => {
                let at = self.places[member];
                if self.running().contains(&at) {
                    self.kill(at);
                    self.directories[at].host.clock.jump(HOUR_MILLIS);
                    self.on_start(at)?;
                    self.directories[at].host.clock.jump(-HOUR_MILLIS);
                }
            }
            HistoryFault::Found(member) => return self.order_founding(self.places[member]),
        }
        Ok(())
    }

    pub(super) fn on_end(&mut self, index: usize) {
        let ExtraFaultKind::History(fault) = self.faults[index].kind else {
            return;
        };
        match fault {
            HistoryFault::Down(member)
            | HistoryFault::Lose(member)
            | HistoryFault::Damage(member, _) => self.mount(self.places[member]),
            HistoryFault::LoseAll => self
                .places
                .clone()
                .into_iter()
                .for_each(|at| self.mount(at)),
            HistoryFault::Cut(..) => drop(self.cuts.remove(&index)),
            HistoryFault::Return(member) => {
                let former = (0..self.directories.len()).filter(|at| {
                    let one = &self.directories[*at];
                    one.id == id(member) && !one.is_mounted && *at != self.places[member]
                });
                let former: Vec<_> = former.collect();
                let chosen = former.get(self.rng.below(former.len() as u64) as usize);
                self.put_back(member, chosen.copied());
            }
            HistoryFault::OlderCopy(member) => {
                let copy = self.aside.remove(&index);
                self.put_back(member, copy);
            }
            HistoryFault::CrashInCall(..)
            | HistoryFault::Freeze(_)
            | HistoryFault::Duplicate(_)
            | HistoryFault::ClockAhead(_)
            | HistoryFault::Found(_) => {}
        }
    }

    /// Ends all faults. Of two processes with one id, the operator stops one that does not vote.
    pub(super) fn heal(&mut self) {
        self.trace.line(self.now, None, || "healed".to_owned());
        self.is_healed = true;
        self.cuts.clear();
        for at in 0..self.directories.len() {
            let one = &self.directories[at];
            one.host.disk.repair();
            let member = one.id.0 as usize - 1;
            if one.is_mounted && self.places[member] != at {
                let spare = if one.facts.is_whole() {
                    std::mem::replace(&mut self.places[member], at)
                } else {
                    at
                };
                self.directories[spare].is_mounted = false;
                self.kill(spare);
            }
        }
        self.places
            .clone()
            .into_iter()
            .for_each(|at| self.mount(at));
    }

    fn unmount(&mut self, member: usize) {
        let at = self.places[member];
        self.directories[at].is_mounted = false;
        self.kill(at);
    }

    fn lose(&mut self, member: usize) {
        self.unmount(member);
        self.places[member] = self.add_directory(id(member));
    }

    fn copy(&mut self, index: usize, member: usize) {
        let at = self.places[member];
        if !self.directories[at].facts.is_whole() || self.places.len() == 1 {
            return;
        }
        self.kill(at);
        let copy = self.add_directory(id(member));
        let original = &self.directories[at];
        self.directories[copy]
            .host
            .disk
            .go_back(original.host.disk.image());
        self.directories[copy].facts = Facts {
            copied_after: Some(original.host.life),
            retired: Some(Vec::new()),
            ..original.facts.clone()
        };
        self.aside.insert(index, copy);
        self.after(Duration::from_millis(10), Happening::Start(at));
    }

    /// Returns `true` if a directory is in use, or about to be, that may lack the latest admissions.
    ///
    /// Several of them could form a quorum in which nobody knows better. That is a stated limit.
    fn has_outdated(&self) -> bool {
        self.directories.iter().enumerate().any(|(at, one)| {
            let is_placed = self.places.contains(&at);
            let is_behind = one.facts.retired.is_some() || one.facts.is_contested;
            (is_placed && is_behind) || (!is_placed && one.is_mounted)
        })
    }

    /// Starts a member on a `former` directory if its peers can notice what that lacks, and
    /// otherwise on its present one.
    fn put_back(&mut self, member: usize, former: Option<usize>) {
        let is_noticed = |at: &usize| {
            let facts = &self.directories[*at].facts;
            let mut others = self.places.iter().map(|at| &self.directories[*at]);
            let is_known = facts.copied_after.is_none_or(|copied| {
                others.all(|other| {
                    let is_later = other.facts.met.get(&id(member)) > Some(&copied);
                    let is_witness = other.facts.history == facts.history && other.facts.is_whole();
                    other.id == id(member) || (is_later && is_witness)
                })
            });
            is_known && !self.has_outdated()
        };
        if let Some(former) = former.filter(is_noticed) {
            self.unmount(member);
            self.places[member] = former;
            self.line(former, || "is put back".to_owned());
            self.trace.mark("a former directory was put back");
        }
        self.mount(self.places[member]);
    }

    fn order_founding(&mut self, at: usize) -> Verdict {
        // An operator knows that the cluster is new, and that all its disks are in place.
        let is_new = self.directories.len() == self.places.len() && self.checks.is_empty();
        if !is_new || !self.running().contains(&at) {
            return Ok(());
        }
        self.checks.is_ordered = true;
        let decided = self.decide(at, |admission, now| {
            admission.order_founding(now).map(Result::unwrap_or_default)
        });
        decided.map(drop)
    }
}
