//! Measurement of whether the disk of a host finishes its work.
//!
//! The journal shows that while logs write. Otherwise the host writes one byte to a file now and
//! then, or an idle host would count as a spare copy however long its disk had hung.

use std::io::{self, IoSlice};
use std::path::Path;
use std::time::Duration;

use quorate_core::Instant;
use quorate_journal::DiskFile;

use crate::host::shared_journal::SharedWriter;
use crate::runtime::any_disk::AnyFile;
use crate::runtime::files;

/// Name of the file in the directory of a host. Nothing reads it.
const FILE: &str = "disk-check";
/// Time for which the journal has to be idle before each check.
const EVERY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct DiskCheck {
    /// It stays open, so that a check changes no directory. `None` while a check has it.
    file: Option<AnyFile>,
    is_running: bool,
    /// Number of the checks that have ended.
    ended: u64,
    /// Work that the journal and the checks had finished at the last look.
    finished: u64,
    due: Instant,
}

impl DiskCheck {
    /// Returns [`Local::disk_work`](quorate_placement::Local::disk_work).
    pub(super) fn pending_work(&mut self, now: Instant, journal: &SharedWriter) -> Option<u64> {
        let finished = journal.finished_work() + self.ended;
        if std::mem::replace(&mut self.finished, finished) != finished {
            self.due = now + EVERY;
        }
        // A check that ends says nothing about a journal that waits. Their numbers must differ.
        match journal.pending_work() {
            Some(_) => Some(journal.finished_work() * 2),
            None => self.is_running.then_some(finished * 2 + 1),
        }
    }

    /// Returns a check if one is due. It blocks, and its result is for [`Self::on_ended`].
    pub(super) fn begin(
        &mut self,
        now: Instant,
        dir: &Path,
    ) -> Option<impl FnOnce() -> io::Result<AnyFile> + use<>> {
        if now < self.due || std::mem::replace(&mut self.is_running, true) {
            return None;
        }
        let (open, path) = (self.file.take(), dir.join(FILE));
        Some(move || {
            let file = open.map_or_else(|| files::create_alone(&path), Ok)?;
            file.write_at(0, &[IoSlice::new(&[0])])?;
            file.sync()?;
            Ok(file)
        })
    }

    /// Notes the end of a check. An error is an answer of the disk, too, and the logs report theirs.
    pub(super) fn on_ended(&mut self, outcome: io::Result<AnyFile>) {
        self.file = outcome.ok();
        self.is_running = false;
        self.ended += 1;
    }
}
