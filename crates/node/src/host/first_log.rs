//! Parts of the first log. It keeps the files and the connections that a single member has always
//! had: a journal in the directory itself, and a transport of its own.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_core::Incarnation;
use quorate_engine::{RecoveryError, Settings, Shares, Store};
use quorate_journal::{Identity, JournalError, Keep, MemDisk, mark_beside_logs};
use quorate_transport::{Port, PortUser, Transport, Verdict};

use super::shared_journal::SharedWriter;
use crate::config::NodeConfig;
use crate::error::StartError;
use crate::host::HostConfig;
use crate::host::own_journal::OwnJournal;
use crate::log::admission::Verifier;
use crate::log::parts::{
    Alert, Alerts, Connected, Connections, Files, Frames, LastReserve, LogParts, Opened, Peers,
    Records, RunIdentity, Supervision,
};
use crate::log::peer_inbox::Inbox;
use crate::log::snapshot_bandwidth::Bandwidth;
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::clock::Clocks;
use crate::runtime::file_check::FileChecker;
use crate::runtime::headroom::Measurement;
use crate::runtime::heartbeats::Repeater;
use crate::runtime::lane_limits::transport_config;
use crate::runtime::links::Links;
use crate::runtime::system::{environment, random};
use crate::runtime::{BoxFuture, blocking};

/// Directory of a host. The files of its first log lie directly in it.
#[derive(Clone)]
pub(super) struct Root {
    /// `None` if the host writes nothing to disk.
    pub(super) disk: Option<AnyDisk>,
    pub(super) settings: Settings,
    has_seeds: bool,
    only_joins: bool,
    /// Limit for the snapshots of all logs of the host.
    pub(super) bandwidth: Option<Arc<Bandwidth>>,
    /// Set once the directory has named logs, or is about to.
    pub(super) has_named: Arc<AtomicBool>,
}

impl Root {
    /// Checks the config, and locks the directory if there is one.
    pub(super) fn open(config: &HostConfig) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async move {
            let node = &config.node;
            let mut disk = config.disk.clone();
            node.check()?;
            if disk.is_none() && node.is_persistent() {
                let dir = node.data_dir.clone();
                let delay = config.sync_delay.clone();
                let network = node.network.clone();
                let listen = config.dialer.is_none().then(|| node.listen.clone());
                let open = move || {
                    // The port would refuse, too, but only after the files have changed.
                    listen.map_or(Ok(()), |address| network.check(&address))?;
                    Ok::<_, StartError>(AnyDisk::of_directory(&dir, delay)?)
                };
                disk = Some(blocking(open).await?);
            }
            let mut settings = node.settings();
            settings.learns_cluster = config.learns_cluster;
            Ok(Self {
                disk,
                settings,
                has_seeds: config.has_seeds,
                only_joins: config.only_joins,
                bandwidth: Bandwidth::new(node.replica.snapshot_bytes_per_second),
                has_named: Arc::default(),
            })
        })
    }

    /// Returns the parts of the first log, with a budget of its own. Without a `port`, it listens
    /// by itself.
    pub(super) fn first_log(
        self,
        config: NodeConfig,
        port: Option<Port>,
        supervision: Supervision,
    ) -> LogParts {
        let mut settings = config.settings();
        settings.learns_cluster = self.settings.learns_cluster;
        settings.has_seeds = self.has_seeds;
        settings.awaits_init |= self.only_joins;
        settings.listens |= self.only_joins;
        LogParts {
            reserve: LastReserve::Absent,
            free_space: Measurement::default(),
            leads_first: false,
            config,
            settings,
            bandwidth: self.bandwidth.clone(),
            records: Box::new(self),
            peers: Box::new(OwnTransport(port)),
            memory: None,
            shares: Shares::Nothing,

            clocks: Clocks::new(),
            supervision,
        }
    }

    /// Makes older programs refuse the directory if it has named logs. The first log must not run.
    /// Blocks on the disk.
    pub(super) fn mark(&self) -> Result<(), JournalError> {
        let has_named = self.has_named.load(Ordering::Acquire);
        let Some(disk) = self.disk.as_ref().filter(|_| has_named) else {
            return Ok(());
        };
        let identity = Identity {
            cluster: self.settings.cluster,
            member: self.settings.id,
            fresh: Some(Incarnation(random())),
            unix_micros: 0,
        };
        mark_beside_logs(disk, identity)
    }

    /// Returns the disk for a run. One in memory begins empty.
    fn disk(&self) -> AnyDisk {
        let disk = self.disk.clone();
        disk.unwrap_or_else(|| AnyDisk::new(MemDisk::new()))
    }
}

impl Records for Root {
    fn open(&self, settings: &Settings) -> Result<(Store<AnyDisk>, AnyDisk), RecoveryError> {
        // A repair makes a new head.
        self.mark()?;
        let disk = self.disk();
        Ok((Store::open(disk.clone(), settings, environment())?, disk))
    }

    fn repair(&self, settings: &Settings, keep: Keep) -> Result<usize, JournalError> {
        quorate_engine::repair(&self.disk(), settings, environment(), keep)
    }

    fn start(&self, opened: Opened, alerts: Alerts) -> Result<Option<Files>, StartError> {
        let Some(journal) = opened.journal else {
            return Ok(None);
        };
        let (checker, damaged) = (FileChecker::start(), Arc::clone(&alerts));
        let checker = checker.map_err(StartError::Thread)?;
        let files = checker.add(opened.disk, move || damaged(Alert::FilesDamaged));
        let (writer, durable) = OwnJournal::start(journal, alerts)?;
        Ok(Some(Files {
            writer: Box::new(writer),
            durable,
            last_check: files.last(),
            checked: files,
        }))
    }
}

/// Source of a transport for each run, at the port of the host if that has one.
struct OwnTransport(Option<Port>);

impl Peers for OwnTransport {
    fn connect<'a>(
        &'a self,
        parts: &'a LogParts,
        identity: RunIdentity,
        inbox: Arc<dyn Inbox>,
        verifier: &'a Arc<Verifier>,
    ) -> BoxFuture<'a, Result<Connected, StartError>> {
        Box::pin(async move {
            let (config, verifier) = (&parts.config, Arc::clone(verifier));
            let mut bound = transport_config(config);
            (bound.incarnation, bound.life) = (identity.incarnation, identity.life);
            bound.cluster = verifier.status.borrow().cluster;
            let transport = match &self.0 {
                Some(port) => port.bind(PortUser::Node, bound, inbox, verifier).await?,
                None => Transport::bind_with_verifier(bound, inbox, verifier).await?,
            };
            let no_journal = Weak::<SharedWriter>::new();
            let repeater = match Repeater::start(transport.clone(), parts.clocks, no_journal) {
                Ok(repeater) => repeater,
                Err(error) => {
                    transport.shutdown(Duration::ZERO).await;
                    return Err(StartError::Thread(error));
                }
            };
            let links = Links::new(transport.clone(), config.id, config.peers.clone(), false);
            Ok(Connected {
                connections: Arc::new(transport),
                links: Arc::new(links),
                repeater,
            })
        })
    }
}

impl Connections for Transport {
    fn transport(&self) -> &Transport {
        self
    }

    fn send(&self, frames: &mut Frames) -> usize {
        let sent = frames.drain(..);
        let sent = sent.map(|(to, connection, frame)| self.send_over(connection, to, frame));
        sent.filter(Result::is_err).count()
    }

    fn verify(&self, _: &Verifier, decide: &mut dyn FnMut() -> Verdict) {
        Self::verify(self, decide);
    }

    fn close(&self, grace: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.shutdown(grace).await;
        })
    }
}
