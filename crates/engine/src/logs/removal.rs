//! Removal of a log, and the mark that it leaves if the log may live on elsewhere.
//!
//! The founders of a log that was moved are all empty again, and nobody calls them. They would found a second log. A
//! founder need not hear of its own removal, but no change of members takes effect unless a founder knows of it. A
//! founding needs all founders, so the mark of that one prevents it.

use quorate_journal::{Disk, JournalError, SharedHead, create_marker, is_being_repaired};

use super::directory::{GONE, failed, list, sync};
use super::disk::is_set_aside;
use super::{LogDirectory, LogName};
use crate::history::Record;

/// Owner of the marks. Each is an empty file with the name of a log.
const MARKS: &str = "_moved";
/// Empty file of a log whose members have changed.
pub(super) const CHANGED: &str = "changed";

/// Records in the files of a log that its members have changed, for a removal while it is closed.
pub(crate) fn note_changed_members<D: Disk>(disk: &D) -> Result<(), JournalError> {
    if list(disk)?.iter().any(|file| file == CHANGED) {
        return Ok(());
    }
    create_marker(disk, CHANGED)
}

/// Returns `true` for the files that [`has_changed_members`] reads.
fn names_members(file: &str) -> bool {
    [CHANGED, "history"].contains(&file)
}

fn has_changed_members<D: Disk>(disk: &D) -> Result<bool, JournalError> {
    if list(disk)?.iter().any(|file| file == CHANGED) {
        return Ok(true);
    }
    // That file may come too late. But a member records each peer before it sends it anything.
    match Record::open(disk) {
        Ok((_, record)) => Ok(record.is_some_and(|record| record.has_outgrown_founders())),
        Err(error @ JournalError::Io { .. }) => Err(error),
        Err(_) => Ok(false),
    }
}

impl<D: Disk> LogDirectory<D> {
    /// Deletes a log, and leaves a [mark](Self::refuses_founding) if its files show that its members have changed. This
    /// works on a full disk. After a crash, the log is whole or gone.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn remove(&self, name: &LogName) -> Result<(), JournalError> {
        let disk = self.disk(name);
        let files = list(&disk)?;
        if !files.is_empty() && files.iter().all(|file| file != GONE) {
            match files.iter().find(|file| !names_members(file)) {
                Some(any) => disk.rename(any, GONE).map_err(failed("rename", any))?,
                None => create_marker(&disk, GONE)?,
            }
        }
        self.finish_removal(name)
    }

    /// Deletes a log whose members have changed, and leaves a mark. The log need not have files.
    ///
    /// # Errors
    /// As [`Self::remove`].
    pub fn remove_and_mark(&self, name: &LogName) -> Result<(), JournalError> {
        let marked = self.mark(name);
        if matches!(marked, Ok(()) | Err(JournalError::NoRoom { .. })) {
            self.remove(name)?;
        }
        // A full disk has room now.
        marked.or_else(|error| match error {
            JournalError::NoRoom { .. } => self.mark(name),
            error => Err(error),
        })
    }

    /// Returns `true` if the log is not here, and its removal has left a mark. The driver must not found it then.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn refuses_founding(&self, name: &LogName) -> Result<bool, JournalError> {
        self.finish_removal(name)?;
        Ok(!self.has(name)? && self.is_marked(name)?)
    }

    /// Deletes the mark of a log, if there is one.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn clear_mark(&self, name: &LogName) -> Result<(), JournalError> {
        self.finish_removal(name)?;
        if !self.is_marked(name)? {
            return Ok(());
        }
        let (marks, name) = (self.files.of(MARKS), name.as_str());
        marks.remove(name).map_err(failed("remove", name))?;
        sync(&marks)
    }

    /// Deletes the files that a repair has set aside for a log, or with `None` for the shared
    /// journal. Returns `false`, and keeps them, while they may be all that a log has.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn delete_set_aside(&self, name: Option<&LogName>) -> Result<bool, JournalError> {
        let disk = name.map_or_else(|| self.journal_disk(), |name| self.disk(name));
        let mut files = list(&disk)?;
        files.retain(|file| is_set_aside(file));
        if files.is_empty() {
            return Ok(true);
        }
        let users = name.map_or_else(|| self.logs(), |name| Ok(vec![name.clone()]))?;
        for user in &users {
            let own = self.disk(user);
            if SharedHead::stream(&own, self.journal_id)?.is_none() || is_being_repaired(&own)? {
                return Ok(false);
            }
        }
        for file in &files {
            disk.remove(file).map_err(failed("remove", file))?;
        }
        sync(&disk).map(|()| true)
    }

    fn is_marked(&self, name: &LogName) -> Result<bool, JournalError> {
        let marks = list(&self.files.of(MARKS))?;
        Ok(marks.iter().any(|mark| mark == name.as_str()))
    }

    fn mark(&self, name: &LogName) -> Result<(), JournalError> {
        create_marker(&self.files.of(MARKS), name.as_str())
    }

    /// Deletes what removals, imports and first openings have left that were cut off.
    pub(super) fn remove_leftovers(&self) -> Result<(), JournalError> {
        for name in self.files.owners().iter().filter_map(|it| it.parse().ok()) {
            if !self.has(&name)? {
                match self.remove(&name) {
                    // The next call for this name leaves the mark.
                    Err(JournalError::NoRoom { .. }) => {}
                    removed => removed?,
                }
            }
        }
        Ok(())
    }

    /// Deletes what is left of a log that has the file [`GONE`].
    pub(super) fn finish_removal(&self, name: &LogName) -> Result<(), JournalError> {
        let disk = self.disk(name);
        let mut files = list(&disk)?;
        if !files.iter().any(|file| file == GONE) {
            return Ok(());
        }
        // Until this is durable, the log can come back, and needs all that it had.
        sync(&disk)?;
        self.journal().forget(name, None);
        files.retain(|file| file != GONE);
        let (last, first): (Vec<_>, Vec<_>) = files.iter().partition(|file| names_members(file));
        let delete = |file: &String| disk.remove(file).map_err(failed("remove", file));
        // These make room for the mark. Its reason stays until it is durable.
        first.into_iter().try_for_each(delete)?;
        if has_changed_members(&disk)? {
            self.mark(name)?;
        }
        last.into_iter().try_for_each(delete)?;
        sync(&disk)?;
        disk.remove(GONE).map_err(failed("remove", GONE))?;
        sync(&disk)
    }
}
