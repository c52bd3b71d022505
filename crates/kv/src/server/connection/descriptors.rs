//! Limit for the file descriptors of clients.
//!
//! Without descriptors, a member can open no file for its log and no connection to another member. So clients get only
//! what the member does not need itself.

#[cfg(unix)]
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors for the journal, snapshots, links to other members with their handshakes, and the runtime.
const RESERVED: u64 = 256;
/// Largest limit that a process may ask for: the default of `fs.nr_open` on Linux, and `OPEN_MAX`
/// on macOS.
#[cfg(unix)]
const USUAL_MAX: u64 = if cfg!(target_os = "macos") {
    10_240
} else {
    1 << 20
};

/// Raises the soft limit for open files to the hard one. Call it at the start of a server process.
///
/// Does nothing on Windows, which has no such limit.
pub fn raise_descriptor_limit() {
    #[cfg(unix)]
    raise();
}

#[cfg(unix)]
fn raise() {
    let limit = getrlimit(Resource::Nofile);
    let most = limit.maximum.unwrap_or(USUAL_MAX);
    if limit.current.is_none_or(|current| current >= most) {
        return;
    }
    let raised = Rlimit {
        current: Some(most),
        maximum: limit.maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
}

/// Returns how many of `wanted` clients fit beside what the member needs, and the `ports` of data sets.
pub(crate) fn clients_max(wanted: usize, ports: usize) -> usize {
    #[cfg(unix)]
    let limit = getrlimit(Resource::Nofile).current;
    #[cfg(not(unix))]
    let limit = None;
    let Some(limit) = limit else {
        return wanted;
    };
    let fitting = fitting(limit, wanted, ports);
    if fitting < wanted {
        tracing::warn!(
            clients = fitting,
            wanted,
            limit,
            "fewer clients than configured: the limit of open files is too low (ulimit -Hn, LimitNOFILE=)"
        );
    }
    fitting
}

fn fitting(limit: u64, wanted: usize, ports: usize) -> usize {
    let left = (limit - RESERVED.min(limit / 2)).saturating_sub(ports as u64);
    // An operator has to get in.
    usize::try_from(left.max(1)).map_or(wanted, |left| left.min(wanted))
}

#[cfg(test)]
mod tests {
    use super::fitting;

    #[test]
    fn clients_leave_descriptors_to_the_member() {
        assert_eq!(fitting(1024, 10_000, 0), 768);
        assert_eq!(fitting(1024, 10_000, 255), 513);
        assert_eq!(fitting(100, 10_000, 0), 50);
        assert_eq!(fitting(20_000, 10_000, 255), 10_000);
        assert_eq!(fitting(u64::MAX, 5, 0), 5);
    }
}
