//! Members that run a log without a replica.

use bytes::Bytes;
use quorate_core::{
    Batch, Change, CommandId, Input, Instant, Mark, NodeId, Outbox, Output, ReplicatedLog,
    SenderInfo, Ticket,
};
use quorate_replica::ReplicaMessage;

use super::Model;
use super::cast::{Cast, Cause, Member, Outcome};

impl<M: Model> Cast<'_, M> {
    /// Makes a step of a member that has no replica.
    pub(super) fn step_log(
        &self,
        member: &mut Member<M>,
        now: Instant,
        cause: Cause,
    ) -> Outcome<M> {
        let (id, ids, model) = (member.id, &self.ids[..], self.model);
        let mut out = Outbox::new();
        let mut step = |log: &mut M::Log, input| log.step(now, input, &mut out);
        match cause {
            Cause::Bid => {
                for (from, message) in model.before_bid(id, ids) {
                    step(&mut member.log, Input::Receive { from, message });
                }
                step(&mut member.log, Input::Tick);
                for (from, message) in model.after_bid(id, ids, member.log.status()) {
                    step(&mut member.log, Input::Receive { from, message });
                }
            }
            Cause::Propose(number) => {
                let sequence = u64::from(number);
                let label = CommandId {
                    sequence,
                    ..CommandId::default()
                };
                let batch = Batch::one(label, Bytes::new());
                let ticket = Ticket(sequence);
                step(&mut member.log, Input::Propose { ticket, batch });
            }
            Cause::Sync(upto) => {
                let upto = Mark(u64::from(upto));
                step(&mut member.log, Input::Durable { upto });
            }
            Cause::Deliver(flight) => {
                let flight = &self.flights[flight as usize];
                if let (from, ReplicaMessage::Log(message)) = (flight.from, flight.message.clone())
                {
                    step(&mut member.log, Input::Receive { from, message });
                }
            }
            Cause::Change => {
                let voter = |id: &u64| quorate_core::Member::voter(NodeId(*id), "");
                let change = Change::Set(self.scenario.change.iter().map(voter).collect());
                let ticket = Ticket::ZERO;
                step(&mut member.log, Input::Reconfigure { ticket, change });
            }
            Cause::Crash(_) | Cause::LoseDisk => unreachable!("they end the process"),
            Cause::Read => unreachable!("only replicas take reads"),
        }
        let mut outcome = Outcome::default();
        for output in out.drain() {
            match output {
                Output::Persist { record, .. } => outcome.records.push(record),
                Output::Send { to, message } => {
                    let message = ReplicaMessage::Log(message);
                    outcome.sent.push((to, message, SenderInfo::default()));
                }
                Output::Commit(run) => outcome.commits.push(run),
                _ => {}
            }
        }
        outcome
    }
}
