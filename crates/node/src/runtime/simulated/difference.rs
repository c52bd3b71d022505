//! The first field in which the states of two copies differ, for the report of a failure.

use std::collections::BTreeMap;

use ciborium::Value;
use quorate_core::{Position, StateMachine};

use super::Process;

/// Number of the last commands of a log whose states are kept. Copies notice a difference within
/// a few comparisons.
const COMMANDS_KEPT: usize = 16;
/// Number of the characters of a value that a report shows.
const SHOWN_MAX: usize = 60;

/// The states that each host has had behind one command, as CBOR. `advance` can make them several.
type ByHost = BTreeMap<u64, Vec<Vec<u8>>>;

/// Recent states of all logs, by their names and their last commands.
#[derive(Default)]
pub(super) struct States(BTreeMap<String, BTreeMap<Position, ByHost>>);

/// Keeps the state that a copy is about to compare with the others.
pub fn note_state(machine: &impl StateMachine, log: &str, last_command: Position) {
    // A state from a snapshot does not know its last command.
    let Some(process) = Process::current().filter(|_| last_command != Position::ZERO) else {
        return;
    };
    let Some(state) = machine.state_as_cbor() else {
        return;
    };
    let mut all = process.record.states.borrow_mut();
    let of_log = all.0.entry(log.to_owned()).or_default();
    let by_host = of_log.entry(last_command).or_default();
    let own = by_host.entry(process.id).or_default();
    if !own.contains(&state) {
        own.push(state);
    }
    if of_log.len() > COMMANDS_KEPT {
        of_log.pop_first();
    }
}

impl States {
    /// Describes the earliest known difference between two copies of a log.
    pub(super) fn difference(&self, log: &str) -> Option<String> {
        self.0.get(log)?.iter().find_map(|(position, by_host)| {
            let (one, first) = by_host.first_key_value()?;
            let (other, second) = by_host
                .iter()
                .find(|(_, states)| states.iter().all(|state| !first.contains(state)))?;
            let read = |states: &[Vec<u8>]| ciborium::from_reader(&states.first()?[..]).ok();
            let (path, left, right) = first_difference(&read(first)?, &read(second)?)?;
            Some(format!(
                "behind index {position}, `state{path}` is {left} on host-{one}, and {right} on host-{other}"
            ))
        })
    }
}

/// Returns the path to the first place at which two values differ, and what each has there.
fn first_difference(left: &Value, right: &Value) -> Option<(String, String, String)> {
    if left == right {
        return None;
    }
    let (left_parts, right_parts) = (parts(left), parts(right));
    if left_parts.is_empty() && right_parts.is_empty() {
        return Some((String::new(), show(left), show(right)));
    }
    (0..left_parts.len().max(right_parts.len())).find_map(|place| {
        match (left_parts.get(place), right_parts.get(place)) {
            (Some((step, left)), Some((same, right))) if step == same => {
                let (path, left, right) = first_difference(left, right)?;
                Some((format!("{step}{path}"), left, right))
            }
            (left, right) => {
                let next = |part: Option<&(String, _)>| match part {
                    Some((step, _)) => format!("continued by `{step}`"),
                    None => "at its end".to_owned(),
                };
                Some((String::new(), next(left), next(right)))
            }
        }
    })
}

/// Returns the fields or elements of a value, each with its step of a path.
fn parts(value: &Value) -> Vec<(String, &Value)> {
    let step = |key: &Value| match key.as_text() {
        Some(name) => format!(".{}", name.escape_debug()),
        None => format!("[{}]", show(key)),
    };
    match value {
        Value::Map(fields) => fields.iter().map(|(key, part)| (step(key), part)).collect(),
        Value::Array(all) => {
            let numbered = all.iter().enumerate();
            numbered
                .map(|(index, part)| (format!("[{index}]"), part))
                .collect()
        }
        _ => Vec::new(),
    }
}

fn show(value: &Value) -> String {
    let text = match value {
        Value::Integer(number) => i128::from(*number).to_string(),
        Value::Float(number) => number.to_string(),
        Value::Bool(flag) => flag.to_string(),
        Value::Text(text) => format!("{text:?}"),
        other => format!("{other:?}"),
    };
    text.chars().take(SHOWN_MAX).collect()
}
