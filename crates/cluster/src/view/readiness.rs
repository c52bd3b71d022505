//! The answer to "is this host back?" It speaks of no other host: otherwise one dead host would take
//! all others out of their service.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Configuration, Instant, NodeId, Position, Status};

use super::thresholds::{STALL, WITHOUT_QUORUM};
use crate::Health;

/// Copy that runs on this host, at the time of a probe.
#[derive(Clone, Debug)]
pub struct ProbedCopy {
    /// This host.
    pub own: NodeId,
    /// Status of the protocol.
    pub status: Status,
    /// Configuration in force.
    pub members: Arc<Configuration>,
    /// Last log index that it has applied.
    pub applied: Position,
    /// Time for which its event loop has been within the state machine.
    pub applying_for: Duration,
    /// `true` if it is admitted, and neither its files nor its state are under repair.
    pub is_intact: bool,
    /// `true` while it fetches a snapshot.
    pub is_fetching: bool,
}

/// Contribution of one copy to the readiness of its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyReadiness {
    /// It has caught up, and knows a leader.
    Serves,
    /// It is whole, and its log has no leader or no quorum.
    Waits,
    /// It keeps the host from being ready, for this reason.
    Unready(&'static str),
}

impl CopyReadiness {
    /// That of a copy that is closed, or has halted.
    pub const STOPPED: Self = Self::Unready("does not run");

    /// Checks that a host with these copies is ready.
    ///
    /// # Errors
    /// The reason, with the name of the copy.
    pub fn of_host<'a>(copies: impl IntoIterator<Item = (&'a str, Self)>) -> Result<(), String> {
        let mut serves = false;
        for (name, copy) in copies {
            match copy {
                Self::Serves => serves = true,
                Self::Waits => {}
                Self::Unready(why) => return Err(format!("{name} {why}")),
            }
        }
        serves
            .then_some(())
            .ok_or_else(|| "this member hears no leader".to_owned())
    }
}

/// Way of one copy since its start. A repair begins another start.
#[derive(Debug, Default)]
pub struct Recovery {
    /// Set once a linearizable read has succeeded: it has applied all that was committed before.
    pub has_read: bool,
    /// Set once a committed configuration has given it a vote. Later changes do not clear it.
    has_vote: bool,
    /// Its applied log index, and the last time at which it had something to work on.
    advanced: Option<(Position, Instant)>,
}

impl Recovery {
    /// Judges the copy.
    pub fn judge(&mut self, now: Instant, copy: &ProbedCopy) -> CopyReadiness {
        let ProbedCopy {
            own,
            status,
            members,
            ..
        } = copy;
        if !copy.is_intact || (!self.has_read && status.last == Position::ZERO) {
            return CopyReadiness::Unready("is empty or under repair");
        } else if copy.applying_for >= STALL {
            return CopyReadiness::Unready("hangs in a command");
        }
        let votes = members.votes(*own);
        let is_steady = !members.is_joint() && status.configured <= status.committed;
        self.has_vote = votes && (self.has_vote || is_steady);
        let is_promised = members.member(*own).is_some_and(|own| own.wish.is_some());
        if is_promised || (votes && self.has_read && !self.has_vote) {
            return CopyReadiness::Unready("does not have its vote yet");
        } else if self.has_read {
            return status
                .leader
                .map_or(CopyReadiness::Waits, |_| CopyReadiness::Serves);
        }
        let has_work =
            copy.applied < status.committed || (copy.is_fetching && status.leader.is_some());
        self.advanced
            .take_if(|(applied, _)| has_work || *applied != copy.applied);
        let (_, since) = self.advanced.get_or_insert((copy.applied, now));
        if now.since(*since) >= WITHOUT_QUORUM {
            return CopyReadiness::Waits;
        }
        CopyReadiness::Unready(
            "has not applied yet what was committed when it started, or no leader confirms it",
        )
    }
}

impl Health {
    /// Checks that each copy on `host` applies its commands, if its log serves.
    ///
    /// # Errors
    /// A log whose copy does not, and the reason.
    #[doc(hidden)]
    pub fn applies(&self, host: NodeId) -> Result<(), String> {
        for log in self
            .all()
            .filter(|log| log.serves && log.hosts.contains(&host))
        {
            if let Some(copy) = log.copy_on(host).filter(|copy| !copy.applies) {
                return Err(format!("{}: {}", log.title(), copy.why));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Epoch, RoleKind};

    use super::CopyReadiness::{Serves, Unready, Waits};
    use super::*;
    use crate::CopyHealth;

    const OWN: NodeId = NodeId(1);

    fn whole() -> ProbedCopy {
        let status = Status {
            role: RoleKind::Follower,
            epoch: Epoch::default(),
            leader: Some(NodeId(2)),
            last: Position(9),
            durable: Position(9),
            committed: Position(8),
            compacted: Position::ZERO,
            bytes: 0,
            configured: Position::ZERO,
        };
        ProbedCopy {
            own: OWN,
            status,
            members: Configuration::founding(&[OWN, NodeId(2)], &[]).into(),
            applied: Position(8),
            applying_for: Duration::ZERO,
            is_intact: true,
            is_fetching: false,
        }
    }

    #[test]
    fn a_host_needs_all_its_copies_back_and_a_leader_for_one() {
        let is_ready =
            |copies: [_; 2]| CopyReadiness::of_host(copies.map(|copy| ("log", copy))).is_ok();
        assert!(is_ready([Waits, Serves]));
        assert!(!is_ready([Waits, Waits]));
        assert!(!is_ready([Serves, CopyReadiness::STOPPED]));
    }

    #[test]
    fn a_copy_that_has_caught_up_is_unready_under_repair_without_its_vote_or_while_it_hangs() {
        let judge = |change: fn(&mut ProbedCopy)| {
            let mut copy = whole();
            change(&mut copy);
            let mut recovery = Recovery {
                has_read: true,
                ..Recovery::default()
            };
            recovery.judge(Instant::ZERO, &copy)
        };
        assert_eq!(judge(|_| ()), Serves);
        assert_eq!(judge(|copy| copy.status.leader = None), Waits);
        let unready = [
            judge(|copy| copy.is_intact = false),
            judge(|copy| copy.status.configured = Position(9)),
            judge(|copy| copy.applying_for = STALL),
        ];
        assert!(
            unready.iter().all(|copy| matches!(copy, Unready(_))),
            "{unready:?}"
        );
    }

    #[test]
    fn a_whole_copy_without_a_quorum_stops_counting_after_a_minute_unless_it_has_to_apply() {
        for (applied, stops_counting) in [(8, true), (7, false)] {
            let mut copy = whole();
            copy.status.leader = None;
            copy.applied = Position(applied);
            let mut recovery = Recovery::default();
            let times = [0, 59, 60].map(|seconds| Instant::ZERO + Duration::from_secs(seconds));
            let waits = times.map(|now| recovery.judge(now, &copy) == Waits);
            assert_eq!(waits, [false, false, stops_counting]);
        }
    }

    #[test]
    fn only_its_own_copy_of_a_log_that_serves_has_to_apply() {
        let mut health = Health::default();
        health.catalog.hosts = vec![OWN, NodeId(2)];
        health.catalog.copies = vec![CopyHealth {
            host: OWN,
            ..CopyHealth::default()
        }];
        assert!(health.applies(OWN).is_ok());
        health.catalog.serves = true;
        assert!(health.applies(OWN).is_err() && health.applies(NodeId(2)).is_ok());
    }
}
