//! Passes the requests of clients and operators to the replica.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Clock, Event, ReplicatedLog, SessionCall, SessionId, StateMachine};

use crate::log::backup::Backup;
use crate::log::core::Core;
use crate::log::feed::PAGE_BYTES;
use crate::log::orders::{OrderError, Waiter as Waiting};
use crate::log::request::{
    Digest, OpenAnswer, Order, PeerProgress, Request, Waiter, WriteKind, tell,
};

impl<L: ReplicatedLog, S: StateMachine> Core<L, S> {
    pub(crate) fn on_request(&mut self, clock: Clock, request: Request<S>) {
        match request {
            Request::Write {
                kind,
                command,
                answer,
                since,
            } => {
                self.stages.on_taken(since);
                self.write(clock, Waiter::Write(answer), kind, command);
            }
            Request::Open { ttl, drawn, answer } => self.open_session(clock, ttl, drawn, answer),
            Request::Close { session, answer } => {
                let call = WriteKind::Session(SessionCall::Close { session });
                self.write(clock, Waiter::Close(answer), call, Bytes::new());
            }
            Request::Switch { answer } => {
                let ticket = self.outputs.waiting.insert(Waiter::Close(answer));
                self.replica
                    .switch_version(clock, ticket, &mut self.scratch.effects);
            }
            Request::Feed { from, answer } => {
                tell(answer, self.replica.applied_commands(from, PAGE_BYTES));
            }
            Request::Read { call, query } => {
                let ticket = self.outputs.waiting.insert(Waiter::Read(query));
                let effects = &mut self.scratch.effects;
                self.replica.read(clock, ticket, call, effects);
                if !call.level.is_linearizable() {
                    // A read that is ready must run before the next call into the replica changes the state.
                    self.perform_and_flush(clock);
                }
            }
            // Dropping the request answers it as `Stopped`.
            Request::Inspect { .. } | Request::Digest { .. } if self.replica.is_rebuilding() => {}
            Request::Inspect { look } => look(self.replica.machine(), self.replica.applied()),
            Request::Digest { answer } => {
                let (applied, digest) = (self.replica.applied(), self.replica.digest());
                tell(answer, Digest { applied, digest });
            }
            Request::Backup { answer } => {
                self.replica.request_save();
                self.scratch.backups.push(answer);
            }
            Request::SetReplicationMode { peer, direction } => {
                self.step(clock, Event::Direct { peer, direction });
            }
            Request::ReplicationLinks { answer } => {
                tell(answer, self.replica.links());
            }
            Request::Peers { answer } => {
                let peers = self.replica.peers().into_iter();
                let progress = peers.map(|peer| PeerProgress::of(&peer, clock.now));
                tell(answer, progress.collect());
            }
            Request::Agreed { answer } => tell(answer, self.replica.agreed_upto()),
            Request::MemoryRoom { answer } => {
                tell(answer, self.replica.memory_room(clock.now).collect());
            }
            Request::MarkBesideLogs { answer } => {
                // This blocks for two syncs, once in the life of a directory.
                let writer = self.outputs.journal.writer();
                if let Some(writer) = writer {
                    tell(answer, writer.mark_beside_logs());
                }
            }
            Request::Order(order) => self.on_order(clock, order),
        }
    }

    fn open_session(
        &mut self,
        clock: Clock,
        ttl: Duration,
        drawn: Option<SessionId>,
        answer: OpenAnswer,
    ) {
        let call = WriteKind::Session(SessionCall::open(ttl));
        let id = drawn.map(|id| Bytes::copy_from_slice(&id.0.to_le_bytes()));
        self.write(clock, Waiter::Open(answer), call, id.unwrap_or_default());
    }

    fn write(&mut self, clock: Clock, waiter: Waiter<S>, kind: WriteKind, command: Bytes) {
        let ticket = self.outputs.waiting.insert(waiter);
        let effects = &mut self.scratch.effects;
        match kind {
            WriteKind::Plain => self.replica.submit(clock, ticket, command, effects),
            WriteKind::Checked => self.replica.submit_checked(clock, ticket, command, effects),
            WriteKind::Session(call) => self.replica.call(clock, ticket, call, command, effects),
        }
    }

    fn on_order(&mut self, clock: Clock, order: Order) {
        let (orders, effects) = (&mut self.outputs.orders, &mut self.scratch.effects);
        match order {
            Order::Promote {
                round,
                force,
                outcome,
            } => {
                let ticket = orders.take(Waiting::Promote(outcome));
                self.replica.promote(clock, ticket, (round, force), effects);
            }
            Order::Reconfigure { change, outcome } => {
                let ticket = orders.take(Waiting::Reconfigure(outcome));
                self.replica.reconfigure(clock, ticket, change, effects);
            }
            Order::Transfer { to, outcome } => {
                let ticket = orders.take(Waiting::Transfer(outcome));
                self.replica.transfer(clock, ticket, to, effects);
            }
            Order::Snapshot { outcome } => match self.replica.request_snapshot() {
                None => tell(outcome, Err(OrderError::Empty)),
                Some(from) => orders.await_snapshot(from, outcome),
            },
        }
    }

    /// Copies the state for those who asked for it, unless it has to be saved first.
    pub(crate) fn answer_backups(&mut self) {
        if self.replica.is_saving() {
            return;
        }
        for answer in self.scratch.backups.drain(..) {
            let digest = self.replica.digest();
            let copy = self.replica.copy();
            let backup = copy.map(|(position, _, stream)| Backup {
                position,
                digest,
                stream,
            });
            tell(answer, backup);
        }
    }
}
