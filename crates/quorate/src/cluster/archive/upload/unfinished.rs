//! Files that a crash has left in a directory. `object_store` neither lists nor deletes them.
#![allow(
    clippy::disallowed_methods,
    reason = "the directory of an archive is never simulated"
)]

use std::path::Path;
use std::time::UNIX_EPOCH;
use std::{fs, io};

use quorate_core::Timestamp;

use crate::archive::moment::{before, wall_time};
use crate::archive::{Archive, ArchiveError, DAY, Result};

/// Deletes the unfinished uploads of a cluster that are older than a day.
pub(super) async fn delete(archive: &Archive, cluster: &object_store::path::Path) -> Result<()> {
    let Some(directory) = &archive.directory else {
        return Ok(());
    };
    let folder = directory.root.join(cluster.as_ref());
    let failed = ArchiveError::at(&folder);
    let oldest = before(wall_time(), DAY);
    let deleted = directory.run(move |_| Ok(delete_below(&folder, oldest)));
    deleted.await?.map_err(failed)
}

fn delete_below(folder: &Path, oldest: Timestamp) -> io::Result<()> {
    let visit = |entry: fs::DirEntry| {
        if entry.file_type()?.is_dir() {
            return delete_below(&entry.path(), oldest);
        }
        // An upload writes `NAME#NUMBER`, and then renames that.
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.rsplit_once('#'));
        if number.is_some_and(|(_, number)| number.parse::<u32>().is_ok()) {
            let modified = entry.metadata()?.modified()?.duration_since(UNIX_EPOCH);
            if modified.unwrap_or_default().as_millis() < oldest.0.into() {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    };
    // The uploaders rename and delete files meanwhile.
    let unless_gone = |outcome: io::Result<()>| match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    };
    let entries = fs::read_dir(folder);
    unless_gone(entries.and_then(|mut all| all.try_for_each(|entry| unless_gone(visit(entry?)))))
}

#[test]
fn only_old_unfinished_files_are_deleted() -> io::Result<()> {
    let dir = tempfile::tempdir()?;
    let folder = dir.path().join("1-2");
    fs::create_dir_all(&folder)?;
    for (name, is_old) in [("old", true), ("old#1", true), ("new#1", false)] {
        let file = fs::File::create(folder.join(name))?;
        if is_old {
            file.set_modified(UNIX_EPOCH)?;
        }
    }
    delete_below(dir.path(), before(wall_time(), DAY))?;
    let left = ["old", "old#1", "new#1"].map(|name| folder.join(name).exists());
    assert_eq!(left, [true, false, true]);
    Ok(())
}
