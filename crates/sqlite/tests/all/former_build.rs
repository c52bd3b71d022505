//! Directories and archives in which the former build of SQLite has run the last commands.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate::archive::{Archive, Moment, Offline};
use quorate::simulation::{SimulatedHost, simulate};
use quorate::{
    ApplyContext, ClusterConfig, DiskMachine, LogContext, LogSpec, Queryable, StateMachine,
    TestCluster, TypedStateMachine,
};
use serde::{Deserialize, Serialize};

/// Sums its commands. Its two builds agree unless a command is odd, as those of SQLite do unless
/// there is an R-tree. It has no digest, so nothing else confirms a replayed state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Sum<const BUILD: u8> {
    sum: u64,
    #[serde(skip)]
    may_differ: bool,
}

impl<const BUILD: u8> TypedStateMachine for Sum<BUILD> {
    type Command = u64;
    type Reply = ();

    const COMPARED: bool = false;

    fn apply(&mut self, _: ApplyContext, number: u64) {
        self.sum += number;
        self.may_differ |= number % 2 == 1;
    }
}

impl<const BUILD: u8> Queryable for Sum<BUILD> {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.sum
    }
}

impl<const BUILD: u8> DiskMachine for Sum<BUILD> {
    fn build() -> Option<String> {
        Some(format!("build-{BUILD}"))
    }

    fn agrees_with_build(&self, former: &str) -> bool {
        former == "build-1" && !self.may_differ
    }

    fn open(_: &LogContext, _: &Path) -> io::Result<Self> {
        Ok(Self::default())
    }

    fn load(_: &LogContext, _: &Path, chunks: &mut dyn Iterator<Item = Bytes>) -> io::Result<Self> {
        Self::restore(chunks).map_err(io::Error::other)
    }

    fn close(self) -> io::Result<()> {
        Ok(())
    }
}

fn machines<const BUILD: u8>(config: ClusterConfig) -> ClusterConfig {
    config.machine_on_disk::<Sum<BUILD>>("sum")
}

const LOGS: [(&str, u64); 2] = [("even", 2), ("odd", 3)];

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn after_a_crash_only_a_copy_that_agrees_with_the_former_build_serves() {
    for hosts in [1, 3] {
        simulate([0], |world| {
            let is_updated = Arc::new(AtomicBool::new(false));
            let shared = Arc::clone(&is_updated);
            world.start(hosts, async move |host: SimulatedHost| {
                let is_updated = shared.load(Ordering::Relaxed);
                host.start(if is_updated {
                    machines::<2>
                } else {
                    machines::<1>
                })
                .await?;
                Ok(())
            });
            world.on(1, async |cluster| {
                for (name, last) in LOGS {
                    let log = cluster.create::<Sum<1>>(name, LogSpec::default()).await?;
                    log.execute(&4).await?;
                    log.execute(&last).await?;
                }
                Ok(())
            });
            world.settle();
            (1..=hosts).for_each(|id| world.crash(id));
            is_updated.store(true, Ordering::Relaxed);
            world.heal();
            world.on(1, async |cluster| {
                let read = async |name| {
                    let read = async {
                        cluster
                            .log::<Sum<2>>(name)
                            .await
                            .ok()?
                            .query(&())
                            .await
                            .ok()
                    };
                    let answer = tokio::time::timeout(Duration::from_secs(20), read).await;
                    answer.ok().flatten().map(|answer| answer.reply)
                };
                tokio::time::sleep(Duration::from_secs(10)).await;
                assert_eq!(read("even").await, Some(6));
                assert_eq!(read("odd").await, None);
                Ok(())
            });
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_needs_no_consent_if_the_machine_agrees_with_the_former_build() {
    let files = tempfile::tempdir().unwrap();
    let archive = Archive::directory(files.path().join("archive")).unwrap();
    let uploads = archive.clone();
    let cluster = TestCluster::start(1, move |host| machines::<1>(host).archive(uploads.clone()));
    let cluster = cluster.await.unwrap();
    let host = cluster.host(1);
    let offline = Offline::new(files.path().join("offline"), machines::<2>);
    for (name, number) in LOGS {
        let log = host.create::<Sum<1>>(name, LogSpec::default()).await;
        host.until_archived(name).await.unwrap();
        log.unwrap().execute(&number).await.unwrap();
        host.until_archived(name).await.unwrap();
        let state = archive.state::<Sum<2>>(name, Moment::Latest, &offline);
        let sum = state.await.ok().map(|state| state.sum);
        assert_eq!(sum, (name == "even").then_some(number));
    }
    cluster.shutdown().await;
}
