//! A way to bring each cause about.

use std::time::Duration;

use quorate_core::{Epoch, Halted, NodeId, Position, ReadLevel, RoleKind, Seal, SnapshotMeta};
use quorate_engine::{CopyStatus, HistoryStatus, Unsaved};
use quorate_placement::{
    Cause, CopyState, HostState, Hosts, Level, LogSpec, Order, ReadCopies, Settings, Subject,
    Timing, Trouble,
};
use quorate_replica::SnapshotFetch;

use super::scene::{Kind, LAST, MACHINE, Scene, TENANT, VOTERS};

/// Name of a cause, its word in the status, and its fact in the record of the leader.
type Fact = (&'static str, &'static str, fn(&mut CopyStatus));
/// Name of a cause, and the events that lead to it.
pub(super) type Case = (&'static str, fn(&mut Scene));

/// Troubles that the record of one copy shows, in any log.
pub(super) const OF_ONE_COPY: &[Fact] = &[
    ("halted", "halted", |copy| {
        copy.halted = Some(Halted::at(LAST.next(), "é".repeat(400)));
    }),
    ("hangs", "stalled", |copy| {
        copy.applying_for = Duration::from_secs(9);
    }),
    ("state_differs", "state differs", |copy| {
        copy.differs_since = Some(LAST);
    }),
    ("state_disputed", "state disputed", |copy| {
        copy.undecided_since = Some(LAST);
    }),
    ("state_disputed", "state disputed", |copy| {
        copy.disputed_since = Some(LAST);
    }),
    ("undecodable", "stalled", |copy| {
        copy.unsaved = Some(Unsaved::Undecodable);
    }),
    ("snapshot_failed", "stalled", |copy| {
        copy.unsaved = Some(Unsaved::NoRoom);
    }),
    ("disk_full", "disk full", |copy| copy.is_disk_full = true),
    ("disk_full", "disk full", |copy| copy.is_exhausted = true),
    ("memory_full", "memory full", |copy| {
        copy.is_memory_full = true;
    }),
    ("deletes_only", "deletes only", |copy| {
        copy.is_quorum_full = true;
    }),
    ("deletes_only", "deletes only", |copy| {
        copy.is_member_memory_full = true;
    }),
    ("files_damaged", "files damaged", |copy| {
        copy.damaged_files = vec!["a".into()];
    }),
    ("writes_slowed", "writes slowed", |copy| {
        copy.slows_writes_for = Some(VOTERS[2]);
    }),
    ("build_changed", "stalled", |copy| {
        copy.build = Some("b".into());
    }),
    ("build_unconfirmed", "stalled", |copy| {
        copy.build = Some("b".into());
        copy.is_unconfirmed = true;
    }),
    ("other_results", "stalled", |copy| {
        copy.other_results_at = Some(LAST);
    }),
    ("catching_up", "returning", |copy| copy.is_returning = true),
    ("catching_up", "catching up", |copy| fetch(copy, 1)),
    ("cannot_catch_up", "cannot catch up", |copy| fetch(copy, 2)),
    ("catching_up", "behind", |copy| {
        copy.applied = Position(1);
        copy.log.compacted = LAST;
    }),
];

/// Other troubles of any log.
pub(super) const OF_ANY_LOG: &[Case] = &[
    ("silent", |scene| scene.stop(3)),
    ("no_quorum", |scene| {
        scene.stop(2);
        scene.stop(3);
    }),
    ("no_leader", |scene| scene.each_copy(lose_leader)),
    ("quorum_lost", |scene| {
        scene.each_copy(lose_leader);
        scene.copy(2).is_returning = true;
        scene.copy(3).is_returning = true;
    }),
    ("halted", |scene| {
        scene.each_copy(|copy| copy.halted = Some(Halted::at(LAST.next(), "a panic".into())));
    }),
    ("cut_off", |scene| {
        lose_leader(scene.copy(3));
        if scene.kind == Kind::Peers {
            scene.unanswering = Some(NodeId(3));
            scene.witness = Some(NodeId(2));
        }
    }),
    ("refusal", |scene| {
        scene
            .host(2)
            .local
            .refusals
            .insert("a certificate has expired".into());
        // The reports of members have no room for such a text.
        scene.witness = (scene.kind == Kind::Peers).then_some(NodeId(2));
    }),
];

/// Troubles that only members under `--peers` tell of.
pub(super) const WITHOUT_CATALOG: &[Case] = &[("waiting", |scene| {
    scene.copy(2).history = Some(HistoryStatus::waiting("start member 3".into()));
    scene.witness = Some(NodeId(2));
})];

/// Troubles that keepers find.
pub(super) const WITH_CATALOG: &[Case] = &[
    ("crash_loop", |scene| {
        scene.copy(3).is_returning = true;
        (0..3).for_each(|_| scene.restart(3));
        scene.witness = Some(NodeId(1));
    }),
    ("failed", |scene| {
        let mut copy = CopyState::default();
        copy.failure = Some("permission denied".into());
        scene.host(3).records.remove(&TENANT);
        scene.host(3).local.copies.insert(TENANT, copy);
    }),
    ("disk_hangs", |scene| {
        scene.host(3).local.disk_work = Some(1);
    }),
    ("overloaded", |scene| {
        scene.copy(3).is_host_overloaded = true;
    }),
    ("wakeup_stuck", |scene| {
        scene.copy(1).has_stuck_wakeup = true;
    }),
    ("program_note", |scene| {
        scene.copy(1).program_findings = vec![of_program(true)];
    }),
    ("program_problem", |scene| {
        scene.copy(1).program_findings = vec![of_program(false)];
    }),
    ("certificate_expires", |scene| {
        scene.copy(3).certificate_valid_for = Some(Duration::from_secs(3600));
    }),
    ("certificate_expired", |scene| {
        scene.copy(3).certificate_valid_for = Some(Duration::ZERO);
    }),
    ("slow_machine", |scene| {
        scene.copy(3).slow_kind = Some(MACHINE.into());
    }),
    ("archive_behind", |scene| {
        scene.copy(1).archive.get_or_insert_default().delay = Some("no answer".into());
    }),
    ("archive_grows", |scene| {
        scene.copy(1).archive.get_or_insert_default().growth = Some("denied".into());
    }),
    ("archive_conflict", |scene| {
        scene.copy(1).archive.get_or_insert_default().conflict = Some("later entries".into());
    }),
    ("archive_damaged", |scene| {
        scene.copy(1).archive.get_or_insert_default().damage = Some("a base".into());
    }),
    ("log_time_ahead", |scene| {
        let ahead = Duration::from_secs(600);
        scene.copy(1).archive.get_or_insert_default().time_ahead = Some(ahead);
    }),
    ("archive_gap", |scene| {
        let archive = scene.copy(1).archive.get_or_insert_default();
        archive.gap = Some((Position(2), Position(7)));
    }),
    ("held", |scene| scene.log().history = Some(2)),
    ("gets_no_data", |scene| {
        scene.copy(3).log.committed = Position(1);
    }),
    ("no_room_to_fetch", |scene| {
        scene.copy(3).log.committed = Position(1);
        scene.copy(3).lacks_room_to_fetch = true;
    }),
    ("founding", |scene| {
        scene.order(Order::create("new", MACHINE, LogSpec::default()));
    }),
    ("few_hosts", |scene| {
        scene.order(Order::create("new", "unknown", LogSpec::default()));
    }),
    ("restoring", |scene| scene.log().is_restoring = true),
    ("blocked", |scene| scene.copy(1).log.last = LAST.next()),
    ("sealed", |scene| {
        scene.copy(1).sealing.seal = Some(Seal {
            at: LAST,
            epoch: Epoch::default(),
        });
    }),
    ("nothing_applied", |scene| {
        scene.each_copy(|copy| copy.is_unconfirmed = true);
    }),
    ("awaits_catalog", restart_without_catalog),
    ("older_catalog", |scene| {
        restart_without_catalog(scene);
        scene.order(Order::Manage(true));
    }),
    ("drained", |scene| {
        scene.add_host(4, "");
        scene.order(Order::Host(NodeId(3), HostState::Draining));
    }),
    ("dead", |scene| {
        scene.configure(|settings| settings.replace_after = Duration::from_secs(1));
        scene.stop(3);
    }),
    ("other_hosts", name_host_4),
    ("cannot_take", |scene| {
        name_host_4(scene);
        scene.stop(4);
    }),
    ("moving", move_to_host_4),
    ("move_undone", |scene| {
        move_to_host_4(scene);
        scene.order(Order::Undo(
            scene.catalog.last_change,
            "its link is too narrow".into(),
        ));
        scene.log().copies = 4;
    }),
    ("many_copies", |scene| {
        scene.order(Order::Copies(TENANT.log, 2));
    }),
    ("single_copies", |scene| {
        scene.order(Order::Copies(TENANT.log, 1));
    }),
    ("two_copies", |scene| {
        scene.order(Order::Copies(TENANT.log, 2));
        scene.log().has_default_copies = true;
        scene.log().hosts.truncate(2);
    }),
    ("few_copies", |scene| scene.log().copies = 4),
    ("crowded_zone", |scene| scene.add_host(4, "west")),
    ("read_copies", |scene| {
        scene.log().read_copies = Some(ReadCopies::default().anywhere(1));
    }),
    ("other_leader", |scene| {
        scene.order(Order::Lead(TENANT.log, NodeId(2)));
    }),
    ("switch_waits", |scene| {
        scene.order(Order::WantVersion(MACHINE.into(), 2));
    }),
    ("switch_due", |scene| {
        scene.has_console = true;
        scene.configure(|settings| _ = settings.versions.insert(MACHINE.into(), 2));
    }),
    ("version", switch_version),
    ("outdated_program", switch_version),
    ("policy", |scene| {
        scene.order(Order::SetPolicy(TENANT.log, "paxos".parse().unwrap()));
    }),
    ("not_added", |scene| _ = scene.start_empty(4)),
    ("empty_host", |scene| {
        scene.hosts.clear();
        scene.start_empty(1);
    }),
    ("settings_differ", |scene| scene.configure(own_timing)),
    ("no_leases", |scene| {
        scene.configure(own_timing);
        scene.log().policy.read_level = ReadLevel::Lease;
    }),
];

/// Troubles that only a host of another release brings about. Their findings are made up, too.
pub(super) const OF_OTHER_RELEASES: &[Case] = &[
    ("unknown", |scene| add_to_copy(scene, Trouble::Unknown)),
    ("many_logs", |scene| {
        let cause = Cause::ManyLogs {
            present: 3600,
            most: 4000,
        };
        scene.add(Subject::Cluster, cause, Level::Note);
    }),
    ("no_archive", |scene| add_to_copy(scene, Trouble::NoArchive)),
    ("stalled", |scene| {
        add_to_copy(scene, Trouble::Stalled("no entries".into()));
    }),
    ("full", |scene| {
        scene.add(
            Subject::Host(NodeId(2)),
            Cause::Full(NodeId(2)),
            Level::Degraded,
        );
    }),
    ("former_unneeded", |scene| {
        let cause = Cause::FormerUnneeded {
            kind: MACHINE.into(),
            version: 1,
            archived_hours: 168,
        };
        scene.add(Subject::Cluster, cause, Level::Note);
    }),
    ("older_release", |scene| {
        let cause = Cause::OlderRelease(Hosts(vec![NodeId(2)]));
        scene.add(Subject::Cluster, cause, Level::Note);
    }),
];

/// Findings that a server adds to those of its keeper.
pub(super) const OF_SHARDS: &[Case] = &[
    ("frozen_slots", |scene| {
        let cause = Cause::FrozenSlots {
            host: NodeId(2),
            slots: "0-99".into(),
        };
        scene.add(Subject::Log(TENANT.log), cause, Level::Down);
    }),
    ("port_taken", |scene| {
        let cause = Cause::PortTaken {
            host: NodeId(2),
            database: 1,
            why: "port 7".into(),
        };
        scene.add(Subject::Host(NodeId(2)), cause, Level::Degraded);
    }),
    ("shard_change", |scene| {
        let cause = Cause::ShardNeed {
            goal: "split",
            need: "it is too large".into(),
            undone: None,
        };
        scene.add(Subject::Log(TENANT.log), cause, Level::Note);
    }),
    ("gone", |scene| {
        scene.add(
            Subject::Host(NodeId(4)),
            Cause::HostGone(NodeId(4)),
            Level::Note,
        );
    }),
];

fn fetch(copy: &mut CopyStatus, attempt: u64) {
    let snapshot = SnapshotMeta {
        position: LAST,
        epoch: Epoch::default(),
        bytes: 100,
        checksum: 0,
    };
    copy.fetch = Some(SnapshotFetch::begun(snapshot, NodeId(2), attempt));
}

fn lose_leader(copy: &mut CopyStatus) {
    copy.log.role = RoleKind::Follower;
    copy.log.leader = None;
}

fn restart_without_catalog(scene: &mut Scene) {
    scene.host(3).follows_catalog = false;
    scene.restart(3);
    scene.witness = Some(NodeId(3));
}

fn name_host_4(scene: &mut Scene) {
    scene.add_host(4, "");
    scene.order(Order::Move(TENANT.log, [1, 2, 4].map(NodeId).into()));
}

fn move_to_host_4(scene: &mut Scene) {
    scene.add_host(4, "");
    scene.order(Order::Change {
        log: TENANT.log,
        after: 0,
        hosts: [1, 2, 4].map(NodeId).into(),
        why: "host 3 is fuller".into(),
        evens: true,
        leader: None,
    });
}

fn switch_version(scene: &mut Scene) {
    scene.order(Order::WantVersion(MACHINE.into(), 2));
    scene.order(Order::SwitchVersion(MACHINE.into(), 2));
}

/// Gives each host another election timeout, and no leases.
fn own_timing(settings: &mut Settings) {
    settings.timing = Some(Timing {
        election_timeout: Duration::from_secs(settings.id.get()),
        lease_drift_ppm: None,
    });
}

fn add_to_copy(scene: &mut Scene, trouble: Trouble) {
    let about = Subject::Copy(scene.subject.log, NodeId(2));
    scene.add(about, Cause::Copy(NodeId(2), trouble), Level::Degraded);
}

fn of_program(is_note: bool) -> quorate_engine::ProgramFinding {
    quorate_engine::ProgramFinding {
        what: "it has set a message aside".into(),
        next_step: "repeat that message".into(),
        is_note,
    }
}
