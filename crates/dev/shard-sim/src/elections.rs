//! Founding, heartbeats, elections and loss of a modelled log.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_core::{NodeId, StateMachine};
use quorate_placement::CopyId;

use crate::log::{FIRST, Replica, Request, State};
use crate::rare::Rare;
use crate::world::{World, ms};

impl World {
    pub(crate) fn step_down(&mut self, id: CopyId, host: NodeId) {
        if let Some(replica) = self.replica(id, host) {
            replica.leads = None;
        }
        self.notify(host);
    }

    /// Begins an epoch whose leader goes on from `state`.
    pub(crate) fn elect(&mut self, id: CopyId, host: NodeId, state: &State) {
        let (_, mut next) = self.successor(state, host, None);
        let (now, log) = (self.now, self.log(id));
        (log.epoch, log.leader, log.led_at) = (log.epoch + 1, host, now);
        next.epoch = log.epoch;
        let replica = self.replica(id, host).expect("it runs");
        (replica.leads, replica.peers) = (Some(next.epoch), BTreeMap::new());
        self.trace(format_args!("log {id} at {}: {host} leads", next.position));
        self.commit(id, next);
    }

    /// Sometimes elects another leader for one of the logs of the copy that fills `target`, without any other fault.
    pub(crate) fn replace_leader_of_copy(&mut self, target: CopyId) {
        let catalog = self.catalog().catalog;
        let change = catalog.change_of(target.log.into());
        let source = change.and_then(|(_, it)| self.log_of(it.shard));
        let Some(source) = source.filter(|_| self.plan.has_elections && self.rng.one_in(4)) else {
            return;
        };
        let id = self
            .pick(&[source, source, target, FIRST])
            .unwrap_or(source);
        let head = self.logs[&id].head.clone();
        let next = self.pick(&head.members.voters());
        if let (Some(leader), Some(next)) = (self.leader(id), next)
            && next != leader
            && self.logs[&id].is_admitted(next)
            && self.reaches(id, leader, next)
        {
            self.mark(Rare::Elected, id == source);
            self.step_down(id, leader);
            self.elect(id, next, &head);
        }
    }

    /// Does what the members of a log do by their timers.
    pub(crate) fn tick(&mut self, id: CopyId) {
        let log = &self.logs[&id];
        let (head, hosts): (_, Vec<_>) = (log.head.clone(), log.replicas.keys().copied().collect());

        for host in hosts.iter().copied() {
            self.try_to_found(id, host);
            // It takes a while until a deposed leader notices.
            if self.logs[&id].is_deposed(host)
                && self.reaches(id, host, host)
                && self.rng.one_in(40)
            {
                self.step_down(id, host);
            }
        }
        if head.epoch == 0 {
            return;
        }
        let leader = self.leader(id);
        let has_quorum = leader.is_some_and(|it| self.reaches_quorum(id, it, &head));
        if let Some(leader) = leader {
            for host in hosts.iter().copied() {
                if host != leader && head.members.contains(host) && self.reaches(id, leader, host) {
                    self.send(id, leader, host);
                    let replica = self.replica(id, host).expect("it is reached");
                    replica.is_admitted |= has_quorum
                        && replica.held.configured == head.configured
                        && replica.held.epoch == head.epoch;
                }
            }
        }
        let is_suspected = self.is_stormy() && self.rng.one_in(300);
        match leader.filter(|_| has_quorum && !is_suspected) {
            Some(leader) => self.lead(id, leader, &head),
            None if is_suspected || self.now > self.logs[&id].led_at + ms(300) => {
                self.campaign(id, &hosts);
            }
            None => {}
        }
    }

    fn lead(&mut self, id: CopyId, leader: NodeId, head: &State) {
        self.log(id).led_at = self.now;
        if head.members.is_joint() {
            self.set_members(id, leader, head.members.settled());
        } else if (head.store.wakeup()).is_some_and(|at| at <= self.wall_clock(leader)) {
            let (_, next) = self.successor(head, leader, None);
            self.commit(id, next);
        } else if self.logs[&id].policy.protocol.is_consensus() && self.rng.one_in(20) {
            let priority = |host| head.members.member(host).map(|it| it.priority);
            let mut voters = head.members.voters().into_iter();
            if let Some(next) = voters.rfind(|it| priority(*it) > priority(leader)) {
                self.submit(id, leader, &Request::Transfer(next));
            }
        }
    }

    /// Lets a random voter try to become the leader. With primary-backup, that is a promotion by force.
    pub(crate) fn campaign(&mut self, id: CopyId, hosts: &[NodeId]) {
        let Some(host) = self.pick(hosts) else { return };
        let log = &self.logs[&id];
        let (head, own) = (log.head.clone(), log.replicas[&host].held.clone());
        if !(head.members.votes(host)
            && log.is_admitted(host)
            && self.reaches_quorum(id, host, &head))
        {
            return;
        }
        if log.policy.keeps_acknowledged() || Rc::ptr_eq(&head, &own) {
            // It learns the committed entries from its quorum.
            self.elect(id, host, &head);
        } else if own.members == head.members && own.configured == head.configured {
            let is_frozen = |state: &State| !state.store.ownership().frozen.is_empty();
            self.mark(Rare::LostEntries, true);
            self.mark(Rare::LostFreeze, is_frozen(&head) && !is_frozen(&own));
            self.on_loss(id);
            self.elect(id, host, &own);
        }
    }

    /// Founds a log if `host` and all other founders that it names are empty and agree.
    fn try_to_found(&mut self, id: CopyId, host: NodeId) {
        let log = &self.logs[&id];
        let own = &log.replicas[&host].held;
        let agrees = |other: &NodeId| {
            let is_founder =
                |it: &Replica| it.founds && it.held.epoch == 0 && it.held.members == own.members;
            log.replicas.get(other).is_some_and(is_founder) && self.reaches(id, host, *other)
        };
        if !agrees(&host) || !own.members.voters().iter().all(agrees) || !own.members.votes(host) {
            return;
        }
        if (log.head.epoch > 0 || log.has_served) && !log.is_in_memory() && self.is_needed(id) {
            return self.fail("a log is founded once (K4)", format_args!("shard {id}"));
        } else if log.head.epoch > 0 {
            // Empty founders of a log in memory wait until the members that have it call them.
            return;
        }
        let (own, history) = (own.clone(), Some(log.history()));
        for voter in own.members.voters() {
            let replica = self.replica(id, voter).expect("it is reached");
            (replica.is_admitted, replica.history) = (true, history);
        }
        self.elect(id, host, &own);
    }

    /// Deletes a copy. A log that has no quorum without it is lost: its other copies stay as they are.
    pub(crate) fn delete(&mut self, id: CopyId, host: NodeId) {
        let is_needed = self.is_needed(id);
        let Some(log) = self.logs.get_mut(&id) else {
            return;
        };
        log.replicas.remove(&host);
        if log.head.epoch == 0 || log.head.has_quorum(|it| log.is_admitted(it)) {
            return;
        }
        let empty = State::empty(id, (*log.head.members).clone());
        let former = std::mem::replace(&mut log.head, empty);
        log.floor = log.epoch;
        log.replicas.values_mut().for_each(|it| it.leads = None);
        if is_needed {
            let (is_in_memory, own) = (log.is_in_memory(), former.store.ownership());
            self.trace(format_args!("log {id} is lost"));
            self.mark(Rare::LostMemory, is_in_memory);
            self.mark(Rare::LostFrozen, is_in_memory && !own.frozen.is_empty());
            self.mark(Rare::LostShard, !is_in_memory);
            self.on_loss(id);
        }
    }
}
