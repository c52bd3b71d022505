//! Starts after a stop, a backward clock or damage, and the directories of stopped members.

use bytes::Bytes;
use quorate_core::{
    ApplyContext, DiskState, Durability, Instant, Life, MalformedSnapshot, NodeId, Participation,
    Position, ReplicatedLog, Restorer, SenderInfo, StateMachine, Timestamp,
};
use quorate_engine::{Ending, Failure, RecoveryError, Store, StoredHistory, repair};
use quorate_journal::{DiskFault, HistoryFile, JournalError, Keep, MemDisk, inspect};
use quorate_raft::{Raft, RaftConfig};
use quorate_replica::{Clock, ReplicaConfig, ReplicaMessage, Restored};

use crate::{Member, Stateless, THREE, connect, founded, ids};

#[test]
fn a_member_without_syncs_keeps_its_vote_over_a_boot_only_after_a_clean_stop() {
    let mut members =
        [1, 2].map(|id| Member::with(id, THREE, |it| it.journal.durability = Durability::Buffered));
    connect(&mut members);
    members[0].admission().on_stopped().unwrap();
    let votes = members.map(|mut it| it.start().is_ok() && it.votes());
    assert_eq!(votes, [true, false]);
}

/// It would count what that start confirms, and later accept a copy of the directory from before it.
#[test]
fn a_start_of_a_peer_is_accepted_only_once_it_is_recorded() {
    let [mut full, mut peer] = founded();
    full.disk.set_copy_on_write(true);
    full.disk.set_capacity(Some(0));
    assert!(full.meet(&mut peer).accepted, "this start is known");
    peer.start().unwrap();
    assert!(!full.meet(&mut peer).accepted);
    full.disk.set_capacity(None);
    assert!(full.meet(&mut peer).accepted);
}

#[test]
fn a_later_start_in_the_log_restarts_only_a_member_that_can_store_its_number() {
    let (mut stored, later) = (Member::new(1, &[1]), Life(9_000_000));
    let mut in_memory = Member::with(1, &[1], |it| it.journal.durability = Durability::Memory);
    for member in [&mut stored, &mut in_memory] {
        let now = member.now;
        member.follow(&[1], 0, Some(later));
        member.admission().tick(now).unwrap();
    }
    assert_eq!(in_memory.ending(), None);
    assert_eq!(stored.ending(), Some(Ending::Restart { by: NodeId(1) }));
    stored.start().unwrap();
    assert!(stored.admission().credentials(None).life() > later);
}

#[test]
fn a_member_in_memory_is_not_repaired_and_a_wrong_state_keeps_no_snapshot() {
    let mut member = Member::with(1, THREE, |it| it.journal.durability = Durability::Memory);
    let environment = member.environment();
    let repaired = repair(&member.disk, &member.settings, environment, Keep::Nothing);
    assert!(matches!(repaired, Err(JournalError::Config(_))));
    assert_eq!(Failure::WrongState.keep(), Some(Keep::Nothing));
}

#[test]
fn a_history_that_cannot_be_decoded_is_damage() {
    let mut member = Member::new(1, THREE);
    HistoryFile::open(member.disk.clone())
        .unwrap()
        .0
        .store(b"\x01")
        .unwrap();
    assert_eq!(member.start().unwrap_err().keep(), Some(Keep::Undamaged));
}

#[test]
fn a_full_disk_without_founders_stops_only_a_repaired_member() {
    let [mut repaired, _] = founded();
    let environment = repaired.environment();
    repair(
        &repaired.disk,
        &repaired.settings,
        environment,
        Keep::Undamaged,
    )
    .unwrap();
    repaired.start().unwrap();
    for (mut member, starts) in [(Member::older(1, THREE), true), (repaired, false)] {
        member.disk.lose("founders");
        member.disk.set_capacity(Some(0));
        assert_eq!(member.start().is_ok(), starts);
    }
}

#[test]
fn a_snapshot_that_the_disk_fails_to_read_is_no_reason_for_a_repair() {
    let (mut member, log) = (
        Member::new(1, THREE),
        RaftConfig::new(NodeId(1), &ids(THREE)),
    );
    let (epoch, record) = Raft::first_record(&log, Position(9)).unwrap();
    member.write(&record);
    let snapshots = member.running.take().unwrap().snapshots;
    for position in [5, 9].map(Position) {
        snapshots.write(position, epoch).unwrap().finish().unwrap();
    }
    let (disk, environment) = (member.disk.clone(), member.environment());
    let store = Store::open(disk.clone(), &member.settings, environment).unwrap();
    let state = store.load_state(Stateless, &move |snapshots, snapshot, _| {
        if snapshot.position == Position(9) {
            disk.fail_call(1, DiskFault::Io);
            snapshots.read(&snapshot)?;
        }
        Ok(Ok(Restored::empty(Stateless)))
    });
    let replica = ReplicaConfig::new(NodeId(1), Life::ZERO);
    let started = store.recover::<Raft, _>(log, replica, state.unwrap(), member.now);
    let error = started.err().unwrap();
    assert!(matches!(error, RecoveryError::Snapshots(_)), "{error}");
    assert_eq!(error.keep(), None);
}

#[test]
fn a_stopped_directory_is_whole_unless_it_is_damaged_or_a_peer_knows_a_later_start() {
    let read = |disk: &MemDisk| StoredHistory::read(disk, &inspect(disk.clone()).unwrap()).unwrap();
    let mut members = founded();
    let (copy, damaged) = (members[0].disk.fork(), members[0].disk.fork());
    members[0].start().unwrap();
    connect(&mut members);
    let [own, peer] = members.map(|it| read(&it.disk));
    assert!(own.is_whole([&peer].into_iter()) && own.may_share_history(&peer));
    assert!(!read(&copy).is_whole([&peer].into_iter()));
    HistoryFile::open(damaged.clone())
        .unwrap()
        .0
        .store(b"\x01")
        .unwrap();
    assert!(!read(&damaged).is_whole([].into_iter()));
    assert!(!own.may_share_history(&read(&Member::new(3, &[3]).disk)));

    let older = Member::older(1, THREE);
    older.disk.lose("history");
    assert!(read(&older.disk).is_whole([].into_iter()));
}

/// Machine that keeps its state on disk, with the note of its last save.
struct OnDisk(Option<Bytes>);

impl StateMachine for OnDisk {
    type Reply = ();
    type Snapshot = Option<Bytes>;

    fn apply(&mut self, _: ApplyContext, _: &[u8]) {}

    fn snapshot(&self) -> Option<Bytes> {
        None
    }

    fn restore(_: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Ok(Self(None))
    }

    fn disk_state(&mut self) -> Option<&mut dyn DiskState<Self>> {
        Some(self)
    }

    fn digest(&self) -> u64 {
        0
    }
}

impl DiskState<Self> for OnDisk {
    fn note(&self) -> Option<Bytes> {
        self.0.clone()
    }

    fn save(&mut self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn restorer(&self) -> Restorer<Self> {
        std::sync::Arc::new(Self::restore)
    }
}

#[test]
fn a_state_on_disk_needs_a_journal_and_a_readable_note() {
    let loads = |durability, note| {
        let mut member = Member::with(1, THREE, |it| it.journal.durability = durability);
        let environment = member.environment();
        let store = Store::open(MemDisk::new(), &member.settings, environment).unwrap();
        store
            .load_state(OnDisk(note), &|_, _, _| unreachable!("it has no snapshot"))
            .is_ok()
    };
    assert!(loads(Durability::Fsync, None));
    assert!(!loads(Durability::Memory, None));
    assert!(!loads(Durability::Fsync, Some("?".into())));
}

#[test]
fn restarted_founders_of_a_log_in_memory_wait_if_a_catalog_can_begin_it_again() {
    for (has_catalog, expected) in [
        (false, Participation::LastResort),
        (true, Participation::Excluded),
    ] {
        let member = Member::with(1, THREE, |settings| {
            settings.journal.durability = Durability::Memory;
            settings.has_catalog = has_catalog;
        });
        let mut replica = member.running.unwrap().replica;
        let clock = Clock {
            now: Instant::ZERO,
            wall: Timestamp::ZERO,
        };
        // A second founder has restarted, so the third is no quorum.
        let info = SenderInfo {
            life: Some(Life(9)),
            returning: true,
            met_former: true,
            ..SenderInfo::default()
        };
        let message = ReplicaMessage::Seek {
            sought: Position::ZERO,
        };
        let mut out = Vec::new();
        replica.receive(clock, NodeId(2), (message, info), &mut out);
        replica.flush(clock, &mut out);
        assert_eq!(replica.participation(), expected);
    }
}
