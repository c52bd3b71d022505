//! Random events for a log that hears hostile messages (R30). Each protocol generates its messages.

use std::fmt::Debug;

use proptest::prelude::*;
use quorate_core::{Change, Input, Member, NodeId, Position, ReplicatedLog, Ticket};

use crate::Solo;

/// Event for a [`Solo`] with messages of type `M`.
#[derive(Clone, Debug)]
pub enum Event<M> {
    /// This member sends a message.
    Message(u64, M),
    /// So many milliseconds pass.
    Wait(u64),
    /// Time passes until the log's deadline.
    Timeout,
    /// All records become durable.
    Sync,
    /// A client writes.
    Propose,
    /// A client reads.
    Read,
    /// An operator promotes the member, in this round and by force or not.
    Promote(Option<u64>, bool),
    /// An operator changes the members.
    Change(Change),
    /// An operator transfers leadership.
    Transfer(Option<u64>),
    /// A snapshot is taken, and the log may keep so many of its entries.
    Compact(u64),
    /// The requested snapshot arrives.
    Fetched,
}

/// Generates small numbers, any numbers, and `edges`: those that may overflow or are just outside
/// the valid range.
pub fn number(edges: &'static [u64]) -> impl Strategy<Value = u64> {
    prop_oneof![6 => 0..8u64, 1 => prop::sample::select(edges), 1 => any::<u64>()]
}

/// Generates changes of members. `members` generates those that replace all.
pub fn change(members: impl Strategy<Value = Vec<Member>>) -> impl Strategy<Value = Change> {
    let id = || (0..6u64).prop_map(NodeId);
    let priority = prop_oneof![0..3u8, any::<u8>()];
    prop_oneof![
        2 => id().prop_map(|id| Change::Add(Member::learner(id, ""))),
        2 => id().prop_map(Change::Promote),
        1 => id().prop_map(Change::Demote),
        2 => id().prop_map(Change::Remove),
        1 => (id(), id()).prop_map(|(old, new)| Change::Replace { old, new }),
        1 => (id(), priority).prop_map(|(id, priority)| Change::Prefer(id, priority)),
        2 => members.prop_map(Change::Set),
    ]
}

/// Generates the events of clock, disk, clients and operators, except timeouts and promotions.
pub fn local_event<M: Clone + Debug>(
    members: impl Strategy<Value = Vec<Member>>,
) -> impl Strategy<Value = Event<M>> {
    prop_oneof![
        3 => (0..700u64).prop_map(Event::Wait),
        4 => Just(Event::Sync),
        2 => Just(Event::Propose),
        1 => Just(Event::Read),
        1 => change(members).prop_map(Event::Change),
        1 => prop::option::of(0..6u64).prop_map(Event::Transfer),
        1 => (0..8u64).prop_map(Event::Compact),
        1 => Just(Event::Fetched),
    ]
}

impl<L: ReplicatedLog> Solo<L> {
    /// Lets an event happen.
    pub fn on_event(&mut self, event: Event<L::Message>) {
        match event {
            Event::Message(from, message) => self.receive(from, message),
            Event::Wait(millis) => self.wait(millis),
            Event::Timeout => self.time_out(),
            Event::Sync => self.sync(),
            Event::Propose => self.write(4),
            Event::Read => self.step(Input::Read { ticket: Ticket(2) }),
            Event::Promote(round, force) => self.step(Input::Promote {
                ticket: Ticket(3),
                round,
                force,
            }),
            Event::Change(change) => {
                let ticket = Ticket(4);
                self.step(Input::Reconfigure { ticket, change })
            }
            Event::Transfer(to) => {
                let (ticket, to) = (Ticket(5), to.map(NodeId));
                self.step(Input::Transfer { ticket, to })
            }
            Event::Compact(kept) => {
                let (position, epoch) = self.applied;
                let snapshot = crate::snapshot(position.get(), epoch);
                let upto = Position(position.get().saturating_sub(kept));
                self.step(Input::Compact { upto, snapshot })
            }
            Event::Fetched => self.fetch(),
        };
    }
}
