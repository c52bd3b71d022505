//! Settings of a transport.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{ClusterId, Incarnation, Life, NodeId};

use crate::codec::HEADER_BYTES;
use crate::frame::Lane;
use crate::network::Network;

/// Wire versions that this program supports.
pub const VERSIONS: Versions = Versions {
    oldest: 3,
    newest: 3,
};

/// Maximum length of an address in a handshake, in bytes.
pub(crate) const ADDRESS_MAX: usize = 256;

/// Settings of a [`Transport`](crate::Transport).
///
/// The defaults of [`TransportConfig::new`] fit a cluster in one region.
#[derive(Clone, Debug)]
pub struct TransportConfig {
    /// Cluster id. Connections from other clusters are refused, unless a
    /// [`CredentialVerifier`](crate::CredentialVerifier) decides.
    pub cluster: ClusterId,
    /// Id of this member.
    pub node: NodeId,
    /// Disk id of this member.
    pub incarnation: Incarnation,
    /// Start number of the process, higher than in every earlier run.
    pub life: Life,
    /// Network for the connections. Default: TCP on loopback.
    pub network: Network,
    /// Address to listen on: `host:port`, or a name in a [`MemoryNetwork`](crate::MemoryNetwork). Port 0 picks a free
    /// port.
    pub listen: String,
    /// Address that this member tells its peers, `host:port`. If empty, the listen address.
    pub advertise: String,
    /// Addresses of the other members, `host:port`, resolved at every dial. An entry for this member is ignored.
    pub peers: BTreeMap<NodeId, String>,
    /// Wire versions to offer and accept, within [`VERSIONS`].
    pub versions: Versions,
    /// Limits of the control lane.
    pub control: LaneLimits,
    /// Limits of the bulk lane.
    pub bulk: LaneLimits,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// Maximum number of pending handshakes. Default: 64. Beyond it, the oldest is closed.
    pub handshakes_max: usize,
    /// Maximum number of connected members of this cluster that are not among the peers. Default: 0.
    ///
    /// A member that is behind must hear from newer members to learn about them. They are dialled at the address that
    /// they announce, and removed when they disconnect.
    pub strangers_max: usize,
    /// Seed for the random pauses before reconnects, and for injected faults.
    pub seed: u64,
}

impl TransportConfig {
    /// Creates the settings of `node` in `cluster` with default values. Disk id and start number are 1.
    pub fn new(cluster: ClusterId, node: NodeId, listen: impl Into<String>) -> Self {
        Self {
            cluster,
            node,
            incarnation: Incarnation(1),
            life: Life(1),
            network: Network::default(),
            listen: listen.into(),
            advertise: String::new(),
            peers: BTreeMap::new(),
            versions: VERSIONS,
            control: LaneLimits::CONTROL,
            bulk: LaneLimits::BULK,
            timing: Timing::default(),
            handshakes_max: 64,
            strangers_max: 0,
            seed: node.get(),
        }
    }

    /// Returns the limits of `lane`.
    pub const fn limits(&self, lane: Lane) -> &LaneLimits {
        match lane {
            Lane::Control => &self.control,
            Lane::Bulk => &self.bulk,
        }
    }

    /// Checks that the settings are valid and fit together.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.control.check(Lane::Control)?;
        self.bulk.check(Lane::Bulk)?;
        self.timing.check()?;
        let Versions { oldest, newest } = self.versions;
        if oldest < VERSIONS.oldest || newest > VERSIONS.newest || oldest > newest {
            return Err(ConfigError::Versions(self.versions));
        }
        if self.handshakes_max == 0 {
            return Err(ConfigError::NoHandshakes);
        }
        self.check_advertise()
    }

    /// Checks the advertised address by the rules that peers apply to it.
    pub(crate) fn check_advertise(&self) -> Result<(), ConfigError> {
        let address = self.advertise.as_bytes();
        if address.len() > ADDRESS_MAX || !address.iter().all(u8::is_ascii_graphic) {
            return Err(ConfigError::Advertise);
        }
        Ok(())
    }
}

/// Range of wire versions, inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// Oldest version.
    pub oldest: u8,
    /// Newest version.
    pub newest: u8,
}

impl Versions {
    /// Returns the newest version that is in both ranges.
    pub fn agree(self, other: Self) -> Option<u8> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

/// Limits of one lane. Those of the outbox apply to each peer, those of the inbox to all together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneLimits {
    /// Largest payload, in bytes, in both directions.
    pub frame_bytes_max: usize,
    /// Bytes that may wait for one peer, headers included. Further frames are lost. A larger frame may wait alone.
    pub outbox_bytes_max: usize,
    /// Frames that may wait for one peer.
    pub outbox_frames_max: usize,
    /// Payload bytes that may wait in [`Incoming`](crate::Incoming). Beyond that, the sockets are not read. A larger
    /// payload may wait alone.
    pub inbox_bytes_max: usize,
    /// Payloads that may wait in [`Incoming`](crate::Incoming).
    pub inbox_frames_max: usize,
}

impl LaneLimits {
    /// Limits for many small messages: payloads up to 1 MiB, queues of 4 MiB.
    pub const CONTROL: Self = Self {
        frame_bytes_max: 1 << 20,
        outbox_bytes_max: 4 << 20,
        outbox_frames_max: 65_536,
        inbox_bytes_max: 4 << 20,
        inbox_frames_max: 65_536,
    };

    /// Limits for large messages: payloads up to 64 MiB, queues of the same size.
    pub const BULK: Self = Self {
        frame_bytes_max: 64 << 20,
        outbox_bytes_max: (64 << 20) + HEADER_BYTES,
        outbox_frames_max: 65_536,
        inbox_bytes_max: 64 << 20,
        inbox_frames_max: 65_536,
    };

    fn check(&self, lane: Lane) -> Result<(), ConfigError> {
        let refuse = |what| Err(ConfigError::Lane { lane, what });
        if self.frame_bytes_max == 0 || self.frame_bytes_max > 1 << 30 {
            return refuse("frame_bytes_max must be between 1 byte and 1 GiB");
        }
        if self.outbox_frames_max == 0 || self.inbox_frames_max == 0 {
            return refuse("outbox_frames_max and inbox_frames_max must not be zero");
        }
        Ok(())
    }
}

/// Timeouts and intervals of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Time limit for connecting, without the look-up of a name. Default: 2 s.
    pub dial_timeout: Duration,
    /// Time limit for the handshake. Default: 2 s.
    pub handshake_timeout: Duration,
    /// Interval of keepalives on an idle connection, in both directions. Default: 500 ms.
    pub beat_every: Duration,
    /// Time without any received data after which a connection is closed. Default: 3 s.
    pub silence_max: Duration,
    /// Time without progress, while data waits to be written, after which a connection is closed. Default: 10 s.
    pub stall_max: Duration,
    /// Shortest pause before dialling again. Default: 20 ms.
    ///
    /// Each pause is random, between this and an upper limit that doubles with every failure.
    pub redial_min: Duration,
    /// Highest upper limit of a pause. Default: 1 s.
    pub redial_max: Duration,
    /// Time since the previous frame from which on a sender writes a frame itself. Default: 10 µs.
    ///
    /// The connection's task writes frames that are sent sooner, many at once.
    pub direct_gap: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            dial_timeout: Duration::from_secs(2),
            handshake_timeout: Duration::from_secs(2),
            beat_every: Duration::from_millis(500),
            silence_max: Duration::from_secs(3),
            stall_max: Duration::from_secs(10),
            redial_min: Duration::from_millis(20),
            redial_max: Duration::from_secs(1),
            direct_gap: Duration::from_micros(10),
        }
    }
}

impl Timing {
    fn check(&self) -> Result<(), ConfigError> {
        let positive = [
            self.dial_timeout,
            self.handshake_timeout,
            self.beat_every,
            self.redial_min,
        ];
        if positive.contains(&Duration::ZERO) {
            return Err(ConfigError::Timing("timeouts and pauses must not be zero"));
        }
        if self.silence_max < self.beat_every * 2 {
            return Err(ConfigError::Timing(
                "silence_max must be at least twice beat_every",
            ));
        }
        if self.stall_max < self.beat_every {
            return Err(ConfigError::Timing("stall_max must be at least beat_every"));
        }
        if self.redial_max < self.redial_min {
            return Err(ConfigError::Timing(
                "redial_max must be at least redial_min",
            ));
        }
        Ok(())
    }
}

/// Error for settings that cannot work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A limit of a lane is invalid.
    #[error("{lane} lane: {what}")]
    Lane {
        /// The lane.
        lane: Lane,
        /// Condition that must hold.
        what: &'static str,
    },
    /// A duration is invalid.
    #[error("{0}")]
    Timing(&'static str),
    /// The range of wire versions is not supported.
    #[error("wire versions {}..={} are not within {}..={}", .0.oldest, .0.newest, VERSIONS.oldest, VERSIONS.newest)]
    Versions(Versions),
    /// The advertised address is too long or has invalid characters.
    #[error("advertise must have at most {ADDRESS_MAX} printable characters and no spaces")]
    Advertise,
    /// No connection could ever be accepted.
    #[error("handshakes_max must not be zero")]
    NoHandshakes,
}
