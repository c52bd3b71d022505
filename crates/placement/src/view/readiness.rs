//! The answer to "is this host back?" It speaks of no other host: otherwise one dead host would take
//! all others out of their service.

use quorate_core::{Instant, NodeId, Position};
use quorate_engine::Standing::Admitted;

use super::thresholds::WITHOUT_QUORUM;
use crate::trouble::Trouble;
use crate::{Health, LogId, LogState};

/// Troubles of a copy that leave its host ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excuse {
    /// Each counts.
    None,
    /// A fault of its state machine that the other copies could not confirm yet.
    NewFault,
    /// All, because they are those of its log.
    Any,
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
    pub fn judge(&mut self, now: Instant, state: &LogState, excuse: Excuse) -> CopyReadiness {
        let LogState {
            copy,
            status,
            configuration: members,
            ..
        } = state;
        let own = &copy.id;
        let troubles = Trouble::all_of(state);
        let is_repaired = |trouble: &Trouble| {
            matches!(
                trouble,
                Trouble::Returning | Trouble::StateDiffers | Trouble::FilesDamaged
            )
        };
        let is_admitted = copy
            .history
            .as_ref()
            .is_none_or(|history| history.standing == Admitted);
        let has_stopped = copy.has_ended || copy.halted.is_some();
        if excuse != Excuse::None && (has_stopped || state.hangs()) {
            return CopyReadiness::Waits;
        } else if has_stopped {
            return CopyReadiness::STOPPED;
        } else if !is_admitted
            || troubles.iter().any(is_repaired)
            || (!self.has_read && status.last == Position::ZERO)
        {
            return CopyReadiness::Unready("is empty or under repair");
        } else if state.hangs() {
            return CopyReadiness::Unready("hangs in a command");
        } else if copy.other_results_at.is_some() {
            return CopyReadiness::Unready("gives old commands other results than they had");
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
            copy.applied < status.committed || (copy.fetch.is_some() && status.leader.is_some());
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
    /// Checks that each copy on `host` applies its commands, if its log serves and `counts`.
    ///
    /// # Errors
    /// A log whose copy does not, and the reason.
    #[doc(hidden)]
    pub fn applies(&self, host: NodeId, counts: impl Fn(LogId) -> bool) -> Result<(), String> {
        for log in self
            .all()
            .filter(|log| log.serves && log.hosts.contains(&host))
        {
            if let Some(copy) = log
                .copy_on(host)
                .filter(|copy| !copy.applies && counts(log.id))
            {
                return Err(format!("{}: {}", log.title(), copy.why));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_core::{Configuration, Epoch, RoleKind, Status};

    use super::CopyReadiness::{Serves, Unready, Waits};
    use super::*;
    use crate::CopyHealth;
    use crate::view::thresholds::STALL;

    const OWN: NodeId = NodeId(1);

    fn whole() -> LogState {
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
        let mut state = LogState::new(
            status,
            Configuration::founding(&[OWN, NodeId(2)], &[]).into(),
        );
        state.copy.id = OWN;
        state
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
        let judge = |change: fn(&mut LogState)| {
            let mut copy = whole();
            change(&mut copy);
            let mut recovery = Recovery {
                has_read: true,
                ..Recovery::default()
            };
            recovery.judge(Instant::ZERO, &copy, Excuse::None)
        };
        assert_eq!(judge(|_| ()), Serves);
        assert_eq!(judge(|copy| copy.status.leader = None), Waits);
        let unready = [
            judge(|copy| copy.is_returning = true),
            judge(|copy| copy.status.configured = Position(9)),
            judge(|state| state.copy.applying_for = STALL),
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
            copy.copy.applied = Position(applied);
            let mut recovery = Recovery::default();
            let times = [0, 59, 60].map(|seconds| Instant::ZERO + Duration::from_secs(seconds));
            let waits = times.map(|now| recovery.judge(now, &copy, Excuse::None) == Waits);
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
        assert!(health.applies(OWN, |_| true).is_ok());
        health.catalog.serves = true;
        assert!(
            health.applies(OWN, |_| true).is_err() && health.applies(NodeId(2), |_| true).is_ok()
        );
    }
}
