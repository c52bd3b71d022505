//! End of changes on which no host works.

use std::collections::BTreeMap;

use quorate_core::{Instant, ReadLevel};

use super::{Logs, PATIENCE, Why, order};
use crate::catalog::{Catalog, Order, ShardId, State};

/// State of each change that has its turn, and since when the leader of the first log sees it.
#[derive(Default)]
pub(super) struct Watchdog(BTreeMap<u32, (State, Instant)>);

impl Watchdog {
    /// Undoes the changes without a sign of life. A wrong suspicion is safe, because the catalog takes only the first end.
    pub(super) async fn check(&mut self, host: &impl Logs, catalog: &Catalog) -> Result<(), Why> {
        let (mut before, now) = (std::mem::take(&mut self.0), host.now());
        for (id, change) in catalog.due() {
            let same = before.remove(&id).filter(|seen| seen.0 == change.state);
            let seen = same.unwrap_or_else(|| (change.state.clone(), now));
            self.0.insert(id, seen);
        }
        for (id, (state, since)) in &self.0 {
            let why = match state {
                _ if now.since(*since) < PATIENCE => continue,
                State::Running { host, .. } => format!("host {host} has stopped working on it"),
                _ => "no leader has begun it: are all its hosts up?".to_owned(),
            };
            // A busy disk may have held up the first log itself. The reports that wait in it come before this entry.
            order(host, Order::Lead(ShardId::FIRST, host.id())).await?;
            let present = super::catalog(host, ReadLevel::Local).await?;
            if present.changes.get(id).is_some_and(|it| it.state == *state) {
                order(host, Order::Undo(*id, why)).await?;
            }
        }
        Ok(())
    }
}
