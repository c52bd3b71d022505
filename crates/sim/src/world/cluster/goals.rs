//! Goals of a cluster, judged by the logs themselves and not by what hosts report.

use quorate_core::{Configuration, NodeId, RoleKind};
use quorate_placement::{Cause, CopyId, HostState, Log, LogId};
use quorate_replica::HealthConfig;

use super::advice::Obstacle;
use super::probe::view_says;
use super::readers;
use super::restores::Restores;
use crate::world::{At, World, id, index};

fn has_copy(log: &Log, host: NodeId) -> bool {
    log.hosts.contains(&host) || log.readers.contains(&host)
}

impl World<'_> {
    pub(super) fn runs(&self, host: NodeId) -> bool {
        self.hosts[self.places[index(host)]].driver.is_some()
    }

    /// Returns the active hosts that are not dead.
    pub(super) fn usable(&self) -> Vec<NodeId> {
        let (cluster, active) = (self.cluster(), self.cluster().truth.active());
        active
            .filter(|it| !cluster.places[index(*it)].is_off)
            .collect()
    }

    pub(super) fn index_of(&self, id: LogId, log: &Log) -> Option<usize> {
        self.cluster()
            .indexes
            .get(&CopyId::new(id, log.birth))
            .copied()
    }

    /// Returns the copy that leads a log in the latest epoch.
    pub(super) fn leader_of(&self, log: usize) -> Option<At> {
        let leading = self.places_of(log).into_iter().filter_map(|at| {
            let status = self[at].running.as_ref()?.state.status;
            (status.role == RoleKind::Leader).then_some((status.epoch, at.host))
        });
        leading.max().map(|(_, host)| At { host, log })
    }

    /// Returns `true` if faults have left some member of a log without a quorum of whole copies.
    pub(super) fn is_stranded(&self, log: usize) -> bool {
        let (places, is_in_memory) = (self.places_of(log), self.is_in_memory(log));
        let is_whole = |id| {
            let (at, is_dead) = (places[index(id)], self.cluster().places[index(id)].is_dead);
            let is_kept = self[at].copy.live_since.is_some();
            !is_dead
                && if is_in_memory {
                    is_kept
                } else {
                    self[at].facts.is_whole()
                }
        };
        let running = places.iter().filter_map(|at| self.configuration_of(*at));
        // A host that has left the log may still have files, and an empty copy knows only the
        // founders. Neither replaces a quorum of the committed voters.
        let committed = self.cluster().logs[log].committed.as_ref().map(|it| &it.1);
        let committed = committed.filter(|it| !it.is_joint());
        let mut quorums = running
            .chain(committed)
            .map(|it| it.quorum().is_ok_and(|it| it.reached(is_whole)));
        let has_copy = places.iter().any(|at| is_whole(self.id_of(*at)));
        let has_died = self.cluster().places.iter().any(|it| it.is_dead);
        let lacks_quorum = !(has_copy && quorums.all(|has| has));
        ((self.cluster().logs[log].is_hit || has_died) && lacks_quorum)
            || self.waits_for_dead_heir(log)
    }

    /// Returns `true` if the only voter of a log has stopped, and the host that a move was about to
    /// give a vote is dead. The voter then cannot learn that its files are the latest.
    fn waits_for_dead_heir(&self, log: usize) -> bool {
        let cluster = self.cluster();
        let is_dead = |host: &NodeId| cluster.places[index(*host)].is_dead;
        let copy = cluster.logs[log].copy;
        let is_held = |host: &NodeId| {
            let driver = self.hosts[self.places[index(*host)]].driver.as_ref();
            driver.is_some_and(|driver| driver.keeper.held_for(copy).is_some())
        };
        cluster
            .truth
            .log_of(copy)
            .is_some_and(|entry| entry.heirs.iter().any(is_dead) && entry.hosts.iter().any(is_held))
    }

    /// Returns `true` if a restore lacks the hosts for a majority of its copies, or for replacing a
    /// log safely, or if this is that log and the catalog has no quorum. The view has to say so.
    pub(super) fn restore_waits(&self, id: LogId, log: &Log) -> bool {
        let copy = CopyId::new(id, log.birth);
        if self
            .cluster()
            .truth
            .all_logs()
            .any(|(_, other)| other.replaces == Some(id))
        {
            return view_says(self, copy, |finding| {
                finding.cause == Cause::ReplacementCutOff
            }) && self.view_names(CopyId::CATALOG, Obstacle::NoQuorum);
        }
        let lacks_hosts = 2 * self.usable().len() <= log.copies.into();
        log.is_restoring
            && ((lacks_hosts && self.view_names(copy, Obstacle::FewHosts))
                || view_says(self, copy, |finding| {
                    matches!(finding.cause, Cause::RestoreUnconfirmed(_))
                }))
    }

    /// Returns `true` if a host knows that a log is being replaced, and has to hold its copy because
    /// the catalog has lost its quorum. Hosts that have not heard of the restore still serve.
    pub(super) fn awaits_replacement(&self, at: At, id: LogId) -> bool {
        let driver = self.hosts[at.host].driver.as_ref();
        let mut known = driver
            .iter()
            .flat_map(|driver| driver.keeper.catalog().all_logs());
        known.any(|(_, log)| log.replaces == Some(id)) && self.is_stranded(0)
    }

    /// Returns `true` if the catalog has lost its quorum before a host has learned the history of a
    /// log, or the end of its restore. That host cannot tell whether its copy is the right one, so
    /// only the others serve.
    pub(super) fn has_missed_birth(&self, at: At, id: LogId) -> bool {
        let driver = self.hosts[at.host].driver.as_ref();
        let known = driver.and_then(|driver| driver.keeper.catalog().logs.get(&id));
        known.is_some_and(|log| log.history.is_none() || log.is_restoring) && self.is_stranded(0)
    }

    /// Returns `true` if the catalog of a running host has a log that is being restored.
    pub(super) fn knows_of_a_restore(&self) -> bool {
        let drivers = self.hosts.iter().filter_map(|host| host.driver.as_ref());
        let mut logs = drivers.flat_map(|driver| driver.keeper.catalog().all_logs());
        logs.any(|(_, log)| log.is_restoring && log.history.is_some())
    }

    pub(super) fn lacks_hosts(&self, log: &Log) -> bool {
        let usable = self.usable();
        usable.len() < log.copies.into()
            || !readers::suffice(&self.cluster().truth, log, usable.clone(), &usable)
    }

    /// Returns `true` if only an operator can bring a log to its goals.
    fn needs_operator(&self, id: LogId, log: &Log) -> bool {
        let is_dead = |host: &NodeId| self.cluster().places[index(*host)].is_off;
        // A catalog that a dead host keeps at version 1 cannot give a restore up.
        let keeps_restore = !self.cluster().truth.is_upgraded;
        self.lacks_hosts(log)
            || (keeps_restore && log.restorer().as_ref().is_some_and(is_dead))
            || log.wanted_hosts.iter().any(is_dead)
            || self
                .index_of(id, log)
                .is_some_and(|it| self.is_stranded(it))
    }

    /// Returns `true` if the preferred leader of a log does not lead because its disk or its links are
    /// slower for good: it has given way again, or learns of its syncs much later than the leader.
    fn is_too_slow(&self, log: usize, preferred: Option<NodeId>) -> bool {
        let slow = self.cluster().logs[log].slow_leaders.iter();
        let leader = self.leader_of(log).map(|at| self.id_of(at));
        let inline_surplus = |host: Option<NodeId>| {
            host.map_or(0, |host| {
                self[self.place(index(host), log)].facts.inline_surplus
            })
        };
        let is_told_late = self.plan.around.told_late > HealthConfig::DEFAULT.disk_floor
            && inline_surplus(preferred) < 0
            && inline_surplus(leader) > 0;
        (is_told_late || slow.filter(|it| Some(**it) == preferred).count() > 1)
            && leader.is_some()
            && leader != preferred
            && view_says(self, self.cluster().logs[log].copy, |finding| {
                matches!(finding.cause, Cause::OtherLeader { .. })
            })
    }

    /// Returns `true` if the catalog has lost its quorum, or the brake may hold.
    pub(super) fn is_stuck(&self) -> bool {
        self.is_stranded(0) || self.may_be_braked()
    }

    /// Returns `true` if so many hosts with copies or votes are dead that the brake may hold.
    pub(super) fn may_be_braked(&self) -> bool {
        let (voters, hosts) = (self.voters(), self.cluster().truth.members());
        let dead = hosts.filter(|it| self.cluster().places[index(it.0)].is_dead);
        let holders = dead.filter(|(host, _)| {
            let mut logs = self.cluster().truth.all_logs();
            voters.contains(host)
                || logs.any(|(_, log)| {
                    [&log.hosts, &log.leaving, &log.readers]
                        .iter()
                        .any(|hosts| hosts.contains(host))
                })
        });
        holders.count() > 1
    }

    /// Returns `true` if all goals can be met without an operator.
    pub(super) fn is_able(&self) -> bool {
        let truth = &self.cluster().truth;
        let voters = truth.active().count().min(truth.voters.into());
        !self.is_stuck()
            && self.usable().len() >= voters
            && !truth
                .all_logs()
                .any(|(id, log)| self.needs_operator(id, log))
    }

    /// Fails with a goal that needs no operator, and is not met.
    pub(super) fn check_goals(&self) -> Result<(), String> {
        let (cluster, truth) = (self.cluster(), &self.cluster().truth);
        if self.is_stuck() {
            return Ok(());
        }
        Restores::check_goal(truth, |member| cluster.places[member].is_dead)?;
        for (id, log) in truth
            .all_logs()
            .filter(|(id, log)| !self.needs_operator(*id, log))
        {
            let checked = self.check_log(id, log);
            checked.map_err(|why| format!("log {id} {why}: {log:?}"))?;
        }
        for (member, place) in cluster.places.iter().enumerate().filter(|it| !it.1.is_off) {
            let known = truth.hosts.get(&id(member));
            let is_due = known.map_or(!cluster.lacks_name(member), |it| {
                it.state != HostState::Removed && it.record.address != place.address
            });
            if is_due {
                return Err(format!(
                    "host {} is not admitted at its address",
                    id(member)
                ));
            }
        }
        if self.is_able() {
            self.check_hosts()?;
            self.check_balance()?;
        }
        Ok(())
    }

    /// Checks that a log has these `voters` and `members`, all of them live. Returns its leader.
    fn check_members(
        &self,
        log: usize,
        voters: &[NodeId],
        members: &[NodeId],
    ) -> Result<NodeId, String> {
        let leader = self.leader_of(log).ok_or("has no leader")?;
        let (present, usable) = (self.running(leader).engine.configuration(), self.usable());
        let logged: Vec<_> = present.members().iter().map(|it| it.id).collect();
        if present.is_joint() || present.voters() != voters || logged != members {
            return Err(format!("has the members {present}"));
        }
        let is_live = |host: &&NodeId| {
            usable.contains(host)
                && self[self.place(index(**host), log)]
                    .copy
                    .live_since
                    .is_some()
        };
        // Each host is a member of the catalog, also a drained one.
        let needed = if log == 0 { voters } else { members };
        match needed.iter().find(|it| !is_live(it)) {
            Some(host) => Err(format!("has no live copy on an active host {host}")),
            None => Ok(self.id_of(leader)),
        }
    }

    fn in_zone_of(&self, host: NodeId, hosts: &[NodeId]) -> usize {
        let truth = &self.cluster().truth;
        hosts
            .iter()
            .filter(|it| truth.zone_of(**it) == truth.zone_of(host))
            .count()
    }

    /// Checks that no zone has two copies more than another one that has a free host.
    fn check_zones(&self, hosts: &[NodeId]) -> Result<(), String> {
        let most = hosts.iter().map(|it| self.in_zone_of(*it, hosts)).max();
        let mut free = self.usable().into_iter().filter(|it| !hosts.contains(it));
        let better = free.find(|it| Some(self.in_zone_of(*it, hosts) + 1) < most);
        better.map_or(Ok(()), |host| Err(format!("lacks the zone of host {host}")))
    }

    pub(super) fn check_log(&self, id: LogId, log: &Log) -> Result<(), String> {
        let index = self.index_of(id, log).filter(|_| log.history.is_some());
        let index = index.ok_or("is not founded")?;
        let is_placed =
            log.change.is_none() && log.wanted_hosts.is_empty() && log.leaving.is_empty();
        if !is_placed || log.hosts.len() != log.copies.into() {
            return Err("is not on its hosts".to_owned());
        }
        let mut members = [&log.hosts[..], &log.readers].concat();
        members.sort_unstable();
        let leader = self.check_members(index, &log.hosts, &members)?;
        let truth = &self.cluster().truth;
        readers::check_goal(truth, log, &self.usable())?;
        let has_generation = |host: &NodeId| {
            let running = self[self.place(crate::world::index(*host), index)]
                .running
                .as_ref();
            running
                .is_some_and(|copy| copy.state.sealing.generation.number == log.generation_number())
        };
        if log.wanted_policy.is_some() || !members.iter().all(has_generation) {
            return Err("does not have its policy".to_owned());
        }
        let mode = self.leader_of(index).and_then(|at| self[at].copy.mode);
        if log.first_policy.is_some() && mode != Some(log.policy.strategy) {
            return Err(format!("has the mode {mode:?}"));
        }
        if self.cluster().versions.of_log(index) < truth.version_of(&log.kind) {
            return Err("is not switched".to_owned());
        }
        let leads = |host: &NodeId| Some(truth.zone_of(*host)) == log.leader_zone.as_deref();
        let hosts = if log.is_pinned {
            log.hosts.clone()
        } else {
            self.usable()
        };
        let is_away = hosts.iter().any(leads) && !leads(&leader) && !log.is_leader_named;
        if (Some(leader) != log.leader || is_away) && !self.is_too_slow(index, log.leader) {
            return Err(format!("is led by host {leader}"));
        }
        if log.is_pinned {
            return Ok(());
        }
        self.check_zones(&log.hosts)
    }

    /// Checks the members of the catalog, and that hosts have only the copies that it names.
    fn check_hosts(&self) -> Result<(), String> {
        let truth = &self.cluster().truth;
        let (members, voters) = (
            truth.members().map(|it| it.0).collect::<Vec<_>>(),
            self.voters(),
        );
        let checked = self
            .check_members(0, &voters, &members)
            .and_then(|_| self.check_zones(&voters));
        checked.map_err(|why| format!("the catalog {why}"))?;
        let wanted = truth.active().count().min(truth.voters.into());
        // One voter stays alone until there can be three.
        if voters.len() != wanted && (voters.len(), wanted) != (1, 2) {
            return Err(format!("the catalog has the voters {voters:?}"));
        }
        for (id, host) in truth.members() {
            let driver = self.hosts[self.places[index(id)]].driver.as_ref();
            let mut copies = driver.iter().flat_map(|it| it.local.copies.keys());
            let is_named = |it: CopyId| truth.log_of(it).is_some_and(|log| has_copy(log, id));
            if let Some(copy) = copies.find(|it| **it != CopyId::CATALOG && !is_named(**it)) {
                return Err(format!("host {id} keeps a copy of log {copy}"));
            } else if host.state == HostState::Leaving {
                return Err(format!("host {id} is not removed"));
            } else if driver.is_some_and(|it| {
                it.keeper.catalog().serial < truth.serial || !it.keeper.is_confirmed()
            }) {
                return Err(format!("host {id} lacks the catalog"));
            }
        }
        Ok(())
    }

    /// Returns the voters of the catalog.
    pub(super) fn voters(&self) -> Vec<NodeId> {
        let present = self.leader_of(0).and_then(|at| self.configuration_of(at));
        present.map_or_default(Configuration::voters)
    }

    /// Returns the number of copies on a host.
    pub(super) fn load_of(&self, host: NodeId) -> usize {
        let logs = self.cluster().truth.all_logs();
        logs.filter(|(_, log)| has_copy(log, host)).count()
    }

    /// Checks that no log could close a gap between two hosts. All logs count as equally large.
    fn check_balance(&self) -> Result<(), String> {
        let truth = &self.cluster().truth;
        let loads: Vec<_> = self
            .usable()
            .into_iter()
            .map(|it| (it, self.load_of(it)))
            .collect();
        let logs = truth
            .all_logs()
            .filter(|(_, it)| !it.is_pinned && it.evened_at.is_none());
        for (id, log) in logs {
            let hosts = &log.hosts;
            let is_named = |host| log.is_leader_named && log.leader == Some(host);
            let keeps_zones = |from, to| {
                let zone = truth.zone_of(from);
                let is_spread = self.in_zone_of(to, hosts) < self.in_zone_of(from, hosts);
                zone == truth.zone_of(to) || (is_spread && log.leader_zone.as_deref() != Some(zone))
            };
            for &(from, full) in loads
                .iter()
                .filter(|it| hosts.contains(&it.0) && !is_named(it.0))
            {
                let mut free = loads.iter().filter(|it| !has_copy(log, it.0));
                let fits = |it: &&(NodeId, usize)| {
                    it.1 + (full / 10).max(1) < full && keeps_zones(from, it.0)
                };
                if let Some((to, _)) = free.find(fits) {
                    return Err(format!(
                        "log {id} should go from host {from} to {to}: {loads:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}
