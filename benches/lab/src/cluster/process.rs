//! Processes that cannot outlive this program, and those of `cargo xtask cluster`, which are meant to.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

#[cfg(target_os = "linux")]
use super::procfs::{die_with_parent, stat};
#[cfg(not(target_os = "linux"))]
use super::ps::stat;

/// Interval for checking whether a process has exited or is ready.
const POLL: Duration = Duration::from_millis(10);
/// SIGKILL ends a process within this time, unless its disk hangs.
const KILLED: Duration = Duration::from_secs(10);

/// A process that leads a process group of its own.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Process {
    pid: u32,
    /// Start time, in a unit of the system. It tells the process from a later one with the same pid.
    started: u64,
    /// `None` if an earlier command started it.
    #[serde(skip)]
    child: Option<Child>,
    /// `true` if the group is killed when this value is dropped.
    #[serde(skip)]
    bound: bool,
}

impl Process {
    /// Starts `command`. The process dies, with all it started, when this value is dropped.
    ///
    /// If the thread that spawned it ends in any other way, Linux kills it (`PR_SET_PDEATHSIG`): spawn on the main thread.
    pub(crate) fn spawn(mut command: Command) -> io::Result<Self> {
        command.process_group(0);
        #[cfg(target_os = "linux")]
        die_with_parent(&mut command);
        Self::start(command, true)
    }

    /// Starts `command` in a session of its own, where it lives on after this program has ended.
    pub(crate) fn spawn_detached(mut command: Command) -> io::Result<Self> {
        live_on(&mut command);
        Self::start(command, false)
    }

    fn start(mut command: Command, bound: bool) -> io::Result<Self> {
        let child = command.spawn()?;
        let pid = child.id();
        // Even if it has ended, it is known until it is waited for.
        let (_, started) = stat(pid).ok_or(io::ErrorKind::NotFound)?;
        Ok(Self {
            pid,
            started,
            child: Some(child),
            bound,
        })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.pid
    }

    /// Returns `running` or `paused`, or `None` if it has ended.
    pub(crate) fn state(&self) -> Option<&'static str> {
        match stat(self.pid)? {
            (state, started) if started == self.started => state,
            _ => None,
        }
    }

    /// Returns the exit status, if the process has ended and was started by this command.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().ok()?
    }

    /// Waits until the process ends on its own, for `limit` at most. Returns `true` if it has.
    pub(crate) async fn ends_within(&self, limit: Duration) -> bool {
        let end = Instant::now() + limit;
        while self.state().is_some() {
            if Instant::now() > end {
                return false;
            }
            sleep(POLL).await;
        }
        true
    }

    /// Waits until a process that this command started ends on its own, and fails if that does.
    pub(crate) async fn succeeds(&mut self) -> Result<()> {
        while self.state().is_some() {
            sleep(POLL).await;
        }
        let status = self.exit_status().context("another command started it")?;
        ensure!(status.success(), "{status}");
        Ok(())
    }

    /// Sends a signal to the process and to all it started.
    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        // Until somebody has waited for the process, no other can have its pid.
        let known = stat(self.pid).is_some_and(|(_, started)| started == self.started);
        let group = Pid::from_raw(self.pid.cast_signed()).filter(|_| known);
        let group = group.context("the process has ended")?;
        let sent = rustix::process::kill_process_group(group, signal);
        sent.with_context(|| format!("cannot signal process {}", self.pid))
    }

    /// Ends the process, and all it started, with SIGKILL.
    pub(crate) fn kill(&mut self) {
        let end = std::time::Instant::now() + KILLED;
        if self.signal(Signal::KILL).is_ok() {
            while self.state().is_some() && std::time::Instant::now() < end {
                std::thread::sleep(POLL / 10);
            }
        }
        // Nothing stays behind, not even a zombie.
        self.exit_status();
    }

    /// Waits until a line that begins with `ready` stands in `output` after byte `from`.
    pub(crate) async fn ready(&mut self, output: &Path, from: u64, limit: Duration) -> Result<()> {
        let end = Instant::now() + limit;
        while !says_ready(output, from) {
            if self.state().is_none() {
                let status = self.exit_status().map(describe);
                bail!("it ended during the start: {}", status.unwrap_or_default());
            }
            if Instant::now() > end {
                bail!("it was not ready within {limit:?}");
            }
            sleep(POLL).await;
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.bound {
            self.kill();
        }
    }
}

/// Returns an exit status in words, with the meaning of the server's own codes.
pub(crate) fn describe(status: ExitStatus) -> String {
    let meaning = match status.code() {
        Some(65) => " (its data is not what was written)",
        Some(66) => " (it lost its data: it has to come back under a new id)",
        Some(69) => " (an address is taken)",
        Some(70) => " (a bug)",
        Some(74) => " (its disk failed)",
        Some(78) => " (its settings are refused, or its directory is in use)",
        _ => "",
    };
    format!("{status}{meaning}")
}

/// Returns `true` if a line that begins with `ready` stands in the file after byte `from`.
fn says_ready(output: &Path, from: u64) -> bool {
    let Ok(text) = fs::read(output) else {
        return false;
    };
    let new = text.get(from as usize..).unwrap_or_default();
    // Only whole lines: the last one may still be written.
    new.split_inclusive(|&byte| byte == b'\n')
        .any(|line| line.starts_with(b"ready") && line.ends_with(b"\n"))
}

/// The files that take a process's output.
pub(crate) struct OutputFiles {
    pub(crate) stdout: PathBuf,
    pub(crate) stderr: PathBuf,
}

impl OutputFiles {
    /// Returns the files with this name in `dir`.
    pub(crate) fn named(dir: &Path, name: &str) -> Self {
        let [stdout, stderr] = ["out", "log"].map(|kind| dir.join(format!("{name}.{kind}")));
        Self { stdout, stderr }
    }

    /// Appends the output of `command` to these files. Returns the length of the first one before.
    pub(crate) fn attach(&self, command: &mut Command) -> io::Result<u64> {
        let open = |path: &Path| OpenOptions::new().create(true).append(true).open(path);
        let stdout = open(&self.stdout)?;
        let from = stdout.metadata()?.len();
        command
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(open(&self.stderr)?);
        Ok(from)
    }
}

fn live_on(command: &mut Command) {
    // SAFETY: between fork and exec only `setsid` is called, a plain system call.
    unsafe {
        command.pre_exec(|| {
            rustix::process::setsid()?;
            Ok(())
        });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

    /// Starts a shell that runs `script`.
    fn shell(script: &str, argument: &Path) -> Process {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(argument);
        Process::spawn(shell).unwrap()
    }

    /// Waits until a process, which this one may not have started, has ended.
    async fn ends(pid: u32) -> bool {
        let (_, started) = stat(pid).unwrap_or_default();
        let process = Process {
            pid,
            started,
            child: None,
            bound: false,
        };
        process.ends_within(Duration::from_secs(5)).await
    }

    #[tokio::test]
    async fn dropping_a_process_kills_what_it_started_too() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pid");
        let process = shell("sleep 100 & echo $! > \"$0\"; wait", &file);
        let grandchild = loop {
            let text = fs::read_to_string(&file).unwrap_or_default();
            if let Ok(pid) = text.trim().parse::<u32>() {
                break pid;
            }
            sleep(POLL).await;
        };
        assert!(stat(grandchild).is_some());
        drop(process);
        assert!(ends(grandchild).await);
    }

    #[tokio::test]
    async fn a_stopped_process_is_killed_too() {
        let process = shell("sleep 100", Path::new(""));
        process.signal(Signal::STOP).unwrap();
        let pid = process.pid();
        drop(process);
        assert!(stat(pid).is_none());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_process_dies_with_the_thread_that_spawned_it() {
        let spawn = || {
            let process = shell("exec sleep 100", Path::new(""));
            let pid = process.pid();
            // As in a panic that aborts, or a SIGKILL: no destructor runs.
            std::mem::forget(process);
            pid
        };
        let pid = std::thread::spawn(spawn).join().unwrap();
        assert!(ends(pid).await);
    }

    #[test]
    fn a_reused_pid_is_not_the_process() {
        let mut process = shell("exec sleep 100", Path::new(""));
        assert_eq!(process.state(), Some("running"));
        process.started += 1;
        assert_eq!(process.state(), None);
        assert!(process.signal(Signal::TERM).is_err());
        process.started -= 1;
    }

    #[test]
    fn only_a_whole_new_line_says_ready() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("out");
        fs::write(&file, "ready 1\nnot ready\nread").unwrap();
        assert!(says_ready(&file, 0));
        assert!(!says_ready(&file, 8));
        fs::write(&file, "ready 1\nnot ready\nready").unwrap();
        assert!(!says_ready(&file, 8));
        fs::write(&file, "ready 1\nnot ready\nready\n").unwrap();
        assert!(says_ready(&file, 8));
    }

    #[tokio::test]
    async fn a_process_that_ends_while_starting_is_reported_with_its_code() {
        let dir = tempfile::tempdir().unwrap();
        let mut process = shell("exit 74", Path::new(""));
        let limit = Duration::from_secs(20);
        let ready = process.ready(&dir.path().join("none"), 0, limit).await;
        let error = ready.unwrap_err().to_string();
        assert!(error.contains("ended during the start"), "{error}");
        assert!(error.contains("its disk failed"), "{error}");
    }
}
