//! Hostile messages (R30): a member does not panic, does not undo committed entries except by replacing its state, and does
//! not use unlimited memory.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::{
    Batch, BatchKind, CommandId, Configuration, Epoch, Member, NodeId, Output, Position, Rejection,
    ReplicatedLog, Timestamp, WriteAck,
};
use quorate_primary_backup::{
    Append, Configured, Holding, Message, Missing, Point, PrimaryBackup, PrimaryBackupConfig, Run,
    STARTS, appoint,
};
use quorate_test_kit::hostile::{self, Event, local_event};
use quorate_test_kit::{Solo, snapshot};

fn number() -> impl Strategy<Value = u64> {
    const MAX: u64 = u64::MAX;
    hostile::number(&[MAX, MAX - 1, MAX / 4, MAX / 4 + 1, 1 << 40])
}

/// Generates epochs, most of them valid, of a few members.
fn epoch() -> impl Strategy<Value = Epoch> {
    let likely = (0..4u64, 0..2u64, 0..4u64).prop_map(|(round, start, node)| Epoch {
        round: round * STARTS + start,
        node: NodeId(node),
    });
    let wild = (number(), 0..4u64).prop_map(|(round, node)| Epoch {
        round,
        node: NodeId(node),
    });
    prop_oneof![8 => likely, 1 => wild]
}

fn position() -> impl Strategy<Value = Position> {
    number().prop_map(Position)
}

fn point() -> impl Strategy<Value = Point> {
    (position(), epoch()).prop_map(|(position, epoch)| {
        let nowhere = position == Position::ZERO;
        let epoch = if nowhere { Epoch::default() } else { epoch };
        Point { position, epoch }
    })
}

/// Generates configurations of four members: voters, learners, and joint ones.
fn configuration() -> impl Strategy<Value = Configuration> {
    (1..16u8, 0..16u8, proptest::option::of(1..16u8)).prop_map(|(voters, learners, next)| {
        let ids = |set: u8| (1..5u64).filter(move |id| set >> (id - 1) & 1 == 1);
        let simple = |voters: u8| {
            let learners = learners & !voters;
            let voters: Vec<_> = ids(voters).map(NodeId).collect();
            let learners: Vec<_> = ids(learners).map(NodeId).collect();
            Configuration::founding(&voters, &learners)
        };
        let before = simple(voters);
        let joint = next.and_then(|next| before.joint(&simple(next)));
        joint.unwrap_or(before)
    })
}

/// Generates lists of members, most of them invalid.
fn members() -> impl Strategy<Value = Vec<Member>> {
    let member = (0..6u64, any::<bool>()).prop_map(|(id, votes)| {
        if votes {
            Member::voter(NodeId(id), "")
        } else {
            Member::learner(NodeId(id), "")
        }
    });
    proptest::collection::vec(member, 0..5)
}

fn run() -> impl Strategy<Value = Run> {
    let command = number().prop_map(|sequence| {
        let label = CommandId {
            sequence,
            ..CommandId::default()
        };
        Batch::one(label, Bytes::from_static(b"x"))
    });
    let batch = prop_oneof![
        3 => command,
        2 => Just(Batch::noop(Timestamp::ZERO)),
        2 => configuration().prop_map(|members| Batch::configuration(&members)),
        1 => Just(Batch::one(CommandId::default(), "no members".into()).of_kind(BatchKind::Configuration)),
    ];
    (epoch(), batch).prop_map(|(epoch, batch)| Run { epoch, batch })
}

fn configured() -> impl Strategy<Value = Option<Configured>> {
    let known = (position(), configuration());
    let known = known.prop_map(|(at, configuration)| Configured { at, configuration });
    proptest::option::of(known)
}

fn holding() -> impl Strategy<Value = Holding> {
    let void = proptest::option::of(position());
    (position(), position(), void).prop_map(|(verified, matched, void)| Holding {
        verified,
        matched,
        void,
    })
}

fn message() -> impl Strategy<Value = Message> {
    let runs = proptest::collection::vec(run(), 0..4);
    prop_oneof![
        (epoch(), point(), position(), runs).prop_map(|(epoch, prev, commit, runs)| {
            let runs = runs.into_iter().collect();
            Message::Append(Append {
                epoch,
                prev,
                commit,
                runs,
            })
        }),
        (epoch(), position(), position(), number()).prop_map(|(epoch, commit, last, round)| {
            Message::Heartbeat {
                epoch,
                commit,
                last,
                round,
            }
        }),
        (epoch(), position()).prop_map(|(epoch, commit)| Message::Commit { epoch, commit }),
        (epoch(), point(), any::<bool>(), configured()).prop_map(
            |(epoch, last, lost, configured)| {
                let meta = snapshot(last.position.get(), last.epoch);
                Message::Snapshot {
                    epoch,
                    meta,
                    lost,
                    configured,
                }
            }
        ),
        (epoch(), point()).prop_map(|(epoch, last)| Message::Handover { epoch, last }),
        (epoch(), holding()).prop_map(|(epoch, holding)| Message::Accepted { epoch, holding }),
        (epoch(), position(), point(), position(), position()).prop_map(
            |(epoch, prev, hint, base, floor)| {
                Message::Missing(Missing {
                    epoch,
                    prev,
                    hint,
                    base,
                    floor,
                })
            }
        ),
        (epoch(), number(), holding()).prop_map(|(epoch, round, holding)| {
            Message::HeartbeatReply {
                epoch,
                round,
                holding,
            }
        }),
        epoch().prop_map(|epoch| Message::Inquire { epoch }),
        epoch().prop_map(|epoch| Message::Fence { epoch }),
        (epoch(), epoch(), point()).prop_map(|(epoch, asked, last)| Message::Position {
            epoch,
            asked,
            last
        }),
        epoch().prop_map(|epoch| Message::NewEpoch { epoch }),
    ]
}

fn event() -> impl Strategy<Value = Event<Message>> {
    let round = proptest::option::of(number());
    prop_oneof![
        // The epoch usually belongs to the sender.
        9 => message().prop_map(|message| Event::Message(message.epoch().node.get(), message)),
        6 => (1..5u64, message()).prop_map(|(from, message)| Event::Message(from, message)),
        1 => (round, any::<bool>()).prop_map(|(round, force)| Event::Promote(round, force)),
        14 => local_event(members()),
    ]
}

/// Returns member 1 of three.
fn victim(write_ack: WriteAck) -> Solo<PrimaryBackup> {
    Solo::new(PrimaryBackupConfig {
        write_ack,
        ..PrimaryBackupConfig::new(NodeId(1), &[1, 2, 3].map(NodeId))
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        cases: 512,
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_message_makes_a_member_panic(
        level in proptest::sample::select(WriteAck::EVERY.to_vec()),
        events in proptest::collection::vec(event(), 1..150),
    ) {
        let mut victim = victim(level);
        let mut epoch = Epoch::default();
        for event in events {
            victim.on_event(event);
            let status = victim.log.status();
            prop_assert!(status.epoch >= epoch, "epochs never go back");
            prop_assert!(status.configured <= status.last);
            prop_assert!(victim.log.configuration().is_sane());
            epoch = status.epoch;
        }
    }
}

#[test]
fn absurd_messages_are_counted_and_the_answers_of_strangers_are_not_even_heard() {
    let mut victim = victim(WriteAck::Quorum);
    let fence = |node| Message::Fence {
        epoch: Epoch {
            round: u64::MAX,
            node: NodeId(node),
        },
    };
    let (epoch, holding) = (appoint(7, NodeId(9)).unwrap(), Holding::default());
    for answer in [
        Message::Accepted { epoch, holding },
        Message::NewEpoch { epoch },
    ] {
        victim.receive(9, answer);
    }
    assert_eq!(victim.log.anomalies(), 0);
    victim.receive(9, fence(9));
    victim.receive(2, fence(2));
    assert_eq!(victim.log.anomalies(), 2);
    assert_eq!(victim.log.status().epoch, Epoch::default());
}

/// An epoch belongs to the member that it names.
#[test]
fn nobody_is_primary_in_the_name_of_another() {
    let mut victim = victim(WriteAck::Quorum);
    let epoch = appoint(5, NodeId(2)).unwrap();
    let heartbeat = Message::Heartbeat {
        epoch,
        commit: Position::ZERO,
        last: Position::ZERO,
        round: 0,
    };
    victim.receive(3, heartbeat.clone());
    victim.sync();
    assert_eq!(victim.log.anomalies(), 1);
    assert_eq!(victim.log.status().leader, None);
    victim.receive(2, heartbeat);
    victim.sync();
    assert_eq!(victim.log.status().leader, Some(NodeId(2)));
}

/// An invalid configuration is rejected even if it comes from the primary that this member follows.
#[test]
fn a_configuration_that_nobody_can_have_written_is_not_taken() {
    let mut victim = victim(WriteAck::Quorum);
    let epoch = appoint(2, NodeId(4)).unwrap();
    let three = Configuration::founding(&[2, 3, 4].map(NodeId), &[]);
    let append = |batch: Batch| {
        let runs = [Run { epoch, batch }].into_iter().collect();
        Message::Append(Append {
            epoch,
            prev: Point::START,
            commit: Position::ZERO,
            runs,
        })
    };
    let kind = BatchKind::Configuration;
    let nonsense = Batch::one(CommandId::default(), "members".into()).of_kind(kind);
    let mut twice = quorate_core::BatchBuilder::new();
    twice.push(b"");
    twice.push(&Batch::configuration(&three).body());
    let twice = twice.finish(CommandId::default()).unwrap().of_kind(kind);
    for (known, batch) in [nonsense, twice].into_iter().enumerate() {
        victim.receive(4, append(batch));
        assert_eq!(victim.log.anomalies(), known as u64 + 1);
    }
    let at = Position(1);
    let offer = |at, configuration| Message::Snapshot {
        epoch,
        meta: snapshot(5, epoch),
        lost: false,
        configured: Some(Configured { at, configuration }),
    };
    victim.receive(4, offer(Position(6), three.clone()));
    victim.receive(4, offer(at, Configuration::default()));
    assert_eq!(victim.log.anomalies(), 4);
    assert_eq!(victim.log.status().last, Position::ZERO);
    victim.receive(4, append(Batch::configuration(&three)));
    victim.sync();
    assert_eq!(victim.log.anomalies(), 4);
    assert_eq!(victim.log.configuration(), &three);
    assert_eq!(victim.log.status().leader, Some(NodeId(4)));
}

/// Members are changed by a request of an operator, not by a client's command.
#[test]
fn a_configuration_is_not_proposed_like_a_command() {
    let mut victim = victim(WriteAck::One);
    victim.wait(0);
    victim.sync();
    let alone = Configuration::founding(&[NodeId(1)], &[]);
    let outputs = victim.propose(Batch::configuration(&alone));
    let why = Rejection::Unsupported;
    assert!(matches!(outputs[..], [Output::Reject { why: w, .. }] if w == why));
    assert_eq!(victim.log.status().configured, Position::ZERO);
}

/// A backup that claims to have a trillion more entries than the primary must not make it fill its log.
#[test]
fn a_log_is_not_padded_on_an_absurd_word() {
    let mut victim = victim(WriteAck::One);
    victim.wait(0);
    victim.sync();
    let before = victim.log.status();
    let epoch = before.epoch;
    let void = |position| {
        let holding = Holding {
            verified: Position(1),
            matched: Position(1),
            void: Some(Position(position)),
        };
        Message::Accepted { epoch, holding }
    };
    victim.receive(2, void(1 << 41));
    victim.wait(60);
    assert_eq!(victim.log.anomalies(), 1);
    assert_eq!(victim.log.status().last, before.last);
    victim.receive(2, void(100));
    victim.wait(60);
    assert_eq!(victim.log.status().last, Position(101));
}
