//! Commands for logs that could break a collection. Each is refused, or says what it does to messages.

use super::subject;
use crate::Result;
use crate::arguments::{Backup, Command, Order, Restore};
use crate::failure::Failure;
use crate::host::session::Session;
use crate::objects::calls::Calls;
use crate::objects::target::BREAKS_MESSAGES;

const NO_COMMON_MOMENT: &str = "has no common moment with the other logs of objects";

pub(super) fn stays(calls: &dyn Calls) -> Failure {
    let name = calls.name();
    Failure::refused(format_args!(
        "calls and messages need all logs of the collection {name:?}. Drop them once the program \
         no longer has it. `drop {name}/KEY` deletes one object"
    ))
}

impl Session {
    pub(super) async fn guard(&mut self, command: &mut Command) -> Result {
        match command {
            Command::Order(Order::Create { log, kind, .. }) => {
                self.check_new_name(log)?;
                *kind = Some(self.kind_of_new_log(kind.as_deref())?);
                return Ok(());
            }
            Command::Order(Order::Switch { kind, .. }) => {
                return self.try_conversion(kind.as_deref()).await;
            }
            Command::Restore(Restore {
                new_name: Some(name),
                ..
            }) => self.check_new_name(name)?,
            Command::Backup(Backup { log: None, .. }) => {
                let note = format!(
                    "Each log of objects is saved at a moment of its own. Unless the objects are \
                     idle, a restore from this backup breaks their messages. {BREAKS_MESSAGES}"
                );
                return self.note(note).await;
            }
            _ => {}
        }
        let log = subject(command).unwrap_or_default();
        match self.host.machines.collection_of_log(log) {
            Some(calls) => self.guard_log(calls, log, command).await,
            None => Ok(()),
        }
    }

    async fn guard_log(&mut self, calls: &dyn Calls, log: &str, command: &Command) -> Result {
        let name = calls.name();
        let is_present = self.cluster().catalog().find(log).is_some();
        let note = match command {
            Command::Show { .. }
            | Command::Query { .. }
            | Command::Execute { .. }
            | Command::Sql { .. } => return self.host.machines.check_has_no_objects(log),
            Command::Backup(_) => {
                let warning = format!(
                    "Log {log:?} has only some objects of {name:?}, and its backup \
                     {NO_COMMON_MOMENT}. A restore from it breaks their messages. {BREAKS_MESSAGES}"
                );
                return self.confirm(warning).await;
            }
            Command::Restore(order) if order.new_name.is_some() => {
                return Err(Failure::refused(format_args!(
                    "a log of objects works only under its own name: `show {name}/KEY --at MOMENT` \
                     looks into its past"
                )));
            }
            Command::Restore(_) => {
                let warning = format!(
                    "Log {log:?} then {NO_COMMON_MOMENT}. {BREAKS_MESSAGES} `restore --objects` \
                     sets all collections back together, and `restore {name}/KEY` one object."
                );
                // A present log brings a question of its own.
                if !is_present {
                    return self.confirm(warning).await;
                }
                warning
            }
            Command::Order(Order::Drop { .. }) if !self.is_unrestored(log) => {
                return Err(stays(calls));
            }
            Command::Order(Order::Drop { .. }) => format!(
                "Log {log:?} has objects of {name:?}, which then begin empty. {BREAKS_MESSAGES}"
            ),
            Command::Order(Order::Promote { force: true, .. }) => {
                format!("Log {log:?} has objects of {name:?}. {BREAKS_MESSAGES}")
            }
            Command::Order(Order::Skip { .. }) => format!(
                "Log {log:?} has objects. A skipped message or timer is not lost: `set-aside \
                 {name}` then lists it."
            ),
            Command::Order(Order::Erase { .. }) => {
                return self.confirm_erasure(&format!("Log {log:?}")).await;
            }
            Command::Order(Order::Policy { policy, .. }) => {
                return super::orders::check_policy(*policy);
            }
            _ => return Ok(()),
        };
        self.note(note).await
    }

    /// Returns `true` if the restore of a log has not begun, or has not ended.
    fn is_unrestored(&self, name: &str) -> bool {
        let catalog = self.cluster().catalog();
        let log = catalog.find(name);
        self.awaits_restore(name) || log.is_some_and(|(_, log)| log.is_restoring)
    }

    fn check_new_name(&self, name: &str) -> Result {
        let machines = &self.host.machines;
        let owner = machines.target(name).map(|target| target.calls);
        match owner.or_else(|| machines.collection_of_log(name)) {
            Some(calls) => Err(needs_no_creation(calls)),
            None => Ok(()),
        }
    }

    /// Collections do not count among the kinds from which the operator has to choose.
    fn kind_of_new_log(&self, kind: Option<&str>) -> Result<String> {
        let machines = &self.host.machines;
        let mut others = machines
            .kinds()
            .filter(|kind| machines.target(kind).is_none());
        let only = others.next().filter(|_| others.next().is_none());
        let (kind, machine) = machines.choose(kind.or(only))?;
        match machine.collection() {
            Some(calls) => Err(needs_no_creation(calls)),
            None => Ok(kind.to_owned()),
        }
    }
}

fn needs_no_creation(calls: &dyn Calls) -> Failure {
    let name = calls.name();
    Failure::refused(format_args!(
        "that belongs to the collection {name:?}, whose logs the hosts create when they start. An \
         object begins with `execute {name}/KEY COMMAND`"
    ))
}
