//! Logs that a host has open, whatever their state machines are.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate_core::{Position, StateMachine};

use crate::host::HostError;
use crate::log::node::{Node, Run};
#[cfg(feature = "metrics")]
use crate::log::{request::PeerProgress, sample::Sample, stages::StageTimes};
use crate::runtime::BoxFuture;
use crate::runtime::lock;

/// A [`Node`] without its type.
pub(crate) trait AnyLog: Any + Send + Sync {
    fn has_ended(&self) -> bool;
    fn has_changed_members(&self) -> bool;
    fn ask_to_stop(&self);
    fn until_ended(&self) -> BoxFuture<'_, ()>;
    fn run(&self) -> Arc<Run>;
    /// Returns `None` if the log has ended, or has no journal.
    fn mark_beside_logs(&self) -> BoxFuture<'_, Option<Result<(), quorate_journal::JournalError>>>;
    #[cfg(feature = "metrics")]
    fn sample(&self) -> Sample;
    #[cfg(feature = "metrics")]
    fn stage_times(&self) -> &StageTimes;
    /// Asks the event loop at once. Only a leader that runs knows the others.
    #[cfg(feature = "metrics")]
    fn peers(&self) -> BoxFuture<'static, Vec<PeerProgress>>;
}

impl<S: StateMachine> AnyLog for Node<S> {
    fn has_ended(&self) -> bool {
        self.handle.ended.borrow().is_some()
    }

    fn has_changed_members(&self) -> bool {
        self.look(|copy| copy.log.configured) > Position::ZERO
    }

    fn ask_to_stop(&self) {
        self.handle.ask_to_stop();
    }

    fn until_ended(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { drop(self.stopped().await) })
    }

    fn run(&self) -> Arc<Run> {
        self.handle.run()
    }

    fn mark_beside_logs(&self) -> BoxFuture<'_, Option<Result<(), quorate_journal::JournalError>>> {
        let (answer, marked) = tokio::sync::oneshot::channel();
        let request = crate::log::request::Request::MarkBesideLogs { answer };
        // Without weight, so that it finds room.
        let _ = self.handle.clients.push(request, 0);
        Box::pin(async {
            let marked = marked.await.ok();
            if marked.is_none()
                && self.look(|copy| copy.journal.durability) != quorate_core::Durability::Memory
            {
                self.stopped().await;
            }
            marked
        })
    }

    #[cfg(feature = "metrics")]
    fn sample(&self) -> Sample {
        self.sample()
    }

    #[cfg(feature = "metrics")]
    fn stage_times(&self) -> &StageTimes {
        &self.handle.stages
    }

    #[cfg(feature = "metrics")]
    fn peers(&self) -> BoxFuture<'static, Vec<PeerProgress>> {
        let asked = self.peers();
        Box::pin(async { asked.await.unwrap_or_default() })
    }
}

/// The last opening of each log, in the order of their names.
pub(crate) type Openings = Vec<(String, Arc<dyn AnyLog>)>;

#[derive(Default)]
pub(super) struct Registry {
    entries: Mutex<BTreeMap<String, Entry>>,
    /// Times of the openings that have left `entries`, so that the host's counters never fall.
    /// The lock of `entries` covers it, so that no opening counts twice.
    #[cfg(feature = "metrics")]
    former_times: StageTimes,
}

#[derive(Default)]
struct Entry {
    log: Option<Arc<dyn AnyLog>>,
    is_claimed: bool,
    /// `true` if the log was on disk at the start, or was imported since.
    is_stored: bool,
}

/// Right to open, copy or remove one log, until this is dropped.
pub(super) struct Claim {
    registry: Arc<Registry>,
    name: String,
}

impl Registry {
    pub(super) fn claim(self: &Arc<Self>, name: &str) -> Result<Claim, HostError> {
        let mut all = lock(&self.entries);
        if std::mem::replace(
            &mut all.entry(name.to_owned()).or_default().is_claimed,
            true,
        ) {
            return Err(HostError::InUse(name.to_owned()));
        }
        Ok(Claim {
            registry: Arc::clone(self),
            name: name.to_owned(),
        })
    }

    /// Returns the last opening of a log. It may have ended.
    pub(super) fn get(&self, name: &str) -> Option<Arc<dyn AnyLog>> {
        lock(&self.entries).get(name)?.log.clone()
    }

    /// Returns the last opening of each log, by name.
    pub(super) fn all(&self) -> Openings {
        openings(&lock(&self.entries))
    }

    /// Returns the same, and the times of all earlier openings.
    #[cfg(feature = "metrics")]
    pub(super) fn all_and_former_times(&self) -> (Openings, StageTimes) {
        let entries = lock(&self.entries);
        let times = StageTimes::default();
        times.add(&self.former_times);
        (openings(&entries), times)
    }

    /// Notes a log that is on disk, and may never be opened.
    pub(super) fn on_stored(&self, name: &str) {
        lock(&self.entries)
            .entry(name.to_owned())
            .or_default()
            .is_stored = true;
    }

    /// Returns the number of logs that are stored, were opened or are being opened, and `true` if this one is among them.
    pub(super) fn count(&self, name: &str) -> (usize, bool) {
        let all = lock(&self.entries);
        (all.len(), all.contains_key(name))
    }
}

fn openings(entries: &BTreeMap<String, Entry>) -> Openings {
    entries
        .iter()
        .filter_map(|(name, entry)| Some((name.clone(), entry.log.clone()?)))
        .collect()
}

impl Claim {
    /// Returns the log if it runs.
    pub(super) fn running(&self) -> Option<Arc<dyn AnyLog>> {
        self.registry.get(&self.name).filter(|log| !log.has_ended())
    }

    /// Fails if the log runs.
    pub(super) fn closed(self) -> Result<Self, HostError> {
        match self.running() {
            Some(_) => Err(HostError::InUse(self.name.clone())),
            None => Ok(self),
        }
    }

    pub(super) fn set(&self, log: Option<Arc<dyn AnyLog>>) {
        let mut all = lock(&self.registry.entries);
        let entry = all.entry(self.name.clone()).or_default();
        entry.is_stored &= log.is_some();
        #[cfg(feature = "metrics")]
        if let Some(former) = &entry.log {
            self.registry.former_times.add(former.stage_times());
        }
        entry.log = log;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut all = lock(&self.registry.entries);
        match all.get_mut(&self.name) {
            Some(entry) if entry.log.is_some() || entry.is_stored => entry.is_claimed = false,
            _ => drop(all.remove(&self.name)),
        }
    }
}
