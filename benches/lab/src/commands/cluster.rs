//! `cargo xtask cluster`: a cluster that stays up, for trying things by hand.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_core::{Durability, Protocol};
use quorate_load::table::Table;
use rustix::process::Signal;

use crate::cluster::layout::{self, BASE_PORT, Choice, Layout, MAX_NODES};
use crate::cluster::operator::{ORDER, PATIENCE, take_snapshot};
use crate::cluster::process::Process;
use crate::cluster::status::{Status, ask_within, pairs};
use crate::cluster::{Cluster, default_dir};
use crate::sync::retry;
use crate::workspace::{self, Profile};

/// Time limit for the first election. A cluster without a leader is shown as it is.
const ELECTED: Duration = Duration::from_secs(5);

/// Run a cluster on this host for trying things by hand.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Verb {
    /// Start a cluster, or the members of the running one that are stopped.
    Up(Up),
    /// Show the status of each member.
    Status,
    /// Kill a member (SIGKILL).
    Kill(Member),
    /// Pause a member (SIGSTOP).
    Pause(Member),
    /// Continue a paused member (SIGCONT).
    Resume(Member),
    /// Restart a member with its data.
    Restart(Member),
    /// Kill a member and delete its data, and restart it: it gets its data back from the others.
    Wipe(Member),
    /// Add a member. It gets a vote once it has caught up.
    Add {
        /// Give it no vote.
        #[arg(long)]
        learner: bool,
    },
    /// Remove a member and stop it.
    Remove(Member),
    /// Replace a member by a new one.
    Replace(Member),
    /// Transfer leadership.
    Transfer {
        /// Next leader [default: the member that is most up to date].
        id: Option<u16>,
    },
    /// Take a snapshot.
    Snapshot {
        /// Member that takes it [default: all].
        id: Option<u16>,
    },
    /// Show the leader's view of the members.
    Members,
    /// Stop all members and delete their data.
    Down,
}

/// Settings of a new cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Up {
    /// Number of members.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=MAX_NODES.into()))]
    nodes: u16,
    #[command(flatten)]
    choice: Choice,
    /// Directory for data and logs [default: target/cluster/members].
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Client port of member 1; the others follow [default: the first free block from 17001 on].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1024..=60_000))]
    base_port: Option<u16>,
    /// Build an optimised server, which takes minutes longer.
    #[arg(long)]
    release: bool,
}

/// One member.
#[derive(Debug, clap::Args)]
pub(crate) struct Member {
    /// Id of the member, from 1 on.
    id: u16,
}

/// Carries out one verb.
pub(crate) async fn run(verb: &Verb) -> Result<()> {
    if let Verb::Up(up) = verb {
        return bring_up(up).await;
    }
    let Some(mut cluster) = Cluster::find()? else {
        if matches!(verb, Verb::Down) {
            println!("no cluster is running");
            return Ok(());
        }
        bail!("no cluster is running; start one with `cargo xtask cluster up`");
    };
    match verb {
        Verb::Up(_) => {}
        Verb::Status => print_status(&cluster).await,
        Verb::Kill(Member { id }) => {
            cluster.process(*id)?;
            cluster.kill(*id)?;
            println!("member {id} was killed");
        }
        Verb::Pause(Member { id }) => {
            cluster.process(*id)?.signal(Signal::STOP)?;
            println!("member {id} is paused");
        }
        Verb::Resume(Member { id }) => {
            cluster.process(*id)?.signal(Signal::CONT)?;
            println!("member {id} continues");
        }
        Verb::Restart(Member { id }) => {
            cluster.check(*id)?;
            cluster.stop(*id).await?;
            if !cluster.has_data(*id) {
                println!(
                    "member {id} kept no data: writes that it acknowledged before may now be lost"
                );
            }
            cluster.start(*id).await?;
            println!("member {id} is ready");
        }
        Verb::Wipe(Member { id }) => wipe(&mut cluster, *id).await?,
        Verb::Add { learner: false } => {
            let id = cluster.add_voter().await?;
            println!("member {id} was added and has a vote");
        }
        Verb::Add { learner: true } => add_learner(&mut cluster).await?,
        Verb::Remove(Member { id }) => {
            cluster.remove(*id).await?;
            println!("member {id} was removed");
        }
        Verb::Replace(Member { id }) => {
            let new = cluster.replace(*id).await?;
            println!("member {new} has replaced member {id}");
        }
        Verb::Transfer { id } => {
            let (_, leader) = cluster.operator().transfer(*id).await?;
            println!("member {leader} leads");
        }
        Verb::Snapshot { id } => snapshot(&cluster, *id).await?,
        Verb::Members => print_members(&cluster).await?,
        Verb::Down => {
            cluster.down().await?;
            println!("the cluster is stopped, and its data is deleted");
        }
    }
    Ok(())
}

async fn bring_up(up: &Up) -> Result<()> {
    let binary = workspace::server(None, Profile::of(up.release))?;
    let mut cluster = match Cluster::find()? {
        Some(cluster) => cluster,
        None => Cluster::lasting(new_layout(up, binary)?),
    };
    if cluster.start_missing().await? == 0 {
        println!("all members are running already");
    }
    cluster.operator().leader_within(ELECTED).await;
    print_status(&cluster).await;
    for id in cluster.ids() {
        println!(
            "page of member {id}: http://{}/",
            cluster.layout.http_addr(id)
        );
    }
    print_hints(&cluster.layout);
    Ok(())
}

fn new_layout(up: &Up, binary: PathBuf) -> Result<Layout> {
    let base_port = match up.base_port {
        Some(base) if !layout::all_free(base, up.nodes) => {
            bail!("not all ports from {base} on are free; choose others with --base-port")
        }
        Some(base) => base,
        None => layout::free_ports(BASE_PORT, up.nodes)?,
    };
    let dir = match &up.dir {
        Some(dir) => {
            std::path::absolute(dir).context("the directory of --dir has no absolute path")?
        }
        None => default_dir(),
    };
    if layout::is_occupied(&dir) {
        bail!(
            "{} is not empty; delete it, or choose another directory with --dir",
            dir.display()
        );
    }
    Ok(Layout {
        binary,
        dir,
        nodes: up.nodes,
        base_port,
        policy: up.choice.policy()?,
        allow_faults: true,
        has_namespaces: false,
    })
}

async fn print_status(cluster: &Cluster) {
    const FIELDS: [&str; 9] = [
        "role",
        "epoch",
        "leader",
        "configuration",
        "commit",
        "applied",
        "digest",
        "policy",
        "snapshot",
    ];
    let mut table = Table::new(
        ["member", "clients", "pid", "process"]
            .into_iter()
            .chain(FIELDS),
    );
    for (id, address) in cluster.members() {
        let process = cluster.process(id).ok();
        let state = process.and_then(Process::state);
        let status = match state {
            Some("running") => Status::of(&address).await.ok(),
            _ => None,
        };
        let pid = process.map_or_else(|| "-".to_owned(), |process| process.pid().to_string());
        let fields = FIELDS.map(|name| {
            let field = status.as_ref().map(|status| status.get(name));
            field.unwrap_or("-").to_owned()
        });
        let state = state.unwrap_or("stopped").to_owned();
        table.row(
            [id.to_string(), address, pid, state]
                .into_iter()
                .chain(fields),
        );
    }
    println!("{table}");
}

fn print_hints(layout: &Layout) {
    let port = |id: u16| layout.base_port + id - 1;
    let other = layout.nodes.min(2);
    println!(
        "data and logs in {}; policy {}",
        layout.dir.display(),
        layout.policy
    );
    println!("try:");
    println!("  redis-cli -p {} set greeting hello", port(1));
    println!("  redis-cli -p {} get greeting", port(other));
    println!("  redis-cli -p {} quorate status", port(1));
    println!("  cargo xtask cluster kill 1");
    println!("  cargo xtask cluster down");
}

async fn add_learner(cluster: &mut Cluster) -> Result<()> {
    let id = cluster.join(&[]).await?;
    let (_, status) = cluster.operator().leader().await?;
    let goal = status.number("commit").unwrap_or(0);
    let address = cluster.layout.client_addr(id);
    let has_caught_up = || async {
        let applied = Status::of(&address).await?.number("applied");
        ensure!(applied >= Some(goal), "it has not applied log index {goal}");
        Ok(())
    };
    let caught_up = retry(PATIENCE, has_caught_up).await;
    caught_up.with_context(|| format!("member {id} did not catch up within {PATIENCE:?}"))?;
    println!("member {id} was added without a vote, and has caught up to log index {goal}");
    Ok(())
}

async fn wipe(cluster: &mut Cluster, id: u16) -> Result<()> {
    cluster.check(id)?;
    if cluster.layout.policy.durability == Durability::Memory {
        bail!("with durability `memory` there is no data to delete");
    }
    cluster.lose_disk(id)?;
    println!("the data of member {id} is deleted; the member is started again");
    promote_another(cluster, id).await?;
    let took = cluster.start_repaired(id).await?;
    println!("member {id} has its data back after {took:.1?}");
    Ok(())
}

/// Promotes another member than `gone`, if leaders are appointed and none of the others leads.
async fn promote_another(cluster: &Cluster, gone: u16) -> Result<()> {
    if cluster.layout.policy.protocol != Protocol::PrimaryBackup {
        return Ok(());
    }
    let statuses = cluster.operator().statuses().await;
    let mut others = statuses.iter().filter(|(id, _)| *id != gone);
    if others.any(|(_, status)| status.as_ref().is_ok_and(Status::leads)) {
        return Ok(());
    }
    let promotion = cluster.promote_without(gone).await;
    let promotion = promotion.with_context(|| {
        format!(
            "member {gone} was the primary, and no other member can be promoted without force; send QUORATE PROMOTE to one of them, \
             with FORCE if the writes that it lacks may be lost, then run `cargo xtask cluster replace {gone}`"
        )
    })?;
    let member = promotion.member;
    println!("member {member} was promoted, because member {gone} was the primary");
    Ok(())
}

async fn snapshot(cluster: &Cluster, id: Option<u16>) -> Result<()> {
    for id in id.map_or_else(|| cluster.ids(), |id| vec![id]) {
        cluster.process(id)?;
        let address = cluster.layout.client_addr(id);
        take_snapshot(&address).await?;
        let position = Status::of(&address).await?.get("snapshot").to_owned();
        println!("member {id} took a snapshot at log index {position}");
    }
    Ok(())
}

async fn print_members(cluster: &Cluster) -> Result<()> {
    let address = cluster.layout.client_addr(cluster.leader().await?);
    let answer = ask_within(&address, &["QUORATE", "MEMBERS"], ORDER).await?;
    let quorate_load::Answer::Array(members) = answer else {
        bail!("QUORATE MEMBERS answered {answer:?}");
    };
    let members: Vec<_> = members.iter().map(pairs).collect();
    let names = members.first().into_iter().flatten().map(|(name, _)| name);
    let mut table = Table::new(names);
    for member in &members {
        table.row(member.iter().map(|(_, value)| value));
    }
    println!("{table}");
    Ok(())
}
