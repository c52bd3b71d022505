//! Minimal state machine.

use bytes::Bytes;
use quorate_core::{ApplyContext, MalformedSnapshot, SnapshotSource, StateMachine};

/// Counter of commands, with a checksum of their sizes, beginnings and order. It can hold extra data that only matters for snapshots.
#[derive(Debug, Default)]
pub struct Tally {
    commands: u64,
    sum: u64,
    ballast: Bytes,
}

impl Tally {
    /// Creates a state whose snapshots have about `bytes` bytes.
    pub fn heavy(bytes: usize) -> Self {
        Self {
            ballast: vec![0xa5; bytes].into(),
            ..Self::default()
        }
    }

    /// Returns the number of applied commands.
    pub fn commands(&self) -> u64 {
        self.commands
    }
}

impl StateMachine for Tally {
    type Reply = ();
    type Snapshot = Image;

    fn apply(&mut self, _: ApplyContext, command: &[u8]) {
        self.commands += 1;
        let head = command.first_chunk().copied().map_or(0, u64::from_le_bytes);
        let sum = self.sum.wrapping_mul(6_364_136_223_846_793_005);
        self.sum = sum.wrapping_add(head ^ command.len() as u64);
    }

    fn snapshot(&self) -> Image {
        let head: Vec<u8> = [self.commands, self.sum]
            .iter()
            .flat_map(|number| number.to_le_bytes())
            .collect();
        Image {
            head: Some(head.into()),
            ballast: self.ballast.clone(),
        }
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        let head = chunks.next().ok_or(MalformedSnapshot("no head"))?;
        let number = |at: usize| {
            let bytes = head.get(at..).and_then(|rest| rest.first_chunk());
            bytes
                .map(|bytes| u64::from_le_bytes(*bytes))
                .ok_or(MalformedSnapshot("a short head"))
        };
        let (commands, sum) = (number(0)?, number(8)?);
        let mut ballast = Vec::new();
        for chunk in chunks {
            ballast.extend_from_slice(&chunk);
        }
        Ok(Self {
            commands,
            sum,
            ballast: ballast.into(),
        })
    }

    fn digest(&self) -> u64 {
        self.commands ^ self.sum
    }
}

/// Snapshot: the counters, then the extra data.
#[derive(Debug)]
pub struct Image {
    head: Option<Bytes>,
    ballast: Bytes,
}

impl SnapshotSource for Image {
    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        if let Some(head) = self.head.take() {
            return Some(head);
        }
        let length = bytes_max.min(self.ballast.len());
        (length > 0).then(|| self.ballast.split_to(length))
    }
}
