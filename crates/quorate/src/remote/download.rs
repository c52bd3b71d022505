//! The client's end of an [export](super::export).

use bytes::Bytes;
use futures_util::TryFutureExt;
use quorate_core::{Position, ReadOptions, RequestError};
use quorate_node::SessionConfig;
use quorate_node::log::retries::PAUSE;
use quorate_node::runtime::clock::deadline_after;
use quorate_node::runtime::system::random;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use super::ClientError;
use super::member::Member;
use super::members::{Members, sendable};
use super::messages::{Call, WITH_HASHES, WITH_LENGTHS};

/// State of a log at one log index, which one member holds for this client until this is dropped.
pub(crate) struct Download {
    pub(crate) position: Position,
    pub(crate) has_lengths: bool,
    member: Member,
    timeouts: SessionConfig,
    id: u64,
    /// Number of the next piece.
    number: u64,
}

impl Members {
    /// Begins to fetch the state from the first member that has it.
    pub(crate) async fn download(&self, options: ReadOptions) -> Result<Download, ClientError> {
        let ReadOptions { level, after } = sendable(options);
        let timeouts = *self.retrying.config();
        // A large state takes longer than a command.
        let patience = timeouts.patience.max(timeouts.deadline / 3);
        let opened = self.retrying.read(patience, |member| async move {
            let id = random();
            let fixed = member.fixed().unwrap_or_else(|| member.clone());
            let mut download = Download::new(fixed, timeouts, id);
            let export = Call::Export { id, level, after };
            let (position, form) = member.call(export, WITH_HASHES).await?;
            download.has_lengths = form == WITH_LENGTHS;
            download.position = Position(position);
            Ok(download)
        });
        opened.or_else(|error| self.fail(error)).await
    }
}

impl Download {
    /// Number of downloads after which a call fails, if each has lost its member.
    pub(crate) const ATTEMPTS_MAX: usize = 3;

    pub(super) const fn new(member: Member, timeouts: SessionConfig, id: u64) -> Self {
        Self {
            position: Position::ZERO,
            has_lengths: false,
            member,
            timeouts,
            id,
            number: 0,
        }
    }

    /// Returns the next piece, or `None` behind the last. It waits for as long as the connection
    /// lives, because encoding a large state may take any time.
    ///
    /// # Errors
    /// [`ClientError::TimedOut`] if the member has ended, or the log has left it.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let piece = self.fetch().await?;
        self.number += 1;
        Ok(Some(piece).filter(|piece| !piece.is_empty()))
    }

    async fn fetch(&self) -> Result<Bytes, ClientError> {
        let Self { id, number, .. } = *self;
        let mut until = None;
        loop {
            let error = match self
                .member
                .call(Call::Piece { id, number }, Bytes::new())
                .await
            {
                Ok((_, piece)) => return Ok(piece),
                Err(error) => error,
            };
            if !error.is_retryable() && error != RequestError::Unknown {
                return Err(error.into());
            } else if *until.get_or_insert(deadline_after(self.timeouts.patience)) <= Instant::now()
            {
                return Err(ClientError::TimedOut);
            }
            sleep(PAUSE).await;
        }
    }
}

impl Drop for Download {
    /// Frees the member for the next export, which would otherwise wait until this one is idle.
    fn drop(&mut self) {
        let member = self.member.clone();
        let Self { id, timeouts, .. } = *self;
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move {
                timeout(
                    timeouts.patience,
                    member.call(Call::EndExport { id }, Bytes::new()),
                )
                .await
            });
        }
    }
}
