//! Frames, of which snapshots consist: length (u32, little-endian) | bytes.

use bytes::{Bytes, BytesMut};

/// Returns a frame with these parts, behind `place`.
pub fn frame(place: &[u8], parts: &[&[u8]]) -> Bytes {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut frame = BytesMut::with_capacity(place.len() + 4 + length);
    frame.extend_from_slice(place);
    let length = u32::try_from(length).expect("chunks are far below 4 GiB");
    frame.extend_from_slice(&length.to_le_bytes());
    for part in parts {
        frame.extend_from_slice(part);
    }
    frame.freeze()
}
