//! The command `secret`.

use std::path::Path;

use quorate::Secret;
use serde_json::Value;

use crate::Result;
use crate::failure::{FILE, Failure, SETTINGS};
use crate::output::Terminal;

/// Prints a new secret, or the key for the clients of the one in the file `clients`.
pub(crate) fn print(clients: Option<&Path>, is_json: bool, terminal: &mut Terminal) -> Result {
    let mut line = match clients {
        Some(file) => open(file)?.client_key(),
        None => Secret::generate(),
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
