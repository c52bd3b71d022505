//! A copy of the state that a client fetches piece by piece, so that no message has to hold it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{RequestError, SnapshotSource};
use quorate_node::embedded::pieces::Pieces;
use quorate_node::log::retries::NO_ANSWER;
use quorate_node::runtime::lock;
use quorate_node::runtime::tasks::{spawn, spawn_blocking};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::timeout;

/// Time without a request after which the client counts as gone.
const IDLE_MAX: Duration = Duration::from_secs(20);

/// Request for the piece with this number.
type Wanted = (u64, oneshot::Sender<Result<Bytes, RequestError>>);

/// The export of one member, or of the stopped copies of a host. There is one at a time, because it may need as much memory as the state.
pub(crate) struct Exports {
    turn: Arc<Semaphore>,
    /// Id that the client has drawn, and the queue of the task that answers it.
    open: Mutex<Option<(u64, mpsc::Sender<Wanted>)>>,
}

/// An export that has yet to get its snapshot.
pub(crate) struct Turn {
    permit: OwnedSemaphorePermit,
    requests: mpsc::Receiver<Wanted>,
}

impl Exports {
    pub(crate) fn new() -> Self {
        Self {
            turn: Semaphore::new(1).into(),
            open: Mutex::default(),
        }
    }

    /// Begins an export, unless there is another. The client can end it from now on, because a
    /// request that was held up arrives together with its end.
    pub(crate) fn take_turn(&self, id: u64) -> Option<Turn> {
        let permit = Arc::clone(&self.turn).try_acquire_owned().ok()?;
        let (sender, requests) = mpsc::channel(1);
        *lock(&self.open) = Some((id, sender));
        Some(Turn { permit, requests })
    }

    pub(crate) fn open(turn: Turn, snapshot: Box<dyn SnapshotSource>, has_lengths: bool) {
        let Turn {
            permit,
            mut requests,
        } = turn;
        spawn(async move {
            let _permit = permit;
            let mut pieces = prepare(snapshot, has_lengths).await;
            let (mut count, mut last) = (0, Bytes::new());
            while let Ok(Some((number, answer))) = timeout(IDLE_MAX, requests.recv()).await {
                if number == count {
                    count += 1;
                    pieces = next_piece(pieces, &mut last).await;
                }
                // A client asks again for a piece whose answer it has missed.
                let piece = match &pieces {
                    Ok(_) if Some(number) == count.checked_sub(1) => Ok(last.clone()),
                    Ok(_) => Err(NO_ANSWER),
                    Err(error) => Err(*error),
                };
                let _ = answer.send(piece);
            }
            // Freeing a large snapshot takes long.
            let _ = spawn_blocking(move || drop(pieces)).await;
        });
    }

    /// Returns a piece, which is empty behind the last. The first has number zero.
    pub(crate) async fn piece(&self, id: u64, number: u64) -> Result<Bytes, RequestError> {
        let open = lock(&self.open).clone().filter(|(open, _)| *open == id);
        let (_, requests) = open.ok_or(NO_ANSWER)?;
        let (answer, piece) = oneshot::channel();
        requests
            .send((number, answer))
            .await
            .map_err(|_| NO_ANSWER)?;
        piece.await.unwrap_or(Err(NO_ANSWER))
    }

    pub(crate) fn close(&self, id: u64) {
        lock(&self.open).take_if(|(open, _)| *open == id);
    }
}

async fn prepare(
    snapshot: Box<dyn SnapshotSource>,
    has_lengths: bool,
) -> Result<Pieces, RequestError> {
    let prepared = spawn_blocking(move || Pieces::new(snapshot, has_lengths)).await;
    prepared
        .map_err(|_| RequestError::Stopped)?
        .map_err(|error| {
            tracing::error!(%error, "cannot copy the state for a client");
            if error.is_io() {
                RequestError::NoRoom
            } else {
                RequestError::UNDECODABLE
            }
        })
}

async fn next_piece(
    pieces: Result<Pieces, RequestError>,
    piece: &mut Bytes,
) -> Result<Pieces, RequestError> {
    let mut pieces = pieces?;
    let read = spawn_blocking(move || (pieces.next(), pieces)).await;
    let (next, pieces) = read.map_err(|_| RequestError::Stopped)?;
    *piece = next.unwrap_or_default();
    Ok(pieces)
}

#[cfg(test)]
#[tokio::test]
async fn a_piece_whose_answer_was_lost_comes_again_and_none_is_left_out() {
    let size = quorate_node::embedded::pieces::PIECE_BYTES.get();
    let state = Bytes::from([vec![1; size], vec![2; size]].concat());
    let exports = Exports::new();
    let turn = exports.take_turn(7).expect("it is the first");
    Exports::open(turn, Box::new(Some(state.clone())), false);
    for _ in 0..2 {
        assert!(exports.piece(7, 0).await == Ok(state.slice(..size)));
    }
    assert!(exports.piece(7, 2).await == Err(NO_ANSWER));
    assert!(exports.piece(7, 1).await == Ok(state.slice(size..)));
}

#[test]
fn export_can_be_ended_before_it_has_its_snapshot() {
    let exports = Exports::new();
    let turn = exports.take_turn(7).expect("it is the first");
    exports.close(7);
    assert!(turn.requests.is_closed());
}
