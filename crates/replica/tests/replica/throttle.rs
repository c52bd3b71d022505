//! A leader slows the writes down for a member that cannot catch up, and for no other.

use std::time::Duration;

use quorate_core::{AutoPromotion, Change, Configuration, Member, NodeId, SenderInfo};
use quorate_replica::ReplicaMessage;

use crate::order::Order;
use crate::support::Bench;

/// With its overhead, it weighs 1,000 bytes.
const COMMAND: &[u8] = &[b'x'; 932];
const RECEIVER: NodeId = NodeId(3);

/// Leader whose client writes a command every 10 ms if it can, while member 3 fetches.
struct Leader {
    bench: Bench,
    received: u64,
    is_waiting: bool,
    tickets: u64,
}

impl Leader {
    fn of(voters: &[u64], learners: &[u64]) -> Self {
        let mut bench = Bench::new();
        bench.replica.store_entries(100);
        bench.replica.share_entries();
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let members = Configuration::founding(&ids(voters), &ids(learners));
        bench.order(Order::Members(members)).order(Order::Lead(1));
        bench.order(Order::Matched(0)).seen();
        Self {
            bench,
            received: 0,
            is_waiting: false,
            tickets: 0,
        }
    }

    /// Lets the receiver send a message with these facts.
    fn hear(&mut self, matched: u64, fetched: Option<(u64, u64)>) {
        let info = SenderInfo {
            sent: Some(Duration::ZERO),
            fetched,
            ..SenderInfo::default()
        };
        let message = (ReplicaMessage::Log(Order::Matched(matched)), info);
        let Bench {
            replica,
            clock,
            out,
        } = &mut self.bench;
        replica.receive(*clock, RECEIVER, message, out);
    }

    /// Runs for a second, in which `each` is called every 10 ms. Returns the number of commits.
    fn second(&mut self, mut each: impl FnMut(&mut Self)) -> usize {
        let mut commits = 0;
        for _ in 0..100 {
            each(self);
            if !std::mem::replace(&mut self.is_waiting, true) {
                self.tickets += 1;
                self.bench.submit(self.tickets, COMMAND);
            }
            for (.., batch) in self.bench.after(10).handed() {
                commits += usize::from(!batch.is_noop());
                self.is_waiting &= batch.is_noop();
                self.bench.order(Order::Commit(batch));
            }
        }
        commits
    }

    /// Runs for a second in which the receiver gets so many bytes of a large snapshot.
    fn fetching(&mut self, bytes: u64) -> usize {
        self.second(|this| {
            this.received += bytes / 100;
            this.hear(0, Some((this.received, 1 << 40)));
        })
    }

    /// Returns a leader of three voters that slows the writes down.
    fn slowed() -> Self {
        let mut this = Self::of(&[1, 2, 3], &[]);
        this.fetching(40_000);
        assert_eq!(
            this.bench.replica.describe().slows_writes_for,
            Some(RECEIVER)
        );
        this
    }
}

#[test]
fn writes_above_the_rate_of_a_voter_that_fetches_get_half_that_rate() {
    let commits = Leader::slowed().fetching(40_000);
    assert!((19..=21).contains(&commits), "{commits}");
}

#[test]
fn writes_are_not_slowed_while_the_gap_shrinks() {
    let mut leader = Leader::of(&[1, 2, 3], &[]);
    assert_eq!([(); 3].map(|()| leader.fetching(130_000)), [100; 3]);
}

#[test]
fn short_fetches_slow_no_writes() {
    let mut leader = Leader::of(&[1, 2, 3], &[]);
    let commits = leader.second(|this| {
        this.received = this.received % 3000 + 100;
        this.hear(0, Some((this.received, 3000)));
    });
    assert_eq!(commits, 100);
}

#[test]
fn a_new_copy_slows_writes_only_in_the_place_of_a_silent_voter() {
    let mut beside_healthy = Leader::of(&[1, 2], &[3]);
    assert_eq!([(); 2].map(|()| beside_healthy.fetching(40_000)), [100; 2]);

    assert_eq!(beside_healthy.bench.replica.describe().outpaced, None);
    beside_healthy.bench.replica.expect_voters(&[RECEIVER]);
    assert_eq!(beside_healthy.fetching(40_000), 100);
    assert_eq!(
        beside_healthy.bench.replica.describe().outpaced,
        Some(RECEIVER)
    );
    beside_healthy.fetching(4_000_000);
    assert_eq!(beside_healthy.bench.replica.describe().outpaced, None);

    assert!(slows_beside_a_silent_voter(None, &[NodeId(4)]));
    assert!(slows_beside_a_silent_voter(Some(AutoPromotion::Vote), &[]));
}

#[test]
fn a_read_copy_slows_no_writes() {
    assert!(!slows_beside_a_silent_voter(None, &[NodeId(5)]));
}

/// Returns `true` if writes are slowed for learner 4, which has this `promotion`.
fn slows_beside_a_silent_voter(promotion: Option<AutoPromotion>, expected: &[NodeId]) -> bool {
    // The scripted log knows only member 3 as a peer. Here that is the silent voter.
    let mut replacing = Leader::of(&[1, 2, 3], &[]);
    let mut learner = Member::learner(NodeId(4), "");
    learner.wish = promotion;
    let members = Configuration::founding(&[1, 2, 3].map(NodeId), &[]);
    replacing.bench.order(Order::Members(
        members.changed(&Change::Add(learner)).unwrap(),
    ));
    let Bench {
        replica,
        clock,
        out,
    } = &mut replacing.bench;
    for (millis, received) in [(0, 1), (300, 4), (300, 7)] {
        clock.now = clock.now + Duration::from_millis(millis);
        let info = SenderInfo {
            sent: Some(Duration::ZERO),
            fetched: Some((received, 1 << 40)),
            ..SenderInfo::default()
        };
        let message = (ReplicaMessage::Log(Order::Doubt(false)), info);
        replica.receive(*clock, NodeId(4), message, out);
        replica.expect_voters(expected);
    }
    assert_eq!(replica.describe().outpaced, None);
    replica.describe().slows_writes_for == Some(NodeId(4))
}

#[test]
fn writes_are_not_slowed_for_a_silent_receiver() {
    let mut leader = Leader::slowed();
    leader.second(|_| {});
    assert_eq!(leader.second(|_| {}), 100);
}

#[test]
fn writes_stay_slow_until_the_receiver_has_the_entries_of_the_log_too() {
    let (mut leader, mut matched) = (Leader::slowed(), 0);
    let mut ticks = 0;
    let commits = leader.second(|this| {
        ticks += 1;
        matched += u64::from(ticks % 10 == 0);
        this.hear(matched, None);
    });
    assert!(commits < 30, "{commits}");
    leader.second(|this| this.hear(this.bench.replica.status().committed.get(), None));
    assert_eq!(leader.bench.replica.describe().slows_writes_for, None);
}

#[test]
fn writes_are_not_slowed_for_a_receiver_that_makes_no_progress() {
    for is_fetching in [false, true] {
        let mut leader = Leader::slowed();
        let fetched = is_fetching.then_some((leader.received, 1 << 40));
        for _ in 0..2 {
            leader.second(|this| this.hear(0, fetched));
        }
        assert_eq!(leader.bench.replica.describe().slows_writes_for, None);
    }
}

#[test]
fn without_entries_on_disk_the_writes_during_a_fetch_have_to_fit_into_the_log() {
    let mut leader = Leader::of(&[1, 2, 3], &[]);
    leader.bench = Bench::with(|config| config.snapshot_every_bytes = 1 << 37);
    let members = Configuration::founding(&[1, 2, 3].map(NodeId), &[]);
    leader
        .bench
        .order(Order::Members(members))
        .order(Order::Lead(1));
    // The log holds an eighth of the snapshot, so the clients get a sixteenth of the rate.
    leader.fetching(320_000);
    let commits = leader.fetching(320_000);
    assert!((19..=21).contains(&commits), "{commits}");
}
