//! Recovery of a member from its directory.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use quorate_core::{
    Configuration, Epoch, Incarnation, Life, Mark, PersistedState, Position, Replica,
    ReplicatedLog, Restored, Restorer, SnapshotMeta, StateMachine, SurvivingLog, decode,
};
use quorate_journal::{
    CHUNK_BYTES, DiscardedTail, Disk, FoundersFile, Identity, Journal, JournalError, PeerDisks,
    Recovery, SnapshotStore, surviving_records,
};

use crate::clock::{Clocks, unix_time};
use crate::config::NodeConfig;
use crate::effects::RunIdentity;
use crate::error::StartError;
use crate::founding::{Founded, Founding};
use crate::lane_limits;
use crate::own_disk::OwnDisk;
use crate::snapshot_loading::{self, Loader};

/// Weight of the entries that are stored behind a complete snapshot, in percent of its length, before the next one is complete.
///
/// With more, complete snapshots are rarer, and a start takes longer.
const ENTRIES_PERCENT: u64 = 100;

/// Recovered member, ready to run.
pub(crate) struct Recovered<D: Disk, L: ReplicatedLog, S: StateMachine> {
    pub(crate) identity: RunIdentity,
    pub(crate) replica: Replica<L, S>,
    /// Snapshots, and the function that loads one.
    pub(crate) store: (SnapshotStore<D>, Loader<S>),
    /// `None` if the member writes nothing to disk.
    pub(crate) journal: Option<Journal<D>>,
    /// Last record in the journal.
    pub(crate) durable: Mark,
    /// Disk ids of the other members. `None` if the member writes nothing to disk.
    pub(crate) book: Option<PeerDisks<D>>,
    pub(crate) founded: Founded<D>,
    pub(crate) own: Arc<OwnDisk<D>>,
    /// `None` if the member writes nothing to disk.
    pub(crate) disk: Option<D>,
}

/// Function that creates the log's config from the start number.
pub(crate) type LogConfig<L> = Box<dyn FnOnce(Life) -> <L as ReplicatedLog>::Config + Send>;

/// Arguments of a start besides the config.
pub(crate) struct Startup<L: ReplicatedLog, F> {
    pub(crate) log: LogConfig<L>,
    pub(crate) empty: F,
    pub(crate) clocks: Clocks,
}

/// Recovers the member from `disk`. Blocks until everything is read.
pub(crate) fn recover<D, L, S, F>(
    disk: D,
    config: &NodeConfig,
    startup: Startup<L, F>,
) -> Result<Recovered<D, L, S>, StartError>
where
    D: Disk + Send,
    D::File: Send,
    L: ReplicatedLog,
    S: StateMachine,
    F: FnOnce() -> S,
{
    let Startup { log, empty, clocks } = startup;
    let opened = open_journal(&disk, config)?;
    let (store, newest, restored, load) = load_state(disk.clone(), config, empty())?;
    let unix_micros = unix_time().as_micros() as u64;
    let (incarnation, life) = match &opened {
        Some((_, recovery)) => (recovery.incarnation, recovery.life),
        None => (fresh_incarnation(), Life(unix_micros)),
    };
    let durable = opened
        .as_ref()
        .map_or(Mark::ZERO, |(_, recovery)| recovery.last);
    let known = (newest, restored.configuration().cloned());
    let kept = opened.as_ref().map(|_| disk);
    let open = |disk| PeerDisks::open(disk, config.cluster, config.id, incarnation);
    let book = kept.clone().map(open).transpose()?;
    let open = |disk| FoundersFile::open(disk, config.cluster, config.id, incarnation);
    let file = kept.clone().map(open).transpose()?;
    let own = OwnDisk::open(kept.as_ref(), config, incarnation)?;
    let mut log = log(life);
    let founding = Founding::begin::<L>(config.id, file, &mut log)?;
    let disk = kept.as_ref().filter(|_| own.has_surviving_records());
    let surviving = surviving_log::<D, L>(disk, &log)?;
    let log = restore_log::<D, L>(config, log, &clocks, opened.as_ref(), known)?;
    check_state(config, &log, restored.resumed())?;
    let founded = founding.confirm(&log, book.as_ref(), durable > Mark::ZERO)?;
    let mut limits = config.replica.clone();
    (limits.id, limits.life) = (config.id, life);
    if config.is_persistent() {
        // Each batch has to fit into a record.
        limits.batch_bytes_max = limits
            .batch_bytes_max
            .min(config.journal.record_bytes_max / 4);
    }
    log_recovery(opened.as_ref(), newest);
    let mut replica = Replica::new(limits, log, restored);
    replica.retain(clocks.read().now, own.retention());
    if let Some((log, records)) = surviving {
        for record in &records {
            replica.salvage(record);
        }
        replica.take_back(log);
    }
    replica.split_batches();
    replica.store_entries(ENTRIES_PERCENT);
    Ok(Recovered {
        identity: RunIdentity {
            id: config.id,
            incarnation,
            life,
        },
        replica,
        store: (store, load),
        journal: opened.map(|(journal, _)| journal),
        durable,
        book,
        founded,
        own: Arc::new(own),
        disk: kept,
    })
}

type Opened<D> = (Journal<D>, Recovery<D>);

fn open_journal<D: Disk>(disk: &D, config: &NodeConfig) -> Result<Option<Opened<D>>, JournalError> {
    if !config.is_persistent() {
        return Ok(None);
    }
    let identity = Identity {
        cluster: config.cluster,
        member: config.id,
        fresh: config.may_create.then(fresh_incarnation),
        unix_micros: unix_time().as_micros() as u64,
    };
    Journal::open(disk.clone(), identity, config.journal).map(Some)
}

/// Snapshots, the newest one, the state, and the function that loads later snapshots of other members.
type Loaded<D, S> = (
    SnapshotStore<D>,
    Option<SnapshotMeta>,
    Restored<S>,
    Loader<S>,
);

/// Loads the state: the machine's own one on disk if it is at least as new as the newest snapshot, and otherwise the snapshot.
fn load_state<D, S>(
    disk: D,
    config: &NodeConfig,
    mut machine: S,
) -> Result<Loaded<D, S>, StartError>
where
    D: Disk + Send,
    D::File: Send,
    S: StateMachine,
{
    let load = machine.disk_state().map(|disk| disk.restorer());
    if let Some(load) = load {
        let (store, found) = SnapshotStore::open(disk, config.cluster, CHUNK_BYTES)?;
        let restored = resume(config, &store, found.newest, machine, &load)?;
        let load = Loader {
            restore: load,
            in_memory: false,
        };
        return Ok((store, found.newest, restored, load));
    }
    let mut loaded = None;
    let (store, found) =
        SnapshotStore::open_with(disk, config.cluster, CHUNK_BYTES, |store, newest| {
            // What is left of a damaged snapshot is freed before the next one is loaded.
            loaded = None;
            loaded = Some(snapshot_loading::load(store, *newest, &S::restore)?);
            Ok(())
        })?;
    let restored = match (found.newest, loaded) {
        (Some(snapshot), Some(loaded)) => {
            loaded.map_err(|why| StartError::MalformedSnapshot { snapshot, why })?
        }
        _ => Restored::empty(machine),
    };
    let load = Loader {
        restore: Arc::new(S::restore),
        in_memory: true,
    };
    Ok((store, found.newest, restored, load))
}

/// Loads the state of a machine that keeps it on disk.
fn resume<D, S>(
    config: &NodeConfig,
    store: &SnapshotStore<D>,
    newest: Option<SnapshotMeta>,
    machine: S,
    load: &Restorer<S>,
) -> Result<Restored<S>, StartError>
where
    D: Disk + Send,
    D::File: Send,
    S: StateMachine,
{
    if !config.is_persistent() {
        let why = "a state machine with its state on disk needs a journal on disk as well";
        return Err(JournalError::Config(why.to_owned()).into());
    }
    let chunks = newest.map(|newest| store.read(&newest)).transpose()?;
    let mut chunks = chunks.into_iter().flatten().map_while(Result::ok);
    let machine = match Restored::resume(machine, newest, &mut chunks) {
        Ok(Ok(restored)) => return Ok(restored),
        Ok(Err(machine)) => machine,
        Err(why) => return Err(JournalError::Config(why.to_string()).into()),
    };
    let Some(snapshot) = newest else {
        return Ok(Restored::empty(machine));
    };
    // The state is restored in its place.
    drop(machine);
    snapshot_loading::load(store, snapshot, &**load)?
        .map_err(|why| StartError::MalformedSnapshot { snapshot, why })
}

/// Checks that the journal has everything that a state on disk contains.
fn check_state<L: ReplicatedLog>(
    config: &NodeConfig,
    log: &L,
    resumed: Option<(Position, Epoch)>,
) -> Result<(), StartError> {
    let Some((state, epoch)) = resumed else {
        return Ok(());
    };
    let (last, dir) = (log.status().last, config.data_dir.display());
    let differs = |(proposed, _)| !L::ELECTS && proposed != epoch;
    if state <= last && log.held(state, 1).is_some_and(differs) {
        let why = format!(
            "the state on disk includes entries up to position {state} that were lost with a former leader: replace this \
             member by a new one"
        );
        return Err(JournalError::Config(why).into());
    }
    if state <= last {
        return Ok(());
    }
    let why = format!(
        "the journal in {dir} ends at position {last}, but the state on disk includes position {state}: the journal is an older \
         copy, or belongs to another member. Restore the newer journal, or replace this member by a new one"
    );
    Err(JournalError::Config(why).into())
}

/// Restores the log from the journal.
///
/// Fails at the first record that cannot be read or decoded. Continuing without it could lose a vote or an acknowledged
/// entry.
fn restore_log<D: Disk, L: ReplicatedLog>(
    config: &NodeConfig,
    log: L::Config,
    clocks: &Clocks,
    opened: Option<&Opened<D>>,
    (snapshot, configuration): (Option<SnapshotMeta>, Option<(Position, Configuration)>),
) -> Result<L, StartError> {
    let dir = || config.data_dir.display().to_string();
    let mut failed = None;
    let recorded = opened
        .into_iter()
        .flat_map(|(_, recovery)| recovery.records());
    let mut records = recorded.map_while(|record| {
        let decoded = record
            .map_err(StartError::Journal)
            .and_then(|(mark, payload)| {
                let record = decode(payload);
                let record = record.map_err(|source| StartError::Record {
                    dir: dir(),
                    mark,
                    source,
                });
                Ok((mark, record?))
            });
        decoded.map_err(|error| failed = Some(error)).ok()
    });
    let memory = PersistedState {
        records: &mut records,
        durable: opened.map_or(Mark::ZERO, |(_, recovery)| recovery.last),
        snapshot,
        configuration,
    };
    let restored = L::restore(
        L::within(log, &lane_limits::log(config)),
        clocks.now(),
        memory,
    );
    drop(records);
    if let Some(error) = failed {
        return Err(error);
    }
    restored.map_err(|source| StartError::Restore { dir: dir(), source })
}

/// Log of a damaged journal, and its undamaged records.
type Surviving<L> = (SurvivingLog, Vec<<L as ReplicatedLog>::Record>);

/// Reads the journal that a repair has set aside. Returns `None` if it does not show everything that the member had confirmed.
fn surviving_log<D: Disk, L: ReplicatedLog>(
    disk: Option<&D>,
    config: &L::Config,
) -> Result<Option<Surviving<L>>, JournalError> {
    let Some(disk) = disk else { return Ok(None) };
    let records = surviving_records(disk)?.unwrap_or_default();
    let all = records.len();
    let records = records.into_iter();
    let readable = records.map_while(|(mark, payload)| Some((mark, decode(payload).ok()?)));
    let readable: Vec<(_, L::Record)> = readable.collect();
    let log = L::surviving(config, &mut readable.iter().cloned());
    let log = log.filter(|_| readable.len() == all);
    let entries = log
        .as_ref()
        .map(|log| log.runs.iter().map(|(_, batch)| batch.len()).sum::<u64>());
    tracing::info!(records = all, entries, "read the damaged journal");
    let records = readable.into_iter().map(|(_, record)| record);
    Ok(log.map(|log| (log, records.collect())))
}

/// Draws a random disk id. The standard library seeds its hashers from the operating system.
pub(crate) fn fresh_incarnation() -> Incarnation {
    Incarnation(RandomState::new().hash_one(unix_time()))
}

fn log_recovery<D: Disk>(opened: Option<&Opened<D>>, snapshot: Option<SnapshotMeta>) {
    let position = snapshot.map(|snapshot| snapshot.position.0);
    let Some((_, recovery)) = opened else {
        tracing::info!("started without a journal: all data is lost when this member ends");
        return;
    };
    let Recovery {
        life,
        first,
        last,
        is_new,
        cut,
        ..
    } = recovery;
    tracing::info!(%life, is_new, %first, %last, snapshot = position, "recovered");
    for DiscardedTail {
        file,
        offset,
        bytes,
        records,
    } in cut
    {
        tracing::warn!(
            file,
            offset,
            bytes,
            records,
            "removed an incomplete end of the journal: its records were never acknowledged"
        );
    }
}
