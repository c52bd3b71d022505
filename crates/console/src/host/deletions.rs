//! Orders that delete data: a whole log, or the past of one.

use std::sync::Arc;

use quorate::{DropOptions, LogHealth};

use super::session::Session;
use crate::Result;
use crate::failure::Failure;
use crate::output::size;

impl Session {
    pub(super) async fn drop_log(
        &mut self,
        name: &str,
        meant: Option<u32>,
        may_be_unarchived: bool,
    ) -> Result {
        let log = self.log(name).await?;
        check_is_meant(name, meant, Some(&log))?;
        let writes = match self.last_index(&log).await {
            Some(index) => format!("all its writes, up to index {index}"),
            None => "all its writes".to_owned(),
        };
        let way_back = match self.cluster().archive().await {
            Ok(_) if may_be_unarchived => "The writes that the archive lacks are lost for good",
            Ok(_) => "`restore` can bring them back, for as long as the archive keeps them",
            Err(_) => "This host has no archive that could bring them back",
        };
        let warning = format!(
            "That deletes log {name:?} with {writes} ({}). {way_back}.",
            size(log.bytes)
        );
        self.confirm_for(&log, warning).await?;
        let mut options = DropOptions::default().only(log.id);
        if may_be_unarchived {
            options = options.unarchived();
        }
        let dropped = self.cluster().drop_with(name, options);
        self.begin(format!("drop log {name:?}"), dropped).await?;
        self.done(&format!("log {name:?} is dropped")).await
    }

    pub(super) async fn erase(&mut self, name: &str) -> Result {
        let host = Arc::clone(&self.host);
        let cluster = &host.cluster;
        let log = self.log(name).await?;
        let machine = host.machines.get(&log.kind)?;
        if machine.schema().is_some() {
            let warning = format!(
                "That first vacuums database {name:?}. Its calls wait meanwhile, and rows without \
                 an INTEGER PRIMARY KEY may get other row ids."
            );
            self.confirm_for(&log, warning).await?;
        }
        let erased = cluster.erase(name);
        self.begin(format!("erase the past of log {name:?}"), erased)
            .await?;
        let archive = match cluster.archive().await {
            Ok(_) => ". It leaves the archive after the time of archive-keep",
            Err(_) => "",
        };
        self.done(&format!(
            "no host has what log {name:?} has deleted{archive}"
        ))
        .await
    }
}

/// Fails if the operator has named the id of a log, and the name has another log or none.
pub(super) fn check_is_meant(name: &str, meant: Option<u32>, found: Option<&LogHealth>) -> Result {
    match meant {
        Some(meant) if found.is_none_or(|log| log.id.get() != meant) => Err(Failure::refused(
            format_args!("{name:?} is not the name of log {meant}: nothing was changed"),
        )),
        _ => Ok(()),
    }
}
