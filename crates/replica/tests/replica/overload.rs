//! Admission control: the leader accepts only as many commands as it can complete soon, and tells rejected clients when to
//! try again.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Batch, ByteBudget, CommandId, Epoch, Life, NodeId, Position, Rejection, RequestError,
    SnapshotMeta, SnapshotSource, Ticket,
};
use quorate_replica::{Effect, ReplicaMessage, Restored};

use crate::order::Order;
use crate::support::{Bench, foreign};
use crate::theirs;

static COMMAND: [u8; 60 << 10] = [7; 60 << 10];

/// Returns a leader that has completed one such command every ten milliseconds, about 6 MB/s, and then stops.
fn busy() -> Bench {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1));
    let mut waiting = VecDeque::new();
    for number in 0..220 {
        if number < 200 {
            bench.submit(number, &COMMAND);
        }
        waiting.extend(bench.handed().into_iter().map(|(_, _, batch)| batch));
        if number >= 20 {
            bench.order(Order::Commit(waiting.pop_front().unwrap()));
            bench.after(10);
        }
    }
    assert_eq!(bench.replica.open(), (0, 0, 0));
    bench.seen();
    bench
}

/// Returns the number of commands accepted before the first rejection, and the delay named in it.
fn fill(bench: &mut Bench, from: u64) -> (u64, Duration) {
    for number in from..from + 10_000 {
        bench.submit(number, &COMMAND);
        let refused = bench.out.iter().find_map(|effect| match effect {
            Effect::Fail {
                failure: RequestError::Overloaded { retry_after },
                ..
            } => Some(*retry_after),
            _ => None,
        });
        if let Some(retry_after) = refused {
            return (number - from, retry_after);
        }
    }
    panic!("nothing is refused")
}

fn forward(bench: &mut Bench, attempt: u64, sequence: u64) -> Option<Rejection> {
    let label = CommandId {
        origin: NodeId(2),
        life: Life(5),
        sequence,
        ..CommandId::default()
    };
    let parcel = ReplicaMessage::Forward {
        epoch: Epoch {
            round: 1,
            ..Epoch::default()
        },
        attempt: theirs(attempt),
        batch: Batch::one(label, Bytes::from_static(&COMMAND)),
    };
    bench.seen();
    bench.receive(2, parcel);
    bench.out.iter().find_map(|effect| match effect {
        Effect::Send {
            parcel: ReplicaMessage::Refused { why, .. },
            ..
        } => Some(*why),
        _ => None,
    })
}

#[test]
fn what_is_taken_is_what_is_completed_within_a_quarter_of_a_second() {
    let mut bench = busy();
    let (taken, _) = fill(&mut bench, 1000);
    assert!((23..=26).contains(&taken), "{taken}");
}

#[test]
fn who_is_refused_later_is_told_to_come_later() {
    let mut bench = busy();
    fill(&mut bench, 1000);
    bench.seen();
    let mut told = Vec::new();
    for number in 0..40 {
        bench.submit(5000 + number, &COMMAND);
        told.extend(bench.out.drain(..).filter_map(|effect| match effect {
            Effect::Fail {
                failure: RequestError::Overloaded { retry_after },
                ..
            } => Some(retry_after),
            _ => None,
        }));
    }
    assert!(told.is_sorted() && told.len() == 40, "{told:?}");
    // Ten milliseconds for each command, as measured before.
    assert!(
        told[39] > Duration::from_millis(350) && told[39] < Duration::from_millis(450),
        "{told:?}"
    );
}

#[test]
fn room_is_there_again_as_soon_as_something_is_completed() {
    let mut bench = busy();
    fill(&mut bench, 1000);
    let handed = bench.handed();
    let half = handed.len() as u64 / 2;
    for (_, _, batch) in handed.into_iter().take(half as usize) {
        bench.order(Order::Commit(batch));
    }
    bench.seen();
    let (taken, _) = fill(&mut bench, 20_000);
    assert!(taken >= half, "{taken} of {half}");
}

#[test]
fn little_to_do_does_not_lower_what_may_be_taken() {
    let mut bench = busy();
    for _ in 0..50 {
        bench.after(100);
    }
    bench.submit(900, b"a");
    bench.seen();
    let (taken, _) = fill(&mut bench, 1000);
    assert!((22..=26).contains(&taken), "{taken}");
}

#[test]
fn who_asks_for_little_at_a_time_may_come_with_much_at_once() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1));
    for number in 0..100 {
        bench.submit(number, &COMMAND);
        for (_, _, batch) in bench.handed() {
            bench.order(Order::Commit(batch));
        }
        bench.after(10).seen();
    }
    // No command ever had to wait, so the completion rate is unknown.
    assert!(fill(&mut bench, 1000).0 > 1000);
}

#[test]
fn a_disk_that_stands_still_for_a_moment_makes_nobody_be_refused() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1));
    let mut waiting = VecDeque::new();
    // One command arrives every ten milliseconds, and then only one in ten is completed.
    for number in 0..120 {
        bench.submit(number, &COMMAND);
        let fails = |effect: &Effect<_, _>| matches!(effect, Effect::Fail { .. });
        assert!(!bench.out.iter().any(fails), "{number} is taken");
        waiting.extend(bench.handed().into_iter().map(|(_, _, batch)| batch));
        if number < 100 || number % 10 == 0 {
            bench.order(Order::Commit(waiting.pop_front().unwrap()));
        }
        bench.after(10);
    }
}

#[test]
fn what_others_forward_counts_until_it_is_applied_or_another_leads() {
    let mut bench = busy();
    let mut taken = Vec::new();
    let refused = (0..1000).find_map(|number| {
        let refused = forward(&mut bench, number + 1, number);
        taken.extend(bench.handed());
        Some((number, refused?))
    });
    let Some((accepted, Rejection::Overloaded { retry_after })) = refused else {
        panic!("{refused:?}")
    };
    assert!(retry_after >= Duration::from_millis(10), "{retry_after:?}");
    assert!((23..=26).contains(&accepted), "{accepted}");
    assert_eq!(fill(&mut bench, 1000).0, 0, "one budget for all");
    let (_, _, first) = taken.remove(0);
    bench.order(Order::Commit(first));
    assert_eq!(forward(&mut bench, 2000, 2000), None, "one was applied");
    assert!(forward(&mut bench, 2001, 2001).is_some());
    bench.order(Order::Follow(2, 2)).order(Order::Lead(3));
    bench.seen();
    assert!(fill(&mut bench, 30_000).0 > 20, "it may never be applied");
}

#[test]
fn a_forward_that_the_log_refuses_takes_nothing() {
    let mut bench = busy();
    for number in 0..100 {
        bench.order(Order::Refuse(Rejection::NoRoom));
        let refused = forward(&mut bench, number + 1, number);
        assert_eq!(refused, Some(Rejection::NoRoom));
    }
    assert!(fill(&mut bench, 1000).0 > 20);
}

#[test]
fn a_client_is_told_what_the_leader_told_its_member() {
    let mut bench = Bench::new();
    bench.order(Order::Follow(1, 2)).submit(7, b"a");
    let attempt = bench.handed()[0].1;
    let retry_after = Duration::from_millis(321);
    let why = Rejection::Overloaded { retry_after };
    bench.receive(2, ReplicaMessage::Refused { attempt, why });
    let failure = RequestError::Overloaded { retry_after };
    assert!(bench.out.iter().any(|effect| matches!(
        effect,
        Effect::Fail { ticket: Ticket(7), failure: told } if *told == failure
    )));
    assert_eq!(bench.replica.applied(), Position::ZERO);
}

/// After a restart between a snapshot and the record of its compaction, the log once stayed full forever.
#[test]
fn a_log_that_is_nearly_full_is_shortened_though_nothing_more_is_applied() {
    let log = ByteBudget::DEFAULT.log;
    let mut bench = Bench::new();
    bench.order(Order::Commit(foreign(2, 0, &[b"a"])));
    bench.order(Order::Weigh(log / 2));
    assert_eq!(bench.seen(), [""; 0], "there is room, and none is due");
    bench.order(Order::Weigh(log));
    let Some(Effect::TakeSnapshot { mut image, .. }) = bench.out.pop() else {
        panic!("what is applied makes room")
    };
    let bytes: Vec<u8> = std::iter::from_fn(|| image.next_chunk(100))
        .flatten()
        .collect();
    let meta = SnapshotMeta {
        position: Position(1),
        epoch: Epoch::default(),
        bytes: bytes.len() as u64,
        checksum: 0,
    };
    // The member crashed after the snapshot and before the record of the compaction.
    let restored = Restored::read(meta, &mut std::iter::once(bytes.into())).unwrap();
    let mut again = Bench::from_snapshot(restored);
    again.order(Order::Weigh(log / 2));
    assert_eq!(again.replica.log().compacted(), None);
    again.order(Order::Weigh(log));
    assert!(again.replica.log().compacted().is_some());
}

#[test]
fn first_burst_goes_to_the_leader_only_as_fast_as_commands_complete() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1));
    for number in 0..40 {
        bench.submit(number, &COMMAND);
    }
    let first = bench.handed();
    assert_eq!(first.len(), 1, "more than 16 KiB");
    bench.order(Order::Commit(first[0].2.clone()));
    assert!(bench.replica.deadline() <= Some(bench.clock.now));
    assert_eq!(bench.turn().handed().len(), 8, "eight for one");

    // Half of the timeout is over. Sent commands may still be committed, so only the others are rejected.
    bench.after(500);
    let rejected = bench.out.iter().filter_map(|effect| match effect {
        Effect::Fail { ticket, failure } => {
            assert!(matches!(failure, RequestError::Overloaded { .. }));
            Some(ticket.0)
        }
        _ => None,
    });
    assert!(rejected.eq((9..40).rev()));
}

/// Forwards one command of member `from` to the leader, without a turn. Two fill the first window.
fn forward_of(bench: &mut Bench, from: u64, number: u64) {
    let label = CommandId {
        origin: NodeId(from),
        life: Life(5),
        sequence: number,
        ..CommandId::default()
    };
    let parcel = ReplicaMessage::Forward {
        epoch: bench.replica.status().epoch,
        attempt: theirs(number + 1),
        batch: Batch::one(label, Bytes::from_static(&COMMAND[..15 << 10])),
    };
    bench.receive(from, parcel);
}

/// Returns the members that were told that the leader is overloaded.
fn refused(bench: &Bench) -> Vec<u64> {
    let told = bench.out.iter().filter_map(|effect| match effect {
        Effect::Send {
            to,
            parcel:
                ReplicaMessage::Refused {
                    why: Rejection::Overloaded { .. },
                    ..
                },
        } => Some(to.0),
        _ => None,
    });
    told.collect()
}

fn rejected(bench: &Bench) -> usize {
    let is_rejection = |effect: &&Effect<_, _>| {
        matches!(
            effect,
            Effect::Fail {
                failure: RequestError::Overloaded { .. },
                ..
            }
        )
    };
    bench.out.iter().filter(is_rejection).count()
}

#[test]
fn forwards_of_all_members_share_one_window() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1));
    for number in 0..6 {
        forward_of(&mut bench, 2, number);
        forward_of(&mut bench, 3, number);
    }
    let first = bench.handed();
    assert_eq!(first.len(), 2, "16 KiB");
    bench.order(Order::Commit(first[0].2.clone()));
    assert!(bench.replica.deadline() <= Some(bench.clock.now));
    assert_eq!(bench.turn().handed().len(), 8, "eight for one");
    assert_eq!(refused(bench.after(49)), [0; 0]);
    assert_eq!(refused(bench.after(1)), [2, 3], "before they are repeated");
}

#[test]
fn forward_of_a_member_that_lags_waits_until_it_has_caught_up_or_is_refused() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1)).order(Order::Matched(1));
    bench.order(Order::Commit(foreign(4, 0, &[b"a", b"b"])));
    bench.after(40).after(130).seen();
    forward_of(&mut bench, 3, 0);
    forward_of(&mut bench, 2, 0);
    let origins = |bench: &mut Bench| -> Vec<_> {
        let handed = bench.handed().into_iter();
        handed.map(|(.., batch)| batch.label().origin.0).collect()
    };
    assert_eq!(origins(&mut bench), [2], "it holds up nobody");
    assert_eq!(refused(bench.after(50)), [3]);
    forward_of(&mut bench, 3, 1);
    assert_eq!(origins(&mut bench), [0; 0]);
    assert_eq!(origins(bench.order(Order::Matched(2)).after(40)), [3]);
}

/// A diverged backup can need a longer log, which only its own clients may bring about.
#[test]
fn member_that_has_confirmed_nothing_does_not_count_as_lagging() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1)).order(Order::Matched(0));
    bench.order(Order::Commit(foreign(4, 0, &[b"a"])));
    bench.after(40).after(130).seen();
    forward_of(&mut bench, 3, 0);
    assert_eq!(bench.handed().len(), 1);
}

#[test]
fn refusal_by_the_leader_also_rejects_what_waits_for_the_window() {
    let mut bench = Bench::new();
    bench.order(Order::Follow(1, 2));
    for number in 0..5 {
        bench.submit(number, &COMMAND);
    }
    let attempt = bench.handed()[0].1;
    let retry_after = Duration::ZERO;
    let why = Rejection::Overloaded { retry_after };
    bench.receive(2, ReplicaMessage::Refused { attempt, why });
    assert_eq!(rejected(&bench), 5);
}

#[test]
fn follower_rejects_commands_for_as_long_as_a_refusal_took() {
    let mut bench = Bench::new();
    bench.order(Order::Follow(1, 2)).submit(1, b"a");
    let attempt = bench.handed()[0].1;
    let retry_after = Duration::ZERO;
    let why = Rejection::Overloaded { retry_after };
    bench.after(30);
    bench.receive(2, ReplicaMessage::Refused { attempt, why });
    bench.after(29).seen();
    assert_eq!(rejected(bench.submit(2, b"b")), 1);
    assert_eq!(bench.after(1).submit(3, b"c").handed().len(), 1);
}

#[test]
fn batch_behind_a_slow_one_is_not_repeated_until_it_is_overdue_itself() {
    let mut bench = Bench::new();
    bench
        .order(Order::Follow(1, 2))
        .submit(1, b"a")
        .submit(2, b"b");
    let first = bench.handed().remove(0).2;
    bench.after(90).order(Order::Commit(first));
    assert_eq!(bench.after(179).handed().len(), 0);
    assert_eq!(bench.after(1).handed().len(), 1, "after twice the latency");
}

#[test]
fn burst_after_a_stall_waits_for_the_next_completion() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1)).submit(99, b"a");
    let stalled = bench.handed().remove(0).2;
    bench.after(900).order(Order::Commit(stalled));
    for number in 0..5 {
        bench.submit(number, &COMMAND);
    }
    assert_eq!(rejected(bench.after(99)), 0);
    assert_eq!(rejected(bench.after(1)), 4, "a tenth of the timeout");
}

#[test]
fn repeated_batch_is_timed_from_its_first_copy() {
    let mut bench = Bench::new();
    bench.order(Order::Follow(1, 2));
    for number in 0..20 {
        bench.submit(number, &COMMAND);
    }
    let first = bench.handed().remove(0).2;
    assert_eq!(bench.after(150).handed().len(), 1, "it is repeated");
    bench.order(Order::Commit(first));
    assert_eq!(bench.turn().handed().len(), 1, "the window has not grown");
}

#[test]
fn repeated_forward_is_not_proposed_again() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1));
    assert_eq!(forward(&mut bench, 1, 0), None);
    let batch = bench.handed().remove(0).2;
    assert_eq!(forward(&mut bench, 2, 0), None);
    assert_eq!(bench.handed().len(), 0, "it is in the log");
    bench.order(Order::Commit(batch));
    assert_eq!(forward(&mut bench, 3, 0), None);
    assert_eq!(bench.handed().len(), 0, "it is applied");
}

#[test]
fn forwards_that_are_never_applied_free_the_window_after_the_timeout() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1));
    (0..2).for_each(|number| forward_of(&mut bench, 2, number));
    bench.after(1000).seen();
    forward_of(&mut bench, 2, 2);
    assert_eq!(bench.handed().len(), 1);
}

#[test]
fn large_commands_that_complete_rarely_show_their_true_rate() {
    let mut bench = Bench::with(|config| config.request_timeout = Duration::from_secs(60));
    bench.order(Order::Lead(1));
    let mut waiting = VecDeque::new();
    // Five commands complete together every half second: 600 kB/s, and not 3 MB/s.
    for round in 0..12 {
        (0..if round == 0 { 15 } else { 5 })
            .for_each(|n| _ = bench.submit(round * 20 + n, &COMMAND));
        (0..5).for_each(|_| _ = bench.after(100));
        for _ in 0..5 {
            waiting.extend(bench.turn().handed().into_iter().map(|(.., batch)| batch));
            bench.order(Order::Commit(waiting.pop_front().unwrap()));
        }
    }
    let Some(Rejection::Overloaded { .. }) = forward(&mut bench, 1, 0) else {
        panic!("ten commands are a second of work")
    };
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_small_command_is_not_refused_because_large_ones_wait() {
    for millis in [10, 80, 160] {
        let mut bench = Bench::new();
        bench.order(Order::Lead(1));
        let (mut sent, mut large_refused) = (VecDeque::new(), 0);
        // The link takes one large command in that time, and three are offered.
        for round in 0..200 {
            for (number, length) in [COMMAND.len(), COMMAND.len(), COMMAND.len(), 10]
                .into_iter()
                .enumerate()
            {
                bench.submit(4 * round + number as u64, &COMMAND[..length]);
            }
            bench.after(millis);
            for effect in &bench.out {
                if let Effect::Fail { ticket, failure } = effect {
                    assert_ne!(ticket.0 % 4, 3, "{millis} ms, round {round}: {failure}");
                    large_refused += 1;
                }
            }
            sent.extend(bench.handed().into_iter().map(|(_, _, batch)| batch));
            while let Some(batch) = sent.pop_front() {
                let is_large = batch.bytes() >= COMMAND.len() as u64;
                bench.order(Order::Commit(batch));
                if is_large {
                    break;
                }
            }
        }
        assert!(large_refused > 300, "{large_refused}");
    }
}

#[test]
fn small_commands_are_taken_while_another_member_forwards_large_ones() {
    let mut bench = busy();
    assert!((0..1000).any(|number| forward(&mut bench, number + 1, number).is_some()));
    bench.seen();
    for number in 0..2 {
        assert_eq!(bench.submit(1000 + number, b"a").handed().len(), 1);
        forward_of(&mut bench, 3, number);
        assert_eq!(bench.handed().len(), 1);
    }
}

#[test]
fn small_forward_overtakes_only_the_large_ones_of_other_members() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1));
    forward(&mut bench, 1, 0);
    forward(&mut bench, 2, 1);
    forward_of(&mut bench, 2, 2);
    assert_eq!(bench.handed().len(), 0);
    forward_of(&mut bench, 3, 0);
    assert_eq!(bench.handed().len(), 1);
    assert_eq!(refused(bench.after(50)), [2], "only the large one");
    assert_eq!(bench.handed()[0].2.label().sequence, 2);
}

#[test]
fn refusal_of_a_large_command_spares_the_small_ones_of_its_member() {
    let mut bench = Bench::new();
    bench.order(Order::Follow(1, 2)).submit(1, &COMMAND);
    let handed = bench.submit(2, b"a").handed();
    assert_eq!(handed.len(), 2, "the large one takes none of its window");
    let attempt = handed[0].1;
    let retry_after = Duration::ZERO;
    let why = Rejection::Overloaded { retry_after };
    bench.after(30);
    bench.receive(2, ReplicaMessage::Refused { attempt, why });
    assert_eq!(rejected(bench.submit(3, b"b")), 1);
    assert_eq!(bench.after(25).handed().len(), 1, "after it has lingered");
    bench.seen();
    assert_eq!(rejected(bench.submit(4, &COMMAND)), 1);
}

#[test]
fn advised_burst_grows_with_the_window_and_is_accepted() {
    assert_eq!(Bench::new().replica.burst_bytes(), 24 << 10);
    let mut bench = busy();
    // Four members may send as much at once.
    let commands = 4 * bench.replica.burst_bytes() / COMMAND.len() as u64;
    assert!(
        (8..fill(&mut bench, 1000).0).contains(&commands),
        "{commands}"
    );
}

#[test]
fn lag_behind_large_commands_refuses_small_ones_only_from_half_the_timeout_on() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1)).order(Order::Matched(1));
    bench.order(Order::Commit(foreign(4, 0, &[&COMMAND, &COMMAND])));
    bench.after(40).after(400).seen();
    forward_of(&mut bench, 3, 0);
    assert_eq!(bench.handed().len(), 1);
    forward_of(bench.after(200), 3, 1);
    assert_eq!(refused(bench.after(50)), [3]);
}
