//! A state machine of a user's own under faults: one that is sound, and one with a typical mistake.

use bytes::Bytes;
use quorate_core::{
    ApplyContext, MalformedSnapshot, Rng, StateMachine, TypedStateMachine, encode_command,
};
use quorate_sim::conformance::{replicated_machine, state_machine};
use quorate_sim::protocols::RaftProtocol;

/// Stock of one article.
#[derive(Default)]
struct Stock {
    left: u64,
    sold: u64,
    /// `true` if snapshots forget what was sold.
    forgetful: bool,
}

impl StateMachine for Stock {
    type Reply = bool;
    type Snapshot = Option<Bytes>;

    /// Sells one if there is one, or delivers as many as the command says.
    fn apply(&mut self, _: ApplyContext, command: &[u8]) -> bool {
        match command {
            [0] if self.left == 0 => return false,
            [0] => (self.left, self.sold) = (self.left - 1, self.sold + 1),
            _ => self.left += u64::from(command[0]),
        }
        true
    }

    fn snapshot(&self) -> Option<Bytes> {
        let sold = if self.forgetful { 0 } else { self.sold };
        let words = [self.left, sold, u64::from(self.forgetful)];
        Some(words.map(u64::to_le_bytes).concat().into())
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        let chunk = chunks.next().ok_or(MalformedSnapshot("empty"))?;
        let word = |at: usize| {
            let bytes = chunk.get(8 * at..8 * at + 8).map(<[u8; 8]>::try_from);
            bytes.and_then(Result::ok).map(u64::from_le_bytes)
        };
        let [Some(left), Some(sold), Some(flag)] = [0, 1, 2].map(word) else {
            return Err(MalformedSnapshot("too short"));
        };
        Ok(Self {
            left,
            sold,
            forgetful: flag == 1,
        })
    }

    fn digest(&self) -> u64 {
        self.left ^ self.sold.rotate_left(32)
    }
}

fn simulate(forgetful: bool) {
    let make = || Stock {
        forgetful,
        ..Stock::default()
    };
    let command = |rng: &mut Rng| Bytes::from(vec![rng.below(3) as u8]);
    replicated_machine(&RaftProtocol, make, command, 0..40);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_sound_machine_passes() {
    simulate(false);
}

#[test]
#[should_panic(expected = "equal states")]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_machine_whose_snapshots_forget_something_is_caught() {
    simulate(true);
}

/// Sum in which each number counts again with the next one.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Forgetful {
    sum: u64,
    #[serde(skip)]
    last: u64,
}

impl TypedStateMachine for Forgetful {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, number: u64) {
        self.sum += number + std::mem::replace(&mut self.last, number);
    }
}

#[test]
#[should_panic(expected = "the snapshot forgets something")]
fn a_field_that_is_neither_in_the_snapshot_nor_in_the_digest_is_caught() {
    let commands: Vec<_> = (1..100_u64)
        .map(|n| encode_command(&(n / 2 * (1 - n % 2))))
        .collect();
    state_machine(Forgetful::default, &commands);
}
