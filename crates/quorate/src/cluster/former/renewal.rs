//! The last step of a switch: a copy replaces the snapshots and entries that need the former type.
//!
//! The file `version` beside the folders of the copy says that this was done, so that a start need
//! not repeat it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_node::Node;
use quorate_node::embedded::copy::AnyNode;
use quorate_node::embedded::files::Format;
use quorate_node::runtime::tasks::{spawn, spawn_blocking};
use quorate_node::runtime::{files, lock};
use quorate_placement::CopyId;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::cluster::factory::{Factory, NamedVersions};
use crate::cluster::machine::AnyMachine;
use crate::cluster::typed::Typed;

const FILE: &str = "version";
const FORMAT: Format = Format::new(b"QRTVERSN");
/// Time for which feeds, the archive and slow copies can still read the entries before a switch.
const DELAY: Duration = Duration::from_secs(10);
/// Pause after a failed attempt.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Renewal of one copy, whose log began before the program's version.
pub(in crate::cluster) struct Renewal {
    node: Node<AnyMachine>,
    root: PathBuf,
    version: u16,
    /// Number of times that the copy has applied the switch since it was opened. A repair may bring
    /// a former state back.
    conversions: Arc<AtomicU64>,
    /// That number before the last renewal.
    renewed_after: Mutex<Option<u64>>,
    is_running: AtomicBool,
}

impl Renewal {
    /// Returns the renewal of a copy, unless that can never have a state of a former type.
    pub(in crate::cluster) fn of(
        node: &Node<AnyMachine>,
        root: PathBuf,
        factory: &Factory,
        versions: NamedVersions,
    ) -> Option<Arc<Self>> {
        let version = factory.former()?.replaced_in;
        (versions.first < version).then(|| {
            Arc::new(Self {
                node: node.clone(),
                root,
                version,
                conversions: Arc::clone(&factory.conversions),
                renewed_after: Mutex::default(),
                is_running: false.into(),
            })
        })
    }

    /// Returns `true` if the switch is decided, and the copy or its archive still needs the former
    /// type. `in_use` is the version of its state. It begins the renewal once that is possible.
    #[cfg_attr(
        not(feature = "archive"),
        allow(unused_variables, reason = "for the archive")
    )]
    pub(in crate::cluster) fn is_due(
        self: &Arc<Self>,
        host: &Typed,
        id: CopyId,
        kind: &str,
        in_use: u16,
    ) -> bool {
        if in_use < self.version {
            return host.view.borrow().catalog.version_of(kind) >= self.version;
        } else if !self.poll(&host.renewals) {
            return true;
        }
        #[cfg(feature = "archive")]
        if let Some(archiver) = &host.archiver {
            return archiver.lacks_base(id, self.version);
        }
        false
    }

    /// Returns `true` if a copy that has switched keeps nothing from before. Otherwise it begins to
    /// renew the copy, unless that is under way.
    fn poll(self: &Arc<Self>, turns: &Arc<Semaphore>) -> bool {
        let conversions = self.conversions.load(Ordering::Relaxed);
        if *lock(&self.renewed_after) == Some(conversions) {
            return true;
        } else if self.is_running.swap(true, Ordering::Relaxed) {
            return false;
        }
        let this = Arc::clone(self);
        let turns = Arc::clone(turns);
        spawn(async move {
            match this.renew(conversions, &turns).await {
                Ok(()) => *lock(&this.renewed_after) = Some(conversions),
                Err(why) => {
                    tracing::info!(copy = ?this.root, "no snapshot of the new version yet: {why}");
                    sleep(RETRY_AFTER).await;
                }
            }
            this.is_running.store(false, Ordering::Relaxed);
        });
        false
    }

    async fn renew(&self, conversions: u64, turns: &Semaphore) -> Result<(), String> {
        let turn = turns.acquire().await;
        let version = self.version;
        let root = self.root.clone();
        let recorded = spawn_blocking(move || read(&root)).await;
        if conversions == 0 && recorded.is_ok_and(|recorded| recorded == Some(version)) {
            return Ok(());
        }
        drop(turn);
        sleep(DELAY).await;
        let _turn = turns.acquire().await;
        self.node.rewrite_snapshots().await?;
        let root = self.root.clone();
        let written = spawn_blocking(move || write(&root, version)).await;
        let written = written.map_err(|_| "the host stops")?;
        written.map_err(|error| error.to_string())
    }
}

/// Returns the version in the file. Without a sound one, the copy is only renewed again.
fn read(root: &Path) -> Option<u16> {
    let (version, _) = FORMAT.read(&root.join(FILE)).ok()?;
    Some(version)
}

fn write(root: &Path, version: u16) -> io::Result<()> {
    files::create_directory(root)?;
    FORMAT.write(&root.join(FILE), &version, &[])
}

#[test]
fn the_file_has_these_bytes() -> io::Result<()> {
    let dir = tempfile::tempdir()?;
    let root = dir.path().join("log-1");
    assert_eq!(read(&root), None);
    write(&root, 3)?;
    let bytes = std::fs::read(root.join(FILE))?;
    assert_eq!(bytes[..bytes.len() - 4], *b"QRTVERSN\x01\x03");
    assert_eq!(read(&root), Some(3));
    Ok(())
}
