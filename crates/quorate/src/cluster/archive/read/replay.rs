//! A state from a base and the pieces behind it.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::{Position, SnapshotMeta};
use quorate_journal::DiskFile;
use quorate_node::embedded::files::{invalid, read_up_to};
use quorate_node::embedded::pieces::{PIECE_BYTES, chunks_of};
use quorate_node::log::machines::Machines;
use quorate_node::runtime::any_disk::AnyFile;
use quorate_node::runtime::files;
use quorate_node::runtime::files::Reader;
use quorate_node::runtime::system::random;
use quorate_node::runtime::tasks::{boxed, spawn_blocking};
use quorate_replica::Restored;

use super::Offline;
use super::ahead::ReadAhead;
use super::history::History;
use crate::archive::batch::Batch;
use crate::archive::format::base::{Form, Head};
use crate::archive::format::name::Object;
use crate::archive::format::{Digest, OBJECT_BYTES, Verdict};
use crate::archive::{ArchiveError, Moment, Point, Result};
use crate::cluster::machine::{AnyMachine, Chunks};
use crate::cluster::restore;

const WAY_OUT: &str = "use the program that wrote the log, or `Archive::accept_other_results`";
/// Number of the last pieces whose digests are compared. A digest may take as long as a snapshot.
const COMPARED_PIECES: usize = 3;

type State = Restored<AnyMachine>;

pub(super) enum Failure {
    /// This base or piece cannot be used, for this reason.
    Damaged(Box<Object>, String),
    Other(ArchiveError),
}

impl Failure {
    fn at(object: Object) -> impl FnOnce(ArchiveError) -> Self {
        move |error| match error {
            ArchiveError::Damaged(why) => Self::Damaged(object.into(), why),
            error => Self::Other(error),
        }
    }
}

impl From<ArchiveError> for Failure {
    fn from(error: ArchiveError) -> Self {
        Self::Other(error)
    }
}

pub(super) struct Replay<'a> {
    pub(super) history: &'a History,
    pub(super) offline: &'a Offline,
    pub(super) batch: &'a Batch<'a>,
}

impl Replay<'_> {
    /// Returns the state at a moment, and its last entry. Only the first object may be a base.
    pub(super) async fn run(
        &self,
        path: &[Object],
        moment: Moment,
    ) -> Result<(Point, State), Failure> {
        let first = path[0];
        let mut state = self.load(first).await.map_err(Failure::at(first))?;
        let mut last = first.start();
        let pieces = &path[usize::from(!first.is_piece())..];
        let own_build = self
            .offline
            .kind(&self.history.listed.description.kind)?
            .constructors
            .build();
        let mut unconfirmed = None;
        let requests = pieces
            .iter()
            .map(|piece| self.history.request(self.batch.archive, *piece));
        let mut fetched = ReadAhead::new(self.batch.read_ahead_bytes(), requests);
        for (object, is_compared) in pieces.iter().zip(compared_pieces(pieces)) {
            let piece = fetched.next().await.map_err(Failure::at(*object))?;
            self.batch
                .on_object(&self.history.listed.description.name, object.bytes as usize);
            let mut piece = piece.starting_at(last.position.next());
            let is_cut = piece.end_at(moment);
            let has_commands = !piece.entries.runs.is_empty();
            let other_build = piece
                .head
                .build
                .take_if(|build| has_commands && Some(&*build) != own_build.as_ref());
            last = piece.last_behind(last);
            let digest = piece.head.digest.filter(|_| is_compared && !is_cut);
            let applied = spawn_blocking(move || state.followed_by(piece.entries.runs.into_iter()));
            let applied = applied.await.map_err(ArchiveError::from)?;
            let applied = applied.map_err(|halted| ArchiveError::State(halted.to_string()))?;
            let in_doubt = other_build.filter(|build| !applied.machine().agrees_with_build(build));
            unconfirmed = unconfirmed.or(in_doubt);
            let (checked, is_confirmed) = self.compare(applied, digest, last).await?;
            unconfirmed.take_if(|_| is_confirmed);
            state = checked;
            if is_cut {
                break;
            }
        }
        if let Some(build) = unconfirmed.filter(|_| !self.batch.archive.accepts_other_results) {
            let why =
                format!("{build} ran the last commands, and no digest confirms them: {WAY_OUT}");
            return Err(ArchiveError::State(why).into());
        }
        Ok((last, state))
    }

    /// Fails if a state differs from the log's. Returns `true` with it if it was compared.
    async fn compare(
        &self,
        state: State,
        stored: Option<Digest>,
        at: Point,
    ) -> Result<(State, bool)> {
        let Some(stored) = stored.filter(|_| !self.batch.archive.accepts_other_results) else {
            return Ok((state, false));
        };
        let compare = move || (stored.compare(&state), state);
        let (verdict, state) = spawn_blocking(compare).await?;
        match verdict {
            Verdict::Differs => Err(ArchiveError::State(format!(
                "this program builds another state than the log had at {at}: {WAY_OUT}"
            ))),
            verdict => Ok((state, verdict == Verdict::Equal)),
        }
    }

    /// Returns the state at the start of an object, which is a base or has the first entries.
    async fn load(&self, object: Object) -> Result<State> {
        let log = &self.history.listed.description;
        let factory = self.offline.factory(&log.kind, &log.name)?;
        if object.is_piece() {
            let empty = spawn_blocking(move || factory.empty()).await?;
            return empty
                .map(Restored::empty)
                .map_err(ArchiveError::at(&self.offline.dir));
        }
        let (head, download) = self.download(object).await?;
        let offline = self.offline.clone();
        let kind = log.kind.clone();
        let position = object.last.position;
        let read = move |chunks: Chunks<'_>| match head.form {
            Form::Replica(epoch) => {
                let meta = SnapshotMeta {
                    position,
                    epoch,
                    bytes: 0,
                    checksum: 0,
                };
                Restored::read_with(meta, chunks, &|chunks| factory.restore(chunks))
                    .map_err(|why| invalid(why.0))
            }
            Form::Machine { has_lengths } => {
                let mut chunks = chunks_of(chunks, has_lengths);
                restore::load(&offline.kinds.0[&kind], &factory, &mut chunks).map(Restored::empty)
            }
        };
        let state = spawn_blocking(move || download.read(read))
            .await?
            .map_err(|error| {
                ArchiveError::State(format!("cannot load the state at {}: {error}", object.last))
            })?;
        Ok(self.compare(state, head.digest, object.last).await?.0)
    }

    async fn download(&self, base: Object) -> Result<(Head, Download)> {
        let store = &self.batch.archive.store;
        let History { folder, listed, .. } = self.history;
        let mut parts = base.parts();
        let (head, first) = store
            .decode(&parts.next().unwrap_or(base).path(folder))
            .await?;
        self.batch.on_object(&listed.description.name, first.len());
        let path = self.offline.dir.join(format!("{:016x}.base", random()));
        let mut download = Download {
            first,
            rest: None,
            path,
        };
        let requests = parts.map(|part| {
            let store = store.clone();
            let path = part.path(folder);
            (
                OBJECT_BYTES.get_u64(),
                boxed(async move { store.get(&path).await }),
            )
        });
        let mut fetched = ReadAhead::new(self.batch.read_ahead_bytes(), requests);
        for _ in base.parts().skip(1) {
            let bytes = fetched.next().await?;
            self.batch.on_object(&listed.description.name, bytes.len());
            let appended = spawn_blocking(move || download.append(&bytes).map(|()| download));
            download = appended
                .await?
                .map_err(ArchiveError::at(&self.offline.dir))?;
        }
        Ok((head, download))
    }
}

/// Returns for each piece whether its digest is compared with the state behind it.
///
/// A piece may end within an earlier one, if the upload of a former leader has arrived late. Its
/// digest is that of a state which the replay has passed.
fn compared_pieces(pieces: &[Object]) -> Vec<bool> {
    let mut end = Position::ZERO;
    let reaches_end = |piece: &Object| {
        end = end.max(piece.last.position);
        piece.last.position == end
    };
    let mut compared: Vec<_> = pieces.iter().map(reaches_end).collect();
    let from_the_last = compared.iter_mut().rev().filter(|it| **it);
    for earlier in from_the_last.skip(COMPARED_PIECES) {
        *earlier = false;
    }
    compared
}

/// The snapshot in a base. All is checked before a machine sees any of it.
struct Download {
    first: Bytes,
    /// Temporary file with the other parts.
    rest: Option<AnyFile>,
    path: PathBuf,
}

impl Download {
    fn append(&mut self, part: &[u8]) -> io::Result<()> {
        let file = match self.rest.take() {
            Some(file) => file,
            None => create(&self.path)?,
        };
        let file = self.rest.insert(file);
        file.write_at(file.bytes()?, &[IoSlice::new(part)])?;
        // Much unwritten data would hold up the journals on this disk.
        file.sync()
    }

    fn read<T>(self, read: impl FnOnce(Chunks<'_>) -> io::Result<T>) -> io::Result<T> {
        let mut file = self
            .rest
            .as_ref()
            .map(|_| Reader::open(&self.path))
            .transpose()?;
        let mut failure = None;
        let rest = std::iter::from_fn(|| {
            let chunk = read_up_to(file.as_mut()?, PIECE_BYTES.get_u64());
            chunk.map_err(|error| failure = Some(error)).ok()
        });
        let chunks = [self.first.clone()].into_iter().chain(rest);
        let state = read(&mut chunks.take_while(|chunk| !chunk.is_empty()));
        // To the reader, a failed read looks like the end.
        failure.map_or(state, Err)
    }
}

fn create(path: &Path) -> io::Result<AnyFile> {
    path.parent().map_or(Ok(()), files::create_directory)?;
    files::create_alone(path)
}

impl Drop for Download {
    fn drop(&mut self) {
        if self.rest.take().is_some() {
            let _ = files::remove(&self.path);
        }
    }
}

#[test]
fn only_the_last_pieces_that_end_at_the_replayed_state_are_compared() {
    use crate::archive::format::name::{Content, Series};

    let at = |index| Point::new(Position(index), quorate_core::Timestamp::ZERO);
    let piece = |&(first, last): &_| Series::default().object(at(last), Content::Piece(at(first)));
    let compared =
        |ranges: &[(u64, u64)]| compared_pieces(&ranges.iter().map(piece).collect::<Vec<_>>());
    assert_eq!(
        compared(&[(1, 2), (3, 4), (5, 6), (7, 8)]),
        [false, true, true, true]
    );
    assert_eq!(
        compared(&[(1, 2), (1, 9), (3, 4), (5, 6), (7, 8)]),
        [true, true, false, false, false]
    );
    assert_eq!(compared(&[(1, 9), (3, 4), (5, 9)]), [true, false, true]);
}
