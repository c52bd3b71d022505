//! `QUORATE BACKUP`: a copy of the state, which the client fetches chunk by chunk while reads and writes go on.

use bytes::Bytes;
use quorate_core::ReadLevel;

use crate::KvStore;
use crate::server::commands::answer::{Answer, failure};
use crate::server::commands::arguments::syntax_error;
use crate::server::connection::Connection;
use crate::server::shard::Member;

/// Size of a chunk, in bytes.
const CHUNK_BYTES: usize = 256 << 10;
/// Refusal of a backup that would lack data. `quorate-kv backup` knows its first word.
const SHARDED: &str = "SHARDED this cluster has a catalog of data sets and shards, and QUORATE BACKUP would copy only \
    the first log: save each data set with quorate-kv backup --database <n>, of this version";

impl<M: Member> Connection<M> {
    /// Answers `BACKUP` and `BACKUP NEXT`. `BACKUP` copies the state with every acknowledged write, and returns its log
    /// index and digest. Each `NEXT` returns a chunk, and nil after the last.
    ///
    /// Once there is a catalog, the client has to have `chosen` a shard.
    pub(crate) async fn back_up(&mut self, words: &[Bytes], chosen: bool) -> Answer {
        match &words[1..] {
            [] => match self.begin_backup(chosen).await {
                Ok(answer) => answer,
                Err(error) => failure(error),
            },
            [next] if next.eq_ignore_ascii_case(b"next") => {
                let Some(backup) = &mut self.backup else {
                    return Answer::err(
                        "no backup is open on this connection: begin with QUORATE BACKUP",
                    );
                };
                if let Some(chunk) = backup.next_chunk(CHUNK_BYTES) {
                    return Answer::Bulk(chunk);
                }
                self.backup = None;
                Answer::Nil
            }
            _ => syntax_error(),
        }
    }

    async fn begin_backup(&mut self, chosen: bool) -> Result<Answer, quorate_core::RequestError> {
        self.read(ReadLevel::Linearizable.into(), |_, _| ()).await?;
        let backup = self.route.member.backup().await?;
        // Checked after the copy, because a catalog can appear at any time, but never goes.
        let has_catalog = |store: &KvStore, _| store.catalog().is_some();
        if !chosen && self.read(ReadLevel::Local.into(), has_catalog).await?.0 {
            self.backup = None;
            // The client asks for the shards next, and must learn of every data set.
            let refusal = self.update_map().await.err();
            return Ok(refusal.unwrap_or_else(|| Answer::Error(SHARDED.into())));
        }
        let position = Answer::count(backup.position().get());
        let digest = Answer::text(format!("{:016x}", backup.digest()));
        self.backup = Some(backup);
        Ok(Answer::Array(vec![position, digest]))
    }
}
