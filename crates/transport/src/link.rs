//! Outgoing connection of one lane: dials, writes until the connection breaks, pauses, and starts again.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::Rng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout};
use tokio_util::codec::Decoder;

use crate::addresses::Addresses;
use crate::codec::{Arrived, FrameDecoder};
use crate::config::Timing;
use crate::credentials::{self, Trust};
use crate::error::{HandshakeError, LinkError};
use crate::events::TransportEvent;
use crate::faults::TrafficDirection;
use crate::frame::Lane;
use crate::handshake::{Hello, greet};
use crate::names::Resolver;
#[cfg(feature = "tls")]
use crate::network::Network;
use crate::outbox::Outbox;
use crate::peer::Peer;
use crate::shared::Shared;
#[cfg(feature = "tls")]
use crate::tls::Dialled;
use crate::wire::{ReadHalf, Wire};

/// Time without a connection after which a peer is worth a warning. A restart takes less.
const WARN_AFTER: Duration = Duration::from_secs(60);

/// Keeps one lane to `peer` connected until the peer is removed or the transport stops.
pub(crate) async fn keep(shared: Arc<Shared>, peer: Arc<Peer>, lane: Lane, dice: Rng) {
    let mut backoff = Backoff {
        timing: shared.config.timing,
        dice,
        failures: 0,
    };
    let mut address = peer.addresses.subscribe();
    let (mut first, mut failures) = (None, 0);
    let mut resolver = Resolver::default();
    // One warning for each outage is enough, so the other lane has none.
    let next_warning = || (lane == Lane::Control).then(|| Instant::now() + WARN_AFTER);
    let mut warn_at = next_warning();
    while !shared.stopping.is_cancelled() {
        let begun = Instant::now();
        let (all, target) = {
            let addresses = address.borrow_and_update();
            if std::mem::replace(&mut first, addresses.get(0)) != first {
                failures = 0;
            }
            (addresses.all(), addresses.get(failures))
        };
        let Some(target) = target else {
            tokio::select! {
                () = peer.gone.cancelled() => break,
                () = shared.stopping.cancelled() => break,
                _ = address.changed() => continue,
            }
        };
        let outdated = until_outdated(&mut address, &target, all);
        let attempted = tokio::select! {
            biased;
            () = peer.gone.cancelled() => break,
            result = attempt(&shared, &peer, lane, &target, &mut resolver, outdated) => result,
        };
        if let Err(error) = attempted {
            failures = failures.wrapping_add(1);
            if warn_at.take_if(|due| *due <= Instant::now()).is_some() {
                tracing::warn!(peer = %peer.id, %error, "no connection for {WARN_AFTER:?}");
            }
        } else {
            warn_at = next_warning();
        }
        peer.lane(lane).outbox.close();
        if begun.elapsed() >= shared.config.timing.redial_max {
            backoff.failures = 0;
        }
        tokio::select! {
            () = peer.gone.cancelled() => break,
            () = shared.stopping.cancelled() => break,
            _ = address.changed() => {}
            () = backoff.pause(&peer, lane) => {}
        }
    }
    peer.lane(lane).outbox.close();
}

/// Waits until a connection to `target`, which is among the addresses `known`, has to end.
async fn until_outdated(
    addresses: &mut watch::Receiver<Addresses>,
    target: &String,
    mut known: Vec<String>,
) {
    while addresses.changed().await.is_ok() {
        let present = addresses.borrow_and_update();
        if present.outdates(target, &known) {
            return;
        }
        known = present.all();
    }
}

/// Random pauses between dials. They grow with every failure, and end early when the peer connects.
struct Backoff {
    timing: Timing,
    dice: Rng,
    failures: u32,
}

impl Backoff {
    async fn pause(&mut self, peer: &Peer, lane: Lane) {
        let Timing {
            redial_min,
            redial_max,
            ..
        } = self.timing;
        let doubled = redial_min.saturating_mul(2u32.saturating_pow(self.failures + 1));
        self.failures = (self.failures + 1).min(30);
        let most = doubled.min(redial_max).max(redial_min);
        let longer = self
            .dice
            .duration(Duration::ZERO, most.saturating_sub(redial_min));
        sleep(redial_min).await;
        tokio::select! {
            () = sleep(longer) => {}
            () = peer.lane(lane).seen.notified() => self.failures = 0,
        }
    }
}

/// Makes one connection and uses it until it ends. Fails if there was none.
async fn attempt(
    shared: &Arc<Shared>,
    peer: &Peer,
    lane: Lane,
    target: &str,
    resolver: &mut Resolver,
    outdated: impl Future<Output = ()>,
) -> Result<(), LinkError> {
    let state = peer.lane(lane);
    let established = tokio::select! {
        established = establish(shared, peer, lane, target, resolver) => established,
        () = shared.stopping.cancelled() => Err(LinkError::Unwanted),
    };
    let Established {
        wire,
        version,
        answer,
        trust,
    } = match established {
        Ok(established) => established,
        Err(error) => {
            if let Some(why) = error.mismatch() {
                let text = format!("no link to host {} at {target}: {why}", peer.id);
                shared.refusals.note(text);
            }
            if state.outgoing.on_failed(&error) {
                shared
                    .events
                    .on_end(&format_args!("to {} {lane}", peer.id), &error);
            } else {
                shared.events.count(TransportEvent::of(&error));
            }
            return Err(error);
        }
    };
    let open = |renewed: Option<&Bytes>| {
        let renewed = renewed.map(|bytes| &bytes[..]);
        state
            .outbox
            .open(wire.write, version, wire.direct_delivery, renewed);
    };
    if !shared.open_trusted(&trust, open) {
        return Err(LinkError::Replaced);
    }
    shared.events.count(TransportEvent::Connected);
    tracing::info!(peer = %peer.id, %lane, address = target, "connected");
    let connect = state.outgoing.on_connected(answer.incarnation, answer.life);
    let mut connection = Connection::new(shared, peer, lane, wire.read, version);
    let error = tokio::select! {
        biased;
        () = trust.withdrawn.cancelled() => LinkError::Replaced,
        end = connection.run() => end.err().unwrap_or(LinkError::Unwanted),
        () = outdated => LinkError::Unwanted,
    };
    state.outgoing.on_lost(connect, &error);
    shared
        .events
        .on_end(&format_args!("to {} {lane}", peer.id), &error);
    Ok(())
}

/// Connection whose handshake has succeeded.
struct Established {
    wire: Wire,
    version: u8,
    answer: Hello,
    trust: Trust,
}

async fn establish(
    shared: &Arc<Shared>,
    peer: &Peer,
    lane: Lane,
    address: &str,
    resolver: &mut Resolver,
) -> Result<Established, LinkError> {
    let timing = &shared.config.timing;
    let failed = |kind| LinkError::Dial {
        address: address.to_owned(),
        kind,
    };
    let dials = peer.lane(lane).dials.load(Ordering::Relaxed);
    let dialled = connect(shared, address, dials, resolver).await;
    let mut wire = dialled.map_err(|error| failed(error.kind()))?;
    peer.lane(lane).dials.fetch_add(1, Ordering::Relaxed);
    let dial = shared.dials.fetch_add(1, Ordering::Relaxed) + 1;
    let hello = Hello::new(&shared.config, peer.id, lane, dial);
    let greeting = async {
        #[cfg(feature = "tls")]
        if let Network::Tls(tls) = &shared.network
            && tls.dial(&mut wire, address).await? == Dialled::Declined
        {
            wire = connect(shared, address, dials, resolver).await?;
        }
        let mut stream = wire.joined();
        let config = &shared.config;
        let (version, answer) = greet(&mut stream, &hello, &config.advertise, config).await?;
        let trust = credentials::dial(&mut stream, (&hello, &answer), address, shared).await?;
        Ok::<_, HandshakeError>((version, answer, trust))
    };
    let greeted = timeout(timing.handshake_timeout, greeting).await;
    let (version, answer, trust) = greeted.map_err(|_| HandshakeError::Timeout)??;
    Ok(Established {
        wire,
        version,
        answer,
        trust,
    })
}

async fn connect(
    shared: &Shared,
    address: &str,
    dials: u64,
    resolver: &mut Resolver,
) -> std::io::Result<Wire> {
    let limit = shared.config.timing.dial_timeout;
    match &shared.port {
        Some((port, user)) => port.dial(*user, address, dials, resolver).await,
        None => shared.network.dial(address, dials, resolver, limit).await,
    }
}

/// Established connection. The peer sends only keepalives on it.
struct Connection<'a> {
    shared: &'a Shared,
    peer: &'a Peer,
    outbox: &'a Outbox,
    read: ReadHalf,
    decoder: FrameDecoder,
    buffer: BytesMut,
    heard: Instant,
    /// Number of bytes written so far, and the time of the last change.
    progress: (u64, Instant),
}

impl<'a> Connection<'a> {
    fn new(shared: &'a Shared, peer: &'a Peer, lane: Lane, read: ReadHalf, version: u8) -> Self {
        let now = Instant::now();
        Self {
            shared,
            peer,
            outbox: &peer.lane(lane).outbox,
            read,
            decoder: FrameDecoder::new(version, lane, 0),
            buffer: BytesMut::with_capacity(256),
            heard: now,
            progress: (0, now),
        }
    }

    /// Runs until the connection breaks, or until everything is written after a stop.
    async fn run(&mut self) -> Result<(), LinkError> {
        let outbox = self.outbox;
        let mut changes = self.shared.faults.watch();
        let mut beats = interval(self.shared.config.timing.beat_every);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let alarm = self.release();
            tokio::select! {
                biased;
                end = poll_fn(|context| outbox.poll_run(context)) => {
                    end?;
                    return self.finish().await;
                }
                read = self.read.read_buf(&mut self.buffer) => self.on_bytes(read?)?,
                _ = beats.tick() => self.on_tick()?,
                () = outbox.shaped.notified() => {}
                _ = changes.changed() => {}
                () = sleep_until(alarm.unwrap_or(self.heard)), if alarm.is_some() => {}
            }
        }
    }

    fn release(&self) -> Option<Instant> {
        if !self.outbox.has_shaped() {
            return None;
        }
        self.outbox.release(
            self.shared
                .faults
                .arrivals(self.peer.id, TrafficDirection::Out),
        )
    }

    fn on_bytes(&mut self, count: usize) -> Result<(), LinkError> {
        if count == 0 {
            return Err(LinkError::Closed);
        }
        self.heard = Instant::now();
        while let Some(arrived) = self.decoder.decode(&mut self.buffer)? {
            if arrived != Arrived::Beat {
                return Err(LinkError::Backwards);
            }
        }
        self.buffer.reserve(1);
        Ok(())
    }

    fn on_tick(&mut self) -> Result<(), LinkError> {
        let timing = &self.shared.config.timing;
        if self.heard.elapsed() >= timing.silence_max {
            return Err(LinkError::Silent(timing.silence_max));
        }
        let written = self.outbox.tally().bytes_sent;
        if written != self.progress.0 || !self.outbox.is_writing() {
            self.progress = (written, Instant::now());
        } else if self.progress.1.elapsed() >= timing.stall_max {
            return Err(LinkError::Stalled(timing.stall_max));
        }
        self.outbox.beat();
        Ok(())
    }

    /// Ends the stream and waits until the peer does the same.
    ///
    /// Closing a socket with unread data resets the connection, which could drop frames in flight.
    async fn finish(&mut self) -> Result<(), LinkError> {
        if let Some(mut writer) = self.outbox.take_writer() {
            writer.shutdown().await?;
        }
        loop {
            self.buffer.clear();
            if self.read.read_buf(&mut self.buffer).await? == 0 {
                return Ok(());
            }
        }
    }
}
