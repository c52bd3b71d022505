//! Record of commands and their results, against which a test checks later sources of a machine.
//!
//! A record is text. For each command, some lines show it and its results, for people and for
//! messages. A last line has their bytes as a cluster stores them.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::Write;
use core::iter;

use bytes::Bytes;
use ciborium::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::hashed::varies;
use super::{Encoding, TypedStateMachine, hash_of};
use crate::{ApplyContext, Position, SnapshotSource, StateMachine, Timestamp};

/// Log time at index zero. Each entry comes a second after the one before it.
const BEGINNING: Timestamp = Timestamp(1_700_000_000_000);
/// Labels of the values of a typed machine's step.
const LABELS: [&str; 3] = ["command", "reply", "state"];

/// A value of a step.
#[derive(Debug, PartialEq, Eq)]
pub struct Recorded {
    /// The value for people and for messages.
    pub text: String,
    /// The value as a cluster stores it. It must not be empty.
    pub bytes: Vec<u8>,
}

impl Recorded {
    /// Returns the record of `value`, which a cluster stores as `bytes`.
    pub fn new<V: Serialize>(value: &V, bytes: Vec<u8>) -> Self {
        let text = show(value);
        Self { text, bytes }
    }
}

/// A command, and its results.
type Step<const N: usize> = [Recorded; N];

/// Applies those `commands` that `version` knows to `empty`, and compares each step with `record`.
/// Returns the text to append to it, for the commands behind its last one.
///
/// # Errors
/// The first difference, in words.
pub fn check_record<T: TypedStateMachine>(
    record: &str,
    empty: &T,
    version: u16,
    commands: &[T::Command],
) -> Result<String, String> {
    let known = commands.iter().filter(|one| T::version_of(one) <= version);
    let mut machine = empty.clone();
    if machine.version_in_force() < version {
        machine.apply_switch(context(1), version);
    }
    let run = |at, command: &T::Command| run(&mut machine, at, command);
    check_steps(record, LABELS, known, run, compare_steps::<T>)
}

/// Does the same for any kind of machine. `run` gives the values with these `labels`, and `compare`
/// gets the recorded ones first.
///
/// # Errors
/// The first difference, in words.
pub fn check_steps<'a, C: Serialize + 'a, const N: usize>(
    record: &str,
    labels: [&str; N],
    commands: impl Iterator<Item = &'a C> + Clone,
    mut run: impl FnMut(ApplyContext, &C) -> Result<Step<N>, String>,
    compare: impl Fn(&Step<N>, &Step<N>) -> Result<(), String>,
) -> Result<String, String> {
    let recorded = parse(record, labels);
    let recorded = recorded.ok_or("the file is damaged: take it from version control")?;
    let listed = commands.clone().count();
    if listed < recorded.len() {
        let count = recorded.len();
        return Err(format!(
            "the file has {count} commands, and the test lists only {listed}"
        ));
    }
    let mut additions = String::new();
    for (index, command) in commands.enumerate() {
        let named = |why| format!("command {}, {}: {why}", index + 1, show(command));
        let step = run(context(index as u64 + 2), command).map_err(named)?;
        match recorded.get(index) {
            Some(former) => compare(former, &step).map_err(named)?,
            None => append(labels, &step, &mut additions),
        }
    }
    Ok(additions)
}

const fn context(index: u64) -> ApplyContext {
    ApplyContext {
        position: Position(index),
        time: Timestamp(BEGINNING.0 + 1000 * index),
    }
}

/// Applies a command as a member does.
fn run<T: TypedStateMachine>(
    machine: &mut T,
    at: ApplyContext,
    command: &T::Command,
) -> Result<Step<3>, String> {
    let mut bytes: [Vec<u8>; 3] = Default::default();
    let [of_command, of_reply, of_state] = &mut bytes;
    let written = T::ENCODING.write_hashed(command, of_command);
    written.map_err(|error| error.to_string())?;
    StateMachine::advance(machine, at.time);
    let reply = StateMachine::apply(machine, at, of_command);
    Encoding::write_hashed_in_any(&reply, of_reply).map_err(|error| error.to_string())?;
    let mut snapshot = machine.snapshot();
    snapshot.add_hash();
    snapshot.prepare().map_err(|error| error.to_string())?;
    of_state.extend(iter::from_fn(|| snapshot.next_chunk(usize::MAX)).flatten());
    let [of_command, of_reply, of_state] = bytes;
    Ok([
        Recorded::new(command, of_command),
        Recorded::new(&reply, of_reply),
        Recorded::new(&*machine, of_state),
    ])
}

fn compare_steps<T: TypedStateMachine>(former: &Step<3>, present: &Step<3>) -> Result<(), String> {
    fn decode<V: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<V, String> {
        Encoding::decode(bytes).map_err(|error| error.to_string())
    }
    let restore = |bytes: &[u8]| {
        let mut chunks = iter::once(Bytes::copy_from_slice(bytes));
        T::restore(&mut chunks).map_err(|why| String::from(why.0))
    };
    compare_recorded(LABELS[0], &former[0], &present[0], decode::<T::Command>)?;
    compare_recorded(LABELS[1], &former[1], &present[1], decode::<T::Reply>)?;
    compare_recorded(LABELS[2], &former[2], &present[2], restore)
}

/// Compares two values as this program reads them. Their bytes may rightly differ, for example by
/// the encoding, by a command's new field in CBOR, or by the order of a hash table.
///
/// # Errors
/// The difference, in words.
pub fn compare_recorded<V: Serialize>(
    label: &str,
    former: &Recorded,
    present: &Recorded,
    read: impl Fn(&[u8]) -> Result<V, String>,
) -> Result<(), String> {
    let was = &former.text;
    let old = read(&former.bytes)
        .map_err(|why| format!("this program cannot read the recorded {label} {was}: {why}"))?;
    // The hash ignores the order of a list, and the text does not tell `Some(None)` from `None`.
    let views: [fn(&V) -> String; 2] = [show, |value| hash_of(value).to_string()];
    let differs = |view: fn(&V) -> String| {
        let new = || read(&present.bytes).map(|value| view(&value));
        new() != Ok(view(&old)) && !varies(present.bytes.len(), new)
    };
    if !views.into_iter().any(differs) {
        return Ok(());
    }
    let (read_as, is) = (show(&old), &present.text);
    Err(if read_as == *was {
        format!("the {label} was {was}, and is now {is}")
    } else {
        format!("the {label} was {was}, which this program reads as {read_as}, and is now {is}")
    })
}

fn append<const N: usize>(labels: [&str; N], step: &Step<N>, record: &mut String) {
    // Writing to a string does not fail.
    for (label, value) in labels.iter().zip(step) {
        let _ = write!(record, "\n{label:7} {}", value.text);
    }
    record.push_str("\nbytes  ");
    for value in step {
        record.push(' ');
        for byte in &value.bytes {
            let _ = write!(record, "{byte:02x}");
        }
    }
    record.push('\n');
}

fn parse<const N: usize>(record: &str, labels: [&str; N]) -> Option<Vec<Step<N>>> {
    let is_content = |line: &&str| !line.trim().is_empty() && !line.starts_with('#');
    let lines: Vec<_> = record.lines().filter(is_content).collect();
    let parse_step = |lines: &[&str]| {
        let mut all_bytes = lines.get(N)?.strip_prefix("bytes")?.split_whitespace();
        let values = lines.iter().zip(labels).map(|(line, label)| {
            Some(Recorded {
                text: line.strip_prefix(label)?.trim().into(),
                bytes: from_hex(all_bytes.next()?)?,
            })
        });
        values.collect::<Option<Vec<_>>>()?.try_into().ok()
    };
    lines.chunks(N + 1).map(parse_step).collect()
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let byte = |place| u8::from_str_radix(digits.get(place..place + 2)?, 16).ok();
    (0..digits.len()).step_by(2).map(byte).collect()
}

/// Returns a value as one line that looks like JSON, with sorted keys of any type.
fn show<V: Serialize>(value: &V) -> String {
    Value::serialized(value).map_or_else(|error| format!("<{error}>"), |value| text_of(&value))
}

fn text_of(value: &Value) -> String {
    match value {
        Value::Integer(number) => i128::from(*number).to_string(),
        Value::Float(number) => format!("{number:?}"),
        Value::Bool(value) => value.to_string(),
        Value::Text(text) => format!("{text:?}"),
        Value::Bytes(bytes) => format!("b\"{}\"", bytes.escape_ascii()),
        Value::Tag(tag, value) => format!("{tag}({})", text_of(value)),
        Value::Array(values) => {
            let texts: Vec<_> = values.iter().map(text_of).collect();
            format!("[{}]", texts.join(", "))
        }
        Value::Map(entries) => {
            let entry = |(key, value): &(Value, Value)| [text_of(key), text_of(value)].join(": ");
            let mut texts: Vec<_> = entries.iter().map(entry).collect();
            texts.sort();
            format!("{{{}}}", texts.join(", "))
        }
        _ => "null".into(),
    }
}

#[cfg(test)]
mod tests;
