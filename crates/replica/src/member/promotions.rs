//! Learners with automatic promotion.

use core::time::Duration;

use quorate_core::{
    AutoPromotion, Configuration, Instant, NodeId, PeerStatus, Position, Ticket, VotingRole,
};

/// State of the automatic promotion, on the leader.
#[derive(Debug, Default)]
pub(crate) struct Promotions {
    /// Time of the next check. `None` if no learner waits for a promotion.
    pub(super) next: Option<Instant>,
    /// Learner that has caught up, and the time since when.
    pub(super) close: Option<(NodeId, Instant)>,
    /// Request id of the pending change, and its learner.
    pub(super) ordered: Option<(Ticket, NodeId)>,
}

impl Promotions {
    /// Largest number of entries by which a member can be behind and still count as caught up.
    pub(crate) const LAG_MAX: u64 = 4096;
    /// Time for which a learner must stay caught up.
    pub(super) const AFTER: Duration = Duration::from_secs(1);
    /// Interval of the checks.
    pub(super) const EVERY: Duration = Duration::from_millis(250);

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.next
    }

    /// Ends the request with this id and returns its learner.
    pub(super) fn answer(&mut self, ticket: Ticket) -> Option<NodeId> {
        let (_, member) = self.ordered.take_if(|(ordered, _)| *ordered == ticket)?;
        self.close = None;
        Some(member)
    }
}

/// Returns `true` if a peer has answered recently and, with `upto`, has caught up with that log index.
pub(super) fn answers(
    peers: &[PeerStatus],
    now: Instant,
    id: NodeId,
    upto: Option<Position>,
) -> bool {
    let peer = peers.iter().find(|peer| peer.id == id);
    peer.is_some_and(|peer| {
        let close = upto.is_none_or(|upto| {
            let lag = upto.0.saturating_sub(peer.matched.0);
            peer.matched > Position::ZERO && lag <= Promotions::LAG_MAX
        });
        close && peer.heard > Instant::ZERO && now.since(peer.heard) <= Promotions::AFTER
    })
}

/// Returns all learners with automatic promotion.
pub(crate) fn awaiting_promotion(
    configuration: &Configuration,
) -> impl Iterator<Item = (NodeId, AutoPromotion)> {
    let learners = configuration.members().iter();
    learners
        .filter(|member| member.standing == VotingRole::Learner)
        .filter_map(|member| Some((member.id, member.wish?)))
}
