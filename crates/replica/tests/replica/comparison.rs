//! A member whose state differs from that of the majority rebuilds it.

use quorate_core::{
    Batch, ByteBudget, NodeId, Position, ReadLevel, SenderInfo, StateDigest, Timestamp,
};
use quorate_replica::{Effect, ReplicaMessage};

use crate::order::Order;
use crate::support::{Bench, foreign};

impl Bench {
    /// Returns the digest that this member sends to the others.
    fn digest(&self) -> Option<StateDigest> {
        let parcel = ReplicaMessage::Log(Order::Write);
        let info = self.replica.sender_info(self.clock, NodeId(2), &parcel);
        info.state
    }

    /// Receives a message of member 2 with a digest of its own, or of a majority.
    fn hear_digest(&mut self, change: impl FnOnce(&mut SenderInfo)) -> &mut Self {
        let mut info = SenderInfo::default();
        change(&mut info);
        let parcel = ReplicaMessage::Log(Order::Write);
        self.replica
            .receive(self.clock, NodeId(2), (parcel, info), &mut self.out);
        self.turn()
    }

    /// Commits an entry of this log time.
    fn pass(&mut self, millis: u64) -> &mut Self {
        self.order(Order::Commit(Batch::noop(Timestamp(millis))))
    }
}

/// Returns a follower with two commands, and the digest of that state.
fn follower() -> (Bench, StateDigest) {
    let mut bench = Bench::new();
    bench
        .order(Order::Follow(1, 2))
        .order(Order::Commit(foreign(2, 0, &[b"a", b"b"])));
    assert_eq!(bench.digest(), None, "no interval has ended");
    let own = bench.pass(1000).digest().unwrap();
    assert_eq!(own.at, Position(2));
    (bench, own)
}

fn wrong(digest: StateDigest) -> StateDigest {
    StateDigest {
        digest: !digest.digest,
        ..digest
    }
}

#[test]
fn a_state_that_differs_serves_again_once_it_agrees() {
    let (mut bench, own) = follower();
    bench.hear_digest(|info| info.agreed = Some(own));
    assert_eq!(bench.replica.describe().differs_since, None);

    bench.pass(2000);
    let next = bench.digest().unwrap();
    bench.seen();
    bench.hear_digest(|info| info.agreed = Some(wrong(next)));
    // It is not compared again before the next digest.
    bench.order(Order::Doubt(true));
    assert_eq!(bench.replica.describe().differs_since, Some(Position(3)));
    assert_eq!(bench.replica.applied(), Position(4), "all is applied again");
    let refused = bench.seen();
    bench.submit(1, b"c").read_at(2, ReadLevel::Local);
    assert!(
        bench.seen()[0].starts_with("Fail 1: overloaded"),
        "{refused:?}"
    );

    let right = bench.pass(3000).turn().digest();
    assert_eq!(right, None, "a state in doubt is not compared");
    let right = bench.order(Order::Doubt(false)).digest().unwrap();
    bench.hear_digest(|info| info.agreed = Some(right));
    assert_eq!(bench.replica.describe().differs_since, None);
    assert!(bench.replica.halted().is_none());
}

/// The log can only be compacted behind a snapshot. A full one takes no entries, and without entries there is no comparison.
#[test]
fn a_rebuilt_state_is_stored_for_a_full_log_before_it_is_compared_again() {
    let (mut bench, own) = follower();
    bench
        .hear_digest(|info| info.agreed = Some(wrong(own)))
        .order(Order::Doubt(true));
    assert!(bench.replica.describe().differs_since.is_some());
    bench.order(Order::Weigh(ByteBudget::DEFAULT.log));
    let taken = bench.out.pop();
    assert!(matches!(taken, Some(Effect::TakeSnapshot { .. })));
}

/// Only a stored snapshot shows that the disk has space again.
#[test]
fn a_dispute_holds_snapshots_back_unless_the_disk_counts_as_full() {
    let mut bench = Bench::with(|config| config.snapshot_every_bytes = 1);
    bench
        .order(Order::Follow(1, 2))
        .hear_digest(|info| info.disputed = Some(Position(1)))
        .order(Order::Commit(foreign(2, 0, &[b"a"])));
    let takes_snapshot = |bench: &mut Bench| {
        let mut effects = bench.turn().out.iter();
        effects.any(|effect| matches!(effect, Effect::TakeSnapshot { .. }))
    };
    assert!(!takes_snapshot(&mut bench));
    bench.replica.disks_mut().set_full(true);
    bench.replica.name_all_concerns();
    assert!(takes_snapshot(&mut bench));
}

#[test]
fn the_state_after_the_last_command_is_compared_too() {
    let mut bench = Bench::new();
    bench
        .order(Order::Lead(1))
        .order(Order::Commit(foreign(2, 0, &[b"a", b"b"])))
        .turn()
        .handed();
    assert_eq!(bench.after(900).handed().len(), 0, "a client may write");
    let proposed = bench.after(200).handed();
    let [(_, _, batch)] = &proposed[..] else {
        panic!("{proposed:?}")
    };
    assert!(batch.is_noop());
    bench.order(Order::Commit(batch.clone()));
    assert_eq!(bench.digest().unwrap().at, Position(2));
    assert_eq!(
        bench.after(5000).handed().len(),
        0,
        "nothing has changed since"
    );
}

#[test]
fn a_state_that_differs_twice_ends_the_member() {
    let (mut bench, own) = follower();
    bench
        .hear_digest(|info| info.agreed = Some(wrong(own)))
        .turn();
    let halted = bench.replica.halted().unwrap();
    assert_eq!(halted.position, Position(2));
    assert!(halted.reason.contains("since log index 2"), "{halted}");
    assert_eq!(halted.exit_code(), 79);
}

#[test]
fn a_leader_tells_what_the_majority_has_and_who_cannot_agree() {
    let (mut bench, own) = follower();
    bench.order(Order::Lead(2));
    let told = |bench: &Bench| {
        let parcel = ReplicaMessage::Log(Order::Write);
        let info = bench.replica.sender_info(bench.clock, NodeId(2), &parcel);
        (info.agreed, info.disputed)
    };
    assert_eq!(told(&bench), (None, None));
    bench.hear_digest(|info| info.state = Some(own));
    assert_eq!(told(&bench), (Some(own), None));

    for interval in 2..11 {
        let next = bench.pass(interval * 1000).digest().unwrap();
        bench.hear_digest(|info| info.state = Some(wrong(next)));
    }
    let (agreed, disputed) = told(&bench);
    assert_eq!((agreed, disputed.is_some()), (Some(own), true));
    assert_eq!(
        bench.replica.describe().differs_since,
        None,
        "nobody is overruled"
    );
}

#[test]
fn a_wrong_state_that_cannot_be_rebuilt_ends_the_member() {
    // One state is on disk. The log of the other has dropped its entries.
    for (mut bench, dropped) in [(crate::saves::on_disk(), 0), (Bench::new(), 2)] {
        bench
            .order(Order::Follow(1, 2))
            .order(Order::Commit(foreign(2, 0, &[b"a", b"b"])));
        let own = bench
            .pass(1000)
            .order(Order::Forget(dropped))
            .digest()
            .unwrap();
        bench.hear_digest(|info| info.agreed = Some(wrong(own)));
        let reason = &bench.replica.halted().unwrap().reason;
        assert_eq!(
            reason.contains("not have all entries"),
            dropped > 0,
            "{reason}"
        );
    }
}

#[test]
fn an_unconfirmed_state_is_held_back_until_another_member_has_it() {
    for role in [Order::Follow(2, 2), Order::Lead(2)] {
        let (mut bench, early) = follower();
        let own = bench.pass(2000).digest().unwrap();
        let (mut bench, _) = follower();
        bench.order(Order::Last(3)).replica.await_confirmation();
        let withheld = bench.order(role).pass(2000).digest().unwrap();
        assert_eq!(withheld.at, Position::ZERO);
        for other in [withheld, early, wrong(own)] {
            bench.hear_digest(|info| info.state = Some(other)).seen();
            bench.submit(1, b"c");
            assert!(bench.seen()[0].starts_with("Fail 1: overloaded"));
        }
        bench.hear_digest(|info| info.state = Some(own));
        assert!(!bench.replica.is_unconfirmed());
        assert_eq!(bench.digest(), Some(own));

        let mut empty = Bench::new();
        empty.hear_digest(|info| info.state = Some(withheld));
        assert!(empty.replica.is_unconfirmed());
    }
}
