//! Promotions that depend on the replica around the log.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, Input, Instant, Life, MalformedSnapshot, Mark, NodeId, Outbox, Output,
    Participation, ReplicatedLog, RoleKind, SnapshotSource, StateMachine, Ticket, Timestamp,
};
use quorate_primary_backup::{Message, Point, PrimaryBackup, PrimaryBackupConfig, appoint};
use quorate_replica::{Clock, Effect, Event, Replica, ReplicaConfig, ReplicaMessage, Restored};
use quorate_test_kit as kit;

struct Empty;

impl SnapshotSource for Empty {
    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        None
    }
}

impl StateMachine for Empty {
    type Reply = ();
    type Snapshot = Self;

    fn apply(&mut self, _: ApplyContext, _: &[u8]) {}

    fn snapshot(&self) -> Self {
        Self
    }

    fn restore(_: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Ok(Self)
    }

    fn digest(&self) -> u64 {
        0
    }
}

/// Otherwise it would have to add no-ops up to that snapshot, a billion here.
#[test]
fn a_member_that_is_promoted_by_force_gives_up_its_fetch() {
    let (from, id) = (NodeId(1), NodeId(2));
    let config = PrimaryBackupConfig::new(id, &[from, id]);
    let log = kit::start::<PrimaryBackup>(config).unwrap();
    let mut replica = Replica::new(ReplicaConfig::new(id, Life(1)), log, Restored::empty(Empty));
    let (now, wall) = (Instant::ZERO, Timestamp::ZERO);
    let (mut clock, mut out) = (Clock { now, wall }, Vec::new());

    let epoch = appoint(1, from).unwrap();
    let meta = kit::snapshot(1_000_000_000, epoch);
    let parcel = ReplicaMessage::Log(Message::Snapshot {
        epoch,
        meta,
        lost: false,
        configured: None,
    });
    replica.step(clock, Event::Receive { from, parcel }, &mut out);
    replica.promote(clock, Ticket(1), (None, true), &mut out);
    for _ in 0..100 {
        if replica.status().role == RoleKind::Leader {
            return assert!(replica.describe().fetch.is_none());
        }
        assert!(replica.describe().fetch.is_some());
        let written = out.drain(..).rev().find_map(|effect| match effect {
            Effect::Persist { mark, .. } => Some(mark),
            _ => None,
        });
        let event = written.map_or(Event::Tick, |upto| Event::Durable { upto });
        clock.now = clock.now + Duration::from_millis(50);
        replica.step(clock, event, &mut out);
        replica.flush(clock, &mut out);
    }
    panic!("not promoted");
}

/// It may have run before, and have committed entries with the member that is silent.
#[test]
fn an_unproven_primary_neither_counts_itself_nor_answers_for_a_promotion() {
    let ids = [1, 2, 3].map(NodeId);
    let config = PrimaryBackupConfig::new(ids[0], &ids);
    let mut primary = kit::start::<PrimaryBackup>(config).unwrap();
    let (now, mut out) = (Instant::ZERO, Outbox::new());
    let epoch = appoint(1, ids[0]).unwrap();
    primary.step(now, Input::Tick, &mut out);
    primary.step(now, Input::Durable { upto: Mark(1) }, &mut out);
    primary.participate(now, Participation::Unproven);
    let mut receive = |from, message| {
        out.drain().for_each(drop);
        primary.step(now, Input::Receive { from, message }, &mut out);
        let sends = out.drain().any(|it| matches!(it, Output::Send { .. }));
        (primary.status().role, sends)
    };
    let (asked, last) = (epoch, Point::START);
    let answer = Message::Position { epoch, asked, last };
    let epoch = appoint(2, ids[1]).unwrap();
    let waits = (RoleKind::Candidate, false);
    assert_eq!(receive(ids[1], Message::Inquire { epoch }), waits);
    assert_eq!(receive(ids[1], answer.clone()), waits);
    assert_eq!(receive(ids[2], answer).0, RoleKind::Leader);
}
