//! Commands to one member, and its `QUORATE STATUS`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_load::{Answer, Connection};

/// A running member answers within this time.
const TIMEOUT: Duration = Duration::from_millis(500);

/// An error that a member answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal(String);

impl Refusal {
    /// Returns the word by which programs know the error.
    pub(crate) fn code(&self) -> &str {
        self.0.split(' ').next().unwrap_or_default()
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

/// The fields of `QUORATE STATUS`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    fields: BTreeMap<String, String>,
}

impl Status {
    /// Asks the member whose clients' address is `address`.
    pub(crate) async fn of(address: &str) -> Result<Self> {
        Self::parse(&ask(address, &["QUORATE", "STATUS"]).await?)
    }

    /// Asks that host about its member of a shard's log.
    pub(crate) async fn of_shard(address: &str, shard: &str) -> Result<Self> {
        Self::parse(&ask(address, &["QUORATE", "SHARD", shard, "STATUS"]).await?)
    }

    pub(super) fn parse(answer: &Answer) -> Result<Self> {
        let fields = match answer {
            Answer::Array(_) => pairs(answer).into_iter().collect(),
            Answer::Value(_) => text(answer)
                .lines()
                .filter_map(|line| line.split_once(':'))
                .map(|(name, value)| (name.to_owned(), value.trim().to_owned()))
                .collect(),
            other => bail!("QUORATE STATUS answered {other:?}"),
        };
        Ok(Self { fields })
    }

    /// Returns a field as the member printed it, or an empty text if it has no such field.
    pub(crate) fn get(&self, field: &str) -> &str {
        self.fields.get(field).map_or("", String::as_str)
    }

    /// Returns a field that is a number.
    pub(crate) fn number(&self, field: &str) -> Option<u64> {
        self.get(field).parse().ok()
    }

    /// Returns `true` while the member's state differs from that of the majority.
    pub(crate) fn state_differs(&self) -> bool {
        self.get("state_differs").starts_with("since")
    }

    /// Returns `true` while the member has no vote, because it lost data.
    pub(crate) fn is_returning(&self) -> bool {
        self.get("returning") == "yes"
    }

    /// Returns `true` if the member believes that it leads.
    pub(crate) fn leads(&self) -> bool {
        self.get("role") == "leader"
    }

    /// Returns `true` if the member's configuration is known to be committed, and no change is in flight.
    pub(crate) fn is_settled(&self) -> bool {
        let configured = self.number("configured");
        self.get("joint") == "no" && configured.is_some() && configured <= self.number("commit")
    }

    /// Returns `true` if member `id` has a vote.
    pub(crate) fn has_voter(&self, id: u16) -> bool {
        self.voters().contains(&id)
    }

    /// Returns `true` if `id` is a member, with a vote or without.
    pub(crate) fn has_member(&self, id: u16) -> bool {
        self.has_voter(id) || self.ids("learners").contains(&id)
    }

    pub(crate) fn voters(&self) -> Vec<u16> {
        self.ids("members")
    }

    pub(super) fn ids(&self, field: &str) -> Vec<u16> {
        let ids = self.get(field).split(',');
        ids.filter_map(|id| id.parse().ok()).collect()
    }

    /// Returns the round of the member's epoch. If several members believe that they lead, the one with the highest is right.
    pub(crate) fn round(&self) -> u64 {
        let mut digits = self.get("epoch").split(|c: char| !c.is_ascii_digit());
        digits.find_map(|digits| digits.parse().ok()).unwrap_or(0)
    }
}

/// Sends one command to the member at `address`, over a connection of its own. An answer that is an error is a [`Refusal`].
pub(crate) async fn ask(address: &str, words: &[&str]) -> Result<Answer> {
    ask_within(address, words, TIMEOUT).await
}

/// Does the same as [`ask`], with a longer time limit.
pub(crate) async fn ask_within(address: &str, words: &[&str], limit: Duration) -> Result<Answer> {
    let connection = Connection::open(address, limit).await;
    let mut connection = connection.with_context(|| format!("cannot connect to {address}"))?;
    let answer = connection.ask(words).await;
    match answer.with_context(|| format!("{address} did not answer"))? {
        Answer::Error(error) => {
            let refusal = Refusal(String::from_utf8_lossy(&error).into_owned());
            Err(refusal).with_context(|| format!("{address} answered an error"))
        }
        answer => Ok(answer),
    }
}

/// Returns the names and values of a map, which RESP2 sends as an array.
pub(crate) fn pairs(answer: &Answer) -> Vec<(String, String)> {
    let Answer::Array(items) = answer else {
        return Vec::new();
    };
    let pairs = items.as_chunks().0.iter();
    pairs
        .map(|[name, value]| (text(name), text(value)))
        .collect()
}

/// Returns an answer as people read it.
pub(crate) fn text(answer: &Answer) -> String {
    match answer {
        Answer::Text(bytes) | Answer::Value(bytes) | Answer::Error(bytes) => {
            String::from_utf8_lossy(bytes).into_owned()
        }
        Answer::Number(number) => number.to_string(),
        Answer::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        Answer::Nothing => String::new(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

    #[test]
    fn the_fields_are_read_from_an_array_or_lines() {
        let words = ["role", "leader", "applied", "7"];
        let array = words.map(|word| Answer::Value(word.into())).to_vec();
        let lines = "# quorate\r\nrole:leader\r\napplied:7\r\n";
        for answer in [Answer::Array(array), Answer::Value(lines.into())] {
            let status = Status::parse(&answer).unwrap();
            assert!(status.leads());
            assert_eq!(status.number("applied"), Some(7));
            assert_eq!(status.get("digest"), "");
        }
    }

    #[test]
    fn a_refusal_is_known_by_its_first_word() {
        let refusal = Refusal("NOTLEADER member 2 leads".to_owned());
        assert_eq!(refusal.code(), "NOTLEADER");
    }
}
