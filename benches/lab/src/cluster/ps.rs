//! Processes on macOS, which has no `/proc`. The tests run this on Linux, too.

use std::process::Command;

/// Returns the state of a process, as `Process::state` names it, and a number for its start time.
pub(super) fn stat(pid: u32) -> Option<(Option<&'static str>, u64)> {
    let mut ps = Command::new("ps");
    // A later command has to read the same time, whatever its locale is.
    ps.envs([("LC_ALL", "C"), ("TZ", "UTC")]);
    ps.args(["-o", "stat=", "-o", "lstart=", "-p", &pid.to_string()]);
    let line = String::from_utf8(ps.output().ok()?.stdout).ok()?;
    let (flags, started) = line.trim().split_once(' ')?;
    let state = match flags.chars().next()? {
        'Z' => None,
        'T' => Some("paused"),
        _ => Some("running"),
    };
    let digits: String = started.chars().filter(char::is_ascii_digit).collect();
    Some((state, digits.parse().ok()?))
}

#[test]
#[cfg_attr(
    target_os = "linux",
    ignore = "needs `ps`: `cargo test -p quorate-lab ps_follows -- --ignored`"
)]
fn ps_follows_a_process_until_it_is_waited_for() -> anyhow::Result<()> {
    use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

    let mut child = Command::new("sleep").arg("100").spawn()?;
    let (id, pid) = (child.id(), Pid::from_child(&child));
    let running = stat(id);
    let after = |signal, event| -> std::io::Result<_> {
        kill_process(pid, signal)?;
        waitid(WaitId::Pid(pid), event | WaitIdOptions::NOWAIT)?;
        Ok(stat(id))
    };
    let paused = after(Signal::STOP, WaitIdOptions::STOPPED)?;
    let ended = after(Signal::KILL, WaitIdOptions::EXITED)?;
    child.wait()?;
    let (state, started) = running.expect("ps is installed");
    assert_eq!(state, Some("running"));
    assert_eq!(paused, Some((Some("paused"), started)));
    assert_eq!((ended, stat(id)), (Some((None, started)), None));
    Ok(())
}
