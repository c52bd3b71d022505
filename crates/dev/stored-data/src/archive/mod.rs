//! Opens `archive-4ca77fbd`: an archive with its moments, versions of a machine on disk, and SQL of
//! the second rules.

mod hosts;
mod machines;
mod sql;

use std::path::Path;
use std::{fs, io};

use quorate::archive::{Archive, Moment, Offline, Restore};
use quorate::{
    Cluster, ClusterConfig, ClusterMachine, DiskMachine, LogContext, LogSpec, StateMachine,
    TestCluster, decode_command,
};
use quorate_sqlite::{Database, Sqlite, Statement, describe_command, params};

use self::hosts::{LOGS, Wanted, archived, goals, start};
use self::machines::{BUILD, Command, Orders, Tape};
use crate::support::{Result, VOTERS, settled, stop, until};

fn with_machines(config: ClusterConfig) -> ClusterConfig {
    config
        .machine("orders", Orders::default)
        .machine_on_disk::<Tape>("tape")
        .machine_on_disk::<Sqlite>("sqlite")
}

/// Returns the state of a log as text. Its name begins with `bank` or `tape`, or else it has
/// `Orders`.
async fn state(host: &Cluster, name: &str) -> Result<String> {
    Ok(match name.get(..4) {
        Some("bank") => sql::dump(&Database::new(host.log(name).await?)).await?,
        Some("tape") => host.log::<Tape>(name).await?.query(&()).await?.reply,
        _ => host.log::<Orders>(name).await?.query(&()).await?.reply,
    })
}

fn same(what: &str, found: &str, wanted: &str) -> Result<()> {
    crate::support::same(
        what,
        &sql::with_rounded_ranges(found),
        &sql::with_rounded_ranges(wanted),
    )
}

/// Returns the build of SQLite if it is not the stored one. For a database with an R-tree, the
/// manual then asks for consent. All other rows must still be the same.
fn later_sqlite(wanted: &Wanted) -> Option<String> {
    Sqlite::build().filter(|build| build.split('-').nth(1) != wanted.sqlite.split('-').nth(1))
}

fn open(path: &Path, wanted: &Wanted) -> Result<Archive> {
    let archive = Archive::directory(path)?;
    Ok(if later_sqlite(wanted).is_some() {
        archive.accept_other_results()
    } else {
        archive
    })
}

/// Builds a state without a cluster, and returns it with its digest, which hosts of two versions
/// compare.
async fn export(archive: &Archive, name: &str, moment: Moment) -> Result<(String, u64)> {
    let (folder, log) = (tempfile::tempdir()?, LogContext::new(name));
    let (file, offline) = (
        folder.path().join("backup"),
        Offline::new(folder.path().join("offline"), with_machines),
    );
    archive.export(name, moment, &offline, &file).await?;
    Ok(if name == "bank" {
        let bank = Cluster::read_backup(&file, "sqlite", |chunks| {
            Sqlite::load(&log, folder.path(), chunks)
        })?;
        (
            sql::text(&bank.answer_query(Statement::new(sql::DUMP, params![]))?),
            bank.digest(),
        )
    } else if name == "tape" {
        (
            Cluster::read_backup(&file, "tape", |chunks| {
                Tape::load(&log, folder.path(), chunks)
            })?
            .text,
            0,
        )
    } else {
        (
            Cluster::read_backup(&file, "orders", |chunks| {
                Orders::restore(chunks).map_err(io::Error::other)
            })?
            .lines
            .join("\n"),
            0,
        )
    })
}

async fn has_all_moments(archive: &Archive, wanted: &Wanted) -> Result<()> {
    let logs = archive
        .verify(&Offline::new(tempfile::tempdir()?.path(), with_machines))
        .await?
        .len();
    for (name, moment, state) in &wanted.moments {
        same(
            &format!("{name} at {moment}"),
            &export(archive, name, moment.parse()?).await?.0,
            state,
        )?;
    }
    let mut commands = Vec::new();
    for entry in archive
        .commands("orders", "0".parse()?, Moment::Latest)
        .await?
    {
        let command = decode_command::<Command>(&entry.command).ok_or("no command")?;
        commands.push(format!(
            "{} {} {command:?}",
            entry.position,
            entry.time.ok_or("no time")?.0
        ));
    }
    same(
        "the commands of orders",
        &commands.join("\n"),
        &wanted.commands.join("\n"),
    )?;
    println!(
        "{logs} logs are verified, {} moments are right, {} commands count once",
        wanted.moments.len(),
        commands.len()
    );
    Ok(())
}

/// Reads each log through a host. A program may still name any former policy, and all its
/// migrations.
async fn has_all_logs(host: &Cluster, wanted: &Wanted) -> Result<()> {
    for policy in ["raft", "paxos"] {
        host.create::<Orders>("orders", LogSpec::new(policy.parse()?).leader_zone("b"))
            .await?;
    }
    sql::knows_its_migrations(&Database::new(host.log("bank").await?)).await?;
    for (name, latest) in &wanted.latest {
        same(
            &format!("{name} through host {}", host.id()),
            &state(host, name).await?,
            latest,
        )?;
    }
    same("the goals", &goals(host), &wanted.goals)
}

/// Restores from the archive alone. The new cluster uploads to the same store, and lets its own
/// objects expire after a week.
async fn lost(dir: &Path, wanted: &Wanted) -> Result<()> {
    let (archive, own) = (
        open(&dir.join("archive"), wanted)?,
        Archive::directory(dir.join("archive"))?,
    );
    let logs = archive.logs().await?;
    for log in &logs {
        let spans = archive.spans(&log.name).await.unwrap_or_default();
        let spans: Vec<_> = spans
            .iter()
            .map(|span| (span.first.position.0, span.last.position.0))
            .collect();
        println!(
            "{}: {} {}, ended {}, {spans:?}",
            log.name,
            log.kind,
            log.spec.policy(),
            log.ended.is_some()
        );
    }
    let cluster =
        TestCluster::start(3, move |config| with_machines(config).archive(own.clone())).await?;
    let (host, old) = (cluster.host(1), archive.clone().of_cluster(logs[0].cluster));
    let restored = host.restore_all(&archive).await?;
    let names: Vec<_> = restored.iter().map(|log| &log.name).collect();
    println!("restored: {names:?}");
    has_all_logs(host, wanted).await?;

    let commands = old.commands("bank", "0".parse()?, Moment::Latest).await?;
    let wrong = commands.iter().find(|entry| {
        describe_command(&entry.command).is_some_and(|sql| sql.contains("DELETE FROM events"))
    });
    let (_, _, before) = wanted
        .moments
        .iter()
        .rev()
        .filter(|(name, ..)| name == "bank")
        .nth(1)
        .ok_or("no moment")?;
    let undo = (
        "bank".to_owned(),
        Moment::before(wrong.ok_or("no DELETE")?).to_string(),
        before.clone(),
    );
    for (number, (name, moment, wanted)) in wanted.moments.iter().chain([&undo]).enumerate() {
        let new = format!("{name} {number}");
        let restore = Restore::log(name).at(moment.parse::<Moment>()?).named(&new);
        host.restore_from(&old, restore.spec(LogSpec::default().copies(1)))
            .await?;
        // The cluster switches a tape of version 1 at once.
        same(
            &format!("{name}, restored to {moment}"),
            state(host, &new).await?.trim_end_matches('|'),
            wanted,
        )?;
    }
    host.restore_from(&old, Restore::log("dropped")).await?;
    println!(
        "each moment is restored, and the dropped log has {:?}",
        state(host, "dropped").await?.split(" at ").next()
    );
    cluster.shutdown().await;
    has_all_moments(&old, wanted).await
}

/// Reads each disk alone, without a start: a cluster would repair a copy that it cannot read.
async fn check_disks(dir: &Path, wanted: &Wanted) -> Result<()> {
    for host in VOTERS {
        let (folder, mut digests) = (tempfile::tempdir()?, 0);
        let saved = Archive::directory(folder.path().join("saved"))?;
        saved
            .save_stopped(
                &[dir.join(host.to_string())],
                &Offline::new(folder.path().join("offline"), with_machines),
            )
            .await?;
        for name in LOGS {
            let (state, digest) = export(&saved, name, Moment::Latest).await?;
            same(
                &format!("{name} on disk {host}"),
                &state,
                &wanted.latest[name],
            )?;
            digests ^= digest;
        }
        println!("disk {host} has all logs, and a database with the digest {digests:016x}");
    }
    Ok(())
}

pub(super) async fn check(dir: &Path) -> Result<()> {
    let mut wanted: Wanted = serde_json::from_slice(&fs::read(dir.join("wanted"))?)?;
    if !dir.join("1").exists() {
        return Box::pin(lost(dir, &wanted)).await;
    }
    check_disks(dir, &wanted).await?;
    let build = later_sqlite(&wanted);
    let program = |config: ClusterConfig| {
        build
            .iter()
            .fold(with_machines(config), ClusterConfig::accept_build)
    };
    if wanted.latest["tape"].ends_with('C') {
        // The hosts were killed, and remember which build has run the last commands.
        *BUILD.lock()? = "second-build";
        let hosts = start(dir, program).await?;
        until("copies that wait", async || {
            hosts[0]
                .compact_metrics()
                .await
                .contains("cause=\"build_unconfirmed\"")
        })
        .await?;
        println!(
            "another build waits, and the health names the former: {}",
            hosts[0].health().await.to_string().contains("first-build")
        );
        stop(hosts).await;
        *BUILD.lock()? = "first-build";
    }
    for event in ["a start", "further writes and a restart"] {
        let hosts = start(dir, program).await?;
        settled(&hosts[0]).await?;
        for host in &hosts {
            has_all_logs(host, &wanted).await?;
        }
        println!(
            "after {event}: all logs are right through each host, and the tape is {}",
            wanted.latest["tape"]
        );
        wanted.add(&hosts[2], "orders", "further").await?;
        wanted.append(&hosts[2], "d").await?;
        wanted.pay(&hosts[2]).await?;
        wanted.read_latest(&hosts[0]).await?;
        archived(&hosts[0]).await?;
        stop(hosts).await;
    }
    has_all_moments(&open(&dir.join("archive"), &wanted)?, &wanted).await
}

pub(super) async fn restore(dir: &Path) -> Result<()> {
    let wanted: Wanted = serde_json::from_slice(&fs::read(dir.join("wanted"))?)?;
    for folder in ["saved", "rescued"] {
        let cluster = TestCluster::start(3, with_machines).await?;
        let logs = cluster
            .host(1)
            .restore_all(&open(&dir.join(folder), &wanted)?)
            .await?
            .len();
        has_all_logs(cluster.host(1), &wanted).await?;
        println!("{folder}: {logs} logs with their states and goals");
        cluster.shutdown().await;
    }
    let cluster = TestCluster::start(1, with_machines).await?;
    for name in [
        "bank",
        "bank-exported",
        "bank-imported",
        "orders",
        "orders-edited",
        "tape",
    ] {
        let (host, file, log) = (
            cluster.host(1),
            dir.join(format!("{name}.backup")),
            name.split('-').next().ok_or("no name")?,
        );
        match log {
            "bank" => {
                sql::knows_its_migrations(&Database::new(
                    host.restore(name, LogSpec::default(), file).await?,
                ))
                .await?;
            }
            "tape" => drop(host.restore::<Tape>(name, LogSpec::default(), file).await?),
            _ => drop(
                host.restore::<Orders>(name, LogSpec::default(), file)
                    .await?,
            ),
        }
        same(name, &state(host, name).await?, &wanted.latest[log])?;
    }
    let next = cluster
        .host(1)
        .log::<Orders>("orders-edited")
        .await?
        .execute(&Command::Clear)
        .await?
        .position;
    println!(
        "each file has its state, and the edited one goes on behind its index: {}",
        next.0 > 5000
    );
    cluster.shutdown().await;
    Ok(())
}
