//! `QUORATE BACKUP`: a copy of the state, which the client fetches chunk by chunk while reads and writes go on.

use quorate_core::ReadLevel;
use quorate_node::Backup;
use tokio::time::timeout_at;

use super::log::LogCommand;
use super::member::Member;
use crate::server::commands::answer::{Answer, NO_ANSWER, failure};
use crate::server::commands::arguments::syntax_error;
use crate::server::shard::router::Router;
use crate::server::support::Deadline;
use crate::store::{KvSnapshot, KvStore};

/// Size of a chunk, in bytes.
const CHUNK_BYTES: usize = 256 << 10;
/// Refusal of a backup that would lack data. `quorate-kv backup` knows its first word.
const SHARDED: &str = "SHARDED this cluster has a catalog of data sets and shards, and QUORATE BACKUP would copy only \
    the first log: use quorate-kv backup --all or --database <n>, of this version";

/// Answers `BACKUP [LOCAL | NEXT]` for a client that is fetching the copy in `open`, if any.
///
/// `BACKUP` copies the state with every acknowledged write, and returns its log index and digest.
/// With `LOCAL`, it needs no quorum, and copies what this member has applied. Each `NEXT` returns a
/// chunk, and nil after the last. Once there is a catalog, the client has to name a shard.
pub(crate) async fn answer<M: Member>(
    router: &Router<M>,
    command: &LogCommand<'_, M>,
    open: &mut Option<Backup<KvSnapshot>>,
    deadline: Deadline,
) -> Result<Answer, Answer> {
    let level = match command.rest {
        [] => ReadLevel::Linearizable,
        [local] if local.eq_ignore_ascii_case(b"local") => ReadLevel::Local,
        [next] if next.eq_ignore_ascii_case(b"next") => return Ok(next_chunk(open)),
        _ => return Err(syntax_error()),
    };
    let member = &command.route.member;
    let has_catalog = |level: ReadLevel| async move {
        let read = member.read(level.into(), |store: &KvStore, _| store.catalog().is_some());
        let read = timeout_at(deadline.at, read)
            .await
            .unwrap_or(Err(NO_ANSWER));
        read.map(|(has_catalog, _)| has_catalog).map_err(failure)
    };
    // This read waits for the acknowledged writes. A local one still fails if the state is wrong.
    has_catalog(level).await?;
    let backup = member.backup().await.map_err(failure)?;
    // Checked after the copy, because a catalog can appear at any time, but never goes.
    if !command.is_chosen && has_catalog(ReadLevel::Local).await? {
        *open = None;
        // The client asks for the shards next, and must learn of every data set.
        router.update_map(deadline).await?;
        return Err(Answer::Error(SHARDED.into()));
    }
    let position = Answer::count(backup.position().get());
    let digest = Answer::text(format!("{:016x}", backup.digest()));
    *open = Some(backup);
    Ok(Answer::Array(vec![position, digest]))
}

fn next_chunk(open: &mut Option<Backup<KvSnapshot>>) -> Answer {
    let Some(backup) = open else {
        return Answer::err("no backup is open on this connection: begin with QUORATE BACKUP");
    };
    if let Some(chunk) = backup.next_chunk(CHUNK_BYTES) {
        return Answer::Bulk(chunk);
    }
    *open = None;
    Answer::Nil
}
