//! Files that a snapshot needs beside its database, for as long as it is read.

use std::path::Path;
use std::{fs, io};

use tempfile::NamedTempFile;

use crate::files::folder_of;

const PREFIX: &str = "snapshot-";

/// Creates an empty file, which is deleted with its handle.
pub(crate) fn create(database: &Path) -> io::Result<NamedTempFile> {
    NamedTempFile::with_prefix_in(PREFIX, folder_of(database))
}

/// Deletes the names of all these files. A snapshot still reads the file that it has open.
///
/// A snapshot may outlast a clean stop. If its file vanished only then, the next start would find
/// a folder that has changed, and restore the whole database.
pub(crate) fn remove_all(database: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder_of(database))? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            // Its snapshot may have just ended. A file that stays costs no more than that restore.
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(())
}
