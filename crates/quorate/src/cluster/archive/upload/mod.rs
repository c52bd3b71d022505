//! Continuous uploads. Each copy does them while it leads.
//!
//! | file | job |
//! |---|---|
//! | `lead.rs` | gets entries and states from the event loop, within one epoch |
//! | `tail.rs` | keeps the entries that wait for their upload |
//! | `takeover.rs` | finds the place at which a new leader goes on |
//! | `uploader.rs` | uploads pieces and bases when they are due |
//! | `packer.rs` | puts the new entries of all logs into one pack |
//! | `unpack.rs` | makes own pieces from the packs that a crash has left |
//! | `retention.rs` | deletes what no moment in the window needs |
//! | `registrar.rs` | keeps the inventory, on the leader of the catalog |
//! | `unfinished.rs` | deletes the temporary files of a crash in a directory |
//! | `witness.rs` | compares this host's store and clock with those of the others |

mod lead;
mod packer;
mod registrar;
mod retention;
mod tail;
mod takeover;
mod unfinished;
mod unpack;
mod uploader;
mod witness;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use quorate_core::{Durability, NodeId, Policy, Position, RoleKind, Timestamp};
use quorate_engine::ArchiveStatus;
use quorate_node::Node;
use quorate_node::embedded::Asker;
use quorate_node::runtime::knob::Knob;
use quorate_node::runtime::tasks::spawn;
use quorate_node::runtime::{BoxFuture, lock};
use quorate_placement::{ArchiveSettings, Catalog, CopyId, Health, Keeper, LogId, Opening};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tracing::Instrument;

use self::lead::Lead;
use self::packer::Packer;
use self::unpack::Seen;
use self::witness::Witnessed;
use super::Archive;
use super::format::OBJECT_BYTES;
use super::format::store::WITH_PACKS;
use super::format::uplink::Uplink;
use super::moment::{before, wall_time};
use crate::ClusterConfig;
use crate::cluster::machine::AnyMachine;
use crate::cluster::typed::Typed;
use crate::cluster::view::{RETRY_AFTER, View};

/// Number of the pieces and listings that a host has under way.
const REQUESTS_MAX: usize = 16;
/// The same for bases. Each may hold a copy of its state.
const BASES_MAX: Knob = Knob::new("bases under way", 2, 1);
/// Time for the last uploads of a host that stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The only message between the programs of two hosts. Its fields never change.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::cluster) struct UploadRequest {
    pub(super) log: LogId,
    pub(super) upto: Position,
    pub(super) wants_base: bool,
}

/// The part of a host that uploads.
pub(in crate::cluster) struct Archiver {
    pub(super) archive: Archive,
    id: NodeId,
    views: watch::Receiver<View>,
    driver: OnceLock<Asker<Typed>>,
    leads: Mutex<BTreeMap<CopyId, Arc<Lead>>>,
    witnessed: Mutex<Witnessed>,
    piece_bytes: u64,
    /// A permit for each byte that the tails of all logs may hold.
    memory: Arc<Semaphore>,
    requests: Semaphore,
    uplink: Arc<Uplink>,
    packer: Packer,
    /// `None` while no leader has needed them for a while.
    seen: tokio::sync::Mutex<Option<Seen>>,
    bases: Arc<Semaphore>,
    /// Only one log at a time lists all its objects.
    retention: Semaphore,
    /// Each task holds a receiver, and ends at `true`.
    stop: watch::Sender<bool>,
}

impl Archiver {
    pub(in crate::cluster) fn of(
        config: &mut ClusterConfig,
        views: &watch::Receiver<View>,
    ) -> Option<Arc<Self>> {
        announce(config);
        let budget = config.host.node.replica.budget.total;
        let memory = ((budget / 16) as usize).min(Semaphore::MAX_PERMITS);
        let memory = Knob::new("memory for uploads", memory, 2 << 10).get();
        Some(Arc::new(Self {
            archive: config.archive.clone()?.for_host(),
            id: config.settings.id,
            views: views.clone(),
            driver: OnceLock::new(),
            leads: Mutex::default(),
            witnessed: Mutex::default(),
            piece_bytes: OBJECT_BYTES.get_u64().min(budget / 8 / REQUESTS_MAX as u64),
            memory: Semaphore::new(memory).into(),
            requests: Semaphore::new(REQUESTS_MAX),
            uplink: Uplink::new().into(),
            packer: Packer::new(memory),
            seen: tokio::sync::Mutex::default(),
            bases: Semaphore::new(BASES_MAX.get()).into(),
            retention: Semaphore::new(1),
            stop: watch::Sender::new(false),
        }))
    }

    /// Takes the way to the keeper, before that opens any copy.
    pub(in crate::cluster) fn connect(self: Arc<Self>, driver: Asker<Typed>) {
        self.driver.get_or_init(|| driver);
        self.spawn(Box::pin(witness::run(Arc::clone(&self))));
    }

    /// Runs `look` between two turns of the keeper. `None` once the host has ended.
    async fn ask<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Keeper) -> T + Send + 'static,
    ) -> Option<T> {
        self.driver.get()?.ask(|driver| look(driver.keeper())).await
    }

    /// Returns the lesser of this host's clock and the log time of the catalog, once that is known.
    fn now(&self) -> Option<Timestamp> {
        let (at, time) = lock(&self.witnessed).catalog_time?;
        Some(wall_time().min(time.plus_millis(at.elapsed().as_millis() as u64)))
    }

    /// Returns the earliest time that has to be kept, by the slowest clock and the longest setting.
    /// That is zero while some of them are unknown.
    async fn oldest_kept(&self, log_time: Timestamp) -> Timestamp {
        // This may be a clone with a shorter setting. The original needs a while to notice it.
        let confirmed_at = lock(&self.witnessed).confirmed_at;
        if confirmed_at.is_none_or(|at| at.elapsed() < 3 * self.check_period()) {
            return Timestamp::ZERO;
        }
        let keep = self.ask(Keeper::longest_keep).await.flatten();
        keep.zip(self.now()).map_or(Timestamp::ZERO, |(keep, now)| {
            before(now.min(log_time), keep.max(self.archive.window))
        })
    }

    /// Returns the time between two comparisons of the store with what the cluster knows of it.
    fn check_period(&self) -> Duration {
        (3 * self.archive.interval).clamp(Duration::from_secs(3), Duration::from_secs(20))
    }

    /// Uploads a copy whenever it leads, until it ends.
    pub(in crate::cluster) fn follow(
        self: Arc<Self>,
        id: CopyId,
        node: &Node<AnyMachine>,
        policy: Policy,
        build: Option<String>,
    ) {
        if policy.durability == Durability::Memory {
            return;
        }
        let node = node.clone();
        Arc::clone(&self).spawn(Box::pin(async move {
            tokio::select! {
                biased;
                _ = node.stopped() => {}
                _ = self.follow_leads(id, &node, build) => {}
            }
            // The copy may have been opened again by now.
            let mut leads = lock(&self.leads);
            if leads
                .get(&id)
                .is_some_and(|lead| Arc::ptr_eq(&lead.node.handle, &node.handle))
            {
                leads.remove(&id);
            }
        }));
    }

    async fn follow_leads(
        self: &Arc<Self>,
        id: CopyId,
        node: &Node<AnyMachine>,
        build: Option<String>,
    ) -> Option<()> {
        let mut leadership = node.leadership();
        loop {
            let leads = leadership.wait_for(|now| now.role == RoleKind::Leader);
            let epoch = leads.await.ok()?.epoch;
            let lead = Lead::begin(self, id, node.clone(), epoch);
            lock(&self.leads).insert(id, Arc::clone(&lead));
            // A task of its own, which uploads the last entries while the next lead begins.
            self.spawn(match id {
                CopyId::CATALOG => Box::pin(registrar::run(Arc::clone(self), Arc::clone(&lead))),
                _ => Box::pin(uploader::run(
                    Arc::clone(self),
                    Arc::clone(&lead),
                    id,
                    build.clone(),
                )),
            });
            lead.ended().await;
            lock(&self.leads).remove(&id);
            // The published role follows a moment later.
            let _ = timeout(RETRY_AFTER, leadership.changed()).await;
        }
    }

    fn spawn(&self, work: BoxFuture<'static, ()>) {
        let mut stop = self.stop.subscribe();
        let task = async move {
            tokio::select! {
                biased;
                _ = stop.wait_for(|has_stopped| *has_stopped) => {}
                () = work => {}
            }
        };
        spawn(task.in_current_span());
    }

    /// Waits after so many failures in a row.
    async fn pause(&self, failures: u32) {
        let pause = Duration::from_millis(100) * 2_u32.pow(failures.min(6));
        sleep(pause.min(self.archive.interval.max(Duration::from_secs(1)))).await;
    }

    /// Uploads a log at once, if this host leads it and has not archived this index.
    pub(in crate::cluster) fn on_request(&self, request: UploadRequest) {
        let log = request.log;
        let copies = CopyId::new(log, 0)..=CopyId::new(log, u32::MAX);
        for (_, lead) in lock(&self.leads).range(copies) {
            lead.on_request(request);
        }
    }

    /// Tells the leads of the logs that a new catalog has dropped or replaced.
    pub(in crate::cluster) fn on_catalog(&self, catalog: &Catalog) {
        for (id, lead) in lock(&self.leads).iter() {
            // An older catalog lacks a later log, too.
            let is_known = *id != CopyId::CATALOG && id.log <= catalog.last_log;
            // This primary may have missed a promotion, and nothing of its successor may be in the
            // store. So it must not mark the end of the log.
            let unarchived = catalog.unarchived_logs().get(&id.log);
            let may_be_deposed = unarchived.is_some_and(|log| !log.policy.keeps_acknowledged());
            if is_known && !catalog.logs.contains_key(&id.log) && !may_be_deposed {
                lead.dropped.notify_one();
            }
        }
    }

    pub(in crate::cluster) fn status(&self, id: CopyId) -> ArchiveStatus {
        let patience = self.archive.patience();
        let leads = lock(&self.leads);
        let mut status = leads
            .get(&id)
            .map_or_default(|lead| lead.status(patience, self.now()));
        if id == CopyId::CATALOG {
            // One finding stands for all logs of this host.
            let delays = leads.values().filter_map(|lead| lead.store_delay(patience));
            status.store_delay = delays.max();
            let of_witness = || lock(&self.witnessed).conflict.clone();
            status.conflict = status.conflict.or_else(of_witness);
        }
        status
    }

    /// Returns `true` if this host leads a log whose archive may have no base of this version.
    pub(in crate::cluster) fn lacks_base(&self, id: CopyId, version: u16) -> bool {
        let leads = lock(&self.leads);
        let lead = leads.get(&id);
        lead.is_some_and(|lead| {
            lead.base_version.load(std::sync::atomic::Ordering::Relaxed) < version
        })
    }

    /// Waits a while for the last uploads of the stopped copies, and ends all tasks.
    pub(in crate::cluster) async fn stop(&self) {
        if timeout(STOP_TIMEOUT, self.stop.closed()).await.is_err() {
            tracing::warn!("stopping before all is archived: the next leaders upload the rest");
        }
        self.stop.send_replace(true);
        self.stop.closed().await;
    }
}

/// Lets a host that founds its cluster create a missing directory for the archive.
pub(in crate::cluster) fn on_opening(archiver: Option<&Archiver>, id: CopyId, opening: &Opening) {
    let directory = archiver.and_then(|archiver| archiver.archive.directory.as_ref());
    if let Some(directory) = directory.filter(|_| id == CopyId::CATALOG && opening.founds) {
        directory.on_founding();
    }
}

/// Lets the keeper of a host tell the others about its archive.
fn announce(config: &mut ClusterConfig) {
    let keep = config.archive.as_ref().map(|archive| archive.window);
    config.settings.archive = Some(ArchiveSettings {
        keep: keep.unwrap_or_default(),
        format: WITH_PACKS,
    });
}

/// Returns the health with the latest progress of the archive, for which the keeper computes no
/// new view.
pub(in crate::cluster) fn health_of(keeper: &Keeper) -> Arc<Health> {
    let mut health = keeper.view();
    for log in &mut Arc::make_mut(&mut health).logs {
        log.archived = keeper.archived(log.id);
    }
    health
}
