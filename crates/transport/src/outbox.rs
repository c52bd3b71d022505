//! Send queue of one lane to one peer, and the code that writes it.
//!
//! There are two locks, always taken in this order: `pipe` for writing, `queue` for the waiting frames. A sender holds
//! `queue` only while it encodes a frame, and merely tries to lock `pipe`. So it never waits for a write.
//!
//! `idle` in the queue is set while no task writes. A task that clears it must write the queue or wake the link task.
//! So no frame is left behind. Only the holder of `pipe` takes frames from the queue, so none is written twice.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use tokio::io::AsyncWrite;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::codec::HEADER_BYTES;
use crate::config::LaneLimits;
use crate::direct_delivery::DirectDelivery;
use crate::error::SendError;
use crate::faults::{Arrivals, Passage, Shaper};
use crate::frame::{ConnectionId, Frame, Lane};
use crate::segments::{Batch, Segments};
use crate::sync::lock;
use crate::wire::WriteHalf;

/// Maximum number of slices in one system call.
const SLICES_MAX: usize = 64;

/// Largest frame that [`Outbox::send`] writes itself, in bytes. A larger one would take too long.
const DIRECT_BYTES_MAX: usize = 32 * 1024;

#[derive(Debug)]
pub(crate) struct Outbox {
    lane: Lane,
    limits: LaneLimits,
    direct_gap: Duration,
    queue: Mutex<Queue>,
    pipe: Mutex<Pipe>,
    /// Set if the queue has a direct delivery. Otherwise this saves the lock.
    direct: AtomicBool,
    /// Copy of the queue's connection, readable without its lock.
    connection: AtomicU64,
    /// Notified when a frame is delayed, so that the link task sets its timer.
    pub(crate) shaped: Notify,
}

/// Task that writes a frame to an idle lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writer {
    /// The sender, or the link task.
    Any,
    /// The next caller of [`Outbox::flush`].
    Flush,
}

/// State of a send queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueueState {
    Down,
    Open,
    Stopped,
}

#[derive(Debug)]
struct Queue {
    state: QueueState,
    connection: ConnectionId,
    segments: Segments,
    shaper: Shaper<Frame>,
    idle: bool,
    last_send: Option<Instant>,
    link: Option<Waker>,
    direct_delivery: Option<Arc<DirectDelivery>>,
    tally: Tally,
}

/// Counters of one lane to one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) frames_waiting: usize,
    pub(crate) bytes_waiting: usize,
    pub(crate) frames_sent: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) frames_lost: u64,
    pub(crate) frames_faulted: u64,
}

#[derive(Default)]
struct Pipe {
    writer: Option<WriteHalf>,
    batch: Batch,
    failed: Option<io::Error>,
}

impl std::fmt::Debug for Pipe {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pipe")
            .field("batch", &self.batch)
            .finish_non_exhaustive()
    }
}

impl Queue {
    /// Appends a frame for the writer.
    fn pipe(&mut self, frame: &Frame) {
        self.segments.push(self.connection.version(), frame);
        if let Some(direct_delivery) = &self.direct_delivery {
            direct_delivery.on_piped();
        }
    }

    /// Appends credentials, past all limits and injected faults: later frames rely on them.
    fn pipe_credentials(&mut self, lane: Lane, bytes: &[u8]) {
        let version = self.connection.version();
        self.segments.push_credentials(version, lane, bytes);
        self.tally.bytes_waiting += HEADER_BYTES + bytes.len();
        if let Some(direct_delivery) = &self.direct_delivery {
            direct_delivery.on_piped();
        }
        self.idle = false;
        if let Some(link) = &self.link {
            link.wake_by_ref();
        }
    }
}

impl Outbox {
    pub(crate) fn new(lane: Lane, limits: LaneLimits, direct_gap: Duration) -> Self {
        let queue = Queue {
            state: QueueState::Down,
            connection: ConnectionId::default(),
            segments: Segments::default(),
            shaper: Shaper::default(),
            idle: true,
            last_send: None,
            link: None,
            direct_delivery: None,
            tally: Tally::default(),
        };
        Self {
            lane,
            limits,
            direct_gap,
            queue: Mutex::new(queue),
            pipe: Mutex::new(Pipe::default()),
            direct: AtomicBool::new(false),
            connection: AtomicU64::new(0),
            shaped: Notify::new(),
        }
    }

    /// Queues `frame`. Writes it at once if nothing is being written and the previous frame was not sent just before.
    ///
    /// Rejects it if it is meant for another connection than the present one.
    pub(crate) fn send(
        &self,
        frame: Frame,
        only: Option<ConnectionId>,
        passage: Passage,
        writer: Writer,
    ) -> Result<(), SendError> {
        let direct = passage == Passage::Free && self.direct.load(Ordering::Relaxed);
        if direct && self.deliver(&frame, only) {
            return Ok(());
        }
        let mut queue = lock(&self.queue);
        let bytes = HEADER_BYTES + frame.payload_len();
        if let Err(error) = self.admit(&queue, only, bytes) {
            queue.tally.frames_lost += 1;
            return Err(error);
        }
        if passage == Passage::Lost {
            queue.tally.frames_faulted += 1;
            return Ok(());
        }
        queue.tally.bytes_waiting += bytes;
        queue.tally.frames_waiting += 1;
        if passage != Passage::Free || !queue.shaper.is_empty() {
            queue.shaper.push(Instant::now(), passage, bytes, frame);
            drop(queue);
            self.shaped.notify_one();
            return Ok(());
        }
        queue.pipe(&frame);
        if !std::mem::take(&mut queue.idle) || writer == Writer::Flush {
            return Ok(());
        }
        let now = Instant::now();
        let last = queue.last_send.replace(now);
        let rested = last.is_none_or(|last| now.duration_since(last) >= self.direct_gap);
        let link = queue.link.clone();
        drop(queue);
        if !(rested && bytes <= DIRECT_BYTES_MAX && self.pump_here())
            && let Some(link) = link
        {
            link.wake();
        }
        Ok(())
    }

    /// Queues the new credentials of this member. Returns `false` if there is no connection.
    pub(crate) fn send_credentials(&self, bytes: &[u8]) -> bool {
        let mut queue = lock(&self.queue);
        let is_open = queue.state == QueueState::Open;
        if is_open {
            queue.pipe_credentials(self.lane, bytes);
        }
        is_open
    }

    /// Writes the queue on the caller's thread, even if the link task was woken for it.
    pub(crate) fn flush(&self) {
        let is_written = self.pump_here();
        // The task continues if the socket is full, and it ends if the queue has stopped.
        let queue = lock(&self.queue);
        if !(is_written && queue.state == QueueState::Open)
            && let Some(link) = &queue.link
        {
            link.wake_by_ref();
        }
    }

    /// Delivers `frame` directly to the receiver. Returns `false` if that is not possible at the moment.
    fn deliver(&self, frame: &Frame, only: Option<ConnectionId>) -> bool {
        let bytes = HEADER_BYTES + frame.payload_len();
        let queue = lock(&self.queue);
        let free = queue.shaper.is_empty() && self.admit(&queue, only, bytes).is_ok();
        let direct_delivery = queue
            .direct_delivery
            .clone()
            .filter(|direct_delivery| free && direct_delivery.is_clear());
        drop(queue);
        let handed = direct_delivery.is_some_and(|direct_delivery| direct_delivery.deliver(frame));
        if handed {
            let tally = &mut lock(&self.queue).tally;
            tally.frames_sent += 1;
            tally.bytes_sent += bytes as u64;
        }
        handed
    }

    fn admit(
        &self,
        queue: &Queue,
        only: Option<ConnectionId>,
        bytes: usize,
    ) -> Result<(), SendError> {
        let length = bytes - HEADER_BYTES;
        if length > self.limits.frame_bytes_max {
            return Err(SendError::TooLong {
                length,
                most: self.limits.frame_bytes_max,
            });
        }
        match queue.state {
            QueueState::Down => return Err(SendError::NotConnected),
            QueueState::Stopped => return Err(SendError::Stopped),
            QueueState::Open => {}
        }
        if only.is_some_and(|only| only != queue.connection) {
            return Err(SendError::NotConnected);
        }
        let waiting = queue.tally.bytes_waiting;
        let full = queue.tally.frames_waiting >= self.limits.outbox_frames_max
            || (waiting > 0 && waiting + bytes > self.limits.outbox_bytes_max);
        if full { Err(SendError::Full) } else { Ok(()) }
    }

    /// Writes the queue on the caller's task. Returns `false` if the link task has to continue.
    fn pump_here(&self) -> bool {
        let Ok(mut pipe) = self.pipe.try_lock() else {
            return false;
        };
        match self.poll_pump(&mut pipe, &mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(())) => true,
            Poll::Ready(Err(error)) => {
                pipe.failed = Some(error);
                false
            }
            Poll::Pending => false,
        }
    }

    /// Writes until the queue is empty. Then `idle` is set.
    fn poll_pump(&self, pipe: &mut Pipe, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(writer) = pipe.writer.as_mut() else {
            return Poll::Ready(Ok(()));
        };
        loop {
            if pipe.batch.is_empty() {
                // An encrypted connection may have taken more than its socket.
                ready!(Pin::new(&mut *writer).poll_flush(context))?;
                if !self.refill(&mut pipe.batch) {
                    return Poll::Ready(Ok(()));
                }
            }
            let writer = Pin::new(&mut *writer);
            let written = ready!(if let Some(slice) = pipe.batch.single() {
                writer.poll_write(context, slice)
            } else {
                let mut slices = [IoSlice::new(&[]); SLICES_MAX];
                let count = pipe.batch.fill(&mut slices);
                writer.poll_write_vectored(context, &slices[..count])
            })?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            let frames = pipe.batch.advance(written);
            self.settle(written, frames);
        }
    }

    fn refill(&self, batch: &mut Batch) -> bool {
        let mut queue = lock(&self.queue);
        queue.idle = queue.segments.is_empty();
        if !queue.idle {
            *batch = queue.segments.take(std::mem::take(batch));
        }
        !queue.idle
    }

    fn settle(&self, written: usize, frames: usize) {
        let tally = &mut lock(&self.queue).tally;
        tally.bytes_waiting -= written;
        tally.frames_waiting -= frames;
        tally.frames_sent += frames as u64;
        tally.bytes_sent += written as u64;
    }
}

/// Methods for the link task.
impl Outbox {
    /// Starts to accept frames for a new connection. `renewed` credentials go first.
    pub(crate) fn open(
        &self,
        writer: WriteHalf,
        version: u8,
        direct_delivery: Option<Arc<DirectDelivery>>,
        renewed: Option<&[u8]>,
    ) {
        let mut pipe = lock(&self.pipe);
        *pipe = Pipe {
            writer: Some(writer),
            ..Pipe::default()
        };
        let mut queue = lock(&self.queue);
        if queue.state == QueueState::Down {
            queue.state = QueueState::Open;
        }
        queue.connection = ConnectionId::new(version);
        self.connection.store(queue.connection.0, Ordering::Release);
        queue.idle = true;
        self.direct
            .store(direct_delivery.is_some(), Ordering::Relaxed);
        queue.direct_delivery = direct_delivery;
        if let Some(bytes) = renewed {
            queue.pipe_credentials(self.lane, bytes);
        }
    }

    /// Drops the waiting frames with their connection. Sending them again could deliver them twice.
    pub(crate) fn close(&self) {
        let mut pipe = lock(&self.pipe);
        *pipe = Pipe::default();
        let mut queue = lock(&self.queue);
        if queue.state == QueueState::Open {
            queue.state = QueueState::Down;
        }
        queue.segments = Segments::default();
        queue.shaper.clear();
        queue.idle = true;
        self.direct.store(false, Ordering::Relaxed);
        queue.direct_delivery = None;
        let tally = &mut queue.tally;
        tally.frames_lost += tally.frames_waiting as u64;
        tally.frames_waiting = 0;
        tally.bytes_waiting = 0;
    }

    /// Rejects new frames. Those that wait are still written.
    pub(crate) fn stop(&self) {
        let mut queue = lock(&self.queue);
        queue.state = QueueState::Stopped;
        if let Some(link) = &queue.link {
            link.wake_by_ref();
        }
    }

    /// Writes whenever there are frames. Ready after an error, or once stopped and empty.
    pub(crate) fn poll_run(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut pipe = lock(&self.pipe);
        {
            let mut queue = lock(&self.queue);
            let known = queue
                .link
                .as_ref()
                .is_some_and(|link| link.will_wake(context.waker()));
            if !known {
                queue.link = Some(context.waker().clone());
            }
        }
        if let Some(error) = pipe.failed.take() {
            return Poll::Ready(Err(error));
        }
        ready!(self.poll_pump(&mut pipe, context))?;
        let queue = lock(&self.queue);
        let drained = queue.idle && queue.shaper.is_empty();
        if queue.state == QueueState::Stopped && drained {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        }
    }

    /// Passes the delayed frames that are due to the writer. Returns the time of the next one.
    pub(crate) fn release(&self, arrivals: Arrivals) -> Option<Instant> {
        let mut queue = lock(&self.queue);
        while let Some(frame) = queue.shaper.pop(arrivals) {
            queue.pipe(&frame);
        }
        queue.shaper.next_at(arrivals)
    }

    pub(crate) fn has_shaped(&self) -> bool {
        !lock(&self.queue).shaper.is_empty()
    }

    /// Queues a keepalive if the lane is idle. The caller has to write it.
    pub(crate) fn beat(&self) {
        let mut queue = lock(&self.queue);
        if queue.idle {
            let version = queue.connection.version();
            queue.segments.push_beat(version, self.lane);
            queue.tally.bytes_waiting += HEADER_BYTES;
        }
    }

    /// Returns `true` if there is unwritten data.
    pub(crate) fn is_writing(&self) -> bool {
        !lock(&self.queue).idle
    }

    pub(crate) fn is_open(&self) -> bool {
        lock(&self.queue).state == QueueState::Open
    }

    /// Returns the last connection. What was known of the peer when it was opened is visible afterwards.
    pub(crate) fn connection(&self) -> ConnectionId {
        ConnectionId(self.connection.load(Ordering::Acquire))
    }

    pub(crate) fn tally(&self) -> Tally {
        lock(&self.queue).tally
    }

    /// Takes the write half, to close it in order.
    pub(crate) fn take_writer(&self) -> Option<WriteHalf> {
        lock(&self.pipe).writer.take()
    }
}
