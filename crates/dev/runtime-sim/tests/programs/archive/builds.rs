//! Archives whose commands another build of a state machine has run.

use std::io;
use std::path::Path;

use bytes::Bytes;
use quorate::archive::{Archive, ArchiveError, Moment, Offline};
use quorate::simulation::{SimulatedHost, simulate};
use quorate::{
    ApplyContext, ClusterConfig, DiskMachine, LogContext, LogSpec, Queryable, StateMachine,
    TypedStateMachine,
};
use quorate_node::runtime::simulated::root;
use quorate_runtime_sim::store::FaultyStore;
use serde::{Deserialize, Serialize};

use super::{archive_in, assert_fails};

/// Adds its build for each command. It has no digest, so nothing confirms a replayed state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Counter<const BUILD: u64>(u64);

impl<const BUILD: u64> TypedStateMachine for Counter<BUILD> {
    type Command = ();
    type Reply = ();

    const COMPARED: bool = false;

    fn apply(&mut self, _: ApplyContext, (): ()) {
        self.0 += BUILD;
    }
}

impl<const BUILD: u64> Queryable for Counter<BUILD> {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

impl<const BUILD: u64> DiskMachine for Counter<BUILD> {
    fn build() -> Option<String> {
        Some(format!("build-{BUILD}"))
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

fn machines<const BUILD: u64>(config: ClusterConfig) -> ClusterConfig {
    config.machine_on_disk::<Counter<BUILD>>("counter")
}

async fn count<const BUILD: u64>(archive: &Archive) -> Result<u64, ArchiveError> {
    let offline = Offline::new(root().join("offline"), machines::<BUILD>);
    let state = archive.state::<Counter<BUILD>>("a", Moment::Latest, &offline);
    Ok(state.await?.0)
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn another_build_replays_archived_commands_only_if_its_results_are_accepted() {
    simulate([0], |world| {
        let archive = archive_in(&FaultyStore::new(0));
        let uploads = archive.clone();
        world.start(1, async move |host: SimulatedHost| {
            host.start(|config| machines::<1>(config).archive(uploads.clone()))
                .await?;
            Ok(())
        });
        world.on(1, async move |cluster| {
            let log = cluster.create::<Counter<1>>("a", LogSpec::default());
            let log = log.await?;
            cluster.until_archived("a").await?;
            log.execute(&()).await?;
            cluster.until_archived("a").await?;
            assert_eq!(count::<1>(&archive).await?, 1);
            assert_fails(count::<2>(&archive).await, "build-1 ran the last commands");
            assert_eq!(count::<2>(&archive.accept_other_results()).await?, 2);
            Ok(())
        });
    });
}
