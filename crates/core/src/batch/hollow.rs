//! Headers of batches.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Batch, BatchKind, CommandId, Whole};

/// Header of a batch: the id of its first command, and the length of each.
///
/// Messages and journal records hold it in place of the batch, and the bodies behind it ([`encode`](crate::encode)).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchHeader {
    pub(super) label: CommandId,
    pub(super) kind: BatchKind,
    /// Empty for a no-op.
    pub(super) lengths: Vec<u32>,
}

impl BatchHeader {
    /// Returns the id of the first command.
    pub const fn label(&self) -> CommandId {
        self.label
    }

    /// Returns the number of positions, which is at least one.
    pub const fn len(&self) -> u64 {
        if self.lengths.is_empty() {
            1
        } else {
            self.lengths.len() as u64
        }
    }

    /// Returns `false`, because a batch takes at least one position.
    pub const fn is_empty(&self) -> bool {
        false
    }

    /// Returns the length of the missing body in bytes.
    pub fn bytes(&self) -> u64 {
        self.lengths.iter().map(|length| u64::from(*length)).sum()
    }

    /// Returns the batch with this body, or `None` if the body has another length, is longer than [`Batch::BYTES_MAX`], or
    /// does not match the kind of the batch.
    pub fn with_body(self, mut body: Bytes) -> Option<Batch> {
        let length = usize::try_from(self.bytes()).ok();
        if body.len() > Batch::BYTES_MAX || length != Some(body.len()) {
            return None;
        }
        let mut batch = self.open()?;
        batch.attach(&mut body).then_some(batch)
    }

    /// Returns the batch without its body, or `None` if the lengths are too large or do not match the kind.
    fn open(self) -> Option<Batch> {
        let Self {
            label,
            kind,
            mut lengths,
        } = self;
        if (kind == BatchKind::Noop) != lengths.is_empty()
            || (kind == BatchKind::Configuration && lengths.len() > 1)
        {
            return None;
        }
        if lengths.is_empty() {
            return Some(Batch::whole(
                Whole {
                    label,
                    body: Bytes::new(),
                    ends: None,
                    kind,
                    hollow: false,
                },
                1,
            ));
        }
        let mut end = 0u32;
        for length in &mut lengths {
            end = end.checked_add(*length)?;
            *length = end;
        }
        let count = lengths.len() as u32;
        Some(Batch::whole(
            Whole {
                label,
                body: Bytes::new(),
                ends: Some(lengths.into()),
                kind,
                hollow: true,
            },
            count,
        ))
    }
}

impl Serialize for Batch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // These are the bytes of its header, which would need an allocation.
        let mut header = serializer.serialize_struct("BatchHeader", 3)?;
        header.serialize_field("label", &self.label())?;
        header.serialize_field("kind", &self.kind())?;
        header.serialize_field("lengths", &Lengths(self))?;
        header.end()
    }
}

/// Lengths of the commands in a batch.
struct Lengths<'a>(&'a Batch);

impl Serialize for Lengths<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.lengths())
    }
}

impl<'de> Deserialize<'de> for Batch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let batch = BatchHeader::deserialize(deserializer)?.open();
        batch.ok_or(serde::de::Error::custom("a batch that nobody builds"))
    }
}
