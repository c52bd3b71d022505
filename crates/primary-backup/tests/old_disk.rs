//! A member whose disk is an older copy of itself.

use quorate_core::{
    Input, Instant, Life, Mark, NodeId, Outbox, Output, Position, ReplicatedLog, RoleKind,
    SenderInfo,
};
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

/// Restarts a primary whose disk ends at `durable`, beside a backup that has committed nine of its
/// entries. Returns the primary after the backup's answer.
fn restart_primary(durable: u64) -> PrimaryBackup {
    let ids = [NodeId(1), NodeId(2)];
    let epoch = appoint(1, ids[0]).unwrap();
    let [mut primary, mut backup] = [(ids[0], durable), (ids[1], 9)].map(|(id, last)| {
        let snapshot = kit::snapshot(last, epoch);
        let record = Record::Installed {
            standing: Standing {
                epoch,
                appointed: id == ids[0],
            },
            base: snapshot.into(),
            configured: None,
        };
        kit::restore::<PrimaryBackup>(
            PrimaryBackupConfig::new(id, &ids),
            1,
            &[record],
            Some(snapshot),
            None,
        )
        .unwrap()
    });
    let fence = sent(&mut primary, Input::Tick).unwrap();
    let answer = deliver((&primary, ids[0]), (&mut backup, ids[1]), fence).unwrap();
    deliver((&backup, ids[1]), (&mut primary, ids[0]), answer);
    primary
}

/// Delivers a message with the facts about its sender, and returns the first answer.
fn deliver(
    (sender, from): (&PrimaryBackup, NodeId),
    (receiver, to): (&mut PrimaryBackup, NodeId),
    message: Message,
) -> Option<Message> {
    let mut info = SenderInfo {
        life: Some(Life(2)),
        disproves: sender.disproves(to),
        ..SenderInfo::default()
    };
    sender.describe(&mut info);
    receiver.on_sender(Instant::ZERO, from, &info);
    sent(receiver, Input::Receive { from, message })
}

/// Gives a member an input, syncs its disk, and returns the first message that it sends.
fn sent(member: &mut PrimaryBackup, input: Input<Message>) -> Option<Message> {
    let mut out = Outbox::new();
    member.step(Instant::ZERO, input, &mut out);
    out.drain().find_map(|output| match output {
        Output::Persist { mark, .. } => sent(member, Input::Durable { upto: mark }),
        Output::Send { message, .. } => Some(message),
        _ => None,
    })
}

#[test]
fn a_primary_does_not_resume_without_entries_that_a_backup_has_committed() {
    let whole = restart_primary(9);
    assert_eq!(
        (whole.status().role, whole.disproved_by()),
        (RoleKind::Leader, None)
    );
    let older = restart_primary(8);
    assert_eq!(
        (older.status().role, older.disproved_by()),
        (RoleKind::Follower, Some(NodeId(2)))
    );
}
