//! Replaces a failed primary by the rule of a `Cluster`.
//!
//! At the level `quorum`, a `Cluster` promotes a backup once a majority has heard no primary for
//! [`STALL`]. At other levels that could lose writes, so it only names the backup. The model then
//! has an operator who promotes that backup at once, by force.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_core::{Instant, ReplicatedLog, Ticket, WriteAck};
use quorate_engine::Request;

use crate::cluster::Cluster;

/// Time for which a backup must have known no primary. A test compares it with that of `Cluster`.
const STALL: Duration = Duration::from_secs(5);
/// Time for which one backup tries to become the primary before the next does.
const PROMOTION_TURN: Duration = Duration::from_secs(2);
/// Time between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The part of each host that watches the primary.
pub(crate) struct Promoter {
    /// Time of the next call of [`Self::check`].
    pub(crate) due: Instant,
    /// Time since which each voter has run without knowing a primary.
    leaderless_since: Vec<Option<Instant>>,
}

impl Promoter {
    pub(crate) fn new(voters: usize) -> Self {
        Self {
            due: Instant::ZERO + CHECK_EVERY,
            leaderless_since: vec![None; voters],
        }
    }

    /// Orders the promotions that are due.
    pub(crate) fn check<L: ReplicatedLog>(&mut self, cluster: &mut Cluster<L>, ack: WriteAck) {
        let now = cluster.now;
        self.due = now + CHECK_EVERY;
        for (host, since) in self.leaderless_since.iter_mut().enumerate() {
            let status = cluster.members[host].replica().status();
            let is_leaderless = !cluster.hosts[host].is_dead && status.leader.is_none();
            *since = since.or(Some(now)).filter(|_| is_leaderless);
        }
        for host in 0..self.leaderless_since.len() {
            if self.has_turn(cluster, host, ack) {
                let promotion = Request::Promote {
                    ticket: Ticket::ZERO,
                    round: None,
                    force: ack != WriteAck::Quorum,
                };
                cluster.request(host, promotion);
            }
        }
    }

    /// Returns the time for which a voter has waited beyond [`STALL`], if it has.
    fn overdue(&self, host: usize, now: Instant) -> Option<Duration> {
        now.since(self.leaderless_since[host]?).checked_sub(STALL)
    }

    fn has_turn<L: ReplicatedLog>(&self, cluster: &Cluster<L>, host: usize, ack: WriteAck) -> bool {
        let Some(overdue) = self.overdue(host, cluster.now) else {
            return false;
        };
        // Hosts pass reports on, so each hears all to which any path leads.
        let connected = cluster.connected_to(host);
        let voters = self.leaderless_since.len();
        let mut waiting: Vec<_> = (0..voters)
            .filter(|voter| connected.contains(voter))
            .collect();
        let heard = waiting.len();
        waiting.retain(|voter| self.overdue(*voter, cluster.now).is_some());
        let is_needed = if ack == WriteAck::Quorum {
            2 * waiting.len() > voters
        } else {
            // An operator leaves a backup alone that is only cut off from the other living hosts.
            let living = cluster.hosts.iter().filter(|host| !host.is_dead).count();
            waiting.len() == heard && 2 * connected.len() > living
        };
        // The longest log may be of an earlier epoch, so each backup gets its turn.
        waiting.sort_by_key(|voter| Reverse(cluster.members[*voter].replica().status().last));
        let turn = (overdue.as_millis() / PROMOTION_TURN.as_millis()) as usize;
        is_needed && waiting[turn % waiting.len()] == host
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A dependency on the cluster would make `cargo bench` take longer to build.
    #[test]
    fn times_are_those_of_a_cluster() {
        let thresholds = include_str!("../../../crates/placement/src/view/thresholds.rs");
        let follower = include_str!("../../../crates/placement/src/keeper/follower.rs");
        for (source, name, time) in [
            (thresholds, "STALL", STALL),
            (follower, "PROMOTION_TURN", PROMOTION_TURN),
        ] {
            let line = format!(
                "const {name}: Duration = Duration::from_secs({});",
                time.as_secs()
            );
            assert!(source.contains(&line), "{line}");
        }
    }
}
