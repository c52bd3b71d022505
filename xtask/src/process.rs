//! Child processes that cannot outlive this one.

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus, exit};
use std::sync::atomic::{AtomicI32, Ordering};

/// The process groups of the running children; 0 if there is none.
static GROUPS: [AtomicI32; 3] = [const { AtomicI32::new(0) }; 3];
/// The signal that asked this process to end; 0 if none did.
static SIGNAL: AtomicI32 = AtomicI32::new(0);

/// Runs `command` to its end, in a process group of its own.
///
/// Two more commands may run [beside](run_beside) it. When SIGINT, SIGTERM or SIGHUP asks this process to end, all groups are killed, and this
/// process exits with the code by which shells report that signal. When this process is killed, Linux kills the children.
///
/// # Errors
/// If the program cannot be started.
pub(crate) fn run(command: Command) -> io::Result<ExitStatus> {
    let status = run_as(&GROUPS[0], command);
    // A child shares the flags of a pipe. If it leaves that non-blocking, a long output fails.
    set_blocking(&io::stdout());
    set_blocking(&io::stderr());
    status
}

fn set_blocking(file: &impl AsRawFd) {
    // SAFETY: these commands take a number and touch no memory.
    unsafe {
        let flags = libc::fcntl(file.as_raw_fd(), libc::F_GETFL);
        if flags >= 0 {
            libc::fcntl(file.as_raw_fd(), libc::F_SETFL, flags & !libc::O_NONBLOCK);
        }
    }
}

/// Runs `command` as [`run`] does, but at the lowest priority, and on another thread than that.
/// `lane` is 1 or 2; each runs one command at a time.
///
/// # Errors
/// If the program cannot be started.
pub(crate) fn run_beside(lane: usize, mut command: Command) -> io::Result<ExitStatus> {
    // SAFETY: between fork and exec only `setpriority` is called, a plain system call.
    unsafe {
        command.pre_exec(|| {
            // If this fails, the command only competes with the other one.
            libc::setpriority(libc::PRIO_PROCESS, 0, 19);
            Ok(())
        })
    };
    run_as(&GROUPS[lane], command)
}

fn run_as(group: &AtomicI32, mut command: Command) -> io::Result<ExitStatus> {
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: `end` only uses atomics and `kill`, which a signal handler may.
        unsafe { libc::signal(signal, end as *const () as libc::sighandler_t) };
    }
    let parent = std::process::id();
    command.process_group(0);
    // SAFETY: between fork and exec only `prctl` and `getppid` are called, plain system calls.
    unsafe { command.pre_exec(move || die_with(parent)) };
    let mut child = command.spawn()?;
    group.store(child.id().cast_signed(), Ordering::SeqCst);
    // The signal may have come before the handler knew the group.
    if SIGNAL.load(Ordering::SeqCst) != 0 {
        kill_all();
    }
    let status = child.wait()?;
    group.store(0, Ordering::SeqCst);
    match SIGNAL.load(Ordering::SeqCst) {
        0 => Ok(status),
        signal => exit(128 + signal),
    }
}

extern "C" fn end(signal: libc::c_int) {
    SIGNAL.store(signal, Ordering::SeqCst);
    kill_all();
}

/// Kills all running children and what they have started.
pub(crate) fn kill_all() {
    for group in &GROUPS {
        let group = group.load(Ordering::SeqCst);
        if group > 0 {
            // SAFETY: `kill` touches no memory of this process.
            unsafe { libc::kill(-group, libc::SIGKILL) };
        }
    }
}

fn die_with(parent: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    // SAFETY: this option takes a number and touches no memory.
    if unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // The parent may have died before the line above took effect.
    if std::os::unix::process::parent_id() == parent {
        Ok(())
    } else {
        Err(io::ErrorKind::BrokenPipe.into())
    }
}
