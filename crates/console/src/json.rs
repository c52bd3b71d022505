//! Values of a program as JSON, in the same form as over HTTP.

use std::io::{self, Write};

use quorate_http::json::{read_word, shown};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Result;
use crate::failure::{Failure, SETTINGS};
use crate::output::unwritten;

/// Writes any value as JSON, and a line end.
pub(crate) fn write_json(
    output: &mut dyn Write,
    value: &impl Serialize,
    is_pretty: bool,
) -> Result {
    let value = shown(value);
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
    read_word(text).map_err(|why| {
        Failure::new(
            SETTINGS,
            format!("{text:?} is no {what} of this log: {why}"),
        )
    })
}
