//! Filling of a round with the rest of a pipeline.
//!
//! A round takes at least one commit, and one read from the socket holds only a few large requests.
//! So a connection reads on while more has arrived. It stops at what its shards can take at once:
//! they would reject the excess, whereas requests in the socket only slow their client down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::admission::AdmissionResult;
use super::input::Round;
use super::{Connection, Shared};
use crate::catalog::ShardId;
use crate::server::admin::member::Member;
use crate::server::commands::keys::Aim;

/// Bytes that a member counts for each command beside its own.
const COMMAND_BYTES: usize = 128;

/// Share of one round in [`Shared::read_ahead`], until it is dropped.
pub(super) struct Claim {
    shared: Arc<Shared>,
    /// Number of the requests that are counted, and their size in bytes.
    requests: usize,
    request_bytes: usize,
    /// Bytes that are claimed in all, and those for each shard.
    bytes: usize,
    shards: BTreeMap<ShardId, usize>,
    /// Fewest further bytes that one of these shards takes.
    room: usize,
}

impl Claim {
    fn new(shared: &Arc<Shared>) -> Self {
        Self {
            shared: Arc::clone(shared),
            requests: 0,
            request_bytes: 0,
            bytes: 0,
            shards: BTreeMap::new(),
            room: usize::MAX,
        }
    }

    /// Returns `true` if further bytes fit, even if they and those of all other connections are for
    /// the shard with the least room.
    fn has_room_for(&self, bytes: usize) -> bool {
        let others = self.shared.read_ahead.load(Ordering::Relaxed) - self.bytes;
        others + bytes <= self.room
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.shared
            .read_ahead
            .fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl<M: Member> Connection<M> {
    /// Adds the requests that have arrived to a round, and never waits for the client. The caller
    /// keeps the result until the round is answered.
    ///
    /// `is_admitted` is `true` if the connection has passed the admission since its last round.
    pub(super) async fn read_ahead(
        &mut self,
        round: &mut Round,
        is_admitted: bool,
    ) -> Option<Claim> {
        let may_read = round.has_room()
            && self.listening.is_none()
            && self.input.admitted == AdmissionResult::Served
            && self.stream.may_have_data().await
            && (is_admitted || self.pass_again().await);
        let mut claim = None;
        while may_read && round.has_room() && self.read_more().await {
            let claim = claim.get_or_insert_with(|| Claim::new(&self.shared));
            self.add_to_claim(round, claim);
            if !claim.has_room_for(self.input.buffer.len()) {
                break;
            }
            self.input.add_to(round);
        }
        if let Some(claim) = &mut claim {
            self.add_to_claim(round, claim);
        }
        claim
    }

    /// Makes the checks of [`Self::fill`], which a client that keeps sending would never reach.
    async fn pass_again(&mut self) -> bool {
        if self.ended.try_recv() != Err(TryRecvError::Empty) {
            // A receiver resolves only once, and `fill` has to see the end as well.
            self.ended = oneshot::channel().1;
            return false;
        }
        let recent_bytes = std::mem::take(&mut self.input.recent_bytes);
        let passed = self
            .shared
            .admission
            .pass(self.input.asks_for_data, recent_bytes);
        passed.await == AdmissionResult::Served
    }

    /// Returns `true` if it has read something. An end or an error is left to [`Self::fill`],
    /// because the requests before it have to be carried out.
    async fn read_more(&mut self) -> bool {
        if !self.input.try_reserve(&self.shared) {
            return false;
        }
        let Some(Ok(bytes @ 1..)) = self.stream.read_now(&mut self.input.buffer).await else {
            return false;
        };
        self.output.excuse();
        self.input.recent_bytes += bytes;
        true
    }

    /// Counts the requests that are new in a round, each with their mean size.
    fn add_to_claim(&self, round: &Round, claim: &mut Claim) {
        let new = &round.requests[claim.requests..];
        let each = (round.bytes - claim.request_bytes) / new.len().max(1) + COMMAND_BYTES;
        let routing = &self.routing;
        let is_cluster = routing.is_cluster();
        for request in new {
            let slot = match Aim::of(request, is_cluster) {
                Ok(Aim::Slot(slot)) => slot,
                _ => routing.map.any_slot(routing.database),
            };
            // A request for another host takes memory, too, so some limit has to apply.
            let route = routing.find(slot).ok().flatten();
            let route = route.unwrap_or(&routing.router.first);
            let bytes = claim.shards.entry(route.id).or_default();
            *bytes += each;
            claim.room = claim
                .room
                .min(route.member.burst_bytes().saturating_sub(*bytes));
        }
        claim.requests = round.requests.len();
        claim.request_bytes = round.bytes;
        claim.bytes += each * new.len();
        self.shared
            .read_ahead
            .fetch_add(each * new.len(), Ordering::Relaxed);
    }
}
