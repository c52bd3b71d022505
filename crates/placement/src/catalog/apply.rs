//! The effects of orders on the catalog. Each order is checked when it is applied, so it does not
//! matter who races with whom, or on which older catalog it was planned.

use std::sync::Arc;

use quorate_core::parts::list_limit;
use quorate_core::{
    Configuration, Durability, Epoch, NodeId, Position, Timestamp, TypedStateMachine,
};

use super::{
    Catalog, Change, ChangeState, CopyId, HostEntry, HostRecord, HostState, Log, LogId, LogSpec,
    Order, Outcome, sorted,
};

pub(super) type Checked<T = ()> = Result<T, String>;

impl Catalog {
    /// Applies an order at this log time. A refused one changes nothing.
    ///
    /// # Errors
    /// The reason for a refusal.
    #[doc(hidden)]
    pub fn apply(&mut self, time: Timestamp, order: Order) -> Outcome {
        let is_known = match order {
            Order::Upgrade => true,
            Order::RememberPolicies => self.is_upgraded,
            Order::UpgradeToFourth => self.remembers_policies,
            _ => order.version() <= self.version_in_force(),
        };
        if !is_known {
            return Err("the catalog is not upgraded yet".into());
        }
        let counts = !matches!(order, Order::Progress(..));
        let number = match order {
            Order::Create {
                name,
                kind,
                spec,
                restorer,
            } => self.create(name, kind, spec, restorer)?.0,
            Order::CreateReplacement {
                former,
                spec,
                restorer,
            } => self.create_replacement(former, spec, restorer)?.0,
            Order::Change {
                log,
                after,
                hosts,
                why,
                evens,
                leader,
            } => {
                let change = Change {
                    log,
                    hosts,
                    leader,
                    why,
                    evens: evens && self.is_upgraded,
                    ..Change::default()
                };
                // In version 1, the rest begins with the move, also if that is undone.
                let rests = evens && !self.is_upgraded;
                self.open(change, after, rests.then_some(time))?
            }
            Order::Erase(id) => self.erase(id)?,
            order => self.edit(time, order).map(|()| 0)?,
        };
        if counts {
            self.serial += 1;
            self.follow_default_copies();
        }
        Ok(number)
    }

    /// Opens a change in which the program fills the new log `target` from `source`. The program
    /// reports the progress and the end. If the change is undone, the new log is dropped.
    ///
    /// # Errors
    /// The reason for a refusal.
    #[doc(hidden)]
    pub fn fill(&mut self, target: LogId, source: LogId) -> Outcome {
        let (number, hosts) = (self.last_change + 1, self.log(target)?.hosts.clone());
        if source != LogId::CATALOG {
            let log = self.log(source)?;
            if log.change.is_some() || log.hosts != hosts {
                return Err(format!("log {source} has changed meanwhile"));
            }
            log.change = Some(number);
        }
        let log = self.log(target)?;
        (log.change, log.leader) = (Some(number), None);
        self.serial += 1;
        Ok(self.add_change(Change {
            log: target,
            hosts,
            source: Some(source),
            ..Change::default()
        }))
    }

    /// Lists a host that an older program has known, unless it is listed.
    #[doc(hidden)]
    pub fn inherit_host(&mut self, id: NodeId, record: HostRecord, state: HostState) {
        let entry = || Arc::new(HostEntry { record, state });
        self.hosts.entry(id).or_insert_with(entry);
    }

    /// Applies an order that makes nothing with a number.
    fn edit(&mut self, time: Timestamp, order: Order) -> Checked {
        match order {
            Order::Create { .. }
            | Order::CreateReplacement { .. }
            | Order::Change { .. }
            | Order::Erase(_) => unreachable!("they make a number"),
            Order::Upgrade => self.is_upgraded = true,
            Order::RememberPolicies => self.remember_policies(),
            Order::UpgradeToFourth => self.is_fourth = true,
            Order::Reserve(names) => self.reserve(names)?,
            Order::ReserveName(name) => self.reserve_name(name)?,
            Order::Unreserve(name) => self.unreserve(&name)?,
            Order::WantVersion(kind, version) => self.want_version(kind, version)?,
            Order::WantNamedVersion(kind, version) => self.want_named_version(&kind, version)?,
            Order::BeginWithVersion(kind, version) => self.begin_with_version(&kind, version)?,
            Order::SwitchVersion(kind, version) => self.switch_version(&kind, version)?,
            Order::SetPolicy(id, policy) => self.set_policy(id, policy)?,
            Order::ReadCopies {
                log,
                wanted,
                is_first,
            } => self.want_read_copies(log, wanted, is_first)?,
            Order::Readers { log, after, hosts } => self.set_readers(log, after, hosts)?,
            Order::Seal { log, after, leader } => self.seal(log, after, leader)?,
            Order::Succeed(number, succession) => self.succeed(number, succession)?,
            Order::Drop(id) => self.drop_log(id)?,
            Order::DropUnarchived(id) => self.drop_unarchived(id)?,
            Order::UseIndexes(name, upto) => self.use_indexes(&name, upto),
            Order::Erased(id, number, host) => self.on_erased(id, number, host),
            Order::Ban(id, bans) => self.ban(id, &bans)?,
            Order::LiftBans(id) => drop(self.lift_bans(id)),
            Order::CancelRestore(id) => self.cancel_restore(id)?,
            Order::Copies(id, copies) => self.set_copies(id, copies)?,
            Order::Move(id, hosts) => self.name_hosts(id, hosts)?,
            Order::Lead(id, host) => self.prefer(id, host, true)?,
            Order::Prefer(id, host) => self.prefer(id, host, false)?,
            Order::Add(id, record) => self.add(id, record)?,
            Order::Admit(id, record) => self.admit(id, record)?,
            // Only the planner knows if the host still has a vote in the log of the catalog.
            Order::Host(id, HostState::Removed) => self.set_state(id, HostState::Leaving)?,
            Order::Host(id, state) => self.set_state(id, state)?,
            Order::Remove(id) => self.remove_host(id)?,
            Order::Manage(is_managed) => self.is_managed = is_managed,
            Order::Voters(voters) => self.voters = check_count(voters)?,
            Order::Found {
                copy,
                lost,
                founders,
            } => self.found(copy, lost, founders)?,
            Order::Replace(copy) => self.replace(copy)?,
            Order::Born(copy, history) => {
                let known = &mut self.founding(copy)?.history;
                *known = known.filter(|it| *it != Log::UNRECORDED).or(Some(history));
            }
            Order::Release(id) => self.release(id)?,
            Order::Progress(number, host, percent) => self.progress(number, host, percent)?,
            Order::Inherit(copy, host) => self.add_heir(copy, host)?,
            Order::Finish(number, at) => self.finish(number, at, time)?,
            Order::Undo(number, why) => self.undo_unless_sealing(number, why)?,
            Order::Abandon(number, seen) => self.abandon(number, &seen)?,
            Order::Settle {
                copy,
                after,
                at,
                epoch,
            } => self.settle(copy, after, at, epoch)?,
        }
        Ok(())
    }

    pub(super) fn log(&mut self, id: LogId) -> Checked<&mut Log> {
        let log = self.logs.get_mut(&id).map(Arc::make_mut);
        log.ok_or_else(|| format!("there is no log {id}"))
    }

    fn founding(&mut self, copy: CopyId) -> Checked<&mut Log> {
        let log = self.log(copy.log)?;
        if log.birth != copy.birth {
            return Err(format!("log {} was founded again", copy.log));
        }
        Ok(log)
    }

    pub(super) fn open_change(&mut self, number: u32) -> Checked<&mut Change> {
        let change = self.changes.get_mut(&number).filter(|it| it.is_open());
        let change = change.map(Arc::make_mut);
        change.ok_or_else(|| format!("change {number} is not open"))
    }

    /// Returns an open change whose progress and end a host reports.
    fn reported_change(&mut self, number: u32) -> Checked<&mut Change> {
        let change = Some(self.open_change(number)?).filter(|change| change.policy.is_none());
        change.ok_or_else(|| format!("change {number} is one of the policy"))
    }

    fn check_copies(&self, copies: u64) -> Checked<u8> {
        let (copies, active) = (check_count(copies)?, self.active().count());
        if usize::from(copies) > active {
            return Err(format!(
                "{copies} copies need as many active hosts, and the cluster has {active}"
            ));
        }
        Ok(copies)
    }

    /// Fails unless these are different hosts, and active unless they are among the `present` ones.
    fn check_hosts(&self, hosts: &[NodeId], present: &[NodeId]) -> Checked {
        check_count(hosts.len() as u64)?;
        if sorted(hosts.iter().copied()).len() != hosts.len() {
            return Err("a host is named twice".into());
        }
        let mut new = hosts.iter().filter(|id| !present.contains(id));
        match new.find(|id| self.state_of(**id) != HostState::Active) {
            Some(id) => Err(format!("host {id} is no active host of this cluster")),
            None => Ok(()),
        }
    }

    fn create(
        &mut self,
        name: String,
        kind: String,
        spec: LogSpec,
        restorer: Option<NodeId>,
    ) -> Checked<LogId> {
        let names = [Some(&name), Some(&kind), spec.leader_zone.as_ref()];
        names
            .into_iter()
            .flatten()
            .try_for_each(|it| check_name(it))?;
        if let Some((id, log)) = self.find(&name) {
            let is_reserved = restorer.is_some() || log.replaces.is_some();
            if is_reserved || log.kind != kind || !log.answers_to(spec.policy) {
                let Log { kind, policy, .. } = log;
                return Err(format!("log {name:?} exists, as {kind:?} with {policy}"));
            }
            return Ok(id);
        } else if restorer.is_none() && self.is_reserved(&name) {
            return Err(format!("log {name:?} waits for its restore"));
        }
        // An archive may have a log from before its name was reserved.
        if restorer.is_none() {
            self.check_unreserved(&name)?;
        }
        self.check_room(false)?;
        let id = self.add_log(name, kind, spec, restorer)?;
        self.skip_used_indexes(id)?;
        Ok(id)
    }

    /// Adds a log under a name that is free. The caller has checked that there is room.
    pub(super) fn add_log(
        &mut self,
        name: String,
        kind: String,
        spec: LogSpec,
        restorer: Option<NodeId>,
    ) -> Checked<LogId> {
        spec.leader_zone.as_deref().map_or(Ok(()), check_name)?;
        if restorer.is_some() && spec.policy.durability == Durability::Memory {
            return Err("a log in memory cannot begin from a backup".into());
        }
        let usual = self.default_copies().into();
        let copies = self.check_copies(spec.copies.unwrap_or(usual))?;
        let founders = Vec::from_iter(restorer);
        for hosts in [&spec.hosts, &founders] {
            if !hosts.is_empty() {
                self.check_hosts(hosts, &[])?;
            }
        }
        let log = Log {
            name,
            kind,
            policy: spec.policy,
            copies,
            has_default_copies: self.is_upgraded && spec.copies.is_none(),
            hosts: founders.clone(),
            founders,
            wanted_hosts: spec.hosts,
            leader_zone: spec.leader_zone,
            is_restoring: restorer.is_some(),
            ..Log::default()
        };
        self.last_log.0 += 1;
        self.logs.insert(self.last_log, Arc::new(log));
        Ok(self.last_log)
    }

    fn set_copies(&mut self, id: LogId, copies: u64) -> Checked {
        let (copies, log) = (self.check_copies(copies)?, self.log(id)?);
        (log.copies, log.wanted_hosts) = (copies, Vec::new());
        log.has_default_copies = false;
        Ok(())
    }

    fn add_heir(&mut self, copy: CopyId, host: NodeId) -> Checked {
        let log = self.founding(copy)?;
        log.heirs = sorted(log.heirs.iter().copied().chain([host]));
        Ok(())
    }

    fn name_hosts(&mut self, id: LogId, hosts: Vec<NodeId>) -> Checked {
        self.check_hosts(&hosts, &[])?;
        let log = self.log(id)?;
        log.wanted_hosts = hosts;
        log.note_arrival();
        Ok(())
    }

    fn prefer(&mut self, id: LogId, host: NodeId, is_named: bool) -> Checked {
        let leader = self.log(id)?.leader;
        let is_staying = leader.is_some_and(|it| self.state_of(it) == HostState::Active);
        let is_active = self.state_of(host) == HostState::Active;
        let log = self.log(id)?;
        if !log.hosts.contains(&host) || !is_active {
            return Err(format!("host {host} is no active host of {:?}", log.name));
        } else if !is_named && log.is_leader_named && is_staying {
            return Err("an operator has named another leader".into());
        }
        (log.leader, log.is_leader_named) = (Some(host), is_named);
        Ok(())
    }

    fn add(&mut self, id: NodeId, record: HostRecord) -> Checked {
        let is_new = !self.hosts.contains_key(&id);
        if self.state_of(id) != HostState::Removed {
            return Ok(());
        } else if id == NodeId::ZERO {
            return Err("the id of a host is a number from 1 on".into());
        } else if self.members().count() >= Self::HOSTS_MAX {
            return Err(format!("a cluster has at most {} hosts", Self::HOSTS_MAX));
        } else if is_new && self.hosts.len() >= Self::IDS_MAX {
            let most = Self::IDS_MAX;
            return Err(format!(
                "a cluster knows at most {most} ids: use a former one"
            ));
        }
        record.check()?;
        let state = HostState::Active;
        self.hosts.insert(id, Arc::new(HostEntry { record, state }));
        Ok(())
    }

    fn admit(&mut self, id: NodeId, record: HostRecord) -> Checked {
        let Some(host) = self.hosts.get_mut(&id) else {
            return self.add(id, record);
        };
        if host.state == HostState::Removed {
            return Err(format!("host {id} was removed"));
        }
        record.check()?;
        Arc::make_mut(host).record = record;
        Ok(())
    }

    fn remove_host(&mut self, id: NodeId) -> Checked {
        if self.state_of(id) != HostState::Leaving {
            return Err(format!("host {id} is not leaving"));
        }
        self.set_state(id, HostState::Removed)
    }

    fn set_state(&mut self, id: NodeId, state: HostState) -> Checked {
        if self.state_of(id) == HostState::Removed {
            return Err(format!("host {id} is no host of this cluster"));
        } else if state != HostState::Active {
            self.check_leaving(id, state)?;
            self.give_nothing_to(id)?;
        }
        let host = self.hosts.get_mut(&id).expect("it is not removed");
        Arc::make_mut(host).state = state;
        Ok(())
    }

    pub(crate) fn check_leaving(&self, id: NodeId, state: HostState) -> Checked {
        let left = self.active().filter(|it| *it != id).count();
        let held = || self.all_logs().filter(|(_, log)| self.is_on(log, id));
        let needs_more = |log: &Log| !log.has_default_copies && usize::from(log.copies) > left;
        if left == 0 {
            return Err(format!("host {id} is the last active host"));
        } else if let Some((_, log)) = held().find(|(_, log)| needs_more(log)) {
            let Log { name, copies, .. } = log;
            return Err(format!(
                "too few hosts would remain for the {copies} copies of {name:?}: add a host, or \
                 lower the number of copies"
            ));
        } else if let Some((_, log)) = held().next().filter(|_| state == HostState::Removed) {
            return Err(format!("host {id} has a copy of {:?}", log.name));
        }
        Ok(())
    }

    /// Ends the moves to a host, and the orders that name it.
    fn give_nothing_to(&mut self, host: NodeId) -> Checked {
        let logs: Vec<_> = self.logs.keys().copied().collect();
        for id in logs {
            let log = Arc::clone(&self.logs[&id]);
            if log.wanted_hosts.contains(&host) {
                // The planner chooses the hosts now, but as many as were named.
                let left = self.active().filter(|it| *it != host).count();
                let log = self.log(id)?;
                log.copies = std::mem::take(&mut log.wanted_hosts).len().min(left) as u8;
                log.has_default_copies = false;
            }
            if self.next_hosts(&log).contains(&host) && !log.hosts.contains(&host) {
                self.undo_change_of(id, &format!("host {host} is drained"))?;
            }
        }
        Ok(())
    }

    fn found(&mut self, copy: CopyId, lost: Option<u64>, founders: Vec<NodeId>) -> Checked {
        let present = self.log(copy.log)?.hosts.clone();
        self.check_hosts(&founders, &present)?;
        let log = &self.logs[&copy.log];
        let is_kept = log.is_restoring || self.is_being_filled(copy.log, log);
        let next = log.birth + u32::from(!log.founders.is_empty());
        // A log that has got its history meanwhile may have taken writes.
        if (copy.birth, lost) != (next, log.history) || is_kept {
            return Err(format!("log {} has changed meanwhile", copy.log));
        } else if lost.is_some() && !log.is_in_memory() {
            return Err("a log on disk is founded once".into());
        }
        let version = self.named_version_of(&log.kind);
        self.log(copy.log)?.first_version = version;
        self.begin_anew(copy, founders)
    }

    fn replace(&mut self, copy: CopyId) -> Checked {
        let switch = self.logs.get(&copy.log).and_then(|log| self.switch_of(log));
        let log = self.log(copy.log)?;
        if copy.birth != log.birth + 1 || log.history.is_none() || log.change != switch {
            return Err(format!("log {} has changed meanwhile", copy.log));
        }
        log.is_restoring = true;
        let founders = log.hosts.clone();
        self.begin_anew(copy, founders)
    }

    fn begin_anew(&mut self, copy: CopyId, founders: Vec<NodeId>) -> Checked {
        self.undo_change_of(copy.log, "the log was lost")?;
        let log = self.log(copy.log)?;
        (log.birth, log.history) = (copy.birth, None);
        (log.hosts, log.leaving) = (sorted(founders.iter().copied()), Vec::new());
        (log.leader, log.is_leader_named) = (Some(founders[0]), false);
        (log.settled, log.settled_in) = (Position::ZERO, Epoch::default());
        (log.founders, log.heirs) = (founders, Vec::new());
        log.readers.clear();
        log.generation = None;
        log.founding_policy = None;
        log.note_arrival();
        Ok(())
    }

    fn open(&mut self, mut change: Change, after: u32, evens_at: Option<Timestamp>) -> Outcome {
        let id = change.log;
        let (number, log) = (self.last_change + 1, self.log(id)?);
        if log.change.is_some() || log.placed != after || log.history.is_none() {
            return Err(format!("log {id} has changed meanwhile"));
        }
        self.check_hosts(&change.hosts, &self.logs[&id].hosts)?;
        let log = self.log(id)?;
        (log.change, log.evened_at) = (Some(number), evens_at.or(log.evened_at));
        // A read copy that is to get a vote keeps its data, and is a new host like any other.
        log.readers.retain(|host| !change.hosts.contains(host));
        change.hosts.sort_unstable();
        Ok(self.add_change(change))
    }

    pub(super) fn add_change(&mut self, change: Change) -> u32 {
        let ended = self.changes.iter().rev().filter(|(_, it)| !it.is_open());
        let old: Vec<_> = ended
            .skip(list_limit(Self::ENDED_MAX, 1))
            .map(|(id, _)| *id)
            .collect();
        self.changes.retain(|id, _| !old.contains(id));
        self.last_change += 1;
        self.changes.insert(self.last_change, Arc::new(change));
        self.last_change
    }

    fn progress(&mut self, number: u32, host: NodeId, percent: u8) -> Checked {
        let state = &mut self.reported_change(number)?.state;
        let reports = match state {
            ChangeState::Running { reports, .. } => reports.wrapping_add(1),
            _ => 0,
        };
        *state = ChangeState::Running {
            host,
            percent,
            reports,
        };
        Ok(())
    }

    fn finish(&mut self, number: u32, at: Position, time: Timestamp) -> Checked {
        let change = self.reported_change(number)?;
        change.state = ChangeState::Done;
        let (id, hosts, leader) = (change.log, change.hosts.clone(), change.leader);
        let evened_at = change.evens.then_some(time);
        self.release_source(number);
        let log = self.log(id)?;
        log.evened_at = evened_at.or(log.evened_at);
        log.leader = leader.or(log.leader);
        let former = std::mem::replace(&mut log.hosts, hosts);
        log.end_change(number, &former);
        (log.settled, log.heirs) = (log.settled.max(at), Vec::new());
        if log.leader.is_some_and(|it| !log.hosts.contains(&it)) {
            (log.leader, log.is_leader_named) = (None, false);
        }
        log.note_arrival();
        Ok(())
    }

    fn undo_unless_sealing(&mut self, number: u32, why: String) -> Checked {
        let switch = self
            .changes
            .get(&number)
            .filter(|change| change.policy.is_some());
        if switch.is_some_and(|change| change.state != ChangeState::Waiting) {
            return Err(format!(
                "change {number} has begun or ended: order the former policy instead"
            ));
        }
        self.undo(number, why)
    }

    fn undo(&mut self, number: u32, why: String) -> Checked {
        let change = self.open_change(number)?;
        change.state = ChangeState::Undone(why);
        let (id, hosts) = (change.log, change.hosts.clone());
        self.log(id)?.end_change(number, &hosts);
        if self.release_source(number) {
            self.logs.remove(&id);
        }
        Ok(())
    }

    /// Ends a change for the log from which it fills another. Returns `false` for a move.
    fn release_source(&mut self, number: u32) -> bool {
        let source = self.changes[&number].source;
        if let Some(log) = source.and_then(|id| self.log(id).ok()) {
            log.change = None;
        }
        source.is_some()
    }

    pub(super) fn undo_change_of(&mut self, id: LogId, why: &str) -> Checked {
        let change = self.log(id)?.change;
        change.map_or(Ok(()), |number| self.undo(number, why.to_owned()))
    }

    fn abandon(&mut self, number: u32, seen: &ChangeState) -> Checked {
        if self.reported_change(number)?.state != *seen {
            return Err(format!("change {number} has gone on"));
        }
        let why = match seen {
            ChangeState::Running { host, .. } => format!("host {host} has stopped working on it"),
            _ => "no leader has begun it: are all its hosts up?".to_owned(),
        };
        self.undo(number, why)
    }

    fn settle(&mut self, copy: CopyId, after: u32, at: Position, epoch: Epoch) -> Checked {
        let log = self.founding(copy)?;
        // A host of a later change may be a member, which this report does not know.
        if log.placed != after || log.change.is_some() || at < log.settled {
            return Err(format!("log {} has changed meanwhile", copy.log));
        }
        (log.settled, log.settled_in) = (at, epoch.max(log.settled_in));
        (log.leaving, log.heirs) = (Vec::new(), Vec::new());
        Ok(())
    }
}

impl Log {
    /// Lets those of these hosts leave that do not serve the log.
    pub(super) fn end_change(&mut self, number: u32, hosts: &[NodeId]) {
        self.leaving = sorted(self.leaving.iter().chain(hosts).copied());
        self.leaving.retain(|host| !self.hosts.contains(host));
        (self.change, self.placed) = (None, number);
    }

    /// Completes the order of an operator if the log is on the hosts that it names.
    fn note_arrival(&mut self) {
        let wanted = sorted(self.wanted_hosts.iter().copied());
        if !wanted.is_empty() && wanted == self.hosts && self.change.is_none() {
            (self.leader, self.is_leader_named) = (Some(self.wanted_hosts[0]), true);
            (self.copies, self.is_pinned) = (wanted.len() as u8, true);
            self.wanted_hosts.clear();
            self.has_default_copies = false;
        }
    }
}

impl HostRecord {
    /// Checks that the catalog would take this record.
    ///
    /// # Errors
    /// The reason why it would not.
    pub fn check(&self) -> Result<(), String> {
        let is_sound = |address: &String| {
            address.len() <= Configuration::ADDRESS_MAX
                && address.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !is_sound(&self.address) || !is_sound(&self.client_address) {
            let most = Configuration::ADDRESS_MAX;
            return Err(format!(
                "an address has at most {most} letters, digits and signs"
            ));
        }
        Some(&self.zone)
            .filter(|zone| !zone.is_empty())
            .map_or(Ok(()), |zone| check_name(zone))
    }
}

fn check_count(count: u64) -> Checked<u8> {
    let most = Catalog::COPIES_MAX as u64;
    if !(1..=most).contains(&count) {
        return Err(format!(
            "a log has 1 to {most} copies, and the catalog as many voters"
        ));
    }
    Ok(count as u8)
}

pub(super) fn check_name(name: &str) -> Checked {
    let most = Catalog::NAME_BYTES_MAX;
    if !(1..=most).contains(&name.len()) || name.chars().any(char::is_control) {
        return Err(format!(
            "the name of a log, a kind or a zone has 1 to {most} bytes, and no control character"
        ));
    }
    Ok(())
}
