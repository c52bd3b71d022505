//! Starts of one log of a host, with the repairs between them.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::{Incarnation, Life, NodeId, ReplicatedLog, StateMachine};
use quorate_host::{NoRepair, Repairs, Settings};
use quorate_journal::{Identity, JournalError, Keep, MemDisk, mark_beside_logs};
use quorate_transport::Port;

use crate::config::NodeConfig;
use crate::error::StartError;
use crate::host::any_disk::AnyDisk;
use crate::host::blocking;
use crate::host::clock::Clocks;
use crate::host::memory::Counted;
use crate::log::recovery::{environment, random};
use crate::log::start::{Assembled, Hosted, Place, launch};

/// Everything that the starts of a log need, apart from its protocol and its state machine.
pub(crate) struct Site {
    pub(crate) home: Home,
    pub(crate) config: NodeConfig,
    pub(crate) settings: Settings,
    pub(crate) memory: Counted,
}

pub(crate) enum Home {
    First(Root, Port),
    Named(Hosted),
}

/// Directory of a host. The files of its first log lie directly in it.
#[derive(Clone)]
pub(crate) struct Root {
    pub(crate) disk: AnyDisk,
    pub(crate) settings: Settings,
    /// Set once the directory has named logs, or is about to.
    pub(crate) has_named: Arc<AtomicBool>,
}

impl Root {
    /// Makes older programs refuse the directory if it has named logs. The first log must not run. Blocks on the disk.
    pub(crate) fn mark(&self) -> Result<(), JournalError> {
        if !self.has_named.load(Ordering::Acquire) {
            return Ok(());
        }
        let identity = Identity {
            cluster: self.settings.cluster,
            member: self.settings.id,
            fresh: Some(Incarnation(random())),
            unix_micros: 0,
        };
        mark_beside_logs(&self.disk, identity)
    }
}

pub(crate) type MakeLog<L> =
    Arc<dyn Fn(NodeId, Life) -> <L as ReplicatedLog>::Config + Send + Sync>;

pub(crate) struct Starter<L: ReplicatedLog, S> {
    site: Site,
    log: MakeLog<L>,
    empty: Arc<dyn Fn() -> S + Send + Sync>,
    repairs: (Repairs, Clocks),
}

impl<L: ReplicatedLog + Send + 'static, S: StateMachine> Starter<L, S> {
    pub(crate) fn new(
        site: Site,
        log: MakeLog<L>,
        empty: Arc<dyn Fn() -> S + Send + Sync>,
    ) -> Self {
        let repairs = (Repairs::new(site.settings.repairs), Clocks::new());
        Self {
            site,
            log,
            empty,
            repairs,
        }
    }

    /// Returns `true` if the log is to be repaired after this failure.
    pub(crate) fn permits(&mut self, keep: Keep, failure: &dyn Display) -> bool {
        let permitted = self.repairs.0.permit(self.repairs.1.now(), keep);
        match permitted {
            Ok(()) => tracing::error!(%failure, "repairing this log"),
            Err(NoRepair::TooSoon) => {
                tracing::error!("this log was repaired a moment ago, which did not help");
            }
            Err(_) => tracing::error!(
                "with `HostConfig::repair`, this log would get its data from the other hosts"
            ),
        }
        permitted.is_ok()
    }

    /// Starts the log, after a repair if `keep` is given or the start needs one.
    pub(crate) async fn start(
        &mut self,
        mut keep: Option<Keep>,
    ) -> Result<Assembled<L, S>, StartError> {
        loop {
            let place = self.site.prepare(keep).await?;
            let (log, empty, id) = (
                Arc::clone(&self.log),
                Arc::clone(&self.empty),
                self.site.config.id,
            );
            let log = Box::new(move |life| {
                let mut config = log(id, life);
                L::reseed(&mut config, random());
                config
            });
            let (config, settings) = (self.site.config.clone(), self.site.settings);
            let error = match Box::pin(launch(
                place,
                config,
                settings,
                log,
                Box::new(move || empty()),
            ))
            .await
            {
                Ok(assembled) => return Ok(assembled),
                Err(error) => error,
            };
            keep = error.keep().filter(|keep| self.permits(*keep, &error));
            if keep.is_none() {
                return Err(error);
            }
        }
    }
}

impl Site {
    /// Repairs the log if `keep` is given, and returns the place for its next start.
    async fn prepare(&mut self, keep: Option<Keep>) -> Result<Place, StartError> {
        let (settings, is_persistent) = (self.settings, self.config.is_persistent());
        if let Home::Named(Hosted { parts, name, .. }) = &self.home {
            // A record of the last run could otherwise appear among those of the next.
            parts.journal.flushed(name).await?;
        }
        if let Some(keep) = keep.filter(|_| is_persistent) {
            let moved = match &self.home {
                Home::First(Root { disk, .. }, _) => {
                    let disk = disk.clone();
                    blocking(move || quorate_host::repair(&disk, &settings, environment(), keep))
                        .await?
                }
                Home::Named(Hosted { parts, name, .. }) => {
                    let (directory, name) = (parts.journal.directory.clone(), name.clone());
                    blocking(move || directory.repair(&name, &settings, environment(), keep))
                        .await?
                }
            };
            tracing::warn!(
                files_set_aside = moved,
                "starting again: the other hosts send what is missing. Files that end in .damaged can be removed once this log has caught up"
            );
        }
        Ok(match &self.home {
            Home::Named(hosted) => Place::Shared(hosted.clone()),
            Home::First(root, port) => {
                let root = root.clone();
                let open = move || {
                    // A repair makes a new head.
                    root.mark()?;
                    Ok(if is_persistent {
                        root.disk
                    } else {
                        AnyDisk::new(MemDisk::new())
                    })
                };
                Place::Own {
                    open: Box::new(open),
                    port: Some(port.clone()),
                    memory: Some(Arc::clone(&self.memory.0)),
                }
            }
        })
    }
}
