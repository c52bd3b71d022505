//! Log time in the timestamps of entries.

use std::time::Duration;

use quorate_core::{
    Batch, Configuration, Instant, NodeId, Position, Rejection, SenderInfo, Timestamp,
};
use quorate_replica::{ReplicaMessage, Restored};

use crate::order::Order;
use crate::scroll::Scroll;
use crate::support::{Bench, foreign};

const HOUR: u64 = 3_600_000;

/// Returns a member that is the only voter.
fn alone() -> Bench {
    let mut bench = Bench::new();
    let alone = Configuration::founding(&[NodeId(1)], &[]);
    bench.order(Order::Members(alone));
    bench
}

/// Returns a leader at log time 5000, with a deadline in its state at 6000.
fn with_an_end() -> Bench {
    let scroll = Scroll {
        wakeup: Some(6_000),
        ..Scroll::default()
    };
    let mut bench = Bench::from_snapshot(Restored::empty(scroll));
    bench.order(Order::Lead(1)).seen();
    bench
}

/// Like [`with_an_end`], but the leader knows the clock of its follower, and has committed an entry since.
fn with_an_end_and_a_follower() -> Bench {
    let mut bench = with_an_end();
    let first = Order::Commit(Batch::noop(Timestamp(5_000)));
    bench.after_hearing(0).order(first).seen();
    bench
}

impl Bench {
    /// Lets time pass, at the end of which the follower is heard.
    fn after_hearing(&mut self, millis: u64) -> &mut Self {
        self.clock.now = self.clock.now + Duration::from_millis(millis);
        self.clock.wall = self.clock.wall.plus_millis(millis);
        let (nothing, wall) = (ReplicaMessage::Log(Order::Doubt(false)), self.clock.wall);
        self.hear(2, nothing, |info| info.wall = Some(wall));
        self.after(0)
    }

    /// Delivers a message with information about its sender.
    fn hear(
        &mut self,
        from: u64,
        parcel: ReplicaMessage<Order>,
        tell: impl FnOnce(&mut SenderInfo),
    ) {
        let mut info = SenderInfo::default();
        tell(&mut info);
        let (clock, from) = (self.clock, NodeId(from));
        self.replica
            .receive(clock, from, (parcel, info), &mut self.out);
        self.turn();
    }

    /// Returns `true` if the log was asked about a read since the last call.
    fn asked(&mut self) -> bool {
        self.seen().iter().any(|effect| effect.contains("Asked"))
    }

    /// Returns the log time with which this leader stamps a command.
    fn stamp(&mut self) -> u64 {
        let batch = self.submit(1, b"a").handed().pop();
        batch.expect("a proposal").2.label().time.0
    }
}

#[test]
fn log_time_goes_on_when_something_is_due_and_never_back() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1)).submit(1, b"a");
    let batch = bench.handed().remove(0).2;
    bench
        .order(Order::Commit(batch.stamped(Timestamp(9000))))
        .seen();
    bench.order(Order::Commit(
        foreign(2, 0, &[b"b"]).stamped(Timestamp(8000)),
    ));
    assert_eq!(bench.replica.machine().lines[1].0, 9000);
    assert_eq!(bench.replica.machine().time, 9000);
}

#[test]
fn a_wall_clock_that_jumps_moves_log_time_by_one_percent() {
    for (wall, stamp) in [(5_000 + HOUR, 105_000 + 1_000), (0, 105_000 - 1_000)] {
        let mut bench = alone();
        assert_eq!(bench.order(Order::Lead(1)).stamp(), 5_000);
        bench.clock.wall = Timestamp(wall);
        for _ in 0..100 {
            bench.after(1_000);
        }
        // The first of these seconds passed before the leader read its wall clock.
        assert!(bench.stamp().abs_diff(stamp) <= 10, "{wall}");
        let difference = bench.replica.next_clock_difference();
        assert!(difference.is_some_and(|it| it.member.is_none() && it.is_large()));
        assert_eq!(bench.replica.next_clock_difference(), None);
    }
}

#[test]
fn a_new_leader_goes_on_where_log_time_was_whatever_its_wall_clock_says() {
    for wall in [0, HOUR] {
        let mut bench = Bench::new();
        bench.clock.wall = Timestamp(wall);
        bench
            .order(Order::Follow(1, 2))
            .order(Order::Commit(Batch::noop(Timestamp(70_000))))
            .after(1_000);
        let stamp = bench.order(Order::Lead(2)).stamp();
        assert_eq!(stamp, 70_990, "a follower counts as slowly as a leader may");
    }
}

#[test]
fn after_all_were_down_log_time_goes_on_at_the_lower_median_of_the_clocks() {
    let day = 24 * HOUR;
    // Clocks of this member and of two others. The first of these is heard at once.
    let cases = [
        ([day, day + 5, day + 9], day, day + 5),
        ([day + HOUR, day, day + 9], day, day + 9),
        ([day, HOUR, day + 9], 2 * HOUR, day),
    ];
    for ([own, second, third], first, later) in cases {
        let mut bench = Bench::new();
        let three = Configuration::founding(&[1, 2, 3].map(NodeId), &[]);
        bench.clock.wall = Timestamp(own);
        bench
            .order(Order::Members(three))
            .order(Order::Commit(Batch::noop(Timestamp(2 * HOUR))));
        let message = || ReplicaMessage::Log(Order::Doubt(false));
        bench.hear(2, message(), |info| info.wall = Some(Timestamp(second)));
        assert_eq!(bench.order(Order::Lead(1)).stamp(), first);
        bench.hear(3, message(), |info| info.wall = Some(Timestamp(third)));
        let stamp = bench.after(1_000).stamp();
        assert_eq!(stamp, later + 1_000);
    }
}

#[test]
fn a_first_leader_without_a_majority_begins_at_the_earliest_clock_that_it_knows() {
    for (own, other) in [(HOUR, 9 * HOUR), (9 * HOUR, HOUR)] {
        let mut bench = Bench::new();
        let five = Configuration::founding(&[1, 2, 3, 4, 5].map(NodeId), &[]);
        bench.clock.wall = Timestamp(own);
        bench.order(Order::Members(five));
        let message = ReplicaMessage::Log(Order::Doubt(false));
        bench.hear(2, message, |info| info.wall = Some(Timestamp(other)));
        assert_eq!(bench.order(Order::Lead(1)).stamp(), HOUR);
    }
}

#[test]
fn a_member_that_has_heard_a_leader_is_not_set_forward_by_clocks() {
    let mut bench = Bench::new();
    bench.clock.wall = Timestamp(9 * HOUR);
    bench.order(Order::Follow(1, 2));
    bench.hear(2, ReplicaMessage::Log(Order::Doubt(false)), |info| {
        info.log_time = Some(Timestamp(HOUR));
        info.wall = Some(Timestamp(9 * HOUR));
    });
    assert_eq!(bench.order(Order::Lead(2)).stamp(), HOUR);
}

#[test]
fn a_leader_that_steps_down_when_it_advances_log_time_keeps_no_deadline_for_it() {
    let mut bench = with_an_end();
    bench.order(Order::Resign).after(1_000).after(60_000);
    assert_eq!(bench.replica.status().leader, None);
    let deadline = bench.replica.deadline();
    assert!(deadline.is_none_or(|deadline| deadline > bench.clock.now));
}

#[test]
fn a_read_waits_until_what_should_have_ended_has() {
    let mut bench = with_an_end();
    assert!(bench.after(999).read(1).asked(), "nothing is due");
    bench.clock.now = bench.clock.now + Duration::from_millis(1);
    assert!(!bench.read(2).asked());
    let late = Batch::noop(Timestamp(6_000));
    assert!(bench.order(Order::Commit(late)).asked());
    assert_eq!(bench.replica.machine().wakeup, None);
}

#[test]
fn a_read_does_not_wait_for_an_end_while_commands_are_under_way_or_nothing_is_committed() {
    let mut bench = with_an_end_and_a_follower();
    bench.submit(1, b"a").order(Order::Last(2)).seen();
    assert!(bench.after_hearing(1_500).read(2).asked());

    let mut bench = with_an_end_and_a_follower();
    assert!(!bench.after_hearing(1_500).read(1).asked());
    assert!(!bench.after_hearing(999).asked());
    assert!(bench.after_hearing(1).asked());
    assert!(bench.read(2).asked(), "it is known to be stuck");
}

#[test]
fn the_time_of_a_read_comes_with_the_answer_of_the_leader() {
    let mut bench = Bench::new();
    bench.order(Order::Follow(1, 2)).read(1);
    let answer = ReplicaMessage::ReadFrom {
        round: Bench::own(1),
        leased: false,
        answer: Ok(Position::ZERO),
    };
    bench.hear(2, answer, |info| info.log_time = Some(Timestamp(HOUR)));
    assert_eq!(
        bench.seen().last().unwrap(),
        "Read 1: linearizable at 0, 0ns behind"
    );
    assert_eq!(bench.replica.read_time(), Timestamp(HOUR));
    assert_eq!(bench.clock.now, Instant::ZERO);
}

#[test]
fn a_leader_tells_each_member_when_its_question_came() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1));
    let round = Bench::own(7);
    bench.receive(
        2,
        ReplicaMessage::ReadAt {
            round,
            lease: false,
        },
    );
    bench.after(30).order(Order::Answer(1, 0));
    let answer = ReplicaMessage::ReadFrom {
        round,
        leased: false,
        answer: Ok(Position::ZERO),
    };
    let told = |to, parcel| bench.replica.sender_info(bench.clock, NodeId(to), parcel);
    assert_eq!(told(2, &answer).log_time, Some(Timestamp(5_000)));
    assert_eq!(told(3, &answer).log_time, None);
}

#[test]
fn after_an_outage_no_read_is_answered_before_log_time_has_been_set_forward() {
    let mut bench = Bench::new();
    bench.clock.wall = Timestamp(HOUR);
    // An entry of the former leader, which this one applies only after it was asked.
    let former = foreign(2, 1, &[b"wake"]).stamped(Timestamp(5_000));
    let lead = ReplicaMessage::Log(Order::Lead(1));
    bench
        .order(Order::Last(1))
        .hear(2, lead, |info| info.wall = Some(Timestamp(HOUR)));
    assert!(!bench.read(1).asked());
    bench.submit(2, b"a");
    assert!(!bench.order(Order::Commit(former)).asked());
    assert!(!bench.after(5_000).asked(), "it waits without a limit");
    let forward = Batch::noop(Timestamp(HOUR + 5_000));
    assert!(bench.order(Order::Commit(forward)).asked());
    assert_eq!(bench.replica.machine().wakeup, None);
}

#[test]
fn after_an_outage_a_rejected_no_op_holds_reads_back_unless_the_disk_is_full() {
    let rejected = |why| {
        let mut bench = Bench::new();
        bench.clock.wall = Timestamp(HOUR);
        let lead = ReplicaMessage::Log(Order::Lead(1));
        bench
            .order(Order::Last(1))
            .hear(2, lead, |info| info.wall = Some(Timestamp(HOUR)));
        assert!(!bench.read(1).asked());
        let former = foreign(2, 1, &[b"wake"]).stamped(Timestamp(5_000));
        bench.order(Order::Commit(former)).order(Order::Refuse(why));
        bench
    };
    assert!(rejected(Rejection::NoRoom).asked());

    let retry_after = Duration::from_millis(50);
    let mut bench = rejected(Rejection::Overloaded { retry_after });
    assert!(!bench.after(50).asked());
    let forward = Batch::noop(Timestamp(HOUR + 50));
    assert!(bench.order(Order::Commit(forward)).asked());
    assert_eq!(bench.replica.machine().wakeup, None);
}

#[test]
fn a_leader_that_outlasts_an_outage_commits_what_has_expired_before_it_answers() {
    let mut bench = with_an_end_and_a_follower();
    bench.submit(1, b"a").order(Order::Last(2)).seen();
    // The follower is back, but the command is not committed yet.
    assert!(!bench.after(20_000).after_hearing(1).read(2).asked());
    assert!(
        !bench.after_hearing(5_000).asked(),
        "it waits without a limit"
    );
    let late = Batch::noop(Timestamp(30_001));
    assert!(bench.order(Order::Commit(late)).asked());
    assert_eq!(bench.replica.machine().wakeup, None);
}

/// Returns a command that sets a deadline at 6000.
fn wake() -> Batch {
    foreign(2, 0, &[b"wake"]).stamped(Timestamp(5_000))
}

#[test]
fn a_read_asks_again_if_a_command_from_before_an_outage_has_set_what_has_expired() {
    let answer = |bench: &mut Bench, round, at| {
        let answer = ReplicaMessage::ReadFrom {
            round: Bench::own(round),
            leased: false,
            answer: Ok(Position(at)),
        };
        bench.hear(2, answer, |info| info.log_time = Some(Timestamp(HOUR)));
        bench.after(0).seen().join(", ")
    };
    for can_commit in [true, false] {
        let mut bench = Bench::new();
        bench.order(Order::Follow(1, 2)).read(1);
        bench.order(Order::Commit(wake())).seen();
        let seen = answer(&mut bench, 1, 0);
        assert!(
            seen.contains("ReadAt") && !seen.contains("Read 1"),
            "{seen}"
        );
        assert_eq!(answer(&mut bench, 1, 0), "", "that is the old question");
        if can_commit {
            bench.order(Order::Commit(Batch::noop(Timestamp(HOUR))));
        }
        let at = 1 + u64::from(can_commit);
        let read = format!("Read 1: linearizable at {at}, 0ns behind");
        assert!(answer(&mut bench, 2, at).ends_with(&read));
    }
}

#[test]
fn a_leader_applies_the_commands_of_an_outage_before_it_answers() {
    let mut bench = Bench::new();
    bench.order(Order::Lead(1)).after_hearing(0);
    bench.order(Order::Last(1)).after(20_000).seen();
    assert!(bench.read(1).asked(), "the command may never be committed");
    // The question comes in the turn of the commit.
    let commit = ReplicaMessage::Log(Order::Commit(wake()));
    let (clock, commit) = (bench.clock, (commit, SenderInfo::default()));
    (bench.replica).receive(clock, NodeId(2), commit, &mut bench.out);
    assert!(!bench.read(2).after(0).asked());
    let late = Batch::noop(Timestamp(25_000));
    assert!(bench.order(Order::Commit(late)).asked());
    assert_eq!(bench.replica.machine().wakeup, None);
}

#[test]
fn a_leader_that_was_paused_commits_what_has_expired_before_it_answers() {
    let mut bench = with_an_end_and_a_follower();
    // It has heard its follower, and proposes a command, before it looks at the read.
    bench.after_hearing(20_000).submit(1, b"a");
    assert!(!bench.read(2).asked());
    let late = Batch::noop(Timestamp(25_000));
    assert!(bench.order(Order::Commit(late)).asked());
}
