//! Format of a snapshot that another member gets together with those that it continues.
//!
//! ```text
//! stream = empty frame | empty frame | empty frame | frame with the metadata of each part | part …
//! ```
//! The sender reads the parts from where they are stored, so it writes nothing. The first part is complete, and may be of this kind
//! itself. The others hold [entries](super::entries).

use bytes::Bytes;

use super::frame::frame;
use crate::SnapshotMeta;

/// Frames before the list of the parts.
pub const JOINED_BEGIN: [u8; 12] = [0; 12];

/// Returns what stands before the parts when they are sent as one snapshot.
pub fn joined_head(parts: &[SnapshotMeta]) -> Bytes {
    let list = postcard::to_vec(parts)
        .expect("a vector takes all, and these types serialize without failing");
    frame(&JOINED_BEGIN, &[&list])
}

/// Returns `true` if `stream` is the start of such a snapshot.
pub fn is_joined(stream: &[u8]) -> bool {
    stream.starts_with(&JOINED_BEGIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Epoch, NodeId, Position};

    /// All later versions must read this.
    #[test]
    fn several_snapshots_begin_with_the_documented_head() {
        let meta = SnapshotMeta {
            position: Position(300),
            epoch: Epoch {
                round: 2,
                node: NodeId(3),
            },
            bytes: 1000,
            checksum: 4,
        };
        let golden = [&[0; 12][..], &[8, 0, 0, 0, 1], &[172, 2, 2, 3, 232, 7, 4]];
        assert_eq!(joined_head(&[meta])[..], golden.concat());
    }
}
