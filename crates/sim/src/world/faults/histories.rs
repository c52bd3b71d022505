//! Directories that are lost, come back, are older or belong to another cluster.

use std::time::Duration;

use super::Aside;
use crate::HistoryFault;
use crate::checker::Verdict;
use crate::disk::CallFault;
use crate::plan::cut;
use crate::world::checks::Facts;
use crate::world::directory::Task;
use crate::world::{At, Event, Family, World, index};

const HOUR_MILLIS: i64 = 3_600_000;

impl World<'_> {
    pub(super) fn begin_history_fault(
        &mut self,
        index: usize,
        fault: HistoryFault,
        lasts: Duration,
    ) -> Verdict {
        match fault {
            HistoryFault::Down(member) | HistoryFault::Return(member) => self.unmount(member),
            HistoryFault::Lose(member) => self.lose(member),
            HistoryFault::LoseAll => (0..self.places.len()).for_each(|member| self.lose(member)),
            HistoryFault::CrashInCall(member, call) => {
                let how = [CallFault::Kill, CallFault::Crash][call as usize % 2];
                self.hosts[self.places[member]].disk.plan(call, how);
            }
            HistoryFault::Cut(one, other) => {
                self.network.begin(self.now, index, &cut(&[one], &[other]));
            }
            HistoryFault::OlderCopy(member) => self.copy_host(index, member),
            // Only the handshake of the transport tells two processes with one id apart, and the
            // logs of a host have faults of their own for the rest.
            _ if self.family == Family::Hosts => {}
            HistoryFault::LoseWithoutRepair(member) => self.lose_without_repair(member),
            HistoryFault::Freeze(member) => self.duplicate(member, Some(lasts)),
            HistoryFault::Duplicate(member) => self.duplicate(member, None),
            HistoryFault::Damage(member, rot) => {
                self.unmount(member);
                self.decay(self.places[member], |disk, rng| disk.rot(rot, rng));
            }
            HistoryFault::ClockAhead(member) => {
                let host = self.places[member];
                if self.is_active(At::only(host)) {
                    self.kill(host);
                    self.hosts[host].clock.jump(HOUR_MILLIS);
                    self.on_start(host)?;
                    self.hosts[host].clock.jump(-HOUR_MILLIS);
                }
            }
            HistoryFault::Found(member) => {
                // An operator knows that the cluster is new, and that all its disks are in place.
                let is_new = self.hosts.len() == self.places.len() && self.histories.is_empty();
                if is_new && self.is_active(At::only(member)) {
                    self.logs[0].is_ordered = true;
                    return self.order_founding(At::only(member));
                }
            }
        }
        Ok(())
    }

    pub(super) fn end_history_fault(&mut self, index: usize, fault: HistoryFault) {
        match fault {
            HistoryFault::Down(member)
            | HistoryFault::Lose(member)
            | HistoryFault::LoseWithoutRepair(member)
            | HistoryFault::Damage(member, _) => self.mount(self.places[member]),
            HistoryFault::LoseAll => self
                .places
                .clone()
                .into_iter()
                .for_each(|host| self.mount(host)),
            HistoryFault::Return(member) => {
                let former = (0..self.hosts.len()).filter(|host| {
                    let one = &self.hosts[*host];
                    one.member == member && !one.is_mounted && *host != self.places[member]
                });
                let former: Vec<_> = former.collect();
                let chosen = former.get(self.rng.below(former.len() as u64) as usize);
                self.put_back(member, chosen.copied());
            }
            HistoryFault::OlderCopy(member) => match self.aside.remove(&index) {
                Some(Aside::Host(copy)) => self.put_back(member, Some(copy)),
                _ => self.put_back(member, None),
            },
            HistoryFault::CrashInCall(..)
            | HistoryFault::Cut(..)
            | HistoryFault::Freeze(_)
            | HistoryFault::Duplicate(_)
            | HistoryFault::ClockAhead(_)
            | HistoryFault::Found(_) => {}
        }
    }

    /// Lets the operator stop one of two processes with one id: one that does not vote.
    pub(super) fn stop_spare_processes(&mut self) {
        for host in 0..self.hosts.len() {
            let member = self.hosts[host].member;
            if self.hosts[host].is_mounted && self.places[member] != host {
                let spare = if self[At::only(host)].facts.is_whole() {
                    std::mem::replace(&mut self.places[member], host)
                } else {
                    host
                };
                self.hosts[spare].is_mounted = false;
                self.kill(spare);
            }
        }
    }

    pub(in crate::world) fn mount(&mut self, host: usize) {
        self.hosts[host].is_mounted = true;
        self.within(200, Event::Start(host));
    }

    fn unmount(&mut self, member: usize) {
        let host = self.places[member];
        self.hosts[host].is_mounted = false;
        self.kill(host);
    }

    /// Stops a member, and gives it an empty disk.
    pub(in crate::world) fn lose(&mut self, member: usize) {
        self.unmount(member);
        self.places[member] = self.add_successor(member);
    }

    /// Does the same for a start without `--repair`, if all others will refuse the empty disk.
    fn lose_without_repair(&mut self, member: usize) {
        let own = self.place(member, 0);
        let knows = |at: At| {
            let facts = &self[at].facts;
            facts.is_whole()
                && facts.history == self[own].facts.history
                && (at == own || facts.met.contains_key(&self.id_of(own)))
        };
        if self.places.len() > 2 && self.places_of(0).into_iter().all(knows) && !self.has_outdated()
        {
            self.lose(member);
            self.hosts[self.places[member]].losses.lacks_repair = true;
        }
    }

    /// Adds a host with an empty disk, whose program wants the logs that the member's present one does.
    fn add_successor(&mut self, member: usize) -> usize {
        let host = self.add_host(member);
        self.hosts[host].program = self.hosts[self.places[member]].program;
        for at in self.logs_of(host) {
            self.logs[at.log].has_lost = true;
            let former = &self[self.place(member, at.log)];
            let (mut facts, closed_until) = (former.facts.clone(), former.closed_until);
            facts.on_removed();
            facts.must_be_marked = false;
            let task = match &former.task {
                Task::Nothing => Task::Nothing,
                Task::Remove(next) if matches!(**next, Task::Nothing) => Task::Nothing,
                _ => Task::Run,
            };
            let slot = &mut self[at];
            (slot.task, slot.facts, slot.closed_until) = (task, facts, closed_until);
            self.agenda.put(closed_until.max(self.now), Event::Tend(at));
        }
        host
    }

    /// Starts a second process with the id of a member. The first is frozen for this time, or loses
    /// the connections to it.
    fn duplicate(&mut self, member: usize, frozen: Option<Duration>) {
        let host = self.places[member];
        if !self.is_active(At::only(host)) || self.has_outdated() {
            return;
        }
        if let Some(lasts) = frozen {
            self.pause(host, lasts);
            self.hang_up(host, Duration::from_secs(3));
        } else {
            self.redial(host);
        }
        self.places[member] = self.add_successor(member);
        self.mount(self.places[member]);
    }

    /// Restarts a member, and copies its disk meanwhile if all its logs are whole.
    fn copy_host(&mut self, fault: usize, member: usize) {
        let host = self.places[member];
        let is_plain = |at: At| match &self[at].task {
            Task::Nothing => !self[at].facts.may_be_there,
            Task::Run => self[at].facts.is_whole() && self.logs[at.log].cluster.members.len() > 1,
            Task::Remove(_) | Task::Import(..) => false,
        };
        if self.logs_of(host).all(is_plain) {
            let copy = self.restart_with_copy(member);
            self.aside.insert(fault, Aside::Host(copy));
        }
    }

    /// Restarts a member. Returns a host with a copy of its disk.
    pub(in crate::world) fn restart_with_copy(&mut self, member: usize) -> usize {
        let host = self.places[member];
        self.kill(host);
        let copy = self.add_successor(member);
        self.hosts[copy].disk.go_back(self.hosts[host].disk.image());
        self.hosts[copy].catalog = self.hosts[host].catalog.clone();
        self.hosts[copy].journal_id = self.hosts[host].journal_id;
        self.hosts[copy].is_journal_damaged = self.hosts[host].is_journal_damaged;
        for at in self.logs_of(host) {
            let original = &self[at].facts;
            self[At { host: copy, ..at }].facts = Facts {
                copied_after: original.history.map(|_| original.life),
                retired: original.history.map(|_| Vec::new()),
                ..original.clone()
            };
        }
        self.after(Duration::from_millis(10), Event::Start(host));
        copy
    }

    /// Returns `true` if a directory is in use, or about to be, that may lack the latest admissions.
    ///
    /// Several of them could form a quorum in which nobody knows better. That is a stated limit.
    fn has_outdated(&self) -> bool {
        self.hosts.iter().enumerate().any(|(host, one)| {
            let mut facts = one.slots.iter().map(|slot| &slot.facts);
            let is_behind = facts.any(|facts| facts.retired.is_some() || facts.is_contested);
            if self.places[one.member] == host {
                is_behind
            } else {
                one.is_mounted
            }
        })
    }

    /// Returns `true` unless a directory is a copy of which some other member has met no later start.
    fn is_noticed(&self, at: At) -> bool {
        let (facts, log, own) = (&self[at].facts, &self.logs[at.log], self.id_of(at));
        facts.copied_after.is_none_or(|copied| {
            let mut others = log.cluster.members.iter().filter(|id| **id != own);
            !log.may_have_changed
                && others.all(|id| {
                    let other = &self[self.place(index(*id), at.log)].facts;
                    other.met.get(&own) > Some(&copied)
                        && other.history == facts.history
                        && other.is_whole()
                })
        })
    }

    /// Starts a member on a `former` disk if its peers can notice what that lacks, and otherwise on
    /// its present one.
    fn put_back(&mut self, member: usize, former: Option<usize>) {
        let is_safe = |host: &usize| {
            self.logs_of(*host).all(|at| self.is_noticed(at)) && !self.has_outdated()
        };
        if let Some(former) = former.filter(is_safe) {
            self.replace_disk(member, former);
        }
        self.mount(self.places[member]);
    }

    /// Stops a member, and gives it the disk of a `former` host.
    pub(in crate::world) fn replace_disk(&mut self, member: usize, former: usize) {
        self.unmount(member);
        self.places[member] = former;
        self.line(At::only(former), |_| "is put back".to_owned());
        self.trace.mark("a former directory was put back");
    }
}
