//! Commands that are applied many at once, when a snapshot is loaded.

use quorate_core::{
    ApplyContext, Batch, BatchBuilder, CommandId, Committed, Epoch, Life, NodeId, Position, Rng,
    StateMachine, Timestamp,
};
use quorate_kv::store::{Expiry, Raw, SetCondition, Update};
use quorate_kv::{Command, KvStore};
use quorate_replica::Restored;

/// Returns the next command. Most only set a key, but in some parts of the log every tenth does more.
fn draw(rng: &mut Rng, number: u64) -> Vec<u8> {
    let key = format!("key {}", rng.below(20_000));
    let value = number.to_string();
    let (key, value) = (key.as_bytes(), value.as_bytes());
    let is_mixed = number / 10_000 % 3 == 1;
    let other = is_mixed && rng.below(10) == 0;
    let command = match rng.below(4) {
        0 if other && number.is_multiple_of(2) => {
            return Update::watch(vec![Raw(key)]).encode().into();
        }
        0 if other => Command::add(key, 1),
        1 if other => Command::delete(key),
        2 if other => Command::Set {
            key: Raw(key),
            value: Raw(value),
            only: SetCondition::Absent,
            expiry: Expiry::After(rng.below(40)),
            get: false,
        },
        3 => Command::SetMany {
            pairs: vec![(Raw(key), Raw(value)), (Raw(b"last"), Raw(value))],
        },
        _ => Command::set(key, value),
    };
    command.encode().into()
}

fn log(rng: &mut Rng) -> Vec<Batch> {
    let mut builder = BatchBuilder::new();
    let mut label = CommandId {
        origin: NodeId(1),
        life: Life::ZERO,
        sequence: 0,
        time: Timestamp(1000),
    };
    let mut batches = Vec::new();
    while label.sequence < 40_000 {
        let count = 1 + rng.below(300);
        for number in 0..count {
            builder.push(&draw(rng, label.sequence + number));
        }
        let batch = builder.finish(label).expect("it has commands");
        if rng.below(20) == 0 {
            // Proposed again by another leader: it counts once.
            batches.push(batch.clone());
        }
        batches.push(batch);
        label.sequence += count;
        label.time = label.time.plus_millis(rng.below(3));
    }
    batches
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn many_commands_at_once_have_the_effect_of_one_after_the_other() {
    for seed in 0..2 {
        let batches = log(&mut Rng::new(seed));
        let mut expected = KvStore::new();
        let (mut position, mut known) = (Position::ZERO, 0);
        let mut entries = Vec::new();
        for batch in batches {
            let label = batch.label();
            let run = Committed {
                first: position.next(),
                epoch: Epoch::default(),
                batch,
            };
            position = run.last();
            if label.sequence >= known {
                known = label.sequence + run.batch.len();
                expected.advance(label.time);
                for (offset, (_, command)) in (0..).zip(run.batch.commands()) {
                    let at = ApplyContext {
                        position: run.first.plus(offset),
                        time: label.time,
                    };
                    expected.apply(at, command);
                }
            }
            entries.push(run);
        }
        let replayed = Restored::empty(KvStore::new()).replay(entries.into_iter());
        let ((last, _), state) = replayed.expect("the store knows all commands");
        assert_eq!(last, position);
        assert_eq!(state.machine().dbsize(), expected.dbsize(), "seed {seed}");
        assert_eq!(state.machine().digest(), expected.digest(), "seed {seed}");
        assert_eq!(state.machine().wakeup(), expected.wakeup(), "seed {seed}");
    }
}
