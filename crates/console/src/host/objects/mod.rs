//! The commands for collections and their objects, and the guards of their logs.

mod guards;
mod looks;
mod messages;
mod orders;
mod restores;

use quorate::NodeId;

use super::looks::Wanted;
use super::session::Session;
use super::tenants::level;
use crate::Result;
use crate::arguments::{Backup, Command, Order, Restore};
use crate::failure::Failure;
use crate::objects::arguments::ObjectCommand;
use crate::objects::calls::Live;
use crate::objects::target::Target;

impl Session {
    pub(super) async fn object_command(&mut self, command: &ObjectCommand) -> Result {
        match command {
            ObjectCommand::Keys(choice) => self.keys(choice).await,
            ObjectCommand::SetAside(choice) => self.list_aside(choice).await,
            ObjectCommand::Repeat(choice) => self.repeat(choice).await,
            ObjectCommand::Discard(choice) => self.discard(choice).await,
            ObjectCommand::AcknowledgeLosses { collection } => {
                self.acknowledge_losses(collection).await
            }
        }
    }

    /// Carries out a command that logs have, too, if it names objects. Returns `false` if it is
    /// left to the usual way.
    pub(super) async fn carry_out_for_objects(&mut self, command: &mut Command) -> Result<bool> {
        if self.host.machines.collections().next().is_none() {
            // Otherwise it would be taken for --all.
            if matches!(command, Command::Restore(order) if order.objects) {
                return Err(Failure::refused("this program has no collection"));
            }
            return Ok(false);
        } else if let Command::Restore(order @ Restore { log: None, .. }) = command {
            return self.restore_many(order).await.map(|()| true);
        }
        let Some(target) = subject(command).and_then(|name| self.target(name)) else {
            return self.guard(command).await.map(|()| false);
        };
        match &*command {
            Command::Show { view, .. } if target.key.is_empty() => {
                self.show_counts(target, view.local).await?;
            }
            Command::Show { view, .. } => self.show_object(target, view.local).await?,
            Command::Query { query, view, .. } => {
                let at = self.live(target.object()?);
                let answer = (target.calls).query(at, query, level(view.local), self.is_json);
                self.print(&self.while_connected(answer).await??).await?;
            }
            Command::Execute { command, .. } => {
                let at = self.live(target.object()?);
                let reply = target.calls.execute(at, command, self.is_json);
                let what = format!("write to an object of {:?}", target.calls.name());
                self.print(&self.begin(what, reply).await?).await?;
            }
            Command::Status { .. } if !target.key.is_empty() => {
                self.status(Some(&target.calls.log_of(target.key)?)).await?;
            }
            Command::Restore(_) => self.restore_object(target.object()?).await?,
            Command::Order(order) => self.order_for_objects(target, order).await?,
            _ => return Err(is_for_logs(target)),
        }
        Ok(true)
    }

    async fn order_for_objects(&mut self, target: Target<'_>, order: &Order) -> Result {
        match *order {
            Order::Drop {
                log_id: None,
                unarchived: false,
                ..
            } if !target.key.is_empty() => self.delete(target).await,
            Order::Drop { .. } if target.key.is_empty() => Err(guards::stays(target.calls)),
            Order::Erase { .. } => self.erase_collection(target).await,
            Order::Policy { policy, wait, .. } => {
                self.set_goal(target, Wanted::Policy(policy), wait).await
            }
            Order::Copies { copies, wait, .. } => {
                self.set_goal(target, Wanted::Copies(copies), wait).await
            }
            Order::Move {
                ref hosts, wait, ..
            } => {
                let hosts: Vec<_> = hosts.iter().copied().map(NodeId).collect();
                self.set_goal(target, Wanted::Hosts(&hosts), wait).await
            }
            _ => Err(is_for_logs(target)),
        }
    }

    /// A log that has the bare name of a collection goes first. `COLLECTION/` then names that.
    fn target<'a>(&self, name: &'a str) -> Option<Target<'a>> {
        let is_log = !name.contains('/') && self.cluster().catalog().find(name).is_some();
        self.host.machines.target(name).filter(|_| !is_log)
    }

    fn live<'a>(&'a self, target: Target<'a>) -> Live<'a> {
        Live {
            host: self.cluster(),
            key: target.key,
        }
    }
}

/// Returns the name of the present log on which a command acts.
fn subject(command: &Command) -> Option<&str> {
    match command {
        Command::Status { log }
        | Command::Backup(Backup { log, .. })
        | Command::Restore(Restore { log, .. }) => log.as_deref(),
        Command::Show { log, .. }
        | Command::Query { log, .. }
        | Command::Execute { log, .. }
        | Command::Sql { log, .. }
        | Command::Order(
            Order::Drop { log, .. }
            | Order::Erase { log }
            | Order::Policy { log, .. }
            | Order::Copies { log, .. }
            | Order::Move { log, .. }
            | Order::Promote { log, .. }
            | Order::Skip { log, .. }
            | Order::KeepCopy { log, .. }
            | Order::Retry { log }
            | Order::Renew { log },
        ) => Some(log),
        _ => None,
    }
}

fn is_for_logs(target: Target<'_>) -> Failure {
    let hint = match target.calls.log_of(target.key) {
        Ok(log) => format!("is in log {log:?}"),
        Err(_) => format!("has those that `logs --kind {}` lists", target.calls.name()),
    };
    Failure::refused(format_args!("that is for a log, and {target} {hint}"))
}
