//! Thread of a journal that only one log writes.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::Mark;
use quorate_handoff::{Observer, watermark};
use quorate_journal::{Journal, JournalError, JournalEvent, JournalRecord, JournalThread};

use crate::error::StopReason;
use crate::log::parts::{Alert, Alerts, Writer};
use crate::runtime::BoxFuture;
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::tasks::spawn_blocking;
use crate::runtime::threads::start_journal;

pub(super) struct OwnJournal {
    thread: JournalThread,
    failure: Arc<OnceLock<JournalError>>,
}

impl OwnJournal {
    /// Starts the thread. The watermark tells its last durable record, and fails if it ends early.
    pub(super) fn start(
        mut journal: Journal<AnyDisk>,
        alerts: Alerts,
    ) -> Result<(Self, Observer), JournalError> {
        // The limits of this member apply to its own clients. The leader may have higher ones.
        journal.allow_large_records();
        let (publisher, observer) = watermark(journal.last().0);
        let failure = Arc::<OnceLock<JournalError>>::default();
        let (mut publisher, failed) = (Some(publisher), Arc::clone(&failure));
        let thread = start_journal(journal, move |event| match event {
            JournalEvent::Durable(mark) => {
                if let Some(publisher) = &mut publisher {
                    publisher.publish(mark.0);
                }
            }
            JournalEvent::Room(_) => alerts(Alert::Room),
            JournalEvent::Failed(error) => {
                // Set first, because the event loop asks for it as soon as the watermark fails.
                let _ = failed.set(error);
                if let Some(publisher) = publisher.take() {
                    publisher.fail();
                }
            }
        })?;
        Ok((Self { thread, failure }, observer))
    }
}

impl Writer for OwnJournal {
    fn thread(&self) -> &JournalThread {
        &self.thread
    }

    fn append(&self, records: &mut Vec<JournalRecord>) {
        let _ = self.thread.append(records.drain(..));
    }

    fn sync_inline(&self, records: &mut Vec<JournalRecord>, limit: Duration) -> Option<Mark> {
        self.thread.try_commit_inline(records, limit)
    }

    fn reclaim(&self, below: Mark) {
        self.thread.reclaim(below);
    }

    fn failure(&self) -> Option<JournalError> {
        self.failure.get().cloned()
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, Result<(), StopReason>> {
        let thread = self.thread;
        Box::pin(async {
            let stopped = spawn_blocking(move || thread.stop()).await;
            let stopped = stopped.map_err(|_| StopReason::Aborted)?;
            stopped.map(drop).map_err(StopReason::Journal)
        })
    }
}
