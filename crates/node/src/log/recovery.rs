//! Recovery of a member from its directory, with the clocks and threads of this process.

use std::hash::{BuildHasher, RandomState};

use quorate_core::{Life, Mark, Replica, ReplicatedLog, StateMachine};
use quorate_host::{Admission, Environment, RecoveryError, Settings, Store};
use quorate_journal::{Journal, SnapshotStore, StreamId};

use crate::config::NodeConfig;
use crate::host::any_disk::AnyDisk;
use crate::host::clock::{Clocks, unix_time};
use crate::host::lane_limits;
use crate::log::effects::RunIdentity;
use crate::log::snapshot_loading::{self, Loader};

/// Weight of the entries that are stored behind a complete snapshot, in percent of its length, before the next one is complete.
///
/// With more, complete snapshots are rarer, and a start takes longer.
const ENTRIES_PERCENT: u64 = 100;

/// Recovered member, ready to run.
pub(crate) struct Started<L: ReplicatedLog, S: StateMachine> {
    pub(crate) identity: RunIdentity,
    pub(crate) replica: Replica<L, S>,
    /// `None` unless the member has a journal of its own.
    pub(crate) journal: Option<Journal<AnyDisk>>,
    pub(crate) durable: Mark,
    pub(crate) snapshots: SnapshotStore<AnyDisk>,
    pub(crate) loader: Loader<S>,
    /// `None` unless the records are in a shared journal.
    pub(crate) stream: Option<StreamId>,
    /// `None` if the member writes nothing to disk.
    pub(crate) disk: Option<AnyDisk>,
}

/// Function that creates the log's config from the start number.
pub(crate) type MakeConfig<L> = Box<dyn FnOnce(Life) -> <L as ReplicatedLog>::Config + Send>;

/// Recovers the member from its open directory. Blocks until everything is read.
pub(crate) fn recover<L: ReplicatedLog, S: StateMachine>(
    (store, disk): (Store<AnyDisk>, AnyDisk),
    config: &NodeConfig,
    log: MakeConfig<L>,
    empty: impl FnOnce() -> S,
    clocks: Clocks,
) -> Result<(Admission<AnyDisk>, Started<L, S>), RecoveryError> {
    let stream = store.stream();
    let identity = RunIdentity {
        id: config.id,
        incarnation: store.incarnation(),
        life: store.life(),
    };
    let state = store.load_state(empty(), &snapshot_loading::load)?;
    let loader = Loader {
        restore: state.restore.clone(),
        in_memory: state.in_memory,
    };
    let log = L::within(log(identity.life), &lane_limits::log(config));
    let mut member = store.recover(log, config.replica.clone(), state, clocks.now())?;
    member.replica.store_entries(ENTRIES_PERCENT);
    let started = Started {
        identity,
        replica: member.replica,
        journal: member.journal,
        durable: member.durable,
        snapshots: member.snapshots,
        loader,
        stream,
        disk: config.is_persistent().then_some(disk),
    };
    Ok((member.admission, started))
}

/// Returns the settings of the directory, for a member without further options.
pub(crate) const fn settings(config: &NodeConfig) -> Settings {
    let mut settings = Settings::new(config.cluster, config.id, config.journal);
    settings.may_create = config.may_create;
    settings
}

/// Reads the wall clock and the boot of the host, and draws a seed.
pub(crate) fn environment() -> Environment {
    Environment::new(
        unix_time().as_micros() as u64,
        crate::host::system::boot(),
        random(),
    )
}

/// Draws a random number. The standard library seeds its hashers from the operating system.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(unix_time())
}
