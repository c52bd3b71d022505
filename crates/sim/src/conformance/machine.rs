//! Contract of a state machine: determinism and exact snapshots.

use bytes::Bytes;
use quorate_core::{
    ApplyContext, Batch, CommandId, Committed, Epoch, Life, NodeId, Position, SnapshotSource,
    StateMachine, Timestamp,
};
use quorate_replica::Restored;

/// Log time of the first command.
const START: u64 = 1_700_000_000_000;

/// Checks determinism, digests and snapshots of a state machine.
///
/// Each command is applied a millisecond of log time after the previous one. Snapshots are taken at regular intervals, and the
/// machines that are restored from them must go on as the original does. Only replies and digests show a difference, so a
/// field that is in neither, and never changes them, can be forgotten unnoticed.
///
/// # Panics
/// If the machine violates the contract. The message names the rule.
pub fn state_machine<S: StateMachine>(make: impl Fn() -> S, commands: &[Bytes]) {
    let (mut one, mut other) = (make(), make());
    assert_eq!(
        one.digest(),
        other.digest(),
        "two empty machines have equal digests"
    );
    let step = (commands.len() / 16).max(1);
    let mut restored = Vec::<(usize, S)>::new();
    for (index, command) in commands.iter().enumerate() {
        let replies = (
            apply(&mut one, index, command),
            apply(&mut other, index, command),
        );
        assert_eq!(
            replies.0, replies.1,
            "equal machines give equal replies to command {index}"
        );
        assert_eq!(
            one.digest(),
            other.digest(),
            "and have equal digests after it"
        );
        let digest = one.digest();
        for (after, machine) in &mut restored {
            let reply = apply(machine, index, command);
            // A digest can take as long as a snapshot.
            let is_compared =
                index <= *after + 32 || index % step == 0 || index + 1 == commands.len();
            assert!(
                reply == replies.0 && (!is_compared || machine.digest() == digest),
                "a machine that is restored after command {after} goes on as the original does, but \
                 command {index} gives another state or reply ({reply}, not {}): the snapshot forgets something",
                replies.0
            );
        }
        if index % step == 0 {
            snapshot(&one, &commands[index + 1..], index + 1);
        }
        // Not only at a fixed step, at which a forgotten field may always have its default.
        if index % step <= 1 || index < 8 {
            restored.push((index, read(&chunks(one.snapshot(), 1 << 20))));
        }
    }
    replay(make(), commands, one.digest());
}

/// Checks that commands have the same effect if the machine may [apply many at once](StateMachine::replay).
fn replay<S: StateMachine>(machine: S, commands: &[Bytes], digest: u64) {
    let entries = (0..).zip(commands).map(|(index, command)| Committed {
        first: Position(index + 1),
        epoch: Epoch::default(),
        batch: Batch::one(
            CommandId {
                origin: NodeId(1),
                life: Life(1),
                sequence: index,
                time: Timestamp(START + index),
            },
            command.clone(),
        ),
    });
    let replayed = Restored::empty(machine).replay(entries);
    let (_, state) = replayed.expect("the machine can apply its commands");
    assert_eq!(
        state.machine().digest(),
        digest,
        "commands have the same effect when they are replayed"
    );
}

/// Checks that a snapshot holds the state at its time, no matter how it is split or what is applied meanwhile.
fn snapshot<S: StateMachine>(machine: &S, rest: &[Bytes], next: usize) {
    for bytes_max in [1, 64, 1 << 20] {
        let chunks = chunks(machine.snapshot(), bytes_max);
        assert!(
            chunks.iter().all(|chunk| !chunk.is_empty()),
            "no chunk is empty"
        );
        let mut restored: S = read(&chunks);
        assert_eq!(
            restored.digest(),
            machine.digest(),
            "a restored state has the digest of the original"
        );
        let mut late = restored.snapshot();
        assert_eq!(
            restored.wakeup(),
            machine.wakeup(),
            "and wakes up when it would"
        );
        for (index, command) in rest.iter().enumerate().take(32) {
            apply(&mut restored, next + index, command);
        }
        let mut detached = std::iter::from_fn(|| late.next_chunk(bytes_max));
        let before = S::restore(&mut detached).expect("a snapshot can be restored");
        assert_eq!(
            before.digest(),
            machine.digest(),
            "a snapshot does not see what is applied after it was taken"
        );
    }
}

fn apply<S: StateMachine>(machine: &mut S, index: usize, command: &Bytes) -> String {
    let time = Timestamp(START + index as u64);
    machine.advance(time);
    let position = Position(index as u64 + 1);
    format!(
        "{:?}",
        machine.apply(ApplyContext { position, time }, command)
    )
}

fn chunks(mut source: impl SnapshotSource, bytes_max: usize) -> Vec<Bytes> {
    std::iter::from_fn(|| source.next_chunk(bytes_max)).collect()
}

fn read<S: StateMachine>(chunks: &[Bytes]) -> S {
    S::restore(&mut chunks.iter().cloned()).expect("a snapshot can be restored")
}
