//! Test that all outputs tell of each trouble, in each kind of cluster.
//!
//! It makes up the records of three copies. All that follows from them is the real code.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_cluster::metrics::Form;
use quorate_cluster::{
    Action, Catalog, CopyId, CopyState, FirstLog, FirstLogTracker, Health, HostRecord, Keeper,
    Local, LogId, LogState, MemberReport, Order, Settings,
};
use quorate_core::{
    Clock, Configuration, Epoch, Halted, Instant, NodeId, Policy, Position, RoleKind, Status,
    Timestamp,
};
use quorate_host::engine::{CopyStatus, Unsaved};
use quorate_node::monitor::{self, Asked, ClusterSite, Site};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::cluster_health::ClusterHealth;
use super::health::Diagnosis;

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const AT: Position = Position(9);

/// Name of a cause, its word in the status, and its fact in the record of the leader.
type Case = (&'static str, &'static str, fn(&mut CopyStatus));

const CASES: [Case; 18] = [
    ("halted", "halted", |copy| {
        copy.halted = Some(Halted::at(AT.next(), "é".repeat(400)));
    }),
    ("hangs", "stalled", |copy| {
        copy.applying_for = Duration::from_secs(9);
    }),
    ("state_differs", "state differs", |copy| {
        copy.differs_since = Some(AT);
    }),
    ("state_disputed", "state disputed", |copy| {
        copy.undecided_since = Some(AT);
    }),
    ("state_disputed", "state disputed", |copy| {
        copy.disputed_since = Some(AT);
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
        copy.slows_writes_for = Some(ALL[2]);
    }),
    ("build_changed", "stalled", |copy| {
        copy.build = Some("b".into());
    }),
    ("build_unconfirmed", "stalled", |copy| {
        copy.build = Some("b".into());
        copy.is_unconfirmed = true;
    }),
    ("catching_up", "returning", |copy| copy.is_returning = true),
    ("catching_up", "behind", |copy| copy.applied = Position(1)),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Peers,
    Seeds,
    Library,
}

fn states(edit: fn(&mut CopyStatus)) -> [LogState; 3] {
    ALL.map(|id| {
        let leads = id == ALL[0];
        let mut copy = CopyStatus::new(Status {
            role: if leads {
                RoleKind::Leader
            } else {
                RoleKind::Follower
            },
            epoch: Epoch::default(),
            leader: Some(ALL[0]),
            last: AT,
            durable: AT,
            committed: AT,
            compacted: Position::ZERO,
            bytes: 0,
            configured: Position::ZERO,
        });
        copy.id = id;
        copy.bytes = 3 << 20;
        if leads {
            edit(&mut copy);
        }
        let mut state = LogState::of(copy, Configuration::founding(&ALL, &[]).into());
        state.history = Some(1);
        state
    })
}

fn by_members(states: &[LogState; 3]) -> [Health; 3] {
    let mut linked = BTreeMap::new();
    let mut look = |state: LogState| {
        let own = state.copy.id;
        let first = FirstLog {
            own,
            policy: Policy::default(),
            state,
            is_stopping: false,
            refusals: Vec::new(),
            linked: linked.clone(),
        };
        let (report, health) = FirstLogTracker::default().update(Instant::ZERO, first, None);
        assert!(report.encode().len() < 256);
        linked.insert(own, Some(MemberReport::decode(&report.encode())));
        health
    };
    // They have to meet first.
    for state in states.iter().chain(states) {
        look(state.clone());
    }
    states.clone().map(look)
}

fn by_keepers(states: &[LogState; 3], is_embedded: bool) -> [Health; 3] {
    let mut catalog = Catalog::default();
    let mut keepers = ALL.map(|id| {
        catalog
            .apply(Timestamp::ZERO, Order::Add(id, HostRecord::at("a")))
            .unwrap();
        let mut settings = Settings::new(id, HostRecord::at("a"), BTreeMap::new());
        settings.listens = false;
        settings.is_embedded = is_embedded;
        Keeper::new(settings, Instant::ZERO, 1, None)
    });
    let mut local = Local::default();
    local.catalog = Some(catalog.into());
    for turn in 1..=30 {
        let now = Instant::ZERO + Duration::from_millis(100 * turn as u64);
        let place = turn % 3;
        let mut copy = CopyState::default();
        copy.is_open = true;
        copy.failure = states[place].copy.halted.as_ref().map(ToString::to_string);
        copy.log = Some(states[place].clone());
        local.copies.insert(CopyId::CATALOG, copy);
        for action in keepers[place].turn(
            Clock {
                now,
                wall: Timestamp::ZERO,
            },
            &local,
        ) {
            match action {
                Action::Send(to, bytes) => {
                    keepers[to.get() as usize - 1].receive(now, ALL[place], &bytes);
                }
                Action::Read => keepers[place].on_read(local.catalog.as_ref()),
                _ => {}
            }
        }
    }
    keepers.map(|keeper| keeper.health())
}

/// Site with a fixed health.
struct Shown(Arc<Health>);

impl Site for Shown {
    fn metrics(&self, _: Form) -> Asked<'_, String> {
        Box::pin(async { Ok(self.0.metrics()) })
    }

    fn live(&self) -> Asked<'_, ()> {
        unreachable!("the test does not ask")
    }

    fn ready(&self) -> Asked<'_, ()> {
        unreachable!("the test does not ask")
    }

    fn cluster(&self) -> Option<&dyn ClusterSite> {
        Some(self)
    }
}

impl ClusterSite for Shown {
    fn ok_to_stop(&self) -> Asked<'_, ()> {
        unreachable!("the test does not ask")
    }

    fn health(&self) -> Asked<'_, (NodeId, Arc<Health>)> {
        Box::pin(async { Ok((ALL[0], Arc::clone(&self.0))) })
    }
}

async fn get(health: &Health, path: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut stream = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    let served = tokio::spawn(monitor::serve(
        Arc::new(Shown(health.clone().into())),
        listener,
    ));
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    served.abort();
    answer
}

/// Checks that the outputs of one host have the cause once, and the same next step.
async fn check_outputs(kind: Kind, name: &str, health: Health) {
    let found: Vec<_> = health
        .findings
        .iter()
        .filter(|finding| finding.cause.name() == name)
        // Followers that start beside an empty leader cannot catch up either.
        .filter(|finding| name != "catching_up" || finding.about.host() == Some(ALL[0]))
        .collect();
    assert_eq!(found.len(), 1, "{name} under {kind:?}: {health}");
    let step = found[0].next_step();
    assert!(kind != Kind::Library || !step.contains("--"), "{step}");
    // A sentence may begin with a capital letter.
    let sentence = found[0].to_string().split_off(1);
    assert!(
        sentence.contains("ost 1") || sentence.contains(" 3"),
        "{sentence}"
    );
    assert!(
        !health.is_ok() && health.to_string().contains(&sentence),
        "{health}"
    );
    let json = get(&health, "/health").await;
    for part in [
        r#""ok":false"#,
        &format!(r#""cause":"{name}""#),
        &format!("{step:?}"),
    ] {
        assert!(json.contains(part), "{part} in {json}");
    }
    let metrics = get(&health, "/metrics").await;
    for part in [
        "quorate_cluster_ok 0",
        &format!("findings{{cause=\"{name}\""),
    ] {
        assert!(metrics.contains(part), "{part} in {metrics}");
    }
    let says = |row: super::status::Fields| row[2].1 == "problem" && row[3].1.contains(&sentence);
    assert!(
        ClusterHealth(health).rows().any(says),
        "{name} under {kind:?}"
    );
}

#[tokio::test]
async fn all_outputs_agree_on_each_trouble_in_each_kind_of_cluster() {
    for kind in [Kind::Peers, Kind::Seeds, Kind::Library] {
        let look = |edit| {
            let states = states(edit);
            let healths = match kind {
                Kind::Peers => by_members(&states),
                _ => by_keepers(&states, kind == Kind::Seeds),
            };
            let own = healths[0].findings_of_copy(LogId::CATALOG, Policy::default(), &states[0]);
            (Diagnosis::of(&own), healths)
        };
        let (status, healths) = look(|_| ());
        assert_eq!(status.name, "ok");
        for health in healths {
            assert!(
                health.is_ok() && health.findings.is_empty(),
                "{kind:?}: {health}"
            );
            assert_eq!(health.catalog.mebibytes, 3);
        }
        for (name, word, edit) in CASES {
            let (status, healths) = look(edit);
            assert_eq!(status.name, word, "{kind:?}");
            for health in healths {
                check_outputs(kind, name, health).await;
            }
        }
    }
}
