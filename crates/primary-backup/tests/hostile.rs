//! Hostile messages (R30): a member does not panic, does not undo committed entries except by replacing its state, and does
//! not use unlimited memory.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::{
    Batch, BatchKind, CommandId, Configuration, Epoch, Input, Life, Member, NodeId, Output,
    Position, Rejection, ReplicatedLog, SenderInfo, Timestamp, WriteAck,
};
use quorate_primary_backup::{
    Append, Configured, Holding, Message, Missing, Point, PrimaryBackup, PrimaryBackupConfig, Run,
    STARTS, appoint,
};
use quorate_test_kit::hostile::{self, Event, local_event};
use quorate_test_kit::{Out, Solo, snapshot};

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
    #[ignore = "long: `cargo xtask long-tests` runs it"]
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

/// Returns a primary at the level `one` that has committed three entries, and its epoch.
fn primary() -> (Solo<PrimaryBackup>, Epoch) {
    let mut primary = victim(WriteAck::One);
    primary.wait(0);
    primary.sync();
    for _ in 0..2 {
        primary.write(4);
        primary.wait(0);
        primary.sync();
    }
    let status = primary.log.status();
    assert_eq!(status.committed, Position(3));
    (primary, status.epoch)
}

fn having(upto: u64) -> Holding {
    let (verified, matched, void) = (Position(upto), Position(upto), None);
    Holding {
        verified,
        matched,
        void,
    }
}

fn missing(epoch: Epoch, prev: u64, hint: Point, floor: u64) -> Message {
    let (prev, base, floor) = (Position(prev), Position::ZERO, Position(floor));
    Message::Missing(Missing {
        epoch,
        prev,
        hint,
        base,
        floor,
    })
}

/// Returns the messages for member 2.
fn sent(outputs: Vec<Out<PrimaryBackup>>) -> Vec<Message> {
    let for_2 = |output| match output {
        Output::Send {
            to: NodeId(2),
            message,
        } => Some(message),
        _ => None,
    };
    outputs.into_iter().filter_map(for_2).collect()
}

/// Tells the primary the start number of member 2, and the last entry on its disk.
fn describe(primary: &mut Solo<PrimaryBackup>, life: u64, durable: u64) {
    let mut info = SenderInfo::default();
    (info.life, info.durable) = (Some(Life(life)), Some(Position(durable)));
    primary.log.on_sender(primary.now, NodeId(2), &info);
}

#[test]
fn answers_to_what_was_never_sent_are_counted() {
    let (mut primary, epoch) = primary();
    let (round, holding) = (9, having(3));
    primary.receive(
        2,
        Message::HeartbeatReply {
            epoch,
            round,
            holding,
        },
    );
    primary.receive(2, missing(epoch, 0, Point::START, 1 << 41));
    assert_eq!(primary.log.anomalies(), 2);
}

#[test]
fn a_backup_that_restarts_with_fewer_entries_is_told_and_does_not_count() {
    let (mut primary, epoch) = primary();
    let accepted = |upto| Message::Accepted {
        epoch,
        holding: having(upto),
    };
    describe(&mut primary, 1, 2);
    primary.receive(2, accepted(2));
    describe(&mut primary, 2, 1);
    let refusal = missing(epoch, 2, Point::START, 0);
    assert_eq!(sent(primary.receive(2, accepted(3))), [refusal]);
    assert_eq!(primary.log.peers()[0].matched, Position(2));
}

/// Returns a primary that has offered member 2 a snapshot of its three entries.
fn offering() -> (Solo<PrimaryBackup>, Epoch) {
    let (mut primary, epoch) = primary();
    describe(&mut primary, 1, 1);
    primary.receive(
        2,
        Message::Accepted {
            epoch,
            holding: having(1),
        },
    );
    let (upto, snapshot) = (Position(3), snapshot(3, epoch));
    primary.step(Input::Compact { upto, snapshot });
    let hint = Point {
        position: Position(1),
        epoch,
    };
    let mut told = sent(primary.receive(2, missing(epoch, 2, hint, 1)));
    told.extend(sent(primary.time_out()));
    assert!(
        told.iter().any(|it| matches!(it, Message::Snapshot { .. })),
        "{told:?}"
    );
    (primary, epoch)
}

#[test]
fn a_backup_that_restarts_with_fewer_entries_gets_no_snapshot_that_would_hide_it() {
    let (mut primary, epoch) = offering();
    describe(&mut primary, 2, 0);
    let mut told = sent(primary.wait(5_000));
    told.retain(|it| !matches!(it, Message::Heartbeat { .. }));
    assert_eq!(told, [missing(epoch, 1, Point::START, 0)]);
}

#[test]
fn a_backup_with_a_later_snapshot_of_another_log_waits_for_one_beyond_it() {
    let (mut primary, epoch) = offering();
    let hint = Point {
        position: Position(5),
        epoch,
    };
    primary.receive(2, missing(epoch, 3, hint, 1));
    let told = sent(primary.wait(5_000));
    assert!(
        !told.iter().any(|it| matches!(it, Message::Snapshot { .. })),
        "{told:?}"
    );
}

/// Returns an append of `count` no-ops of `of` from the start, by the primary of `epoch`.
fn noops(epoch: Epoch, of: Epoch, count: usize, commit: u64) -> Message {
    let batch = Batch::noop(Timestamp::ZERO);
    Message::Append(Append {
        epoch,
        prev: Point::START,
        commit: Position(commit),
        runs: vec![Run { epoch: of, batch }; count].into_iter().collect(),
    })
}

fn offer(epoch: Epoch, position: u64) -> Message {
    let (meta, lost, configured) = (snapshot(position, epoch), false, None);
    Message::Snapshot {
        epoch,
        meta,
        lost,
        configured,
    }
}

#[test]
fn a_primary_that_contradicts_itself_replaces_no_entry() {
    let mut backup = victim(WriteAck::Quorum);
    let [former, epoch] = [2, 3].map(|round| appoint(round, NodeId(2)).unwrap());
    backup.receive(2, noops(epoch, epoch, 2, 0));
    backup.receive(2, noops(epoch, former, 1, 0));
    assert_eq!(backup.log.anomalies(), 1);
    assert_eq!(backup.log.status().last, Position(2));
}

#[test]
fn a_snapshot_that_arrives_after_its_entries_does_not_replace_the_state() {
    for commit in [0, 3] {
        let (mut backup, epoch) = (victim(WriteAck::Quorum), appoint(2, NodeId(2)).unwrap());
        backup.receive(2, offer(epoch, 2));
        backup.receive(2, noops(epoch, epoch, 3, commit));
        let outputs = backup.fetch();
        assert!(
            !outputs
                .iter()
                .any(|it| matches!(it, Output::Install { .. }))
        );
        assert_eq!(backup.log.status().committed, Position(commit.max(2)));
    }
}

#[test]
fn a_snapshot_that_would_take_the_state_back_is_not_fetched() {
    let mut backup = victim(WriteAck::One);
    let [former, epoch] = [2, 3].map(|round| appoint(round, NodeId(2)).unwrap());
    backup.receive(2, noops(former, former, 3, 3));
    let mut outputs = backup.receive(2, offer(epoch, 3));
    assert!(!outputs.iter().any(|it| matches!(it, Output::Fetch { .. })));
    outputs.extend(backup.sync());
    let told = sent(outputs);
    assert!(
        told.iter()
            .any(|it| matches!(it, Message::Missing(it) if it.floor == Position(3)))
    );
}

#[test]
fn a_full_disk_takes_only_the_part_of_a_batch_that_it_has() {
    let (mut backup, epoch) = (victim(WriteAck::Quorum), appoint(2, NodeId(2)).unwrap());
    let mut builder = quorate_core::BatchBuilder::new();
    builder.push(b"a");
    builder.push(b"b");
    let whole = builder.finish(CommandId::default()).unwrap();
    let append = |batch, commit| {
        let (prev, runs) = (Point::START, [Run { epoch, batch }].into_iter().collect());
        Message::Append(Append {
            epoch,
            prev,
            commit,
            runs,
        })
    };
    backup.receive(2, append(whole.slice(0, 1), Position::ZERO));
    backup.step(Input::Room { available: false });
    backup.receive(2, append(whole, Position(2)));
    let status = backup.log.status();
    assert_eq!((status.committed, status.last), (Position(1), Position(1)));
}

#[test]
fn a_primary_takes_nothing_from_another_process_with_its_id() {
    let (mut primary, epoch) = primary();
    let (before, at) = (primary.log.status(), Position(4));
    let heartbeat = Message::Heartbeat {
        epoch,
        commit: at,
        last: at,
        round: 0,
    };
    for message in [noops(epoch, epoch, 4, 4), heartbeat, offer(epoch, 9)] {
        assert!(primary.receive(1, message).is_empty());
    }
    assert_eq!((primary.log.status(), primary.log.anomalies()), (before, 3));
}
