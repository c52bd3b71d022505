//! Opens `service-e125cb3b`: versions, changed policies, read copies, machines on disk and SQLite.

mod machines;
mod sql;

use std::fmt::Write;
use std::fs;
use std::path::Path;

use quorate::{Cluster, ClusterConfig, ClusterMachine, DiskMachine, LogContext, LogSpec, NodeId};
use quorate::{Position, ReadLevel, StateMachine, TestCluster};
use quorate_sqlite::{Database, Sqlite, Statement, params};

use self::machines::{Command, Sum, Tape};
use crate::support::{Result, VOTERS, same, settled, stop, until};

/// The logs of `Sum`.
const SUMS: [&str; 4] = ["early", "late", "twice", "replaced"];

fn with_machines(config: ClusterConfig) -> ClusterConfig {
    config
        .machine_with("sum", |log| Sum::new(&log.name))
        .machine_on_disk::<Tape>("tape")
        .machine_on_disk::<Sqlite>("sqlite")
}

fn spec(policy: &str) -> Result<LogSpec> {
    Ok(LogSpec::new(policy.parse()?).hosts(VOTERS))
}

fn ids(hosts: &[NodeId]) -> Vec<u64> {
    let mut ids: Vec<_> = hosts.iter().map(|host| host.get()).collect();
    ids.sort_unstable();
    ids
}

/// Starts four hosts. Hosts 1 to 3 are the seeds. Host 4 is in the zone `far`.
async fn start(dir: &Path) -> Result<Vec<Cluster>> {
    let address = |host: NodeId| format!("127.0.0.1:{}", 25150 + host.0);
    let mut hosts = Vec::new();
    for (id, zone) in (1..).map(NodeId).zip(["a", "b", "c", "far"]) {
        let config = ClusterConfig::new(
            id,
            dir.join(id.to_string()),
            VOTERS.map(|seed| (seed, address(seed))),
        );
        let config = config
            .address(address(id))
            .client_address(format!("127.0.0.1:{}", 25100 + id.0))
            .zone(zone);
        hosts.push(Cluster::start(with_machines(config)).await?);
    }
    for host in &hosts {
        until("all hosts", async || host.catalog().active().count() == 4).await?;
        settled(host).await?;
    }
    Ok(hosts)
}

/// Returns what the orders have asked for, and the history of each log.
fn goals(host: &Cluster) -> Result<String> {
    let catalog = host.catalog();
    let mut text = format!("version={}\n", catalog.version_of("sum"));
    for (id, log) in catalog.all_logs() {
        writeln!(
            text,
            "log={id} name={} kind={} policy={} copies={} default={} readers={:?} history={:?}",
            log.name,
            log.kind,
            log.wanted_policy.unwrap_or(log.policy),
            log.copies,
            log.has_default_copies,
            ids(&log.readers),
            log.history,
        )?;
    }
    Ok(text)
}

fn same_as_file(what: &str, found: &str, file: &Path) -> Result<()> {
    same(what, found, &fs::read_to_string(file)?)
}

async fn add_to_all(host: &Cluster) -> Result<()> {
    for name in SUMS {
        host.log::<Sum>(name)
            .await?
            .execute(&Command::Add(1))
            .await?;
    }
    host.log::<Tape>("tape").await?.propose("x").await?;
    Ok(())
}

/// Reads each log through each host, and returns the sums and the tape.
async fn read_all(hosts: &[Cluster], dir: &Path) -> Result<String> {
    let mut seen = Vec::new();
    for host in hosts {
        let mut text = String::new();
        for name in SUMS {
            let sum = host.log::<Sum>(name).await?.query(&()).await?.reply;
            write!(text, "{sum} ")?;
        }
        seen.push(text + &host.log::<Tape>("tape").await?.query(&()).await?.reply);
        same_as_file(
            &format!("through host {}", host.id()),
            &sql::dump(&Database::new(host.log("bank").await?)).await?,
            &dir.join("rows"),
        )?;
    }
    seen.dedup();
    Ok(seen.join(", but also "))
}

/// Reads the voters' copies without a start: a cluster would repair one that it cannot read.
fn read_stopped(dir: &Path) -> Result<()> {
    let mut seen = Vec::new();
    for host in VOTERS {
        let (own, folder) = (dir.join(host.to_string()), tempfile::tempdir()?);
        let (file, mut text) = (dir.join("rescued"), String::new());
        for name in SUMS {
            let copy = Cluster::backup_stopped(&own, name, || Sum::new(name), &file)?;
            write!(text, "{} ", copy.state.machine().sum)?;
        }
        assert_eq!(
            Cluster::backup_stopped_on_disk::<Sqlite>(&own, "bank", &file)?.damage,
            None
        );
        let bank = Cluster::read_backup(&file, "sqlite", |chunks| {
            Sqlite::load(&LogContext::new("bank"), folder.path(), chunks)
        })?;
        same_as_file(
            &format!("on disk {host}"),
            &sql::text(&bank.answer_query(Statement::new(sql::DUMP, params![]))?)?,
            &dir.join("rows"),
        )?;
        // Hosts of two versions compare this digest during an update.
        seen.push(format!(
            "{text}and a database with the digest {:016x}",
            bank.digest()
        ));
    }
    seen.dedup();
    println!("on each disk: {}", seen.join(", but also "));
    Ok(())
}

pub(super) async fn check(dir: &Path) -> Result<()> {
    read_stopped(dir)?;
    for event in ["a start", "further writes and a restart"] {
        let hosts = start(dir).await?;
        println!("after {event}: {}", read_all(&hosts, dir).await?);
        for host in &hosts {
            same_as_file(
                &format!("the catalog of host {}", host.id()),
                &goals(host)?,
                &dir.join("goals"),
            )?;
        }
        until("the wanted policies", async || {
            hosts[0]
                .catalog()
                .all_logs()
                .all(|(_, log)| log.wanted_policy.is_none())
        })
        .await?;
        let fence = Position(fs::read_to_string(dir.join("fence"))?.parse()?);
        until_fence_rises(&hosts, "twice", fence).await?;
        // The program still names the first policy, and all its migrations.
        let bank = Database::new(hosts[0].create("bank", spec("raft")?).await?);
        bank.migrate(&sql::MIGRATIONS).await?;
        bank.execute("UPDATE accounts SET cents = cents + 1", params![])
            .await?;
        hosts[0]
            .set_policy("twice", "primary-backup/push/quorum".parse()?)
            .await?;
        settled(&hosts[0]).await?;
        add_to_all(&hosts[3]).await?;
        fs::write(dir.join("rows"), sql::dump(&bank).await?)?;
        fs::write(dir.join("goals"), goals(&hosts[0])?)?;
        stop(hosts).await;
    }
    Ok(())
}

pub(super) async fn restore(files: &Path) -> Result<()> {
    let cluster = TestCluster::start(1, with_machines).await?;
    let (host, file) = (cluster.host(1), |name: &str| {
        files.join(format!("{name}.backup"))
    });
    for name in ["unswitched", "twice"] {
        let log = host
            .restore::<Sum>(name, LogSpec::default(), file(name))
            .await?;
        println!(
            "{name}.backup: {:?}",
            log.state(ReadLevel::Linearizable).await?.reply
        );
    }
    let tape = host
        .restore::<Tape>("tape", LogSpec::default(), file("tape"))
        .await?;
    println!("tape.backup: {}", tape.query(&()).await?.reply);
    for name in ["bank", "rescued", "imported"] {
        quorate_sqlite::export(file(name), "sqlite", files.join(name))?;
        let bank = Database::new(host.restore(name, LogSpec::default(), file(name)).await?);
        bank.migrate(&sql::MIGRATIONS).await?;
        same_as_file(name, &sql::dump(&bank).await?, &files.join("rows"))?;
        let insert = "INSERT INTO events DEFAULT VALUES";
        let id = bank.execute(insert, params![]).await?.last_insert_rowid;
        println!("{name}.backup: all rows, and the next has the id {id}");
    }
    cluster.shutdown().await;
    Ok(())
}

/// Waits until the host that leads the log has a fence above `former`.
async fn until_fence_rises(hosts: &[Cluster], name: &str, former: Position) -> Result<()> {
    let mut channels = Vec::new();
    for host in hosts {
        channels.push(host.leadership(name).await?);
    }
    until("a higher fence", async || {
        channels.iter().any(|fence| *fence.borrow() > Some(former))
    })
    .await
}
