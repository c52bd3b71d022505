//! Encoding and decoding of frames. All numbers are little-endian.
//!
//! ```text
//!  0        4    5     6     7    8                  12                 16
//!  | length | v. | lane| kind| 0  | payload crc32c   | header crc32c    | payload …
//! ```
//! The checksum of the header covers its first twelve bytes and is checked before any of them is used. The length is
//! checked before memory is allocated for it.

use bytes::{Buf, Bytes, BytesMut};
use tokio_util::codec::Decoder;

use crate::credentials;
use crate::frame::{Frame, Lane};

/// Size of the header before every payload, in bytes.
pub const HEADER_BYTES: usize = 16;

/// Error for bytes that are not a valid frame. The connection is closed, because the next frame cannot be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The checksum of the header is wrong: the data is damaged, or of another protocol.
    #[error("checksum of the header does not match")]
    HeaderChecksum,
    /// The checksum of the payload is wrong.
    #[error("checksum of the payload does not match")]
    PayloadChecksum,
    /// The wire version is not the negotiated one.
    #[error("wire version {found} where {agreed} was agreed")]
    Version {
        /// Version in the header.
        found: u8,
        /// Negotiated version.
        agreed: u8,
    },
    /// The frame belongs to another lane.
    #[error("lane {0} on a connection of another lane")]
    Lane(u8),
    /// The kind of frame is unknown in this wire version.
    #[error("unknown kind of frame {0}")]
    Kind(u8),
    /// The payload exceeds the lane's `frame_bytes_max`.
    #[error("payload of {length} bytes, at most {most} allowed")]
    TooLong {
        /// Size in the header, in bytes.
        length: u32,
        /// Limit, in bytes.
        most: u32,
    },
}

/// Received frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Arrived {
    /// Keepalive without a payload.
    Beat,
    /// Head and bodies, as a slice of the read buffer.
    Payload(Bytes),
}

const KIND_PAYLOAD: u8 = 0;
const KIND_BEAT: u8 = 1;
const KIND_CREDENTIALS: u8 = 2;

/// Decoder for the frames of one connection.
#[derive(Clone, Debug)]
pub struct FrameDecoder {
    version: u8,
    lane: Lane,
    most: u32,
    header: Option<Header>,
    /// Kind of the frame that was decoded last.
    kind: u8,
}

#[derive(Clone, Copy, Debug)]
struct Header {
    length: u32,
    kind: u8,
    checksum: u32,
}

impl FrameDecoder {
    /// Creates a decoder for `lane` that rejects payloads of more than `most` bytes.
    pub const fn new(version: u8, lane: Lane, most: u32) -> Self {
        Self {
            version,
            lane,
            most,
            header: None,
            kind: KIND_PAYLOAD,
        }
    }

    /// Returns `true` if the next frame is incomplete.
    pub(crate) const fn is_inside(&self) -> bool {
        self.header.is_some()
    }

    /// Returns `true` if the payload that was decoded last holds the credentials of the peer.
    pub(crate) const fn was_credentials(&self) -> bool {
        self.kind == KIND_CREDENTIALS
    }

    fn header(&self, bytes: &[u8; HEADER_BYTES]) -> Result<Header, FrameError> {
        let number = |at: usize| {
            u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
        };
        if crc32c::crc32c(&bytes[..12]) != number(12) {
            return Err(FrameError::HeaderChecksum);
        }
        let [version, lane, kind] = [bytes[4], bytes[5], bytes[6]];
        if version != self.version {
            return Err(FrameError::Version {
                found: version,
                agreed: self.version,
            });
        }
        if Lane::from_byte(lane) != Some(self.lane) {
            return Err(FrameError::Lane(lane));
        }
        let most = match kind {
            KIND_PAYLOAD => self.most,
            KIND_BEAT => 0,
            KIND_CREDENTIALS => credentials::BYTES_MAX,
            other => return Err(FrameError::Kind(other)),
        };
        let length = number(0);
        if length > most {
            return Err(FrameError::TooLong { length, most });
        }
        Ok(Header {
            length,
            kind,
            checksum: number(8),
        })
    }
}

/// Error of [`FrameDecoder`]. The `Decoder` trait requires it to include errors of the socket.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not a valid frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The socket failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl Decoder for FrameDecoder {
    type Item = Arrived;
    type Error = DecodeError;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Arrived>, DecodeError> {
        let header = match self.header {
            Some(header) => header,
            None => match buffer.first_chunk::<HEADER_BYTES>() {
                Some(bytes) => *self.header.insert(self.header(bytes)?),
                None => return Ok(None),
            },
        };
        let whole = HEADER_BYTES + header.length as usize;
        if buffer.len() < whole {
            buffer.reserve(whole - buffer.len());
            return Ok(None);
        }
        (self.header, self.kind) = (None, header.kind);
        buffer.advance(HEADER_BYTES);
        if header.kind == KIND_BEAT {
            return Ok(Some(Arrived::Beat));
        }
        let payload = buffer.split_to(header.length as usize).freeze();
        if crc32c::crc32c(&payload) != header.checksum {
            return Err(FrameError::PayloadChecksum.into());
        }
        Ok(Some(Arrived::Payload(payload)))
    }
}

fn header(length: u32, version: u8, lane: Lane, kind: u8, checksum: u32) -> [u8; HEADER_BYTES] {
    let mut bytes = [0; HEADER_BYTES];
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    bytes[4..7].copy_from_slice(&[version, lane.index() as u8, kind]);
    bytes[8..12].copy_from_slice(&checksum.to_le_bytes());
    let own = crc32c::crc32c(&bytes[..12]);
    bytes[12..].copy_from_slice(&own.to_le_bytes());
    bytes
}

/// Encodes the header of `frame`, whose payload must be within the limit of its lane.
pub(crate) fn frame_header(version: u8, frame: &Frame) -> [u8; HEADER_BYTES] {
    payload_header(version, frame.lane, &frame.head, &frame.bodies)
}

/// Does the same for the parts of a frame.
pub(crate) fn payload_header(
    version: u8,
    lane: Lane,
    head: &[u8],
    bodies: &[Bytes],
) -> [u8; HEADER_BYTES] {
    let mut length = head.len();
    let mut checksum = crc32c::crc32c(head);
    for body in bodies {
        length += body.len();
        checksum = crc32c::crc32c_append(checksum, body);
    }
    header(length as u32, version, lane, KIND_PAYLOAD, checksum)
}

/// Encodes the header of a frame with these credentials.
pub(crate) fn credentials_header(version: u8, lane: Lane, bytes: &[u8]) -> [u8; HEADER_BYTES] {
    let (length, checksum) = (bytes.len() as u32, crc32c::crc32c(bytes));
    header(length, version, lane, KIND_CREDENTIALS, checksum)
}

/// Encodes a keepalive.
pub(crate) fn beat(version: u8, lane: Lane) -> [u8; HEADER_BYTES] {
    header(0, version, lane, KIND_BEAT, 0)
}
