//! Thread of the journal that logs share, so that one sync serves all that wait for it.
//!
//! [`SharedJournal`] makes the decisions. Records enter the queue of the thread under its lock, which keeps them in order.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::Mark;
use quorate_engine::{LogDirectory, LogName, OpenedLogs, SharedJournal};
use quorate_handoff::{Observer, Publisher, watermark};
use quorate_journal::{JournalError, JournalEvent, JournalRecord, JournalThread, StreamId};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::error::StopReason;
use crate::log::parts::Writer;
use crate::runtime::BoxFuture;
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::gather::Gather;
use crate::runtime::heartbeats::WatchedJournal;
use crate::runtime::lock;
use crate::runtime::tasks::spawn_blocking;
use crate::runtime::threads::start_journal;

/// Time without progress on a full disk after which nobody waits for a record.
const FULL_PATIENCE: Duration = Duration::from_secs(1);

/// Error that has ended the journal. The host has it before the journal is open.
pub(crate) type Failure = watch::Sender<Option<JournalError>>;

pub(crate) struct SharedWriter {
    pub(crate) directory: LogDirectory<AnyDisk>,
    thread: JournalThread,
    progress: Arc<Progress>,
    gather: Gather,
}

struct Progress {
    logs: Mutex<BTreeMap<StreamId, Listener>>,
    failure: Failure,
    changed: Notify,
}

struct Listener {
    name: LogName,
    durable: Publisher,
    on_damage: Box<dyn Fn() + Send>,
}

/// Part of one log in the journal.
pub(crate) struct StreamWriter {
    journal: Arc<SharedWriter>,
    name: LogName,
    id: StreamId,
}

/// Result of [`SharedWriter::copy_forward`].
pub(crate) enum Copying {
    NotDue,
    Done,
    Failed,
}

impl Progress {
    /// Tells the logs, except for one that has synced inline and needs no wake-up.
    fn on_durable(&self, table: &mut SharedJournal, upto: Mark, except: Option<StreamId>) {
        let mut logs = lock(&self.logs);
        table.on_durable(upto, |stream, mark| {
            if let Some(log) = logs.get_mut(&stream).filter(|_| except != Some(stream)) {
                log.durable.publish(mark.get());
            }
        });
        self.changed.notify_waiters();
    }

    fn on_failure(&self, error: JournalError) {
        // Set first, because each log asks for it as soon as its watermark fails.
        self.failure.send_replace(Some(error));
        lock(&self.logs).clear();
        self.changed.notify_waiters();
    }
}

impl SharedWriter {
    pub(crate) fn start(
        opened: OpenedLogs<AnyDisk>,
        failure: Failure,
    ) -> Result<Self, JournalError> {
        let progress = Arc::new(Progress {
            logs: Mutex::default(),
            failure,
            changed: Notify::new(),
        });
        let directory = opened.directory;
        let (table, told) = (directory.clone(), Arc::clone(&progress));
        let thread = start_journal(opened.journal, move |event| match event {
            JournalEvent::Durable(upto) => told.on_durable(&mut table.journal(), upto, None),
            JournalEvent::Failed(error) => told.on_failure(error),
            // Each log asks for the space in every iteration.
            JournalEvent::Room(_) => {}
        })?;
        Ok(Self {
            directory,
            thread,
            progress,
            gather: Gather::default(),
        })
    }

    /// Adds a log whose records are durable up to `durable`. `on_damage` is called if it has to replace them.
    pub(crate) fn add(
        self: &Arc<Self>,
        (name, id): (LogName, StreamId),
        durable: Mark,
        on_damage: impl Fn() + Send + 'static,
    ) -> Result<(StreamWriter, Observer), JournalError> {
        let (durable, observer) = watermark(durable.get());
        let mut logs = lock(&self.progress.logs);
        self.alive()?;
        let on_damage = Box::new(on_damage);
        logs.insert(
            id,
            Listener {
                name: name.clone(),
                durable,
                on_damage,
            },
        );
        Ok((
            StreamWriter {
                journal: Arc::clone(self),
                name,
                id,
            },
            observer,
        ))
    }

    /// Queues records. If the journal has failed they are dropped, which the watermarks report.
    pub(crate) fn append(
        &self,
        stream: (&LogName, StreamId),
        records: impl IntoIterator<Item = JournalRecord>,
    ) {
        self.queue(stream, records);
        self.thread.flush();
    }

    fn queue(
        &self,
        stream: (&LogName, StreamId),
        records: impl IntoIterator<Item = JournalRecord>,
    ) {
        let (mut table, records) = (self.directory.journal(), records.into_iter());
        let _ = self
            .thread
            .queue(records.map(|record| table.append(stream, record)));
    }

    /// Starts a sync for the records of several logs, once all that are ready have had their turn. Never returns.
    pub(crate) async fn flush(&self) {
        loop {
            self.gather.ready().await;
            self.flush_now();
        }
    }

    pub(crate) fn flush_now(&self) {
        self.thread.flush();
    }

    /// Returns [`JournalThread::pending_work`].
    pub(crate) fn pending_work(&self) -> Option<u64> {
        self.thread.pending_work()
    }

    /// Returns [`JournalThread::finished_work`].
    pub(crate) fn finished_work(&self) -> u64 {
        self.thread.finished_work()
    }

    /// Waits until the records of a log are durable.
    pub(crate) async fn flushed(&self, name: &LogName) -> Result<(), JournalError> {
        self.until(|table| table.is_durable(name)).await
    }

    /// Lets the journal remove the segments that no log needs.
    pub(crate) fn reclaim(&self) {
        if let Some(below) = self.directory.journal().take_reclaim() {
            self.thread.reclaim(below);
        }
    }

    /// Copies the records that hold the oldest segment, if that is due, and waits until they are durable.
    pub(crate) async fn copy_forward(self: &Arc<Self>) -> Copying {
        let is_full = self.thread.spare_bytes().is_none();
        let due = self.directory.journal().copy_due(is_full);
        // Copies that found no room would hold up the votes behind them.
        let Some((name, oldest)) = due.filter(|_| !is_full || self.thread.has_reserve()) else {
            return Copying::NotDue;
        };
        let this = Arc::clone(self);
        let copied = spawn_blocking(move || {
            let records = this.directory.read_segment(oldest)?;
            let mut table = this.directory.journal();
            this.thread.append(table.copy(&records, is_full))?;
            Ok::<_, JournalError>(!table.is_stuck_at(oldest))
        });
        match copied.await {
            Ok(Ok(true)) if self.until(|table| !table.is_copying()).await.is_ok() => {
                return Copying::Done;
            }
            Ok(Ok(false)) => {
                tracing::error!(log = %name, "a record in the shared journal is damaged: the log replaces it if it is open");
                let logs = lock(&self.progress.logs);
                logs.values()
                    .filter(|log| log.name == name)
                    .for_each(|log| (log.on_damage)());
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot copy old records, so the shared journal grows");
            }
            _ => {}
        }
        Copying::Failed
    }

    /// Begins a [purge](SharedJournal::begin_purge), which [`Self::copy_forward`] carries out.
    /// Returns the record with which the journal begins afterwards, or `None` on a full or failed disk.
    pub(crate) fn begin_purge(&self) -> Option<Mark> {
        self.thread.spare_bytes()?;
        let mut table = self.directory.journal();
        let record = table.begin_purge();
        let first = record.mark;
        self.thread.append_to_new_segment(record).ok()?;
        Some(first)
    }

    /// Returns `true` if a segment may have data of a log that was removed.
    pub(crate) fn has_removed_logs(&self) -> bool {
        self.directory.journal().needs_purge(self.first())
    }

    /// Returns the oldest record that is still on disk.
    pub(crate) fn first(&self) -> Mark {
        self.thread.first()
    }

    /// Takes one step to free space if the disk is full. Returns `true` if there was one.
    pub(crate) async fn compact(self: &Arc<Self>) -> bool {
        if self.thread.spare_bytes().is_some() {
            return false;
        }
        let this = Arc::clone(self);
        let compacted = spawn_blocking(move || {
            // The thread locks the table while it holds the journal, so this releases the table first.
            let needed = this.directory.journal().needed_records();
            this.thread.compact(&needed)
        });
        // The thread reports a failure.
        matches!(compacted.await, Ok(Ok(true)))
    }

    /// Writes what is queued and ends the thread. Blocks on the disk.
    pub(crate) fn stop(self) {
        // Each log has reported a failure of its own records.
        let _ = self.thread.stop();
    }

    fn alive(&self) -> Result<(), JournalError> {
        self.progress.failure.borrow().clone().map_or(Ok(()), Err)
    }

    async fn until(&self, is_done: impl Fn(&SharedJournal) -> bool) -> Result<(), JournalError> {
        // The task of `flush` may have ended.
        self.thread.flush();
        loop {
            let changed = self.progress.changed.notified();
            if is_done(&self.directory.journal()) {
                return Ok(());
            }
            self.alive()?;
            if timeout(FULL_PATIENCE, changed).await.is_err() && self.thread.spare_bytes().is_none()
            {
                return Err(JournalError::NoRoom {
                    bytes: self.thread.queued_bytes(),
                });
            }
        }
    }
}

impl WatchedJournal for SharedWriter {
    fn pending_work(&self) -> Option<u64> {
        self.pending_work()
    }

    fn flush_now(&self) {
        self.flush_now();
    }
}

impl StreamWriter {
    fn append_with_others(&self, records: &mut Vec<JournalRecord>) {
        self.journal.queue((&self.name, self.id), records.drain(..));
        self.journal.gather.on_queued();
    }

    /// Notes a write. Returns `true` if no other log has written for a while.
    fn is_alone(&self) -> bool {
        self.journal.gather.on_use(self.id.get())
    }
}

impl Writer for StreamWriter {
    fn thread(&self) -> &JournalThread {
        &self.journal.thread
    }

    fn append(&self, records: &mut Vec<JournalRecord>) {
        if self.is_alone() {
            self.journal
                .append((&self.name, self.id), records.drain(..));
        } else {
            self.append_with_others(records);
        }
    }

    /// Syncs on this thread only if no other log writes.
    fn sync_inline(&self, records: &mut Vec<JournalRecord>, limit: Duration) -> Option<Mark> {
        let (journal, last) = (&self.journal, records.last()?.mark);
        if !self.is_alone() {
            self.append_with_others(records);
            return None;
        }
        let mut table = journal.directory.journal();
        for record in records.iter_mut() {
            *record = table.append((&self.name, self.id), std::mem::take(record));
        }
        let upto = journal
            .thread
            .commit_inline_or_append(records, limit, table)?;
        let mut table = journal.directory.journal();
        journal.progress.on_durable(&mut table, upto, Some(self.id));
        Some(last)
    }

    fn reclaim(&self, below: Mark) {
        self.journal.directory.journal().reclaim(self.id, below);
        self.journal.reclaim();
    }

    fn forget_former(&self) {
        self.journal
            .directory
            .journal()
            .forget(&self.name, Some(self.id));
    }

    fn failure(&self) -> Option<JournalError> {
        self.journal.alive().err()
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, Result<(), StopReason>> {
        Box::pin(async move {
            let flushed = self.journal.flushed(&self.name).await;
            flushed.map_err(StopReason::Journal)
        })
    }
}

impl Drop for StreamWriter {
    fn drop(&mut self) {
        lock(&self.journal.progress.logs).remove(&self.id);
    }
}
