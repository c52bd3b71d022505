//! Conversions between backups of logs and plain SQLite files.

use std::error::Error;
use std::io;
use std::path::Path;

use quorate::Cluster;
use rusqlite::{Connection, OpenFlags, OptionalExtension};
use tempfile::{NamedTempFile, TempDir};

use crate::checksums::DatabaseChecksums;
use crate::connection::with_stack_for;
use crate::digest::quoted;
use crate::machine::DATABASE;
use crate::snapshot::{copy_pages, write_pages};
use crate::writer::Writer;
use crate::{Sqlite, rules};

/// Writes the database in a [backup](Cluster::backup) as a plain SQLite `file`, which must not exist
/// yet. `kind` is the name under which the hosts know [`Sqlite`]. It blocks on the disk.
///
/// # Errors
/// Those of the file system, and `InvalidData` if the backup is damaged or of another kind.
pub fn export(backup: impl AsRef<Path>, kind: &str, file: impl AsRef<Path>) -> io::Result<()> {
    let new = NamedTempFile::new_in(folder_of(file.as_ref()))?;
    Cluster::read_backup(backup.as_ref(), kind, |chunks| {
        write_pages(chunks, new.as_file())
    })?;
    let plain = Connection::open(new.path())
        .and_then(|new| new.pragma_update(None, "journal_mode", "DELETE"));
    plain.map_err(io::Error::other)?;
    new.as_file().sync_all()?;
    // SQLite would apply the journal of a former database to the new one.
    new.persist_noclobber(file)?;
    Ok(())
}

/// Writes a `backup` of a plain SQLite `file`, from which [`Cluster::restore`] creates a log. `kind`
/// is as for [`export`]. It blocks on the disk.
///
/// # Errors
/// Those of the file system, and `InvalidData` if the database is damaged or cannot be replicated.
pub fn import(file: impl AsRef<Path>, kind: &str, backup: impl AsRef<Path>) -> io::Result<()> {
    let folder = TempDir::new_in(folder_of(backup.as_ref()))?;
    let source = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY);
    let copy = folder.path().join(DATABASE);
    copy_pages(
        &source.map_err(io::Error::other)?,
        &mut Connection::open(&copy).map_err(io::Error::other)?,
    )?;
    let machine = Sqlite::in_folder(folder.path(), 0, DatabaseChecksums::of_file(&copy)?)?;
    with_stack_for(machine.writer.nested_bytes, || check(&machine.writer))
        .map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
    Cluster::backup_machine(&machine, kind, backup.as_ref()).map_err(io::Error::other)
}

pub(crate) fn folder_of(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

/// Checks that a database has nothing that a write could not have put there.
fn check(writer: &Writer) -> Result<(), Box<dyn Error + Send + Sync>> {
    let database = &writer.connection.raw;
    let verdict: String = database.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0))?;
    if verdict != "ok" {
        return Err(format!("the database is damaged: {verdict}").into());
    }
    writer.check_foreign_keys()?;
    if writer.connection.own("PRAGMA user_version")? < 0 {
        return Err(
            "set `PRAGMA user_version` to the number of migrations that are applied".into(),
        );
    }
    let mut tables = database.prepare(
        "SELECT name, type, wr FROM pragma_table_list WHERE schema = 'main' AND type != 'view'",
    )?;
    for table in tables.query_map([], |row| <(String, String, bool)>::try_from(row))? {
        let (name, kind, is_without_rowid) = table?;
        if kind != "table" {
            return Err(format!("table {name:?}: {}", rules::VIRTUAL_TABLES).into());
        }
        if is_without_rowid {
            continue;
        }
        // A column may have taken any of the names of the row id.
        let unused = "SELECT column1 FROM (VALUES ('rowid'), ('_rowid_'), ('oid')) EXCEPT SELECT lower(name) FROM pragma_table_xinfo(?)";
        let id = database
            .query_row(unused, [&name], |row| row.get::<_, String>(0))
            .optional()?;
        let id = id.ok_or_else(|| format!("table {name:?}: rename its column `_rowid_`"))?;
        let largest = format!("SELECT 1 FROM {} WHERE {id} > ?", quoted(&name));
        if database
            .prepare(&largest)?
            .exists([rules::row_id_max(&name)])?
        {
            return Err(format!("table {name:?}: {}", rules::LARGEST_ROW_ID).into());
        }
    }
    Ok(())
}
