//! Messages of former epochs that arrive when a member has got another leader.
//!
//! A random delay seldom outlasts an election, and almost never two. So some runs repeat the last
//! messages of each epoch, lost ones too, at the moment at which they could do harm.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_core::{Epoch, NodeId, Position, RoleKind};

use super::messages::Message;
use super::{At, Event, Family, World, id};
use crate::Claim;
use crate::checker::Verdict;

/// Number of the last messages of one epoch that are kept for a member, and of all epochs.
const KEPT: (usize, usize) = (8, 24);

/// Messages that were sent to one member, and the acknowledgements that it has sent.
#[derive(Default)]
pub(super) struct Stragglers {
    /// Its epoch and its leader after its last turn.
    seen: (Epoch, Option<NodeId>),
    /// Last epoch in which it has got old messages. They may make it forget its leader again.
    repeated_in: Epoch,
    recent: VecDeque<Message>,
    former: VecDeque<Message>,
    acknowledged: BTreeMap<Epoch, Position>,
    /// Last log index that it has called chosen.
    chosen: Position,
}

impl World<'_> {
    /// Returns `true` if this run repeats old messages. A connection does not.
    fn has_stragglers(&self) -> bool {
        self.family == Family::Faults && !self.plan.network.ordered && self.plan.seed % 4 < 2
    }

    /// Notes a message with these `claims` for the host `to`.
    pub(super) fn note_straggler(&mut self, to: usize, message: &Message, claims: &[Claim]) {
        if !self.has_stragglers() {
            return;
        }
        let (sender, mut epoch) = (&mut self.hosts[message.from.host].stragglers, None);
        for claim in claims {
            let upto = match *claim {
                Claim::Holds { upto } => upto,
                Claim::Accepted { end, .. } => end.prev(),
                Claim::Epoch(named) => {
                    epoch = Some(named);
                    continue;
                }
                Claim::Chosen { upto } => {
                    sender.chosen = sender.chosen.max(upto);
                    continue;
                }
                _ => continue,
            };
            let known = sender.acknowledged.entry(epoch.unwrap_or_default());
            let known = known.or_default();
            *known = upto.max(*known);
        }
        // An order of an operator is not meant to take effect at any later time.
        if let Some(host) = self.hosts.get_mut(to).filter(|_| !message.is_order) {
            let recent = &mut host.stragglers.recent;
            recent.push_back(message.clone());
            recent.drain(..recent.len().saturating_sub(KEPT.0));
        }
    }

    /// Lets old messages arrive if a member has got another leader in this turn.
    pub(super) fn follow_stragglers(&mut self, at: At) -> Verdict {
        if !self.has_stragglers() {
            return Ok(());
        }
        let status = self.running(at).state.status;
        let own = &mut self.hosts[at.host].stragglers;
        let before = std::mem::replace(&mut own.seen, (status.epoch, status.leader));
        if before.1.is_some() && before != own.seen {
            own.former.append(&mut own.recent);
            own.former.drain(..own.former.len().saturating_sub(KEPT.1));
        }
        let has_time = self.now.after(Duration::from_secs(1)) < self.plan.heals;
        if own.repeated_in < status.epoch && status.leader.is_some() && has_time {
            own.repeated_in = status.epoch;
            let longest = [1, 20, 500][self.rng.below(3) as usize];
            for message in own.former.clone() {
                self.trace.mark("a message of a former epoch was repeated");
                let (to, process) = (at.host, 0);
                self.within(
                    longest,
                    Event::Deliver {
                        to,
                        process,
                        message,
                    },
                );
            }
        }
        self.check_counted(at)
    }

    /// Checks that a leader counts only what its followers have acknowledged in its own epoch. A
    /// wrong count does harm only if the entry is then lost, which takes further faults.
    fn check_counted(&self, at: At) -> Verdict {
        let (running, status) = (self.running(at), self.running(at).state.status);
        // A primary also learns what its backups have while it is promoted.
        let counts = status.role == RoleKind::Leader && !self.logs[at.log].kind.is_appointed();
        if !counts || status.committed == status.last {
            return Ok(());
        }
        for (host, other) in self.hosts.iter().enumerate().filter(|it| it.0 != at.host) {
            let (matched, told) = (running.engine.matched(id(host)), &other.stragglers);
            let acknowledged = told.acknowledged.get(&status.epoch).copied();
            let known = status.committed.max(told.chosen);
            let holds = matched <= known || Some(matched) <= acknowledged;
            let what = || format!("it counts {matched} for member {}, in {status:?}", id(host));
            self.ensure(holds, at, "a leader counts only answers of its epoch", what)?;
        }
        Ok(())
    }
}
