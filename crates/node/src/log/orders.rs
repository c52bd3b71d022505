//! Requests of operators, and the channels that wait for their outcome.

use std::fmt;

use quorate_core::{
    Change, ChangeError, Epoch, LeadershipError, NodeId, Position, Rejection, Report, RequestError,
    SnapshotMeta, Ticket,
};
use quorate_engine::Request;
use tokio::sync::oneshot;

/// Result of a promotion: the member leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promoted {
    /// Epoch in which it leads.
    pub epoch: Epoch,
    /// Number of entries of the former leader that this member does not have. `None` if unknown.
    pub missing: Option<u64>,
}

/// Result of a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transferred {
    /// New leader.
    pub to: NodeId,
    /// Epoch in which it leads.
    pub epoch: Epoch,
}

/// Error of an operator's request.
///
/// After [`OrderError::Undecided`], [`OrderError::Replaced`] and [`OrderError::Stopped`] the request may still take
/// effect. After any other error it has no effect.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OrderError {
    /// This member is not the leader, and only the leader can do this.
    #[error("not the leader")]
    NotLeader {
        /// Current leader, if known.
        leader: Option<NodeId>,
        /// Current epoch.
        epoch: Epoch,
    },
    /// The change of members is not allowed.
    #[error("members not changed: {0}")]
    Change(ChangeError),
    /// The member cannot become leader.
    #[error("not to lead: {0}")]
    Unfit(LeadershipError),
    /// The log refused for another reason.
    #[error(fmt = refused)]
    Refused(Rejection),
    /// The leader was replaced or did not answer in time, so the outcome is unknown. Check the configuration, and
    /// repeat the request if needed.
    #[error(
        "the leader was replaced or did not answer in time: the order may or may not take effect"
    )]
    Undecided,
    /// The snapshot could not be written, and is tried again later. The member's log gives the reason.
    #[error("the snapshot could not be written")]
    SnapshotFailed,
    /// No command was applied yet, so there is no state for a snapshot.
    #[error("nothing was applied yet")]
    Empty,
    /// Too many newer requests were waiting, so this one was dropped from the list. Its outcome is unknown.
    #[error("too many orders at once")]
    Replaced,
    /// The member's queue is full.
    #[error("overloaded")]
    Overloaded,
    /// The member has stopped. The outcome is unknown.
    #[error("the member has stopped")]
    Stopped,
}

impl OrderError {
    /// No snapshot was written, because the type of the state cannot decode its own encoding. This is
    /// a constant for the same reason as [`RequestError::UNDECODABLE`].
    pub const UNDECODABLE: Self = Self::Refused(Rejection::TooLarge {
        bytes: u64::MAX,
        limit: 0,
    });
}

fn refused(why: &Rejection, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match OrderError::Refused(*why) {
        OrderError::UNDECODABLE => fmt::Display::fmt(&RequestError::UNDECODABLE, f),
        _ => fmt::Display::fmt(why, f),
    }
}

/// Shows the constant with its text, because `unwrap` and `main` print this form.
impl fmt::Debug for OrderError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::UNDECODABLE => RequestError::UNDECODABLE.fmt(f),
            Self::NotLeader { leader, epoch } => RequestError::NotLeader { leader, epoch }.fmt(f),
            Self::Change(error) => f.debug_tuple("Change").field(&error).finish(),
            Self::Unfit(error) => f.debug_tuple("Unfit").field(&error).finish(),
            Self::Refused(why) => f.debug_tuple("Refused").field(&why).finish(),
            Self::Undecided => f.write_str("Undecided"),
            Self::SnapshotFailed => f.write_str("SnapshotFailed"),
            Self::Empty => f.write_str("Empty"),
            Self::Replaced => f.write_str("Replaced"),
            Self::Overloaded => f.write_str("Overloaded"),
            Self::Stopped => f.write_str("Stopped"),
        }
    }
}

impl From<Rejection> for OrderError {
    fn from(why: Rejection) -> Self {
        match why {
            Rejection::NotLeader { leader, epoch } => Self::NotLeader { leader, epoch },
            Rejection::Change(error) => Self::Change(error),
            Rejection::Unfit(unfit) => Self::Unfit(unfit),
            other => Self::Refused(other),
        }
    }
}

/// Channel for the outcome of a request.
pub(crate) type Outcome<T> = oneshot::Sender<Result<T, OrderError>>;

/// Request of an operator.
pub(crate) enum Order {
    Promote {
        round: Option<u64>,
        force: bool,
        outcome: Outcome<Promoted>,
    },
    Reconfigure {
        change: Change,
        outcome: Outcome<Position>,
    },
    Transfer {
        to: Option<NodeId>,
        outcome: Outcome<Transferred>,
    },
}

/// Channel of a pending request.
#[derive(Debug)]
enum Waiter {
    Promote(Outcome<Promoted>),
    Reconfigure(Outcome<Position>),
    Transfer(Outcome<Transferred>),
}

/// Pending requests of operators. Beyond [`Self::MAX`], the oldest is dropped.
#[derive(Debug, Default)]
pub(crate) struct Orders {
    last: u64,
    open: Vec<(Ticket, Waiter)>,
    /// Requests for a snapshot that includes a position.
    snapshots: Vec<(Position, Outcome<SnapshotMeta>)>,
}

impl Orders {
    const MAX: usize = 16;

    /// Adds an order, and returns it as the engine takes it.
    pub(crate) fn call_of(&mut self, order: Order) -> Request {
        match order {
            Order::Promote {
                round,
                force,
                outcome,
            } => Request::Promote {
                ticket: self.take(Waiter::Promote(outcome)),
                round,
                force,
            },
            Order::Reconfigure { change, outcome } => {
                Request::Reconfigure(self.take(Waiter::Reconfigure(outcome)), change)
            }
            Order::Transfer { to, outcome } => {
                Request::Transfer(self.take(Waiter::Transfer(outcome)), to)
            }
        }
    }

    /// Adds a request and returns its id.
    fn take(&mut self, waiter: Waiter) -> Ticket {
        if self.open.len() >= Self::MAX {
            self.open.remove(0).1.fail(OrderError::Replaced);
        }
        self.last += 1;
        self.open.push((Ticket(self.last), waiter));
        Ticket(self.last)
    }

    /// Passes the outcome on, if `report` is the answer to a request.
    pub(crate) fn on_report(&mut self, report: Report) {
        match report {
            Report::Promoted {
                ticket,
                epoch,
                missing,
            } => {
                if let Some(Waiter::Promote(outcome)) = self.answer(ticket) {
                    let _ = outcome.send(Ok(Promoted { epoch, missing }));
                }
            }
            Report::Reconfigured { ticket, at } => {
                if let Some(Waiter::Reconfigure(outcome)) = self.answer(ticket) {
                    let _ = outcome.send(Ok(at));
                }
            }
            Report::Transferred { ticket, to, epoch } => {
                if let Some(Waiter::Transfer(outcome)) = self.answer(ticket) {
                    let _ = outcome.send(Ok(Transferred { to, epoch }));
                }
            }
            Report::Declined { ticket, why } => self.fail(ticket, why.into()),
            Report::Undecided { ticket } => self.fail(ticket, OrderError::Undecided),
            Report::Lost { .. } | Report::Cut { .. } => {}
        }
    }

    /// Adds a request for a snapshot that includes `from`.
    pub(crate) fn await_snapshot(&mut self, from: Position, outcome: Outcome<SnapshotMeta>) {
        if self.snapshots.len() >= Self::MAX {
            let _ = self.snapshots.remove(0).1.send(Err(OrderError::Replaced));
        }
        self.snapshots.push((from, outcome));
    }

    /// Answers the requests that the newest durable snapshot satisfies.
    pub(crate) fn on_snapshot(&mut self, newest: Option<SnapshotMeta>) {
        let Some(newest) = newest.filter(|_| !self.snapshots.is_empty()) else {
            return;
        };
        let (there, rest) = std::mem::take(&mut self.snapshots)
            .into_iter()
            .partition(|(from, _)| *from <= newest.position);
        self.snapshots = rest;
        let there: Vec<_> = there;
        for (_, outcome) in there {
            let _ = outcome.send(Ok(newest));
        }
    }

    /// Fails all requests for a snapshot.
    pub(crate) fn on_snapshot_failed(&mut self, error: OrderError) {
        for (_, outcome) in self.snapshots.drain(..) {
            let _ = outcome.send(Err(error));
        }
    }

    fn fail(&mut self, ticket: Ticket, error: OrderError) {
        if let Some(waiter) = self.answer(ticket) {
            waiter.fail(error);
        }
    }

    fn answer(&mut self, ticket: Ticket) -> Option<Waiter> {
        let index = self.open.iter().position(|open| open.0 == ticket)?;
        Some(self.open.remove(index).1)
    }
}

impl Waiter {
    fn fail(self, error: OrderError) {
        match self {
            Self::Promote(outcome) => drop(outcome.send(Err(error))),
            Self::Reconfigure(outcome) => drop(outcome.send(Err(error))),
            Self::Transfer(outcome) => drop(outcome.send(Err(error))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_order_gets_its_own_answer_once() {
        let mut orders = Orders::default();
        let (outcome, mut changed) = oneshot::channel();
        let change = orders.take(Waiter::Reconfigure(outcome));
        let (outcome, mut handed_over) = oneshot::channel();
        let transfer = orders.take(Waiter::Transfer(outcome));
        let at = Position(7);
        let why = Rejection::Unfit(LeadershipError::Silent(NodeId(2)));
        orders.on_report(Report::Declined {
            ticket: transfer,
            why,
        });
        orders.on_report(Report::Reconfigured { ticket: change, at });
        orders.on_report(Report::Undecided { ticket: change });
        assert_eq!(changed.try_recv(), Ok(Ok(at)));
        let silent = OrderError::Unfit(LeadershipError::Silent(NodeId(2)));
        assert_eq!(handed_over.try_recv(), Ok(Err(silent)));
    }

    #[test]
    fn the_oldest_order_is_given_up_when_there_are_too_many() {
        let mut orders = Orders::default();
        let (outcome, mut first) = oneshot::channel();
        orders.take(Waiter::Reconfigure(outcome));
        for _ in 0..Orders::MAX {
            let (outcome, _) = oneshot::channel();
            orders.take(Waiter::Reconfigure(outcome));
        }
        assert_eq!(first.try_recv(), Ok(Err(OrderError::Replaced)));
    }
}
