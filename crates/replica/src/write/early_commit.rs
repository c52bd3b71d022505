//! Lets a follower commit the commands of its clients one round trip after it has forwarded them.
//!
//! With three voters, the disks of the leader and of one follower are a quorum. So the leader tells
//! a follower when it has that follower's commands on disk ([`SenderInfo::stored`]). Once the
//! follower has them on disk too, it knows that they are committed, half a round trip before the
//! leader does. In Paxos terms, the follower is a learner that hears both acceptors (Lamport, *Paxos
//! Made Simple*, 2.3).
//!
//! A follower may then reply to a client while the leader's commit index is still lower. So every
//! read index, also that of a lease, includes all that the leader has announced in this way.

use alloc::collections::BTreeSet;

use quorate_core::parts::MemberMap;
use quorate_core::{
    Epoch, Message, NodeId, Position, ReplicatedLog, SenderInfo, Serial, StateMachine, Status,
};

use crate::ReplicaMessage;
use crate::event::{Effect, Effects};

/// The leader's knowledge of the followers that commit early.
#[derive(Debug, Default)]
pub(crate) struct EarlyCommits {
    /// Members whose last heartbeat said that they can.
    able: BTreeSet<NodeId>,
    followers: MemberMap<Follower>,
}

#[derive(Debug, Default)]
struct Follower {
    /// `true` if it has forwarded commands whose log index is not known yet.
    has_forwarded: bool,
    /// Log index that includes all commands that it has forwarded.
    awaited: Position,
    /// Log index up to which it was told that the leader has the entries on disk.
    told: Position,
}

impl EarlyCommits {
    /// Starts anew in another epoch. A new leader answers no read before it has committed all
    /// entries of earlier epochs.
    pub(crate) fn on_leadership(&mut self) {
        self.followers.clear();
    }

    pub(crate) fn on_heartbeat(&mut self, from: NodeId, info: &SenderInfo) {
        if info.commits_early {
            self.able.insert(from);
        } else {
            self.able.remove(&from);
        }
    }

    pub(super) fn on_forward(&mut self, from: NodeId) {
        self.followers.get_or_default(from).has_forwarded = true;
    }

    /// Returns the log index that `follower` may commit on its own.
    pub(crate) fn told(&self, follower: NodeId) -> Position {
        let follower = self.followers.get(&follower);
        follower.map_or(Position::ZERO, |follower| follower.told)
    }

    /// Returns the last log index that any follower may have committed on its own.
    pub(crate) fn highest(&self) -> Position {
        let told = self.followers.values().map(|follower| follower.told);
        told.max().unwrap_or(Position::ZERO)
    }

    /// Tells followers that wait for their commands how far the disk of this leader is.
    pub(crate) fn announce<L: ReplicatedLog, S: StateMachine>(
        &mut self,
        own: NodeId,
        status: &Status,
        log: &L,
        out: &mut Effects<L, S>,
    ) {
        let Self { able, followers } = self;
        for (&to, follower) in followers.iter_mut() {
            if core::mem::take(&mut follower.has_forwarded) {
                follower.awaited = status.last;
            }
            let known = follower.told.max(status.committed);
            if follower.awaited.min(status.durable) <= known {
                continue;
            }
            // Each member must have said that it takes read indexes which are not committed yet.
            // Otherwise it could wait for one that a new leader never reaches.
            let mut members = log.configuration().members().iter();
            if !members.all(|member| member.id == own || able.contains(&member.id)) {
                continue;
            }
            if let Some(stored) = log.stored_with(to).filter(|stored| *stored > known) {
                follower.told = stored.min(follower.awaited);
                // Messages never change their format, so the fact travels with an answer to no question.
                let parcel = ReplicaMessage::ReadFrom {
                    round: Serial::default(),
                    leased: false,
                    answer: Ok(follower.told),
                };
                out.push(Effect::Send { to, parcel });
            }
        }
    }

    /// Lets `follower` commit what others may have committed, because its read waits for that.
    pub(crate) fn share(&mut self, follower: NodeId, status: &Status, log: &impl ReplicatedLog) {
        let highest = self.highest();
        if highest > status.committed && log.stored_with(follower).is_some() {
            self.followers.get_or_default(follower).told = highest;
        }
    }

    /// Adds the facts that let the receiver of `parcel` save a round trip.
    pub(crate) fn describe(
        &self,
        epoch: Epoch,
        to: NodeId,
        parcel: &ReplicaMessage<impl Message>,
        info: &mut SenderInfo,
    ) {
        info.commits_early = parcel.heartbeat_kind().is_some();
        if let ReplicaMessage::ReadFrom { .. } = parcel {
            let told = Some(self.told(to)).filter(|told| *told > Position::ZERO);
            info.stored = told.map(|told| (epoch, told));
        }
    }
}
