//! The command `secret`.

use std::path::Path;

use quorate::Secret;
use serde_json::Value;

use crate::Result;
use crate::failure::{FILE, Failure, SETTINGS};
use crate::output::Terminal;

/// Prints a new secret. Given the file of one, it prints its key for `clients`, or its `token`.
pub(crate) fn print(
    clients: Option<&Path>,
    token: Option<&Path>,
    is_json: bool,
    terminal: &mut Terminal,
) -> Result {
    let mut line = match (clients, token) {
        (Some(file), _) => open(file)?.client_key(),
        (_, Some(file)) => open(file)?.http_tokens().swap_remove(0),
        _ => Secret::generate(),
    };
    if is_json {
        line = Value::String(line).to_string();
    }
    Secret::protect_output().map_err(|error| {
        let why = format!("cannot keep other users from reading the output: {error}");
        Failure::new(FILE, why)
    })?;
    terminal.print(&format!("{line}\n"))
}

pub(crate) fn open(file: &Path) -> Result<Secret> {
    Secret::open(file).map_err(|error| {
        let why = format!(
            "cannot use the secret in {error}\nAll hosts need the same file. For a new cluster, \
             the command `secret` prints one."
        );
        Failure::new(SETTINGS, why)
    })
}
