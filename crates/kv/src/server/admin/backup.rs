//! `QUORATE BACKUP`: a copy of the state, which the client fetches chunk by chunk while reads and writes go on.

use bytes::Bytes;
use quorate_core::ReadLevel;

use crate::server::commands::answer::{Answer, failure};
use crate::server::commands::arguments::syntax_error;
use crate::server::connection::Connection;
use crate::server::shard::Member;

/// Size of a chunk, in bytes.
const CHUNK_BYTES: usize = 256 << 10;

impl<M: Member> Connection<M> {
    /// Answers `BACKUP` and `BACKUP NEXT`. `BACKUP` copies the state with every acknowledged write, and returns its log
    /// index and digest. Each `NEXT` returns a chunk, and nil after the last.
    pub(crate) async fn back_up(&mut self, words: &[Bytes]) -> Answer {
        match &words[1..] {
            [] => match self.begin_backup().await {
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

    async fn begin_backup(&mut self) -> Result<Answer, quorate_core::RequestError> {
        self.read(ReadLevel::Linearizable.into(), |_, _| ()).await?;
        let backup = self.route.member.backup().await?;
        let position = Answer::count(backup.position().get());
        let digest = Answer::text(format!("{:016x}", backup.digest()));
        self.backup = Some(backup);
        Ok(Answer::Array(vec![position, digest]))
    }
}
