//! Valid and invalid journals at the start of a member.

use bytes::Bytes;
use quorate_core::{
    Batch, CommandId, Configuration, Instant, Mark, NodeId, Outbox, Output, Participation,
    PersistedState, Position, ReplicatedLog, RestoreError, SnapshotMeta, SurvivingLog,
};
use quorate_raft::{Configured, Point, Raft, RaftConfig, Record, Run, Term};
use quorate_test_kit as kit;

use crate::support::members;

fn point(position: u64, term: u64) -> Point {
    let (position, term) = (Position(position), Term(term));
    Point { position, term }
}

fn vote(term: u64, voted_for: u64) -> Record {
    let (term, voted_for) = (Term(term), Some(NodeId(voted_for)));
    Record::Vote { term, voted_for }
}

/// Returns a record with one entry of `term` after `prev`.
fn append(prev: Point, term: u64) -> Record {
    let (term, batch) = (Term(term), entry());
    let runs = [Run { term, batch }].into_iter().collect();
    Record::Append { prev, runs }
}

fn entry() -> Batch {
    Batch::one(CommandId::default(), Bytes::from_static(b"x"))
}

/// Returns the record of a compaction. In term 1 the member has voted for itself.
fn compacted(term: u64, base: Point) -> Record {
    let voted_for = (term == 1).then_some(NodeId(1));
    let term = Term(term);
    Record::Compacted {
        term,
        voted_for,
        base,
        configured: None,
    }
}

/// Returns a record that reduces three voters to two at the position after `prev`.
fn change(prev: Point, term: u64) -> Record {
    let batch = Batch::configuration(&two());
    let term = Term(term);
    let runs = [Run { term, batch }].into_iter().collect();
    Record::Append { prev, runs }
}

fn two() -> Configuration {
    Configuration::founding(&[1, 2].map(NodeId), &[])
}

/// Returns this configuration as records and snapshots have it.
fn named(at: u64) -> Configured {
    let (at, configuration) = (Position(at), two().into());
    Configured { at, configuration }
}

fn snapshot(position: u64, term: u64) -> SnapshotMeta {
    kit::snapshot(position, Term(term).epoch())
}

fn restore(
    first: u64,
    records: &[Record],
    snapshot: Option<SnapshotMeta>,
) -> Result<Raft, RestoreError> {
    kit::restore(config(), first, records, snapshot, None)
}

fn config() -> RaftConfig {
    RaftConfig::new(NodeId(1), &[NodeId(1), NodeId(2), NodeId(3)])
}

fn refusal(first: u64, records: &[Record]) -> &'static str {
    match restore(first, records, None) {
        Err(RestoreError::Contradiction { why, .. }) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_empty_memory_is_a_first_start() {
    let status = restore(1, &[], None).unwrap().status();
    assert_eq!((status.last, status.epoch.round), (Position::ZERO, 0));
}

#[test]
fn records_that_contradict_one_another_are_refused() {
    let start = point(0, 0);
    let installed = |base| Record::Installed {
        term: Term(1),
        voted_for: None,
        base,
        configured: None,
    };
    let cases: [(&[Record], &str); 11] = [
        (&[installed(point(4, 0))], "no member can have"),
        (
            &[installed(point(4, 1)), installed(point(4, 1))],
            "adds nothing",
        ),
        (&[installed(point(4, 2))], "never entered"),
        (&[vote(1, 1), append(point(3, 0), 1)], "no member writes"),
        (&[compacted(1, point(0, 1))], "never there"),
        (&[vote(2, 1), vote(1, 1)], "the term goes back"),
        (&[vote(1, 1), vote(1, 2)], "a second vote"),
        (&[vote(1, 1), append(point(3, 1), 1)], "not there"),
        (&[vote(1, 1), append(start, 2)], "out of order"),
        (
            &[vote(2, 1), append(start, 2), append(point(1, 2), 1)],
            "out of order",
        ),
        (&[vote(1, 1), compacted(1, point(4, 1))], "never there"),
    ];
    for (records, why) in cases {
        assert!(refusal(1, records).contains(why), "{why}");
    }
}

/// A journal that had lost its oldest records once started as if the log began there, in term zero.
#[test]
fn a_journal_without_its_head_is_refused_unless_a_record_says_what_it_was() {
    let rest = [append(point(3, 1), 1)];
    assert!(refusal(5, &rest).contains("the beginning is missing"));
    let tail = [append(point(3, 1), 1), compacted(2, point(3, 1))];
    let raft = restore(5, &tail, Some(snapshot(3, 1))).unwrap();
    let status = raft.status();
    assert_eq!((status.compacted, status.last), (Position(3), Position(4)));
    assert_eq!(status.epoch, Term(2).epoch());
}

#[test]
fn a_gap_between_marks_is_refused() {
    let records = [(Mark(1), vote(1, 1)), (Mark(3), vote(2, 1))];
    let memory = PersistedState {
        records: &mut records.into_iter(),
        durable: Mark(3),
        snapshot: None,
        configuration: None,
    };
    let refused = Raft::restore(config(), Instant::ZERO, memory).unwrap_err();
    assert!(refused.to_string().contains("marks do not rise by one"));
}

/// A member must not start with an empty state if its log begins later: committed entries would be missing.
#[test]
fn a_log_that_begins_behind_every_snapshot_is_refused() {
    let records = [
        vote(1, 1),
        append(point(0, 0), 1),
        compacted(1, point(1, 1)),
    ];
    let missing = RestoreError::MissingSnapshot {
        compacted: Position(1),
        snapshot: Position(0),
    };
    assert_eq!(restore(1, &records, None).unwrap_err(), missing);
    restore(1, &records, Some(snapshot(1, 1))).unwrap();
    let other = restore(1, &records, Some(snapshot(1, 2))).unwrap_err();
    assert!(other.to_string().contains("another term"));
}

/// The configuration is restored from wherever the log has it, and is removed with its entry. Otherwise a restarted member
/// would count the wrong voters.
#[test]
fn the_last_configuration_in_the_log_is_in_force_after_a_restart() {
    let raft = restore(1, &[vote(1, 1), append(point(0, 0), 1)], None).unwrap();
    assert_eq!(raft.status().configured, Position::ZERO);
    assert_eq!(raft.configuration().to_string(), "1 2 3");
    let mut records = vec![
        vote(1, 1),
        append(point(0, 0), 1),
        change(point(1, 1), 1),
        append(point(2, 1), 1),
    ];
    let raft = restore(1, &records, None).unwrap();
    assert_eq!(raft.status().configured, Position(2));
    assert_eq!(raft.configuration().to_string(), "1 2");
    records.extend([vote(2, 2), append(point(1, 1), 2)]);
    let raft = restore(1, &records, None).unwrap();
    assert_eq!(raft.configuration().to_string(), "1 2 3", "it was cut");
}

/// Records and snapshot must have the same configuration.
#[test]
fn what_is_compacted_still_names_the_members() {
    let forget = |base, configured| Record::Compacted {
        term: Term(1),
        voted_for: Some(NodeId(1)),
        base,
        configured,
    };
    let log = [
        vote(1, 1),
        append(point(0, 0), 1),
        change(point(1, 1), 1),
        append(point(2, 1), 1),
    ];
    let with = |record| [&log[..], &[record]].concat();
    let whole = with(forget(point(3, 1), Some(named(2))));
    let saved = Some(snapshot(3, 1));
    let start = |first: u64, records: &[Record], named: Option<Configured>| {
        let raft = kit::restore::<Raft>(config(), first, records, saved, named.map(members));
        raft.map(|raft| raft.status().configured)
    };
    assert_eq!(start(1, &whole, Some(named(2))), Ok(Position(2)));
    // The same log without its first records.
    assert_eq!(start(8, &whole[3..], Some(named(2))), Ok(Position(2)));
    let refused = |records: &[Record], told| start(1, records, told).unwrap_err().to_string();
    for told in [None, Some(named(1))] {
        assert!(refused(&whole, told).contains("names other members"));
    }
    for record in [None, Some(named(1))] {
        let other = with(forget(point(3, 1), record));
        assert!(refused(&other, Some(named(2))).contains("named other members"));
    }
    for impossible in [Some(named(4)), Some(named(0))] {
        let other = with(forget(point(3, 1), impossible));
        assert!(refused(&other, Some(named(2))).contains("cannot be"));
    }
}

/// The member crashed after it had stored a fetched snapshot and before it wrote the record of it.
#[test]
fn a_snapshot_beyond_the_log_says_who_the_members_are() {
    let records = [vote(1, 1), append(point(0, 0), 1)];
    let configured = Some((Position(7), two()));
    let raft: Raft = kit::restore(config(), 1, &records, Some(snapshot(9, 1)), configured).unwrap();
    assert_eq!(raft.status().configured, Position(7));
    assert_eq!(raft.configuration(), &two());
}

#[test]
fn an_impossible_config_is_refused() {
    let nobody = RaftConfig::new(NodeId(1), &[]);
    let refused = kit::start::<Raft>(nobody).unwrap_err();
    assert_eq!(refused, RestoreError::Config("no voter"));
}

/// Reads a journal of which only the records with these marks are undamaged.
fn surviving(records: &[Record], marks: &[u64]) -> Option<SurvivingLog> {
    let left = marks
        .iter()
        .map(|mark| (Mark(*mark), records[*mark as usize - 1].clone()));
    Raft::surviving(&config(), &mut { left })
}

#[test]
fn a_damaged_journal_shows_its_log_if_vote_and_end_stand_behind_the_damage() {
    let start = point(0, 0);
    let records = [
        vote(1, 2),
        append(start, 1),
        append(point(1, 1), 1),
        vote(3, 3),
        append(point(2, 1), 3),
        append(point(3, 3), 3),
        vote(3, 3),
        append(point(4, 3), 3),
    ];
    let log = |position, term, entries: usize| SurvivingLog {
        epoch: Term(3).epoch(),
        vote: Some(NodeId(3)),
        after: (Position(position), Term(term).epoch()),
        runs: vec![(Term(3).epoch(), entry()); entries],
    };
    let whole = surviving(&records, &[1, 2, 3, 4, 5, 6, 7, 8]).expect("whole");
    assert_eq!((whole.after, whole.runs.len()), (log(0, 0, 0).after, 5));
    // The entry before the last one is missing, and the journal names it.
    assert_eq!(
        surviving(&records, &[1, 2, 3, 4, 5, 7, 8]),
        Some(log(4, 3, 1))
    );
    // A vote could have been given, or entries appended, in the damaged record.
    assert_eq!(surviving(&records, &[1, 2, 3, 4, 5, 6, 8]), None);
    assert_eq!(surviving(&records[..7], &[1, 2, 3, 4, 5, 7]), None);
    assert_eq!(surviving(&records, &[]), None);
}

#[test]
fn an_excluded_member_takes_back_vote_and_entries() {
    let mut raft = restore(1, &[], None).expect("new");
    raft.participate(Instant::ZERO, Participation::Excluded);
    let epoch = Term(3).epoch();
    let lost = |after: u64| SurvivingLog {
        epoch,
        vote: Some(NodeId(3)),
        after: (Position(after), Term(after.min(3)).epoch()),
        runs: vec![(epoch, entry()), (epoch, entry())],
    };
    let mut out = Outbox::new();
    assert!(
        !raft.take_back(Instant::ZERO, lost(7), &mut out),
        "entries are missing"
    );
    assert!(raft.take_back(Instant::ZERO, lost(0), &mut out));
    assert!(
        raft.take_back(Instant::ZERO, lost(0), &mut out),
        "nothing is left to do"
    );
    let written: Vec<_> = out
        .drain()
        .map(|output| match output {
            Output::Persist { record, .. } => record,
            other => panic!("{other:?}"),
        })
        .collect();
    let run = || Run {
        term: Term(3),
        batch: entry(),
    };
    let entries = Record::Append {
        prev: point(0, 0),
        runs: [run(), run()].into_iter().collect(),
    };
    assert_eq!(written, [vote(3, 3), entries]);
    assert_eq!(raft.status().last, Position(2));
}

#[test]
fn a_snapshot_whose_members_lie_behind_its_end_is_refused() {
    let start = |at| {
        let (snapshot, named) = (Some(snapshot(3, 1)), Some(members(named(at))));
        kit::restore::<Raft>(config(), 1, &[vote(1, 1)], snapshot, named)
    };
    assert_eq!(start(3).unwrap().status().configured, Position(3));
    assert!(start(4).unwrap_err().to_string().contains("cannot be"));
}

#[test]
fn a_restored_member_begins_behind_its_snapshot() {
    let (epoch, record) = Raft::first_record(&config(), Position(9)).unwrap();
    let raft = restore(1, &[record], Some(kit::snapshot(9, epoch))).unwrap();
    let status = raft.status();
    assert_eq!((status.committed, status.last), (Position(9), Position(9)));
}
