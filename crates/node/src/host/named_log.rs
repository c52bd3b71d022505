//! Parts of a named log: a stream in the shared journal, and a route on the shared connections.

use std::sync::Arc;

use quorate_core::Durability;
use quorate_engine::{LogName, RecoveryError, Settings, Shares, Store};
use quorate_journal::{JournalError, Keep, MemDisk};

use crate::config::NodeConfig;
use crate::error::StartError;
use crate::host::LOGS;
use crate::host::shared::SharedParts;
use crate::log::admission::Verifier;
use crate::log::parts::{
    Alert, Alerts, Connected, Files, LastReserve, LogParts, Opened, Peers, Records, RunIdentity,
    Supervision,
};
use crate::log::peer_inbox::Inbox;
use crate::runtime::BoxFuture;
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::headroom::Measurement;
use crate::runtime::memory::{Counted, Share};
use crate::runtime::system::environment;

/// Log that shares the parts of its host.
#[derive(Clone)]
pub(super) struct NamedLog {
    shared: Arc<SharedParts>,
    name: LogName,
    memory: Arc<Share>,
}

impl NamedLog {
    /// Returns the parts of the log `name`.
    pub(super) fn parts(
        shared: Arc<SharedParts>,
        name: LogName,
        mut config: NodeConfig,
        memory: Counted,
    ) -> LogParts {
        config.cluster = shared.cluster;
        let mut settings = config.settings();
        settings.rests_after = Some(Settings::REST_AFTER);
        if config.is_persistent() {
            config.journal.durability = Durability::Fsync;
            config.data_dir = config.data_dir.join(LOGS).join(format!("{name}.*"));
        }
        let this = Self {
            shared,
            name,
            memory: Arc::clone(&memory.0),
        };
        LogParts {
            reserve: LastReserve::Absent,
            free_space: if config.is_persistent() {
                this.shared.free_space.clone()
            } else {
                Measurement::default()
            },
            leads_first: false,
            config,
            settings,
            clocks: this.shared.clocks,
            bandwidth: this.shared.bandwidth.clone(),
            records: Box::new(this.clone()),
            peers: Box::new(this),
            memory: Some(memory),
            shares: Shares::MemoryAndConnections,
            supervision: Supervision::Host,
        }
    }
}

impl Records for NamedLog {
    fn settle(&self) -> BoxFuture<'_, Result<(), JournalError>> {
        Box::pin(self.shared.journal.flushed(&self.name))
    }

    fn open(&self, settings: &Settings) -> Result<(Store<AnyDisk>, AnyDisk), RecoveryError> {
        let directory = &self.shared.journal.directory;
        let store = directory.open_log(&self.name, settings, environment(), AnyDisk::new)?;
        Ok((store, AnyDisk::new(directory.disk(&self.name))))
    }

    fn repair(&self, settings: &Settings, keep: Keep) -> Result<usize, JournalError> {
        let directory = &self.shared.journal.directory;
        directory.repair(&self.name, settings, environment(), keep)
    }

    fn start(&self, opened: Opened, alerts: Alerts) -> Result<Option<Files>, StartError> {
        let (shared, damaged) = (&self.shared, Arc::clone(&alerts));
        let stream = opened
            .stream
            .expect("the log was opened in the shared journal");
        let checker = Arc::clone(&shared.checker);
        let files = checker.add(opened.disk, move || damaged(Alert::FilesDamaged));
        let on_damage = move || alerts(Alert::RecordsDamaged);
        let stream = (self.name.clone(), stream);
        let (writer, durable) = shared.journal.add(stream, opened.durable, on_damage)?;
        Ok(Some(Files {
            writer: Box::new(writer),
            durable,
            last_check: files.last().and(shared.journal_check.last()),
            checked: files,
        }))
    }
}

impl Peers for NamedLog {
    fn connect<'a>(
        &'a self,
        _: &'a LogParts,
        identity: RunIdentity,
        inbox: Arc<dyn Inbox>,
        verifier: &'a Arc<Verifier>,
    ) -> BoxFuture<'a, Result<Connected, StartError>> {
        let shared = &self.shared;
        let route = shared.router.add(
            (self.name.clone(), identity.life),
            (inbox, Arc::clone(&self.memory)),
            verifier,
            shared.transport.clone(),
        );
        Box::pin(std::future::ready(Ok(Connected {
            connections: Arc::new(route),
            links: Arc::clone(&shared.links),
            repeater: Arc::clone(&shared.repeater),
        })))
    }
}

/// Files of a log that leaves nothing on its host. Each run begins empty, so that is its repair.
pub(super) struct InMemory;

impl Records for InMemory {
    fn open(&self, settings: &Settings) -> Result<(Store<AnyDisk>, AnyDisk), RecoveryError> {
        let disk = AnyDisk::new(MemDisk::new());
        Ok((Store::open(disk.clone(), settings, environment())?, disk))
    }

    fn repair(&self, _: &Settings, _: Keep) -> Result<usize, JournalError> {
        Ok(0)
    }

    fn start(&self, _: Opened, _: Alerts) -> Result<Option<Files>, StartError> {
        Ok(None)
    }
}
