//! A single connection with frames in both directions, for clients that are no members.
//!
//! It has the frames and keepalives of the connections between members, but no handshake, and nobody
//! dials again.

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_util::codec::Decoder;

use crate::codec::{Arrived, FrameDecoder, beat, payload_header};
use crate::frame::{Frame, Lane};
use crate::wire::{ReadHalf, WriteHalf};

/// Version in the header of each frame. Members use none with the highest bit.
const VERSION: u8 = 0x81;
/// Time without a frame after which a keepalive is sent.
const BEAT_EVERY: Duration = Duration::from_secs(1);
/// Time after which a connection ends if nothing arrives, or it takes no data.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Bytes that are read or written at once.
const CHUNK_BYTES: usize = 16 << 10;

/// Error of a side without TLS that meets a side with it.
const NEEDS_TLS: &str = "the other side uses TLS, so this side needs a key or a certificate";

/// Function that returns the head and the bodies of an item. It may encode the head in the empty
/// vector that it is given.
type Parts<T> = for<'a> fn(&'a T, &'a mut Vec<u8>) -> (&'a [u8], &'a [Bytes]);

/// Receiving half of a [`channel`].
pub struct ChannelReader {
    stream: ReadHalf,
    decoder: FrameDecoder,
    buffer: BytesMut,
}

/// Sending half of a [`channel`].
pub struct ChannelWriter {
    stream: WriteHalf,
    /// Bytes for the next write, at most [`CHUNK_BYTES`].
    buffer: Vec<u8>,
}

/// Frames `stream` in both directions. Payloads of more than `bytes_max` bytes are not received.
///
/// Both sides send a keepalive every second, and give up after ten seconds without progress.
pub fn channel<S>(stream: S, bytes_max: u32) -> (ChannelReader, ChannelWriter)
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (read, write) = split(stream);
    let reader = ChannelReader {
        stream: Box::new(read),
        decoder: FrameDecoder::new(VERSION, Lane::Bulk, bytes_max),
        buffer: BytesMut::new(),
    };
    let writer = ChannelWriter {
        stream: Box::new(write),
        buffer: Vec::new(),
    };
    (reader, writer)
}

impl ChannelReader {
    /// Returns the next payload. Nothing is lost if the future is dropped.
    ///
    /// # Errors
    /// If the connection has ended. [`ErrorKind::InvalidData`] if the other side sends no valid frame.
    pub async fn recv(&mut self) -> io::Result<Bytes> {
        self.recv_noting(&|| ()).await
    }

    /// Does the same, and calls `on_heard` whenever bytes arrive, also those of a keepalive.
    #[doc(hidden)]
    pub async fn recv_noting(&mut self, on_heard: &(dyn Fn() + Sync)) -> io::Result<Bytes> {
        let invalid = |why: String| io::Error::new(ErrorKind::InvalidData, why);
        loop {
            // The type and version of a TLS record, in place of a length of less than 1 GiB.
            let is_tls = matches!(self.buffer[..], [20..=23, 3, 1..=4, ..]);
            let ended = match self.decoder.decode(&mut self.buffer) {
                Ok(Some(Arrived::Payload(payload))) => return Ok(payload),
                Ok(Some(Arrived::Beat)) => continue,
                Ok(None) => {
                    self.buffer.reserve(CHUNK_BYTES);
                    match in_time(self.stream.read_buf(&mut self.buffer)).await {
                        Ok(0) => ErrorKind::UnexpectedEof.into(),
                        Ok(_) => {
                            on_heard();
                            continue;
                        }
                        Err(error) => error,
                    }
                }
                Err(error) => invalid(format!("the other side sends no valid frame: {error}")),
            };
            if is_tls && !self.decoder.is_inside() {
                return Err(invalid(NEEDS_TLS.to_owned()));
            }
            return Err(ended);
        }
    }
}

impl ChannelWriter {
    /// Sends the frames of `queue` until it is closed. Each item is dropped once it is written, and
    /// must be smaller than 4 GiB.
    ///
    /// # Errors
    /// If the connection has ended.
    pub async fn send_all<F: AsRef<Frame>>(self, queue: mpsc::Receiver<F>) -> io::Result<()> {
        self.send_parts(queue, |item, _| {
            let frame = item.as_ref();
            (&frame.head, &frame.bodies)
        })
        .await
    }

    /// Does the same for any items.
    #[doc(hidden)]
    pub async fn send_parts<T>(
        mut self,
        mut queue: mpsc::Receiver<T>,
        parts: Parts<T>,
    ) -> io::Result<()> {
        let mut scratch = Vec::new();
        // The first keepalive tells a side that expects TLS that there is none.
        self.write(&beat(VERSION, Lane::Bulk)).await?;
        loop {
            self.flush().await?;
            let mut next = match timeout(BEAT_EVERY, queue.recv()).await {
                Ok(Some(item)) => Some(item),
                Ok(None) => return in_time(self.stream.shutdown()).await,
                Err(_) => {
                    self.write(&beat(VERSION, Lane::Bulk)).await?;
                    continue;
                }
            };
            // Tokio runs a woken task next, so each frame would get a system call of its own.
            yield_now().await;
            while let Some(item) = next {
                scratch.clear();
                let (head, bodies) = parts(&item, &mut scratch);
                self.write_frame(head, bodies).await?;
                next = queue.try_recv().ok();
            }
        }
    }

    async fn write_frame(&mut self, head: &[u8], bodies: &[Bytes]) -> io::Result<()> {
        self.write(&payload_header(VERSION, Lane::Bulk, head, bodies))
            .await?;
        self.write(head).await?;
        for body in bodies {
            self.write(body).await?;
        }
        Ok(())
    }

    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            if self.buffer.len() + chunk.len() > CHUNK_BYTES {
                self.flush().await?;
            }
            self.buffer.extend_from_slice(chunk);
        }
        Ok(())
    }

    async fn flush(&mut self) -> io::Result<()> {
        in_time(async {
            self.stream.write_all(&self.buffer).await?;
            self.buffer.clear();
            self.stream.flush().await
        })
        .await
    }
}

impl AsRef<Self> for Frame {
    fn as_ref(&self) -> &Self {
        self
    }
}

async fn in_time<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(SILENCE_MAX, work).await?
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn keepalives_hold_an_idle_channel_and_a_large_frame_ends_it() {
        let (near, far) = duplex(64);
        let ((_, writer), (mut reader, _)) = (channel(near, 0), channel(far, 100));
        let (frames, queue) = mpsc::channel(1);
        tokio::spawn(writer.send_all(queue));
        tokio::spawn(async move {
            sleep(SILENCE_MAX * 3).await;
            for bytes in [99, 100] {
                let frame = Frame::new(Lane::Control, vec![1]).with_body(vec![2; bytes]);
                frames.send(frame).await.expect("the writer runs");
            }
        });
        assert_eq!(reader.recv().await.expect("a payload").len(), 100);
        let error = reader.recv().await.expect_err("one byte too many");
        assert_eq!(error.kind(), ErrorKind::InvalidData);
    }

    #[tokio::test(start_paused = true)]
    async fn a_side_that_neither_reads_nor_writes_is_given_up() {
        let (near, _far) = duplex(64);
        let ((mut reader, writer), begun) = (channel(near, 0), Instant::now());
        let error = reader.recv().await.expect_err("silence");
        assert_eq!(
            (error.kind(), begun.elapsed()),
            (ErrorKind::TimedOut, SILENCE_MAX)
        );
        let (_frames, queue) = mpsc::channel::<Frame>(1);
        let error = writer.send_all(queue).await.expect_err("a stall");
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }
}
