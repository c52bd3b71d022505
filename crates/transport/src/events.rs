//! Counters and logs of connection events. Warnings are limited, so that a faulty peer cannot fill the log.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::credentials::REFUSED;
use crate::error::{HandshakeError, LinkError};
use crate::sync::lock;

/// Kind of connection event. The counters start with the transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TransportEvent {
    /// A connection to a peer was established.
    Connected,
    /// A connection from a peer was accepted.
    Welcomed,
    /// A dial failed.
    DialFailed,
    /// The operating system could not accept a connection, for example because too many files were open.
    AcceptFailed,
    /// A handshake was invalid, damaged or interrupted.
    BadHandshake,
    /// A handshake named the wrong member, an unknown one or this member itself, or two disks claimed the same run.
    WrongMember,
    /// A handshake offered no common wire version.
    WrongVersion,
    /// A handshake came from an earlier run, or from an older connection than the active one.
    PastLife,
    /// A handshake took too long.
    SlowHandshake,
    /// A pending handshake was closed in favour of newer ones.
    Crowded,
    /// The peer refused the handshake, or the verifier refused the peer.
    Refused,
    /// The received data was no valid frame for this connection.
    BadFrame,
    /// The peer or the network closed a connection.
    Lost,
    /// No data arrived for too long.
    Silent,
    /// No data could be written for too long.
    Stalled,
    /// A newer connection of the same peer replaced this one.
    Replaced,
    /// This member closed a connection: the peer was removed or moved, the sink was closed, or the transport stopped.
    Ended,
}

impl TransportEvent {
    /// All kinds of events.
    pub const ALL: [Self; 17] = [
        Self::Connected,
        Self::Welcomed,
        Self::DialFailed,
        Self::AcceptFailed,
        Self::BadHandshake,
        Self::WrongMember,
        Self::WrongVersion,
        Self::PastLife,
        Self::SlowHandshake,
        Self::Crowded,
        Self::Refused,
        Self::BadFrame,
        Self::Lost,
        Self::Silent,
        Self::Stalled,
        Self::Replaced,
        Self::Ended,
    ];

    /// Returns the kind under which the end of a connection is counted.
    pub const fn of(error: &LinkError) -> Self {
        match error {
            LinkError::Dial { .. } => Self::DialFailed,
            LinkError::Handshake(error) => Self::of_handshake(error),
            LinkError::Frame(_) | LinkError::Backwards => Self::BadFrame,
            LinkError::Io(_) | LinkError::Closed => Self::Lost,
            LinkError::Silent(_) => Self::Silent,
            LinkError::Stalled(_) => Self::Stalled,
            LinkError::Replaced => Self::Replaced,
            LinkError::Unwanted | LinkError::SinkClosed => Self::Ended,
        }
    }

    const fn of_handshake(error: &HandshakeError) -> Self {
        match error {
            HandshakeError::NotQuorate
            | HandshakeError::Checksum
            | HandshakeError::Lane(_)
            | HandshakeError::Address
            | HandshakeError::Answer
            | HandshakeError::Io(_) => Self::BadHandshake,
            #[cfg(feature = "tls")]
            HandshakeError::Tls(_) => Self::BadHandshake,
            HandshakeError::WrongMember { .. }
            | HandshakeError::UnknownMember(_)
            | HandshakeError::Myself
            | HandshakeError::Twin { .. } => Self::WrongMember,
            HandshakeError::Version { .. } => Self::WrongVersion,
            HandshakeError::PastLife { .. } | HandshakeError::Overtaken => Self::PastLife,
            HandshakeError::Timeout => Self::SlowHandshake,
            HandshakeError::Crowded => Self::Crowded,
            HandshakeError::Refused(_) | HandshakeError::NoCredentials => Self::Refused,
        }
    }
}

/// Maximum number of warnings in a second. The next warning tells how many were suppressed.
const WARNINGS_PER_SECOND: u32 = 10;

#[derive(Debug)]
pub(crate) struct Events {
    counts: [AtomicU64; TransportEvent::ALL.len()],
    warnings: Mutex<Warnings>,
}

#[derive(Debug)]
struct Warnings {
    since: Instant,
    said: u32,
    withheld: u64,
}

impl Events {
    pub(crate) fn new() -> Self {
        let warnings = Warnings {
            since: Instant::now(),
            said: 0,
            withheld: 0,
        };
        Self {
            counts: Default::default(),
            warnings: Mutex::new(warnings),
        }
    }

    pub(crate) fn count(&self, event: TransportEvent) {
        self.counts[event as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn get(&self, event: TransportEvent) -> u64 {
        self.counts[event as usize].load(Ordering::Relaxed)
    }

    /// Counts the end of a connection, and logs it within the limit.
    pub(crate) fn on_end(&self, who: &dyn std::fmt::Display, error: &LinkError) {
        let event = TransportEvent::of(error);
        self.count(event);
        let is_explained = *error == LinkError::Handshake(REFUSED);
        if is_explained || matches!(event, TransportEvent::Ended | TransportEvent::Replaced) {
            tracing::debug!(%who, %error, "connection ended");
        } else if let Some(withheld) = self.may_warn() {
            if error.fits_restart() {
                // The link warns if the peer stays away.
                tracing::info!(%who, %error, withheld, "connection ended");
            } else {
                tracing::warn!(%who, %error, withheld, "connection ended");
            }
        }
    }

    fn may_warn(&self) -> Option<u64> {
        let mut warnings = lock(&self.warnings);
        if warnings.since.elapsed() >= Duration::from_secs(1) {
            (warnings.since, warnings.said) = (Instant::now(), 0);
        }
        if warnings.said == WARNINGS_PER_SECOND {
            warnings.withheld += 1;
            return None;
        }
        warnings.said += 1;
        Some(std::mem::take(&mut warnings.withheld))
    }
}
