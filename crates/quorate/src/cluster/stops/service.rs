//! Requests about a stopped copy, which any host of the cluster may send, and their answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Batch, NodeId, Protocol, ReplayNotes, RequestError, SnapshotMeta, SnapshotSource, Timestamp,
    decode_command, encode_command, encode_record,
};
use quorate_journal::{SnapshotStore, inspect_remains};
use quorate_node::embedded::Program;
use quorate_node::log::retries::NO_ANSWER;
use quorate_node::offline::entries::read_entries;
use quorate_node::runtime::any_disk::AnyDisk;
use quorate_node::runtime::tasks::spawn_blocking_future;
use quorate_node::{Backup, HistoryId, Host};
use quorate_placement::{Catalog, CopyId, Log, LogId};
use quorate_switch::{SwitchableConfig, SwitchableLog};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::probe::{Probe, Wanted};
use super::tail::{Head, Tail};
use super::{Reach, Stops};
use crate::cluster::machine::{AnyMachine, AnySnapshot, Chunks};
use crate::cluster::typed::Typed;
use crate::cluster::view::RETRY_AFTER;
use crate::remote::export::Exports;
use crate::remote::messages::{Answer, Call, Target};

/// Longest wait for a fenced copy to end. One that hangs does not, and stores nothing either.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// Request about the copy of a log on one host. Each may be repeated. New ones go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Ask {
    /// Asks only for the answer that all requests get.
    Stops,
    Retry,
    /// Closes the copy for this replacement of its log.
    Fence(LogId),
    /// Begins an export of the copy's [`Tail`].
    Tail,
    /// Begins an export of one of its snapshots, with those that it continues.
    Snapshot(SnapshotMeta),
    /// Asks for the fingerprint of the host's program, which takes the place of the [`Reply`].
    Program,
    /// Begins an export of the last notes in its journal, which tell the results of its commands.
    Notes,
    /// Begins an export of the state in its memory, behind the log index of that as eight bytes.
    State,
}

/// Body of a [`Call::Stopped`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Request {
    /// Host that is meant. Another one may have its address by now.
    pub(super) host: NodeId,
    pub(super) target: Target,
    /// Id that the caller has drawn for an export.
    pub(super) export: u64,
    pub(super) ask: Ask,
}

/// Body of the answer: how far the copy has got, or the reason for a failure.
pub(super) type Reply = Result<Reach, String>;

/// The part of a host that answers for its copies, whether they run or not.
pub(in crate::cluster) struct StoppedCopies {
    id: NodeId,
    host: Host,
    pub(in crate::cluster) stops: Arc<Stops>,
    exports: Exports,
}

impl StoppedCopies {
    pub(in crate::cluster) fn new(id: NodeId, host: Host, stops: Arc<Stops>) -> Self {
        Self {
            id,
            host,
            stops,
            exports: Exports::new(),
        }
    }

    /// Answers a call that names no running log.
    pub(in crate::cluster) async fn call(
        &self,
        catalog: &Catalog,
        call: Call,
        body: &[u8],
    ) -> Answer {
        match call {
            Call::Piece { id, number } => Ok((0, self.exports.piece(id, number).await?)),
            Call::EndExport { id } => {
                self.exports.close(id);
                Ok((0, Bytes::new()))
            }
            Call::Stopped => {
                let request: Request = decode_command(body).ok_or(RequestError::UNDECODABLE)?;
                if request.ask == Ask::Program {
                    return Ok((0, encode_command(&self.stops.bans.program())));
                }
                Ok((0, encode_command(&self.answer(catalog, request).await?)))
            }
            _ => Err(RequestError::UNDECODABLE),
        }
    }

    async fn answer(&self, catalog: &Catalog, request: Request) -> Result<Reply, RequestError> {
        let target = request.target;
        let copy = CopyId::new(LogId::new(target.log), target.birth);
        let log = catalog
            .log_of(copy)
            .filter(|log| request.host == self.id && log.history == Some(target.history.get()));
        let log = log.ok_or(NO_ANSWER)?;
        let not_stored = |error| format!("it cannot write to its directory: {error}");
        let done = match request.ask {
            Ask::Stops | Ask::Program => Ok(()),
            Ask::Retry => self.stops.retry(copy).await.map_err(not_stored),
            Ask::Fence(replacement) => self.fence(copy, replacement).await.map_err(not_stored),
            Ask::Tail => {
                self.export(request.export, true, self.tail(copy, log))
                    .await?
            }
            Ask::Snapshot(meta) => {
                self.export(request.export, false, self.snapshot(copy, meta))
                    .await?
            }
            Ask::Notes => self.export(request.export, true, self.notes(copy)).await?,
            Ask::State => self.export(request.export, false, self.state(copy)).await?,
        };
        Ok(done.map(|()| self.stops.of_copy(copy)))
    }

    async fn fence(&self, copy: CopyId, replacement: LogId) -> std::io::Result<()> {
        self.stops.fence(copy, replacement).await?;
        if let Some(node) = self.host.get::<AnyMachine>(&Typed::name(copy)) {
            let ended = async {
                // Any request lets an idle event loop see that its machine has halted.
                let _ = node.peers().await;
                node.stopped().await
            };
            let _ = timeout(END_TIMEOUT, ended).await;
        }
        Ok(())
    }

    async fn export(
        &self,
        id: u64,
        has_lengths: bool,
        read: impl Future<Output = Result<Box<dyn SnapshotSource>, String>>,
    ) -> Result<Result<(), String>, RequestError> {
        let retry_after = RETRY_AFTER;
        let turn = self.exports.take_turn(id);
        let turn = turn.ok_or(RequestError::Overloaded { retry_after })?;
        Ok(read
            .await
            .map(|source| Exports::open(turn, source, has_lengths)))
    }

    async fn tail(&self, copy: CopyId, log: &Log) -> Result<Box<dyn SnapshotSource>, String> {
        let name = Typed::name(copy);
        let dir = self.host.dir().join(&name);
        let first_policy = log.opening_policy();
        let config = SwitchableConfig::for_reading(first_policy, &log.founders);
        let read = self.host.read_files(&name, move |disk, records| {
            let probe = Probe::factory(Wanted::new());
            let load = move |chunks: Chunks<'_>| probe.restore(chunks);
            read_entries::<SwitchableLog, _>(&dir, &disk, &records, config, &load)
        });
        let stored = read.await.map_err(|error| error.to_string())?;
        if stored.history.id() != log.history.map(HistoryId::new) {
            return Err("its copy is empty, or of another history".to_owned());
        }
        let generation = stored.generation.as_ref();
        let policy = generation.map_or(first_policy, |generation| generation.policy);
        let head = Head {
            snapshot: stored.snapshot,
            generation: generation.map_or(0, |generation| generation.number),
            has_ballots: policy.protocol == Protocol::Paxos,
            is_whole: stored.history.is_whole(std::iter::empty()),
            runs: stored.runs.len(),
        };
        let runs = stored.runs;
        Ok(Box::new(Tail { head, runs }.into_stream()))
    }

    async fn notes(&self, copy: CopyId) -> Result<Box<dyn SnapshotSource>, String> {
        let name = Typed::name(copy);
        let read = self.host.read_files(&name, |_, records| {
            let mut last_first = records.iter().rev();
            Ok(last_first.find_map(|(_, record)| ReplayNotes::in_record(record)))
        });
        let notes = read.await.map_err(|error| error.to_string())?;
        let record = encode_record(&Batch::noop(Timestamp::ZERO), notes);
        Ok(Box::new(Some(record.to_bytes())))
    }

    async fn state(&self, copy: CopyId) -> Result<Box<dyn SnapshotSource>, String> {
        let node = self.host.get::<AnyMachine>(&Typed::name(copy));
        let node = node.ok_or("its copy does not run")?;
        // The call encodes the whole state.
        let backup = spawn_blocking_future(node.backup()).await;
        let backup = backup.map_err(|error| error.to_string())?;
        let backup = backup.map_err(|error| format!("it cannot copy its state: {error}"))?;
        let position = Some(Bytes::copy_from_slice(
            &backup.position().get().to_le_bytes(),
        ));
        Ok(Box::new(LiveState { position, backup }))
    }

    async fn snapshot(
        &self,
        copy: CopyId,
        meta: SnapshotMeta,
    ) -> Result<Box<dyn SnapshotSource>, String> {
        let name = Typed::name(copy);
        let open = self.host.read_files(&name, |disk, _| {
            let cluster = inspect_remains(disk.clone())?.cluster;
            Ok(SnapshotStore::read_only(disk, cluster)?.0)
        });
        Ok(Box::new(StoredSnapshot {
            store: open.await.map_err(|error| error.to_string())?,
            meta,
            offset: 0,
        }))
    }
}

/// The export of [`Ask::State`].
struct LiveState {
    position: Option<Bytes>,
    backup: Backup<AnySnapshot>,
}

impl SnapshotSource for LiveState {
    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        let position = self.position.take();
        position.or_else(|| self.backup.next_chunk(bytes_max))
    }
}

/// Bytes of a snapshot, as a member that is behind gets them.
struct StoredSnapshot {
    store: SnapshotStore<AnyDisk>,
    meta: SnapshotMeta,
    offset: u64,
}

impl SnapshotSource for StoredSnapshot {
    /// Ends early if a read fails. The receiver knows the length.
    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        if self.offset >= self.meta.bytes {
            return None;
        }
        let chunk = self.store.read_chunk(&self.meta, self.offset, bytes_max);
        let chunk = chunk.inspect_err(|error| tracing::error!(%error, "cannot read a snapshot"));
        let chunk = chunk.ok().filter(|chunk| !chunk.is_empty())?;
        self.offset += chunk.len() as u64;
        Some(chunk)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Epoch, Position};

    use super::*;
    use crate::cluster::stops::Stop;

    /// Hosts of all later releases must read these.
    #[test]
    fn requests_and_replies_have_these_bytes() {
        let meta = SnapshotMeta {
            position: Position(7),
            epoch: Epoch::default(),
            bytes: 8,
            checksum: 9,
        };
        let asks: [(Ask, &[u8]); 8] = [
            (Ask::Program, b"\x05"),
            (Ask::Stops, b"\0"),
            (Ask::Retry, b"\x01"),
            (Ask::Fence(LogId::new(6)), b"\x02\x06"),
            (Ask::Tail, b"\x03"),
            (Ask::Snapshot(meta), b"\x04\x07\0\0\x08\x09"),
            (Ask::Notes, b"\x06"),
            (Ask::State, b"\x07"),
        ];
        for (ask, golden) in asks {
            let target = Target {
                log: 2,
                birth: 3,
                history: HistoryId::new(4),
            };
            let request = Request {
                host: NodeId(1),
                target,
                export: 5,
                ask,
            };
            assert_eq!(
                encode_command(&request),
                [b"\x01\x02\x03\x04\x05", golden].concat()
            );
        }
        let stop = Stop {
            position: Position(7),
            reason: "a".to_owned(),
            is_running: true,
        };
        let reach = Reach {
            applied: Position(6),
            stops: vec![stop],
        };
        let replies: [Reply; 2] = [Ok(reach), Err("b".to_owned())];
        assert_eq!(
            encode_command(&replies),
            &b"\0\x06\x01\x07\x01a\x01\x01\x01b"[..]
        );
    }
}
