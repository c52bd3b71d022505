//! Recovery of a member from its directory.

use bytes::Bytes;
use quorate_core::{
    ClusterId, Incarnation, Instant, Life, Mark, PersistedState, ReplayNotes, ReplicatedLog,
    RestoreError, Rng, StateMachine, SurvivingLog,
};
use quorate_journal::{
    Disk, Identity, Journal, JournalError, Recovery, SnapshotStore, StreamId, surviving_records,
};
use quorate_replica::{Replica, ReplicaConfig};

use crate::history::{Files, Record, Start};
use crate::{Admission, Environment, LoadedState, RecoveryError, Settings, View, founders, state};

/// Log of a damaged journal, and its undamaged records.
type Surviving<L> = (SurvivingLog, Vec<<L as ReplicatedLog>::Record>);

/// Open directory of a member that has not recovered yet.
pub struct Store<D: Disk> {
    pub(crate) disk: D,
    pub(crate) settings: Settings,
    /// Cluster number in the files.
    pub(crate) owner: ClusterId,
    /// `None` if the member writes nothing to disk.
    journal: Option<(Journal<D>, Recovery<D>)>,
    /// In the place of `journal`, for a log of a host.
    pub(crate) shared: Option<SharedRecords>,
    pub(crate) files: Option<Files<D>>,
    record: Record,
    life: Life,
    rng: Rng,
}

/// Records of a log in a shared journal.
pub(crate) struct SharedRecords {
    pub(crate) stream: StreamId,
    pub(crate) records: Vec<(Mark, Bytes)>,
    /// Those that it had before its last repair, if it needs them and they are whole.
    pub(crate) former: Option<Vec<(Mark, Bytes)>>,
}

/// Recovered member, ready to run.
#[non_exhaustive]
pub struct Recovered<D: Disk, L: ReplicatedLog, S: StateMachine> {
    /// The replica.
    pub replica: Replica<L, S>,
    /// Its journal. `None` if the member writes nothing to disk.
    pub journal: Option<Journal<D>>,
    /// Last record in the journal.
    pub durable: Mark,
    /// Its snapshots.
    pub snapshots: SnapshotStore<D>,
    /// Its decisions about peers.
    pub admission: Admission<D>,
}

impl<D: Disk> Store<D> {
    /// Opens or creates the directory, and draws the start number.
    pub fn open(
        disk: D,
        settings: &Settings,
        environment: Environment,
    ) -> Result<Self, RecoveryError> {
        Self::open_with(disk, settings, environment, |this, identity| {
            let (journal, recovery) = Journal::open(this.disk.clone(), identity, settings.journal)?;
            let found = (recovery.incarnation, recovery.life);
            this.journal = Some((journal, recovery));
            Ok(found)
        })
    }

    /// Opens the directory. `records` opens its records, and returns the disk id and the start number.
    pub(crate) fn open_with(
        disk: D,
        settings: &Settings,
        environment: Environment,
        records: impl FnOnce(&mut Self, Identity) -> Result<(Incarnation, Life), JournalError>,
    ) -> Result<Self, RecoveryError> {
        let mut rng = Rng::new(environment.seed);
        let mut this = Self {
            disk,
            settings: *settings,
            owner: settings.cluster,
            journal: None,
            shared: None,
            files: None,
            record: Record::new(settings),
            life: Life(environment.unix_micros),
            rng: rng.fork(),
        };
        this.record.disk = Incarnation(rng.next());
        if !settings.is_persistent() {
            // It is empty at every start. The replica finds out by itself if it has lost anything.
            this.settings.repairs = false;
            return Ok(this);
        }
        let (file, found) = Record::open(&this.disk)?;
        this.owner = Record::owner(found.as_ref(), settings);
        let latest = found.as_ref().map_or(Life::ZERO, Record::latest_start);
        let identity = Identity {
            cluster: this.owner,
            member: settings.id,
            fresh: settings.may_create.then_some(this.record.disk),
            // If the clock is behind, two copies of a directory must not count to the same number.
            unix_micros: Some(environment.unix_micros)
                .filter(|clock| *clock > latest.get())
                .unwrap_or_else(|| latest.get().saturating_add(1 + rng.below(1 << 20))),
        };
        let (own, life) = records(&mut this, identity)?;
        let mut files = Files::open(&this.disk, file, &identity, own, settings, environment)?;
        this.record = files.record(found, settings, (own, this.last()));
        files.restore_founders(&this.record)?;
        files.is_of_host = this.shared.is_some();
        files.unchanged = files.is_of_host.then(|| this.disk.clone());
        (this.life, this.files) = (life, Some(files));
        Ok(this)
    }

    /// Returns the id of the records in the shared journal, for a log of a host that writes to disk.
    pub fn stream(&self) -> Option<StreamId> {
        self.shared.as_ref().map(|shared| shared.stream)
    }

    /// Returns the records that a log of a host has found in the shared journal.
    pub fn shared_records(&self) -> &[(Mark, Bytes)] {
        self.shared.as_ref().map_or(&[], |shared| &shared.records)
    }

    /// Returns the last record, or zero.
    fn last(&self) -> Mark {
        let shared = self.shared_records().last();
        let own = self.recovery().map(|found| found.last);
        own.or(shared.map(|(mark, _)| *mark)).unwrap_or_default()
    }

    /// Returns the start number of this run.
    pub const fn life(&self) -> Life {
        self.life
    }

    /// Returns the disk id.
    pub const fn incarnation(&self) -> Incarnation {
        self.record.disk
    }

    pub(crate) fn history(&self) -> Option<crate::HistoryId> {
        self.record.history_id()
    }

    /// Returns what opening the journal has found. `None` if the member writes nothing to disk.
    pub fn recovery(&self) -> Option<&Recovery<D>> {
        self.journal.as_ref().map(|(_, recovery)| recovery)
    }

    /// Lets each batch fit into a record.
    fn limit_batches(&self, config: &mut ReplicaConfig) {
        if self.settings.is_persistent() {
            let record = self.settings.journal.record_bytes_max;
            config.batch_bytes_max = config.batch_bytes_max.min(record / 4);
        }
    }

    /// Restores the log and the replica. The id and the start number in `config` are replaced.
    pub fn recover<L: ReplicatedLog, S: StateMachine>(
        mut self,
        mut log: L::Config,
        mut config: ReplicaConfig,
        state: LoadedState<D, S>,
        now: Instant,
    ) -> Result<Recovered<D, L, S>, RecoveryError> {
        let id = self.settings.id;
        let is_wary = self.settings.is_wary();
        self.limit_repair(L::CAN_BE_REPAIRED)?;
        let configured = L::member_id(&mut log, id);
        if let Some(generation) = state.restored.generation() {
            L::set_generation(&mut log, generation);
        }
        let recorded = self.files.as_ref().and_then(|all| all.founders.founders());
        let has_history = recorded.is_some() && !self.record.is_blank();
        if self.settings.joins || (self.settings.has_seeds && has_history) {
            founders::join::<L>(id, &mut log, recorded, self.last() == Mark::ZERO);
        }
        let named = L::founders(&mut log, recorded);
        if configured != id || named.as_ref().is_some_and(|(named, _)| *named != id) {
            return Err(RecoveryError::OtherMember);
        }
        let surviving = self.surviving_log::<L>(&log)?;
        let (log, notes) = self.restore_log::<L, S>(log, &state, now)?;
        state::check(&log, state.restored.resumed())?;
        let durable = self.last();
        let is_used = durable.get() > self.record.initial_records();
        let mut founders = None;
        if let Some((_, given)) = named {
            founders = founders::confirm(id, self.files.as_mut(), &given, &log, is_used)?;
            founders::warn_of_minority(&self.settings, &given, &log.configuration().voters());
        }
        (config.id, config.life) = (id, self.life);
        self.limit_batches(&mut config);
        self.log_recovery(&state.snapshots);
        let mut replica = Replica::new(config, log, state.restored);
        self.configure(&mut replica);
        if self.settings.is_persistent() {
            replica.check_replay(notes);
        }
        let start = Start {
            settings: self.settings,
            life: self.life,
            at: now,
            founders,
            is_used,
            is_wary,
            elects: replica.log().elects(),
            largest_quorum: replica.log().largest_quorum(),
        };
        let mut admission = Admission::new(start, self.record, self.files, self.rng);
        replica.retain(now, admission.retention());
        if let Some((log, records)) = surviving {
            for record in &records {
                replica.salvage(record);
            }
            replica.take_back(log);
        }
        if admission.begin(View::of(&replica))?.has_founded {
            replica.found(now);
        }
        Ok(Recovered {
            replica,
            journal: self.journal.map(|(journal, _)| journal),
            durable,
            snapshots: state.snapshots,
            admission,
        })
    }

    /// Keeps a member from returning without its data, if its protocol would let it vote at once.
    fn limit_repair(&mut self, can_be_repaired: bool) -> Result<(), JournalError> {
        self.settings.repairs &= can_be_repaired;
        let files = self.files.as_ref();
        if !can_be_repaired && files.is_some_and(|files| files.run.is_repaired()) {
            let why = "this member has lost data, and its protocol cannot repair it: replace it by \
                       a member with a new id";
            return Err(JournalError::Config(why.to_owned()));
        }
        Ok(())
    }

    /// Switches on the rules that a replica has on a host with these settings.
    fn configure<L: ReplicatedLog, S: StateMachine>(&self, replica: &mut Replica<L, S>) {
        replica.split_batches();
        replica.catch_up_at_start();
        if let Some(quiet) = self.settings.rests_after {
            replica.rest_after(quiet);
        }
        if self.settings.has_catalog && !self.settings.is_persistent() {
            replica.forbid_empty_return();
        }
    }

    /// Restores the log from the journal, and returns it with the last notes there.
    ///
    /// Fails at the first record that cannot be read or decoded. Continuing without it could lose a
    /// vote or an acknowledged entry.
    fn restore_log<L: ReplicatedLog, S: StateMachine>(
        &self,
        log: L::Config,
        state: &LoadedState<D, S>,
        now: Instant,
    ) -> Result<(L, Option<ReplayNotes>), RecoveryError> {
        let mut failed = None;
        let mut notes = None;
        let decode = L::record_decoder(&log);
        let recorded = self.recovery().into_iter().flat_map(Recovery::records);
        let shared = self.shared.iter().flat_map(|shared| &shared.records);
        let mut records = recorded.chain(shared.cloned().map(Ok)).map_while(|record| {
            let decoded = record
                .map_err(RecoveryError::Journal)
                .and_then(|(mark, payload)| {
                    notes = ReplayNotes::in_record(&payload).or(notes);
                    let record = decode(payload);
                    Ok((
                        mark,
                        record.map_err(|source| RecoveryError::Record(mark, source))?,
                    ))
                });
            decoded.map_err(|error| failed = Some(error)).ok()
        });
        let memory = PersistedState {
            records: &mut records,
            durable: self.last(),
            snapshot: state.snapshots.newest(),
            configuration: state.restored.configuration().cloned(),
        };
        let restored = L::restore(log, now, memory);
        drop(records);
        match (failed, restored, &state.unread) {
            (Some(error), ..) => Err(error),
            // The next start may be able to read the snapshot that the log continues.
            (_, Err(RestoreError::MissingSnapshot { .. }), Some(error)) => {
                Err(error.clone().into())
            }
            (_, restored, _) => Ok((restored?, notes)),
        }
    }

    /// Reads the journal that a repair has set aside. Returns `None` if it does not show everything
    /// that the member had confirmed.
    fn surviving_log<L: ReplicatedLog>(
        &self,
        config: &L::Config,
    ) -> Result<Option<Surviving<L>>, JournalError> {
        let files = self.files.as_ref();
        if !files.is_some_and(|files| files.run.has_surviving_records()) {
            return Ok(None);
        }
        let records = match &self.shared {
            Some(shared) => shared.former.clone(),
            None => surviving_records(&self.disk)?,
        };
        let Some(records) = records else {
            return Ok(None);
        };
        let all = records.len();
        let decode = L::record_decoder(config);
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

    fn log_recovery(&self, snapshots: &SnapshotStore<D>) {
        let (life, last) = (self.life, self.last());
        let snapshot = snapshots.newest().map(|newest| newest.position.0);
        let Some(found) = self.recovery() else {
            if self.shared.is_some() {
                tracing::info!(%life, %last, snapshot, "recovered");
            } else {
                tracing::info!("started without a journal: all data is lost when this member ends");
            }
            return;
        };
        let first = found.first;
        tracing::info!(%life, is_new = found.is_new, %first, %last, snapshot, "recovered");
    }
}
