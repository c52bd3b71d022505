//! State machine that remembers which writes it has applied.

use bytes::Bytes;
use quorate_core::{ApplyContext, MalformedSnapshot, StateMachine};

/// Set of the numbers of applied writes, one bit each.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    bits: Vec<u8>,
    digest: u64,
}

impl Writes {
    /// Returns the write with this number. It has `bytes` bytes, but at least eight.
    pub(crate) fn command(number: u64, bytes: usize) -> Bytes {
        let mut command = vec![0; bytes.max(8)];
        command[..8].copy_from_slice(&number.to_le_bytes());
        command.into()
    }

    pub(crate) fn contains(&self, number: u64) -> bool {
        let byte = self.bits.get(number as usize / 8);
        byte.is_some_and(|byte| byte >> (number % 8) & 1 == 1)
    }

    /// Returns the highest number of an applied write, or zero.
    pub(crate) fn highest(&self) -> u64 {
        let last = self.bits.last().map(|byte| u64::from(byte.leading_zeros()));
        last.map_or(0, |unused| self.bits.len() as u64 * 8 - 1 - unused)
    }
}

impl StateMachine for Writes {
    type Reply = ();
    type Snapshot = Option<Bytes>;

    fn apply(&mut self, _: ApplyContext, command: &[u8]) {
        let number = u64::from_le_bytes(*command.first_chunk().expect("a write has a number"));
        let index = number as usize / 8;
        self.bits.resize(self.bits.len().max(index + 1), 0);
        self.bits[index] |= 1 << (number % 8);
        self.digest = self.digest.rotate_left(7) ^ number;
    }

    fn snapshot(&self) -> Option<Bytes> {
        Some([&self.digest.to_le_bytes(), &self.bits[..]].concat().into())
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        let bytes: Vec<u8> = chunks.flatten().collect();
        let parts = bytes.split_first_chunk();
        let (digest, bits) = parts.ok_or(MalformedSnapshot("no digest"))?;
        Ok(Self {
            bits: bits.to_vec(),
            digest: u64::from_le_bytes(*digest),
        })
    }

    fn digest(&self) -> u64 {
        self.digest
    }
}
