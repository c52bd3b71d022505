//! Members that do not run: reads the state in a directory, and makes the directory of a new member from a state.
//!
//! Both serve to restore a backup, and to go on after the loss of a quorum.

pub mod entries;
mod logs;

use std::path::Path;

use bytes::Bytes;
use quorate_core::{
    Batch, ByteBudget, ClusterId, Committed, Configuration, Encoded, Epoch, Founders, Generation,
    Incarnation, Instant, Mark, NodeId, PersistedState, Position, ReplicatedLog, SnapshotMeta,
    SnapshotSource, StateMachine, Status, Timestamp, encode,
};
use quorate_engine::StoredHistory;
use quorate_journal::{
    CHUNK_BYTES, Disk, Identity, Inspection, Journal, JournalConfig, JournalError, JournalRecord,
    Row, SegmentItem, SetAside, SnapshotStore, inspect_remains, read_payload, recorded_founders,
};
use quorate_replica::Restored;

pub use self::logs::StoppedLogs;
use crate::error::StartError;
use crate::log::snapshot_loading;
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::clock::unix_time;
use crate::runtime::system::random;
use crate::runtime::{catch_panic, files};

/// Bytes of entries that are applied at once.
const RUN_BYTES: u64 = 1 << 20;
/// Folder in which the files of a restored member are made. It lies in the directory, which may be a mount point.
const UNFINISHED: &str = "restore.unfinished";

/// State in the directory of a member that does not run.
#[derive(Debug)]
#[non_exhaustive]
pub struct StoppedMember<S> {
    /// Cluster id.
    pub cluster: ClusterId,
    /// Id of the member.
    pub id: NodeId,
    /// Place of the directory in the history of its cluster.
    #[doc(hidden)]
    pub history: StoredHistory,
    /// `true` if these are the files that a repair has set aside.
    pub is_set_aside: bool,
    /// Members according to its log.
    pub configuration: Configuration,
    /// Last entry in its log, which may not have been committed, and the epoch of that entry.
    /// To choose between copies, compare [`Self::recency`] instead.
    pub last: (Position, Epoch),
    /// Log time of the last entry.
    pub written: Timestamp,
    /// Damage in the journal. Entries behind it may be left out.
    pub damage: Option<String>,
    /// Last log index in `state`.
    pub position: Position,
    /// State after all entries up to `position`.
    pub state: Restored<S>,
}

impl<S> StoppedMember<S> {
    /// Returns a value that is greatest for the copy with the most acknowledged writes.
    ///
    /// The epoch comes first: a deposed leader may have a longer log, whose end was never committed.
    pub const fn recency(&self) -> (Epoch, Position) {
        (self.last.1, self.last.0)
    }
}

/// Reads the state of a member from its directory, without changing anything there.
///
/// All entries in the log are applied up to `upto`, committed or not. They are applied to `base`, or else to a snapshot in the
/// directory. The member must not run; a copy of the directory of a running member may end in an incomplete record, which is left out.
///
/// # Errors
/// [`StartError`] if the directory cannot be read, if a command panics, or if the log does not
/// reach from a snapshot, or `base`, to `upto`.
pub fn read_stopped_member<L: ReplicatedLog, S: StateMachine>(
    dir: &Path,
    log: L::Config,
    base: Option<Restored<S>>,
    empty: impl FnOnce() -> S,
    upto: Position,
) -> Result<StoppedMember<S>, StartError> {
    let disk = files::read_directory(dir);
    read_directory::<L, S>(dir, &disk, log, base, Box::new(empty), upto)
}

/// Reads the files that a repair has set aside, up to their damage, as [`read_stopped_member`] reads the others.
///
/// Returns `None` if there are none.
///
/// # Errors
/// As [`read_stopped_member`].
pub fn read_set_aside<L: ReplicatedLog, S: StateMachine>(
    dir: &Path,
    log: L::Config,
    empty: impl FnOnce() -> S,
) -> Result<Option<StoppedMember<S>>, StartError> {
    let found = SetAside::open(files::read_directory(dir));
    let Some(disk) = found.map_err(|error| failed("list", dir, &error))? else {
        return Ok(None);
    };
    let upto = Position(u64::MAX - 1);
    let mut member =
        read_directory::<L, S>(dir, &AnyDisk::new(disk), log, None, Box::new(empty), upto)?;
    member.is_set_aside = true;
    Ok(Some(member))
}

/// Files of a member, or of a log of a host.
struct Files<'a> {
    dir: &'a Path,
    disk: &'a AnyDisk,
    head: &'a Inspection<AnyDisk>,
    damage: Option<String>,
}

/// Newest snapshot, with the members and the generation in it.
#[derive(Clone)]
struct Newest {
    snapshot: Option<SnapshotMeta>,
    configuration: Option<(Position, Configuration)>,
    generation: Option<Generation>,
}

impl Newest {
    fn of<S: StateMachine>(state: Option<&Restored<S>>) -> Self {
        Self {
            snapshot: state.and_then(Restored::snapshot),
            configuration: state.and_then(Restored::configuration).cloned(),
            generation: state.and_then(Restored::generation).cloned(),
        }
    }
}

/// Source of the state before the first entry.
type Empty<'a, S> = Box<dyn FnOnce() -> S + 'a>;

/// Function that builds a state from the chunks of a snapshot.
type Restore<'a, S> = &'a quorate_engine::Restore<S>;

/// Function that restores a log from its records.
type OpenLog<'a> =
    Box<dyn FnOnce(&StoredHistory, Newest) -> Result<Box<dyn Entries + 'a>, StartError> + 'a>;

/// Restored log of any protocol, so that reading and applying it is compiled once for all.
trait Entries {
    fn status(&self) -> Status;
    fn configuration(&self) -> &Configuration;
    fn held(&self, at: Position, bytes_max: u64) -> Option<(Epoch, Batch)>;
    fn ballot_at(&self, at: Position) -> Option<Epoch>;
}

impl<L: ReplicatedLog> Entries for L {
    fn status(&self) -> Status {
        ReplicatedLog::status(self)
    }

    fn configuration(&self) -> &Configuration {
        ReplicatedLog::configuration(self)
    }

    fn held(&self, at: Position, bytes_max: u64) -> Option<(Epoch, Batch)> {
        ReplicatedLog::held(self, at, bytes_max)
    }

    fn ballot_at(&self, at: Position) -> Option<Epoch> {
        ReplicatedLog::ballot_at(self, at)
    }
}

fn read_directory<L: ReplicatedLog, S: StateMachine>(
    dir: &Path,
    disk: &AnyDisk,
    mut log: L::Config,
    base: Option<Restored<S>>,
    empty: Empty<'_, S>,
    upto: Position,
) -> Result<StoppedMember<S>, StartError> {
    let mut head = inspect_remains(disk.clone())?;
    let rows: Vec<_> = head.by_ref().collect();
    let is_sound = |row: &&Row| !matches!(row.what, SegmentItem::Damaged { .. });
    let sound = rows.iter().take_while(is_sound);
    let records = sound.filter_map(|row| match row.what {
        SegmentItem::Record { mark, .. } => Some((mark, row)),
        _ => None,
    });
    let records: Vec<_> = records.collect();
    let open_log = |history: &StoredHistory, newest| {
        set_founders::<L>(recorded_founders(dir), history, &mut log)?;
        restore::<L, _>(dir, log, &records, |row| read_payload(disk, row), newest)
    };
    let files = Files {
        dir,
        disk,
        head: &head,
        damage: head.first_damage(&rows),
    };
    read(files, Box::new(open_log), base, empty, &S::restore, upto)
}

fn read<S: StateMachine>(
    Files {
        dir,
        disk,
        head,
        damage,
    }: Files<'_>,
    open_log: OpenLog<'_>,
    base: Option<Restored<S>>,
    empty: Empty<'_, S>,
    restore: Restore<'_, S>,
    upto: Position,
) -> Result<StoppedMember<S>, StartError> {
    let history = StoredHistory::read(disk, head)?;
    let (cluster, id) = (head.cluster, head.member);
    let (store, found) = SnapshotStore::read_only(disk.clone(), cluster)?;
    let load = |snapshot: SnapshotMeta| -> Result<Restored<S>, StartError> {
        snapshot_loading::load(&store, snapshot, restore)?
            .map_err(|why| StartError::MalformedSnapshot { snapshot, why })
    };
    let newest = found.newest.map(load).transpose()?;
    let log = open_log(&history, Newest::of(newest.as_ref()))?;
    let fits = |snapshot: &SnapshotMeta| snapshot.position <= upto;
    let base = match (base, newest) {
        (Some(base), _) => base,
        (None, Some(newest)) if newest.snapshot().as_ref().is_none_or(fits) => newest,
        (None, _) => match store.list().into_iter().find(fits) {
            Some(older) => load(older)?,
            None => Restored::empty(empty()),
        },
    };
    let status = log.status();
    let begin = base.snapshot().map_or(Position::ZERO, |meta| meta.position);
    if begin < status.compacted || begin > upto {
        let least = status.compacted.max(begin);
        return refuse(format!(
            "{} keeps the log from position {least} on: position {upto} cannot be restored with it",
            dir.display()
        ));
    }
    let newest_entry = log.held(status.last, u64::MAX);
    // The epoch that a member has only heard of says nothing about its entries.
    let stored = found.newest.map_or_default(|newest| newest.epoch);
    let (epoch, time) = newest_entry.map_or((stored, Timestamp::ZERO), |(epoch, batch)| {
        (epoch, batch.label().time)
    });
    let configuration = log.configuration().clone();
    let (position, state) = replay(&*log, base, begin, upto)?;
    // Entries behind a seal are void.
    let seal = state.is_sealed().then_some(position);
    Ok(StoppedMember {
        cluster: history.cluster(),
        id,
        history,
        is_set_aside: false,
        configuration,
        last: (seal.unwrap_or(status.last), epoch),
        // The entries that a protocol adds by itself, such as the first of a term, have no time.
        written: time.max(state.time()),
        damage,
        position,
        state,
    })
}

/// Writes the founders into the config. They are the members until the log names others, and so tell if a majority is left.
fn set_founders<L: ReplicatedLog>(
    recorded: Result<Option<Founders>, JournalError>,
    history: &StoredHistory,
    log: &mut L::Config,
) -> Result<(), JournalError> {
    let known = match recorded {
        Ok(recorded) => recorded.or_else(|| history.founders()),
        Err(error) => Some(history.founders().ok_or(error)?),
    };
    // Version 0.1.0 has recorded none. A member that has met others was not alone, whatever the config says.
    let alone = L::founders(log, None).filter(|(_, given)| given.members().len() == 1);
    let met = alone.map(|(id, _)| history.met().chain([id]).collect::<Vec<_>>());
    let founders = known.or(met.map(|all| Founders::new(&all, &[])));
    L::founders(log, founders.as_ref());
    Ok(())
}

/// Restores the log from its records, as a start does.
fn restore<'a, L: ReplicatedLog + 'a, R>(
    dir: &Path,
    mut config: L::Config,
    all: &[(Mark, R)],
    payload: impl Fn(&R) -> Result<Bytes, JournalError>,
    Newest {
        snapshot,
        configuration,
        generation,
    }: Newest,
) -> Result<Box<dyn Entries + 'a>, StartError> {
    if let Some(generation) = &generation {
        L::set_generation(&mut config, generation);
    }
    let decode = L::record_decoder(&config);
    let shown = || dir.display().to_string();
    let mut failed = None;
    let mut records = all.iter().map_while(|&(mark, ref record)| {
        let read = payload(record).map_err(StartError::Journal);
        let record = read.and_then(|payload| {
            decode(payload).map_err(|source| StartError::Record {
                dir: shown(),
                mark,
                source,
            })
        });
        let record = record.map_err(|error| failed = Some(error)).ok()?;
        Some((mark, record))
    });
    let memory = PersistedState {
        records: &mut records,
        durable: all.last().map_or(Mark::ZERO, |(mark, _)| *mark),
        snapshot,
        configuration,
    };
    let config = L::within(config, &ByteBudget::DEFAULT);
    let restored = L::restore(config, Instant::ZERO, memory);
    if let Some(error) = failed {
        return Err(error);
    }
    Ok(Box::new(restored.map_err(|source| {
        StartError::Restore {
            dir: shown(),
            source,
        }
    })?))
}

/// Applies the entries of `log` behind `begin` to `base`, up to `upto` or the first one that is missing.
fn replay<S: StateMachine>(
    log: &dyn Entries,
    base: Restored<S>,
    begin: Position,
    upto: Position,
) -> Result<(Position, Restored<S>), StartError> {
    let mut next = begin.next();
    let entries = std::iter::from_fn(|| {
        let first = next;
        let left = (upto.get() + 1).checked_sub(first.get())?;
        let (epoch, batch) = log.held(first, RUN_BYTES).filter(|_| left > 0)?;
        let batch = batch.slice(0, batch.len().min(left));
        next = first.plus(batch.len());
        Some(Committed {
            first,
            epoch,
            batch,
        })
    });
    // Whoever rescues a log may do so because of this very command. The state is dropped after it.
    let replayed = catch_panic(|| base.replay(entries)).map_err(|message| {
        StartError::Panicked(format!(
            "the state machine has panicked at a command before position {next} ({message}): read \
             the log with a program that can apply it"
        ))
    })?;
    let ((position, _), state) =
        replayed.map_err(|halted| JournalError::Config(halted.to_string()))?;
    Ok((position, state))
}

/// Makes the directory of a founder of the new cluster `cluster`, which begins with this state behind `position`, or 1 if that is 0.
///
/// Every founder must begin with the same state. Its members, sessions and disk ids are left behind, so members of the old cluster
/// cannot take part. The files appear when they are complete. A directory that exists keeps its owner and mode, and the files get
/// that owner if this process may give them away.
///
/// # Errors
/// [`StartError`] if the directory exists and is not empty, cannot be written, or the log `L` does not support this.
pub fn create_from_state<L: ReplicatedLog, S: StateMachine>(
    dir: &Path,
    (cluster, id): (ClusterId, NodeId),
    log: &L::Config,
    (position, state): (Position, Restored<S>),
) -> Result<(), StartError> {
    let digest = state.machine().digest();
    create_founder::<L, S>(dir, (cluster, id), log, (position, state), digest)
}

/// Does the same with an `empty` machine. As in any new log, the founders do not compare those: they
/// may run different releases.
///
/// # Errors
/// As [`create_from_state`].
pub fn create_empty<L: ReplicatedLog, S: StateMachine>(
    dir: &Path,
    member: (ClusterId, NodeId),
    log: &L::Config,
    position: Position,
    empty: S,
) -> Result<(), StartError> {
    create_founder::<L, S>(dir, member, log, (position, Restored::empty(empty)), 0)
}

/// Only directories with the same position and the same `digest` found a log together.
fn create_founder<L: ReplicatedLog, S: StateMachine>(
    dir: &Path,
    (cluster, id): (ClusterId, NodeId),
    log: &L::Config,
    (position, state): (Position, Restored<S>),
    digest: u64,
) -> Result<(), StartError> {
    // A snapshot stands for at least one entry.
    let position = position.max(Position(1));
    let Some((epoch, record)) = L::first_record(log, position) else {
        return refuse("this log cannot begin with a restored state".to_owned());
    };
    let digest = digest.rotate_left(32) ^ position.get();
    create(
        dir,
        (cluster, id),
        (position, epoch),
        (digest, &mut state.into_new_cluster()),
        encode(&record),
    )
}

fn refuse<T>(why: String) -> Result<T, StartError> {
    Err(JournalError::Config(why).into())
}

/// Writes the files of a founder: its state up to the entry at `position` of `epoch`, and the first
/// record of its journal.
fn create(
    dir: &Path,
    (cluster, id): (ClusterId, NodeId),
    (position, epoch): (Position, Epoch),
    (digest, stream): (u64, &mut dyn SnapshotSource),
    record: Encoded,
) -> Result<(), StartError> {
    if let Err(error) = stream.prepare() {
        return refuse(error.to_string());
    }
    // Its lock keeps a member from starting here meanwhile.
    let target = files::open_directory(dir)?;
    let names = target.list().map_err(|error| failed("list", dir, &error))?;
    if names
        .iter()
        .any(|name| name != UNFINISHED && name != "lost+found")
    {
        return refuse(format!("{} exists and is not empty", dir.display()));
    }
    let part = dir.join(UNFINISHED);
    clear(&part)?;
    let disk = files::open_directory(&part)?;
    let identity = Identity {
        cluster,
        member: id,
        fresh: Some(Incarnation(random())),
        unix_micros: unix_time().as_micros() as u64,
    };
    let (mut journal, found) = Journal::open(disk.clone(), identity, JournalConfig::default())?;
    StoredHistory::create_restored(disk.clone(), (cluster, id, found.incarnation), digest)?;
    let (store, _) = SnapshotStore::open(disk, cluster, CHUNK_BYTES)?;
    let mut writer = store.write(position, epoch)?;
    while let Some(chunk) = stream.next_chunk(CHUNK_BYTES as usize) {
        writer.write(&chunk)?;
    }
    writer.finish()?;
    journal.append(&JournalRecord {
        mark: Mark(1),
        head: record.head,
        bodies: record.bodies,
    })?;
    journal.close()?;
    drop(store);
    move_up(&target, dir).map_err(|error| failed("rename", &part, &error))?;
    clear(&part)
}

/// Moves the finished files into the directory. The head goes last: without it, a start refuses the others.
fn move_up(target: &AnyDisk, dir: &Path) -> std::io::Result<()> {
    let mut names = files::read_directory(&dir.join(UNFINISHED)).list()?;
    names.sort_by_key(|name| name == "head");
    for name in names {
        target.sync_dir()?;
        target.rename(&format!("{UNFINISHED}/{name}"), &name)?;
    }
    #[cfg(unix)]
    files::inherit_owner(dir)?;
    target.sync_dir()
}

/// Removes what an interrupted attempt has left.
fn clear(part: &Path) -> Result<(), StartError> {
    files::remove_directory(part).map_err(|error| failed("remove", part, &error))
}

fn failed(action: &'static str, path: &Path, error: &std::io::Error) -> StartError {
    let file = path.display().to_string();
    let source = std::io::Error::new(error.kind(), error.to_string()).into();
    JournalError::Io {
        action,
        file,
        source,
    }
    .into()
}
