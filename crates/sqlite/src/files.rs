//! Conversions between backups of logs and plain SQLite files.

use std::error::Error;
use std::io;
use std::path::Path;

use quorate::Cluster;
use rusqlite::{Connection, OpenFlags, OptionalExtension};
use tempfile::NamedTempFile;

use crate::checksums::DatabaseChecksums;
use crate::digest::quoted;
use crate::machine::DATABASE;
use crate::rules::Rules;
use crate::snapshot::{copy_pages, write_pages};
use crate::state::{State, hash_migration};
use crate::writer::Writer;
use crate::{Sqlite, portability, rules, schema};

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
/// The message lists the tables, views and triggers that would fail later. For times with a `T`
/// before the hour, which do not compare with bound times, it has the `UPDATE` that converts them.
pub fn import(file: impl AsRef<Path>, kind: &str, backup: impl AsRef<Path>) -> io::Result<()> {
    import_with(file, kind, backup, ImportOptions::default())
}

/// [Imports](import) a file that has had exactly these `migrations`, by whatever tool.
/// [`migrate`](crate::Database::migrate) then runs only those behind them. Their number replaces the
/// `user_version` in the backup.
///
/// # Errors
/// As [`import`].
pub fn import_migrated(
    file: impl AsRef<Path>,
    kind: &str,
    backup: impl AsRef<Path>,
    migrations: &[&str],
) -> io::Result<()> {
    let options = ImportOptions {
        migrations: Some(migrations),
        ..ImportOptions::default()
    };
    import_with(file, kind, backup, options)
}

/// Settings of [`import_with`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ImportOptions<'a> {
    /// The migrations that the file has had, as for [`import_migrated`].
    pub migrations: Option<&'a [&'a str]>,
    /// `true` to accept times with a `T`, for a program that binds its times as such texts.
    pub keeps_times: bool,
}

/// [Imports](import) a file with these settings.
///
/// # Errors
/// As [`import`].
pub fn import_with(
    file: impl AsRef<Path>,
    kind: &str,
    backup: impl AsRef<Path>,
    options: ImportOptions<'_>,
) -> io::Result<()> {
    let backup = backup.as_ref();
    #[cfg_attr(not(unix), expect(unused_mut))]
    let mut builder = tempfile::Builder::new();
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    let folder = builder.tempdir_in(folder_of(backup))?;
    let source = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY);
    let copy = folder.path().join(DATABASE);
    copy_pages(
        &source.map_err(io::Error::other)?,
        &mut Connection::open(&copy).map_err(io::Error::other)?,
    )?;
    let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
    let findings = Connection::open(&copy).and_then(|plain| portability::oversized_rows(&plain));
    refuse_any(&findings.map_err(|why| invalid(why.into()))?).map_err(invalid)?;
    // The restored log switches to the latest rules itself.
    let state = State {
        rules: Rules::Second,
        ..State::default()
    };
    let mut machine = Sqlite::in_folder(folder.path(), state, DatabaseChecksums::of_file(&copy)?)?;
    machine.writer.assume_freed(0);
    let stack = machine.writer.schema_stack;
    stack
        .run(|| adopt(&mut machine.writer, options))
        .map_err(invalid)?;
    Cluster::backup_machine(&machine, kind, backup).map_err(io::Error::other)
}

pub(crate) fn folder_of(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

fn refuse_any(findings: &[String]) -> Result<(), Box<dyn Error + Send + Sync>> {
    if findings.is_empty() {
        return Ok(());
    }
    Err(format!("change these before the import: {}", findings.join("; ")).into())
}

/// Checks an imported database, and sets the state with which its log begins.
fn adopt(
    writer: &mut Writer,
    options: ImportOptions<'_>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let migrations = options.migrations;
    if schema::checks_clock(&writer.connection)? {
        writer.state.keeps_replaced_dates = true;
        writer.reconnect()?;
    }
    if let Some(migrations) = migrations {
        writer.set("user_version", i32::try_from(migrations.len())?)?;
        writer.state.migrations = migrations.iter().copied().map(hash_migration).collect();
    }
    refuse_any(&portability::findings(&writer.connection)?)?;
    check(writer)?;
    if !options.keeps_times {
        check_times(writer)?;
    }
    if writer.connection.own("PRAGMA user_version")? > 0 {
        writer.state.has_foreign_version = migrations.is_none();
    }
    Ok(())
}

fn check_times(writer: &Writer) -> Result<(), Box<dyn Error + Send + Sync>> {
    let updates = portability::updates_of_times(&writer.connection)?;
    if updates.is_empty() {
        return Ok(());
    }
    Err(format!(
        "its times have a `T` where a bound time has a space, so they would compare wrongly. If \
         your program binds such texts itself, set `ImportOptions::keeps_times`. Otherwise, run \
         this on the file first:\n{}",
        updates.join("\n")
    )
    .into())
}

/// Checks that a database has nothing that a write could not have put there.
fn check(writer: &Writer) -> Result<(), Box<dyn Error + Send + Sync>> {
    let database = &writer.connection.raw;
    let verdict: String = database.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0))?;
    if verdict.contains(" index ") {
        return Err(format!(
            "the database is damaged, or has an index on a mathematical function, whose last \
             digit may differ here. Drop that index, and create it after the import: {verdict}"
        )
        .into());
    } else if verdict != "ok" {
        return Err(format!("the database is damaged: {verdict}").into());
    }
    writer.check_foreign_keys()?;
    if writer.connection.own("PRAGMA user_version")? < 0 {
        return Err("its `user_version` is negative: import it with `import_migrated`".into());
    }
    let mut tables = database.prepare(
        "SELECT name, type, wr FROM pragma_table_list WHERE schema = 'main' AND type != 'view'",
    )?;
    for table in tables.query_map([], |row| <(String, String, bool)>::try_from(row))? {
        let (name, kind, is_without_rowid) = table?;
        // The rows of a virtual table are in ordinary tables.
        if is_without_rowid || kind == "virtual" {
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
