//! The console's answers to the frames of a host.

use std::path::Path;
use std::sync::atomic::Ordering;

use tokio::time::timeout;

use super::Client;
use crate::Result;
use crate::failure::{Failure, UNAVAILABLE};
use crate::link::{Frame, Link, lost};

/// The only files that a command lets the host read or write.
#[derive(Clone, Copy, Default)]
pub(super) struct Files<'a> {
    pub(super) sent: Option<&'a Path>,
    pub(super) received: Option<&'a Path>,
}

impl Client<'_> {
    /// Shows what the host says, and answers it. Returns the first frame that needs no answer.
    pub(super) async fn converse(&mut self, link: &mut Link, files: Files<'_>) -> Result<Frame> {
        loop {
            match (self.next_frame(link).await?, files) {
                (Frame::Output(text), _) => self.terminal.print(&text)?,
                (Frame::Note(note), _) => self.terminal.note(&note),
                (Frame::Begun, _) => self.exposed.has_begun.store(true, Ordering::Relaxed),
                (Frame::Question, _) => {
                    let is_confirmed = self.ask_operator().await;
                    link.peer.send(&Frame::Answer(is_confirmed)).await?;
                }
                (
                    Frame::SendFile,
                    Files {
                        sent: Some(path), ..
                    },
                ) => match link.peer.send_file(path).await {
                    // The last frame of the host says why it has taken no more.
                    Err(failure) if failure == lost() => {}
                    sent => sent?,
                },
                (
                    Frame::Data(first),
                    Files {
                        received: Some(path),
                        ..
                    },
                ) => link.receive_file(first, path).await?,
                (last, _) => return Ok(last),
            }
        }
    }

    async fn next_frame(&mut self, link: &mut Link) -> Result<Frame> {
        let Some(time) = self.first_answer_within.take() else {
            return link.next().await;
        };
        timeout(time, link.next()).await.map_err(|_| {
            let why = format!(
                "the host has not answered within {time:?}, and may be frozen: ask another host"
            );
            Failure::new(UNAVAILABLE, why)
        })?
    }

    pub(super) async fn ask_operator(&mut self) -> bool {
        // A script's input is meant for something else.
        let Some(read) = self.terminal.answer else {
            self.terminal
                .note("There is no terminal to confirm that: add --yes.");
            return false;
        };
        self.terminal.prompt("Type yes to go on: ");
        let answer = tokio::task::spawn_blocking(read).await;
        answer.is_ok_and(|answer| answer.trim().eq_ignore_ascii_case("yes"))
    }
}
