//! `quorate-kv backup`: copies the state of a running member to a file.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Parser;
use quorate_core::{Epoch, Policy, Position, Restored, SnapshotMeta};
use quorate_kv::KvStore;
use quorate_kv::store::Slots;
use redis_protocol::resp2::types::BytesFrame;

use super::arguments::parse;
use super::client::{Client, Login, fields, get};
use super::file;
use super::hosts::{ANSWER_MAX, Cluster, no_database};
use super::slots::{Gathered, parse_slots, tell_scope};
use crate::End;

/// Copy the state of a running member to a file, while reads and writes go on.
///
/// The copy includes every write that was acknowledged before. It is read back and compared with the state of the member. The output
/// names its log index. A file holds one data set, with all its shards.
#[derive(Parser)]
#[command(name = "backup")]
struct Arguments {
    /// Address for clients of any member
    #[arg(value_name = "HOST:PORT")]
    member: String,
    #[command(flatten)]
    login: Login,
    /// New file
    #[arg(value_name = "FILE")]
    file: PathBuf,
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
    let mut client = connector.connect(member, ANSWER_MAX).map_err(failed)?;
    let policy = client.ask(&["QUORATE", "POLICY"]).map_err(failed)?;
    let policy = get(&fields(&policy), "policy").parse::<Policy>();
    let database = arguments.database.unwrap_or(0);
    let origin = file::Origin::new(policy.ok().map(|it| it.protocol), database);
    let begun = match client.ask(&["QUORATE", "BACKUP"]) {
        Err(error) if error.to_string().starts_with("SHARDED ") => {
            file::check_new(path)?;
            let mut cluster = Cluster::open(connector, member, database)?;
            let all = cluster.shards.iter().map(|it| it.database).collect();
            let (position, state) = gather(&mut cluster, database, arguments.slots)?.finish()?;
            tell(position, file::save(path, position, origin, state)?, path);
            return tell_scope(arguments.database, all);
        }
        begun => begun.map_err(failed)?,
    };
    if database != 0 {
        return Err(no_database(database));
    } else if arguments.slots != Slots::ALL {
        return Err(End::new(78, "--slots: this cluster has no shards"));
    }
    let Some((position, digest)) = described(&begun) else {
        let why = format!("{member} answers as no member does: {begun:?}");
        return Err(End::new(69, why));
    };
    let next = || next_chunk(&mut client).map_err(failed);
    let meta = file::write(path, position, origin, next)?;
    let restored = file::read(path)?.state;
    if format!("{:016x}", restored.digest()) != digest {
        let _ = std::fs::remove_file(path);
        let why = "the copy is not the state of the member: nothing was kept";
        return Err(End::new(65, why));
    }
    tell(position, meta.bytes, path);
    Ok(())
}

fn tell(position: Position, bytes: u64, path: &Path) {
    say!("position={position} bytes={bytes} file={}", path.display());
}

fn next_chunk(client: &mut Client) -> io::Result<Option<Bytes>> {
    match client.ask(&["QUORATE", "BACKUP", "NEXT"])? {
        BytesFrame::BulkString(chunk) => Ok(Some(chunk)),
        _ => Ok(None),
    }
}

/// Fetches these slots of a data set from its shards.
///
/// The list of shards only says where to ask. A state counts for the slots that it serves itself:
/// no other shard has taken writes for those, whatever is split or moved meanwhile.
fn gather(cluster: &mut Cluster, database: u16, slots: Slots) -> Result<Gathered, End> {
    let mut gathered = Gathered::new(slots);
    loop {
        let (mut taken, mut problems) = (0, Vec::new());
        for shard in cluster.shards.iter().filter(|it| it.database == database) {
            for host in &shard.hosts {
                if !gathered.lacks(shard.slots) {
                    break;
                }
                match fetch(cluster, host, &shard.id) {
                    Ok((position, state)) => {
                        let (store, position) = (state.machine(), position.plus(shard.index_base));
                        let serves = |slot| store.ownership().serves_slot(slot);
                        taken += gathered.take(store, position, serves);
                        break;
                    }
                    Err(why) => {
                        problems.push(format!("; shard {} on host {host}: {why}", shard.id));
                    }
                }
            }
        }
        let Some(missing) = gathered.missing() else {
            return Ok(gathered);
        };
        if taken > 0 {
            cluster.on_progress();
        }
        if !cluster.retry() {
            let why = format!(
                "no host serves the slots {missing} of database {database}{}. Nothing was saved: \
                 see quorate-kv status, or save the others with --slots",
                problems.concat()
            );
            return Err(End::new(69, why));
        }
    }
}

/// Returns the state of a shard with every acknowledged write, and its log index.
fn fetch(cluster: &Cluster, host: &str, shard: &str) -> io::Result<(Position, Restored<KvStore>)> {
    let mut client = cluster.connect(host)?;
    let begun = described(&client.ask(&["QUORATE", "SHARD", shard, "BACKUP"])?);
    let (position, digest) =
        begun.ok_or_else(|| io::Error::other("it answers as no member does"))?;
    let meta = SnapshotMeta {
        position,
        epoch: Epoch::default(),
        bytes: 0,
        checksum: 0,
    };
    let mut failed = None;
    let next = || {
        next_chunk(&mut client)
            .map_err(|error| failed = Some(error))
            .ok()?
    };
    let state = Restored::<KvStore>::read(meta, &mut std::iter::from_fn(next).fuse());
    failed.map_or(Ok(()), Err)?;
    let state = state.map_err(|error| io::Error::other(error.to_string()))?;
    if format!("{:016x}", state.digest()) != digest {
        return Err(io::Error::other("the copy is not the state of the member"));
    }
    Ok((position, state))
}

/// Reads position and digest from the answer to `QUORATE BACKUP`.
fn described(answer: &BytesFrame) -> Option<(Position, String)> {
    let BytesFrame::Array(parts) = answer else {
        return None;
    };
    match &parts[..] {
        [
            BytesFrame::Integer(position),
            BytesFrame::BulkString(digest),
        ] => Some((
            Position(u64::try_from(*position).ok()?),
            String::from_utf8_lossy(digest).into_owned(),
        )),
        _ => None,
    }
}
