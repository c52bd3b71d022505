//! Source of the machines of one log, in memory or on disk.

use std::any::{Any, type_name};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use quorate_core::{ApplyContext, MalformedSnapshot, Position, StateMachine, Timestamp};
use quorate_engine::KeptState;
use quorate_node::embedded::folders::{Folder, Folders};
use quorate_node::log::machines::Machines;
use quorate_placement::{Catalog, Log};

use super::builds::Builds;
use super::former::Predecessor;
use super::machine::{AnyMachine, Beginning, Boxed, Chunks, Erased};
use super::other_type::name_type;
use super::stops::{Guard, Work};
use super::{DiskMachine, LogContext};
use crate::remote::is_later_state;

/// Functions that make the machines of one kind.
#[derive(Clone)]
pub(super) enum Constructors {
    InMemory {
        empty: Arc<dyn Fn(&LogContext) -> Boxed + Send + Sync>,
        restore: fn(Chunks<'_>) -> Result<Boxed, MalformedSnapshot>,
        may_be_slow: bool,
        former: Option<Arc<Predecessor>>,
    },
    OnDisk {
        open: fn(&LogContext, &Path) -> io::Result<Boxed>,
        load: fn(&LogContext, &Path, Chunks<'_>) -> io::Result<Boxed>,
        close: fn(Boxed) -> io::Result<()>,
        checks_its_files: bool,
        may_be_slow: bool,
        build: fn() -> Option<String>,
        agrees_with_build: fn(&AnyMachine, &str) -> bool,
        as_sent: fn(&[u8]) -> &[u8],
        settings: Arc<dyn Any + Send + Sync>,
        /// `None` unless its logs are [linked](DiskMachine::IS_LINKED).
        needed_entries: Option<NeededEntries>,
    },
}

/// As [`DiskMachine::needed_entries`].
type NeededEntries = fn(&AnyMachine) -> Vec<(String, Position)>;

impl Constructors {
    pub(super) fn in_memory<S: StateMachine>(
        empty: impl Fn(&LogContext) -> S + Send + Sync + 'static,
        may_be_slow: bool,
    ) -> Self {
        Self::InMemory {
            may_be_slow,
            former: None,
            empty: Arc::new(move |log| Box::new(Erased(empty(log)))),
            restore: |chunks| match S::restore(chunks) {
                Ok(machine) => Ok(Box::new(Erased(machine))),
                Err(error) => Err(name_type(error, type_name::<S>())),
            },
        }
    }

    pub(super) fn on_disk<S: DiskMachine>(settings: Arc<dyn Any + Send + Sync>) -> Self {
        let needed_entries: NeededEntries = |machine| machine.downcast::<S>().needed_entries();
        Self::OnDisk {
            open: |log, folder| Ok(Box::new(Erased(S::open(log, folder)?))),
            load: |log, folder, chunks| Ok(Box::new(Erased(S::load(log, folder, chunks)?))),
            close: |machine| Erased::<S>::unwrap(machine).close(),
            checks_its_files: S::CHECKS_ITS_FILES,
            may_be_slow: S::MAY_BE_SLOW || !S::IS_ALWAYS_QUICK,
            build: S::build,
            agrees_with_build: |machine, former| machine.downcast::<S>().agrees_with_build(former),
            as_sent: S::as_sent,
            settings,
            needed_entries: S::IS_LINKED.then_some(needed_entries),
        }
    }

    pub(super) const fn needed_entries(&self) -> Option<NeededEntries> {
        match self {
            Self::OnDisk { needed_entries, .. } => *needed_entries,
            Self::InMemory { .. } => None,
        }
    }

    pub(super) const fn is_linked(&self) -> bool {
        self.needed_entries().is_some()
    }

    /// As [`DiskMachine::as_sent`].
    #[inline]
    pub(super) fn as_sent<'a>(&self, command: &'a [u8]) -> &'a [u8] {
        match self {
            Self::OnDisk { as_sent, .. } => as_sent(command),
            Self::InMemory { .. } => command,
        }
    }

    pub(super) fn former(&self) -> Option<&Predecessor> {
        match self {
            Self::InMemory { former, .. } => former.as_deref(),
            Self::OnDisk { .. } => None,
        }
    }

    /// Gives a machine in memory its former version.
    pub(super) fn set_former(&mut self, predecessor: Predecessor) {
        if let Self::InMemory { former, .. } = self {
            *former = Some(Arc::new(predecessor));
        }
    }

    /// Makes the empty state of a machine in memory.
    fn empty_in_memory(&self, log: &LogContext) -> Option<Boxed> {
        match self {
            Self::InMemory { empty, .. } => Some(empty(log)),
            Self::OnDisk { .. } => None,
        }
    }

    pub(super) const fn is_on_disk(&self) -> bool {
        matches!(self, Self::OnDisk { .. })
    }

    pub(super) fn build(&self) -> Option<String> {
        match self {
            Self::OnDisk { build, .. } => build(),
            Self::InMemory { .. } => None,
        }
    }

    /// Returns the factory for the log with this name. Machines on disk get folders below `root`.
    pub(super) fn factory(
        &self,
        name: String,
        root: PathBuf,
        accepted_builds: &[String],
    ) -> Factory {
        let build = self.build();
        let settings = match self {
            Self::OnDisk { settings, .. } => Some(Arc::clone(settings)),
            Self::InMemory { .. } => None,
        };
        Factory {
            builds: build.map(|build| Arc::new(Builds::new(&root, build, accepted_builds))),
            constructors: self.clone(),
            log: Arc::new(LogContext { name, settings }),
            folders: Arc::new(Folders::new(root)),
            guard: Arc::default(),
            hosts_read_hashes: Arc::default(),
            accepts_other_results: false,
            program: None,
            versions: None,
            conversions: Arc::default(),
        }
    }
}

/// Source of the machines of one log.
#[derive(Clone)]
pub(super) struct Factory {
    pub(super) constructors: Constructors,
    pub(super) log: Arc<LogContext>,
    folders: Arc<Folders>,
    pub(super) builds: Option<Arc<Builds>>,
    pub(super) guard: Arc<Guard>,
    /// `true` once the catalog says that all hosts read values with a hash.
    pub(super) hosts_read_hashes: Arc<AtomicBool>,
    pub(super) accepts_other_results: bool,
    /// Fingerprint of the program, if its machines run in a log.
    pub(super) program: Option<u64>,
    /// `None` if no catalog is at hand.
    versions: Option<NamedVersions>,
    /// Number of times that one of its machines has changed its type.
    pub(super) conversions: Arc<AtomicU64>,
}

/// Versions of one log that have types of their own. Zero stands for any earlier version.
#[derive(Clone, Copy)]
pub(super) struct NamedVersions {
    /// Version in which it was founded.
    pub(super) first: u16,
    pub(super) in_force: u16,
}

impl NamedVersions {
    pub(super) fn of(log: &Log, catalog: &Catalog) -> Self {
        Self {
            first: log.first_version,
            in_force: catalog.named_version_of(&log.kind),
        }
    }
}

/// Logs why a machine on disk could not load a snapshot, and returns the error for the copy.
pub(super) fn not_loaded(log: &LogContext, error: &io::Error) -> MalformedSnapshot {
    tracing::error!(log = log.name, %error, "cannot build the state on disk from its snapshot");
    MalformedSnapshot(match error.kind() {
        io::ErrorKind::StorageFull => "the disk has no room for its state: add space",
        io::ErrorKind::Unsupported => {
            "this program does not fit its state: go back to the last release. The log output says why"
        }
        _ => "its state cannot be built on disk: the log output says why",
    })
}

impl Factory {
    /// Lets all calls of its machines pass this guard.
    pub(super) fn guarded_by(self, guard: Arc<Guard>) -> Self {
        Self { guard, ..self }
    }

    /// Lets its empty machines have the version in which the log was founded.
    pub(super) fn with_versions(self, versions: NamedVersions) -> Self {
        let versions = Some(versions);
        Self { versions, ..self }
    }

    pub(super) fn former(&self) -> Option<&Predecessor> {
        self.constructors.former()
    }

    /// Makes an empty machine of the former type.
    pub(super) fn empty_former(&self) -> Option<Boxed> {
        self.former()?.kind.constructors.empty_in_memory(&self.log)
    }

    /// Makes an empty machine of the present type, for a log that was founded in it.
    pub(super) fn empty_latest(&self) -> Option<Boxed> {
        self.constructors.empty_in_memory(&self.log)
    }

    /// Makes the machine in memory that the log had before its first entry.
    fn first_machine(&self, latest: impl Fn() -> Boxed) -> AnyMachine {
        let Some(NamedVersions { first, in_force }) = self.versions else {
            let Some(former) = self.empty_former() else {
                return self.wrap(latest(), None);
            };
            let mut machine = self.wrap(former, None);
            machine.beginning = Beginning::Unknown;
            return machine;
        };
        let is_former = self
            .former()
            .is_some_and(|former| first < former.replaced_in);
        let former = is_former.then(|| self.empty_former()).flatten();
        let mut machine = self.wrap(former.unwrap_or_else(latest), None);
        let version = machine.inner.version_in_use();
        if version < first {
            // This type has `on_switch`, and so begins in its oldest version.
            let (position, time) = (Position::ZERO, Timestamp::ZERO);
            let at = ApplyContext { position, time };
            machine.inner.apply_switch(at, first);
        } else if first < in_force && in_force <= version {
            machine.beginning = Beginning::Lost;
        }
        machine
    }

    /// Returns the folders of its machines, if they have any.
    pub(super) fn folders(&self) -> Option<&Arc<Folders>> {
        self.can_keep().then_some(&self.folders)
    }

    fn wrap(&self, inner: Boxed, folder: Option<Arc<Folder>>) -> AnyMachine {
        AnyMachine {
            inner,
            folder,
            factory: self.clone(),
            last_command: Position::ZERO,
            is_held_back: false,
            beginning: Beginning::Known,
        }
    }

    pub(super) fn restore(&self, chunks: Chunks<'_>) -> Result<AnyMachine, MalformedSnapshot> {
        self.guard.run(Work::Load, || self.load(chunks))
    }

    fn load(&self, chunks: Chunks<'_>) -> Result<AnyMachine, MalformedSnapshot> {
        let mut chunks = chunks.peekable();
        let constructors = match self.former() {
            Some(former) if !is_later_state(chunks.peek(), former.kind.version) => {
                &former.kind.constructors
            }
            _ => &self.constructors,
        };
        let chunks = &mut chunks;
        match constructors {
            Constructors::InMemory { empty, restore, .. } => {
                let mut inner = restore(chunks)?;
                // So it gets what its factory gives a machine beside the state, such as the name of its log.
                inner.on_replace(&mut *empty(&self.log));
                Ok(self.wrap(inner, None))
            }
            Constructors::OnDisk { load, .. } => {
                let failed = |error| not_loaded(&self.log, &error);
                let folder = self.folders.create().map_err(failed)?;
                let inner = load(&self.log, &folder.path, chunks).map_err(failed)?;
                Ok(self.wrap(inner, Some(folder)))
            }
        }
    }
}

impl AnyMachine {
    /// As [`DiskMachine::agrees_with_build`].
    pub(super) fn agrees_with_build(&self, former: &str) -> bool {
        match &self.factory.constructors {
            Constructors::OnDisk {
                agrees_with_build, ..
            } => agrees_with_build(self, former),
            Constructors::InMemory { .. } => false,
        }
    }
}

impl Machines<AnyMachine> for Factory {
    fn empty(&self) -> io::Result<AnyMachine> {
        let mut machine = match &self.constructors {
            Constructors::InMemory { empty, .. } => self.first_machine(|| empty(&self.log)),
            Constructors::OnDisk { open, .. } => {
                let folder = self.folders.create()?;
                self.wrap(open(&self.log, &folder.path)?, Some(folder))
            }
        };
        // Its snapshots would lack the commands since a save that never comes.
        if machine.inner.has_disk_state() {
            let why =
                "a cluster runs no machine with a `DiskState`: implement `DiskMachine` instead";
            return Err(io::Error::other(why));
        }
        Ok(machine)
    }

    fn may_be_slow(&self) -> bool {
        let (Constructors::InMemory { may_be_slow, .. } | Constructors::OnDisk { may_be_slow, .. }) =
            self.constructors;
        may_be_slow
    }

    fn can_keep(&self) -> bool {
        self.constructors.is_on_disk()
    }

    fn needs_confirmation(&self, replays: bool) -> io::Result<bool> {
        self.builds
            .as_ref()
            .map_or(Ok(false), |builds| builds.on_start(replays))
    }

    fn accepts_other_results(&self) -> bool {
        self.accepts_other_results
    }

    fn record_doubt(&self) -> io::Result<()> {
        self.builds.as_deref().map_or(Ok(()), Builds::record_doubt)
    }

    fn keep(&self, KeptState { machine, note }: KeptState<AnyMachine>) {
        if let (
            Constructors::OnDisk {
                close,
                checks_its_files,
                ..
            },
            Some(folder),
        ) = (&self.constructors, machine.folder)
            && let Err(error) = close(machine.inner)
                .and_then(|()| self.folders.keep(&folder, &note, !checks_its_files))
        {
            tracing::warn!(%error, "cannot close the state on disk: the next start restores it");
        }
    }

    fn take_kept(&self) -> Option<KeptState<AnyMachine>> {
        let Constructors::OnDisk { open, .. } = &self.constructors else {
            return None;
        };
        let (folder, note) = self.folders.take_kept()?;
        let opened = self.guard.run(Work::Load, || open(&self.log, &folder.path));
        let opened = opened.inspect_err(|error| {
            tracing::warn!(%error, "cannot open the state on disk: restoring it from its snapshot");
        });
        let machine = self.wrap(opened.ok()?, Some(folder));
        Some(KeptState { machine, note })
    }
}
