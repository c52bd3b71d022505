//! Logs that begin from a backup, and may take the place of another log.
//!
//! A replacement is a log of its own, under another name, until [`Order::Release`] drops the former
//! log and renames the new one. So the name is never free, and a restore that fails changes nothing.

use quorate_core::NodeId;

use super::apply::Checked;
use super::{Catalog, HostState, Log, LogId, LogSpec, Order};

/// End of the name of a log that is restored to replace another.
const RESTORING: &str = " (restoring)";
/// Number of replacements for which a full cluster has room. Its hosts have room for 96 more logs,
/// which they also need for those that they are about to delete.
const SPARE_LOGS: usize = 32;

impl Log {
    /// Returns the name of a log while it is restored to replace the log `name`.
    pub fn name_of_replacement(name: &str) -> String {
        format!("{name}{RESTORING}")
    }

    /// Returns the hosts that an operator has named for it, if any. The first is to lead.
    #[doc(hidden)]
    pub fn named_hosts(&self) -> Vec<NodeId> {
        let mut hosts = self.wanted_hosts.clone();
        if hosts.is_empty() && self.is_pinned {
            hosts.clone_from(&self.hosts);
            let leader = hosts.iter().position(|host| Some(*host) == self.leader);
            hosts.rotate_left(leader.unwrap_or(0));
        }
        hosts
    }

    /// Returns the name under which it serves.
    pub(crate) fn final_name(&self) -> &str {
        let name = self
            .replaces
            .and_then(|_| self.name.strip_suffix(RESTORING));
        name.unwrap_or(&self.name)
    }

    /// Returns the host that has the backup of a new log, until that log serves.
    ///
    /// A log that is founded again from backups has none. It has served, and must not be dropped.
    #[doc(hidden)]
    pub fn restorer(&self) -> Option<NodeId> {
        let is_new = self.is_restoring && self.birth == 0;
        self.founders.first().copied().filter(|_| is_new)
    }
}

impl Catalog {
    /// Checks that the silent hosts of a log cannot acknowledge a write by themselves. If they are
    /// only cut off, they would go on doing so after the log was dropped or replaced.
    ///
    /// A drain is the operator's word that a silent host is dead.
    ///
    /// # Errors
    /// The silent hosts, and what to do about them.
    #[doc(hidden)]
    pub fn check_replaceable(
        &self,
        log: &Log,
        is_heard: impl Fn(NodeId) -> bool,
    ) -> Result<(), String> {
        let may_run =
            |host: &&NodeId| !is_heard(**host) && self.state_of(**host) == HostState::Active;
        for hosts in [&log.hosts, self.next_hosts(log)] {
            let silent: Vec<_> = hosts
                .iter()
                .filter(may_run)
                .map(ToString::to_string)
                .collect();
            // Any host may take itself for the primary.
            let may_write_alone = !log.policy.keeps_acknowledged() && !silent.is_empty();
            if may_write_alone || 2 * silent.len() > hosts.len() {
                return Err(format!(
                    "hosts {} have not confirmed the end of the log, and may still take writes for \
                     it: start them, or drain those that are dead",
                    silent.join(" ")
                ));
            }
        }
        Ok(())
    }

    /// Returns the goals of a log, for one that is to replace it.
    pub fn spec_of(&self, log: &Log) -> LogSpec {
        let mut spec = LogSpec::new(log.wanted_policy.unwrap_or(log.policy));
        let named = log.named_hosts();
        let is_active = |host: &NodeId| self.state_of(*host) == HostState::Active;
        if !named.is_empty() && named.iter().all(is_active) {
            spec = spec.hosts(named);
        } else if !log.has_default_copies {
            spec = spec.copies(log.copies.into());
        }
        spec.leader_zone.clone_from(&log.leader_zone);
        match &log.read_copies {
            Some(wanted) => spec.read_copies(wanted.clone()),
            None => spec,
        }
    }

    /// Returns the order with which the restorer drops a log whose backup it no longer has.
    pub(crate) const fn order_to_cancel(&self, id: LogId) -> Order {
        if self.is_upgraded {
            Order::CancelRestore(id)
        } else {
            Order::Drop(id)
        }
    }

    /// Checks that a tenant's new log takes no name that a later restore needs.
    pub(super) fn check_unreserved(&self, name: &str) -> Checked {
        if self.is_fourth && name.ends_with(RESTORING) {
            return Err(format!(
                "names that end in {RESTORING:?} are reserved for restores: choose another one"
            ));
        }
        Ok(())
    }

    /// Checks that there is room for one more log. From version 4 on, a replacement does not count,
    /// because it takes the place of another log.
    pub(super) fn check_room(&self, is_replacement: bool) -> Checked {
        let all = self.logs.len();
        let lasting = || self.all_logs().filter(|(_, log)| log.replaces.is_none());
        let is_full = all >= Self::LOGS_MAX
            && !(self.is_fourth && (is_replacement || lasting().count() < Self::LOGS_MAX));
        if is_full || self.last_log.0 == u32::MAX {
            return Err(format!("a cluster has at most {} logs", Self::LOGS_MAX));
        } else if all >= Self::LOGS_MAX + SPARE_LOGS {
            return Err("too many restores are under way: wait until one has ended".to_owned());
        }
        Ok(())
    }

    pub(super) fn create_replacement(
        &mut self,
        former: LogId,
        spec: LogSpec,
        restorer: NodeId,
    ) -> Checked<LogId> {
        let log = self.logs.get(&former);
        let log = log.ok_or("the log was dropped or replaced meanwhile")?;
        let name = Log::name_of_replacement(&log.name);
        if log.replaces.is_some() {
            return Err(format!("log {:?} is about to replace another", log.name));
        } else if let Some((_, other)) = self.find(&name) {
            return Err(match other.replaces {
                Some(_) => format!("a restore is under way: wait for it, or drop {name:?}"),
                None => format!("the restore needs the name {name:?}, which another log has"),
            });
        }
        self.check_room(true)?;
        let id = self.add_log(name, log.kind.clone(), spec, Some(restorer))?;
        self.log(id)?.replaces = Some(former);
        Ok(id)
    }

    pub(super) fn release(&mut self, id: LogId) -> Checked {
        if let Some(former) = self.log(id)?.replaces {
            if self.remembers_policies {
                let earlier = self.log(former)?.known_policies();
                let log = self.log(id)?;
                log.set_former_policies([earlier, log.known_policies()].concat());
            }
            let name = self.log(former)?.name.clone();
            let log = self.log(id)?;
            log.name = name;
            log.replaces = None;
            self.pass_bans_on(former, id)?;
            self.drop_log(former)?;
        }
        self.log(id)?.is_restoring = false;
        self.on_restored(id);
        Ok(())
    }

    pub(super) fn cancel_restore(&mut self, id: LogId) -> Checked {
        // This order may be late, and a log that was released may have taken writes.
        if self.log(id)?.restorer().is_none() {
            return Err(format!("log {id} is not being restored"));
        }
        self.drop_log(id)
    }

    /// Drops a log with its replacement, which must not take the name from a later log.
    pub(super) fn drop_log(&mut self, id: LogId) -> Checked {
        self.undo_change_of(id, "the log was dropped")?;
        self.logs.remove(&id);
        self.lift_bans(id);
        let replacement = self.all_logs().find(|(_, log)| log.replaces == Some(id));
        match replacement {
            Some((replacement, _)) => self.drop_log(replacement),
            None => Ok(()),
        }
    }
}
