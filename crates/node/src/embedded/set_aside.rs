//! The folder with the copies that must no longer serve.

use std::io;
use std::path::{Path, PathBuf};

use quorate_journal::Disk;
use quorate_placement::{CopyId, LogId};

use super::Program;
use crate::runtime::clock::unix_time;
use crate::runtime::files;

const FOLDER: &str = "set-aside";

/// Returns the place for a copy that the host with the directory `dir` sets aside now.
pub(super) fn new_place(dir: &Path, name: &str) -> PathBuf {
    let time = unix_time().as_millis();
    dir.join(FOLDER).join(format!("{name}.{time}"))
}

/// Deletes the copies of those logs for which `is_meant` returns `true`. Blocks.
pub fn delete<P: Program>(dir: &Path, is_meant: impl Fn(LogId) -> bool) -> io::Result<()> {
    let folder = dir.join(FOLDER);
    if !files::is_directory(&folder) {
        return Ok(());
    }
    let copy_in = |name: &str| CopyId::parse(name.strip_prefix(P::PREFIX)?.split_once('.')?.0);
    for name in files::read_directory(&folder).list()? {
        if copy_in(&name).is_some_and(|copy| is_meant(copy.log)) {
            let place = folder.join(name);
            files::remove_directory(&place)?;
            files::sync_name(&place)?;
        }
    }
    Ok(())
}
