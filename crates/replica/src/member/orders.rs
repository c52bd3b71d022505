//! Pending orders of operators.

use alloc::collections::VecDeque;

use quorate_core::parts::{MemberMap, list_limit};
use quorate_core::{
    Change, Epoch, Instant, Life, NodeId, Position, Rejection, ReplicatedLog, Report, Serial,
    StateMachine, Ticket,
};
use serde::{Deserialize, Serialize};

use crate::ReplicaMessage;
use crate::event::{Effect, Effects};

/// Order that a follower forwards to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberOrder {
    /// Corresponds to [`Input::Reconfigure`](quorate_core::Input::Reconfigure).
    Reconfigure(Change),
    /// Corresponds to [`Input::Transfer`](quorate_core::Input::Transfer).
    Transfer(Option<NodeId>),
}

/// Result of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderAnswer {
    /// Corresponds to [`Report::Reconfigured`].
    Reconfigured(Position),
    /// Corresponds to [`Report::Transferred`].
    Transferred(NodeId, Epoch),
    /// Corresponds to [`Report::Declined`].
    Declined(Rejection),
    /// Corresponds to [`Report::Undecided`].
    Undecided,
}

impl OrderAnswer {
    /// Converts a report. `None` if it does not answer an order of another member.
    pub(super) const fn of(report: &Report) -> Option<Self> {
        Some(match report {
            Report::Reconfigured { at, .. } => Self::Reconfigured(*at),
            Report::Transferred { to, epoch, .. } => Self::Transferred(*to, *epoch),
            Report::Declined { why, .. } => Self::Declined(*why),
            Report::Undecided { .. } => Self::Undecided,
            Report::Promoted { .. } | Report::Lost { .. } | Report::Cut { .. } => return None,
        })
    }

    /// Converts the result to a report with `ticket`.
    pub(super) const fn report(self, ticket: Ticket) -> Report {
        match self {
            Self::Reconfigured(at) => Report::Reconfigured { ticket, at },
            Self::Transferred(to, epoch) => Report::Transferred { ticket, to, epoch },
            Self::Declined(why) => Report::Declined { ticket, why },
            Self::Undecided => Report::Undecided { ticket },
        }
    }
}

/// Pending orders, at most [`Self::MAX`]. Beyond that, the oldest ends without a result.
#[derive(Debug)]
pub(crate) struct Orders {
    open: VecDeque<Open>,
    /// Orders forwarded to the leader.
    pub(super) sent: VecDeque<Sent>,
    /// Number of the last forwarded order.
    pub(super) number: Serial,
    /// Number of the latest order from each other member.
    pub(super) taken: MemberMap<Serial>,
}

/// Kind of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Appoint this member as the leader.
    Promote,
    /// Change the members.
    Reconfigure,
    /// Transfer leadership.
    Transfer,
}

/// Recipient of the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asked {
    /// A local operator, with the request id.
    Here(Ticket),
    /// Another member, with the number of its order.
    There(NodeId, Serial),
}

#[derive(Clone, Copy, Debug)]
struct Open {
    /// Request id for the log.
    inner: Ticket,
    asked: Asked,
    order: Order,
}

/// An order that was forwarded to the leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub(super) number: Serial,
    pub(super) ticket: Ticket,
    /// Deadline.
    pub(super) until: Instant,
}

impl Asked {
    pub(crate) fn tell<L: ReplicatedLog, S: StateMachine>(
        self,
        answer: OrderAnswer,
        out: &mut Effects<L, S>,
    ) {
        out.push(match self {
            Self::Here(ticket) => Effect::Report(answer.report(ticket)),
            Self::There(to, number) => {
                let parcel = ReplicaMessage::Ordered { number, answer };
                Effect::Send { to, parcel }
            }
        });
    }
}

impl Orders {
    pub(super) const MAX: usize = 16;

    pub(crate) const fn new(life: Life) -> Self {
        Self {
            open: VecDeque::new(),
            sent: VecDeque::new(),
            number: Serial::new(life),
            taken: MemberMap::new(),
        }
    }

    /// Stores an order. Returns the recipient of an older order that ends because of the limit.
    pub(crate) fn take(&mut self, inner: Ticket, asked: Asked, order: Order) -> Option<Asked> {
        let full = self.open.len() >= list_limit(Self::MAX, 2);
        let oldest = full.then(|| self.open.pop_front()).flatten();
        self.open.push_back(Open {
            inner,
            asked,
            order,
        });
        oldest.map(|open| open.asked)
    }

    /// Removes the order with this request id and returns the recipient of its result.
    pub(crate) fn answer(&mut self, inner: Ticket) -> Option<Asked> {
        let index = self.open.iter().position(|open| open.inner == inner)?;
        self.open.remove(index).map(|open| open.asked)
    }

    /// Removes all orders of one kind and returns their recipients.
    pub(crate) fn give_up(&mut self, order: Order) -> impl Iterator<Item = Asked> + use<> {
        let given_up = self.open.iter().filter(move |open| open.order == order);
        let given_up: VecDeque<_> = given_up.map(|open| open.asked).collect();
        self.open.retain(|open| open.order != order);
        given_up.into_iter()
    }

    /// Returns the earliest deadline of a forwarded order.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.sent.front().map(|sent| sent.until)
    }

    /// Ends orders that the leader has not answered in time.
    pub(crate) fn give_up_overdue<L: ReplicatedLog, S: StateMachine>(
        &mut self,
        now: Instant,
        out: &mut Effects<L, S>,
    ) {
        let sent = &mut self.sent;
        while sent.front().is_some_and(|sent| sent.until <= now)
            && let Some(Sent { ticket, .. }) = sent.pop_front()
        {
            out.push(Effect::Report(Report::Undecided { ticket }));
        }
    }
}
