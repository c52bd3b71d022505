//! Names of logs, keys, and ids.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::ObjectError;

/// Length of the longest key of an object, in bytes.
const KEY_BYTES_MAX: usize = 1024;
/// Length of the longest name of a collection or an effect.
const NAME_BYTES_MAX: usize = 64;

/// Id of something that a command has sent. Within one log, it never repeats.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Id {
    /// Log index of the command. Indexes also rise over a restore, which a counter would not.
    pub(crate) index: u64,
    /// Number of the things that the command has sent before.
    pub(crate) part: u32,
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.part)
    }
}

impl FromStr for Id {
    type Err = ObjectError;

    fn from_str(text: &str) -> Result<Self, ObjectError> {
        let parse = || {
            let (index, part) = text.split_once('.')?;
            Some(Self {
                index: index.parse().ok()?,
                part: part.parse().ok()?,
            })
        };
        parse().ok_or_else(|| ObjectError::Invalid(format!("{text:?} is no id, such as 4711.0")))
    }
}

/// One of the logs of a collection. Its name has their number, so that a program with another
/// number cannot look for a key in the wrong log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogName<'a> {
    pub(crate) collection: &'a str,
    /// Its place among the logs, from zero.
    pub(crate) place: u16,
    pub(crate) logs: u16,
}

impl<'a> LogName<'a> {
    pub(crate) fn of_key(collection: &'a str, logs: u16, key: &str) -> Self {
        Self {
            collection,
            place: (hash_of_key(key) % u64::from(logs)) as u16,
            logs,
        }
    }

    pub(crate) fn parse(name: &'a str) -> Option<Self> {
        let (collection, numbers) = name.rsplit_once('.')?;
        let (number, logs) = numbers.split_once("of")?;
        let logs = logs.parse().ok()?;
        let place = number.parse::<u16>().ok()?.checked_sub(1)?;
        (place < logs).then_some(Self {
            collection,
            place,
            logs,
        })
    }
}

impl fmt::Display for LogName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}of{}", self.collection, self.place + 1, self.logs)
    }
}

pub(crate) fn collection_of(log: &str) -> &str {
    log.rsplit_once('.')
        .map_or(log, |(collection, _)| collection)
}

/// Returns the hash that chooses the log of a key. No release may change it.
pub(crate) fn hash_of_key(key: &str) -> u64 {
    xxh3_64(key.as_bytes())
}

pub(crate) fn check_key(key: &str) -> Result<(), String> {
    if (1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Ok(());
    }
    Err(format!(
        "a key needs 1 to {KEY_BYTES_MAX} bytes, and this one has {}",
        key.len()
    ))
}

/// Checks the name of a collection or an effect. It is part of URLs, and of the names of logs.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain) {
        return Ok(());
    }
    Err(format!(
        "{name:?} is no `NAME`: use 1 to {NAME_BYTES_MAX} letters, digits, `-` and `_`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored objects lie in these logs.
    #[test]
    fn keys_keep_their_logs() {
        let log = |key| LogName::of_key("wallets", 8, key).to_string();
        let logs = ["acme", "ada", "a/b", "खाता"].map(log);
        assert_eq!(
            logs.join(" "),
            "wallets.2of8 wallets.8of8 wallets.5of8 wallets.6of8"
        );
    }

    #[test]
    fn names_and_ids_are_read_as_they_are_written() {
        let name = LogName::of_key("a-b", 256, "key");
        assert_eq!(LogName::parse(&name.to_string()), Some(name));
        for other in ["wallets", "wallets.0of8", "wallets.9of8", "wallets.1"] {
            assert_eq!(LogName::parse(other), None, "{other}");
        }
        let id = Id { index: 7, part: 2 };
        assert_eq!(id.to_string().parse().ok(), Some(id));
        assert!("7".parse::<Id>().is_err());
    }
}
