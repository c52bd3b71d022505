//! Hostile messages: a member keeps running whatever it receives, and counts messages that no correct peer sends.

use proptest::prelude::*;
use quorate_core::{
    Batch, BatchBuilder, BatchKind, CommandId, Configuration, NodeId, Output, Position, Timestamp,
    decode,
};
use quorate_paxos::{
    Accepted, Ballot, Lease, Message, Offer, Paxos, PaxosConfig, Promise, Record, Value, Vote,
};
use quorate_test_kit::hostile::{Event, change};
use quorate_test_kit::{self as kit, Solo};

const EDGES: &[u64] = &[
    0,
    1,
    3,
    1 << 24,
    (1 << 62) - 1,
    1 << 62,
    (1 << 62) + 1,
    u64::MAX - 1,
    u64::MAX,
];

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![4 => 0..8u64, 1 => prop::sample::select(EDGES)]
}

fn position() -> impl Strategy<Value = Position> {
    number().prop_map(Position)
}

fn ballot() -> impl Strategy<Value = Ballot> {
    (number(), prop_oneof![1..4u64, number()]).prop_map(|(round, node)| Ballot {
        round,
        node: NodeId(node),
    })
}

fn batch() -> impl Strategy<Value = Batch> {
    (1..5usize, number(), any::<bool>()).prop_map(|(count, sequence, noop)| {
        if noop {
            return Batch::noop(Timestamp(1));
        }
        let mut builder = BatchBuilder::new();
        (0..count).for_each(|n| builder.push(&[n as u8]));
        let label = CommandId {
            sequence,
            ..CommandId::default()
        };
        builder.finish(label).unwrap()
    })
}

/// Generates batches that name members, well-formed or not.
fn members() -> impl Strategy<Value = Batch> {
    (configuration(), number(), 0..4u8).prop_map(|(configuration, sequence, odd)| {
        let mut body = Batch::configuration(&configuration).body().to_vec();
        if odd == 0 {
            body.push(0);
        }
        let label = CommandId {
            sequence,
            ..CommandId::default()
        };
        Batch::one(label, body.into()).of_kind(BatchKind::Configuration)
    })
}

/// Boxed, because the trees of all its uses would overflow the stack of an unoptimised build.
fn value() -> impl Strategy<Value = Value> {
    let batch = prop_oneof![4 => batch(), 1 => members()];
    (ballot(), batch)
        .prop_map(|(born, batch)| Value { born, batch })
        .boxed()
}

/// Generates configurations, most of them invalid.
fn configuration() -> impl Strategy<Value = Configuration> {
    let ids = prop::collection::vec(1..6u64, 1..5);
    (ids, prop::collection::vec(1..8u64, 0..3)).prop_map(|(voters, learners)| {
        let nodes = |ids: Vec<u64>| ids.into_iter().map(NodeId).collect::<Vec<_>>();
        Configuration::founding(&nodes(voters), &nodes(learners))
    })
}

fn snapshot() -> impl Strategy<Value = Offer> {
    let configured = prop::option::of((position(), configuration()));
    (position(), ballot(), configured)
        .prop_map(|(position, born, configuration)| Offer {
            meta: kit::snapshot(position.get(), born.epoch()),
            configuration,
        })
        .boxed()
}

fn promise() -> impl Strategy<Value = Message> {
    let vote = (position(), ballot(), value()).prop_map(|(first, ballot, value)| Vote {
        first,
        ballot,
        value,
    });
    (
        ballot(),
        position(),
        prop::option::of(position()),
        prop::collection::vec(vote, 0..4),
        position(),
        prop::option::weighted(0.2, snapshot()),
    )
        .prop_map(|(ballot, at, next, votes, chosen, forgotten)| {
            let promise = Promise {
                ballot,
                at,
                next,
                votes,
                chosen,
                forgotten,
            };
            Message::Promise(promise.into())
        })
}

fn accepted() -> impl Strategy<Value = Message> {
    let runs = prop::collection::vec((number(), number()), 0..4);
    (ballot(), number(), position(), runs).prop_map(|(ballot, round, chosen, taken)| {
        Message::Accepted(Accepted {
            ballot,
            round,
            chosen,
            taken: taken.into(),
        })
    })
}

fn message() -> impl Strategy<Value = Message> {
    let values = prop::collection::vec(value(), 0..4);
    prop_oneof![
        (ballot(), position(), position(), prop::option::of(ballot())).prop_map(
            |(ballot, at, configured, released)| Message::Prepare {
                ballot,
                at,
                configured,
                released,
            }
        ),
        promise(),
        (ballot(), position(), position(), values).prop_map(|(ballot, chosen, first, values)| {
            Message::Accept {
                ballot,
                chosen,
                first,
                values: values.into(),
            }
        }),
        accepted(),
        ballot().prop_map(|promised| Message::Nack { promised }),
        (ballot(), position()).prop_map(|(ballot, upto)| Message::Chosen { ballot, upto }),
        (ballot(), position(), number()).prop_map(|(ballot, chosen, round)| {
            Message::Heartbeat {
                ballot,
                chosen,
                round,
            }
        }),
        (ballot(), snapshot()).prop_map(|(ballot, offer)| Message::Snapshot {
            ballot,
            offer: offer.into(),
        }),
        (ballot(), position()).prop_map(|(ballot, chosen)| Message::Bid { ballot, chosen }),
        (
            ballot(),
            position(),
            prop::option::of(ballot()),
            any::<bool>(),
            any::<bool>()
        )
            .prop_map(|(promised, configured, follows, bids, answer)| {
                let hears = (1..4).map(NodeId).collect();
                Message::Gossip {
                    promised,
                    configured,
                    hears,
                    follows,
                    bids,
                    answer,
                }
            }),
    ]
}

fn event() -> impl Strategy<Value = Event<Message>> {
    // Under the sender's own ballot, a message passes the first check.
    let said = (2..6u64, message(), any::<bool>()).prop_map(|(from, message, own)| {
        Event::Message(from, if own { owned(message, from) } else { message })
    });
    let members = configuration().prop_map(|all| all.members().to_vec());
    prop_oneof![
        12 => said,
        3 => Just(Event::Timeout),
        3 => Just(Event::Sync),
        1 => Just(Event::Propose),
        1 => Just(Event::Read),
        1 => Just(Event::Fetched),
        1 => change(members).prop_map(Event::Change),
        1 => prop::option::of(1..5u64).prop_map(Event::Transfer),
    ]
}

/// First ballot of the tested member.
const FIRST: Ballot = Ballot {
    round: 1,
    node: NodeId(1),
};

/// Returns the message with a ballot that its sender may use.
fn owned(mut message: Message, from: u64) -> Message {
    match &mut message {
        Message::Prepare { ballot, .. }
        | Message::Accept { ballot, .. }
        | Message::Chosen { ballot, .. }
        | Message::Heartbeat { ballot, .. }
        | Message::Snapshot { ballot, .. }
        | Message::Bid { ballot, .. } => ballot.node = NodeId(from),
        Message::Promise(promise) => promise.ballot = FIRST,
        Message::Accepted(accepted) => accepted.ballot = FIRST,
        Message::Nack { .. } | Message::Gossip { .. } => {}
    }
    message
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    #[test]
    #[ignore = "long: `cargo xtask long-tests` runs it"]
    fn nothing_that_is_said_stops_a_member(
        events in prop::collection::vec(event(), 1..60),
        leases in any::<bool>(),
    ) {
        let ids = [1, 2, 3].map(NodeId);
        let config = PaxosConfig {
            lease: leases.then_some(Lease { drift_ppm: 1000 }),
            ..PaxosConfig::new(ids[0], &ids)
        };
        // Each step checks the order of the log's positions.
        let mut victim = Solo::<Paxos>::new(config);
        for event in events {
            victim.on_event(event);
        }
    }

    #[test]
    fn no_bytes_stop_the_decoder(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
        // Invalid bytes may fail to decode, but must not panic.
        let _ = decode::<Message>(bytes.into());
    }
}

#[test]
fn what_no_member_says_is_counted() {
    let ids = [1, 2, 3].map(NodeId);
    let mut victim = Solo::<Paxos>::new(PaxosConfig::new(ids[0], &ids));
    let foreign = Ballot {
        round: 1,
        node: NodeId(3),
    };
    let message = Message::Prepare {
        ballot: foreign,
        at: Position(1),
        configured: Position::ZERO,
        released: None,
    };
    victim.receive(2, message);
    assert_eq!(victim.log.anomalies(), 1, "a ballot of another");
}

/// Peers refuse a round above the highest, and a round that wraps would break the promise.
#[test]
fn a_member_bids_in_the_last_round_but_not_beyond_it() {
    let (ids, last) = ([1, 2, 3].map(NodeId), Ballot::ROUND_MAX);
    for (round, expected) in [(last - 1, Some(last)), (last, None)] {
        let mut victim = Solo::<Paxos>::new(PaxosConfig::new(ids[0], &ids));
        let (ballot, chosen) = (
            Ballot {
                round,
                node: ids[1],
            },
            Position::ZERO,
        );
        let mut outputs = victim.receive(2, Message::Bid { ballot, chosen });
        outputs.extend(victim.sync());
        let own = outputs.iter().find_map(|output| match output {
            Output::Persist {
                record: Record::Promise { ballot, .. },
                ..
            } if ballot.node == ids[0] => Some(ballot.round),
            _ => None,
        });
        assert_eq!((own, victim.log.anomalies()), (expected, 0));
    }
}
