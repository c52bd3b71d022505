//! One command of a console, as the host sees it: output, questions, progress and the end.

use std::sync::Arc;
use std::time::Duration;

use quorate::archive::{Archive, Progress};
use quorate::{Cluster, ClusterError, LogHealth};
use serde::Serialize;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Host;
use crate::Result;
use crate::failure::Failure;
use crate::link::{Frame, Link, PART_BYTES, lock, lost};
use crate::output::{PROGRESS_EVERY, with_marks};

/// An order that has begun, for the status.
#[derive(Clone)]
pub(super) struct Underway {
    pub(super) what: String,
    pub(super) began: Instant,
    pub(super) progress: watch::Receiver<Option<Progress>>,
}

pub(super) struct Session {
    pub(super) host: Arc<Host>,
    pub(super) link: Link,
    pub(super) is_json: bool,
    /// `true` if the operator has answered all questions in advance.
    pub(super) is_confirmed: bool,
    number: u64,
    progress: watch::Sender<Option<Progress>>,
}

impl Session {
    pub(super) fn new(host: Arc<Host>, number: u64, link: Link) -> Self {
        Self {
            host,
            link,
            is_json: false,
            is_confirmed: false,
            number,
            progress: watch::Sender::new(None),
        }
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.host.cluster
    }

    /// Returns the health of a log, which needs no quorum.
    pub(super) async fn log(&self, name: &str) -> Result<LogHealth> {
        let found = self.find(name).await;
        if found.is_none() {
            self.check_is_known(name).await?;
        }
        Ok(found.ok_or_else(|| ClusterError::NotFound(name.to_owned()))?)
    }

    pub(super) async fn find(&self, name: &str) -> Option<LogHealth> {
        /// Time in which a log that another host has just created shows in the health.
        const NEW_LOG_DELAY: Duration = Duration::from_millis(500);
        let look = async || self.cluster().health().await.log(name).cloned();
        if let Some(log) = look().await {
            return Some(log);
        }
        sleep(NEW_LOG_DELAY).await;
        look().await
    }

    pub(super) async fn print(&self, mut text: &str) -> Result {
        while !text.is_empty() {
            let end = (0..=PART_BYTES.min(text.len())).rfind(|end| text.is_char_boundary(*end));
            let (part, rest) = text.split_at(end.unwrap_or_default());
            self.link.peer.send(&Frame::Output(part.to_owned())).await?;
            text = rest;
        }
        Ok(())
    }

    pub(super) async fn print_json(&self, value: &(impl Serialize + Sync)) -> Result {
        self.print(&crate::json::json(value, false)?).await
    }

    /// Says that the command has succeeded.
    pub(super) async fn done(&self, what: &str) -> Result {
        let what = with_marks(what);
        if self.is_json {
            self.print_json(&json!({ "done": what })).await
        } else {
            self.print(&format!("{what}\n")).await
        }
    }

    pub(super) async fn note(&self, line: String) -> Result {
        self.link.peer.send(&Frame::Note(line)).await
    }

    /// Says what the command will cost, and fails unless the operator agrees.
    pub(super) async fn confirm(&mut self, warning: String) -> Result {
        self.note(warning).await?;
        if self.is_confirmed {
            return Ok(());
        }
        self.link.peer.send(&Frame::Question).await?;
        match self.link.next().await? {
            Frame::Answer(true) => Ok(()),
            _ => Err(Failure::refused("nothing was changed")),
        }
    }

    /// Does the same for a warning about one log. The operator may take long, so it also fails if
    /// the name means another log by then.
    pub(super) async fn confirm_for(&mut self, log: &LogHealth, warning: String) -> Result {
        self.confirm(warning).await?;
        if self.log(&log.name).await?.id != log.id {
            let why = format!(
                "log {:?} was replaced meanwhile: nothing was changed",
                log.name
            );
            return Err(Failure::refused(why));
        }
        Ok(())
    }

    /// Runs a call that changes nothing, unless the console leaves first.
    pub(super) async fn while_connected<T>(&self, look: impl Future<Output = T>) -> Result<T> {
        let closed = &self.link.peer.closed;
        closed.run_until_cancelled(look).await.ok_or_else(lost)
    }

    /// Carries out an order to its end, also without the console, and tells of its progress.
    pub(super) async fn begin<T, E: Into<Failure>>(
        &self,
        what: String,
        order: impl Future<Output = Result<T, E>>,
    ) -> Result<T> {
        self.link.peer.send(&Frame::Begun).await?;
        tracing::info!(order = what, "the console has given an order");
        let underway = Underway {
            what,
            began: Instant::now(),
            progress: self.progress.subscribe(),
        };
        lock(&self.host.underway).insert(self.number, underway.clone());
        let tell = async {
            loop {
                sleep(PROGRESS_EVERY).await;
                // A console that has left needs no news.
                let _ = self.note(underway.to_string()).await;
            }
        };
        let outcome = tokio::select! {
            outcome = order => outcome.map_err(Into::into),
            never = tell => never,
        };
        lock(&self.host.underway).remove(&self.number);
        // The console may have left, so this is the only trace of the outcome.
        match &outcome {
            Ok(_) => tracing::info!(order = underway.what, "the order is carried out"),
            Err(Failure { why, .. }) => {
                tracing::warn!(order = underway.what, ?why, "the order has failed");
            }
        }
        outcome
    }

    /// Lets the calls on an archive report to this session.
    pub(super) fn with_progress(&self, archive: Archive) -> Archive {
        let progress = self.progress.clone();
        archive.on_progress(move |now| drop(progress.send_replace(Some(now.clone()))))
    }

    pub(super) async fn finish(self, outcome: Result) {
        let Failure { code, why } = outcome.err().unwrap_or(Failure::new(0, ""));
        let _ = self.link.peer.send(&Frame::Exit(code, why)).await;
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Also after a panic.
        lock(&self.host.underway).remove(&self.number);
    }
}

impl std::fmt::Display for Underway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, for {} s", self.what, self.began.elapsed().as_secs())?;
        match &*self.progress.borrow() {
            Some(progress) => write!(f, ": {progress}"),
            None => Ok(()),
        }
    }
}
