//! Operator requests. Any member forwards them to the leader, which accepts only those that can be completed.

use quorate_core::{
    Change, ChangeError, Configuration, Epoch, Member, NodeId, Position, Rejection, Report, Ticket,
};
use quorate_replica::{Clock, Effect, MemberOrder, OrderAnswer, ReplicaMessage};

use crate::order::Order;
use crate::support::{Bench, foreign};
use crate::theirs;

fn reconfigure(bench: &mut Bench, ticket: u64, change: Change) -> Vec<String> {
    let Bench {
        replica,
        clock,
        out,
    } = bench;
    replica.reconfigure(*clock, Ticket(ticket), change, out);
    bench.turn().seen()
}

fn in_epoch(round: u64) -> Epoch {
    Epoch {
        round,
        ..Epoch::default()
    }
}

fn order(epoch: u64, number: u64) -> ReplicaMessage<Order> {
    ReplicaMessage::Order {
        epoch: in_epoch(epoch),
        number: theirs(number),
        order: MemberOrder::Transfer(Some(NodeId(2))),
    }
}

/// Returns a leader of members 1 to 3 with 5000 committed positions. Member 3 is a learner and was heard just now.
fn leader() -> Bench {
    let two = Configuration::founding(&[NodeId(1), NodeId(2)], &[NodeId(3)]);
    let mut bench = Bench::new();
    bench.order(Order::Lead(1)).order(Order::Members(two));
    let commands = vec![&b"a"[..]; 5000];
    bench.order(Order::Commit(foreign(2, 0, &commands)));
    bench.seen();
    bench
}

#[test]
fn a_change_that_needs_the_vote_of_who_does_not_answer_or_is_far_behind_is_not_begun() {
    let declined = |ticket, why| {
        let why = Rejection::Change(why);
        let report = Report::Declined {
            ticket: Ticket(ticket),
            why,
        };
        vec![format!("{report:?}")]
    };
    let behind = ChangeError::Behind(NodeId(3));
    let vote = Change::Promote(NodeId(3));
    let mut bench = leader();
    let seen = reconfigure(&mut bench, 1, vote.clone());
    assert_eq!(seen, declined(1, behind), "it was never heard");
    let mut young = Bench::new();
    let two = Configuration::founding(&[NodeId(1), NodeId(2)], &[NodeId(3)]);
    young.order(Order::Lead(1)).order(Order::Members(two));
    young.after(1).order(Order::Matched(0)).seen();
    let seen = reconfigure(&mut young, 1, vote.clone());
    assert_eq!(
        seen,
        declined(1, behind),
        "it has just come, and has nothing"
    );
    bench.after(1).order(Order::Matched(903)).seen();
    let seen = reconfigure(&mut bench, 2, vote.clone());
    assert_eq!(seen, declined(2, behind), "4097 positions are missing");
    bench.order(Order::Matched(904)).seen();
    let seen = reconfigure(&mut bench, 3, vote.clone());
    assert!(seen[0].contains("Changed"), "{seen:?}");
    bench.after(1001).seen();
    let seen = reconfigure(&mut bench, 4, vote);
    assert_eq!(seen, declined(4, behind), "not heard for a second");
}

#[test]
fn voters_are_not_taken_away_where_too_few_of_the_others_answer() {
    let three = Configuration::founding(&[1, 2, 3].map(NodeId), &[]);
    let mut bench = Bench::new();
    bench.order(Order::Lead(1)).order(Order::Members(three));
    bench.after(1).order(Order::Matched(0)).seen();
    let without = |id| Change::Remove(NodeId(id));
    let seen = reconfigure(&mut bench, 1, without(2));
    assert!(seen[0].contains("Changed"), "1 and 3 are there: {seen:?}");
    let seen = reconfigure(&mut bench, 2, without(3));
    assert!(seen[0].contains("Silent"), "1 alone of two: {seen:?}");
    let seen = reconfigure(&mut bench, 3, Change::Add(Member::learner(NodeId(4), "")));
    assert!(seen[0].contains("Changed"), "no vote changes: {seen:?}");
}

#[test]
fn an_order_to_a_member_that_does_not_lead_is_handed_to_the_leader_and_answered() {
    let mut bench = Bench::new();
    bench.order(Order::Follow(4, 2)).seen();
    let seen = reconfigure(&mut bench, 7, Change::Remove(NodeId(3)));
    let number = Bench::own(1);
    assert_eq!(seen.len(), 1);
    assert!(
        seen[0].starts_with("Send to 2: Order") && seen[0].contains(&number.to_string()),
        "{seen:?}"
    );
    let answer = OrderAnswer::Reconfigured(Position(9));
    let ordered = ReplicaMessage::Ordered { number, answer };
    bench.receive(2, ordered.clone()).receive(2, ordered);
    let (ticket, at) = (Ticket(7), Position(9));
    let report = Report::Reconfigured { ticket, at };
    assert_eq!(bench.seen(), [format!("{report:?}")], "once");

    reconfigure(&mut bench, 8, Change::Remove(NodeId(3)));
    bench.after(1000);
    let report = Report::Undecided { ticket: Ticket(8) };
    let seen = bench.seen();
    assert_eq!(
        seen,
        [format!("{report:?}")],
        "nobody knows what came of it"
    );
}

#[test]
fn a_leader_carries_out_what_another_member_hands_it_once_and_in_its_epoch() {
    let mut bench = Bench::again(
        quorate_replica::ReplicaConfig::new(NodeId(1), Bench::LIFE),
        2,
    );
    bench.order(Order::Lead(3)).seen();
    let seen = bench.receive(3, order(3, 5)).seen();
    assert!(seen[0].contains("Handed"), "{seen:?}");
    let again = bench.receive(3, order(3, 5)).receive(3, order(3, 4));
    assert_eq!(again.seen(), Vec::<String>::new(), "taken before, or later");
    bench.order(Order::HandedOver(Ok((NodeId(2), in_epoch(4)))));
    let told = bench.out.drain(..).find_map(|effect| match effect {
        Effect::Send {
            to,
            parcel: ReplicaMessage::Ordered { number, answer },
        } => Some((to, number, answer)),
        _ => None,
    });
    let answer = OrderAnswer::Transferred(NodeId(2), in_epoch(4));
    assert_eq!(told, Some((NodeId(3), theirs(5), answer)));
    let seen = bench.receive(3, order(4, 6)).seen();
    assert!(seen[0].contains("Declined(NotLeader"), "{seen:?}");
    let former = bench.receive(3, order(2, 7)).seen();
    assert_eq!(
        former,
        Vec::<String>::new(),
        "a former life may have taken it"
    );
    let Clock { now, .. } = bench.clock;
    assert!(bench.replica.deadline().is_none_or(|at| at > now));
}

#[test]
fn the_oldest_of_too_many_orders_ends_as_undecided() {
    for role in [Order::Follow(1, 2), Order::Lead(1)] {
        let mut bench = Bench::new();
        bench.order(role).seen();
        let add = |ticket| {
            reconfigure(
                &mut bench,
                ticket,
                Change::Add(Member::learner(NodeId(4), "")),
            )
        };
        let mut seen: Vec<_> = (1..=17).flat_map(add).collect();
        seen.retain(|it| it.contains("Undecided"));
        assert_eq!(
            seen,
            [format!("{:?}", Report::Undecided { ticket: Ticket(1) })]
        );
    }
}
