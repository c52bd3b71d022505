//! Empties one of eight busy tenants by mistake, and brings it back from the archive. Then it
//! destroys all hosts, and restores all tenants into a new cluster.
//!
//! `cargo xtask demo --undo`

mod shop;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};
use std::{env, fs, process};

use quorate::archive::{Archive, Moment, Offline, Restore};
use quorate::{
    Cluster, ClusterConfig, LogSpec, Position, TestCluster, decode_command, encode_command,
};
use tokio::time::sleep;

use crate::shop::{Command, Receipts, Shop};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;
/// The acknowledged orders of each tenant, and the index that the health has called archived.
type Promises = BTreeMap<String, (BTreeSet<Position>, Position)>;

const TENANTS: usize = 8;
const POLICIES: [&str; 3] = ["raft", "paxos", "primary-backup/push/quorum"];
const VICTIM: &str = "shop-1";

fn machines(config: ClusterConfig) -> ClusterConfig {
    config.machine("shop", Shop::default)
}

async fn start(archive: Archive) -> Result<TestCluster> {
    Ok(TestCluster::start(3, move |config| machines(config).archive(archive.clone())).await?)
}

#[tokio::main]
async fn main() -> Result {
    if let Some(dir) = env::args_os().nth(1) {
        return first_cluster(dir.as_ref()).await;
    }
    // The first cluster has a process of its own, so that it can end in the middle of its work.
    let dir = tempfile::tempdir()?;
    let disks = tempfile::tempdir()?;
    let mut first = process::Command::new(env::current_exe()?);
    first
        .arg(dir.path())
        .envs(["TMPDIR", "TMP"].map(|name| (name, disks.path())));
    if !first.status()?.success() {
        return Err("the first cluster has failed".into());
    }
    disks.close()?;
    println!("! all hosts have died under load, and their disks are deleted");
    second_cluster(dir.path()).await
}

async fn first_cluster(dir: &Path) -> Result {
    let cluster = start(Archive::directory(dir.join("archive"))?).await?;
    let host = cluster.host(1);
    let mut tenants = BTreeMap::new();
    for (number, policy) in (1..=TENANTS).zip(POLICIES.iter().cycle()) {
        let name = format!("shop-{number}");
        let shop = host.create(&name, LogSpec::new(policy.parse()?)).await?;
        tenants.insert(name, Receipts::keep_ordering(shop, BTreeSet::new()));
    }
    println!("> {TENANTS} tenants take orders on three hosts, with all three protocols");
    sleep(Duration::from_secs(2)).await;

    let deleted = host
        .log::<Shop>(VICTIM)
        .await?
        .execute(&Command::DeleteAll)
        .await?
        .reply;
    println!(
        "! a mistake deletes all {} orders of {VICTIM}",
        deleted.len()
    );
    sleep(Duration::from_secs(1)).await;
    tenants.remove(VICTIM);
    let counts = || tenants.values().map(|receipts| receipts.all().len());
    let before: Vec<_> = counts().collect();
    undo(host).await?;
    let shop = host.log::<Shop>(VICTIM).await?;
    assert!(
        shop.query(&()).await?.reply == deleted,
        "the state is that before the mistake"
    );
    let fewest = counts()
        .zip(before)
        .map(|(now, before)| now - before)
        .min()
        .unwrap_or(0);
    assert!(fewest > 0, "the other tenants write on");
    println!(
        "= it has exactly those orders again; each other tenant took {fewest} or more meanwhile"
    );
    tenants.insert(VICTIM.to_owned(), Receipts::keep_ordering(shop, deleted));

    println!("> all write on for 12 s; the archive gets a piece of each log every 10 s");
    let mut promises = Promises::new();
    for _ in 0..12 {
        sleep(Duration::from_secs(1)).await;
        for log in host.health().await.logs {
            let (orders, archived) = promises.entry(log.name.clone()).or_default();
            *orders = tenants[&log.name].all();
            *archived = log.archived.unwrap_or_default().position.max(*archived);
        }
    }
    fs::write(dir.join("promises"), encode_command(&promises))?;
    process::exit(0)
}

/// Does what an engineer on call would, who knows only the tenant and about when it happened.
async fn undo(host: &Cluster) -> Result {
    let began = Instant::now();
    let archive = host.archive().await?;
    host.until_archived(VICTIM).await?;
    let lately = SystemTime::now() - Duration::from_secs(600);
    let commands = archive
        .commands(VICTIM, lately.into(), Moment::Latest)
        .await?;
    let bad = commands
        .iter()
        .find(|entry| decode_command(&entry.command) == Some(Command::DeleteAll));
    let bad = bad.ok_or("the archive lacks the mistake")?;
    let index = bad.position;
    println!(
        "> of {} archived commands, the one at index {index} is the mistake",
        commands.len()
    );
    let restore = Restore::log(VICTIM).at(Moment::before(bad)).replacing();
    let report = host.restore_from(&archive, restore).await?;
    println!("> restored {report}, in {:.1?}", began.elapsed());
    Ok(())
}

async fn second_cluster(dir: &Path) -> Result {
    let archive = Archive::directory(dir.join("archive"))?;
    let verified = archive.verify(&Offline::new(dir, machines)).await?;
    println!(
        "= the archive is sound: {} logs, with the former {VICTIM}",
        verified.len()
    );
    let began = Instant::now();
    let cluster = start(archive.clone()).await?;
    let restored = cluster.host(1).restore_all(&archive).await?;
    println!(
        "> a new cluster has restored {} tenants in {:.1?}",
        restored.len(),
        began.elapsed()
    );

    let promises: Promises =
        decode_command(&fs::read(dir.join("promises"))?).ok_or("no promises")?;
    assert_eq!(promises.len(), TENANTS);
    for (name, (orders, archived)) in promises {
        let shop = cluster.host(2).log::<Shop>(&name).await?;
        let present = shop.query(&()).await?.reply;
        let owed: BTreeSet<_> = orders.range(..=archived).copied().collect();
        assert!(
            !owed.is_empty() && owed.is_subset(&present),
            "{name} lacks archived orders"
        );
        let next = shop.execute(&Command::Order).await?.position;
        assert!(orders.last() < Some(&next), "no id repeats");
        let lost = orders.difference(&present).count();
        println!(
            "= {name} has all {} orders that were called archived; {lost} later ones are lost",
            owed.len()
        );
    }
    cluster.shutdown().await;
    Ok(())
}
