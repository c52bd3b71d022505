//! Counts the writes that are lost or applied twice, by the value that a key holds.

use std::collections::BTreeMap;

use super::ledger::{Cell, Kind};

/// An answer that no correct store could have given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    /// Acknowledged writes that are missing from the value.
    pub(crate) lost: u64,
    /// Writes that took effect more than once, or although they were refused.
    pub(crate) extra: u64,
    /// The expected and the found value, in words.
    pub(crate) text: String,
}

impl Finding {
    /// Returns a wrong answer by which no write is known to be lost or doubled.
    pub(crate) fn wrong_answer(key: &str, text: impl std::fmt::Display) -> Self {
        Self {
            lost: 0,
            extra: 0,
            text: format!("{key}: {text}"),
        }
    }
}

/// Counts the writes that are missing in `found`, and those that are too many. `cell` may not hold that value.
pub(crate) fn judge(cell: &Cell, found: &str) -> Finding {
    let most = cell.doubt.as_deref().unwrap_or(&cell.value);
    let (lost, extra) = match cell.kind {
        Kind::Register => register(&cell.value, found),
        Kind::Counter => counter(&cell.value, most, found),
        Kind::Log => log(&cell.value, most, found),
    };
    let doubt = cell
        .doubt
        .as_ref()
        .map(|doubt| format!(" or {}", quoted(doubt)));
    let text = format!(
        "{} holds {}, not {}{}",
        cell.key,
        quoted(found),
        quoted(&cell.value),
        doubt.unwrap_or_default()
    );
    Finding { lost, extra, text }
}

fn register(value: &str, found: &str) -> (u64, u64) {
    // The last acknowledged write is lost, unless a later one was rejected and applied.
    match number(found) {
        Some(found) if found > number(value).unwrap_or(0) => (0, 1),
        _ => (u64::from(!value.is_empty()), 0),
    }
}

fn counter(value: &str, most: &str, found: &str) -> (u64, u64) {
    let [value, most, found] = [value, most, found].map(|text| number(text).unwrap_or(0));
    (value.saturating_sub(found), found.saturating_sub(most))
}

fn log(value: &str, most: &str, found: &str) -> (u64, u64) {
    let mut seen = BTreeMap::<&str, u64>::new();
    for token in found.split_terminator(';') {
        *seen.entry(token).or_default() += 1;
    }
    let lost = value
        .split_terminator(';')
        .filter(|token| !seen.contains_key(token))
        .count();
    let extra: u64 = seen
        .iter()
        .map(|(token, &times)| {
            times - u64::from(most.split_terminator(';').any(|other| other == *token))
        })
        .sum();
    (lost as u64, extra)
}

fn number(text: &str) -> Option<u64> {
    text.parse().ok()
}

fn quoted(text: &str) -> String {
    const SHOWN: usize = 120;
    match text.char_indices().nth(SHOWN) {
        _ if text.is_empty() => "nothing".to_owned(),
        Some((end, _)) => format!("'{}…' ({} bytes)", &text[..end], text.len()),
        None => format!("'{text}'"),
    }
}
