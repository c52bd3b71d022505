//! Snapshots that hold only the entries behind another one.

use bytes::Bytes;
use quorate_core::snapshot_format::joined_head;
use quorate_core::{MalformedSnapshot, SealProof, SnapshotMeta, SnapshotSource, StateMachine};
use quorate_replica::{Effect, Event, Restored};

use crate::order::Order;
use crate::scroll::Scroll;
use crate::support::{Bench, foreign};

const LINE: [u8; 100] = [b'x'; 100];

/// A stored snapshot, and the one that it continues.
#[derive(Clone)]
struct Stored {
    meta: SnapshotMeta,
    follows: Option<SnapshotMeta>,
    stream: Vec<u8>,
}

/// Member that takes a snapshot after every few entries, and its snapshots.
struct Member {
    bench: Bench,
    stored: Vec<Stored>,
}

impl Member {
    fn new() -> Self {
        let mut bench = Bench::with(|config| config.snapshot_every_bytes = 500);
        bench.replica.store_entries(100);
        let stored = Vec::new();
        Self { bench, stored }
    }

    fn write(&mut self, numbers: std::ops::Range<u64>) {
        for number in numbers {
            let line = Order::Commit(foreign(2, number, &[&LINE]));
            self.bench.order(line);
            self.store();
        }
    }

    /// Stores the snapshot that the replica has asked for, if there is one.
    fn store(&mut self) {
        for effect in std::mem::take(&mut self.bench.out) {
            let Effect::TakeSnapshot {
                position,
                epoch,
                mut image,
                ..
            } = effect
            else {
                continue;
            };
            let follows = image.follows();
            let chunks = std::iter::from_fn(|| image.next_chunk(200));
            let stream = chunks.flatten().collect::<Vec<u8>>();
            let meta = SnapshotMeta {
                position,
                epoch,
                bytes: stream.len() as u64,
                checksum: 0,
            };
            self.stored.push(Stored {
                meta,
                follows,
                stream,
            });
            self.bench.event(Event::SnapshotStored { snapshot: meta });
        }
    }

    /// Reads the newest snapshot back, with those that it continues.
    fn restore(&self) -> Result<Restored<Scroll>, MalformedSnapshot> {
        let newest = self.stored.len() - 1;
        let first = self
            .stored
            .iter()
            .rposition(|one| one.follows.is_none())
            .unwrap();
        let mut state = None;
        for one in &self.stored[first..=newest] {
            // Pieces of any size.
            let pieces = one.stream.chunks(77).map(Bytes::copy_from_slice);
            state = Some(match state {
                None => Restored::read(one.meta, &mut { pieces })?,
                Some(state) => Restored::extend(state, one.meta, &mut { pieces })?,
            });
        }
        Ok(state.unwrap())
    }
}

impl Member {
    fn proof(&self) -> SealProof {
        self.bench.replica.seal_status().proof
    }
}

#[test]
fn a_member_is_ready_for_a_seal_once_it_has_stored_a_snapshot_and_stays_so_under_load() {
    let mut member = Member::new();
    member.bench.replica.expect_seal(true);
    assert!(member.bench.replica.seal_status().needs_entry);
    member.bench.order(Order::Commit(foreign(2, 0, &[&LINE])));
    assert_eq!(member.proof(), SealProof::Writing);
    for number in 1..30 {
        member.store();
        member
            .bench
            .order(Order::Commit(foreign(2, number, &[&LINE])));
        assert_eq!(member.proof(), SealProof::Stored);
    }
    assert!(member.stored.len() > 2);
}

#[test]
fn a_seal_behind_its_proof_needs_no_snapshot_of_the_state() {
    let mut member = Member::new();
    member.bench.replica.expect_seal(true);
    member.bench.order(Order::Commit(foreign(2, 0, &[b"x"])));
    member.store();
    // These entries outweigh the last snapshot.
    member.write(1..3);
    member
        .bench
        .order(Order::Commit(quorate_core::Batch::seal()));
    member.store();
    assert!(member.bench.replica.seal_status().is_stored);
    assert_eq!(member.stored[1].follows, Some(member.stored[0].meta));
}

#[test]
fn a_snapshot_holds_entries_until_they_weigh_as_much_as_the_state() {
    let mut member = Member::new();
    let mut written = 0;
    for number in 0..300 {
        member.write(number..number + 1);
        let Some(last) = member.stored.last() else {
            continue;
        };
        if last.meta.position == member.bench.replica.applied() {
            written += last.stream.len();
            let restored = member.restore().unwrap();
            assert_eq!(restored.digest(), member.bench.replica.digest());
            assert_eq!(restored.snapshot(), Some(last.meta));
        }
    }
    let complete = member.stored.iter().filter(|one| one.follows.is_none());
    let sizes: Vec<_> = complete.map(|one| one.stream.len()).collect();
    assert!(sizes.len() < 10 && member.stored.len() > 50, "{sizes:?}");
    let state = 300 * LINE.len();
    assert!(
        written < 5 * state,
        "{written} bytes for a state of {state}"
    );
}

/// Returns these snapshots as another member gets them.
fn joined(parts: &[Stored]) -> Stored {
    let metas: Vec<_> = parts.iter().map(|one| one.meta).collect();
    let streams = parts.iter().flat_map(|one| one.stream.clone());
    let stream: Vec<u8> = joined_head(&metas).into_iter().chain(streams).collect();
    let meta = SnapshotMeta {
        bytes: stream.len() as u64,
        ..parts.last().unwrap().meta
    };
    Stored {
        meta,
        follows: None,
        stream,
    }
}

fn restore_joined(parts: &[Stored]) -> Result<Restored<Scroll>, MalformedSnapshot> {
    let Stored { meta, stream, .. } = joined(parts);
    let pieces = stream.chunks(77).map(Bytes::copy_from_slice);
    Restored::read(meta, &mut { pieces })
}

#[test]
fn a_member_reads_a_snapshot_with_those_that_it_continues_as_one() {
    let mut member = Member::new();
    member.write(0..60);
    while member.stored.last().unwrap().follows.is_none() {
        let next = member.bench.replica.applied().0;
        member.write(next..next + 1);
    }
    let next = member.bench.replica.applied().0;
    member.write(next..next + 10);
    let all = &member.stored;
    let first = all.iter().rposition(|one| one.follows.is_none()).unwrap();
    let parts = &all[first..];
    assert!(parts.len() > 1);
    let restored = restore_joined(parts).unwrap();
    let newest = parts.last().unwrap().meta;
    assert_eq!(restored.digest(), member.restore().unwrap().digest());
    assert_eq!(restored.snapshot().unwrap().position, newest.position);
    // A member may send what it got in this way with further snapshots behind it.
    let one = joined(&parts[..2]);
    let again = [&[one], &parts[2..]].concat();
    let restored = restore_joined(&again).unwrap();
    assert_eq!(restored.digest(), member.restore().unwrap().digest());
    // Without its first part, or one in between, it is refused.
    assert!(restore_joined(&parts[1..]).is_err());
    assert!(restore_joined(&[&parts[..1], &parts[2..]].concat()).is_err());
}

#[test]
fn whoever_needs_the_state_gets_a_complete_snapshot() {
    let mut member = Member::new();
    member.write(0..60);
    while member.stored.last().unwrap().follows.is_none() {
        let next = member.bench.replica.applied().0;
        member.write(next..next + 1);
    }
    let at = member.bench.replica.request_snapshot();
    member.bench.turn();
    member.store();
    let last = member.stored.last().unwrap();
    assert_eq!((Some(last.meta.position), last.follows), (at, None));
}

/// The entries went with the snapshot that could not be stored.
#[test]
fn after_a_failure_the_next_snapshot_is_complete() {
    let mut member = Member::new();
    member.write(0..60);
    let mut next = 60;
    loop {
        let line = Order::Commit(foreign(2, next, &[&LINE]));
        member.bench.order(line);
        next += 1;
        let continues = |effect: &Effect<_, Scroll>| match effect {
            Effect::TakeSnapshot { image, .. } => image.follows().is_some(),
            _ => false,
        };
        if member.bench.out.iter().any(continues) {
            break;
        }
        member.store();
    }
    member.bench.out.clear();
    member.bench.event(Event::SnapshotFailed).after(200);
    member.store();
    assert_eq!(member.stored.last().unwrap().follows, None);
    assert_eq!(
        member.restore().unwrap().machine().digest(),
        member.bench.replica.machine().digest()
    );
}

/// All later versions must read this.
#[test]
fn a_snapshot_with_entries_has_the_documented_format() {
    let mut member = Member::new();
    member.write(0..60);
    let last = member.stored.iter().find(|one| one.follows.is_some());
    let stream = &last.unwrap().stream;
    let first = last.unwrap().follows.unwrap().position.0 as u8 + 1;
    // Two empty frames; then a frame with its length, the length of the header, the first log index and two runs: epoch, id,
    // kind, and one length. The bodies follow.
    let sequence = first - 1;
    let head = [
        [0; 8].as_slice(),
        &[224, 0, 0, 0, 20, 0, 0, 0],
        &[first, 2],
        &[0, 0, 2, 5, sequence, 0, 1, 1, 100],
        &[0, 0, 2, 5, sequence + 1, 0, 1, 1, 100],
    ]
    .concat();
    assert_eq!(stream[..head.len()], head);
    assert_eq!(stream[head.len()..][..200], [b'x'; 200]);
}

#[test]
fn what_does_not_continue_the_state_is_refused() {
    let mut member = Member::new();
    member.write(0..60);
    while member.stored.last().unwrap().follows.is_none() {
        let next = member.bench.replica.applied().0;
        member.write(next..next + 1);
    }
    member.restore().unwrap();
    let whole = member.stored.last().unwrap().stream.clone();
    for length in 0..whole.len() {
        member.stored.last_mut().unwrap().stream = whole[..length].to_vec();
        assert!(member.restore().is_err(), "{length} bytes");
    }
    member.stored.last_mut().unwrap().stream = whole;
    let before = member.stored.len() - 2;
    member.stored.remove(before);
    assert!(member.restore().is_err(), "one is missing");
    // Alone, it is no state.
    let last = member.stored.last().unwrap();
    let mut stream = std::iter::once(Bytes::copy_from_slice(&last.stream));
    let alone = Restored::<Scroll>::read(last.meta, &mut stream).unwrap_err();
    assert!(
        alone.to_string().contains("entries behind another"),
        "{alone}"
    );
}
