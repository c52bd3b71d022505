//! Parts that the named logs of a host share: the journal, the connections and the threads.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ClusterId, Life, NodeId};
use quorate_engine::{Settings, open_beside_first_log};
use quorate_journal::JournalError;
use quorate_transport::{CredentialVerifier, Encounter, Port, PortUser, Transport, Verdict};
use tokio::sync::oneshot;
use tokio::time::sleep;
use tracing::Instrument;

use crate::config::NodeConfig;
use crate::error::StartError;
use crate::host::purge::delete_set_aside;
use crate::host::route::Router;
use crate::host::shared_journal::{Copying, Failure, SharedWriter};
use crate::log::snapshot_bandwidth::Bandwidth;
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::blocking;
use crate::runtime::clock::Clocks;
use crate::runtime::file_check::{Checked, FileChecker};
use crate::runtime::headroom::Measurement;
use crate::runtime::heartbeats::Repeater;
use crate::runtime::knob::Knob;
use crate::runtime::lane_limits::transport_config;
use crate::runtime::links::Links;
use crate::runtime::lock;
use crate::runtime::system::environment;
use crate::runtime::tasks::{Spawned, spawn, spawn_blocking};

/// Time between two looks at the journal and the links, and that after a failure to copy records.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// Time between two looks for space on a full disk. Each goes through all records.
const COMPACTION_PAUSE: Duration = Duration::from_secs(1);
/// Seconds between two looks for data of removed logs. Each purge rewrites all needed records.
const PURGE_PAUSE: Knob = Knob::new("seconds between two purges of the journal", 600, 5);

/// They end when this is dropped. [`Self::stop`] waits for that.
pub(crate) struct SharedParts {
    /// Cluster of the named logs.
    pub(crate) cluster: ClusterId,
    pub(crate) clocks: Clocks,
    pub(crate) free_space: Measurement,
    pub(crate) journal: Arc<SharedWriter>,
    pub(crate) journal_check: Checked,
    pub(crate) checker: Arc<FileChecker>,
    pub(crate) transport: Transport,
    pub(crate) router: Arc<Router>,
    pub(crate) links: Arc<Links>,
    pub(crate) repeater: Arc<Repeater>,
    pub(crate) bandwidth: Option<Arc<Bandwidth>>,
    tending: (oneshot::Sender<()>, Spawned<()>),
}

/// Returns a call for another thread, which must not keep the journal open.
fn weakly(journal: &Arc<SharedWriter>, call: fn(&SharedWriter)) -> impl Fn() + Send + Sync + use<> {
    let journal = Arc::downgrade(journal);
    move || {
        if let Some(journal) = journal.upgrade() {
            call(&journal);
        }
    }
}

impl SharedParts {
    /// Opens the directory of the logs with `open`, beside the `first` log, reads the journal, and takes connections at `port`.
    pub(crate) async fn start(
        open: impl FnOnce() -> Result<AnyDisk, JournalError> + Send + 'static,
        first: AnyDisk,
        (config, settings): (&NodeConfig, Settings),
        port: &Port,
        failure: Failure,
        bandwidth: Option<Arc<Bandwidth>>,
    ) -> Result<Self, StartError> {
        let opening = blocking(move || {
            let (opened, cluster) =
                open_beside_first_log(open()?, &first, &settings, environment())?;
            let identity = (opened.journal.incarnation(), opened.journal.life());
            Ok::<_, JournalError>((SharedWriter::start(opened, failure)?, identity, cluster))
        });
        let (journal, identity, cluster) = opening.await?;
        let (journal, clocks) = (Arc::new(journal), Clocks::new());
        let router = Router::new(clocks);
        let checker = FileChecker::start().map_err(StartError::Thread)?;
        let mut bound = transport_config(config);
        (bound.incarnation, bound.life) = identity;
        bound.cluster = cluster;
        let verifier = Arc::new(HostVerifier {
            cluster,
            id: config.id,
            life: bound.life,
            logged: Mutex::default(),
        });
        let transport = port
            .bind(PortUser::Logs, bound, Arc::clone(&router) as _, verifier)
            .await?;
        let watched = Arc::downgrade(&journal);
        let repeater = Repeater::start(transport.clone(), clocks, watched);
        let repeater = repeater.map_err(StartError::Thread)?;
        let peers = config.peers.clone();
        let links = Arc::new(Links::new(transport.clone(), config.id, peers, true));
        let disk = journal.directory.journal_disk();
        let on_damage = weakly(&journal, |journal| journal.directory.journal().on_damage());
        let (stop, stopped) = oneshot::channel();
        let parts = (
            Arc::clone(&journal),
            Arc::clone(&links),
            Arc::clone(&router),
            transport.clone(),
        );
        let tending = async move {
            tokio::select! {
                () = tend(&parts.0, &parts.1, clocks, stopped) => {}
                () = parts.2.flush(&parts.3) => {}
                () = parts.2.send_heartbeats(&parts.3) => {}
                () = parts.2.send_reminders(&parts.3) => {}
                () = parts.0.flush() => {}
            }
        };
        Ok(Self {
            journal_check: Arc::clone(&checker).add(AnyDisk::new(disk), on_damage),
            tending: (stop, spawn(tending.in_current_span())),
            bandwidth,
            free_space: Measurement::default(),
            cluster,
            clocks,
            journal,
            checker,
            transport,
            router,
            links,
            repeater,
        })
    }

    /// Ends connections and threads, and releases the files. No log may run.
    pub(crate) async fn stop(self, grace: Duration) {
        drop((self.tending.0, self.checker, self.repeater));
        let _ = self.tending.1.await;
        self.transport.flush_all();
        self.transport.shutdown(grace).await;
        self.journal_check.close().await;
        if let Some(journal) = Arc::into_inner(self.journal) {
            let _ = spawn_blocking(move || journal.stop()).await;
        }
    }
}

/// Frees the segments and the links that no log needs, until the sender of `stopped` is dropped.
async fn tend(
    journal: &Arc<SharedWriter>,
    links: &Links,
    clocks: Clocks,
    mut stopped: oneshot::Receiver<()>,
) {
    let mut next_compaction = clocks.now();
    let purge_pause = Duration::from_secs(PURGE_PAUSE.get_u64());
    let mut next_purge = clocks.now() + purge_pause;
    // A journal that a repair has set aside has the data of removed logs, too.
    let mut may_keep_removed = false;
    loop {
        links.sweep(clocks.now());
        if clocks.now() >= next_purge {
            next_purge = clocks.now() + purge_pause;
            if journal.has_removed_logs() {
                may_keep_removed = true;
                if journal.begin_purge().is_none() {
                    tracing::warn!(
                        "the journal keeps data of deleted logs until the disk has room"
                    );
                }
            }
            if may_keep_removed {
                may_keep_removed = !delete_set_aside(journal.directory.clone(), None).await;
            }
        }
        let pause = match journal.copy_forward().await {
            Copying::Done => Duration::ZERO,
            Copying::NotDue => PAUSE.0,
            Copying::Failed => PAUSE.1,
        };
        journal.reclaim();
        if clocks.now() >= next_compaction && !journal.compact().await {
            next_compaction = clocks.now() + COMPACTION_PAUSE;
        }
        tokio::select! {
            biased;
            _ = &mut stopped => return,
            () = sleep(pause) => {}
        }
    }
}

/// Accepts the hosts of one cluster, one process for each id. Each log judges their disks by itself.
///
/// Its credentials are the number of the cluster. The start number of the process that answers under
/// the id of the peer may follow, so that a second process learns why it is refused.
struct HostVerifier {
    cluster: ClusterId,
    id: NodeId,
    life: Life,
    /// Peers whose refusal is logged.
    logged: Mutex<BTreeSet<NodeId>>,
}

impl HostVerifier {
    fn refusal(&self, peer: Encounter, theirs: &[u8]) -> Option<String> {
        let Some(rest) = theirs.strip_prefix(&self.cluster.get().to_le_bytes()) else {
            let advice = "check the addresses and the number of the cluster";
            return Some(format!("it belongs to another cluster: {advice}"));
        };
        let heard_there = rest
            .first_chunk()
            .map(|bytes| Life(u64::from_le_bytes(*bytes)));
        let id = if peer.answering.is_some_and(|life| life != peer.life) {
            peer.id
        } else if heard_there.is_some_and(|life| life != self.life) {
            self.id
        } else {
            return None;
        };
        Some(format!(
            "another process still answers under id {id}: stop one of the two hosts"
        ))
    }
}

impl CredentialVerifier for HostVerifier {
    fn show(&self, answering: Option<Life>) -> Bytes {
        let numbers = [self.cluster.get()]
            .into_iter()
            .chain(answering.map(Life::get));
        numbers.flat_map(u64::to_le_bytes).collect()
    }

    fn check(&self, peer: Encounter, theirs: &[u8]) -> Verdict {
        let mut verdict = Verdict::default();
        verdict.refusal = self.refusal(peer, theirs);
        verdict.accepted = verdict.refusal.is_none();
        let mut logged = lock(&self.logged);
        match &verdict.refusal {
            None => drop(logged.remove(&peer.id)),
            Some(why) if logged.len() < 256 && logged.insert(peer.id) => {
                tracing::error!(peer = %peer.id, "host refused: {why}");
            }
            Some(_) => {}
        }
        verdict
    }
}
