//! Tests of the formats, and of starts that simulated runs lack.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::{
    ApplyContext, Configuration, Epoch, Generation, Input, Instant, Life, Mark, NodeId, Outbox,
    Output, Participation, PersistedState, Policy, Position, Protocol, ReplicatedLog, RestoreError,
    RoleKind, Seal, SenderInfo, Serial, SnapshotMeta, Ticket, Timestamp, TypedStateMachine, encode,
};
use quorate_raft::{Point, Raft, Record, Term};
use quorate_replica::{Clock, Effect, Replica, ReplicaConfig, ReplicaMessage, Restored};

use crate::protocols::Switchable;
use crate::{SwitchableConfig, SwitchableLog, SwitchableMessage, SwitchableRecord};

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const VOTE: Record = Record::Vote {
    term: Term(7),
    voted_for: None,
};
const NOW: Instant = Instant::ZERO;

fn config(id: u64, life: u64) -> SwitchableConfig {
    let mut config = SwitchableConfig::new(Policy::default(), &VOTERS, NodeId(id), Life(life));
    SwitchableLog::member_id(&mut config, NodeId(id));
    config
}

fn restore(
    config: SwitchableConfig,
    record: Option<SwitchableRecord>,
) -> Result<SwitchableLog, RestoreError> {
    let stored = PersistedState {
        durable: Mark(record.is_some().into()),
        records: &mut record.into_iter().map(|record| (Mark(1), record)),
        snapshot: None,
        configuration: None,
    };
    SwitchableLog::restore(config, NOW, stored)
}

/// Returns a log in a generation of primary-backup, whose first primary is start 1 of member 1.
fn in_generation(config: SwitchableConfig, number: u32) -> SwitchableLog {
    let mut log = restore(config, None).expect("it is empty");
    begin_generation(&mut log, number, Protocol::PrimaryBackup);
    log
}

fn begin_generation(log: &mut SwitchableLog, number: u32, protocol: Protocol) {
    let epoch = Epoch {
        round: 1_000_000_000,
        node: VOTERS[0],
    };
    let members = Configuration::founding(&VOTERS, &[]);
    let next = Generation {
        number,
        seal: Seal {
            at: Position(8),
            epoch: Epoch::default(),
        },
        policy: Policy {
            protocol,
            ..Policy::default()
        },
        epoch,
        members: members.clone(),
        leader: VOTERS[0],
        leader_life: Life(1),
    };
    let snapshot = SnapshotMeta {
        position: Position(9),
        epoch,
        bytes: 1,
        checksum: 1,
    };
    log.begin_generation(NOW, &next, snapshot, Some((snapshot.position, members)))
        .expect("it has the snapshot");
}

/// Gives a log an input, syncs what it writes, and returns what it sends to this member.
fn sent(
    log: &mut SwitchableLog,
    input: Input<SwitchableMessage>,
    member: u64,
) -> Vec<SwitchableMessage> {
    let mut messages = Vec::new();
    let mut next = Some(input);
    while let Some(input) = next.take() {
        let mut out = Outbox::new();
        log.step(NOW, input, &mut out);
        for output in out.drain() {
            match output {
                Output::Persist { mark, .. } => next = Some(Input::Durable { upto: mark }),
                Output::Send { to, message } if to == NodeId(member) => messages.push(message),
                _ => {}
            }
        }
    }
    messages
}

/// All later versions must read these.
#[test]
fn records_and_messages_have_these_bytes() {
    let decode_message =
        SwitchableLog::message_decoder::<quorate_replica::ReplicaEnvelope>(&config(1, 1));
    let decode_record = SwitchableLog::record_decoder(&config(1, 1));
    let [first, later] = [0, 5].map(|number| encode(&Raft::tag_record(number, VOTE)).to_bytes());
    assert_eq!(first, encode(&VOTE).to_bytes());
    assert_eq!(later[4..], [b"\x80\0\x05\0", &first[4..]].concat());
    for (bytes, number) in [(first, 0), (later, 5)] {
        assert_eq!(decode_record(bytes).expect("a record").generation, number);
    }

    let message = sent(&mut in_generation(config(1, 1), 5), Input::Tick, 2).remove(0);
    let bytes = encode(&ReplicaMessage::Log(message)).to_bytes();
    assert_eq!(&bytes[4..9], b"\0\x80\0\x05\x02");
    let (decoded, _) = decode_message(bytes.clone()).expect("a message");
    assert_eq!(encode(&decoded).to_bytes(), bytes);
}

#[test]
fn a_protocol_gets_no_message_of_another_generation() {
    let messages = sent(&mut in_generation(config(1, 1), 2), Input::Tick, 2);
    for number in 1..=3 {
        let mut backup = in_generation(config(2, 1), number);
        sent(&mut backup, Input::Tick, 1);
        let receive = |message| {
            sent(
                &mut backup,
                Input::Receive {
                    from: VOTERS[0],
                    message,
                },
                1,
            )
        };
        let answers = messages.iter().cloned().flat_map(receive).count();
        assert_eq!(answers > 0, number == 2);
    }
}

#[test]
fn only_the_start_that_the_catalog_names_is_the_first_primary() {
    for (life, leads) in [(1, true), (2, false)] {
        let messages = sent(&mut in_generation(config(1, life), 1), Input::Tick, 2);
        assert_eq!(!messages.is_empty(), leads);
    }
}

#[test]
fn records_without_the_snapshot_of_their_generation_are_refused() {
    let restored = restore(config(1, 1), Some(Raft::tag_record(1, VOTE)));
    assert!(matches!(
        restored,
        Err(RestoreError::MissingSnapshot { .. })
    ));
}

#[test]
fn a_damaged_journal_gives_back_only_records_of_the_present_generation() {
    let surviving = |last_generation| {
        let installed = Record::Installed {
            term: Term(7),
            voted_for: None,
            base: Point {
                position: Position(9),
                term: Term(7),
            },
            configured: None,
        };
        let records = [(0, installed), (last_generation, VOTE)];
        let records = records.map(|(number, record)| Raft::tag_record(number, record));
        SwitchableLog::surviving(&config(1, 1), &mut (1..).map(Mark).zip(records))
    };
    assert_eq!(surviving(1), None);
    let mut promise = surviving(0).expect("the journal is whole");
    // The log that takes it back has no snapshot.
    promise.after = (Position::ZERO, Epoch::default());
    for is_retired in [false, true] {
        let mut log = restore(config(1, 1), None).expect("it is empty");
        log.participate(NOW, Participation::Excluded);
        if is_retired {
            log.retire();
        }
        let mut out = Outbox::new();
        assert_eq!(log.take_back(NOW, promise.clone(), &mut out), !is_retired);
        let writes = out
            .drain()
            .any(|output| matches!(output, Output::Persist { .. }));
        assert_eq!(writes, !is_retired);
    }
}

#[test]
fn a_retired_log_refuses_each_request_and_sends_nothing() {
    let mut log = in_generation(config(1, 1), 1);
    log.retire();
    let ticket = Ticket(7);
    for input in [
        Input::Read { ticket },
        Input::Transfer {
            ticket,
            to: Some(VOTERS[1]),
        },
    ] {
        let mut out = Outbox::new();
        log.step(NOW, input, &mut out);
        let outputs: Vec<_> = out.drain().collect();
        assert!(matches!(
            outputs[..],
            [Output::Reject {
                ticket: Ticket(7),
                ..
            }]
        ));
    }
    assert!(sent(&mut log, Input::Tick, 2).is_empty());
}

#[test]
fn a_full_disk_stays_full_in_the_next_generation() {
    for available in [true, false] {
        let mut log = restore(config(1, 1), None).expect("it is empty");
        sent(&mut log, Input::Room { available }, 2);
        begin_generation(&mut log, 1, Protocol::Raft);
        sent(&mut log, Input::Tick, 2);
        let later = NOW + Duration::from_secs(30);
        log.step(later, Input::Tick, &mut Outbox::new());
        let campaigns = log.status().role != RoleKind::Follower;
        assert_eq!(campaigns, available);
    }
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Nothing;

impl TypedStateMachine for Nothing {
    type Command = ();
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, (): ()) {}
}

#[test]
fn a_replica_answers_no_question_of_a_later_generation_and_retires() {
    for generation in 0..2 {
        let log = restore(config(1, 1), None).expect("it is empty");
        let mut replica = Replica::new(
            ReplicaConfig::new(VOTERS[0], Life(1)),
            log,
            Restored::empty(Nothing),
        );
        let info = SenderInfo {
            generation,
            ..SenderInfo::default()
        };
        let question = ReplicaMessage::ReadAt {
            round: Serial::default(),
            lease: false,
        };
        let mut out = Vec::new();
        replica.receive(
            Clock {
                now: NOW,
                wall: Timestamp::ZERO,
            },
            VOTERS[1],
            (question, info),
            &mut out,
        );
        let has_answered = out.iter().any(|effect| {
            matches!(
                effect,
                Effect::Send {
                    parcel: ReplicaMessage::ReadFrom { .. },
                    ..
                }
            )
        });
        assert_eq!(has_answered, generation == 0);
        assert_eq!(replica.is_between_generations(), generation > 0);
    }
}
