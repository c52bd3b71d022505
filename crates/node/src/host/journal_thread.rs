//! Journal thread, as the event loop sees it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::{Event, Mark};
use quorate_handoff::{BatchSender, Observer, Publisher, watermark};
use quorate_journal::{Disk, Journal, JournalError, JournalEvent, JournalRecord, JournalThread};
use tokio::task;

use crate::host::park;
use crate::host::shared_journal::StreamWriter;
use crate::log::inputs::Notice;

/// Journal as one log sees it. A watermark tells its last durable record.
pub(crate) enum Writer {
    Own(JournalThread, Arc<OnceLock<JournalError>>),
    Shared(StreamWriter),
}

impl Writer {
    pub(crate) fn start<D, M, S>(
        mut journal: Journal<D>,
        notices: BatchSender<Notice<M, S>>,
    ) -> Result<(Self, Observer), JournalError>
    where
        D: Disk + Send + 'static,
        D::File: Send,
        M: Send + 'static,
        S: Send + 'static,
    {
        // The limits of this member apply to its own clients. The leader may have higher ones.
        journal.allow_large_records();
        let (publisher, observer) = watermark(journal.last().0);
        let failure = Arc::<OnceLock<JournalError>>::default();
        let mut forwarder = EventForwarder {
            publisher: Some(publisher),
            notices,
            failure: Arc::clone(&failure),
        };
        let thread = JournalThread::spawn(journal, move |event| forwarder.on_event(event))?;
        Ok((Self::Own(thread, failure), observer))
    }

    fn thread(&self) -> &JournalThread {
        match self {
            Self::Own(thread, _) => thread,
            Self::Shared(stream) => stream.thread(),
        }
    }

    /// Queues records. If the journal has failed they are dropped, which the watermark reports.
    pub(crate) fn append(&self, entries: impl IntoIterator<Item = JournalRecord>) {
        match self {
            Self::Own(thread, _) => drop(thread.append(entries)),
            Self::Shared(stream) => stream.append(entries),
        }
    }

    /// Syncs records on this thread if that is quick: see [`JournalThread::commit_here`].
    pub(crate) fn commit_inline(
        &self,
        entries: &mut Vec<JournalRecord>,
        patience: Duration,
    ) -> Option<Mark> {
        match self {
            Self::Own(thread, _) => thread.try_commit_inline(entries, patience),
            Self::Shared(stream) => stream.commit_inline(entries, patience),
        }
    }

    pub(crate) fn reclaim(&self, below: Mark) {
        match self {
            Self::Own(thread, _) => thread.reclaim(below),
            Self::Shared(stream) => stream.reclaim(below),
        }
    }

    /// Gives up the records that the log had before a repair or a removal.
    pub(crate) fn forget_former(&self) {
        if let Self::Shared(stream) = self {
            stream.forget_former();
        }
    }

    /// Makes older programs refuse the directory. Blocks on the disk.
    pub(crate) fn mark_beside_logs(&self) -> Result<(), JournalError> {
        self.thread().mark_beside_logs()
    }

    /// Returns the number of payload bytes that are not durable yet, of all logs in the journal.
    pub(crate) fn bytes_under_way(&self) -> u64 {
        self.thread().queued_bytes()
    }

    pub(crate) fn has_reserve(&self) -> bool {
        self.thread().has_reserve()
    }

    pub(crate) fn spare_bytes(&self) -> Option<u64> {
        self.thread().spare_bytes()
    }

    /// Returns the error of the journal, or `None` if its thread panicked.
    pub(crate) fn failure(&self) -> Option<JournalError> {
        match self {
            Self::Own(_, failure) => failure.get().cloned(),
            Self::Shared(stream) => stream.failure(),
        }
    }

    /// Waits until all queued records are durable and an own thread has ended. The error is `None` if the thread panicked.
    pub(crate) async fn close(self) -> Result<(), Option<JournalError>> {
        let thread = match self {
            Self::Own(thread, _) => thread,
            Self::Shared(stream) => return stream.close().await.map_err(Some),
        };
        match task::spawn_blocking(move || thread.stop()).await {
            Ok(stopped) => stopped.map(drop).map_err(Some),
            Err(_) => Err(None),
        }
    }
}

/// Forwards the events of the journal thread. Dropping it early makes the watermark fail.
struct EventForwarder<M, S> {
    publisher: Option<Publisher>,
    notices: BatchSender<Notice<M, S>>,
    failure: Arc<OnceLock<JournalError>>,
}

impl<M, S> EventForwarder<M, S> {
    fn on_event(&mut self, event: JournalEvent) {
        match event {
            JournalEvent::Durable(mark) => {
                if let Some(publisher) = &mut self.publisher {
                    publisher.publish(mark.0);
                }
            }
            JournalEvent::Room(available) => {
                let notice = Notice::Event(Event::Room { available });
                let weight = notice.weight();
                // Fails only if the event loop has ended.
                let _ = park::block_on(self.notices.push_when_room(notice, weight), &park::waker());
            }
            JournalEvent::Failed(error) => {
                // Set first, because the event loop asks for it as soon as the watermark fails.
                let _ = self.failure.set(error);
                if let Some(publisher) = self.publisher.take() {
                    publisher.fail();
                }
            }
        }
    }
}
