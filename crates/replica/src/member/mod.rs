//! The path of an operator's order: other members, or another leader.
//!
//! 1. [`Replica::reconfigure`] or [`Replica::transfer`] takes it on any member, which hands it to the leader (`order_of_leader`).
//! 2. The leader refuses a change that could never be completed, because the new voters are behind or silent.
//! 3. The log carries it out and reports the result (`on_report`), which goes back to the member where the operator waits.
//!
//! `auto_promotion` orders changes without an operator: a learner that has caught up gets its vote. `readmission` lets a member
//! vote again that has returned without all of its data, and `taking_back` gets back what it had confirmed.

mod auto_promotion;
mod lending;
mod lost_entries;
pub(crate) mod orders;
pub(crate) mod promotions;
mod readmission;
pub(crate) mod returning;
mod salvage;
mod taking_back;

use quorate_core::{
    Change, Epoch, Input, Instant, NodeId, Rejection, ReplicatedLog, Report, Serial, StateMachine,
    Status, Ticket,
};

use self::orders::{Asked, MemberOrder, Order, OrderAnswer, Orders, Sent};
use super::event::{Clock, Effect, Effects};
use super::{Replica, ReplicaMessage};

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Appoints this member as the leader, see [`Input::Promote`]. The answer is one [`Report::Promoted`] or
    /// [`Report::Declined`] with `ticket`.
    pub fn promote(
        &mut self,
        clock: Clock,
        ticket: Ticket,
        (round, force): (Option<u64>, bool),
        out: &mut Effects<L, S>,
    ) {
        let inner = self.order(Asked::Here(ticket), Order::Promote, out);
        let order = Input::Promote {
            ticket: inner,
            round,
            force,
        };
        self.step_log(clock.now, order, out);
    }

    /// Changes the members, see [`Input::Reconfigure`].
    ///
    /// The answer is one [`Report::Reconfigured`], [`Report::Declined`] or [`Report::Undecided`] with `ticket`. Followers
    /// forward the request to the leader.
    ///
    /// The leader also rejects a change that might never complete because new voters do not answer
    /// ([`ChangeError::Behind`](quorate_core::ChangeError::Behind), [`ChangeError::Silent`](quorate_core::ChangeError::Silent)).
    pub fn reconfigure(
        &mut self,
        clock: Clock,
        ticket: Ticket,
        change: Change,
        out: &mut Effects<L, S>,
    ) {
        self.order_of_leader(clock.now, ticket, MemberOrder::Reconfigure(change), out);
    }

    /// Transfers leadership, see [`Input::Transfer`].
    ///
    /// The answer is one [`Report::Transferred`], [`Report::Declined`] or [`Report::Undecided`] with `ticket`. Followers
    /// forward the request to the leader.
    pub fn transfer(
        &mut self,
        clock: Clock,
        ticket: Ticket,
        to: Option<NodeId>,
        out: &mut Effects<L, S>,
    ) {
        self.order_of_leader(clock.now, ticket, MemberOrder::Transfer(to), out);
    }

    fn order_of_leader(
        &mut self,
        now: Instant,
        ticket: Ticket,
        order: MemberOrder,
        out: &mut Effects<L, S>,
    ) {
        let Status { leader, epoch, .. } = self.leading.status;
        let Some(leader) = leader.filter(|leader| *leader != self.config.id) else {
            return self.carry_out_order(now, Asked::Here(ticket), order, out);
        };
        let orders = &mut self.leading.orders;
        if orders.sent.len() >= Orders::MAX
            && let Some(Sent { ticket, .. }) = orders.sent.pop_front()
        {
            out.push(Effect::Report(Report::Undecided { ticket }));
        }
        let number = orders.number.advance();
        orders.sent.push_back(Sent {
            number,
            ticket,
            until: now + self.config.request_timeout,
        });
        let parcel = ReplicaMessage::Order {
            epoch,
            number,
            order,
        };
        out.push(Effect::Send { to: leader, parcel });
    }

    fn carry_out_order(
        &mut self,
        now: Instant,
        asked: Asked,
        order: MemberOrder,
        out: &mut Effects<L, S>,
    ) {
        match order {
            MemberOrder::Reconfigure(change) => {
                if let Some(why) = self.unready(now, &change) {
                    let why = Rejection::Change(why);
                    return asked.tell(OrderAnswer::Declined(why), out);
                }
                let ticket = self.order(asked, Order::Reconfigure, out);
                self.step_log(now, Input::Reconfigure { ticket, change }, out);
            }
            MemberOrder::Transfer(to) => {
                let ticket = self.order(asked, Order::Transfer, out);
                self.step_log(now, Input::Transfer { ticket, to }, out);
            }
        }
    }

    /// Handles an order from another member.
    ///
    /// As with forwarded commands, each order counts once, and only in the epoch for which it was sent. Orders that an
    /// earlier process may have accepted are neither carried out nor rejected.
    pub(crate) fn on_order(
        &mut self,
        now: Instant,
        (from, epoch, number): (NodeId, Epoch, Serial),
        order: MemberOrder,
        out: &mut Effects<L, S>,
    ) {
        let newest = self.leading.orders.taken.get_or_default(from);
        if epoch <= self.leading.former || number <= *newest {
            return;
        }
        *newest = number;
        let asked = Asked::There(from, number);
        let Status {
            leader,
            epoch: present,
            ..
        } = self.leading.status;
        if self.leads() && present == epoch {
            self.carry_out_order(now, asked, order, out);
        } else {
            let epoch = present;
            let why = Rejection::NotLeader { leader, epoch };
            asked.tell(OrderAnswer::Declined(why), out);
        }
    }

    /// Handles the leader's answer to an order of this member's operator.
    pub(crate) fn on_ordered(
        &mut self,
        number: Serial,
        answer: OrderAnswer,
        out: &mut Effects<L, S>,
    ) {
        let sent = &mut self.leading.orders.sent;
        let index = sent.iter().position(|sent| sent.number == number);
        if let Some(Sent { ticket, .. }) = index.and_then(|index| sent.remove(index)) {
            out.push(Effect::Report(answer.report(ticket)));
        }
    }

    /// Stores an order and returns its request id for the log.
    fn order(&mut self, asked: Asked, order: Order, out: &mut Effects<L, S>) -> Ticket {
        let inner = self.next_ticket();
        if let Some(asked) = self.leading.orders.take(inner, asked, order) {
            asked.tell(OrderAnswer::Undecided, out);
        }
        inner
    }

    pub(crate) fn on_report(&mut self, mut report: Report, out: &mut Effects<L, S>) {
        let own = match report {
            Report::Reconfigured { ticket, at } => self.on_wish_answer(ticket, Ok(at), out),
            Report::Transferred { ticket, to, epoch } => {
                self.health.on_transfer_answer(ticket, Ok((to, epoch)), out)
            }
            Report::Declined { ticket, why } => {
                self.on_wish_answer(ticket, Err(why), out)
                    || self.health.on_transfer_answer(ticket, Err(why), out)
            }
            _ => false,
        };
        if own {
            return;
        }
        match &mut report {
            Report::Promoted { ticket, .. }
            | Report::Reconfigured { ticket, .. }
            | Report::Transferred { ticket, .. }
            | Report::Declined { ticket, .. }
            | Report::Undecided { ticket } => match self.leading.orders.answer(*ticket) {
                None => return,
                Some(Asked::Here(asked)) => *ticket = asked,
                Some(asked) => {
                    if let Some(answer) = OrderAnswer::of(&report) {
                        asked.tell(answer, out);
                    }
                    return;
                }
            },
            Report::Lost { .. } | Report::Cut { .. } => {}
        }
        out.push(Effect::Report(report));
    }
}
