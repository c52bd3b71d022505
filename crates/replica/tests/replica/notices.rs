//! Notifications about the commit index.

use quorate_core::Position;
use quorate_replica::ReplicaMessage;

use crate::order::{Order, Said};
use crate::support::{Bench, foreign};
use crate::theirs;

/// Returns a leader that has told member 2 this commit index.
fn told(upto: u64) -> Bench {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1)).seen();
    say(&mut bench, 2, Said::Commit(upto));
    bench
}

fn say(bench: &mut Bench, to: u64, what: Said) -> Vec<String> {
    bench.order(Order::Say(to, what)).seen()
}

fn sent(to: u64, what: Said) -> String {
    let message: ReplicaMessage<Order> = ReplicaMessage::Log(Order::Say(to, what));
    format!("Send to {to}: {message:?}")
}

#[test]
fn a_notice_waits_a_moment_and_then_leaves_once() {
    let mut bench = told(4);
    assert_eq!(bench.seen(), [""; 0]);
    assert_eq!(say(&mut bench, 2, Said::Commit(5)), [""; 0]);
    assert_eq!(say(&mut bench, 3, Said::Commit(5)), [""; 0]);
    assert!(bench.replica.deadline() > Some(bench.clock.now));
    let both = [sent(2, Said::Commit(5)), sent(3, Said::Commit(5))];
    assert_eq!(bench.after(1).seen(), both, "5 includes 4");
    assert_eq!(bench.after(1).seen(), [""; 0]);
}

#[test]
fn a_message_that_says_as_much_takes_the_place_of_a_notice() {
    let mut bench = told(4);
    let entries = say(&mut bench, 2, Said::Entries);
    assert_eq!(entries, [sent(2, Said::Entries)]);
    assert_eq!(bench.after(1).seen(), [""; 0]);
}

#[test]
fn a_notice_leaves_ahead_of_what_says_nothing_of_it() {
    let mut bench = told(4);
    let both = [sent(2, Said::Commit(4)), sent(2, Said::Vote)];
    assert_eq!(say(&mut bench, 2, Said::Vote), both);
    assert_eq!(bench.after(1).seen(), [""; 0]);
}

#[test]
fn a_member_whose_client_waits_is_told_at_once() {
    let mut bench = told(4);
    bench.order(Order::Commit(foreign(2, 0, &[b"a"]))).seen();
    let (first, second) = (Said::Commit(5), Said::Commit(6));
    assert_eq!(say(&mut bench, 3, first), [""; 0], "nobody waits there");
    assert_eq!(say(&mut bench, 2, first), [sent(2, first)]);
    assert_eq!(say(&mut bench, 2, second), [""; 0], "its client has heard");
}

#[test]
fn a_read_elsewhere_does_not_wait_for_a_notice() {
    let mut bench = told(4);
    let question = ReplicaMessage::ReadAt {
        round: theirs(7),
        lease: false,
    };
    bench.receive(2, question).seen();
    let seen = bench.order(Order::Answer(1, 4)).seen();
    let answer = ReplicaMessage::<Order>::ReadFrom {
        round: theirs(7),
        leased: false,
        answer: Ok(Position(4)),
    };
    let answer = format!("Send to 2: {answer:?}");
    assert_eq!(seen, [sent(2, Said::Commit(4)), answer]);
}
