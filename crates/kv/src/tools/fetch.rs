//! Copies of the states of running logs.

use std::collections::BTreeMap;
use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_core::{Epoch, Position, SnapshotMeta};
use quorate_kv::KvStore;
use quorate_kv::store::Slots;
use quorate_replica::Restored;
use redis_protocol::resp2::types::BytesFrame;

use super::client::Client;
use super::hosts::{Cluster, Shard};
use super::slots::Missing;
use crate::End;

/// Slots that are not fetched yet, for each data set.
pub(super) type Wanted = BTreeMap<u16, Missing>;

/// Receiver of a state, and of the slots that count from it.
pub(super) type Take<'a> = &'a mut dyn FnMut(&Fetched, Slots) -> Result<(), End>;

/// State of a shard.
pub(super) struct Fetched {
    pub(super) database: u16,
    pub(super) state: Restored<KvStore>,
    /// Its log index, as clients know it.
    pub(super) position: Position,
    /// Moment of the copy by this machine's clock, in ms since 1970.
    pub(super) time: u64,
}

/// Answer to `QUORATE BACKUP`.
pub(super) struct Begun {
    pub(super) position: Position,
    digest: String,
}

impl Begun {
    pub(super) fn parse(answer: &BytesFrame) -> io::Result<Self> {
        if let BytesFrame::Array(parts) = answer
            && let [BytesFrame::Integer(at), BytesFrame::BulkString(digest)] = &parts[..]
            && let Ok(position) = u64::try_from(*at).map(Position)
        {
            let digest = String::from_utf8_lossy(digest).into_owned();
            return Ok(Self { position, digest });
        }
        let why = format!("it answers as no member does: {answer:?}");
        Err(io::Error::other(why))
    }

    /// Lets a host copy its state of a shard, with these words behind `BACKUP`.
    pub(super) fn ask(client: &mut Client, shard: &Shard, words: &[&str]) -> io::Result<Self> {
        let id = shard.id.to_string();
        Self::parse(&client.ask(&[&["QUORATE", "SHARD", &id, "BACKUP"], words].concat())?)
    }

    /// Returns `true` if this is the state that the member has copied.
    pub(super) fn is(&self, state: &Restored<KvStore>) -> bool {
        format!("{:016x}", state.digest()) == self.digest
    }
}

pub(super) fn next_chunk(client: &mut Client) -> io::Result<Option<Bytes>> {
    match client.ask(&["QUORATE", "BACKUP", "NEXT"])? {
        BytesFrame::BulkString(chunk) => Ok(Some(chunk)),
        _ => Ok(None),
    }
}

/// Fetches the wanted slots with every acknowledged write, one shard at a time. If some stay
/// missing, returns what their hosts have answered.
///
/// The list of shards only says where to ask. A state counts for the slots that it serves itself:
/// no other shard has taken writes for those, whatever is split or moved meanwhile.
pub(super) fn gather(
    cluster: &mut Cluster,
    wanted: &mut Wanted,
    take: Take<'_>,
) -> Result<Vec<String>, End> {
    cluster.on_progress();
    loop {
        let mut problems = Vec::new();
        for shard in &cluster.shards().to_owned() {
            let Some(missing) = missing_of(wanted, shard) else {
                continue;
            };
            match cluster.on_any_host(shard, |client| fetch(client, shard, &[])) {
                Ok(fetched) => {
                    let ownership = *fetched.state.machine().ownership();
                    for slots in missing.take(|slot| ownership.serves_slot(slot)) {
                        take(&fetched, slots)?;
                        cluster.on_progress();
                    }
                    if missing.lacks(shard.slots) {
                        let id = shard.id;
                        problems.push(format!("shard {id} has frozen slots, or has given them up"));
                    }
                }
                Err(error) => problems.push(error.to_string()),
            }
        }
        if wanted.values().all(Missing::is_empty) || !cluster.retry() {
            return Ok(problems);
        }
    }
}

/// Fetches wanted slots that no host serves from the most advanced copy that still runs. They may
/// lack acknowledged writes.
pub(super) fn gather_stale(
    cluster: &mut Cluster,
    wanted: &mut Wanted,
    take: Take<'_>,
) -> Result<(), End> {
    let mut shards = cluster.shards().to_owned();
    // Slots only go to shards with higher numbers, and a stale copy may not know that they went.
    shards.sort_by_key(|shard| shard.id);
    for shard in shards.iter().rev() {
        let Some(missing) = missing_of(wanted, shard) else {
            continue;
        };
        let position = |mut client| Begun::ask(&mut client, shard, &["LOCAL"]);
        let ask = |host| Some((cluster.on_host(host, position).ok()?.position, host));
        let mut hosts: Vec<_> = (shard.hosts.iter().map(String::as_str).filter_map(ask)).collect();
        hosts.sort_unstable();
        let fetch = |client| fetch(client, shard, &["LOCAL"]);
        let mut hosts = hosts.into_iter().rev();
        if let Some(fetched) = hosts.find_map(|(_, host)| cluster.on_host(host, fetch).ok()) {
            let owned = fetched.state.machine().ownership().owned;
            for slots in missing.take(|slot| owned.contains(slot)) {
                take(&fetched, slots)?;
            }
        }
    }
    Ok(())
}

/// Returns the missing slots of a shard's data set, if the shard should have some of them.
fn missing_of<'a>(wanted: &'a mut Wanted, shard: &Shard) -> Option<&'a mut Missing> {
    (wanted.get_mut(&shard.database)).filter(|missing| missing.lacks(shard.slots))
}

fn fetch(mut client: Client, shard: &Shard, words: &[&str]) -> io::Result<Fetched> {
    let begun = Begun::ask(&mut client, shard, words)?;
    let time = SystemTime::now().duration_since(UNIX_EPOCH);
    let meta = SnapshotMeta {
        position: begun.position,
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
    if !begun.is(&state) {
        return Err(io::Error::other("the copy is not the state of the member"));
    }
    Ok(Fetched {
        database: shard.database,
        state,
        position: begun.position.plus(shard.index_base),
        time: time.map_or(0, |time| time.as_millis() as u64),
    })
}
