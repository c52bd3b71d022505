//! The stream of a snapshot: the replica's bookkeeping, its sessions, and the store.

use bytes::Bytes;
use expect_test::expect_file;
use quorate_core::{
    ApplyContext, Epoch, Instant, Life, NodeId, PersistedState, Position, ReplicatedLog,
    SnapshotMeta, SnapshotSource, StateMachine, Timestamp,
};
use quorate_kv::store::{Raw, Transaction, Update};
use quorate_kv::{Command, KvStore};
use quorate_raft::{Raft, RaftConfig};
use quorate_replica::{Effect, Effects, Replica, ReplicaConfig, Restored};

use super::hexadecimal;

/// Two keys, one of them written in a session.
const STREAM: &str = include_str!("v1/snapshot.txt");

#[test]
fn snapshots_of_version_1_are_read_and_written_again_in_that_version() {
    let stream = bytes(STREAM);
    let meta = SnapshotMeta {
        position: Position(5),
        epoch: Epoch::default(),
        bytes: stream.len() as u64,
        checksum: 0,
    };
    let restored = Restored::read(meta, &mut [stream].into_iter()).expect("it is whole");
    let mut replica = replica(restored);
    let values = replica.machine().mget([&b"key"[..], b"n"]);
    assert_eq!(values, [Some("value".into()), Some("5".into())]);

    let mut effects = Effects::new();
    replica.apply(u64::MAX, &mut effects);
    let taken = effects.into_iter().find_map(|effect| match effect {
        Effect::TakeSnapshot { image, .. } => Some(image),
        _ => None,
    });
    let mut image = taken.expect("a snapshot is due");
    let chunks = std::iter::from_fn(|| image.next_chunk(1 << 20));
    let written = chunks.collect::<Vec<_>>().concat();
    // The first frame gains fields, which older versions skip: the author (tag 3, member 1), and the
    // log index behind which the feed is known (tag 4, index 5).
    let (bookkeeping, rest) = STREAM.trim_end()[8..].split_at(24);
    assert_eq!(
        hexadecimal(&written),
        format!("12000000{bookkeeping}030101040105{rest}")
    );
}

fn replica(state: Restored<KvStore>) -> Replica<Raft, KvStore> {
    let id = NodeId(1);
    let memory = PersistedState {
        records: &mut [].into_iter(),
        durable: 0.into(),
        snapshot: state.snapshot(),
        configuration: state.configuration().cloned(),
    };
    let log = Raft::restore(RaftConfig::new(id, &[id]), Instant::ZERO, memory);
    let mut config = ReplicaConfig::new(id, Life(8));
    // A snapshot is always due.
    config.snapshot_every_bytes = 0;
    Replica::new(config, log.expect("a snapshot and no record"), state)
}

fn bytes(digits: &str) -> Bytes {
    let digits = digits.trim_end();
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal digits");
    (0..digits.len()).step_by(2).map(byte).collect()
}

/// A state that includes a transaction says so: a program that knows only version 1 must not go on from there.
#[test]
fn a_snapshot_tells_that_every_member_has_to_know_version_2() {
    let mut store = KvStore::new();
    let at = |position| ApplyContext {
        position: Position(position),
        time: Timestamp(7),
    };
    store.apply(at(1), &Command::set(b"key", b"value").encode());
    let transaction = Transaction::default().encode();
    assert!(store.reject_above(&transaction, 1).is_some());
    assert!(store.reject_above(&transaction, 2).is_none());
    store.apply(at(2), &transaction);
    let mut snapshot = store.snapshot();
    let chunks = std::iter::from_fn(|| snapshot.next_chunk(1 << 20));
    let written = chunks.collect::<Vec<_>>().concat();
    expect_file!["v2/store.txt"].assert_eq(&format!("{}\n", hexadecimal(&written)));

    let restored = KvStore::restore(&mut [Bytes::from(written)].into_iter());
    let restored = restored.expect("it is whole");
    assert_eq!(restored.get(b"key").as_deref(), Some(&b"value"[..]));
    assert!(restored.reject_above(&transaction, 1).is_none());
}

/// From version 3 on, a state holds watches, and the digest of a large value is that of its pages.
#[test]
fn a_snapshot_of_version_3_holds_the_watches() {
    let mut store = KvStore::new();
    let at = |position| ApplyContext {
        position: Position(position),
        time: Timestamp(7),
    };
    store.apply(at(1), &Command::set(b"key", b"value").encode());
    let watch = Update::watch(vec![Raw(b"key"), Raw(b"absent")]).encode();
    assert!(store.reject_above(&watch, 2).is_some());
    assert!(store.reject_above(&watch, 3).is_none());
    store.apply(at(2), &watch);
    store.apply(at(3), &Command::set(b"new", b"").encode());
    let mut snapshot = store.snapshot();
    let chunks = std::iter::from_fn(|| snapshot.next_chunk(1 << 20));
    let written = chunks.collect::<Vec<_>>().concat();
    store.apply(at(4), &Command::set(b"large", &vec![7; 40_000]).encode());
    let lines = format!(
        "{}\ndigest {:016x}\n",
        hexadecimal(&written),
        store.digest()
    );
    expect_file!["v3/store.txt"].assert_eq(&lines);

    let restored = KvStore::restore(&mut [Bytes::from(written)].into_iter());
    assert!(
        restored
            .expect("it is whole")
            .reject_above(&watch, 1)
            .is_none()
    );
}
