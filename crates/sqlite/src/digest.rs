//! Running hash of all changes, by which the cluster compares the copies.
//!
//! It has the id of each changed row, the values of the first rows of each statement, and each new
//! schema. SQLite reports no rows of a table `WITHOUT ROWID`, so only their number counts.

use rusqlite::Params;
use rusqlite::types::ValueRef;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::SqlError;
use crate::connection::Connection;

/// Largest number of rows of one statement whose values are read again.
const READ_ROWS_MAX: usize = 256;

/// Hash of the changes so far, with those of the open transaction.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) digest: u64,
    /// Query and id for each changed row whose values are not in the hash yet.
    unread: Vec<(String, i64)>,
}

/// Returns a name as it stands in SQL.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

impl Changes {
    /// Goes back to the hash of the last commit.
    pub(crate) fn begin(&mut self, committed: u64) {
        self.digest = committed;
        self.unread.clear();
    }

    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.digest = xxh3_64_with_seed(bytes, self.digest);
    }

    pub(crate) fn on_row(&mut self, database: &str, table: &str, id: i64) {
        self.add(table.as_bytes());
        self.add(&id.to_le_bytes());
        if self.unread.len() < READ_ROWS_MAX {
            // A temporary view may have the same name.
            self.unread.push((
                format!(
                    "SELECT * FROM {database}.{} WHERE _rowid_ = ?",
                    quoted(table)
                ),
                id,
            ));
        }
    }

    /// Adds the values of the rows that the last statement has changed.
    pub(crate) fn read_rows(&mut self, connection: &Connection) -> Result<(), SqlError> {
        while let Some((query, id)) = self.unread.pop() {
            self.read(connection, &query, [id])?;
        }
        Ok(())
    }

    pub(crate) fn read_schema(&mut self, connection: &Connection) -> Result<(), SqlError> {
        self.read(connection, "SELECT sql FROM sqlite_schema", [])
    }

    fn read(
        &mut self,
        connection: &Connection,
        query: &str,
        params: impl Params,
    ) -> Result<(), SqlError> {
        match self
            .add_result(connection, query, params)
            .map_err(SqlError::of)
        {
            Err(failure @ SqlError::Host(_)) => Err(failure),
            // SQLite has rolled back. Each further statement would be committed by itself.
            Err(failure) if connection.raw.is_autocommit() => Err(failure),
            // The table may be dropped, or a generated column may fail. That is so on all copies.
            _ => Ok(()),
        }
    }

    fn add_result(
        &mut self,
        connection: &Connection,
        query: &str,
        params: impl Params,
    ) -> rusqlite::Result<()> {
        let mut query = connection.raw.prepare_cached(query)?;
        let mut rows = query.query(params)?;
        while let Some(row) = rows.next()? {
            for column in 0..row.as_ref().column_count() {
                match row.get_ref(column)? {
                    ValueRef::Null => self.add(&[0]),
                    ValueRef::Integer(integer) => self.add(&integer.to_le_bytes()),
                    ValueRef::Real(real) => self.add(&real.to_le_bytes()),
                    ValueRef::Text(bytes) | ValueRef::Blob(bytes) => self.add(bytes),
                }
            }
        }
        Ok(())
    }
}
