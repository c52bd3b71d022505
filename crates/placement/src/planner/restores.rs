//! End of a restore: its log is released, or given up.

use std::collections::BTreeMap;

use quorate_core::Instant;

use crate::catalog::{CopyId, Log, LogId, Order};
use crate::report::{Condition, Standing};
use crate::view::View;
use crate::view::thresholds::SILENCE;

/// Restores that cannot go on at present, and since when.
#[derive(Debug)]
pub(super) struct StuckRestores(BTreeMap<LogId, Instant>);

impl StuckRestores {
    pub(super) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Gives up the restores that are stuck for as long as a dead host is silent.
    ///
    /// The brake does not hold this back: such a log has taken no write, and its backup still exists.
    pub(super) fn cancel_overdue(&mut self, view: &View<'_>, orders: &mut Vec<Order>) {
        // Version 1 has only `Order::Drop`, which could arrive after the first write.
        if !view.catalog.is_upgraded {
            return;
        }
        let before = std::mem::take(&mut self.0);
        for (id, log) in view.catalog.all_logs() {
            let Some(restorer) = log.restorer() else {
                continue;
            };
            let copy = CopyId::new(id, log.birth);
            let is_stuck = match log.history {
                // A primary goes on leading without a quorum.
                Some(_) => {
                    view.leader(copy, log).is_none()
                        || matches!(view.lead(copy, log), Some((_, Some(lead))) if lead.is_blocked)
                }
                // The import of a large backup may take any time.
                None => view
                    .heard
                    .copy(restorer, copy)
                    .is_some_and(|report| matches!(report.condition, Condition::Failed { .. })),
            };
            let mut stuck_for = view.heard.silent_for(restorer);
            if is_stuck {
                let since = before.get(&id).copied().unwrap_or(view.now());
                self.0.insert(id, since);
                stuck_for = stuck_for.max(view.now().since(since));
            }
            if stuck_for >= view.settings.replace_after.max(SILENCE) {
                tracing::warn!(log = ?log.name, host = %restorer, "a restore cannot go on, and is given up");
                orders.push(Order::CancelRestore(id));
            }
        }
    }
}

/// Returns `true` if a log that begins from a backup, and needs no move at present, may serve.
pub(super) fn may_release(view: &View<'_>, id: LogId, log: &Log) -> bool {
    if view.check_replacement(id, log).is_err() {
        return false;
    }
    let copy = CopyId::new(id, log.birth);
    let has_majority = 2 * view.live(copy, log) > log.hosts.len().max(log.copies.into());
    // The former log is deleted for this one, so each copy has to show that it works. A silent host
    // cannot, and may be the reason for the restore.
    let mut standings = log
        .hosts
        .iter()
        .map(|host| view.heard.standing(*host, copy));
    let is_proven = standings.all(|standing| matches!(standing, Standing::Live | Standing::Silent));
    has_majority && (is_proven || log.replaces.is_none())
}
