//! A backup whose disk is an older copy of itself.

use quorate_core::{Input, Instant, Mark, NodeId, Outbox, Position, ReplicatedLog, SenderInfo};
use quorate_primary_backup::{
    Message, Missing, Point, PrimaryBackup, PrimaryBackupConfig, Record, Standing, appoint,
};
use quorate_test_kit as kit;

#[test]
fn a_snapshot_that_arrives_before_the_first_answer_does_not_hide_lost_entries() {
    let from = NodeId(1);
    let (epoch, appointed) = (appoint(1, from).unwrap(), false);
    let records = [Record::Epoch(Standing { epoch, appointed })];
    let config = PrimaryBackupConfig::new(NodeId(2), &[from, NodeId(2)]);
    let mut backup: PrimaryBackup = kit::restore(config, 1, &records, None, None).unwrap();
    let snapshot = kit::snapshot(9, epoch);
    let message = Message::Snapshot {
        epoch,
        meta: snapshot,
        lost: false,
        configured: None,
    };
    let offer = Input::Receive { from, message };
    let durable = Input::Durable { upto: Mark(2) };
    for input in [offer, Input::Fetched { snapshot }, durable] {
        backup.step(Instant::ZERO, input, &mut Outbox::new());
    }
    assert_eq!(backup.status().last, Position(9));
    let mut info = SenderInfo::default();
    backup.describe(&mut info);
    assert_eq!(info.durable, Some(Position::ZERO));

    // The primary knows that this backup had confirmed five entries.
    let message = Message::Missing(Missing {
        epoch,
        prev: Position(5),
        hint: Point::START,
        base: Position::ZERO,
        floor: Position::ZERO,
    });
    let refusal = Input::Receive { from, message };
    backup.step(Instant::ZERO, refusal, &mut Outbox::new());
    assert_eq!(backup.disproved_by(), Some(from));
}
