//! Sessions with a scripted log: each call is applied once, and answered as often as it is repeated, by any member.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Batch, BatchKind, CommandId, Epoch, Life, MalformedSnapshot, NodeId, Position, SessionCall,
    SessionId, SnapshotMeta, SnapshotSource, Timestamp,
};
use quorate_replica::{Effect, Restored};

use crate::order::Order;
use crate::scroll::Scroll;
use crate::support::Bench;

/// Returns a leader with one session, opened at position 1.
fn opened() -> Bench {
    opened_by().0
}

/// Returns the same leader, and the batch that opened the session.
fn opened_by() -> (Bench, Batch) {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1));
    bench.call(1, SessionCall::open(Duration::from_secs(10)), b"");
    let batch = bench.handed().remove(0).2;
    bench.order(Order::Commit(batch.clone()));
    assert_eq!(bench.seen(), ["Opened 1: 1"]);
    (bench, batch)
}

const fn numbered(session: u64, sequence: u64, received: u64) -> SessionCall {
    SessionCall::Apply {
        session: SessionId(session),
        sequence,
        received,
    }
}

/// Returns the batch for a call through another member, or through this one before a restart.
fn foreign_call(number: u64, call: SessionCall, command: &[u8]) -> Batch {
    let label = CommandId {
        origin: NodeId(2),
        life: Life(5),
        sequence: number,
        time: Timestamp(0),
    };
    Batch::one(label, call.before(command).into()).of_kind(BatchKind::Session)
}

#[test]
fn a_command_that_is_sent_again_through_another_member_is_applied_once_and_answered_each_time() {
    let mut bench = opened();
    bench.call(2, numbered(1, 1, 0), b"a");
    let batch = bench.handed().remove(0).2;
    // The client had tried member 2 before. That attempt arrives late.
    bench.order(Order::Commit(foreign_call(0, numbered(1, 1, 0), b"a")));
    assert_eq!(bench.seen(), [""; 0], "that client waits elsewhere");
    assert_eq!(
        bench.order(Order::Commit(batch)).seen(),
        ["Reply 2 at 2: 1"]
    );
    assert_eq!(bench.replica.machine().lines, [(5000, b"a".to_vec())]);
    assert_eq!(
        bench.call(3, numbered(1, 1, 0), b"a").seen(),
        ["Reply 3 at 2: 1"],
        "known here: no need to ask anybody"
    );
}

#[test]
fn what_a_client_has_received_is_forgotten_and_an_error_when_it_is_asked_for_again() {
    let mut bench = opened();
    bench.order(Order::Commit(foreign_call(0, numbered(1, 1, 0), b"a")));
    bench.order(Order::Commit(foreign_call(1, numbered(1, 2, 1), b"b")));
    bench.call(2, numbered(1, 1, 0), b"a");
    let batch = bench.handed().remove(0).2;
    assert_eq!(
        bench.order(Order::Commit(batch)).seen(),
        ["Fail 2: the reply under this number is not kept any more"]
    );
    assert_eq!(bench.replica.machine().lines.len(), 2);
}

#[test]
fn a_session_ends_in_the_log_also_when_nobody_calls_and_by_no_clock_of_a_member() {
    let (mut bench, opening) = opened_by();
    let mut follower = Bench::new();
    follower.order(Order::Commit(opening));
    // The leader adds an entry to compare the state after the last command.
    let (_, _, compared) = bench.turn().after(1000).handed().remove(0);
    for member in [&mut bench, &mut follower] {
        member.order(Order::Commit(compared.clone()));
    }
    let mut noops = Vec::new();
    for _ in 0..200 {
        follower.after(100);
        noops.extend(bench.after(100).handed());
    }
    assert_eq!(
        bench.replica.digest(),
        follower.replica.digest(),
        "only the log ends it"
    );
    let (_, _, noop) = &noops[0];
    assert!(noop.is_noop() && noop.label().time >= Timestamp(15_000));
    bench.order(Order::Commit(noop.clone()));
    bench.call(2, numbered(1, 1, 0), b"a");
    let batch = bench.handed().remove(0).2;
    assert_eq!(
        bench.order(Order::Commit(batch)).seen(),
        [
            "Fail 2: no such session: it has expired, was closed, or belongs to another log or history"
        ]
    );
    assert!(bench.replica.machine().lines.is_empty());
    follower.order(Order::Commit(noop.clone()));
    follower.order(Order::Commit(
        foreign_call(1, numbered(1, 1, 0), b"a").stamped(Timestamp(0)),
    ));
    assert!(
        follower.replica.machine().lines.is_empty(),
        "likewise there"
    );
}

#[test]
fn a_closed_session_is_one_no_more() {
    let mut bench = opened();
    let close = SessionCall::Close {
        session: SessionId(1),
    };
    for (ticket, answer) in [(2, "Closed 2"), (3, "Fail 3: no such session")] {
        bench.call(ticket, close, b"");
        let batch = bench.handed().remove(0).2;
        let seen = bench.order(Order::Commit(batch)).seen();
        assert!(seen[0].starts_with(answer), "{seen:?}");
    }
}

#[test]
fn commands_within_sessions_and_without_keep_their_order_in_batches_of_their_own() {
    let mut bench = opened();
    let clock = bench.clock;
    for (ticket, command) in (10..).zip(["a", "b", "c", "d", "e"]) {
        let (ticket, command) = (ticket.into(), Bytes::from(command));
        if command == "a" || command == "e" {
            bench.replica.submit(clock, ticket, command, &mut bench.out);
        } else {
            let call = numbered(1, ticket.0, 0);
            bench
                .replica
                .call(clock, ticket, call, command, &mut bench.out);
        }
    }
    let handed = bench.turn().handed();
    let kinds: Vec<_> = handed
        .iter()
        .map(|(_, _, batch)| (batch.kind(), batch.len()))
        .collect();
    assert_eq!(
        kinds,
        [
            (BatchKind::Commands, 1),
            (BatchKind::Session, 3),
            (BatchKind::Commands, 1)
        ]
    );
    for (_, _, batch) in handed {
        bench.order(Order::Commit(batch));
    }
    let lines = &bench.replica.machine().lines;
    let lines: Vec<_> = lines.iter().map(|(_, line)| &line[..]).collect();
    assert_eq!(lines, [b"a", b"b", b"c", b"d", b"e"]);
    assert_eq!(bench.replica.open(), (0, 0, 0));
}

#[test]
fn a_large_command_of_a_session_is_one_too() {
    let mut bench = opened();
    let large = Bytes::from(vec![b'x'; 20_000]);
    let clock = bench.clock;
    bench.replica.call(
        clock,
        2.into(),
        numbered(1, 1, 0),
        large.clone(),
        &mut bench.out,
    );
    let batch = bench.turn().handed().remove(0).2;
    assert_eq!(
        bench.order(Order::Commit(batch)).seen(),
        ["Reply 2 at 2: 1"]
    );
    assert_eq!(bench.replica.machine().lines[0].1, large);
    assert_eq!(bench.replica.open(), (0, 0, 0));
}

#[test]
fn the_table_is_part_of_snapshots_and_digests() {
    let mut bench = opened();
    let without = bench.replica.digest();
    bench.order(Order::Want(2));
    bench.order(Order::Commit(foreign_call(0, numbered(1, 1, 0), b"a")));
    let Some(Effect::TakeSnapshot {
        mut image,
        position,
        ..
    }) = bench.out.pop()
    else {
        panic!("a snapshot is wanted")
    };
    let stream: Vec<u8> = std::iter::from_fn(|| image.next_chunk(1))
        .flatten()
        .collect();
    let meta = SnapshotMeta {
        position,
        epoch: Epoch::default(),
        bytes: stream.len() as u64,
        checksum: 0,
    };
    let read =
        |bytes: &[u8]| Restored::read(meta, &mut std::iter::once(Bytes::copy_from_slice(bytes)));
    let mut other = Bench::from_snapshot(read(&stream).unwrap());
    assert_eq!(other.replica.digest(), bench.replica.digest());
    assert_ne!(other.replica.digest(), without);
    assert_eq!(
        other.call(9, numbered(1, 1, 0), b"a").seen(),
        ["Reply 9 at 2: 1"],
        "answered by a member that never applied it"
    );
    other.order(Order::Commit(foreign_call(1, numbered(1, 1, 0), b"a")));
    assert_eq!(other.replica.applied(), Position(3));
    assert_eq!(
        other.replica.machine().lines.len(),
        1,
        "nor applies it again"
    );
    for length in 0..stream.len() {
        // A stream that is cut between two chunks of the state machine, here of one byte, is detected by its checksum.
        assert!(read(&stream[..length]).is_err() || length == stream.len() - 5);
    }
}

/// Members of all later versions must read these bytes alike.
#[test]
fn a_session_gets_the_id_behind_its_header_once() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1));
    let open = SessionCall::open(Duration::from_millis(100));
    for (ticket, outcome) in [(1, "Opened 1: 258"), (2, "Fail 2: too many sessions")] {
        let batch = bench
            .call(ticket, open, b"\x02\x01\0\0\0\0\0\0")
            .handed()
            .remove(0)
            .2;
        assert_eq!(batch.command(0), b"\0\x64\x02\x01\0\0\0\0\0\0");
        assert_eq!(bench.order(Order::Commit(batch)).seen(), [outcome]);
    }
}

#[test]
fn an_entry_with_a_malformed_header_is_ignored() {
    let mut bench = opened();
    let label = foreign_call(0, numbered(1, 1, 0), b"").label();
    let malformed = Batch::one(label, Bytes::from_static(b"\x7fa")).of_kind(BatchKind::Session);
    bench.order(Order::Commit(malformed));
    bench.order(Order::Commit(foreign_call(1, numbered(1, 1, 0), b"b")));
    assert_eq!(bench.replica.machine().lines, [(5000, b"b".to_vec())]);
    assert_eq!(
        bench.call(2, numbered(1, 1, 0), b"b").seen(),
        ["Reply 2 at 3: 1"]
    );
}

/// Reads a snapshot with one session and one reply, after `change` has edited that session.
fn read_changed(change: fn(&mut Vec<u8>)) -> Result<Restored<Scroll>, MalformedSnapshot> {
    let (mut bench, open) = (Bench::new(), SessionCall::open(Duration::from_secs(10)));
    bench.order(Order::Commit(foreign_call(0, open, b"")));
    bench.order(Order::Want(2));
    bench.order(Order::Commit(foreign_call(1, numbered(1, 1, 0), b"a")));
    let Some(Effect::TakeSnapshot {
        mut image,
        position,
        epoch,
        ..
    }) = bench.out.pop()
    else {
        panic!("a snapshot is wanted")
    };
    let mut frames: Vec<_> = std::iter::from_fn(|| image.next_chunk(1)).collect();
    let mut session = frames[1][4..].to_vec();
    // The floor, the number of replies, and the number, log index, length and value of the reply.
    assert!(session.ends_with(&[0, 1, 1, 2, 1, 1]), "{session:?}");
    change(&mut session);
    frames[1] = [&(session.len() as u32).to_le_bytes(), &session[..]]
        .concat()
        .into();
    let meta = SnapshotMeta {
        position,
        epoch,
        bytes: 9,
        checksum: 0,
    };
    Restored::read(meta, &mut frames.into_iter())
}

#[test]
fn a_snapshot_with_a_malformed_session_is_refused() {
    let cut_off = read_changed(|session| session.truncate(3));
    let repeated = read_changed(|session| session.extend_from_within(..));
    let reply_at_floor = read_changed(|session| *session.iter_mut().nth_back(5).unwrap() = 1);
    for read in [cut_off, repeated, reply_at_floor] {
        assert_eq!(read.unwrap_err().0, "sessions");
    }
}

#[test]
fn a_command_whose_stored_reply_is_malformed_is_not_applied_again() {
    let restored = read_changed(|session| *session.last_mut().unwrap() = 0x80);
    let mut bench = Bench::from_snapshot(restored.unwrap());
    bench.order(Order::Lead(1)).call(2, numbered(1, 1, 0), b"a");
    let batch = bench.handed().remove(0).2;
    assert_eq!(
        bench.order(Order::Commit(batch)).seen(),
        ["Fail 2: the reply under this number is not kept any more"]
    );
    assert_eq!(bench.replica.machine().lines.len(), 1);
}
