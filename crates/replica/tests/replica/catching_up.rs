//! A member fetches only the entries that it lacks, finishes its fetch, and keeps one state in memory.

use bytes::Bytes;
use quorate_core::snapshot_format::{EntryPage, EntryStamp, MissingEntries};
use quorate_core::{
    Batch, CommandId, Epoch, NodeId, Position, ReadLevel, Retention, SenderInfo, SnapshotMeta,
    SnapshotSource,
};
use quorate_replica::{Effect, EntryTask, Event, ReplicaMessage};

use crate::order::Order;
use crate::support::{Bench, foreign};

fn snapshot(position: u64, bytes: u64) -> SnapshotMeta {
    SnapshotMeta {
        position: Position(position),
        epoch: Epoch::default(),
        bytes,
        checksum: 0,
    }
}

/// Returns a member that has applied two commands, and has a snapshot of them.
fn member() -> Bench {
    let mut bench = Bench::with(|config| config.snapshot_every_bytes = 1);
    bench.replica.store_entries(100);
    bench.replica.share_entries();
    bench.order(Order::Commit(foreign(2, 0, &[b"a", b"b"])));
    let snapshot = snapshot(2, 100_000);
    bench.event(Event::SnapshotStored { snapshot }).seen();
    bench
}

/// Returns the entries 3 and 4, as another member has them on disk.
fn page() -> EntryPage {
    let mut other = member();
    other.order(Order::Commit(foreign(2, 2, &[b"c", b"d"])));
    let Some(Effect::TakeSnapshot { mut image, .. }) = other.out.pop() else {
        panic!("a snapshot is due");
    };
    let frame = image.next_chunk(1000).unwrap();
    let frame = frame.slice(EntryPage::STREAM_BEGIN.len() + 4..);
    EntryPage::decode(frame, EntryStamp::default()).unwrap()
}

/// Offers a snapshot at index 4, and answers the question for the entries with a stream of this length.
fn offer(bench: &mut Bench, entry_bytes: Option<u64>) {
    bench.order(Order::Offer(snapshot(4, 100_000)));
    let Some(Effect::Send {
        parcel:
            ReplicaMessage::ChunkRequest {
                snapshot: question,
                offset: 3,
                length: 0,
            },
        ..
    }) = bench.out.pop()
    else {
        panic!("it asks for the entries from 3 on");
    };
    let answer = entry_bytes.map(|bytes| MissingEntries {
        first: Position(3),
        epoch_before: Epoch::default(),
        stream: snapshot(4, bytes),
    });
    let bytes = answer.map(|answer| postcard::to_vec(&answer).unwrap());
    let parcel = ReplicaMessage::Chunk {
        snapshot: question,
        offset: 0,
        data: bytes.map(|bytes| Batch::one(CommandId::default(), Bytes::from(bytes))),
    };
    bench.receive(2, parcel);
}

fn fetched_bytes(bench: &Bench) -> Option<u64> {
    Some(bench.replica.describe().fetch?.snapshot.bytes)
}

/// Lets the log install a snapshot at index 4, and returns that.
fn install(bench: &mut Bench) -> SnapshotMeta {
    let upto = snapshot(4, 100_050);
    bench.event(Event::Fetched { snapshot: upto }).seen();
    let first = Position(3);
    let task = bench.replica.next_entry_task();
    assert_eq!(task, Some(EntryTask::Read { first, upto }));
    upto
}

fn lines(bench: &Bench) -> Vec<u8> {
    let lines = bench.replica.machine().lines.iter();
    lines.flat_map(|(_, line)| line.clone()).collect()
}

#[test]
fn the_whole_snapshot_is_fetched_only_if_the_entries_are_gone_or_no_shorter() {
    for (entries, expected) in [(Some(50), 50), (Some(100_000), 100_000), (None, 100_000)] {
        let mut bench = member();
        offer(&mut bench, entries);
        assert_eq!(bench.seen(), ["Receive 4"]);
        assert_eq!(fetched_bytes(&bench), Some(expected));
        let base = bench.replica.continued_by(snapshot(4, expected));
        assert_eq!(base.is_some(), expected == 50);
    }
}

#[test]
fn a_fetch_outlasts_later_offers_until_its_sender_is_silent() {
    let mut bench = member();
    offer(&mut bench, None);
    let (snapshot_4, upto) = (snapshot(4, 100_000), 0);
    bench.event(Event::Received {
        snapshot: snapshot_4,
        upto,
    });
    for position in 5..15 {
        bench.order(Order::Offer(snapshot(position, 200_000)));
        assert_eq!(fetched_bytes(&bench), Some(100_000));
    }
    for _ in 0..4 {
        bench.after(100);
    }
    bench.order(Order::Offer(snapshot(15, 200_000)));
    assert_eq!(fetched_bytes(&bench), Some(200_000));
}

#[test]
fn fetched_entries_are_applied_to_the_state_before_those_of_the_log() {
    let mut bench = member();
    let upto = install(&mut bench);
    bench.order(Order::Commit(foreign(2, 4, &[b"e"])));
    assert_eq!(lines(&bench), b"ab");
    (bench.replica).on_entries_read(Position(3), upto, Some(page()), &mut bench.out);
    let seen = bench.turn().seen();
    assert_eq!(lines(&bench), b"abcde");
    assert_eq!(seen, ["TakeSnapshot 5@0"], "nothing is loaded");
}

#[test]
fn a_state_is_released_before_the_load_and_gives_no_read_or_copy() {
    let mut bench = member();
    // Only a member that has caught up once serves local reads at all.
    bench
        .order(Order::Follow(0, 2))
        .read_at(9, ReadLevel::Local);
    let read_index = ReplicaMessage::ReadFrom {
        round: Bench::own(1),
        leased: false,
        answer: Ok(Position(2)),
    };
    bench.receive(2, read_index).seen();
    let seen = bench.read_at(8, ReadLevel::Local).seen();
    assert_eq!(seen, ["Read 8: local at 2"]);

    let upto = install(&mut bench);
    assert!(!bench.replica.describe().is_released);
    (bench.replica).on_entries_read(Position(3), upto, None, &mut bench.out);
    assert_eq!(bench.seen(), ["Load 4"]);
    assert!(bench.replica.describe().is_released && lines(&bench).is_empty());
    let seen = bench.read_at(1, ReadLevel::Local).seen();
    assert!(!seen.iter().any(|effect| effect.starts_with("Read")));
    assert!(bench.replica.copy().is_none());
}

#[test]
fn a_member_without_a_disk_keeps_its_state_until_the_load() {
    let mut bench = Bench::new();
    bench.order(Order::Commit(foreign(2, 0, &[b"a"])));
    let snapshot = snapshot(4, 10);
    assert_eq!(bench.event(Event::Fetched { snapshot }).seen(), ["Load 4"]);
    assert_eq!(lines(&bench), b"a");
}

#[test]
fn a_member_that_catches_up_does_not_report_full_memory() {
    let told = |bench: &Bench| -> SenderInfo {
        let message = ReplicaMessage::Log(Order::Beat);
        bench.replica.sender_info(bench.clock, NodeId(2), &message)
    };
    let mut bench = member();
    bench.replica.disks_mut().set_memory_room(Some(0));
    // It has a snapshot before it hears of another member, as after a start.
    let first = (
        ReplicaMessage::Log(Order::Doubt(false)),
        SenderInfo::default(),
    );
    (bench.replica).receive(bench.clock, NodeId(2), first, &mut bench.out);
    assert_eq!(told(bench.after(1999)).memory_room, None);
    assert_eq!(told(bench.after(1)).memory_room, Some(0));
    bench.seen();
    offer(&mut bench, None);
    assert_eq!(told(&bench).memory_room, None);
    bench.replica.disks_mut().set_memory_room(Some(7));
    assert_eq!(told(&bench).memory_room, Some(7));
    bench.replica.disks_mut().set_memory_room(Some(0));
    install(&mut bench);
    assert_eq!(told(&bench).memory_room, None);
}

#[test]
fn a_member_that_loads_lets_the_leader_keep_its_entries() {
    let mut bench = member();
    install(&mut bench);
    let seen = bench.order(Order::Offer(snapshot(9, 10))).seen();
    assert!(matches!(&seen[..], [hold] if hold.starts_with("Send to 2: Hold")));
}

#[test]
fn a_complete_snapshot_comes_with_the_entries_that_it_replaces() {
    let mut bench = member();
    let line = vec![b'x'; 60_000];
    let mut take = |number: u64| {
        bench.order(Order::Commit(foreign(2, number, &[&line])));
        let Some(Effect::TakeSnapshot { mut image, .. }) = bench.out.pop() else {
            panic!("a snapshot is due");
        };
        let snapshot = snapshot(number + 1, 100_000);
        bench.event(Event::SnapshotStored { snapshot });
        let replaced = image.take_replaced().and_then(|entries| entries.follows());
        [image.follows(), replaced].map(|before| before.map(|before| before.position.0))
    };
    assert_eq!(take(2), [Some(2), None]);
    assert_eq!(take(3), [None, Some(3)]);
}

#[test]
fn a_member_reports_its_progress_also_between_two_fetches() {
    let mut bench = member();
    offer(&mut bench, None);
    let snapshot = snapshot(4, 100_000);
    bench.event(Event::Received { snapshot, upto: 0 });
    for data in [Some(Batch::one(CommandId::default(), "abc".into())), None] {
        bench.receive(
            2,
            ReplicaMessage::Chunk {
                snapshot,
                offset: 0,
                data,
            },
        );
    }
    assert_eq!(fetched_bytes(&bench), None);
    let info = bench
        .replica
        .sender_info(bench.clock, NodeId(2), &ReplicaMessage::Log(Order::Beat));
    assert_eq!(info.fetched, Some((3, 100_000)));
}

#[test]
fn a_repaired_member_asks_for_its_vote_again_right_after_a_long_fetch() {
    let mut bench = member();
    bench.replica.retain(bench.clock.now, Retention::Repaired);
    bench.order(Order::Follow(1, 2));
    for _ in 0..40 {
        bench.after(1000).seen();
    }
    let snapshot = snapshot(4, 100_050);
    let seen = bench.event(Event::Fetched { snapshot }).turn().seen();
    assert!(
        seen.iter().any(|effect| effect.contains("Forward")),
        "{seen:?}"
    );
}

#[test]
fn entries_that_come_during_the_first_snapshot_follow_it_without_a_gap() {
    let mut bench = Bench::with(|config| config.snapshot_every_bytes = 1);
    bench.replica.store_entries(100);
    bench.replica.share_entries();
    bench.order(Order::Commit(foreign(2, 0, &[b"a"])));
    bench.order(Order::Commit(foreign(2, 1, &[b"b"]))).seen();
    let snapshot = snapshot(1, 100_000);
    let Some(Effect::TakeSnapshot { image, .. }) =
        bench.event(Event::SnapshotStored { snapshot }).out.pop()
    else {
        panic!("a snapshot is due");
    };
    assert_eq!(image.follows(), Some(snapshot));
}
