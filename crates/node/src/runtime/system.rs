//! Facts about the host that each operating system tells in its own way.
#![allow(clippy::disallowed_methods, reason = "this is the seam")]

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, RandomState};
use std::io::Read;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_engine::Environment;

use crate::runtime::clock::unix_time;
#[cfg(feature = "simulation")]
use crate::runtime::simulated::Process;

/// Hash map that drops its values in the same order in each run. Destructors wake tasks, so a seed
/// would not repeat otherwise. Its keys must not be chosen by clients.
pub type RepeatableMap<K, V> = HashMap<K, V, BuildHasherDefault<DefaultHasher>>;

/// Reads the wall clock and the boot of the host, and draws a seed.
pub(crate) fn environment() -> Environment {
    Environment::new(unix_time().as_micros() as u64, boot(), random())
}

/// Draws a random number, which a simulation repeats with its seed. It is no secret, so use it for
/// pauses and ids, and not for keys.
pub fn random() -> u64 {
    #[cfg(feature = "simulation")]
    if let Some(process) = Process::current() {
        return process.random();
    }
    // The standard library seeds its hashers from the operating system.
    RandomState::new().hash_one(unix_time())
}

/// Returns `true` within a simulation, where all has to follow from [`random`].
#[doc(hidden)]
pub fn is_simulated() -> bool {
    cfg_select! {
        feature = "simulation" => { Process::current().is_some() }
        _ => { false }
    }
}

/// Returns the time in which the host was suspended while [`std::time::Instant`] stood still. Never
/// decreases.
pub(crate) fn suspended() -> Duration {
    static SEEN: AtomicU64 = AtomicU64::new(0);
    let (now, seen) = (os::suspended_nanos(), SEEN.load(Ordering::Relaxed));
    if now <= seen {
        return Duration::from_nanos(seen);
    }
    Duration::from_nanos(SEEN.fetch_max(now, Ordering::Relaxed).max(now))
}

/// Returns an id of the current boot of the host, or `None` if the system does not tell one.
pub fn boot() -> Option<u64> {
    #[cfg(feature = "simulation")]
    if let Some(process) = Process::current() {
        return Some(process.boot);
    }
    let uuid = os::boot_uuid()?;
    let digits: String = uuid.chars().filter(char::is_ascii_hexdigit).collect();
    let id = u128::from_str_radix(&digits, 16).ok()?;
    Some((id >> 64) as u64 ^ id as u64)
}

/// Returns a fingerprint of the running program, which is the same on all hosts that run copies of
/// one file. The first call blocks.
pub fn program() -> u64 {
    // The file may be replaced while the process runs.
    static OF_FILE: LazyLock<u64> = LazyLock::new(|| read_program().unwrap_or(0));

    #[cfg(feature = "simulation")]
    if let Some(process) = Process::current() {
        return process.program;
    }
    *OF_FILE
}

/// Returns the length of the program's file, with a checksum of its beginning. The linker puts the
/// id of the build there.
fn read_program() -> std::io::Result<u64> {
    const BEGINNING_BYTES: u64 = 1 << 20;

    let file = std::fs::File::open(std::env::current_exe()?)?;
    let length = file.metadata()?.len();
    let mut beginning = Vec::new();
    file.take(BEGINNING_BYTES).read_to_end(&mut beginning)?;
    Ok(length.rotate_left(32) ^ u64::from(crc32c::crc32c(&beginning)))
}

#[cfg(any(target_os = "linux", target_os = "macos"))]
fn nanos(clock: rustix::time::ClockId) -> u64 {
    let time = rustix::time::clock_gettime(clock);
    time.tv_sec.cast_unsigned() * 1_000_000_000 + time.tv_nsec.cast_unsigned()
}

#[cfg(target_os = "linux")]
mod os {
    use rustix::time::ClockId;

    pub(super) fn suspended_nanos() -> u64 {
        // In this order, the time between the two readings never counts as suspension.
        let all = super::nanos(ClockId::Boottime);
        all.saturating_sub(super::nanos(ClockId::Monotonic))
    }

    pub(super) fn boot_uuid() -> Option<String> {
        std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
    }
}

#[cfg(target_os = "macos")]
mod os {
    use std::process::Command;
    use std::sync::LazyLock;
    use std::time::Instant;

    use rustix::time::ClockId;

    /// Here `CLOCK_MONOTONIC` goes on during sleep, and `Instant` does not.
    pub(super) fn suspended_nanos() -> u64 {
        // In these two orders, the time between the readings never counts as suspension.
        static ORIGIN: LazyLock<(Instant, u64)> =
            LazyLock::new(|| (Instant::now(), super::nanos(ClockId::Monotonic)));
        let (awake, before) = *ORIGIN;
        let all = super::nanos(ClockId::Monotonic).saturating_sub(before);
        all.saturating_sub(awake.elapsed().as_nanos() as u64)
    }

    /// Asks the program, because the system call needs unsafe code.
    pub(super) fn boot_uuid() -> Option<String> {
        let mut sysctl = Command::new("/usr/sbin/sysctl");
        let output = sysctl.args(["-n", "kern.bootsessionuuid"]).output().ok()?;
        String::from_utf8(output.stdout)
            .ok()
            .filter(|_| output.status.success())
    }
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
mod os {
    /// On Windows, `Instant` reads `QueryPerformanceCounter`, which goes on during sleep.
    pub(super) fn suspended_nanos() -> u64 {
        0
    }

    pub(super) fn boot_uuid() -> Option<String> {
        None
    }
}
