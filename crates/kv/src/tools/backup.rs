//! `quorate-kv backup`: copies a data set of a running cluster to a file.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Parser;
use quorate_core::{Policy, Position};
use quorate_kv::catalog::ShardId;
use quorate_kv::store::Slots;

use super::arguments::parse;
use super::client::{Login, fields, get, is_error};
use super::fetch::{Begun, gather, next_chunk};
use super::hosts::{ANSWER_MAX, Cluster, no_database};
use super::slots::{Gathered, Missing, parse_slots, tell_scope};
use super::{backup_cluster, file};
use crate::End;

/// Copy a data set of a running cluster to a file, or all of them to a directory, while reads and writes go on.
///
/// The copy includes every write that was acknowledged before. It is read back and compared with the state of the member. The output
/// names its log index. Each shard is cut at a moment of its own.
#[derive(Parser)]
#[command(name = "backup")]
struct Arguments {
    /// Address for clients of any member
    #[arg(value_name = "HOST:PORT")]
    member: String,
    #[command(flatten)]
    login: Login,
    /// New file, or with --all a new directory
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Save all data sets and their policies, for `quorate-kv restore --all`. If a shard does not serve, what is left of it is saved,
    /// and the exit code is 1
    #[arg(long, conflicts_with_all = ["database", "slots"])]
    all: bool,
    /// Data set to save. Without this, database 0 is saved, and the exit code is 1 if there are others
    #[arg(long, value_name = "NUMBER")]
    database: Option<u16>,
    /// Save only the keys of these slots, because the shard of the others is lost
    #[arg(long, value_name = "FIRST-LAST", default_value = "0-16383", value_parser = parse_slots)]
    slots: Slots,
}

pub(super) fn run(words: impl Iterator<Item = OsString>) -> Result<(), End> {
    let arguments: Arguments = parse(words);
    let (member, path) = (&arguments.member, &arguments.file);
    let failed = |error| End::new(69, format_args!("{member}: {error}"));
    let connector = arguments.login.open()?;
    if arguments.all {
        return backup_cluster::save(&mut Cluster::open(connector, member)?, path);
    }
    let mut client = connector.connect(member, ANSWER_MAX).map_err(failed)?;
    let policy = client.ask(&["QUORATE", "POLICY"]).map_err(failed)?;
    let policy = get(&fields(&policy), "policy").parse::<Policy>();
    let database = arguments.database.unwrap_or(0);
    let origin = file::Origin::new(policy.ok().map(|it| it.protocol), database);
    let begun = match client.ask(&["QUORATE", "BACKUP"]) {
        Ok(begun) => Begun::parse(&begun).map_err(failed)?,
        Err(error) if is_error(&error, "NOPERM") => return Err(failed(error)),
        Err(error) => {
            let mut cluster = Cluster::open(connector, member);
            if !is_error(&error, "SHARDED") {
                // This member cannot read the first log. Other logs may still serve.
                let has_shards = |mut cluster: Cluster| {
                    cluster.survey();
                    let mut shards = cluster.shards().iter();
                    shards.any(|it| it.id != ShardId::FIRST).then_some(cluster)
                };
                cluster = (cluster.ok().and_then(has_shards)).ok_or_else(|| failed(error));
            }
            let mut cluster = cluster?;
            file::check_new(path)?;
            cluster.require(database)?;
            let (position, state) = data_set(&mut cluster, database, arguments.slots)?.finish()?;
            tell(position, file::save(path, position, origin, state)?, path);
            return tell_scope(arguments.database, cluster.databases());
        }
    };
    if database != 0 {
        return Err(no_database(database));
    } else if arguments.slots != Slots::ALL {
        return Err(End::new(78, "--slots: this cluster has no shards"));
    }
    let next = || next_chunk(&mut client).map_err(failed);
    let meta = file::write(path, begun.position, origin, next)?;
    if !begun.is(&file::read(path)?.state) {
        let _ = std::fs::remove_file(path);
        let why = "the copy is not the state of the member: nothing was kept";
        return Err(End::new(65, why));
    }
    tell(begun.position, meta.bytes, path);
    Ok(())
}

fn tell(position: Position, bytes: u64, path: &Path) {
    say!("position={position} bytes={bytes} file={}", path.display());
}

/// Puts these slots of a data set together from its shards.
fn data_set(cluster: &mut Cluster, database: u16, slots: Slots) -> Result<Gathered, End> {
    let mut gathered = Gathered::new(slots);
    let mut wanted = [(database, Missing::new(slots))].into();
    let problems = gather(cluster, &mut wanted, &mut |fetched, slots| {
        let store = fetched.state.machine();
        gathered.take(store, fetched.position, |slot| slots.contains(slot));
        Ok(())
    })?;
    let Some(missing) = gathered.missing() else {
        return Ok(gathered);
    };
    let why = format!(
        "no host serves the slots {missing} of database {database}; {}. Nothing was saved: see \
         quorate-kv status, or save the others with --slots",
        problems.join("; ")
    );
    Err(End::new(69, why))
}
