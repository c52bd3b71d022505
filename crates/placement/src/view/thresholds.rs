//! All times after which a host counts as down, a copy as behind, or a log as without a leader.
//!
//! They are measured by the monotonic clock. Reports travel twice a second and need no disk, so a
//! slow disk is never taken for silence.

use std::time::Duration;

/// Time for which a report may be on its way, also through another host.
pub(crate) const IN_FLIGHT: Duration = Duration::from_millis(400);
/// Time without a direct report after which the link to a host counts as cut.
pub(crate) const LINK_CUT: Duration = Duration::from_millis(1500);
/// Time for which the requests of clients wait for an election, or for another trouble to pass.
pub(crate) const ELECTION: Duration = Duration::from_secs(2);
/// Time without any report, also through other hosts, after which a host is silent.
pub(crate) const SILENCE: Duration = Duration::from_secs(3);
/// Time without progress, or without a leader, after which a copy says so. A live copy has applied
/// all that was committed this long ago.
pub(crate) const STALL: Duration = Duration::from_secs(5);
/// Time after which a new log that does not serve is down. It counts from the last progress.
pub(crate) const FOUNDING: Duration = Duration::from_secs(10);
/// Time for which a copy has to be live before its earlier troubles are forgotten.
pub(crate) const STABLE: Duration = Duration::from_secs(10);
/// Number of crashes, without such a time between them, that make a crash loop.
pub(crate) const CRASH_LOOP: u32 = 3;
/// Time after the last of those crashes for which a copy that is still not live counts as stalled.
pub(crate) const RECENT_CRASH: Duration = Duration::from_secs(60);
/// Time after which a move is undone if a host that it needs cannot be reached.
pub(crate) const MOVE_UNREACHABLE: Duration = Duration::from_secs(5);
/// Time after which a move is undone if all its hosts are reached, but it makes no progress.
pub(crate) const MOVE_STALLED: Duration = Duration::from_secs(60);
/// Time in which a host that stops passes its leads on. It ends afterwards in any case.
pub(crate) const STOPPING: Duration = Duration::from_secs(5);
/// Time after which a whole copy of a log without a quorum no longer keeps its host from being
/// ready. A restart of another host may be what mends that log.
pub(crate) const WITHOUT_QUORUM: Duration = Duration::from_secs(60);
