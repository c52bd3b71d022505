//! The copies of a stopped log, as another host asks for them and reads them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::snapshot_format::{EntryPage, EntryStamp};
use quorate_core::{
    Committed, Epoch, NodeId, Position, ReplayNotes, RequestError, SnapshotMeta, decode_command,
    encode_command,
};
use quorate_node::embedded::files::{BackupFile, invalid};
use quorate_node::embedded::pieces::chunks_of;
use quorate_node::log::machines::Machines;
use quorate_node::runtime::files;
use quorate_node::runtime::system::random;
use quorate_node::runtime::tasks::spawn_blocking;
use quorate_placement::{CopyId, Health, HostState, Log};
use quorate_replica::Restored;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Stop;
use super::service::{Ask, Reply, Request};
use super::tail::{self, Tail};
use crate::cluster::factory::Factory;
use crate::cluster::machine::AnyMachine;
use crate::cluster::restore::RESTORING;
use crate::cluster::view::{RETRY_AFTER, target_of};
use crate::cluster::{Cluster, ClusterError, backup};
use crate::remote::download::Download;
use crate::remote::hosts::OneHost;
use crate::remote::messages::{Call, Target};

/// Kind in the head of the file that holds a downloaded snapshot.
const SNAPSHOT: &str = "snapshot of a stopped copy";
const OLDER_HOST: &str = "does not know this call: update Quorate there";
/// Time in which a host has to read the files of a copy. Its disk may hang.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Time in which a host has to take a request that the call can do without.
const TELL_TIMEOUT: Duration = Duration::from_secs(3);

/// Progress of the copies of a log.
#[derive(Default)]
pub(super) struct Reaches {
    /// Index up to which any of them has applied all commands.
    pub(super) applied: Position,
    /// The commands at which they stand still, with their hosts.
    pub(super) stops: Vec<(NodeId, Stop)>,
}

/// A log and the hosts that may have copies of it.
pub(super) struct Copies<'a> {
    cluster: &'a Cluster,
    pub(super) id: CopyId,
    pub(super) log: Arc<Log>,
    target: Target,
    /// This host comes last, if it is among them.
    hosts: Vec<(NodeId, OneHost)>,
    /// Those that are silent, although no operator has given them up.
    pub(super) missing: Vec<NodeId>,
    /// The hosts that are heard, and have no copy.
    others: Vec<(NodeId, OneHost)>,
}

/// A snapshot and the entries behind it, with all that was committed.
pub(super) struct Remains {
    base: Option<Base>,
    entries: Vec<Committed>,
    /// Results that the commands have had on the copy of the snapshot.
    notes: Option<ReplayNotes>,
}

/// State that the entries continue.
pub(super) struct Base {
    meta: SnapshotMeta,
    file: Temporary,
    /// `true` if it comes from the memory of a copy, so that `meta` has only its log index.
    is_live: bool,
}

/// File that is deleted with this value.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        // Otherwise the next start deletes it.
        let _ = files::remove(&self.0);
    }
}

impl<'a> Copies<'a> {
    /// Finds the hosts of the log `name`: each one that the catalog gives a copy, voter or not.
    pub(super) async fn find(
        cluster: &'a Cluster,
        name: &str,
        health: &Health,
    ) -> Result<Self, ClusterError> {
        let (catalog, id) = cluster.look_up_in_catalog(name, cluster.deadline()).await?;
        let id = id.ok_or_else(|| ClusterError::NotFound(name.to_owned()))?;
        let log = Arc::clone(&catalog.logs[&id]);
        let target = target_of(id, &log)
            .ok_or_else(|| ClusterError::Refused(format!("log {name:?} has not served yet")))?;
        let found = cluster.0.front.locate(&catalog, None);
        let found = found.ok_or(ClusterError::Stopped)?;
        let mut hosts = Vec::new();
        let mut missing = Vec::new();
        let mut others = Vec::new();
        for (host, entry) in catalog.members() {
            let is_heard = health
                .hosts
                .iter()
                .any(|one| one.id == host && one.is_heard);
            match cluster.0.logs.hosts.one(&found, host).filter(|_| is_heard) {
                way if !catalog.is_on(&log, host) => others.extend(way.map(|way| (host, way))),
                Some(way) => hosts.push((host, way)),
                // A drain is the operator's word that a silent host is dead.
                None if entry.state != HostState::Active => {}
                None => missing.push(host),
            }
        }
        hosts.sort_by_key(|(host, _)| *host == cluster.id());
        Ok(Self {
            cluster,
            id: CopyId::new(id, log.birth),
            log,
            target,
            hosts,
            missing,
            others,
        })
    }

    /// Returns `true` if each of its hosts is one of `earlier`.
    pub(super) fn are_among(&self, earlier: &Self) -> bool {
        let was_asked = |host| earlier.hosts.iter().any(|(known, _)| *known == host);
        self.hosts.iter().all(|(host, _)| was_asked(*host))
    }

    /// Sends all hosts a request that takes little time.
    pub(super) async fn ask_all(&self, ask: Ask) -> Result<Reaches, ClusterError> {
        let until = self.cluster.deadline();
        let asked = self.hosts.iter().map(|(host, way)| async move {
            let answer = timeout_at(until, self.ask::<Reply>(*host, way, ask)).await;
            let (reply, _) = answer.map_err(|_| unanswered(*host))??;
            let reach = reply.map_err(|why| refused_by(*host, &why))?;
            Ok::<_, ClusterError>((*host, reach))
        });
        let mut all = Reaches::default();
        for answer in join_all(asked).await {
            let (host, reach) = answer?;
            all.applied = all.applied.max(reach.applied);
            all.stops
                .extend(reach.stops.into_iter().map(|stop| (host, stop)));
        }
        Ok(all)
    }

    /// Sends a request to each host of the cluster that is heard, and only warns of failures. A host
    /// of 0.1.5 may not know the request.
    pub(super) async fn tell_cluster(&self, ask: Ask) {
        let hosts = self.hosts.iter().chain(&self.others);
        let told = hosts.map(|(host, way)| async move {
            let answer = timeout(TELL_TIMEOUT, self.ask::<Reply>(*host, way, ask)).await;
            if !matches!(answer, Ok(Ok((Ok(_), _)))) {
                let log = &self.log.name;
                tracing::warn!(?log, %host, "a host has not confirmed the retry of a log");
            }
        });
        join_all(told).await;
    }

    /// Returns the fingerprints of the programs that answer. Hosts may have builds of their own.
    pub(super) async fn programs(&self) -> BTreeSet<u64> {
        let hosts = self.hosts.iter().chain(&self.others);
        let asked = hosts.map(|(host, way)| async move {
            let answer = timeout(TELL_TIMEOUT, self.ask::<u64>(*host, way, Ask::Program));
            Some(answer.await.ok()?.ok()?.0)
        });
        let own = self.cluster.0.front.stopped.stops.bans.program();
        let told = join_all(asked).await.into_iter().flatten();
        told.chain([own]).collect()
    }

    /// Repeats a request until the host takes it. Returns its reply, and the id of its export.
    async fn ask<T: DeserializeOwned>(
        &self,
        host: NodeId,
        way: &OneHost,
        ask: Ask,
    ) -> Result<(T, u64), ClusterError> {
        let until = self.cluster.deadline();
        loop {
            let request = Request {
                host,
                target: self.target,
                export: random(),
                ask,
            };
            let answer = way.call(Call::Stopped, encode_command(&request)).await;
            match answer.map(|(_, reply)| decode_command(&reply)) {
                Ok(Some(reply)) => return Ok((reply, request.export)),
                Ok(None) | Err(RequestError::UNDECODABLE) => {
                    let why = format!("host {host} {OLDER_HOST}");
                    return Err(ClusterError::Refused(why));
                }
                Err(_) if Instant::now() < until => sleep(RETRY_AFTER).await,
                Err(_) => return Err(unanswered(host)),
            }
        }
    }

    /// Begins an export. The inner error is the reason for which the host cannot read its copy.
    async fn download(
        &self,
        place: usize,
        ask: Ask,
    ) -> Result<Result<Download, String>, ClusterError> {
        let (host, way) = &self.hosts[place];
        let asked = timeout(READ_TIMEOUT, self.ask::<Reply>(*host, way, ask)).await;
        let (reply, export) = asked.map_err(|_| unanswered(*host))??;
        Ok(reply.map(|_| way.download(export)))
    }

    async fn tail(&self, place: usize) -> Result<Result<Tail, String>, ClusterError> {
        let host = self.hosts[place].0;
        let mut download = match self.download(place, Ask::Tail).await? {
            Ok(download) => download,
            Err(why) => return Ok(Err(why)),
        };
        let mut pieces = Vec::new();
        while let Some(piece) = download.next().await.map_err(|_| unanswered(host))? {
            pieces.push(piece);
        }
        let tail = Tail::decode(chunks_of(pieces.into_iter(), true));
        tail.map(Ok).ok_or_else(|| unanswered(host))
    }

    /// Returns the last notes of a copy. A host with an older release has none.
    async fn notes(&self, place: usize) -> Result<Option<ReplayNotes>, ClusterError> {
        let host = self.hosts[place].0;
        let mut download = match self.download(place, Ask::Notes).await {
            Err(ClusterError::Refused(why)) if why.ends_with(OLDER_HOST) => return Ok(None),
            download => download?.map_err(|why| refused_by(host, &why))?,
        };
        let mut pieces = Vec::new();
        while let Some(piece) = download.next().await.map_err(|_| unanswered(host))? {
            pieces.push(piece);
        }
        let record = chunks_of(pieces.into_iter(), true).next();
        Ok(ReplayNotes::in_record(
            &record.ok_or_else(|| unanswered(host))?,
        ))
    }

    /// Downloads the state that the copy on `host` has in its memory.
    pub(super) async fn state_of(&self, host: NodeId) -> Result<Base, ClusterError> {
        let place = self.hosts.iter().position(|(known, _)| *known == host);
        let place = place.ok_or_else(|| refused_by(host, "it has no copy of this log"))?;
        let file = self.store(place, Ask::State, Position::ZERO).await?;
        let path = file.0.clone();
        let read = move || {
            BackupFile::read_chunks(&path, SNAPSHOT, |chunks| {
                let first = chunks.next().and_then(|chunk| chunk.first_chunk().copied());
                chunks.for_each(drop);
                first
                    .map(u64::from_le_bytes)
                    .ok_or_else(|| invalid("it has ended early"))
            })
        };
        let read = spawn_blocking(read)
            .await
            .map_err(|_| ClusterError::Stopped)?;
        let (_, position) = read.map_err(|source| ClusterError::Backup {
            path: file.0.clone(),
            source,
        })?;
        let meta = SnapshotMeta {
            position: Position(position),
            epoch: Epoch::default(),
            bytes: 0,
            checksum: 0,
        };
        let is_live = true;
        Ok(Base {
            meta,
            file,
            is_live,
        })
    }

    /// Reads the entries of all copies, and the snapshot that the chosen ones continue. A `state`
    /// takes the place of that snapshot.
    pub(super) async fn read(&self, state: Option<Base>) -> Result<Remains, ClusterError> {
        let mut places = Vec::new();
        let mut tails = Vec::new();
        let mut whole = 0;
        let mut faults = Vec::new();
        let all = join_all((0..self.hosts.len()).map(|place| self.tail(place))).await;
        for (place, tail) in all.into_iter().enumerate() {
            let host = self.hosts[place].0;
            match tail? {
                Ok(tail) => {
                    whole += usize::from(tail.head.is_whole && self.log.hosts.contains(&host));
                    places.push(place);
                    tails.push(tail);
                }
                Err(why) => {
                    tracing::warn!(log = ?self.log.name, %host, "a copy cannot be read: {why}");
                    faults.push(format!(" (host {host}: {why})"));
                }
            }
        }
        let voters = self.log.hosts.len();
        let faults = faults.concat();
        let Some((chosen, entries)) = tail::choose(&tails).filter(|_| 2 * whole > voters) else {
            return Err(ClusterError::Refused(format!(
                "only {whole} of the {voters} copies have all their data{faults}, so acknowledged \
                 writes could be lost: start the others, or rescue the log"
            )));
        };
        let snapshot = tails[chosen].head.snapshot;
        if let Some(state) = state {
            return Remains::behind(state, snapshot, entries);
        }
        let base = match snapshot {
            Some(meta) => Some(Base {
                meta,
                file: self
                    .store(places[chosen], Ask::Snapshot(meta), meta.position)
                    .await?,
                is_live: false,
            }),
            None => None,
        };
        let notes = self.notes(places[chosen]).await?;
        Ok(Remains {
            base,
            entries,
            notes,
        })
    }

    /// Downloads an export to a file.
    async fn store(
        &self,
        place: usize,
        ask: Ask,
        position: Position,
    ) -> Result<Temporary, ClusterError> {
        let host = self.hosts[place].0;
        let dir = self.cluster.0.host.dir().join(RESTORING);
        let file = Temporary(dir.join(format!("{:016x}.download", random())));
        let path = file.0.clone();
        let created = spawn_blocking(move || files::create_directory(&dir)).await;
        let created = created.map_err(|_| ClusterError::Stopped)?;
        created.map_err(|source| ClusterError::Backup { path, source })?;
        let download = self.download(place, ask).await?;
        let download = download.map_err(|why| refused_by(host, &why))?;
        let head = BackupFile {
            kind: SNAPSHOT.to_owned(),
            position,
            has_lengths: false,
            log: None,
        };
        let call = Arc::new(());
        match backup::write(download, head, &file.0, Arc::downgrade(&call)).await {
            Ok(_) => Ok(file),
            Err(ClusterError::Log(_)) => Err(unanswered(host)),
            Err(error) => Err(error),
        }
    }
}

fn refused_by(host: NodeId, why: &str) -> ClusterError {
    ClusterError::Refused(format!("host {host}: {why}"))
}

fn unanswered(host: NodeId) -> ClusterError {
    ClusterError::Refused(format!(
        "host {host} has not answered for its copy: check its links and its disk, or stop and \
         drain it. Then call again"
    ))
}

impl Remains {
    /// Returns the `state` of a copy with those of the `entries` that it lacks. They follow `snapshot`.
    fn behind(
        state: Base,
        snapshot: Option<SnapshotMeta>,
        entries: Vec<Committed>,
    ) -> Result<Self, ClusterError> {
        let applied = state.meta.position;
        if snapshot.is_some_and(|snapshot| snapshot.position > applied) {
            let why = "that copy is too far behind the others: let it catch up, and call again";
            return Err(ClusterError::Refused(why.to_owned()));
        }
        let page = EntryPage {
            before: EntryStamp::default(),
            runs: entries,
        };
        Ok(Self {
            base: Some(state),
            entries: page.starting_at(applied.next()).runs,
            notes: None,
        })
    }

    /// Returns the state after all entries, and the last index in it. Blocks.
    pub(super) fn build(
        self,
        factory: &Factory,
    ) -> Result<(Position, Restored<AnyMachine>), String> {
        let base = match &self.base {
            Some(Base {
                meta,
                file,
                is_live,
            }) => BackupFile::read_chunks(&file.0, SNAPSHOT, |chunks| {
                let mut bytes = 0;
                let skipped = if *is_live { size_of::<u64>() } else { 0 };
                let first = chunks.next().map(|first| first.slice(skipped..));
                let chunks = first.into_iter().chain(chunks);
                let mut chunks = chunks.inspect(|chunk| bytes += chunk.len() as u64);
                let state =
                    Restored::read_with(*meta, &mut chunks, &|chunks| factory.restore(chunks));
                // A machine cannot tell whether its last chunks are missing.
                state.map_err(|why| invalid(why.0)).and_then(|state| {
                    let is_complete = *is_live || bytes == meta.bytes;
                    is_complete
                        .then_some(state)
                        .ok_or_else(|| invalid("it has ended early"))
                })
            })
            .map(|(_, state)| state),
            None => factory.empty().map(Restored::empty),
        };
        let base = base.map_err(|error| format!("its snapshot cannot be loaded: {error}"))?;
        let replayed = base.replay_checked(self.entries.into_iter(), self.notes);
        let ((position, _), state) = replayed.map_err(|halted| halted.to_string())?;
        Ok((position, state))
    }
}
