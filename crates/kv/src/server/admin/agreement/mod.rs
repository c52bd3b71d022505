//! Test that all outputs tell of each cause, in each kind of cluster in which it can occur.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cases;
mod scene;

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::{NodeId, Policy};
use quorate_node::monitor::{self, Asked, ClusterSite, Site};
use quorate_placement::metrics::Form;
use quorate_placement::{Cause, CopyId, CopyReadiness, Finding, Health, Level, Recovery};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use self::scene::{Kind, Scene, TENANT, VOTERS, state};
use super::cluster_health::ClusterHealth;
use super::health::Diagnosis;

/// Kind of cluster, and the log in it that gets a trouble.
type Place = (Kind, CopyId);

const PEERS: Place = (Kind::Peers, CopyId::CATALOG);
const SHARD: Place = (Kind::Seeds, TENANT);
const LOG: Place = (Kind::Library, TENANT);
const EVERYWHERE: &[Place] = &[
    PEERS,
    SHARD,
    LOG,
    (Kind::Seeds, CopyId::CATALOG),
    (Kind::Library, CopyId::CATALOG),
];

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
        Box::pin(async { Ok((VOTERS[0], Arc::clone(&self.0))) })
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

/// Checks that text, JSON, metrics and the rows of `QUORATE HEALTH` have each finding of a host.
async fn check_outputs(kind: Kind, health: &Health) {
    let text = health.to_string();
    let json = get(health, "/health").await;
    let metrics = get(health, "/metrics").await;
    let rows: Vec<_> = ClusterHealth(health.clone()).rows().collect();
    let contains = |output: &str, part: &str| assert!(output.contains(part), "{part} in {output}");

    let is_advice = |finding: &Finding| finding.level == Level::Note && finding.goal.is_none();
    let is_ok = health.findings.iter().all(is_advice);
    assert_eq!(text.starts_with("ok"), is_ok, "{text}");
    contains(&json, &format!(r#""ok":{is_ok}"#));
    contains(
        &metrics,
        &format!("\nquorate_cluster_ok {}\n", u8::from(is_ok)),
    );
    for finding in &health.findings {
        let name = finding.cause.name();
        let level = finding.level;
        let step = finding.next_step();
        assert!(kind != Kind::Library || !step.contains("--"), "{step}");

        // A sentence may begin with a capital letter.
        let sentence = finding.to_string().split_off(1);
        contains(&text, &sentence);
        let mut telling = rows.iter().filter(|row| row[3].1.contains(&sentence));
        let is_listed = telling.any(|row| (row[2].1 == "note") == (level == Level::Note));
        assert!(is_listed, "{finding:?} in {rows:?}");

        let log = finding
            .about
            .log()
            .map_or("null".to_owned(), |log| log.to_string());
        let entry = format!(
            r#""log":{log},"what":{:?},"next_step":{step:?}"#,
            finding.what()
        );
        assert_eq!(json.matches(&entry).count(), 1, "{entry} in {json}");
        contains(&json, &format!(r#""cause":"{name}","level":"{level}""#));

        let is_alike = |other: &&Finding| other.cause.name() == name && other.level == level;
        let count = health.findings.iter().filter(is_alike).count();
        contains(
            &metrics,
            &format!("findings{{cause=\"{name}\",level=\"{level}\"}} {count}\n"),
        );
    }
}

/// Checks that the page of a host names each copy for which its probe fails.
fn check_readiness(scene: &Scene, id: NodeId, health: &Health) {
    let host = &scene.hosts[&id];
    for (copy, record) in &host.records {
        let mut recovery = Recovery::default();
        recovery.has_read = true;
        let verdict = recovery.judge(scene.now, &state(record), host.keeper.excuse(*copy));
        let is_named = health
            .findings
            .iter()
            .any(|finding| finding.about.host() == Some(id));
        assert!(
            is_named || !matches!(verdict, CopyReadiness::Unready(_)),
            "{verdict:?}: {health}"
        );
    }
}

/// Lets a trouble last, and checks that the hosts find the cause with this name, and tell of it.
async fn check_scene(scene: &mut Scene, name: &str) {
    scene.run(8);
    for &id in scene.hosts.keys() {
        println!(
            "{name} in log {} under {:?}, on host {id}",
            scene.subject, scene.kind
        );
        let health = scene.health(id);
        let is_found = health
            .findings
            .iter()
            .any(|finding| finding.cause.name() == name);
        assert!(
            is_found || scene.witness.is_some_and(|only| only != id),
            "{health}"
        );
        check_outputs(scene.kind, &health).await;
        check_readiness(scene, id, &health);
    }
}

/// Returns the field `health` in the status of the leader.
fn status(scene: &mut Scene) -> &'static str {
    let health = scene.health(VOTERS[0]);
    let state = state(scene.copy(1));
    Diagnosis::of(&health.findings_of_copy(scene.subject.log, Policy::default(), &state)).name
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn all_outputs_agree_on_each_trouble_in_each_kind_of_cluster() {
    let mut untested: BTreeSet<_> = Cause::names().collect();
    for &(kind, subject) in EVERYWHERE {
        let mut healthy = Scene::new(kind, subject);
        assert_eq!(status(&mut healthy), "ok");
        for health in VOTERS.map(|id| healthy.health(id)) {
            assert_eq!(health.findings, []);
            assert_eq!(health.catalog.mebibytes, 3);
            check_outputs(kind, &health).await;
        }
        for &(name, word, change) in cases::OF_ONE_COPY {
            let mut scene = Scene::new(kind, subject);
            change(scene.copy(1));
            check_scene(&mut scene, name).await;
            assert_eq!(status(&mut scene), word);
            untested.remove(name);
        }
    }
    let groups = [
        (cases::OF_ANY_LOG, EVERYWHERE),
        (cases::WITHOUT_CATALOG, &[PEERS]),
        (cases::WITH_CATALOG, &[SHARD, LOG]),
        (cases::OF_OTHER_RELEASES, &[PEERS, SHARD, LOG]),
        (cases::OF_SHARDS, &[SHARD]),
    ];
    for (cases, places) in groups {
        for &(name, happen) in cases {
            for &(kind, subject) in places {
                let mut scene = Scene::new(kind, subject);
                happen(&mut scene);
                check_scene(&mut scene, name).await;
            }
            untested.remove(name);
        }
    }
    assert!(untested.is_empty(), "add {untested:?} to cases.rs");
}
