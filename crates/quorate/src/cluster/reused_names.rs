//! An empty log whose name was used before. It begins above the log indexes of the former logs.
//!
//! Each founder begins with a snapshot of the empty state at that index, as if it restored a backup.

use std::sync::Arc;

use quorate_core::{Life, NodeId, Position};
use quorate_journal::JournalError;
use quorate_node::log::machines::Machines;
use quorate_node::offline::create_empty;
use quorate_node::runtime::system::random;
use quorate_node::runtime::tasks::spawn_blocking;
use quorate_node::runtime::{blocking, files};
use quorate_node::{Host, HostError, StartError};
use quorate_placement::Opening;
use quorate_switch::{SwitchableConfig, SwitchableLog};

use super::factory::Factory;
use super::restore::RESTORING;
use crate::remote::hosts::CLUSTER;

/// Gives the host `own` the files with which it founds such a log, if it lacks them. `copy` is the
/// name of the copy on that host.
pub(super) async fn prepare_founder(
    host: &Host,
    own: NodeId,
    copy: &str,
    opening: &Opening,
    factory: &Arc<Factory>,
) -> Result<(), HostError> {
    let position = opening.begins_behind;
    if !opening.founds || position == Position::ZERO || host.logs()?.iter().any(|log| log == copy) {
        return Ok(());
    }
    let dir = host.dir().join(RESTORING).join(random().to_string());
    let config = SwitchableConfig::new(opening.policy, &opening.voters, own, Life(1));
    let factory = Arc::clone(factory);
    let to = dir.clone();
    let made = blocking(move || {
        let empty = factory.empty().map_err(|source| JournalError::Io {
            action: "create",
            file: "the empty state".to_owned(),
            source: source.into(),
        });
        let empty = empty.map_err(StartError::from)?;
        create_empty::<SwitchableLog, _>(&to, (CLUSTER, own), &config, position, empty)
    });
    let imported = match made.await {
        Ok(()) => host.import(copy, &dir).await,
        Err(error) => Err(error.into()),
    };
    // Otherwise the next start deletes it.
    let _ = spawn_blocking(move || files::remove_directory(&dir)).await;
    imported
}
