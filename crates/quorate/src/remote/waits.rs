//! Waits for a change of a log. All feeds and watches that wait for the same entry share one request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate_core::Position;
use quorate_node::runtime::background::spawn_steady;
use quorate_node::runtime::lock;
use tokio::sync::watch;

use super::ClientError;
use super::members::Members;
use super::messages::{Call, WITHOUT_COMMANDS};

type Outcome = Result<Position, ClientError>;

/// Open waits, by the log index before the one that they wait for.
#[derive(Default)]
pub(super) struct Waits(Mutex<BTreeMap<Position, watch::Sender<Option<Outcome>>>>);

/// Task that asks for a wait. The wait is open for as long as this exists.
struct Asking(Arc<Members>, Position);

impl Drop for Asking {
    fn drop(&mut self) {
        lock(&self.0.waits.0).remove(&self.1);
    }
}

impl Members {
    /// Asks once what [`Self::until_changed`] asks. Returns `applied` if nothing changes for a while.
    pub(super) async fn ask_for_change(&self, applied: Position) -> Outcome {
        let from = applied.next();
        let patience = self.retrying.config().patience;
        let wait = patience / 2;
        let next = self
            .ask(Call::Feed { from, wait }, WITHOUT_COMMANDS, patience)
            .await?;
        Ok(Position(next.position.get().saturating_sub(1)))
    }

    /// Waits until the entry behind `applied` is applied, or the log has lost entries. Returns a
    /// log index that is applied then.
    pub(super) async fn until_changed(self: &Arc<Self>, applied: Position) -> Outcome {
        loop {
            let mut asking = None;
            let mut outcome = lock(&self.waits.0)
                .entry(applied)
                .or_insert_with(|| {
                    asking = Some(Asking(Arc::clone(self), applied));
                    watch::Sender::new(None)
                })
                .subscribe();
            if let Some(asking) = asking {
                spawn_steady(asking.run());
            }
            // A task that found nobody waiting has ended without an outcome.
            if let Ok(Some(outcome)) = outcome.wait_for(Option::is_some).await.as_deref() {
                return outcome.clone();
            }
        }
    }
}

impl Asking {
    async fn run(self) {
        let Self(members, applied) = &self;
        let sender = lock(&members.waits.0)[applied].clone();
        while !sender.is_closed() {
            let outcome = members.ask_for_change(*applied).await;
            if outcome != Ok(*applied) {
                sender.send_replace(Some(outcome));
                return;
            }
        }
    }
}
