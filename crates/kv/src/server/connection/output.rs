//! Answers that wait for the socket.
//!
//! Many clients write a whole pipeline before they read the first answer. If the server stopped reading until then,
//! both sides would wait for each other. So answers wait here while further requests are read, up to a share of the
//! common budget for large requests.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::time::{Instant, sleep_until};

use super::budget::Budget;
use super::stream::Stream;

/// Size from which gathered answers are written to the socket, in bytes.
const FLUSH_BYTES: usize = 256 << 10;
/// Size of the answers that a connection may hold without using the budget, in bytes.
const FREE_BYTES: usize = 512 << 10;
/// Largest buffer that is kept for the next answers, in bytes.
const KEPT_BYTES: usize = 1 << 10;
/// Time for which a client may take no byte of its answers.
const WRITE_STALL_MAX: Duration = Duration::from_secs(60);

/// Answers that the client has not received yet.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// Buffer for the next answer.
    pub(crate) gathering: BytesMut,
    /// Earlier answers, in pieces that are large enough for a write.
    waiting: VecDeque<BytesMut>,
    waiting_bytes: usize,
    /// Bytes that this connection holds of the budget.
    charged: usize,
    /// `true` if encrypted answers wait for the socket.
    unflushed: bool,
    /// Time since which the socket has accepted nothing.
    stalled: Option<Instant>,
}

impl Output {
    pub(crate) fn is_empty(&self) -> bool {
        self.gathering.is_empty() && self.is_idle()
    }

    /// Returns `true` if no answer waits.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && !self.unflushed
    }

    /// Writes the gathered answers to the socket if they are large enough.
    pub(crate) fn on_answer(&mut self, stream: &mut Stream) -> io::Result<()> {
        if self.gathering.len() >= FLUSH_BYTES {
            self.send(stream)?;
        }
        Ok(())
    }

    /// Queues an encoded answer without copying it.
    pub(crate) fn push(&mut self, encoded: BytesMut) {
        for piece in [std::mem::take(&mut self.gathering), encoded] {
            self.waiting_bytes += piece.len();
            self.waiting.extend((!piece.is_empty()).then_some(piece));
        }
    }

    /// Writes as much as the socket accepts without waiting.
    pub(crate) fn send(&mut self, stream: &mut Stream) -> io::Result<()> {
        loop {
            // Answers that the socket takes at once never enter the queue.
            let is_direct = self.waiting.is_empty() && self.gathering.capacity() <= KEPT_BYTES;
            if !is_direct && (self.waiting.is_empty() || self.gathering.len() >= FLUSH_BYTES) {
                self.push(BytesMut::new());
            }
            let first = self.waiting.front_mut().unwrap_or(&mut self.gathering);
            if first.is_empty() {
                self.unflushed = !stream.flush()?;
                if self.unflushed {
                    self.stalled.get_or_insert_with(Instant::now);
                }
                return Ok(());
            }
            match stream.try_write(first) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) if is_direct => {
                    first.copy_within(count.., 0);
                    first.truncate(first.len() - count);
                    self.stalled = None;
                }
                Ok(count) => {
                    first.advance(count);
                    self.waiting_bytes -= count;
                    self.stalled = None;
                    if first.is_empty() {
                        self.waiting.pop_front();
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if is_direct {
                        self.push(BytesMut::new());
                    }
                    self.stalled.get_or_insert_with(Instant::now);
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until the socket accepts data. The caller then has to send.
    ///
    /// # Errors
    /// [`io::ErrorKind::TimedOut`] if the client has taken nothing for [`WRITE_STALL_MAX`].
    pub(crate) async fn writable(&mut self, stream: &Stream) -> io::Result<()> {
        let stalled = *self.stalled.get_or_insert_with(Instant::now);
        tokio::select! {
            biased;
            writable = stream.writable() => writable,
            () = sleep_until(stalled + WRITE_STALL_MAX) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Restarts the time limit, because the client has sent something and so is still there.
    pub(crate) fn excuse(&mut self) {
        self.stalled = None;
    }

    /// Returns `true` if the budget covers the waiting answers, so that further requests may be read. Returns what is
    /// not needed to the budget.
    pub(crate) fn charge(&mut self, budget: &Budget) -> bool {
        let bytes = self.waiting_bytes + self.gathering.len();
        let needed = bytes.saturating_sub(FREE_BYTES);
        if needed <= self.charged {
            budget.give(self.charged - needed);
            self.charged = needed;
            return true;
        }
        let covered = budget.take_most(needed - self.charged);
        if covered {
            self.charged = needed;
        }
        covered
    }

    /// Returns everything to the budget.
    pub(crate) fn end(&mut self, budget: &Budget) {
        budget.give(std::mem::take(&mut self.charged));
    }
}
