//! Phase 1: a member asks all voters for a promise, once for all open slots, and becomes the leader.
//!
//! ```text
//!          own promise is written          quorum has promised, own promise is durable
//!   Idle ────────────────────────► Preparing ────────────────────────► Leading
//!    ▲                                 │                                  │
//!    ├── higher ballot · slots deleted ┤                                  │
//!    ├── no answer for long · disk full┘                                  │
//!    └── higher ballot · disk full · no phase 2 quorum for a timeout ─────┘
//!        · another configuration
//! ```
//! (Paxos Made Simple, 2.2 and 3; Paxos Made Moderately Complex, 2.3 and 2.4. As there, a proposer gives up when it meets a
//! higher ballot. Here one exchange serves the whole log.)

use alloc::vec::Vec;

use quorate_core::parts::RoundTrips;
use quorate_core::{Batch, Instant, NodeId, Output, Position, Timestamp};
use smallvec::SmallVec;

use crate::message::{Offer, Promise};
use crate::paxos::{Out, Paxos};
use crate::role::{Asked, Preparing, Proposer, Returns, Stop};
use crate::safe_value::{Slot, is_report, safe_values};
use crate::{Ballot, Value, Vote};

/// Maximum number of empty slots below one with a value. More than that is no gap, but a faulty peer.
const GAPS_MAX: u64 = 1 << 20;

/// Number of timeouts for which a proposer waits for voters that it hears.
const VOTES_TIMEOUTS: u32 = 10;

impl Paxos {
    /// Begins phase 1 by writing the own promise. Nothing is sent before it is durable.
    pub(crate) fn campaign(&mut self, now: Instant, released: Option<Ballot>, out: &mut Out) {
        assert!(
            matches!(self.proposer, Proposer::Idle),
            "it bids once at a time"
        );
        self.elector.wait(now, self.config.election_timeout);
        let Some(round) = self.elector.bid(self.acceptor.promised()) else {
            return;
        };
        let node = self.config.id;
        let ballot = Ballot { round, node };
        self.promise(now, ballot, out);
        let from = self.acceptor.slots.settled().next();
        let voters = self.members.phase_1.members().into_iter();
        let asked = voters.filter(|id| *id != node).map(|id| Asked {
            id,
            at: Some(from),
            votes: Vec::new(),
            chosen: None,
        });
        self.proposer = Proposer::Preparing(Preparing {
            ballot,
            from,
            configured: self.members.configured(),
            released,
            returns: Returns::new(),
            asked: asked.collect(),
            moved: now,
            begun: now,
        });
    }

    /// Asks all voters, because the own promise is durable.
    pub(crate) fn on_promised(&mut self, now: Instant, out: &mut Out) {
        if let Proposer::Preparing(preparing) = &mut self.proposer {
            (preparing.moved, preparing.begun) = (now, now);
            preparing
                .questions()
                .for_each(|(to, question)| out.send(to, question));
            self.finish_phase_1(now, out);
        }
    }

    /// Asks voters again that have not answered. Gives up if nothing new has come for an election timeout, or longer if answers
    /// take longer.
    pub(crate) fn tick_preparing(&mut self, now: Instant, beat: bool, out: &mut Out) {
        let durable = self.acceptor.is_promise_durable();
        let Proposer::Preparing(preparing) = &self.proposer else {
            return;
        };
        if !durable {
            return;
        }
        let trip = self.elector.trip(&self.members.phase_1, &self.config, now);
        let mut timeout = RoundTrips::timeout(self.config.election_timeout, trip);
        if self.elector.is_connected(now, &self.config, &self.members) {
            // Votes can take long on a narrow link, and the next ballot would ask for them again.
            timeout = timeout.saturating_mul(VOTES_TIMEOUTS);
        }
        if now.since(preparing.moved) >= timeout {
            self.step_down(now, out);
        } else if beat {
            preparing
                .questions()
                .for_each(|(to, question)| out.send(to, question));
        }
    }

    pub(crate) fn on_promise(
        &mut self,
        now: Instant,
        from: NodeId,
        promise: Promise,
        out: &mut Out,
    ) {
        let Proposer::Preparing(preparing) = &mut self.proposer else {
            return;
        };
        if promise.ballot != preparing.ballot {
            return;
        }
        let Some(asked) = preparing.asked.iter_mut().find(|asked| asked.id == from) else {
            return;
        };
        // An earlier piece again, or one that was not asked for yet.
        if asked.at != Some(promise.at) {
            return;
        }
        let end = promise.next.unwrap_or(crate::ballot::POSITION_MAX);
        let ahead = end > promise.at && is_report(&promise.votes, promise.at, end, promise.ballot);
        if !ahead
            || promise
                .forgotten
                .as_ref()
                .is_some_and(|offer| offer.meta.position < promise.at)
        {
            self.anomalies += 1;
            return;
        }
        preparing.moved = now;
        if let Some(offer) = promise.forgotten {
            return self.on_forgotten(now, from, offer, out);
        }
        asked.votes.extend(promise.votes);
        (asked.at, asked.chosen) = (promise.next, Some(promise.chosen));
        if let Some(at) = asked.at {
            let question = preparing.question(at);
            out.send(from, question);
        }
        self.finish_phase_1(now, out);
    }

    /// Fetches a snapshot, because a voter has deleted open slots: they are chosen, and must not be taken for empty.
    ///
    /// Only then could this member try again, and that may take long. The voter has what is missing here, so it is asked to
    /// lead.
    fn on_forgotten(&mut self, now: Instant, from: NodeId, offer: Offer, out: &mut Out) {
        let ballot = self.acceptor.promised();
        self.step_down(now, out);
        self.on_offer(from, offer, out);
        self.ask_to_bid(from, ballot, out);
    }

    /// Becomes the leader if a quorum has promised the ballot and sent all its votes.
    fn finish_phase_1(&mut self, now: Instant, out: &mut Out) {
        let durable = self.acceptor.is_promise_durable();
        let Proposer::Preparing(preparing) = &self.proposer else {
            return;
        };
        let promised = |id| {
            let asked = preparing.asked.iter().find(|asked| asked.id == id);
            asked.map_or(durable, |asked| asked.at.is_none())
        };
        if !durable || !self.members.phase_1.reached(promised) {
            return;
        }
        let from = preparing.from;
        let own = self.acceptor.votes(from, u64::MAX);
        let (own, _) = own.expect("a proposer that prepares has accepted nothing yet");
        let returns = preparing.returns_shown(&own);
        if preparing.has_doubtful_promise(&returns) {
            return self.bid_again(now, preparing.released, returns, out);
        }
        let complete = preparing.asked.iter().filter(|asked| asked.at.is_none());
        let mut reports: Vec<&[Vote]> = complete.map(|asked| &asked.votes[..]).collect();
        reports.push(&own);
        let found = safe_values(from, &reports);
        let chosen = preparing.asked.iter().map(|asked| (asked.id, asked.chosen));
        let chosen: Vec<_> = chosen.collect();
        match found {
            Ok(found) if gaps(&found) <= GAPS_MAX => self.lead(now, &found, &chosen, out),
            Ok(_) | Err(_) => {
                self.anomalies += 1;
                self.step_down(now, out);
            }
        }
    }

    /// Drops all promises and asks for new ones, which nobody can have given before `returns`.
    ///
    /// Only the ballot tells a new answer from a late one, so it has to be another.
    fn bid_again(
        &mut self,
        now: Instant,
        released: Option<Ballot>,
        returns: Returns,
        out: &mut Out,
    ) {
        self.step_down(now, out);
        self.campaign(now, released, out);
        if let Proposer::Preparing(preparing) = &mut self.proposer {
            preparing.returns = returns;
        }
    }

    /// Proposes again every open slot that a quorum voted for, and fills gaps with no-ops, up to the first configuration.
    ///
    /// Votes after that belong to the voters of that configuration. Phase 1 of the next ballot asks those and finds them.
    ///
    /// A configuration that does not follow the one in force was never chosen and never will be: its proposer did not know the
    /// configuration that came before it. It would undo that change, so a no-op takes its place.
    fn lead(
        &mut self,
        now: Instant,
        found: &[Slot],
        chosen: &[(NodeId, Option<Position>)],
        out: &mut Out,
    ) {
        let ballot = self.acceptor.promised();
        let configured = self.members.configured();
        let noop = Value {
            born: ballot,
            batch: Batch::noop(Timestamp::ZERO),
        };
        let (mut pending, mut stop) = (Proposal::default(), None);
        for slot in found {
            match slot {
                Slot::Bound(first, value) if value.follows(configured) => {
                    self.gather(&mut pending, *first, value.clone(), out);
                    stop = Some(Stop::found(*first));
                    break;
                }
                Slot::Bound(first, value) if value.is_configuration() => {
                    self.gather(&mut pending, *first, noop.clone(), out);
                }
                Slot::Bound(first, value) => self.gather(&mut pending, *first, value.clone(), out),
                Slot::Free(first, end) => {
                    for at in first.get()..end.get() {
                        self.gather(&mut pending, Position(at), noop.clone(), out);
                    }
                }
            }
        }
        self.accept_own(pending, out);
        self.become_leader(now, chosen, stop, out);
    }

    /// Adds a value to `pending`, and accepts that when it is large enough for a record.
    fn gather(&mut self, pending: &mut Proposal, first: Position, value: Value, out: &mut Out) {
        let weight = value.batch.weight();
        if pending.weight + weight > self.config.append_bytes_max && !pending.values.is_empty() {
            self.accept_own(core::mem::take(pending), out);
        }
        if pending.values.is_empty() {
            pending.first = first;
        }
        pending.weight += weight;
        pending.values.push(value);
    }

    fn accept_own(&mut self, proposal: Proposal, out: &mut Out) {
        if !proposal.values.is_empty() {
            self.accept(proposal.first, proposal.values, out);
        }
    }

    /// Ceases to lead or to prepare, and waits.
    pub(crate) fn step_down(&mut self, now: Instant, out: &mut Out) {
        self.elector.wait(now, self.config.election_timeout);
        let before = core::mem::replace(&mut self.proposer, Proposer::Idle);
        match before {
            Proposer::Idle | Proposer::Preparing(_) => {}
            Proposer::Leading(mut leading) => {
                self.elector.leader = None;
                self.learner.doubt();
                self.leave_off();
                let why = self.not_leader();
                for ticket in leading.reads.drain() {
                    out.push(Output::Reject { ticket, why });
                }
            }
        }
    }
}

/// Values for one record.
#[derive(Default)]
struct Proposal {
    first: Position,
    values: SmallVec<Value, 1>,
    weight: u64,
}

fn gaps(found: &[Slot]) -> u64 {
    let free = |slot: &Slot| match slot {
        Slot::Free(first, end) => end.get() - first.get(),
        Slot::Bound(..) => 0,
    };
    found.iter().map(free).sum()
}
