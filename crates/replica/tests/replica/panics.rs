//! A command that panics costs no state and no log.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_core::{Position, ReadLevel, ReadOptions, SessionCall, SnapshotMeta, SnapshotSource};
use quorate_replica::{Event, Restored};

use crate::order::Order;
use crate::scroll::Scroll;
use crate::support::{Bench, foreign};

/// Commits a batch with a command that panics, and tells the replica as a driver does.
fn panicking(bench: &mut Bench, batch: quorate_core::Batch) -> bool {
    let committed = AssertUnwindSafe(|| drop(bench.order(Order::Commit(batch)).seen()));
    catch_unwind(committed).expect_err("the command panics");
    let now = bench.clock.now;
    bench.replica.on_panic(now, "a slip", &mut bench.out)
}

fn lines(bench: &Bench) -> Vec<&[u8]> {
    let lines = bench.replica.machine().lines.iter();
    lines.map(|line| &line.1[..]).collect()
}

#[test]
fn state_before_a_panic_serves_local_reads_only() {
    let mut bench = Bench::new();
    bench
        .order(Order::Lead(1))
        .order(Order::Commit(foreign(2, 0, &[b"a", b"b"])))
        .submit(7, b"panic");
    let own = bench.handed()[0].2.clone();
    bench.submit(8, b"later").read(9).seen();
    assert!(panicking(&mut bench, own));
    let failed = bench.replica.failed_command().unwrap();
    assert_eq!(failed.position, Position(3));
    assert!(failed.reason.ends_with("a slip"), "{failed}");
    let unknown = "it is not known whether the request was or will be carried out";
    assert_eq!(
        bench.turn().seen(),
        [
            format!("Fail 7: {unknown}"),
            format!("Fail 8: {unknown}"),
            "Fail 9: the member has stopped".to_owned(),
        ]
    );
    assert_eq!(lines(&bench), [b"a", b"b"]);

    bench.order(Order::Commit(foreign(2, 2, &[b"c"])));
    bench.submit(1, b"d").read(2).read_at(3, ReadLevel::Local);
    let after = Position(3);
    bench.read_at(
        4,
        ReadOptions {
            level: ReadLevel::Local,
            after,
        },
    );
    let seen = bench.seen().join("\n");
    assert!(seen.contains("Fail 1: the member has stopped"), "{seen}");
    assert!(seen.contains("Fail 2: the member has stopped"), "{seen}");
    assert!(seen.contains("Read 3: "), "{seen}");
    assert!(
        seen.contains("Fail 4: position 3 was not applied"),
        "{seen}"
    );
    assert_eq!(bench.replica.applied(), Position(2));
}

#[test]
fn state_is_rebuilt_from_the_newest_snapshot_within_a_batch() {
    let mut bench = Bench::new();
    bench.order(Order::Commit(foreign(2, 0, &[b"a", b"b"])));
    bench.replica.request_snapshot();
    let Some(quorate_replica::Effect::TakeSnapshot {
        position,
        epoch,
        mut image,
        ..
    }) = bench.turn().out.pop()
    else {
        panic!("a snapshot is taken")
    };
    let snapshot = SnapshotMeta {
        position,
        epoch,
        bytes: 9,
        checksum: 9,
    };
    bench.event(Event::SnapshotStored { snapshot }).seen();
    assert!(panicking(
        &mut bench,
        foreign(2, 2, &[b"c", b"d", b"panic", b"e"])
    ));
    assert!(bench.replica.describe().is_rebuilding);
    // The rebuilding needs the entries behind the snapshot that it loads.
    let (compacted, position) = (bench.replica.log().compacted(), Position(4));
    let later = SnapshotMeta {
        position,
        ..snapshot
    };
    bench.event(Event::SnapshotStored { snapshot: later });
    assert_eq!(bench.replica.log().compacted(), compacted);
    bench.read_at(1, ReadLevel::Local);
    let seen = bench.seen();
    assert_eq!(seen[0], "Load 2");
    assert!(seen[1].starts_with("Fail 1: overloaded"), "{seen:?}");
    let mut chunks = std::iter::from_fn(|| image.next_chunk(1 << 10));
    let restored = Restored::read(snapshot, &mut chunks).unwrap();
    bench.replica.loaded(restored, &mut bench.out);
    bench.turn();
    assert!(!bench.replica.describe().is_rebuilding);
    assert_eq!(lines(&bench), [b"a", b"b", b"c", b"d"]);
    assert_eq!(bench.replica.applied(), Position(4));

    // A snapshot of a member that has applied the command replaces the state.
    let snapshot = SnapshotMeta {
        position: Position(9),
        ..snapshot
    };
    bench.event(Event::Fetched { snapshot });
    assert_eq!(bench.replica.failed_command(), None);
}

#[test]
fn a_second_panic_ends_the_member() {
    let mut bench = Bench::new();
    assert!(panicking(&mut bench, foreign(2, 0, &[b"panic"])));
    let now = bench.clock.now;
    assert!(!bench.replica.on_panic(now, "elsewhere", &mut bench.out));
}

/// Another rebuilding could panic again, without end.
#[test]
fn a_command_that_panics_during_the_rebuilding_ends_the_member() {
    let mut bench = Bench::new();
    assert!(panicking(&mut bench, foreign(2, 0, &[b"flaky", b"panic"])));
    assert!(!panicking(&mut bench, foreign(2, 2, &[b"a"])));
    assert_eq!(
        bench.replica.failed_command().unwrap().position,
        Position(2)
    );
}

#[test]
fn a_panic_ends_the_member_if_its_first_state_cannot_be_restored() {
    for (line, goes_on) in [
        ("sound", true),
        ("unwritable", false),
        ("unreadable", false),
    ] {
        let first = Scroll {
            lines: vec![(0, line.into())],
            ..Scroll::default()
        };
        let mut bench = Bench::from_snapshot(Restored::empty(first));
        assert_eq!(
            panicking(&mut bench, foreign(2, 0, &[b"panic"])),
            goes_on,
            "{line}"
        );
    }
}

#[test]
fn a_state_on_disk_is_not_rebuilt_after_a_panic() {
    let mut bench = crate::saves::on_disk();
    assert!(panicking(&mut bench, foreign(2, 0, &[b"a", b"panic"])));
    assert_eq!(bench.replica.halted().unwrap().position, Position(2));
    assert!(!bench.replica.describe().is_rebuilding);
}

#[test]
fn a_command_that_halts_the_machine_gets_no_reply_and_is_the_last() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1)).submit(7, b"halt");
    let own = bench.handed()[0].2.clone();
    bench
        .order(Order::Commit(own))
        .order(Order::Commit(foreign(2, 0, &[b"a"])));
    assert!(!bench.seen().iter().any(|it| it.starts_with("Reply")));
    assert_eq!(bench.replica.halted().unwrap().position, Position(1));
    assert_eq!(lines(&bench), [b"halt"]);
}

#[test]
fn a_stop_fails_the_writes_that_were_not_proposed_yet() {
    let mut bench = Bench::new();
    (bench.replica).submit(
        bench.clock,
        quorate_core::Ticket(7),
        "a".into(),
        &mut bench.out,
    );
    bench.replica.fail_pending(&mut bench.out);
    assert_eq!(bench.seen(), ["Fail 7: the member has stopped"]);
}

#[test]
fn a_command_of_a_session_that_halts_the_machine_gets_no_reply() {
    let mut bench = Bench::new();
    let mut commit = |ticket, call, command| {
        let own = bench
            .order(Order::Lead(1))
            .call(ticket, call, command)
            .handed()
            .remove(0)
            .2;
        bench.order(Order::Commit(own)).out.pop()
    };
    let Some(quorate_replica::Effect::Opened { session, .. }) =
        commit(1, SessionCall::Open { ttl_millis: 9_000 }, b"")
    else {
        panic!("a session is opened")
    };
    let (sequence, received) = (1, 0);
    let answer = commit(
        2,
        SessionCall::Apply {
            session,
            sequence,
            received,
        },
        b"halt",
    );
    assert!(answer.is_none(), "{answer:?}");
    assert_eq!(bench.replica.halted().unwrap().position, Position(2));
}
