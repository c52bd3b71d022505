//! Relative paths in a file of settings. They count from the folder of that file, so that a host has
//! the same directory from wherever it is started.

use std::any::TypeId;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use clap::parser::ValueSource;
use quorate::node::path_in_settings;
use toml::{Table, Value};

/// Completes the paths among the settings of a `file`, unless a flag or a variable overrides them.
pub(crate) fn anchor(
    settings: &mut Table,
    file: &Path,
    command: &clap::Command,
    matches: &ArgMatches,
) -> Result<(), String> {
    for (key, value) in settings {
        let mut flags = command.get_arguments();
        let flag = flags.find(|flag| flag.get_long() == Some(key));
        let source = flag.and_then(|flag| matches.value_source(flag.get_id().as_str()));
        if source.is_some_and(|source| source != ValueSource::DefaultValue) {
            continue;
        }
        let is_path =
            flag.is_some_and(|flag| flag.get_value_parser().type_id() == TypeId::of::<PathBuf>());
        let values = match value {
            Value::Array(values) => &mut values[..],
            value => std::slice::from_mut(value),
        };
        for value in values {
            // A colon shows a URL, or a mistyped one.
            if let Value::String(text) = value
                && (is_path || (key == "archive" && !text.contains(':')))
            {
                crate::store::check_path(text).map_err(|why| format!("{key}: {why}"))?;
                let path = path_in_settings(file, text.as_ref());
                let path = path.map_err(|why| format!("{key}: {why}"))?;
                *text = (path.into_os_string().into_string())
                    .map_err(|_| format!("{key}: the folder of this file has no name in UTF-8"))?;
            }
        }
    }
    Ok(())
}
