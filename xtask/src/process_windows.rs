//! Child processes on Windows, where Ctrl-C ends all processes of the console.

use std::io;
use std::process::{Command, ExitStatus};

/// Runs `command` to its end.
pub(crate) fn run(mut command: Command) -> io::Result<ExitStatus> {
    command.status()
}
