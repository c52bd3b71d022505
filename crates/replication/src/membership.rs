//! Links follow the configuration of the log: members that join get one, members that leave lose it.

use quorate_core::{Instant, Life, NodeId, ReplicatedLog};
use smallvec::SmallVec;

use crate::fairness::RoundTrip;
use crate::linked::{Linked, Peer};
use crate::linked_members::LinkedMembers;
use crate::receiver::Receiver;
use crate::relay::Carrier;
use crate::sender::Sender;

impl<L: ReplicatedLog> Linked<L> {
    /// Adapts the links to the log's configuration if that has changed.
    pub(crate) fn follow(&mut self, now: Instant) {
        if self.log.configuration().has_roles_of(&self.members.known) {
            return;
        }
        let next = self.log.configuration().clone();
        let before = core::mem::replace(&mut self.members.known, next.clone());
        let gone = |id| before.contains(id) && !next.contains(id);
        self.unlink(gone);
        self.members.strangers.retain(|id| !next.contains(*id));
        for member in next.members() {
            self.link(now, member.id);
        }
        self.name.needed = next.voters().len() / 2;
    }

    fn unlink(&mut self, gone: impl Fn(NodeId) -> bool) {
        for peer in self.peers.extract_if(.., |peer| gone(peer.id)) {
            self.members.sent = self.members.sent.max(peer.sender.sent());
        }
    }

    fn link(&mut self, now: Instant, id: NodeId) {
        let fed = self.feeds.iter().any(|feed| feed.id == id);
        if id == self.members.id || fed || self.index(id).is_some() {
            return;
        }
        let direction = self.members.direction_to(id);
        let source = Sender::new(id, direction, &self.name.budget, now);
        let source = source.counting_from(self.members.sent);
        let at = self.peers.partition_point(|peer| peer.id < id);
        self.peers.insert(at, Peer::new(id, source));
    }

    /// Adds a link to an unlisted member that has sent something.
    ///
    /// This member may be behind, and learn about the current members only from that one. Without a link it could
    /// neither answer nor confirm.
    pub(crate) fn link_stranger(&mut self, now: Instant, id: NodeId) -> Option<usize> {
        // A learner gets pages, not a link.
        if id == self.members.id || self.feeds.iter().any(|feed| feed.id == id) {
            return None;
        }
        if self.members.strangers.len() >= LinkedMembers::STRANGERS_MAX {
            let oldest = self.members.strangers.remove(0);
            self.unlink(|id| id == oldest);
        }
        self.members.strangers.push(id);
        self.link(now, id);
        self.index(id)
    }
}

impl<M> Peer<M> {
    pub(crate) fn new(id: NodeId, source: Sender) -> Self {
        Self {
            id,
            life: Life::ZERO,
            sender: source,
            receiver: Receiver::new(),
            no_bodies_until: Instant::ZERO,
            silent_until: Instant::ZERO,
            last_body: Instant::ZERO,
            round_trip: RoundTrip::new(),
            carrier: Carrier::default(),
            control: SmallVec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use quorate_core::{
        BatchBuilder, CommandId, Input, Outbox, Output, PersistedState, Position, ReplicationMode,
    };
    use quorate_raft::{Append, Message, Point, Raft, RaftConfig, Run, Term};

    use super::*;
    use crate::frame::{Body, Frame, FrameHeader};
    use crate::in_flight::Kind;
    use crate::sending::UNCOUNTED;
    use crate::strip::{Fingerprints, Lack, strip};
    use crate::{LinkLimits, LinkedConfig};

    fn linked(linked: &[u64], voters: &[u64]) -> Linked<Raft> {
        let ids = |ids: &[u64]| ids.iter().map(|id| NodeId(*id)).collect::<Vec<_>>();
        let raft = RaftConfig::new(NodeId(1), &ids(voters));
        let config = LinkedConfig::new(
            raft,
            NodeId(1),
            Life(1),
            &ids(linked),
            ReplicationMode::Auto,
        );
        let memory = PersistedState {
            records: &mut [].into_iter(),
            durable: 0.into(),
            snapshot: None,
            configuration: None,
        };
        Linked::restore(config, Instant::ZERO, memory).expect("a sound config")
    }

    fn peers(member: &Linked<Raft>) -> Vec<u64> {
        member.links().iter().map(|link| link.peer.0).collect()
    }

    #[test]
    fn whom_the_log_names_is_linked_and_whom_it_does_not_is_not() {
        let mut member = linked(&[1, 2, 9], &[1, 2, 3]);
        member.step(Instant::ZERO, Input::Tick, &mut Outbox::new());
        assert_eq!(peers(&member), [2, 3]);
        let directions = member.links().into_iter().map(|link| link.direction);
        assert!(
            directions
                .into_iter()
                .all(|way| way == ReplicationMode::Auto)
        );
        assert_eq!(member.name.needed, 1);
    }

    fn hear(member: &mut Linked<Raft>, from: u64) {
        let message = Frame {
            head: UNCOUNTED,
            body: Body::Carried(SmallVec::new()),
        };
        let from = NodeId(from);
        let input = Input::Receive { from, message };
        member.step(Instant::ZERO, input, &mut Outbox::new());
    }

    /// A member that was away does not know members that joined meanwhile, so it cannot ask them.
    #[test]
    fn a_body_whose_holder_is_not_linked_is_asked_of_the_source_at_once() {
        let mut member = linked(&[1, 2], &[1, 2]);
        let mut builder = BatchBuilder::new();
        builder.push(b"a command");
        let run = Run {
            term: Term(1),
            batch: builder.finish(CommandId::default()).expect("a command"),
        };
        let mut message = Message::Append(Append {
            term: Term(1),
            prev: Point::START,
            commit: Position::ZERO,
            runs: [run].into(),
        });
        let joined = |_| Lack::Body(Some(NodeId(9)));
        let voids = strip(
            &mut message,
            Position(1),
            1,
            &mut Fingerprints::default(),
            joined,
        );
        let head = FrameHeader {
            life: Life(1),
            sent: 100,
            ..UNCOUNTED
        };
        let body = Body::Hollow { message, voids };
        let (from, message) = (NodeId(2), Frame { head, body });
        let mut out = Outbox::new();
        member.step(Instant::ZERO, Input::Receive { from, message }, &mut out);
        let asks = out.drain().any(|output| {
            matches!(output, Output::Send { to, message } if to == from && matches!(message.body, Body::Ask(_)))
        });
        assert!(asks, "nobody else can be asked");
    }

    /// Guards against counters of a returning peer that start at zero, which it would ignore as old.
    #[test]
    fn who_comes_again_is_sent_no_number_that_it_has_had_in_this_run() {
        let mut member = linked(&[1, 2], &[1, 2]);
        hear(&mut member, 100);
        let (index, budget) = (
            member.index(NodeId(100)).expect("linked"),
            LinkLimits::default(),
        );
        let source = &mut member.peers[index].sender;
        source.on_sent(Instant::ZERO, Kind::Entries(None), (500, 500, 0), &budget);
        (101..140).for_each(|from| hear(&mut member, from));
        assert_eq!(member.index(NodeId(100)), None, "its link is gone");
        hear(&mut member, 100);
        let index = member.index(NodeId(100)).expect("linked again");
        let source = &member.peers[index].sender;
        assert_eq!((source.sent(), source.in_flight_bytes()), (500, 0));
    }

    #[test]
    fn who_is_heard_and_not_known_is_linked_in_a_bounded_number() {
        let mut member = linked(&[1, 2], &[1, 2]);
        (100..140).for_each(|from| hear(&mut member, from));
        assert_eq!(peers(&member).len(), 1 + LinkedMembers::STRANGERS_MAX);
        assert!(peers(&member).contains(&139), "the newest");
    }
}
