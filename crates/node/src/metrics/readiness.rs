//! Readiness of a host, which answers the question "may the next host be stopped?"

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{Incarnation, Life, Position, ReadLevel, StateMachine};
use quorate_host::Standing;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use crate::log::node::Node;

/// Time after which a whole copy stops counting if its log has no quorum. A restart of another
/// host may be what mends that log.
const WITHOUT_QUORUM_MAX: Duration = Duration::from_secs(60);
/// Time for which a check waits for reads. One that takes longer counts for the next check.
const READ_WAIT: Duration = Duration::from_millis(200);

/// Names of logs, with their members if they run.
pub(super) type Logs<S> = Vec<(String, Option<Node<S>>)>;

/// Condition of this host's copy of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Stopped,
    /// It is empty or under repair.
    Incomplete,
    /// It has its data, and its vote is not committed yet.
    AwaitsVote,
    /// It is whole, and has not caught up since its start. It has had nothing to work on for this time.
    Behind(Duration),
    CaughtUp,
}

/// Facts about one log of the host.
#[derive(Clone, Copy, Debug)]
struct Log<'a> {
    name: &'a str,
    condition: Condition,
    has_leader: bool,
}

/// Fails with the reason if a host with these logs is not ready.
fn decide(logs: &[Log<'_>]) -> Result<(), String> {
    for log in logs {
        let why = match log.condition {
            Condition::Stopped => "does not run",
            Condition::Incomplete => "is empty or under repair",
            Condition::AwaitsVote => "does not have its vote yet",
            Condition::Behind(stalled_for) if stalled_for < WITHOUT_QUORUM_MAX => {
                "has not applied yet what was committed when it started, or no leader confirms it"
            }
            Condition::Behind(_) | Condition::CaughtUp => continue,
        };
        return Err(format!("{} {why}", log.name));
    }
    // A leader that confirms no read has no quorum.
    let serves = |log: &Log<'_>| log.has_leader && log.condition == Condition::CaughtUp;
    if !logs.iter().any(serves) {
        return Err("this member hears no leader".to_owned());
    }
    Ok(())
}

/// Progress of the logs of a host since their starts, by name.
#[derive(Default)]
pub(super) struct Readiness(Mutex<BTreeMap<String, Progress>>);

struct Progress {
    /// A repair begins another start.
    start: (Incarnation, Life),
    /// Linearizable read. It includes everything that was committed when it began.
    read: Option<JoinHandle<bool>>,
    has_read: bool,
    /// Set once a committed configuration has given it a vote. Later changes do not clear it.
    has_vote: bool,
    applied: Position,
    advanced_at: Instant,
}

impl Readiness {
    /// Fails with the reason if the host of `first` and the `others` is not ready.
    pub(super) async fn check<S: StateMachine>(
        &self,
        first: &Node<S>,
        others: &Logs<S>,
    ) -> Result<(), String> {
        let others = others.iter().map(|(name, node)| (&name[..], node.as_ref()));
        let all: Vec<_> = [("this member", Some(first))]
            .into_iter()
            .chain(others)
            .collect();
        let deadline = Instant::now() + READ_WAIT;
        let mut known = self.0.lock().await;
        let mut former = std::mem::take(&mut *known);
        for (name, node) in all
            .iter()
            .filter_map(|(name, node)| Some((*name, (*node)?)))
        {
            known.insert(name.to_owned(), Progress::resume(former.remove(name), node));
        }
        for progress in known.values_mut() {
            progress.await_read(deadline).await;
        }
        let logs = all.into_iter().map(|(name, node)| Log {
            name,
            condition: (node.zip(known.get_mut(name)))
                .map_or(Condition::Stopped, |(node, it)| it.condition(node)),
            has_leader: node.is_some_and(|node| node.leadership().borrow().leader.is_some()),
        });
        decide(&logs.collect::<Vec<_>>())
    }
}

impl Progress {
    /// Continues `former` if it is of the present start, and begins a read if one is needed.
    fn resume<S: StateMachine>(former: Option<Self>, node: &Node<S>) -> Self {
        let status = node.status().borrow().clone();
        let start = (status.incarnation, status.life);
        let mut this = former.filter(|it| it.start == start).unwrap_or(Self {
            start,
            read: None,
            has_read: false,
            has_vote: false,
            applied: status.applied,
            advanced_at: Instant::now(),
        });
        if !this.has_read && this.read.is_none() {
            let read = node.read(ReadLevel::Linearizable, |_, _| ());
            this.read = Some(tokio::spawn(async { read.await.is_ok() }));
        }
        this
    }

    async fn await_read(&mut self, deadline: Instant) {
        if let Some(read) = &mut self.read
            && let Ok(outcome) = timeout_at(deadline, read).await
        {
            (self.read, self.has_read) = (None, outcome.unwrap_or(false));
        }
    }

    fn condition<S: StateMachine>(&mut self, node: &Node<S>) -> Condition {
        let (status, compared) = (node.status().borrow().clone(), node.state_comparison());
        if node.handle.ended.borrow().is_some() || node.halted().is_some() {
            return Condition::Stopped;
        }
        if self.start != (status.incarnation, status.life)
            || node.history().standing != Standing::Admitted
            || compared.returning
            || compared.differs_since.is_some()
            || !node.file_check().damaged.is_empty()
            || (!self.has_read && status.log.last == Position::ZERO)
        {
            return Condition::Incomplete;
        }
        let (members, log) = (&status.configuration, &status.log);
        let votes = members.votes(status.id);
        self.has_vote =
            votes && (self.has_vote || (!members.is_joint() && log.configured <= log.committed));
        let is_promised = members
            .member(status.id)
            .is_some_and(|own| own.wish.is_some());
        if is_promised || (votes && self.has_read && !self.has_vote) {
            return Condition::AwaitsVote;
        } else if self.has_read {
            return Condition::CaughtUp;
        }
        let has_work = node.snapshot_fetch().is_some() || status.applied < status.log.committed;
        if status.applied != self.applied || (has_work && status.log.leader.is_some()) {
            (self.applied, self.advanced_at) = (status.applied, Instant::now());
        }
        Condition::Behind(self.advanced_at.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::Condition::{AwaitsVote, Behind, CaughtUp, Incomplete, Stopped};
    use super::*;

    fn is_ready(logs: &[(Condition, bool)]) -> bool {
        let log = |&(condition, has_leader)| Log {
            name: "log",
            condition,
            has_leader,
        };
        decide(&logs.iter().map(log).collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn one_log_that_is_not_back_makes_the_host_unready() {
        assert!(is_ready(&[(CaughtUp, true), (CaughtUp, true)]));
        for condition in [Stopped, Incomplete, AwaitsVote, Behind(Duration::ZERO)] {
            for has_leader in [false, true] {
                assert!(!is_ready(&[(CaughtUp, true), (condition, has_leader)]));
            }
        }
    }

    #[test]
    fn a_whole_copy_without_a_quorum_stops_counting_after_a_minute() {
        let behind = |seconds| Behind(Duration::from_secs(seconds));
        assert!(!is_ready(&[(CaughtUp, true), (behind(59), false)]));
        assert!(is_ready(&[(CaughtUp, true), (behind(60), false)]));
        assert!(!is_ready(&[(behind(60), true)]), "no log serves");
    }

    #[test]
    fn a_host_needs_a_leader_in_one_of_its_logs() {
        assert!(is_ready(&[(CaughtUp, false), (CaughtUp, true)]));
        assert!(!is_ready(&[(CaughtUp, false), (CaughtUp, false)]));
    }
}
