//! Looks into the present state of a log, and writes to it.

use std::sync::Arc;

use quorate::ReadLevel;

use super::session::Session;
use crate::arguments::Backup;
use crate::failure::Failure;
use crate::machines::{Present, check_language};
use crate::output::{reports, size};
use crate::{Result, socket, store};

/// Size of the largest log that `show` prints. The console needs that much memory, and more.
const SHOWN_BYTES_MAX: u64 = 1 << 30;

pub(super) const fn level(is_local: bool) -> ReadLevel {
    if is_local {
        ReadLevel::Local
    } else {
        ReadLevel::Linearizable
    }
}

impl Session {
    pub(super) async fn show(&self, name: &str, is_local: bool) -> Result {
        let log = self.log(name).await?;
        if let Some(schema) = self.host.machines.get(&log.kind)?.schema() {
            return self.query(name, schema, is_local, true).await;
        } else if log.bytes > SHOWN_BYTES_MAX {
            return Err(Failure::refused(format_args!(
                "log {name:?} has {}, and `show` prints at most {}: use `query`",
                size(log.bytes),
                size(SHOWN_BYTES_MAX)
            )));
        }
        // The console decodes it, so that a large state takes no memory from the host.
        self.send_backup(name, is_local).await
    }

    pub(super) async fn query(
        &self,
        name: &str,
        text: &str,
        is_local: bool,
        is_sql: bool,
    ) -> Result {
        let machine = self.host.machines.get(&self.log(name).await?.kind)?;
        check_language(machine, is_sql)?;
        let log = Present {
            cluster: self.cluster(),
            name,
        };
        let answer = machine.query(log, text, level(is_local), self.is_json);
        self.print(&self.while_connected(answer).await??).await
    }

    pub(super) async fn execute(&self, name: &str, text: &str, is_sql: bool) -> Result {
        let machine = self.host.machines.get(&self.log(name).await?.kind)?;
        check_language(machine, is_sql)?;
        let log = Present {
            cluster: self.cluster(),
            name,
        };
        // The log output does not get the command, which may hold a tenant's data.
        let what = format!("write to log {name:?}");
        let reply = self
            .begin(what, machine.execute(log, text, self.is_json))
            .await?;
        self.print(&reply).await
    }

    pub(super) async fn backup(&self, backup: &Backup) -> Result {
        if let Some(name) = &backup.log {
            return self.send_backup(name, backup.local).await;
        }
        let archive = self.with_progress(store::borrow(&Arc::clone(&self.link.peer)));
        let saved = async {
            Ok::<_, Failure>(
                self.cluster()
                    .backup_all(&archive, level(backup.local))
                    .await,
            )
        };
        let saved = self.begin("back up all logs".to_owned(), saved).await?;
        let (text, outcome) = reports(saved, "saved", self.is_json);
        self.print(&text).await?;
        outcome
    }

    async fn send_backup(&self, name: &str, is_local: bool) -> Result {
        let folder = socket::passing(&self.host.folder)?;
        let path = folder.path().join("backup");
        let saved = self.cluster().backup(name, level(is_local), &path);
        self.while_connected(saved).await??;
        self.link.peer.send_file(&path).await
    }
}
