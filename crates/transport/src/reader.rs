//! Incoming connection of one lane: reads, decodes and delivers frames, and sends keepalives.

use std::future::{pending, poll_fn};
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use quorate_core::{Incarnation, Life};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep_until, timeout};
use tokio_util::codec::Decoder;
use tokio_util::sync::CancellationToken;

use crate::codec::{Arrived, FrameDecoder, HEADER_BYTES, beat};
use crate::credentials::REFUSED;
use crate::direct_delivery::EnabledDelivery;
use crate::error::LinkError;
use crate::faults::{Passage, Shaper, TrafficDirection};
use crate::frame::{Lane, Received};
use crate::handshake::Hello;
use crate::peer::Peer;
use crate::receiving_end::ReceivingEnd;
use crate::shared::Shared;
use crate::sink::Sink;
use crate::wire::Wire;

/// Maximum size of one read, in bytes, unless a frame is longer.
const READ_BYTES: usize = 64 * 1024;

/// Active connection of a peer.
pub(crate) struct Reader {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    lane: Lane,
    incarnation: Incarnation,
    life: Life,
    wire: Wire,
    /// Direct delivery, for connections in memory.
    direct_delivery: Option<EnabledDelivery>,
    stream: FrameStream,
    beat: [u8; HEADER_BYTES],
    beats: Interval,
    heard: Instant,
    shaper: Shaper<Bytes>,
    shaped_bytes: usize,
}

impl Reader {
    pub(crate) fn new(
        shared: Arc<Shared>,
        peer: Arc<Peer>,
        hello: &Hello,
        version: u8,
        wire: Wire,
    ) -> Self {
        let lane = hello.lane;
        let mut beats = interval(shared.config.timing.beat_every);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let most = shared.config.limits(lane).frame_bytes_max;
        let receiver = || ReceivingEnd {
            shared: Arc::clone(&shared),
            peer: Arc::clone(&peer),
            lane,
            incarnation: hello.incarnation,
            life: hello.life,
        };
        let direct_delivery = wire
            .direct_delivery
            .as_ref()
            .map(|direct_delivery| direct_delivery.open(Box::new(receiver())));
        Self {
            shared,
            peer,
            lane,
            incarnation: hello.incarnation,
            life: hello.life,
            wire,
            direct_delivery,
            stream: FrameStream::new(FrameDecoder::new(version, lane, most as u32)),
            beat: beat(version, lane),
            beats,
            heard: Instant::now(),
            shaper: Shaper::default(),
            shaped_bytes: 0,
        }
    }

    /// Reads until the connection ends or is cancelled.
    pub(crate) async fn run(&mut self, cancel: &CancellationToken) -> LinkError {
        tokio::select! {
            biased;
            () = cancel.cancelled() => {
                if self.peer.gone.is_cancelled() { LinkError::Unwanted } else { LinkError::Replaced }
            }
            end = self.read() => match end {
                Ok(never) => match never {},
                Err(error) => error,
            },
        }
    }

    async fn read(&mut self) -> Result<std::convert::Infallible, LinkError> {
        let mut changes = self.shared.faults.watch();
        loop {
            let drained = self.deliver_frames().await?;
            let alarm = self.release().await?;
            let (slow, room) = (!self.shaper.is_empty(), self.has_room());
            if room && !drained {
                continue;
            }
            self.shared.sink.on_pause();
            tokio::select! {
                biased;
                _ = self.beats.tick() => self.on_tick(room).await?,
                read = self.wire.read.read_buf(self.stream.spare()), if room => {
                    if read? == 0 {
                        return Err(LinkError::Closed);
                    }
                    self.heard = Instant::now();
                }
                _ = changes.changed(), if slow => {}
                () = broken(self.direct_delivery.as_ref()) => return Err(LinkError::SinkClosed),
                () = until(alarm) => {}
            }
        }
    }

    /// Delivers the complete frames in the buffer. Returns `false` if some remain because a slow link is full.
    async fn deliver_frames(&mut self) -> Result<bool, LinkError> {
        while self.has_room() {
            let Some(arrived) = self.stream.next()? else {
                return Ok(true);
            };
            let Arrived::Payload(payload) = arrived else {
                continue;
            };
            if self.stream.decoder.was_credentials() {
                self.on_credentials(payload).await?;
                continue;
            }
            let received = &self.peer.lane(self.lane).received;
            received.frames.fetch_add(1, Ordering::Relaxed);
            received
                .bytes
                .fetch_add(payload.len() as u64, Ordering::Relaxed);
            match self
                .shared
                .faults
                .passage(self.peer.id, TrafficDirection::In)
            {
                Passage::Lost => {
                    received.faulted.fetch_add(1, Ordering::Relaxed);
                    self.on_left_pipe();
                }
                Passage::Free if self.shaper.is_empty() => self.deliver(payload).await?,
                passage => {
                    self.shaped_bytes += payload.len();
                    self.shaper
                        .push(Instant::now(), passage, payload.len(), payload);
                }
            }
        }
        Ok(false)
    }

    /// Passes new credentials of the peer to the verifier. Meanwhile only keepalives are sent.
    async fn on_credentials(&mut self, theirs: Bytes) -> Result<(), LinkError> {
        self.shared.sink.on_pause();
        let shared = Arc::clone(&self.shared);
        let mut checked =
            pin!(shared.check_credentials((self.peer.id, self.life), None, true, theirs));
        let token = loop {
            tokio::select! {
                biased;
                token = &mut checked => break token,
                _ = self.beats.tick() => self.on_tick(false).await?,
            }
        };
        token.ok_or(REFUSED)?;
        self.heard = Instant::now();
        self.on_left_pipe();
        Ok(())
    }

    /// Delivers the delayed payloads that are due. Returns the time of the next one.
    async fn release(&mut self) -> Result<Option<Instant>, LinkError> {
        if self.shaper.is_empty() {
            return Ok(None);
        }
        let arrivals = self
            .shared
            .faults
            .arrivals(self.peer.id, TrafficDirection::In);
        while let Some(payload) = self.shaper.pop(arrivals) {
            self.shaped_bytes -= payload.len();
            self.deliver(payload).await?;
        }
        Ok(self.shaper.next_at(arrivals))
    }

    /// Returns `true` if a slow link can hold more payloads. Its limits are those of the sender's outbox.
    fn has_room(&self) -> bool {
        let limits = self.shared.config.limits(self.lane);
        self.shaped_bytes < limits.outbox_bytes_max && self.shaper.len() < limits.outbox_frames_max
    }

    async fn deliver(&mut self, payload: Bytes) -> Result<(), LinkError> {
        let mut slot = Some(Received {
            from: self.peer.id,
            incarnation: self.incarnation,
            life: self.life,
            lane: self.lane,
            payload,
        });
        let (sink, direct_delivery) = (&self.shared.sink, self.direct_delivery.as_ref());
        let first =
            poll_fn(|context| Poll::Ready(poll_sink(sink, direct_delivery, context, &mut slot)));
        let first = first.await;
        let flow = match first {
            Poll::Ready(flow) => flow,
            Poll::Pending => self.wait_for_room(slot).await?,
        };
        self.on_left_pipe();
        match flow {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(LinkError::SinkClosed),
        }
    }

    /// Waits for space in the sink. Meanwhile nothing is read, but keepalives are sent.
    async fn wait_for_room(
        &mut self,
        mut slot: Option<Received>,
    ) -> Result<ControlFlow<()>, LinkError> {
        self.shared.sink.on_pause();
        let flow = loop {
            let (sink, direct_delivery) = (&self.shared.sink, self.direct_delivery.as_ref());
            tokio::select! {
                biased;
                flow = poll_fn(|context| poll_sink(sink, direct_delivery, context, &mut slot)) => break flow,
                _ = self.beats.tick() => self.on_tick(false).await?,
            }
        };
        self.heard = Instant::now();
        Ok(flow)
    }

    fn on_left_pipe(&self) {
        if let Some(direct_delivery) = &self.direct_delivery {
            direct_delivery.on_left_pipe();
        }
    }

    async fn on_tick(&mut self, reading: bool) -> Result<(), LinkError> {
        let timing = self.shared.config.timing;
        if !reading {
            self.heard = Instant::now();
        } else if self.heard.elapsed() >= timing.silence_max {
            return Err(LinkError::Silent(timing.silence_max));
        }
        let beat = async {
            self.wire.write.write_all(&self.beat).await?;
            self.wire.write.flush().await
        };
        let said = timeout(timing.stall_max, beat).await;
        Ok(said.map_err(|_| LinkError::Stalled(timing.stall_max))??)
    }
}

/// Passes the payload in `slot` to the sink, while no other call for this connection runs.
fn poll_sink(
    sink: &Arc<dyn Sink>,
    direct_delivery: Option<&EnabledDelivery>,
    context: &mut Context<'_>,
    slot: &mut Option<Received>,
) -> Poll<ControlFlow<()>> {
    let _alone = direct_delivery.map(EnabledDelivery::alone);
    sink.poll_deliver(context, slot)
}

/// Waits until the sink has rejected a payload that was delivered directly.
async fn broken(direct_delivery: Option<&EnabledDelivery>) {
    match direct_delivery {
        Some(direct_delivery) => direct_delivery.broken().await,
        None => pending().await,
    }
}

/// Waits for an alarm. Without one, it makes no timer.
async fn until(alarm: Option<Instant>) {
    match alarm {
        Some(alarm) => sleep_until(alarm).await,
        None => pending().await,
    }
}

/// Read buffer with its decoder.
struct FrameStream {
    decoder: FrameDecoder,
    buffer: BytesMut,
    /// Set if the buffer has grown for a long frame.
    grown: bool,
}

impl FrameStream {
    fn new(decoder: FrameDecoder) -> Self {
        Self {
            decoder,
            buffer: BytesMut::with_capacity(READ_BYTES),
            grown: false,
        }
    }

    fn next(&mut self) -> Result<Option<Arrived>, LinkError> {
        Ok(self.decoder.decode(&mut self.buffer)?)
    }

    /// Returns the buffer with space for the next read.
    ///
    /// The decoder reserves the space for an incomplete frame. After a long one the buffer is replaced, so that an idle
    /// connection does not keep its memory.
    fn spare(&mut self) -> &mut BytesMut {
        if self.decoder.is_inside() {
            self.grown |= self.buffer.capacity() > 2 * READ_BYTES;
        } else if self.grown {
            let mut fresh = BytesMut::with_capacity(self.buffer.len() + READ_BYTES);
            fresh.extend_from_slice(&self.buffer);
            (self.buffer, self.grown) = (fresh, false);
        } else if self.buffer.capacity() - self.buffer.len() < READ_BYTES / 4 {
            self.buffer.reserve(READ_BYTES);
        }
        &mut self.buffer
    }
}
