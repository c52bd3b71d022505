//! All queues and logs have limits, and requests beyond them are rejected with the reason.

use bytes::Bytes;
use quorate_core::{
    Batch, Change, ChangeError, CommandId, Input, Instant, Mark, NodeId, Outbox, Output,
    PersistedState, Position, Rejection, ReplicatedLog, RoleKind, SnapshotMeta, Ticket, WriteAck,
};
use quorate_primary_backup::{
    Append, Holding, Message, Point, PrimaryBackup, PrimaryBackupConfig, Record, Run, appoint,
};

type Outputs = Vec<Output<Message, Record>>;

/// Primary with one backup, which answers only if the test says so.
struct Primary {
    log: PrimaryBackup,
    written: Mark,
    now: Instant,
}

impl Primary {
    fn new(write_ack: WriteAck, change: impl FnOnce(&mut PrimaryBackupConfig)) -> Self {
        let mut config = PrimaryBackupConfig::new(NodeId(1), &[NodeId(1), NodeId(2)]);
        config.gather = false;
        config.write_ack = write_ack;
        change(&mut config);
        let memory = PersistedState {
            records: &mut std::iter::empty(),
            durable: Mark::ZERO,
            snapshot: None,
            configuration: None,
        };
        let log = PrimaryBackup::restore(config, Instant::ZERO, memory).unwrap();
        let (written, now) = (Mark::ZERO, Instant::ZERO);
        let mut primary = Self { log, written, now };
        primary.step(Input::Tick);
        primary.sync();
        let epoch = appoint(1, NodeId(1)).unwrap();
        primary.hear(Message::Position {
            epoch,
            asked: epoch,
            last: Point::START,
        });
        assert_eq!(primary.log.status().role, RoleKind::Leader);
        primary
    }

    fn step(&mut self, input: Input<Message>) -> Outputs {
        let mut outbox = Outbox::new();
        self.log.step(self.now, input, &mut outbox);
        let outputs: Vec<_> = outbox.drain().collect();
        for output in &outputs {
            if let Output::Persist { mark, .. } = output {
                self.written = *mark;
            }
        }
        outputs
    }

    fn hear(&mut self, message: Message) -> Outputs {
        let from = NodeId(2);
        self.step(Input::Receive { from, message })
    }

    fn sync(&mut self) {
        let upto = self.written;
        self.step(Input::Durable { upto });
    }

    /// Confirms all entries up to `position` for the backup.
    fn confirm(&mut self, position: u64) -> Outputs {
        self.sync();
        let (verified, matched) = (Position(position), Position(position));
        self.hear(Message::Accepted {
            epoch: self.log.status().epoch,
            holding: Holding {
                verified,
                matched,
                void: None,
            },
        })
    }

    fn send(&mut self, bytes: usize) -> Outputs {
        let batch = Batch::one(CommandId::default(), Bytes::from(vec![0; bytes]));
        let ticket = Ticket(1);
        self.step(Input::Propose { ticket, batch })
    }

    /// Proposes a command of this size and returns the rejection, if any.
    fn propose(&mut self, bytes: usize) -> Option<Rejection> {
        rejection(&self.send(bytes))
    }
}

fn rejection(outputs: &Outputs) -> Option<Rejection> {
    outputs.iter().find_map(|output| match output {
        Output::Reject { why, .. } => Some(*why),
        _ => None,
    })
}

fn appends(outputs: &Outputs) -> usize {
    let is_append = |output: &&Output<_, _>| {
        matches!(
            output,
            Output::Send {
                message: Message::Append(_),
                ..
            }
        )
    };
    outputs.iter().filter(is_append).count()
}

#[test]
fn what_is_not_committed_is_bounded_and_a_commit_makes_room() {
    let mut primary = Primary::new(WriteAck::Quorum, |config| {
        config.uncommitted_bytes_max = 4096;
    });
    let huge = primary.propose(5000);
    assert!(matches!(
        huge,
        Some(Rejection::TooLarge { limit: 4096, .. })
    ));
    let taken = (0..9).find(|_| primary.propose(1000).is_some()).unwrap();
    assert_eq!(taken, 4096 / (1000 + 68));
    assert!(matches!(
        primary.propose(1000),
        Some(Rejection::Overloaded { .. })
    ));
    primary.confirm(4);
    assert_eq!(primary.propose(1000), None);
}

/// With the level `none`, entries are committed at once, so only the limit for pending writes applies.
#[test]
fn what_waits_for_the_own_disk_is_bounded_and_a_sync_makes_room() {
    let mut primary = Primary::new(WriteAck::None, |config| {
        config.uncommitted_bytes_max = 4096;
    });
    let taken = (0..9).find(|_| primary.propose(1000).is_some()).unwrap();
    assert_eq!(taken, (4096 - 68) / (1000 + 68));
    assert_eq!(primary.log.status().committed, primary.log.status().last);
    primary.sync();
    assert_eq!(primary.propose(1000), None);
}

#[test]
fn the_log_is_bounded_and_compaction_makes_room() {
    let mut primary = Primary::new(WriteAck::Quorum, |config| {
        config.uncommitted_bytes_max = 4096;
        config.log_bytes_max = 8192;
    });
    let mut last = 1;
    while primary.propose(1000).is_none() {
        last += 1;
        primary.confirm(last);
    }
    let status = primary.log.status();
    assert!(status.bytes <= 8192);
    let snapshot = SnapshotMeta {
        position: Position(last),
        epoch: status.epoch,
        bytes: 1,
        checksum: 1,
    };
    let upto = Position(last);
    primary.step(Input::Compact { upto, snapshot });
    assert_eq!(primary.log.status().bytes, 0);
    assert_eq!(primary.propose(1000), None);
}

#[test]
fn a_log_that_would_stay_full_forgets_all_that_its_snapshot_covers() {
    let mut primary = Primary::new(WriteAck::Quorum, |config| {
        config.uncommitted_bytes_max = 4096;
        config.log_bytes_max = 8192;
    });
    let mut last = 1;
    while primary.propose(1000).is_none() {
        last += 1;
        primary.confirm(last);
    }
    let snapshot = SnapshotMeta {
        position: Position(last),
        epoch: primary.log.status().epoch,
        bytes: 1,
        checksum: 1,
    };
    let upto = Position::ZERO;
    primary.step(Input::Compact { upto, snapshot });
    assert_eq!(primary.log.status().compacted, Position(last));
    assert_eq!(primary.propose(1000), None);
}

/// No client writes, and only the snapshots that the log asks for are taken.
#[test]
fn a_log_grows_beyond_more_lost_entries_than_it_has_room_for() {
    const LOST: Position = Position(1000);
    let mut primary = Primary::new(WriteAck::One, |config| {
        config.uncommitted_bytes_max = 4096;
        config.log_bytes_max = 8192;
    });
    let epoch = primary.log.status().epoch;
    let holding = Holding {
        verified: Position::ZERO,
        matched: Position::ZERO,
        void: Some(LOST),
    };
    primary.hear(Message::Accepted { epoch, holding });
    let mut newest = Position::ZERO;
    for _ in 0..100 {
        primary.now = primary.now + std::time::Duration::from_secs(1);
        let mut wanted = None;
        for output in primary.step(Input::Tick) {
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
            let snapshot = SnapshotMeta {
                position: status.committed,
                epoch,
                bytes: 1,
                checksum: 1,
            };
            let upto = std::mem::replace(&mut newest, status.committed);
            primary.step(Input::Compact { upto, snapshot });
        }
    }
    panic!("no offer; the log ends at {}", primary.log.status().last);
}

#[test]
fn waiting_reads_are_bounded() {
    let mut primary = Primary::new(WriteAck::Quorum, |config| config.reads_max = 3);
    let ticket = Ticket(1);
    for _ in 0..3 {
        assert_eq!(rejection(&primary.step(Input::Read { ticket })), None);
    }
    let refused = rejection(&primary.step(Input::Read { ticket }));
    assert!(matches!(refused, Some(Rejection::Overloaded { .. })));
}

#[test]
fn what_is_on_its_way_is_bounded_in_messages_and_in_bytes() {
    let mut primary = Primary::new(WriteAck::One, |config| config.window.messages = 2);
    primary.confirm(1);
    let sent: Vec<_> = (0..4).map(|_| appends(&primary.send(10))).collect();
    assert_eq!(sent, [1, 1, 0, 0]);
    // An answer opens the window, and all waiting entries leave in one message.
    assert_eq!(appends(&primary.confirm(2)), 1);

    let mut primary = Primary::new(WriteAck::One, |config| config.window.bytes = 1000);
    primary.confirm(1);
    let sent: Vec<_> = (0..4).map(|_| appends(&primary.send(600))).collect();
    assert_eq!(sent, [1, 1, 0, 0]);
}

/// A backup's committed entries may be lost until it has compared its log with that of the current primary.
#[test]
fn a_backup_answers_for_its_primary_only_when_it_has_checked_its_log() {
    let mut backup = Primary::new(WriteAck::One, |_| {});
    assert!(backup.log.is_sound(), "a primary's log is its own");
    backup.send(10);
    backup.sync();
    let before = backup.log.status();
    assert_eq!(before.committed, Position(2));
    let epoch = appoint(2, NodeId(2)).unwrap();
    let zero = Position::ZERO;
    backup.hear(Message::Heartbeat {
        epoch,
        commit: zero,
        last: zero,
        round: 0,
    });
    backup.sync();
    assert_eq!(backup.log.status().leader, Some(NodeId(2)));
    assert!(!backup.log.is_sound(), "it may hold what is lost");
    let prev = Point {
        position: Position(2),
        epoch: before.epoch,
    };
    backup.hear(Message::Append(Append {
        epoch,
        prev,
        commit: zero,
        runs: [].into_iter().collect(),
    }));
    assert!(backup.log.is_sound(), "the logs agree");
}

/// A change of members may be the only way to unblock a full log, so it is accepted beyond all limits. Only one can be
/// pending.
#[test]
fn a_change_of_members_is_taken_by_a_log_that_is_full() {
    let mut primary = Primary::new(WriteAck::Quorum, |config| {
        config.uncommitted_bytes_max = 1024;
    });
    primary.confirm(1);
    while primary.propose(100).is_none() {}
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
    let mut primary = Primary::new(WriteAck::One, |_| {});
    primary.send(10);
    primary.confirm(2);
    let peers = primary.log.peers();
    let known: Vec<_> = peers.iter().map(|peer| (peer.id, peer.matched)).collect();
    assert_eq!(known, [(NodeId(2), Position(2))]);
    let epoch = appoint(2, NodeId(2)).unwrap();
    primary.hear(Message::Fence { epoch });
    assert!(primary.log.peers().is_empty());
}

/// Entries committed by less than a quorum may be lost, so learners do not receive them as chosen.
#[test]
fn only_what_a_quorum_has_is_handed_on_as_chosen() {
    for level in WriteAck::EVERY {
        let mut primary = Primary::new(level, |_| {});
        primary.send(10);
        primary.confirm(2);
        assert_eq!(primary.log.status().committed, Position(2));
        let chosen = primary.log.chosen(Position(2), 1 << 20);
        assert_eq!(chosen.is_some(), level >= WriteAck::Quorum, "{level}");
        assert!(primary.log.held(Position(2), 1 << 20).is_some());
    }
}

/// Returns an append of the primary of `round` after `prev`: entries of 1000 bytes with these rounds.
fn append(round: u64, prev: (u64, u64), commit: u64, rounds: &[u64]) -> Message {
    let epoch = |round| appoint(round, NodeId(2)).unwrap();
    let run = |round: &u64| Run {
        epoch: epoch(*round),
        batch: Batch::one(CommandId::default(), Bytes::from(vec![0; 1000])),
    };
    let start = Point::START.epoch;
    Message::Append(Append {
        epoch: epoch(round),
        prev: Point {
            position: Position(prev.0),
            epoch: if prev.1 == 0 { start } else { epoch(prev.1) },
        },
        commit: Position(commit),
        runs: rounds.iter().map(run).collect(),
    })
}

/// Returns a backup with a full log: four entries of round 2, none of them known to be committed.
fn full() -> Primary {
    let mut backup = Primary::new(WriteAck::Quorum, |config| {
        config.uncommitted_bytes_max = 2048;
        config.log_bytes_max = 4096;
    });
    backup.hear(append(2, (0, 0), 0, &[2; 4]));
    backup.sync();
    assert!(backup.log.status().bytes >= 4096);
    backup
}

fn persists(outputs: &Outputs) -> usize {
    let is_append = |output: &&Output<_, Record>| match output {
        Output::Persist { record, .. } => matches!(record, Record::Append { .. }),
        _ => false,
    };
    outputs.iter().filter(is_append).count()
}

#[test]
fn a_full_log_takes_nothing_more_but_learns_what_of_it_is_committed() {
    let mut backup = full();
    let outputs = backup.hear(append(3, (4, 2), 6, &[3, 3]));
    assert_eq!(persists(&outputs), 0);
    let status = backup.log.status();
    assert_eq!((status.last, status.committed), (Position(4), Position(4)));
}

#[test]
fn a_full_log_asks_to_go_on_after_a_late_snapshot_before_it_grows() {
    let late = || {
        let (mut backup, epoch) = (full(), appoint(2, NodeId(2)).unwrap());
        let meta = SnapshotMeta {
            position: Position(9),
            epoch,
            bytes: 1,
            checksum: 1,
        };
        backup.hear(Message::Snapshot {
            epoch,
            meta,
            lost: false,
            configured: None,
        });
        backup.hear(append(3, (3, 2), 4, &[2]));
        backup.step(Input::Fetched { snapshot: meta });
        backup.sync();
        backup
    };
    let (mut backup, entries) = (late(), append(3, (4, 2), 4, &[2, 2]));
    let outputs = backup.hear(entries.clone());
    let is_hint = |output: &Output<_, _>| matches!(output, Output::Send { message: Message::Missing(missing), .. } if missing.hint.position == Position(9));
    assert!(outputs.iter().any(is_hint) && persists(&outputs) == 0);
    backup.hear(append(3, (9, 2), 9, &[3]));
    assert_eq!(backup.log.status().compacted, Position(9));

    // This primary has lost the entries of the snapshot.
    let mut backup = late();
    let refused = (0..100).take_while(|_| persists(&backup.hear(entries.clone())) == 0);
    assert_eq!(refused.count(), 8);
}

#[test]
fn a_full_log_that_could_forget_nothing_grows_as_long_as_its_primarys() {
    // The entry that will commit the others is the third of this message.
    let message = append(3, (4, 2), 0, &[2, 2, 3]);
    let mut backup = full();
    assert_eq!(persists(&backup.hear(message.clone())), 0, "compared");
    assert_eq!(persists(&backup.hear(message.clone())), 1);
    assert_eq!(backup.log.status().last, Position(7));
    // With committed entries, the backup can compact its log instead.
    assert_eq!(persists(&backup.hear(append(3, (7, 3), 7, &[3]))), 1);
    assert_eq!(persists(&backup.hear(append(3, (8, 3), 7, &[3]))), 0);

    let mut backup = full();
    backup.step(Input::Room { available: false });
    backup.hear(message.clone());
    assert_eq!(persists(&backup.hear(message)), 0, "the disk is full");
}

#[test]
fn a_full_log_replaces_what_its_primary_contradicts_and_grows_no_longer() {
    let mut backup = full();
    let outputs = backup.hear(append(3, (2, 2), 5, &[3, 3, 3]));
    assert_eq!(persists(&outputs), 1);
    let status = backup.log.status();
    assert_eq!((status.last, status.committed), (Position(4), Position(4)));
    backup.sync();
    let outputs = backup.hear(append(3, (9, 3), 9, &[3]));
    let asks = |output: &Output<_, _>| match output {
        Output::Send { message, .. } => matches!(message, Message::Missing(_)),
        _ => false,
    };
    assert!(outputs.iter().any(asks), "{outputs:?}");
}

#[test]
fn without_room_on_disk_nothing_is_written_but_what_agrees_is_known_to() {
    let mut backup = full();
    backup.step(Input::Room { available: false });
    backup.hear(append(3, (0, 0), 9, &[2, 2, 3]));
    let outputs = backup.hear(Message::Heartbeat {
        epoch: appoint(3, NodeId(2)).unwrap(),
        commit: Position(9),
        last: Position(9),
        round: 1,
    });
    assert_eq!(persists(&outputs), 0);
    let status = backup.log.status();
    assert_eq!((status.last, status.committed), (Position(4), Position(2)));
}
