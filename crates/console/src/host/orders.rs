//! Orders. Each that discards writes or lowers copies first says how many.

use std::fmt::Write;
use std::sync::Arc;

use quorate::{Health, HostHealth, HostState, LogHealth, LogSpec, NodeId, Policy, Position};

use super::looks::{Awaited, Wanted};
use super::session::Session;
use crate::arguments::{Goals, Order, Wait};
use crate::failure::{Failure, UNKNOWN};
use crate::machines::Present;
use crate::output::{counted, escape, list};
use crate::{Result, moments};

/// Number of the commands that `skip` shows.
const SKIPPED_SHOWN_MAX: usize = 10;
/// Number of the characters that it shows of each.
const COMMAND_CHARS_MAX: usize = 1000;
/// Longest time for which a drain or a removal waits until this host has joined its cluster.
const JOIN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);
/// Time in which a log has to serve after a retry.
const RETRY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

impl Goals {
    /// Returns a spec with these goals, and otherwise those of `spec`. Another policy comes with
    /// the default copies.
    pub(super) fn apply_to(&self, spec: LogSpec) -> LogSpec {
        let other_policy = self.policy.filter(|policy| *policy != spec.policy());
        let spec = other_policy.map_or(spec, LogSpec::new);
        self.copies.into_iter().fold(spec, LogSpec::copies)
    }

    /// Returns a warning for each of these goals that is less safe than that of a present log.
    pub(super) fn warnings(&self, log: &LogHealth) -> Vec<String> {
        let LogHealth {
            name,
            wanted_copies,
            ..
        } = log;
        // The cluster refuses to have no copy.
        let fewer = self
            .copies
            .filter(|copies| (1..*wanted_copies).contains(copies));
        let fewer = fewer.map(|copies| {
            format!("That lowers the copies of log {name:?} from {wanted_copies} to {copies}.")
        });
        let unsafe_policy = self
            .policy
            .filter(|policy| log.policy.keeps_acknowledged() && !policy.keeps_acknowledged());
        let unsafe_policy = unsafe_policy.map(|policy| {
            format!("Under {policy}, log {name:?} can lose acknowledged writes when a host fails.")
        });
        fewer.into_iter().chain(unsafe_policy).collect()
    }
}

impl Session {
    pub(super) async fn order(&mut self, order: Order) -> Result {
        let host = Arc::clone(&self.host);
        let cluster = &host.cluster;
        match order {
            Order::Init { new } => self.init(new).await,
            Order::Drain { host, wait } => self.drain(NodeId(host), wait).await,
            Order::Undrain { host, wait } => self.add(NodeId(host), None, wait).await,
            Order::Add {
                host,
                address,
                wait,
            } => self.add(NodeId(host), Some(address), wait).await,
            Order::Remove { host, wait } => self.remove(NodeId(host), wait).await,
            Order::Create { log, kind, goals } => {
                let machine = host.machines.for_new_log(kind.as_deref())?;
                let present = Present {
                    cluster,
                    name: &log,
                };
                let created = machine.create(present, goals.apply_to(LogSpec::default()));
                self.begin(format!("create log {log:?}"), created).await?;
                self.done(&format!("log {log:?} serves")).await
            }
            Order::Drop {
                log, log_id: None, ..
            } if self.awaits_restore(&log) => self.give_up(&log).await,
            Order::Drop {
                log,
                log_id,
                unarchived,
            } => self.drop_log(&log, log_id, unarchived).await,
            Order::Erase { log } => self.erase(&log).await,
            Order::Policy { log, policy, wait } => self.set_policy(&log, policy, wait).await,
            Order::Copies { log, copies, wait } => {
                self.confirm_goals(&log, None, Some(copies)).await?;
                let what = format!("set the copies of log {log:?} to {copies}");
                self.begin(what, cluster.set_copies(&log, copies)).await?;
                self.ordered(
                    wait,
                    Awaited::Log(&log, Wanted::Copies(copies)),
                    &format!("the number of copies of log {log:?} is {copies}"),
                )
                .await
            }
            Order::Move { log, hosts, wait } => self.move_log(&log, hosts, wait).await,
            Order::Promote { log, host, force } => self.promote(&log, host, force).await,
            Order::Switch { kind, wait } => self.switch(kind.as_deref(), wait).await,
            Order::Skip { log, keep } => self.skip(&log, &keep).await,
            Order::KeepCopy { log, host } => self.keep_copy(&log, NodeId(host)).await,
            Order::Retry { log } => self.retry(&log).await,
            Order::Renew { log } => {
                let what = format!("renew the archive of log {log:?}");
                self.begin(what, cluster.renew_archive(&log)).await?;
                self.done(&format!("the archive has the whole state of log {log:?}"))
                    .await
            }
        }
    }

    /// Ends an order that the catalog has taken, and whose `goal` the cluster then sees to.
    async fn ordered(&self, wait: Wait, awaited: Awaited<'_>, goal: &str) -> Result {
        if !wait.wait {
            return self
                .done(&format!("ordered: `wait` returns once {goal}"))
                .await;
        }
        self.wait(None, awaited).await?;
        self.done(goal).await
    }

    async fn move_log(&mut self, name: &str, hosts: Vec<u64>, wait: Wait) -> Result {
        let hosts: Vec<_> = hosts.into_iter().map(NodeId).collect();
        self.confirm_goals(name, None, Some(hosts.len())).await?;
        let listed = list(&hosts);
        let moved = self.cluster().move_to(name, &hosts);
        self.begin(format!("move log {name:?} to hosts {listed}"), moved)
            .await?;
        let awaited = Awaited::Log(name, Wanted::Hosts(&hosts));
        self.ordered(wait, awaited, &format!("log {name:?} is on hosts {listed}"))
            .await
    }

    /// Without an address, it ends the drain of a member.
    async fn add(&self, host: NodeId, address: Option<String>, wait: Wait) -> Result {
        let address = match address {
            Some(address) => address,
            None => member(&self.cluster().health().await, host)?
                .address
                .clone(),
        };
        let added = self.cluster().add(host, address);
        self.begin(format!("add host {host}"), added).await?;
        self.ordered(
            wait,
            Awaited::Active(host),
            &format!("host {host} is active"),
        )
        .await
    }

    async fn drain(&mut self, host: NodeId, wait: Wait) -> Result {
        self.confirm_leave(host).await?;
        self.begin(format!("drain host {host}"), self.cluster().drain(host))
            .await?;
        self.ordered(
            wait,
            Awaited::Drained(host),
            &format!("host {host} has no copies"),
        )
        .await
    }

    async fn remove(&mut self, host: NodeId, wait: Wait) -> Result {
        self.confirm_leave(host).await?;
        self.begin(format!("remove host {host}"), self.cluster().remove(host))
            .await?;
        let goal = format!("host {host} is removed");
        if host == self.cluster().id() && wait.wait {
            let why = "ordered. This host ends once it is removed, so `wait` on another one";
            return Err(Failure::new(UNKNOWN, why));
        }
        self.ordered(wait, Awaited::Removed(host), &goal).await
    }

    /// Returns the health once it lists this host, which may have just started to replace another.
    async fn health_once_joined(&self) -> Health {
        let until = tokio::time::Instant::now() + JOIN_TIMEOUT;
        loop {
            let health = self.cluster().health().await;
            if member(&health, self.cluster().id()).is_ok() || until <= tokio::time::Instant::now()
            {
                return health;
            }
            tokio::time::sleep(JOIN_TIMEOUT / 100).await;
        }
    }

    /// Asks if too few hosts remain for the present copies.
    async fn confirm_leave(&mut self, host: NodeId) -> Result {
        let health = self.health_once_joined().await;
        member(&health, host)?;
        let others = health.hosts.iter().filter(|other| other.id != host);
        let remaining = others
            .filter(|other| other.state == HostState::Active)
            .count();
        let loses_copy =
            |log: &&LogHealth| log.hosts.contains(&host) && log.hosts.len() > remaining;
        let logs = health.logs.iter().filter(loses_copy).count();
        let catalog = if loses_copy(&&health.catalog) {
            " and the catalog"
        } else {
            ""
        };
        // The cluster refuses to drain its last host.
        if remaining == 0 || (logs == 0 && catalog.is_empty()) {
            return Ok(());
        }
        self.confirm(format!(
            "That leaves {}, so {}{catalog} will have fewer copies than now. To keep all copies, add \
             a host first.",
            counted(remaining, "active host"),
            counted(logs, "log")
        ))
        .await
    }

    async fn confirm_goals(
        &mut self,
        name: &str,
        policy: Option<Policy>,
        copies: Option<usize>,
    ) -> Result {
        let log = self.log(name).await?;
        let warnings = Goals { policy, copies }.warnings(&log);
        if warnings.is_empty() {
            return Ok(());
        }
        self.confirm_for(&log, warnings.join("\n")).await
    }

    async fn set_policy(&mut self, name: &str, policy: Policy, wait: Wait) -> Result {
        self.confirm_goals(name, Some(policy), None).await?;
        let what = format!("set the policy of log {name:?} to {policy}");
        self.begin(what, self.cluster().set_policy(name, policy))
            .await?;
        self.ordered(
            wait,
            Awaited::Log(name, Wanted::Policy(policy)),
            &format!("log {name:?} has the policy {policy}"),
        )
        .await
    }

    async fn promote(&mut self, name: &str, host: Option<u64>, is_forced: bool) -> Result {
        let own = self.cluster().id();
        if let Some(host) = host.filter(|host| *host != own.0) {
            let why = format!("this is host {own}: run the command on the machine of host {host}");
            return Err(Failure::refused(why));
        }
        let log = self.log(name).await?;
        if log.policy.protocol != quorate::Protocol::PrimaryBackup {
            return Err(Failure::refused(format_args!(
                "log {name:?} has the policy {}, and elects its leader: `move` names the host that \
                 should lead",
                log.policy
            )));
        }
        if is_forced || !log.policy.keeps_acknowledged() {
            let warning = format!(
                "That discards each write to log {name:?} that the copy on host {own} lacks, also \
                 an acknowledged one. Only the former primary could tell how many those are."
            );
            self.confirm_for(&log, warning).await?;
        }
        let promoted = self.cluster().promote(name, is_forced);
        self.begin(format!("promote log {name:?}"), promoted)
            .await?;
        self.done(&format!("host {own} is the primary of log {name:?}"))
            .await
    }

    async fn switch(&mut self, kind: Option<&str>, wait: Wait) -> Result {
        let host = Arc::clone(&self.host);
        let (kind, machine) = host.machines.choose(kind)?;
        let version = machine.version();
        let is_in_force = |health: &Health| {
            let mut kinds = health.kinds.iter();
            kinds.any(|known| known.name == kind && known.version >= version)
        };
        let health = self.cluster().health().await;
        if !is_in_force(&health) {
            let logs = health.logs.iter().filter(|log| log.kind == kind).count();
            self.confirm(format!(
                "That switches {} of the kind {kind:?} to version {version}, as soon as all hosts \
                 have it. No host can go back to an older release afterwards.",
                counted(logs, "log")
            ))
            .await?;
        }
        let what = format!("switch {kind:?} to version {version}");
        let goal = format!("version {version} of {kind:?} is in force");
        if self.begin(what, machine.switch(&host.cluster)).await? && !wait.wait {
            self.done(&goal).await
        } else if wait.wait {
            self.ordered(wait, Awaited::Version(kind, version), &goal)
                .await
        } else {
            let why =
                "ordered, but the switch waits until all hosts run that version: see `status`";
            Err(Failure::new(UNKNOWN, why))
        }
    }

    /// Succeeds only if the log serves afterwards: the command may stop it again.
    async fn retry(&self, name: &str) -> Result {
        let retried = self.cluster().retry_log(name);
        self.begin(format!("retry log {name:?}"), retried).await?;
        self.wait(Some(RETRY_TIMEOUT), Awaited::Serving(name))
            .await?;
        self.done(&format!("log {name:?} serves, and refuses no command"))
            .await
    }

    async fn keep_copy(&mut self, name: &str, kept: NodeId) -> Result {
        let host = Arc::clone(&self.host);
        self.confirm(format!(
            "That replaces log {name:?} by the state of its copy on host {kept}. All writes stay, \
             but clients of the other copies may have seen other results."
        ))
        .await?;
        let what = format!("replace log {name:?} by its copy on host {kept}");
        self.begin(what, host.cluster.keep_copy(name, kept)).await?;
        self.done(&format!("log {name:?} serves again")).await
    }

    async fn skip(&mut self, name: &str, kept: &[u64]) -> Result {
        let host = Arc::clone(&self.host);
        let machine = host.machines.get(&self.log(name).await?.kind)?;
        let skip = self
            .while_connected(host.cluster.skip_command(name))
            .await??;
        let skip = kept
            .iter()
            .fold(skip, |skip, index| skip.keep(Position(*index)));
        let commands = skip.commands();
        let left_out = counted(commands.len(), "command");
        let mut warning = format!("That rebuilds log {name:?} without {left_out}:\n");
        for command in commands.iter().take(SKIPPED_SHOWN_MAX) {
            let described = machine.describe(&command.command);
            let more = if described.chars().count() > COMMAND_CHARS_MAX {
                "…"
            } else {
                ""
            };
            let _ = writeln!(
                warning,
                "  index {} at {}: {described:.COMMAND_CHARS_MAX$}{more}\n    {}",
                command.position,
                moments::show(command.time),
                escape(&command.reason, false)
            );
        }
        if commands.len() > SKIPPED_SHOWN_MAX {
            let _ = writeln!(warning, "  and {} more", commands.len() - SKIPPED_SHOWN_MAX);
        }
        warning += "All other writes stay. Such a command may have been acknowledged, by an earlier \
                    release, or before a restart if it is only slow. That write is then lost, and \
                    later ones may get other results.";
        self.confirm(warning).await?;
        self.begin(
            format!("rebuild log {name:?} without {left_out}"),
            skip.confirm(),
        )
        .await?;
        self.done(&format!("log {name:?} serves again")).await
    }
}

fn member(health: &Health, id: NodeId) -> Result<&HostHealth> {
    let found = health.hosts.iter().find(|host| host.id == id);
    found.ok_or_else(|| Failure::refused(format_args!("the cluster has no host {id}")))
}
