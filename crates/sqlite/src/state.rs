//! The part of the replicated state that is kept out of the user's file.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::SqlError;
use crate::rules::Rules;

/// Query whose answer is the encoded [`State`]. Under the first rules, it is refused.
pub(crate) const STATE_QUERY: &str = "PRAGMA quorate_state";
/// Query for the number of applied migrations. A program asks that of all its databases when it
/// starts, so it opens no reader.
pub(crate) const VERSION_QUERY: &str = "PRAGMA user_version";

/// Snapshots and closed folders store it as [`Self::encode`] gives it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct State {
    /// Hash of all committed changes.
    pub(crate) digest: u64,
    pub(crate) rules: Rules,
    /// Hashes of the first migrations. `PRAGMA user_version` may count further ones.
    pub(crate) migrations: Vec<u64>,
    /// `true` if `user_version` comes from an imported file, where it may mean anything.
    pub(crate) has_foreign_version: bool,
    /// `true` while a `CHECK` from the first rules reads the clock. SQLite's built-in date functions
    /// would fail each write to its table.
    pub(crate) keeps_replaced_dates: bool,
    /// Before the third rules, for a file that `COMMIT` shrinks: its size just before the last
    /// `COMMIT`, on which the limits of the next command depend. Version 0.1.4 does not store it.
    #[serde(skip)]
    pub(crate) bytes_before_commit: Option<u64>,
}

impl State {
    /// Returns the state under the first rules, which have only a digest.
    pub(crate) fn of_digest(digest: u64) -> Self {
        Self {
            digest,
            ..Self::default()
        }
    }

    /// Returns the fields that 0.1.4 knows, and behind them later ones, which 0.1.4 ignores.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let encoded = match self.bytes_before_commit {
            Some(bytes) => postcard::to_allocvec(&(self, bytes)),
            None => postcard::to_allocvec(self),
        };
        encoded.expect("these types serialize without failing")
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut this, rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        if !rest.is_empty() {
            this.bytes_before_commit = Some(postcard::from_bytes(rest).ok()?);
        }
        Some(this)
    }

    /// Checks the hashes of a program's migrations against a database that has `applied` some.
    pub(crate) fn check_migrations(&self, list: &[u64], applied: usize) -> Result<(), SqlError> {
        let mut pairs = self.migrations.iter().zip(list);
        if let Some(index) = pairs.position(|(stored, listed)| stored != listed) {
            return Err(SqlError::Refused(format!(
                "migration {} differs from the one that was applied: restore its text, and add \
                 new migrations only at the end",
                index + 1
            )));
        }
        if self.has_foreign_version && applied > list.len() {
            return Err(SqlError::Refused(format!(
                "the imported file has the `user_version` {applied}, but the list has only {} \
                 migrations: import it with `import_migrated`",
                list.len()
            )));
        }
        Ok(())
    }
}

/// Returns the hash of a migration. A checkout on Windows has other line ends, and the same hash.
pub(crate) fn hash_migration(script: &str) -> u64 {
    xxh3_64(script.trim_ascii().replace("\r\n", "\n").as_bytes())
}
