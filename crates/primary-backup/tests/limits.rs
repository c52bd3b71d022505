//! All queues and logs have limits, and requests beyond them are rejected with the reason.

use quorate_core::{
    Change, ChangeError, Epoch, Input, NodeId, Output, Position, Rejection, ReplicatedLog,
    RoleKind, Ticket, WriteAck,
};
use quorate_primary_backup::{
    Append, Holding, Message, Point, PrimaryBackup, PrimaryBackupConfig, Run, appoint,
};
use quorate_test_kit::limits::{self, Limited, Limits, Runs};
use quorate_test_kit::{self as kit, Solo, limit_tests, rejection};

use crate::support::OfPrimaryBackup;

limit_tests!(OfPrimaryBackup, config(WriteAck::Quorum));

mod at_level_one {
    use super::*;

    limit_tests! { OfPrimaryBackup, config(WriteAck::One);
        what_is_on_its_way_is_bounded_in_messages_and_in_bytes
    }
}

fn config(write_ack: WriteAck) -> PrimaryBackupConfig {
    PrimaryBackupConfig {
        gather: false,
        write_ack,
        ..PrimaryBackupConfig::new(NodeId(1), &[NodeId(1), NodeId(2)])
    }
}

impl Limited for OfPrimaryBackup {
    fn limits(config: &mut PrimaryBackupConfig) -> Limits<'_> {
        Limits {
            uncommitted_bytes_max: &mut config.uncommitted_bytes_max,
            log_bytes_max: &mut config.log_bytes_max,
            reads_max: &mut config.reads_max,
            window: &mut config.window,
        }
    }

    fn leader(config: PrimaryBackupConfig) -> Solo<PrimaryBackup> {
        let mut primary = Solo::<PrimaryBackup>::new(config);
        primary.step(Input::Tick);
        primary.sync();
        let epoch = appoint(1, NodeId(1)).unwrap();
        let (asked, last) = (epoch, Point::START);
        primary.receive(2, Message::Position { epoch, asked, last });
        assert_eq!(primary.log.status().role, RoleKind::Leader);
        primary
    }

    fn follower(config: PrimaryBackupConfig) -> Solo<PrimaryBackup> {
        Self::leader(config)
    }

    fn epoch(n: u64) -> Epoch {
        // The first round is that of member 1.
        appoint(n + 1, NodeId(2)).unwrap()
    }

    fn accepted(epoch: Epoch, position: Position) -> Message {
        let holding = Holding {
            verified: position,
            matched: position,
            void: None,
        };
        Message::Accepted { epoch, holding }
    }

    fn append(epoch: Epoch, prev: kit::Point, commit: Position, runs: Runs) -> Message {
        let runs = runs.into_iter().map(|(epoch, batch)| Run { epoch, batch });
        Message::Append(Append {
            epoch,
            prev: Point {
                position: prev.0,
                epoch: prev.1,
            },
            commit,
            runs: runs.collect(),
        })
    }

    fn heartbeat(epoch: Epoch, commit: Position) -> Message {
        Message::Heartbeat {
            epoch,
            commit,
            last: commit,
            round: 1,
        }
    }

    fn is_append(message: &Message) -> bool {
        matches!(message, Message::Append(_))
    }

    fn is_refusal(message: &Message) -> bool {
        matches!(message, Message::Missing(_))
    }
}

/// Returns a primary with one backup.
fn primary(level: WriteAck, change: impl FnOnce(&mut PrimaryBackupConfig)) -> Solo<PrimaryBackup> {
    let mut config = config(level);
    change(&mut config);
    OfPrimaryBackup::leader(config)
}

/// With the level `none`, entries are committed at once, so only the limit for pending writes applies.
#[test]
fn what_waits_for_the_own_disk_is_bounded_and_a_sync_makes_room() {
    let mut primary = primary(WriteAck::None, |config| {
        config.uncommitted_bytes_max = 4096;
    });
    let taken = (0..9).find(|_| primary.try_write(1000).is_some()).unwrap();
    assert_eq!(taken, (4096 - 68) / (1000 + 68));
    assert_eq!(primary.log.status().committed, primary.log.status().last);
    primary.sync();
    assert_eq!(primary.try_write(1000), None);
}

/// No client writes, and only the snapshots that the log asks for are taken.
#[test]
fn a_log_grows_beyond_more_lost_entries_than_it_has_room_for() {
    const LOST: Position = Position(1000);
    let mut primary = primary(WriteAck::One, |config| {
        config.uncommitted_bytes_max = 4096;
        config.log_bytes_max = 8192;
    });
    let epoch = primary.log.status().epoch;
    let holding = Holding {
        verified: Position::ZERO,
        matched: Position::ZERO,
        void: Some(LOST),
    };
    primary.receive(2, Message::Accepted { epoch, holding });
    let mut newest = Position::ZERO;
    for _ in 0..100 {
        let mut wanted = None;
        for output in primary.wait(1000) {
            match output {
                Output::Snapshot { from } => wanted = Some(from),
                Output::Send {
                    message: Message::Snapshot { meta, .. },
                    ..
                } => return assert!(meta.position > LOST),
                _ => {}
            }
        }
        primary.sync();
        let status = primary.log.status();
        assert!(status.bytes <= 4096 + 68, "half, and one no-op");
        if wanted.is_some_and(|from| newest < from && from <= status.committed) {
            let snapshot = kit::snapshot(status.committed.get(), epoch);
            let upto = std::mem::replace(&mut newest, status.committed);
            primary.step(Input::Compact { upto, snapshot });
        }
    }
    panic!("no offer; the log ends at {}", primary.log.status().last);
}

/// A backup's committed entries may be lost until it has compared its log with that of the current primary.
#[test]
fn a_backup_answers_for_its_primary_only_when_it_has_checked_its_log() {
    let mut backup = primary(WriteAck::One, |_| {});
    assert!(backup.log.is_sound(), "a primary's log is its own");
    backup.write(10);
    backup.sync();
    let before = backup.log.status();
    assert_eq!(before.committed, Position(2));
    let epoch = appoint(2, NodeId(2)).unwrap();
    let zero = Position::ZERO;
    let heartbeat = Message::Heartbeat {
        epoch,
        commit: zero,
        last: zero,
        round: 0,
    };
    backup.receive(2, heartbeat);
    backup.sync();
    assert_eq!(backup.log.status().leader, Some(NodeId(2)));
    assert!(!backup.log.is_sound(), "it may hold what is lost");
    let prev = (Position(2), before.epoch);
    backup.receive(2, OfPrimaryBackup::append(epoch, prev, zero, Vec::new()));
    assert!(backup.log.is_sound(), "the logs agree");
}

/// A change of members may be the only way to unblock a full log, so it is accepted beyond all limits. Only one can be
/// pending.
#[test]
fn a_change_of_members_is_taken_by_a_log_that_is_full() {
    let mut primary = primary(WriteAck::Quorum, |config| {
        config.uncommitted_bytes_max = 1024;
    });
    limits::confirm::<OfPrimaryBackup>(&mut primary, 1);
    while primary.try_write(100).is_none() {}
    let ticket = Ticket(2);
    let change = Change::Remove(NodeId(2));
    let order = Input::Reconfigure { ticket, change };
    assert_eq!(rejection(&primary.step(order.clone())), None);
    assert!(primary.log.configuration().is_joint());
    let refused = Some(Rejection::Change(ChangeError::UnderWay));
    assert_eq!(rejection(&primary.step(order)), refused);
}

/// The primary reports the progress of its backups and when it last heard from them. Backups report nothing.
#[test]
fn a_primary_knows_where_its_backups_are() {
    let mut primary = primary(WriteAck::One, |_| {});
    primary.write(10);
    limits::confirm::<OfPrimaryBackup>(&mut primary, 2);
    let peers = primary.log.peers();
    let known: Vec<_> = peers.iter().map(|peer| (peer.id, peer.matched)).collect();
    assert_eq!(known, [(NodeId(2), Position(2))]);
    let epoch = appoint(2, NodeId(2)).unwrap();
    primary.receive(2, Message::Fence { epoch });
    assert!(primary.log.peers().is_empty());
}

/// Entries committed by less than a quorum may be lost, so learners do not receive them as chosen.
#[test]
fn only_what_a_quorum_has_is_handed_on_as_chosen() {
    for level in WriteAck::EVERY {
        let mut primary = primary(level, |_| {});
        primary.write(10);
        limits::confirm::<OfPrimaryBackup>(&mut primary, 2);
        assert_eq!(primary.log.status().committed, Position(2));
        let chosen = primary.log.chosen(Position(2), 1 << 20);
        assert_eq!(chosen.is_some(), level >= WriteAck::Quorum, "{level}");
        assert!(primary.log.held(Position(2), 1 << 20).is_some());
    }
}

#[test]
fn a_full_log_asks_to_go_on_after_a_late_snapshot_before_it_grows() {
    let append = limits::append::<OfPrimaryBackup>;
    let persists = limits::persists::<OfPrimaryBackup>;
    let late = || {
        let mut backup = limits::full_follower::<OfPrimaryBackup>(config(WriteAck::Quorum));
        let epoch = OfPrimaryBackup::epoch(1);
        let meta = kit::snapshot(9, epoch);
        let offer = Message::Snapshot {
            epoch,
            meta,
            lost: false,
            configured: None,
        };
        backup.receive(2, offer);
        backup.receive(2, append(2, (3, 1), 4, &[1]));
        backup.step(Input::Fetched { snapshot: meta });
        backup.sync();
        backup
    };
    let (mut backup, entries) = (late(), append(2, (4, 1), 4, &[1, 1]));
    let outputs = backup.receive(2, entries.clone());
    let is_hint = |output: &Output<_, _>| matches!(output, Output::Send { message: Message::Missing(missing), .. } if missing.hint.position == Position(9));
    assert!(outputs.iter().any(is_hint) && persists(&outputs) == 0);
    backup.receive(2, append(2, (9, 1), 9, &[2]));
    assert_eq!(backup.log.status().compacted, Position(9));

    // This primary has lost the entries of the snapshot.
    let mut backup = late();
    let refused = (0..100).take_while(|_| persists(&backup.receive(2, entries.clone())) == 0);
    assert_eq!(refused.count(), 8);
}
