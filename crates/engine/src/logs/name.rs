//! Names of logs.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// Name of a log: 1 to 64 of the characters `a-z`, `0-9`, `-` and `_`, the first of them a letter or a digit.
///
/// It becomes part of file names, and some file systems ignore case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogName(Arc<str>);

/// Error for a text that is no [`LogName`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is no name of a log: it has 1 to 64 of the characters a-z, 0-9, - and _, and begins with a letter or a digit"
)]
pub struct InvalidName(String);

impl LogName {
    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns a name that no log can have.
    pub(super) fn of_nobody() -> Self {
        Self("_".into())
    }

    /// Appends the length and the characters.
    pub(super) fn write(&self, bytes: &mut Vec<u8>) {
        bytes.push(self.0.len() as u8);
        bytes.extend(self.0.as_bytes());
    }
}

/// Takes a name that [`LogName::write`] has written from the front of `bytes`.
pub(super) fn take_name<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let length = *bytes.split_off_first()?;
    str::from_utf8(bytes.split_off(..usize::from(length))?).ok()
}

/// Takes a little-endian number from the front of `bytes`.
pub(super) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?))
}

impl FromStr for LogName {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        let is_plain = |one: char| one.is_ascii_lowercase() || one.is_ascii_digit();
        let is_valid = text.len() <= 64
            && text.starts_with(is_plain)
            && text.chars().all(|one| is_plain(one) || "-_".contains(one));
        if !is_valid {
            return Err(InvalidName(text.chars().take(80).collect()));
        }
        Ok(Self(text.into()))
    }
}

impl Borrow<str> for LogName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for LogName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_leave_the_directory_or_pass_for_another() {
        for name in ["a", "7", "orders-2_b", &"x".repeat(64)] {
            assert_eq!(
                name.parse::<LogName>().map(|it| it.to_string()).as_deref(),
                Ok(name)
            );
        }
        for name in [
            "",
            "_shared",
            "-a",
            "a.b",
            "../a",
            "A",
            "ä",
            "a b",
            &"x".repeat(65),
        ] {
            assert!(name.parse::<LogName>().is_err(), "{name}");
        }
    }
}
