//! Valid and invalid journals at the start of a member.

use bytes::Bytes;
use quorate_core::{
    Batch, CommandId, Configuration, Input, Instant, Mark, NodeId, Outbox, Output, PersistedState,
    Position, ReplicatedLog, RestoreError,
};
use quorate_paxos::{Ballot, Message, Offer, Paxos, PaxosConfig, Record, Value};
use quorate_test_kit as kit;

fn ballot(round: u64) -> Ballot {
    Ballot {
        round,
        node: NodeId(2),
    }
}

fn promise(round: u64) -> Record {
    Record::Promise {
        ballot: ballot(round),
        chosen: Position(0),
    }
}

fn accept(round: u64, born: u64, first: u64, chosen: u64) -> Record {
    Record::Accept {
        ballot: ballot(round),
        chosen: Position(chosen),
        first: Position(first),
        values: [Value {
            born: ballot(born),
            batch: Batch::one(CommandId::default(), Bytes::from_static(b"x")),
        }]
        .into_iter()
        .collect(),
    }
}

fn checkpoint(round: u64, base: u64) -> Record {
    Record::Checkpoint {
        promised: ballot(round),
        base: Position(base),
    }
}

fn restore(first: u64, records: &[Record], snapshot: u64) -> Result<Paxos, RestoreError> {
    let ids = [1, 2, 3].map(NodeId);
    let snapshot = (snapshot > 0).then(|| kit::snapshot(snapshot, ballot(1).epoch()));
    let config = PaxosConfig::new(ids[0], &ids);
    kit::restore(config, first, records, snapshot, None)
}

#[test]
fn records_that_contradict_each_other_are_refused() {
    let cases: [(&[Record], &str); 9] = [
        (&[promise(1), accept(1, 1, 1, u64::MAX)], "more is chosen"),
        (&[promise(2), promise(2)], "does not rise"),
        (&[promise(2), accept(1, 1, 1, 0)], "outside of the promised"),
        (&[accept(1, 1, 1, 0)], "outside of the promised"),
        (
            &[promise(3), accept(3, 1, 1, 0), accept(3, 2, 1, 0)],
            "a second value",
        ),
        (&[promise(1), accept(1, 2, 1, 0)], "no member writes"),
        (&[promise(1), accept(1, 1, 2, 2)], "chosen is missing"),
        (&[promise(1), checkpoint(2, 4)], "another promise"),
        (
            &[promise(1), checkpoint(1, 4), checkpoint(1, 4)],
            "forgets nothing",
        ),
    ];
    for (records, reason) in cases {
        let refused = restore(1, records, 9).expect_err(reason);
        assert!(
            refused.to_string().contains(reason),
            "{refused} for {reason}"
        );
    }
}

#[test]
fn a_journal_without_its_beginning_needs_a_checkpoint_and_its_snapshot() {
    let rest = [accept(2, 1, 5, 0), promise(3)];
    let refused = restore(7, &rest, 9).expect_err("no checkpoint");
    assert!(refused.to_string().contains("beginning is missing"));
    let rest = [accept(2, 1, 5, 0), checkpoint(2, 4), promise(3)];
    let paxos = restore(7, &rest, 4).unwrap();
    let status = paxos.status();
    assert_eq!((status.compacted, status.last), (Position(4), Position(5)));
    assert_eq!(status.epoch, ballot(3).epoch());
    let missing = RestoreError::MissingSnapshot {
        compacted: Position(4),
        snapshot: Position(3),
    };
    assert_eq!(restore(7, &rest, 3).expect_err("too old"), missing);
}

#[test]
fn votes_below_a_snapshot_stay_only_if_they_are_known_to_be_chosen() {
    let votes = [promise(1), accept(1, 1, 1, 0), accept(1, 1, 2, 1)];
    // Slot 1 is known to be chosen. Only the snapshot covers slot 2.
    assert_eq!(
        restore(1, &votes, 1).unwrap().status().compacted,
        Position(0)
    );
    assert_eq!(
        restore(1, &votes, 2).unwrap().status().compacted,
        Position(2)
    );
}

#[test]
fn a_snapshot_is_fetched_only_when_the_leader_was_told_what_the_disk_has() {
    let mut paxos = restore(1, &[promise(1), accept(1, 1, 1, 0)], 0).unwrap();
    let meta = kit::snapshot(9, ballot(1).epoch());
    let mut fetches = || {
        let configuration = None;
        let message = Message::Snapshot {
            ballot: ballot(1),
            offer: Box::new(Offer {
                meta,
                configuration,
            }),
        };
        let (from, mut out) = (NodeId(2), Outbox::new());
        paxos.step(Instant::ZERO, Input::Receive { from, message }, &mut out);
        out.drain()
            .any(|output| matches!(output, Output::Fetch { .. }))
    };
    assert_eq!([fetches(), fetches()], [false, true]);
}

#[test]
fn a_start_knows_the_last_configuration_before_it_is_known_to_be_chosen() {
    let mut records = vec![promise(1), accept(1, 1, 1, 0)];
    assert_eq!(restore(1, &records, 0).unwrap().last_configuration(), None);
    let members = Configuration::founding(&[1, 2, 4].map(NodeId), &[]);
    let (born, batch) = (ballot(1), Batch::configuration(&members));
    records.push(Record::Accept {
        ballot: born,
        chosen: Position(1),
        first: Position(2),
        values: [Value { born, batch }].into_iter().collect(),
    });
    let paxos = restore(1, &records, 0).unwrap();
    assert_ne!(*paxos.configuration(), members);
    assert_eq!(paxos.last_configuration(), Some(members));
}

#[test]
fn a_gap_between_marks_is_refused() {
    let memory = PersistedState {
        records: &mut [(Mark(1), promise(1)), (Mark(3), promise(2))].into_iter(),
        durable: Mark(3),
        snapshot: None,
        configuration: None,
    };
    let config = PaxosConfig::new(NodeId(1), &[1, 2, 3].map(NodeId));
    let refused = Paxos::restore(config, Instant::ZERO, memory).unwrap_err();
    assert!(refused.to_string().contains("a mark is missing"));
}
