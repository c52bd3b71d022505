//! Valid and invalid journals at the start of a member.

use bytes::Bytes;
use quorate_core::{
    Batch, BatchKind, CommandId, Configuration, Epoch, Input, Instant, Mark, NodeId, Outbox,
    Output, Participation, Position, ReplicatedLog, RestoreError, RoleKind, SnapshotMeta,
    SurvivingLog,
};
use quorate_primary_backup::{
    Configured, Point, PrimaryBackup, PrimaryBackupConfig, Record, Run, Standing, appoint,
};
use quorate_test_kit as kit;

fn epoch(round: u64) -> Epoch {
    appoint(round, NodeId(2)).unwrap()
}

fn point(position: u64, round: u64) -> Point {
    if round == 0 {
        return Point::START;
    }
    let (position, epoch) = (Position(position), epoch(round));
    Point { position, epoch }
}

fn standing(round: u64) -> Standing {
    let (epoch, appointed) = (epoch(round), false);
    Standing { epoch, appointed }
}

fn agreed(round: u64) -> Record {
    Record::Epoch(standing(round))
}

/// Returns a record with one entry of `round` after `prev`.
fn append(prev: Point, round: u64) -> Record {
    entry(
        prev,
        round,
        Batch::one(CommandId::default(), Bytes::from_static(b"x")),
    )
}

fn entry(prev: Point, round: u64, batch: Batch) -> Record {
    let epoch = epoch(round);
    let runs = [Run { epoch, batch }].into_iter().collect();
    Record::Append { prev, runs }
}

fn compacted(round: u64, base: Point) -> Record {
    Record::Compacted {
        standing: standing(round),
        base,
        configured: None,
    }
}

fn snapshot(position: u64, round: u64) -> SnapshotMeta {
    kit::snapshot(position, epoch(round))
}

/// Returns a configuration of two voters and some learners.
fn members(learners: u64) -> Configuration {
    let learners: Vec<_> = (3..3 + learners).map(NodeId).collect();
    Configuration::founding(&[1, 2].map(NodeId), &learners)
}

/// Returns a record with a configuration entry of `round` after `prev`.
fn configure(prev: Point, round: u64, learners: u64) -> Record {
    entry(prev, round, Batch::configuration(&members(learners)))
}

fn restore(
    first: u64,
    records: &[Record],
    snapshot: Option<SnapshotMeta>,
) -> Result<PrimaryBackup, RestoreError> {
    restore_with(first, records, snapshot.map(|snapshot| (snapshot, None)))
}

fn restore_with(
    first: u64,
    records: &[Record],
    state: Option<(SnapshotMeta, Option<(Position, Configuration)>)>,
) -> Result<PrimaryBackup, RestoreError> {
    let (snapshot, configuration) = state.unzip();
    kit::restore(config(), first, records, snapshot, configuration.flatten())
}

/// Returns a config of member 1, which does not lead unless it is promoted.
fn config() -> PrimaryBackupConfig {
    let mut config = PrimaryBackupConfig::new(NodeId(1), &[NodeId(1), NodeId(2), NodeId(3)]);
    config.primary = NodeId(3);
    config
}

fn refusal(first: u64, records: &[Record]) -> &'static str {
    match restore(first, records, None) {
        Err(RestoreError::Contradiction { why, .. }) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_empty_memory_is_a_first_start() {
    let log = restore(1, &[], None).unwrap();
    let status = log.status();
    assert_eq!(
        (status.last, status.epoch),
        (Position::ZERO, Epoch::default())
    );
    assert_eq!(log.deadline(), None, "it waits to be spoken to");
}

#[test]
fn the_first_primary_and_whoever_was_primary_go_on_at_once() {
    let mut first = config();
    first.primary = NodeId(1);
    let log = kit::start::<PrimaryBackup>(first).unwrap();
    assert_eq!(log.deadline(), Some(Instant::ZERO));
    let mine = |appointed| {
        let epoch = appoint(4, NodeId(1)).unwrap();
        Record::Epoch(Standing { epoch, appointed })
    };
    let log = restore(1, &[mine(true)], None).unwrap();
    assert_eq!(log.deadline(), Some(Instant::ZERO));
    // An unfinished promotion does not continue after a restart.
    assert_eq!(restore(1, &[mine(false)], None).unwrap().deadline(), None);
}

#[test]
fn a_former_primary_does_not_resume_in_the_epoch_of_its_successors_snapshot() {
    let (own, appointed) = (appoint(4, NodeId(1)).unwrap(), true);
    let led = Record::Epoch(Standing {
        epoch: own,
        appointed,
    });
    let (mut log, mut out) = (
        restore(1, &[led], Some(snapshot(9, 5))).unwrap(),
        Outbox::new(),
    );
    log.step(Instant::ZERO, Input::Tick, &mut out);
    log.step(Instant::ZERO, Input::Durable { upto: Mark(3) }, &mut out);
    let epochs = out.drain().filter_map(|output| match output {
        Output::Persist {
            record: Record::Epoch(standing),
            ..
        } => Some(standing),
        _ => None,
    });
    assert_eq!(epochs.collect::<Vec<_>>(), [standing(5)]);
    assert_eq!(log.status().role, RoleKind::Follower);
}

#[test]
fn records_that_contradict_one_another_are_refused() {
    let foreign = Record::Epoch(Standing {
        appointed: true,
        ..standing(1)
    });
    let nobody =
        Batch::one(CommandId::default(), "nobody".into()).of_kind(BatchKind::Configuration);
    let later = Record::Installed {
        standing: standing(1),
        base: point(4, 1),
        configured: Some(Configured {
            at: Position(5),
            configuration: members(0),
        }),
    };
    let (position, epoch) = (Position::ZERO, epoch(1));
    let nowhere = Point { position, epoch };
    let installed = Record::Installed {
        standing: standing(1),
        base: nowhere,
        configured: None,
    };
    let cases: [(&[Record], &str); 12] = [
        (&[installed], "no member can have"),
        (&[compacted(1, nowhere)], "never there"),
        (&[agreed(1), append(nowhere, 1)], "no member writes"),
        (&[agreed(2), agreed(1)], "the epoch goes back"),
        (&[foreign.clone(), agreed(1)], "taken back"),
        (&[foreign], "of another member"),
        (&[agreed(1), append(point(3, 1), 1)], "not there"),
        (&[agreed(1), append(Point::START, 2)], "out of order"),
        (
            &[agreed(2), append(Point::START, 2), append(point(1, 2), 1)],
            "out of order",
        ),
        (&[agreed(1), compacted(1, point(4, 1))], "never there"),
        (
            &[agreed(1), entry(Point::START, 1, nobody)],
            "no log can have",
        ),
        (&[agreed(1), later], "no log can have"),
    ];
    for (records, why) in cases {
        assert!(refusal(1, records).contains(why), "{why}");
    }
}

/// A journal that had lost its oldest records once started as if the log began there.
#[test]
fn a_journal_without_its_head_is_refused_unless_a_record_says_what_it_was() {
    let rest = [append(point(3, 1), 1)];
    assert!(refusal(5, &rest).contains("the beginning is missing"));
    let tail = [append(point(3, 1), 1), compacted(2, point(3, 1))];
    let log = restore(5, &tail, Some(snapshot(3, 1))).unwrap();
    let status = log.status();
    assert_eq!((status.compacted, status.last), (Position(3), Position(4)));
    assert_eq!(status.epoch, epoch(2));
}

/// A member must not start with an empty state if its log begins later: committed entries would be missing.
#[test]
fn a_log_that_begins_behind_every_snapshot_is_refused() {
    let records = [
        agreed(1),
        append(Point::START, 1),
        compacted(1, point(1, 1)),
    ];
    let missing = RestoreError::MissingSnapshot {
        compacted: Position(1),
        snapshot: Position(0),
    };
    assert_eq!(restore(1, &records, None).unwrap_err(), missing);
    restore(1, &records, Some(snapshot(1, 1))).unwrap();
}

/// If snapshot and log do not fit, the one with the later epoch is right. A log that continues the snapshot is kept.
#[test]
fn a_snapshot_that_the_log_has_left_behind_makes_the_state_void() {
    let records = [
        agreed(2),
        append(Point::START, 1),
        append(point(1, 1), 2),
        append(point(2, 2), 2),
    ];
    let start = |position, round| {
        let log = restore(1, &records, Some(snapshot(position, round))).unwrap();
        (
            log.is_void(),
            log.status().last.get(),
            log.status().committed.get(),
        )
    };
    assert_eq!(start(1, 1), (false, 3, 1), "the log has it");
    assert_eq!(start(3, 1), (true, 3, 0), "the log was cut since");
    assert_eq!(start(9, 1), (true, 3, 0), "likewise, far beyond");
    assert_eq!(
        start(9, 2),
        (false, 9, 9),
        "memory was ahead of the journal"
    );
    assert_eq!(start(2, 3), (false, 2, 2), "a later primary's");
}

fn known(log: &PrimaryBackup) -> (u64, usize) {
    let members = log.configuration().members().len();
    (log.status().configured.get(), members)
}

/// The last configuration in the log is in force, also if a snapshot has an earlier one. If it is removed from the log, the
/// one before is in force again.
#[test]
fn the_last_configuration_in_the_log_is_in_force_again() {
    let written = [
        agreed(2),
        configure(Point::START, 1, 1),
        append(point(1, 1), 1),
        configure(point(2, 1), 1, 2),
    ];
    assert_eq!(known(&restore(1, &[], None).unwrap()), (0, 3), "the config");
    assert_eq!(known(&restore(1, &written, None).unwrap()), (3, 4));
    let early = Some((snapshot(2, 1), Some((Position(1), members(1)))));
    assert_eq!(known(&restore_with(1, &written, early).unwrap()), (3, 4));
    let cut = [&written[..], &[append(point(2, 1), 2)]].concat();
    assert_eq!(known(&restore(1, &cut, None).unwrap()), (1, 3));
    let cut = [&written[..], &[append(Point::START, 2)]].concat();
    assert_eq!(known(&restore(1, &cut, None).unwrap()), (0, 3));
}

/// For a compacted configuration entry, the record of the compaction has it. This also holds if the log is cut back to
/// there.
#[test]
fn what_a_log_has_forgotten_its_records_say() {
    let forgotten = |learners| Record::Compacted {
        standing: standing(2),
        base: point(2, 1),
        configured: Some(Configured {
            at: Position(1),
            configuration: members(learners),
        }),
    };
    let records = [
        append(point(1, 1), 1),
        configure(point(2, 1), 1, 2),
        forgotten(1),
    ];
    let state = |position, round, learners| {
        let meta = snapshot(position, round);
        let at = if learners == 1 { 1 } else { 3 };
        Some((meta, Some((Position(at), members(learners)))))
    };
    let log = restore_with(5, &records, state(3, 1, 2)).unwrap();
    assert_eq!(known(&log), (3, 4));
    let cut = [&records[..], &[append(point(2, 1), 2)]].concat();
    let log = restore_with(5, &cut, state(2, 1, 1)).unwrap();
    assert_eq!(known(&log), (1, 3));
    // The configuration of a diverged state does not count.
    let log = restore_with(5, &cut, state(3, 1, 2)).unwrap();
    assert!(log.is_void());
    assert_eq!(known(&log), (1, 3));
}

/// A snapshot that is newer than the log determines the members. If it has no configuration, that of the config stays in
/// force.
#[test]
fn a_snapshot_ahead_of_the_log_says_who_the_members_are() {
    let records = [agreed(2), configure(Point::START, 1, 1)];
    let ahead = |configured| Some((snapshot(9, 2), configured));
    let told = Some((Position(7), members(2)));
    let log = restore_with(1, &records, ahead(told)).unwrap();
    assert_eq!(known(&log), (7, 4));
    let log = restore_with(1, &records, ahead(None)).unwrap();
    assert_eq!(known(&log), (0, 3));
}

/// A joining member is started with the present voters and itself as a learner. It uses this configuration until its log has
/// another.
#[test]
fn a_member_without_a_vote_is_a_learner_and_never_begins_by_itself() {
    let mut config = config();
    (config.id, config.learners) = (NodeId(4), vec![NodeId(4)]);
    let log = kit::start::<PrimaryBackup>(config).unwrap();
    assert_eq!(log.status().role, RoleKind::Learner);
    assert_eq!(log.deadline(), None);
    assert_eq!(log.configuration().to_string(), "1 2 3 +4");
    assert!(log.peers().is_empty());
}

#[test]
fn an_impossible_config_is_refused() {
    let nobody = PrimaryBackupConfig::new(NodeId(1), &[]);
    let refused = kit::start::<PrimaryBackup>(nobody).unwrap_err();
    assert_eq!(refused, RestoreError::Config("no voter"));
}

#[test]
fn a_damaged_journal_shows_its_log_if_epoch_and_end_stand_behind_the_damage() {
    let config = PrimaryBackupConfig::new(NodeId(1), &[2, 1].map(NodeId));
    let records = [
        agreed(1),
        append(point(0, 0), 1),
        append(point(1, 1), 1),
        append(point(2, 1), 1),
        agreed(1),
        append(point(3, 1), 1),
    ];
    let surviving = |marks: &[u64]| {
        let left = marks
            .iter()
            .map(|mark| (Mark(*mark), records[*mark as usize - 1].clone()));
        let log = PrimaryBackup::surviving(&config, &mut { left })?;
        assert_eq!((log.epoch, log.vote), (epoch(1), None));
        Some((log.after.0, log.runs.len()))
    };
    assert_eq!(surviving(&[1, 2, 3, 4, 5, 6]), Some((Position(0), 4)));
    assert_eq!(surviving(&[1, 2, 4, 5, 6]), Some((Position(2), 2)));
    // Another epoch could have been promised, or entries appended, in the damaged record.
    assert_eq!(surviving(&[1, 2, 3, 4, 6]), None);
    assert_eq!(surviving(&[1, 2, 3, 5]), None);
}

#[test]
fn the_first_primary_of_a_restored_cluster_begins_a_later_epoch() {
    let alone = PrimaryBackupConfig::new(NodeId(1), &[NodeId(1)]);
    let (epoch, record) = PrimaryBackup::first_record(&alone, Position(9)).unwrap();
    let snapshot = Some(kit::snapshot(9, epoch));
    let mut log: PrimaryBackup = kit::restore(alone, 1, &[record], snapshot, None).unwrap();
    log.step(Instant::ZERO, Input::Tick, &mut Outbox::new());
    log.step(
        Instant::ZERO,
        Input::Durable { upto: Mark(2) },
        &mut Outbox::new(),
    );
    let status = log.status();
    assert_eq!(status.role, RoleKind::Leader);
    assert!(status.epoch > epoch && status.committed >= Position(9));
}

#[test]
fn a_repaired_member_without_a_primary_installs_only_the_snapshot_that_it_expects() {
    let (mut log, mut out) = (
        restore(1, &[], Some(snapshot(3, 1))).unwrap(),
        Outbox::new(),
    );
    log.participate(Instant::ZERO, Participation::Excluded);
    let promises = SurvivingLog {
        epoch: epoch(2),
        vote: None,
        after: (Position(9), epoch(2)),
        runs: Vec::new(),
    };
    assert!(
        !log.take_back(Instant::ZERO, promises, &mut out),
        "entries are missing"
    );
    let first = out.drain().next();
    assert!(matches!(
        first,
        Some(Output::Persist {
            record: Record::Installed { .. } | Record::Epoch(_),
            ..
        })
    ));
    let snapshot = snapshot(9, 2);
    log.step(Instant::ZERO, Input::Fetched { snapshot }, &mut out);
    assert_eq!(log.status().last, Position(3));
    log.expect_snapshot(snapshot, None);
    log.step(Instant::ZERO, Input::Fetched { snapshot }, &mut out);
    assert_eq!(log.status().committed, Position(9));
}

#[test]
fn a_primary_that_has_lost_data_resumes_only_as_the_last_resort() {
    let (epoch, appointed) = (appoint(4, NodeId(1)).unwrap(), true);
    let mut log = restore(1, &[Record::Epoch(Standing { epoch, appointed })], None).unwrap();
    log.participate(Instant::ZERO, Participation::Excluded);
    assert_eq!(log.deadline(), None);
    log.participate(Instant::ZERO, Participation::LastResort);
    assert_eq!(log.deadline(), Some(Instant::ZERO));
}
