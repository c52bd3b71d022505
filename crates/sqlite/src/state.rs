//! The part of the replicated state that is kept out of the user's file.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::SqlError;
use crate::rules::Rules;
use crate::tokens::tokens;

/// Query whose answer is the encoded [`State`]. Under the first rules, it is refused.
pub(crate) const STATE_QUERY: &str = "PRAGMA quorate_state";
/// Query for the number of applied migrations. A program asks that of all its databases when it
/// starts, so it opens no reader.
pub(crate) const VERSION_QUERY: &str = "PRAGMA user_version";

const BYTE_ORDER_MARK: char = '\u{feff}';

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
    /// From the third rules on: [`hash_plain_text`] of each migration for which that differs from
    /// its hash, which is the key.
    #[serde(skip)]
    pub(crate) plain_hashes: BTreeMap<u64, u64>,
    /// From the third rules on: `true` after a transaction, or a whole list of migrations.
    #[serde(skip)]
    pub(crate) is_in_use: bool,
    /// From the fourth rules on: the writes that failed before a list of migrations whose last one
    /// is still to come.
    #[serde(skip)]
    pub(crate) findings_before_list: Option<Vec<String>>,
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
            _ if self.rules >= Rules::Fourth => postcard::to_vec(&(
                self,
                &self.plain_hashes,
                self.is_in_use,
                &self.findings_before_list,
            )),
            _ if self.rules == Rules::Third => {
                postcard::to_vec(&(self, &self.plain_hashes, self.is_in_use))
            }
            Some(bytes) => postcard::to_vec(&(self, bytes)),
            None => postcard::to_vec(self),
        };
        encoded.expect("these types serialize without failing")
    }

    /// Returns what `migrate` needs, in a form that the clients of 0.1.5 can read.
    pub(crate) fn encode_for_clients(&self) -> Vec<u8> {
        let mut shown = self.clone();
        shown.rules = shown.rules.min(Rules::Third);
        shown.encode()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut this, rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        if this.rules >= Rules::Fourth {
            (this.plain_hashes, this.is_in_use, this.findings_before_list) =
                postcard::from_bytes(rest).ok()?;
        } else if this.rules == Rules::Third {
            (this.plain_hashes, this.is_in_use) = postcard::from_bytes(rest).ok()?;
        } else if !rest.is_empty() {
            this.bytes_before_commit = Some(postcard::from_bytes(rest).ok()?);
        }
        Some(this)
    }

    /// Returns the hashes that stand for a program's `migrations` in this database. For a migration
    /// that was applied with an accepted other text, that is the hash of the other text.
    ///
    /// `former` has the numbers and former texts of the migrations that the program has corrected.
    pub(crate) fn hashes_of(&self, migrations: &[&str], former: &[(usize, &str)]) -> Vec<u64> {
        let hash_at = |(index, script): (usize, &&str)| {
            let hash = hash_migration(script);
            let former = former.iter().filter(|(number, _)| *number == index + 1);
            let mut texts = former.map(|(_, text)| text).chain([script]);
            match self.migrations.get(index) {
                Some(&stored) if stored != hash && texts.any(|text| self.is_of(stored, text)) => {
                    stored
                }
                _ => hash,
            }
        };
        migrations.iter().enumerate().map(hash_at).collect()
    }

    /// Returns `true` if `stored` is the hash of `script`, apart from what editors change unasked.
    fn is_of(&self, stored: u64, script: &str) -> bool {
        stored == hash_migration(script)
            || stored == hash_migration(&format!("{BYTE_ORDER_MARK}{script}"))
            || *self.plain_hashes.get(&stored).unwrap_or(&stored) == hash_plain_text(script)
    }

    /// Checks the hashes of a program's migrations against a database that has `applied` some.
    pub(crate) fn check_migrations(&self, list: &[u64], applied: usize) -> Result<(), SqlError> {
        let mut pairs = self.migrations.iter().zip(list);
        if let Some(index) = pairs.position(|(stored, listed)| stored != listed) {
            let other_way = match self.rules {
                Rules::First | Rules::Second => "",
                Rules::Third | Rules::Fourth => {
                    ". To correct it, pass its former text to `migrate_corrected`"
                }
            };
            return Err(SqlError::Refused(format!(
                "migration {} differs from the one that was applied: restore its text, and add \
                 new migrations only at the end{other_way}",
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

/// Returns the hash of a migration without its byte order mark, and without the spaces at the ends
/// of its lines. Spaces within quotes count, because they are data.
pub(crate) fn hash_plain_text(script: &str) -> u64 {
    let script = script.trim_start_matches(BYTE_ORDER_MARK);
    let mut plain = String::new();
    let mut end = 0;
    let spans = tokens(script).map(|token| (token.start, token.text));
    for (start, token) in spans.chain([(script.len(), "")]) {
        for line in script[end..start].split_inclusive('\n') {
            if line.ends_with('\n') {
                plain.extend([line.trim_ascii_end(), "\n"]);
            } else {
                plain.push_str(line);
            }
        }
        plain.push_str(token);
        end = start + token.len();
    }
    hash_migration(&plain)
}
