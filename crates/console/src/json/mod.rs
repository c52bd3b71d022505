//! Values of a program as JSON, in a form that can be read back.
//!
//! | JSON has no form for | so it is |
//! |---|---|
//! | a map with compound keys | a list of pairs |
//! | a float that is not finite, or an integer beyond 64 bits | a text, such as `"inf"` |
//! | `Some(None)` and `Some(())` | `{"Some":null}` |

mod reader;
mod shown;

use std::collections::BTreeSet;
use std::io::{self, Write};

use ciborium::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::reader::Reader;
use self::shown::Shown;
use crate::Result;
use crate::failure::{Failure, SETTINGS};
use crate::output::unwritten;

const SOME: &str = "Some";

/// Writes any value as JSON, and a line end.
pub(crate) fn write_json(
    output: &mut dyn Write,
    value: &impl Serialize,
    is_pretty: bool,
) -> Result {
    let value = Shown::new(value);
    let write = |output: &mut dyn Write| {
        if is_pretty {
            serde_json::to_writer_pretty(output, &value)
        } else {
            serde_json::to_writer(output, &value)
        }
    };
    // A trial first, because half an output could not be taken back.
    write(&mut io::sink())
        .map_err(|error| Failure::refused(format_args!("the value cannot be shown: {error}")))?;
    write(output).map_err(|error| unwritten(error.into()))?;
    output.write_all(b"\n").map_err(unwritten)
}

pub(crate) fn json(value: &impl Serialize, is_pretty: bool) -> Result<String> {
    let mut bytes = Vec::new();
    write_json(&mut bytes, value, is_pretty)?;
    Ok(String::from_utf8(bytes).expect("JSON is text"))
}

/// Reads JSON. A text or the name of a variant needs no quotes, and `()` needs no text.
pub(crate) fn parse<T: Serialize + DeserializeOwned>(what: &str, text: &str) -> Result<T> {
    let invalid = |why| {
        Failure::new(
            SETTINGS,
            format!("{text:?} is no {what} of this log: {why}"),
        )
    };
    // Unlike the tree of `serde_json`, this one keeps the order of keys, and repeated ones.
    let tree = serde_json::from_str::<Value>(if text.is_empty() { "null" } else { text });
    let is_json = !text.is_empty() && (tree.is_ok() || text.starts_with(['{', '[']));
    let as_json = tree.map_err(|error| error.to_string());
    as_json.and_then(|tree| read(&tree)).or_else(|error| {
        read(&text.into()).map_err(|as_word| invalid(if is_json { error } else { as_word }))
    })
}

fn read<T: Serialize + DeserializeOwned>(given: &Value) -> Result<T, String> {
    let value = T::deserialize(Reader(given)).map_err(|error| error.to_string())?;
    // With `flatten` or a tag, serde drops a field without telling the reader.
    let shown = json(&value, false).map_err(|failure| failure.why)?;
    let shown: Value = serde_json::from_str(&shown).map_err(|error| error.to_string())?;
    let kept = filled_keys(&shown, |_| true);
    match filled_keys(given, is_filled).difference(&kept).next() {
        Some(key) => Err(format!("it has no field `{key}`")),
        None => Ok(value),
    }
}

/// Returns `false` for a value that `skip_serializing_if` usually leaves out.
fn is_filled(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Integer(integer) => i128::from(*integer) != 0,
        Value::Text(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Map(entries) => !entries.is_empty(),
        _ => true,
    }
}

/// Returns the keys at any depth whose values `count`, in lower case.
fn filled_keys(tree: &Value, count: fn(&Value) -> bool) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    let mut open = vec![tree];
    while let Some(value) = open.pop() {
        open.extend(value.as_array().into_iter().flatten());
        for (key, value) in value.as_map().into_iter().flatten() {
            keys.extend(
                key.as_text()
                    .filter(|_| count(value))
                    .map(str::to_lowercase),
            );
            open.push(value);
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::IpAddr;

    use bytes::Bytes;
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Command {
        Tick,
        Real(f64, f32),
        Wide(u128, i128),
        Bytes(Bytes),
        Seats(BTreeMap<(u8, IpAddr), BTreeMap<u8, bool>>),
        Order {
            count: u32,
            #[allow(clippy::option_option, reason = "that is how a change clears a value")]
            limit: Option<Option<u64>>,
        },
        Tagged(Tagged),
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Pay { note: Option<String> },
    }

    #[test]
    fn each_value_is_read_as_it_is_shown() {
        for text in [
            r#""Tick""#,
            r#"{"Real":["inf","-inf"]}"#,
            r#"{"Real":[291.90000000000003,0.1]}"#,
            r#"{"Wide":["340282366920938463463374607431768211455",-1]}"#,
            r#"{"Bytes":[0,255]}"#,
            r#"{"Seats":[[[1,"::1"],{"7":true}]]}"#,
            r#"{"Seats":{}}"#,
            r#"{"Order":{"count":1,"limit":null}}"#,
            r#"{"Order":{"count":1,"limit":{"Some":null}}}"#,
            r#"{"Order":{"count":1,"limit":5}}"#,
            r#"{"Tagged":{"type":"Pay","note":"a"}}"#,
        ] {
            let shown = parse::<Command>("command", text).and_then(|value| json(&value, false));
            assert_eq!(shown, Ok(format!("{text}\n")));
        }
        assert_eq!(parse("command", "Tick"), Ok(Command::Tick));
        assert_eq!(parse("command", "17"), Ok("17".to_owned()));
    }

    #[test]
    fn a_mistyped_field_is_named() {
        for (text, part) in [
            (r#"{"Order":{"count":1,"limt":0}}"#, "field `limt`"),
            (r#"{"Order":{"count":1,"count":2}}"#, "field `count`"),
            (r#"{"Tagged":{"type":"Pay","nose":"a"}}"#, "field `nose`"),
            (r#"{"Real":[1,2,3]}"#, "length 3"),
        ] {
            let why = parse::<Command>("command", text).expect_err(text).why;
            assert!(why.contains(part), "{why}");
        }
    }
}
