//! The rate of a busy log with an archive, against one without.
//!
//! `cargo bench -p quorate-benches --features archive --bench archive`. The three hosts of a cluster share a runtime
//! with two workers. Their directories and the archive are in `TMPDIR`.

mod tenant;

use std::time::Duration;

use quorate::TestCluster;
use quorate::archive::Archive;
use quorate_fixtures::tenant::Tenant;
use quorate_load::comparison::{Comparison, Row, Unit};
use quorate_load::manual::{against_first, publish};

use self::tenant::{Result, rate, small, spec};

const ROUNDS: usize = 9;
const TIME: Duration = Duration::from_secs(5);

async fn measure(has_archive: bool) -> Result<f64> {
    let dir = tempfile::tempdir()?;
    let archive = Archive::directory(dir.path())?;
    let uploads = archive.clone();
    let cluster = TestCluster::start(3, move |mut config| {
        if has_archive {
            config = config.archive(uploads.clone());
        }
        config.machine("tenant", Tenant::<false>::default)
    })
    .await?;
    let host = cluster.host(1);
    let log = host.create::<Tenant<false>>("a", spec()).await?;
    host.leadership("a")
        .await?
        .wait_for(Option::is_some)
        .await?;
    let rate = rate(&log, 256, small(), TIME).await?;
    if has_archive {
        host.until_archived("a").await?;
        assert_eq!(
            archive.spans("a").await?.len(),
            1,
            "the archive has kept up"
        );
    }
    cluster.shutdown().await;
    Ok(rate)
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result {
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        for side in [round % 2, 1 - round % 2] {
            rates[side].push(measure(side == 1).await?);
        }
    }
    let mut table = Comparison::default();
    let rows = Row::each(&["no archive", "an archive"], rates);
    table.push("one log, 256 clients", Unit::Rate("commits/s"), rows);
    print!("{table}");
    publish("archive", &against_first(&table.settings()[0]));
    Ok(())
}
