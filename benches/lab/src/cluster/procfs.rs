//! Processes on Linux, which has `/proc`.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{fs, io};

use rustix::process::Signal;

/// Returns the state of a process, as `Process::state` names it, and its start time.
pub(super) fn stat(pid: u32) -> Option<(Option<&'static str>, u64)> {
    parse_stat(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// Reads the state, the number of threads and the start time (proc(5), fields 3, 20 and 22).
fn parse_stat(text: &str) -> Option<(Option<&'static str>, u64)> {
    // The name in parentheses may hold anything, also spaces and parentheses.
    let (_, rest) = text.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace();
    let main_thread = fields.next()?;
    let threads: u32 = fields.nth(16)?.parse().ok()?;
    let started = fields.nth(1)?.parse().ok()?;
    let state = match main_thread {
        // Until the other threads have ended too, they hold the files and ports, and there is no exit status.
        "Z" | "X" if threads <= 1 => None,
        "T" => Some("paused"),
        _ => Some("running"),
    };
    Some((state, started))
}

/// Lets the kernel kill the process when the thread that spawns it ends.
pub(super) fn die_with_parent(command: &mut Command) {
    let parent = rustix::process::getpid();
    // SAFETY: between fork and exec only `prctl` and `getppid` are called, plain system calls.
    unsafe {
        command.pre_exec(move || {
            rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
            // The parent may have died before the line above took effect.
            if rustix::process::getppid() == Some(parent) {
                Ok(())
            } else {
                Err(io::ErrorKind::BrokenPipe.into())
            }
        });
    }
}

#[test]
fn a_process_ends_with_its_last_thread() {
    let parse = |state: &str, threads: u32| {
        let fields = "1 7 7 0 -1 4227084 90 0 0 0 5 6 0 0 20 0";
        parse_stat(&format!("7 (a) b) {state} {fields} {threads} 0 4711 0 0"))
    };
    assert_eq!(parse("S", 1), Some((Some("running"), 4711)));
    assert_eq!(parse("T", 3), Some((Some("paused"), 4711)));
    assert_eq!(parse("Z", 2), Some((Some("running"), 4711)));
    assert_eq!(parse("Z", 1), Some((None, 4711)));
}
